//! Until when the client of the call at hand waits. It travels beside the call and not through it, so that every service obeys it: whatever
//! the call waits for ends with it, and a proposal is not handed on after it.

use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use quorate_api::Error;
use tokio::time::Instant;

use super::overdue::Begun;
use super::{Status, Store};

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
