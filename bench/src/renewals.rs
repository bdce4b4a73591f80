//! Few clients that keep very many leases alive, as a proxy or a large service does. Each sends a batch of keep-alives
//! on its stream, and the next batch when it has all responses. An operation is a keep-alive, and its latency is that
//! of its batch.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Instant;

use quorate_api::etcdserverpb::{LeaseGrantRequest, LeaseGrantResponse};
use tokio::task::JoinSet;

use crate::cell::{CONNECTIONS, Cell};
use crate::error::Result;
use crate::grpc::{Channel, frame};
use crate::soak::cluster::Members;
use crate::soak::connection::read;
use crate::tasks::all_well;
use crate::window::Shared;
use crate::workload::{Source, Workload};

/// Leases of all clients together.
pub const LEASES: usize = 100_000;
/// Keep-alives that a client sends before it reads a response.
pub const BATCH: usize = 100;
/// Their TTL, far longer than a run. They are renewed only because that is measured.
const LEASE_SECONDS: i64 = 3_600;
/// Leases that are granted at the same time.
const GRANTERS: usize = 250;

/// A lease that outlives the run.
pub async fn grant(channel: &mut Channel) -> Result<i64> {
    let method = channel.method("/etcdserverpb.Lease/LeaseGrant");
    let request = frame(&LeaseGrantRequest { ttl: LEASE_SECONDS, id: 0 });
    let granted: LeaseGrantResponse = read(channel.call_until_taken(&method, request, || ()).await?)?;
    Ok(granted.id)
}

async fn grant_all(members: &Members) -> Result<Vec<i64>> {
    let (leases, mut granters) = (Rc::new(RefCell::new(Vec::new())), JoinSet::new());
    for channel in members.connect(CONNECTIONS).await?.iter().cycle().take(GRANTERS) {
        let (mut channel, leases) = (channel.clone(), leases.clone());
        granters.spawn_local(async move {
            for _ in 0..LEASES / GRANTERS {
                let lease = grant(&mut channel).await?;
                leases.borrow_mut().push(lease);
            }
            Ok(())
        });
    }
    all_well(granters).await?;
    Ok(leases.take())
}

/// Grants the leases, and starts the clients, each with its share of them.
pub async fn start(
    members: &Members,
    cell: &Cell,
    source: &Source,
    shared: &Rc<Shared>,
) -> Result<JoinSet<Result<()>>> {
    let leases = grant_all(members).await?;
    let channels = members.connect(cell.connections.min(cell.clients)).await?;
    let mut clients = JoinSet::new();
    for (share, channel) in leases.chunks(LEASES.div_ceil(cell.clients.into())).zip(channels.iter().cycle()) {
        clients.spawn_local(renew(channel.clone(), share.to_vec(), source.clone(), shared.clone()));
    }
    Ok(clients)
}

async fn renew(mut channel: Channel, leases: Vec<i64>, mut source: Source, shared: Rc<Shared>) -> Result<()> {
    let workload = Workload::KeepAliveMany;
    let method = channel.method(workload.path());
    let mut stream = channel.stream(&method, workload.request(&mut source, leases[0])).await?;
    workload.check(stream.next().await?, &source)?;
    for batch in leases.chunks(BATCH).cycle().take_while(|_| !shared.is_over()) {
        let sent = Instant::now();
        // Each in a separate frame, as clients send them.
        batch.iter().try_for_each(|lease| stream.send(workload.request(&mut source, *lease)))?;
        for _ in batch {
            workload.check(stream.next().await?, &source)?;
        }
        if shared.is_counted() {
            shared.record(sent.elapsed(), batch.len() as u64);
        }
    }
    Ok(())
}
