//! The load generator: writes the keys of a measurement and starts its load. Implements the closed loop: N clients,
//! each sending its next request when it has the previous response.

use std::cell::Cell as Slot;
use std::rc::Rc;
use std::time::Instant;

use bytes::Bytes;
use http::Uri;
use quorate_api::etcdserverpb::DeleteRangeRequest;
use tokio::task::JoinSet;

pub use crate::cell::CONNECTIONS;
use crate::cell::Cell;
use crate::error::Result;
use crate::grpc::{Channel, Endpoint, Stream, frame};
use crate::job::newest_revision;
use crate::soak::cluster::Members;
use crate::tasks::all_well;
use crate::window::{Ended, Shared};
pub use crate::window::{WARM_UP, Window};
use crate::workload::{ALL, KEYS_PER_TXN, Source, Workload, preparation};
use crate::{expiry, fan_out, open_loop, renewals};

/// Transactions in flight while the keys are written.
const PREPARERS: u64 = 8;
/// Puts in flight while old revisions are made.
const WRITERS: u64 = 256;

/// Writes every key once.
pub async fn prepare(endpoint: Endpoint, source: &Source) -> Result<()> {
    let next = Rc::new(Slot::new(0));
    let mut preparers = JoinSet::new();
    for seed in 0..PREPARERS {
        let (next, mut source, mut channel) = (next.clone(), source.fork(seed), Channel::open(endpoint).await?);
        preparers.spawn_local(async move {
            let method = channel.method(Workload::TxnPut.path());
            while next.get() < source.keys() {
                let first = next.replace(next.get() + KEYS_PER_TXN);
                channel.call_until_taken(&method, preparation(first, &mut source), || ()).await?;
            }
            Ok(())
        });
    }
    all_well(preparers).await
}

/// Creates the given number of revisions, each by a put to a random key.
pub async fn overwrite(members: &Members, revisions: u64, source: &Source) -> Result<()> {
    let left = Rc::new(Slot::new(revisions));
    let channels = members.connect(CONNECTIONS).await?;
    let mut writers = JoinSet::new();
    for (seed, channel) in (0..WRITERS).zip(channels.iter().cycle()) {
        let (left, mut source, mut channel) = (left.clone(), source.fork(seed), channel.clone());
        writers.spawn_local(async move {
            let method = channel.method(Workload::Put.path());
            while let Some(rest) = left.get().checked_sub(1) {
                left.set(rest);
                channel.call_until_taken(&method, Workload::Put.request(&mut source, 0), || ()).await?;
            }
            Ok(())
        });
    }
    all_well(writers).await
}

/// Deletes every key in one request.
pub async fn delete_all(endpoint: Endpoint) -> Result<()> {
    let mut channel = Channel::open(endpoint).await?;
    let method = channel.method("/etcdserverpb.KV/DeleteRange");
    let all = DeleteRangeRequest { key: ALL.0.into(), range_end: ALL.1.into(), ..Default::default() };
    channel.call(&method, frame(&all)).await.map(drop)
}

/// Loads the members as the cell says, at this rate if there is one, for the warm-up and a window that lasts until `end` is over.
pub async fn drive(
    members: &Members,
    (cell, rate): (&Cell, Option<u64>),
    source: &Source,
    end: impl Future<Output = Result<Ended>>,
) -> Result<Window> {
    let shared = Rc::new(Shared::default());
    let load = match (cell.workload, rate) {
        (Workload::Expiry, _) => return expiry::measure(members, cell).await,
        (Workload::Watch | Workload::WatchOneStream, _) => fan_out::start(members, cell, source, &shared).await?,
        (Workload::KeepAliveMany, _) => renewals::start(members, cell, source, &shared).await?,
        (_, Some(rate)) => open_loop::start(members, (cell, rate), source, &shared).await?,
        (_, None) => start(members, cell, source, &shared).await?,
    };
    shared.observe(&members.pids, load, end).await
}

/// Starts the clients of a closed loop.
async fn start(members: &Members, cell: &Cell, source: &Source, shared: &Rc<Shared>) -> Result<JoinSet<Result<()>>> {
    let channels = members.connect(cell.connections.min(cell.clients)).await?;
    let mut clients = JoinSet::new();
    for (number, channel) in (1..=u64::from(cell.clients)).zip(channels.iter().cycle()) {
        clients.spawn_local(client((cell.workload, true), channel.clone(), source.fork(number), shared.clone()));
    }
    if let Some(beside) = cell.workload.beside() {
        let channel = Channel::open(members.endpoints[0]).await?;
        clients.spawn_local(client((beside, false), channel, source.fork(0), shared.clone()));
    }
    Ok(clients)
}

/// How a client sends its requests.
enum Line {
    /// Each request is a separate call.
    Calls(Channel, Uri),
    /// All requests use the same stream.
    Stream(Stream),
}

impl Line {
    /// Opens it, and returns the subject of the client's requests (see [`Workload::request`]); 0 if they need none.
    async fn open(workload: Workload, mut channel: Channel, source: &mut Source) -> Result<(Self, i64)> {
        let method = channel.method(workload.path());
        match workload {
            Workload::PagePinned => {
                // Since this write the revision before it is an old one.
                let put = channel.method(Workload::Put.path());
                channel.call(&put, Workload::Put.request(source, 0)).await?;
                let revision = newest_revision(&mut channel).await?;
                Ok((Self::Calls(channel, method), revision - 1))
            }
            Workload::Churn => {
                let number = i64::try_from(source.below(1 << 40)).expect("40 bits fit");
                Ok((Self::Calls(channel, method), number))
            }
            Workload::KeepAlive => {
                let lease = renewals::grant(&mut channel).await?;
                let mut stream = channel.stream(&method, workload.request(source, lease)).await?;
                workload.check(stream.next().await?, source)?;
                Ok((Self::Stream(stream), lease))
            }
            _ => Ok((Self::Calls(channel, method), 0)),
        }
    }

    async fn ask(&mut self, request: Bytes, on_rejection: impl Fn()) -> Result<Bytes> {
        match self {
            Self::Calls(channel, method) => channel.call_until_taken(method, request, on_rejection).await,
            Self::Stream(stream) => stream.ask(request).await,
        }
    }
}

async fn client(
    (workload, is_counted): (Workload, bool),
    channel: Channel,
    mut source: Source,
    shared: Rc<Shared>,
) -> Result<()> {
    let (mut line, subject) = Line::open(workload, channel, &mut source).await?;
    while !shared.is_over() {
        let request = workload.request(&mut source, subject);
        let sent = Instant::now();
        let response = line.ask(request, || shared.record_rejection(sent)).await?;
        let latency = sent.elapsed();
        workload.check(response, &source)?;
        if is_counted && shared.is_counted() {
            shared.record(latency, 1);
        }
    }
    Ok(())
}
