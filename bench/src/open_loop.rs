//! The open loop: requests are sent when they are due, whether or not earlier ones have a response, and their latency
//! counts from then. So a server cannot hide a stall. Rejected requests are retried, as real clients do.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Instant;

use bytes::Bytes;
use http::Uri;
use tokio::task::JoinSet;

use crate::cell::Cell;
use crate::error::{Error, Result};
use crate::grpc::Channel;
use crate::soak::cluster::Members;
use crate::soak::pressure::keep_rate;
use crate::window::Shared;
use crate::workload::{Source, Workload};

/// Why the run must end, if it must.
type Failure = Rc<RefCell<Option<Error>>>;

/// Starts sending requests at a fixed rate.
pub async fn start(
    members: &Members,
    (cell, rate): (&Cell, u64),
    source: &Source,
    shared: &Rc<Shared>,
) -> Result<JoinSet<Result<()>>> {
    let failure = Failure::default();
    let client = |channel: Channel| Client {
        method: channel.method(cell.workload.path()),
        channel,
        workload: cell.workload,
        source: source.clone(),
        shared: shared.clone(),
        failure: failure.clone(),
    };
    let clients = members.connect(cell.connections).await?.into_iter().map(client).collect();
    let mut load = JoinSet::new();
    load.spawn_local(send(clients, rate, source.fork(1), failure));
    Ok(load)
}

async fn send(clients: Vec<Client>, rate: u64, mut source: Source, failure: Failure) -> Result<()> {
    let mut turns = clients.iter().cycle();
    let next = |due: Instant| {
        let client = turns.next()?;
        if client.shared.is_behind(due) || failure.borrow().is_some() {
            return None;
        }
        let request = client.workload.request(&mut source, 0);
        Some(client.clone().ask(request, due))
    };
    keep_rate(rate, next).await?;
    failure.take().map_or(Ok(()), Err)
}

/// One connection, with what is needed to send a request over it.
#[derive(Clone)]
struct Client {
    channel: Channel,
    method: Uri,
    workload: Workload,
    /// Knows the correct responses.
    source: Source,
    shared: Rc<Shared>,
    failure: Failure,
}

impl Client {
    async fn ask(mut self, request: Bytes, due: Instant) {
        let response = self.channel.call_until_taken(&self.method, request, || self.shared.record_rejection(due)).await;
        match response.and_then(|response| self.workload.check(response, &self.source)) {
            Ok(()) if self.shared.holds(due) => self.shared.record(due.elapsed(), 1),
            Ok(()) => {}
            Err(error) => *self.failure.borrow_mut() = Some(error),
        }
    }
}
