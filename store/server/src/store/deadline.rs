//! Until when the client of the call at hand waits. It travels beside the call and not through it, so that every service obeys it: whatever
//! the call waits for ends with it, and a proposal is not handed on after it.

use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use quorate_api::Error;
use tokio::time::Instant;

use super::Store;
use super::overdue::Begun;

tokio::task_local! {
    static UNTIL: Instant;
}

/// Runs a call whose client waits for so long; `None` when the call took longer, and was dropped.
pub async fn within<F: Future>(patience: Duration, call: F) -> Option<F::Output> {
    // Further away than any request lives.
    let Some(until) = Instant::now().checked_add(patience) else { return Some(call.await) };
    tokio::time::timeout_at(until, UNTIL.scope(until, call)).await.ok()
}

/// How much longer the client of the call at hand waits, if it has said so.
pub fn patience_left() -> Option<Duration> {
    UNTIL.try_with(|until| until.saturating_duration_since(Instant::now())).ok()
}

impl Store {
    /// When the request at hand is over: its client has gone by then, or it has taken as long as any may.
    pub(crate) fn deadline(&self) -> Instant {
        let longest = Instant::now() + self.request_timeout();
        UNTIL.try_with(|until| longest.min(*until)).unwrap_or(longest)
    }

    /// Lets a write wait behind earlier writes, for as long as this member applies entries.
    ///
    /// # Errors
    /// A timeout, if no entry was applied for a whole request timeout.
    pub(crate) async fn while_applying<T>(&self, wait: impl Future<Output = T>) -> Result<T, Error> {
        let mut wait = pin!(wait);
        if let Poll::Ready(ready) = futures::poll!(&mut wait) {
            return Ok(ready);
        }
        // Boxed, because every write would have to hold the timer.
        Box::pin(async {
            loop {
                let (begun, applied) = (Begun::now(&self.0.status.load()), self.0.status.load().applied);
                if let Ok(ready) = tokio::time::timeout(self.request_timeout(), &mut wait).await {
                    return Ok(ready);
                }
                let status = self.0.status.load();
                if status.applied == applied {
                    return Err(begun.overdue(&status));
                }
            }
        })
        .await
    }
}
