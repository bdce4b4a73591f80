//! Paces the soak's load: at a fixed rate regardless of responses, or as fast as the server allows.

use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::task::{JoinError, JoinSet};

use super::load::Load;
use super::pace::Pace;
use super::schedule::due;
use crate::error::Result;

/// Maximum number of requests in flight. Further requests wait here, and the wait counts towards their latency.
const IN_FLIGHT_MAX: usize = 10_000;
/// The load of a soak, in percent of etcd's maximum throughput.
pub const PART_OF_MOST: u64 = 70;
/// Clients that find the most a server can do.
pub const CLIENTS: usize = 256;

/// An open loop at the given rate, for a whole number of seconds. Returns when all requests have completed or been
/// abandoned.
pub async fn press(load: Rc<Load>, rate: u64, length: Duration) -> Result<()> {
    let mut left = rate * length.as_secs();
    let next = |due| {
        left = left.checked_sub(1)?;
        Some(load.begin(due))
    };
    keep_rate(rate, next).await
}

/// Sends requests from `next` at a fixed rate, passing it each due time. Returns when `next` has no more and all have
/// completed.
pub async fn keep_rate<Request: Future<Output = ()> + 'static>(
    rate: u64,
    mut next: impl FnMut(Instant) -> Option<Request>,
) -> Result<()> {
    let pace = Pace::start()?;
    let mut requests = JoinSet::new();
    for number in 0.. {
        let due = due(rate, number);
        let Some(request) = next(pace.started + due) else { break };
        while pace.started.elapsed() < due {
            pace.tick().await?;
            while sound(requests.try_join_next()) {}
        }
        if requests.len() >= IN_FLIGHT_MAX {
            sound(requests.join_next().await);
        }
        requests.spawn_local(request);
    }
    while sound(requests.join_next().await) {}
    Ok(())
}

/// Whether a request has finished.
fn sound(ended: Option<std::result::Result<(), JoinError>>) -> bool {
    ended.map(|ended| ended.expect("a request does not panic")).is_some()
}

/// A closed loop of [`CLIENTS`], which ends when they are dropped.
pub fn press_without_rest(load: &Rc<Load>) -> JoinSet<()> {
    let mut clients = JoinSet::new();
    for _ in 0..CLIENTS {
        clients.spawn_local(ask_again_and_again(load.clone()));
    }
    clients
}

async fn ask_again_and_again(load: Rc<Load>) {
    loop {
        load.begin(Instant::now()).await;
    }
}
