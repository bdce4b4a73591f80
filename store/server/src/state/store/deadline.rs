//! The client's deadline for the current request. It is task-local rather than passed as an argument, so that it
//! applies to every service: everything the request waits for is cancelled at the deadline, and no proposal is passed
//! on after it.

use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use quorate_api::Error;
use tokio::time::Instant;

use super::write_timeout::Begun;
use super::{Status, Store};

tokio::task_local! {
    static DEADLINE: Instant;
}

/// Runs a request with the client's timeout. Returns `None` if the request timed out and was dropped.
pub async fn within<F: Future>(timeout: Duration, call: F) -> Option<F::Output> {
    // On overflow, the deadline is later than any request lives.
    let Some(until) = Instant::now().checked_add(timeout) else { return Some(call.await) };
    tokio::time::timeout_at(until, DEADLINE.scope(until, call)).await.ok()
}

/// The remaining timeout of the current request, if its client set one.
pub fn timeout_left() -> Option<Duration> {
    DEADLINE.try_with(|until| until.saturating_duration_since(Instant::now())).ok()
}

impl Store {
    /// The deadline of the current request: the client's deadline or the server's request timeout, whichever is
    /// earlier.
    pub(crate) fn deadline(&self) -> Instant {
        let longest = Instant::now() + self.request_timeout();
        DEADLINE.try_with(|until| longest.min(*until)).unwrap_or(longest)
    }

    /// Lets a write wait behind earlier requests, for as long as the cluster makes progress.
    ///
    /// # Errors
    /// A timeout, if no entry was applied for a whole request timeout while proposals were pending or there was no leader.
    pub(crate) async fn while_applying<T>(&self, wait: impl Future<Output = T>) -> Result<T, Error> {
        let mut wait = pin!(wait);
        if let Poll::Ready(ready) = futures::poll!(&mut wait) {
            return Ok(ready);
        }
        // Boxed, because every write would have to hold the timer.
        Box::pin(async {
            let is_idle = |status: &Status| status.leader != 0 && self.pending_proposals() == 0;
            loop {
                let before = self.0.status.load_full();
                let (begun, was_idle) = (Begun::now(&before), is_idle(&before));
                if let Ok(ready) = tokio::time::timeout(self.request_timeout(), &mut wait).await {
                    return Ok(ready);
                }
                let status = self.0.status.load();
                if status.applied == before.applied && !was_idle {
                    return Err(begun.overdue(&status));
                }
            }
        })
        .await
    }
}
