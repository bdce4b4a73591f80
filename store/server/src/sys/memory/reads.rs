//! Flow control for responses. A read waits, in order, while earlier responses hold too much memory. The wait ends with the client's
//! deadline, or when those responses are sent or their stalled connections are closed.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedMutexGuard, SemaphorePermit};

use super::share::{Counter, GUARANTEED_BYTES, Share};
use super::{ALLOWANCE_STEP_BYTES, Budget, Charge, HELD_TIMES, Part};

/// Only the head of a queue polls, with exponential backoff in this range, so that freeing memory costs no notification.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(32));
/// Small reads never wait while their connection has less than this to send. One large list has less in the connection's buffer.
const BACKLOG_BYTES_MIN: usize = 1 << 20;

/// The head of the queues for large reads. It is kept until the read is charged.
pub(crate) struct ReadTurn {
    _own: OwnedMutexGuard<()>,
    _shared: Option<OwnedMutexGuard<()>>,
}

async fn wait_while(is_blocked: impl Fn() -> bool) {
    let mut interval = POLL_INTERVAL.0;
    while is_blocked() {
        tokio::time::sleep(interval).await;
        interval = (interval * 2).min(POLL_INTERVAL.1);
    }
}

impl Budget {
    /// Completes when this many bytes are free.
    pub(crate) async fn wait_for(&self, bytes: usize) {
        wait_while(|| self.relieve_if(self.left() < bytes)).await;
    }

    /// Lets a write skip measuring its response, if even the largest possible one fits.
    pub(crate) fn skip_measuring(&self, share: Option<&Arc<Share>>, bytes_max: usize) -> Option<SemaphorePermit<'_>> {
        let kibibytes = u32::try_from(bytes_max >> 10).ok()?;
        let is_deferred = share.is_some_and(|share| share.defers_large_reads());
        if is_deferred { None } else { self.unmeasured.try_acquire_many(kibibytes).ok() }
    }

    /// Waits as a read of this size would, and reserves the memory for the response of a write.
    pub(crate) async fn promise(&self, share: Option<&Arc<Share>>, bytes: usize) -> Charge {
        let (bytes, mut _turn) = (bytes.saturating_mul(HELD_TIMES).min(self.bytes_max), None);
        // Without a quorum, promises last until their writes time out. Serializable reads must not wait for that.
        let is_exhausted = || self.charged(Part::Promised) > self.available() / 4;
        if bytes > ALLOWANCE_STEP_BYTES && is_exhausted() {
            Box::pin(async {
                let _head = self.promises.lock().await;
                wait_while(is_exhausted).await;
            })
            .await;
        }
        if let Some(share) = share.filter(|share| share.defers_large_reads()) {
            match bytes > ALLOWANCE_STEP_BYTES {
                true => _turn = Some(Box::pin(share.read_turn()).await),
                false => Box::pin(share.drained()).await,
            }
        }
        self.charge_for(share, Part::Promised, bytes)
    }

    /// Closes stalled connections if `lacks_memory` is true. Returns its argument.
    fn relieve_if(&self, lacks_memory: bool) -> bool {
        if lacks_memory {
            self.connections.relieve(&[Part::Requests, Part::Answers], self.available());
        }
        lacks_memory
    }

    /// Connections with pending responses wait once responses hold half of the budget; idle connections wait at three
    /// quarters.
    fn is_congested(&self, is_idle: bool) -> bool {
        let quarters = if is_idle { 3 } else { 2 };
        // The first comparison reads nothing that other threads write often.
        self.accounts.charged_at_most() > self.bytes_max / 8
            && self.charged(Part::Answers) + self.charged(Part::Promised) > self.available() / 4 * quarters
    }
}

impl Share {
    fn is_idle(&self) -> bool {
        self.get(Counter::ResponseBytes) <= GUARANTEED_BYTES
    }

    fn has_used_its_quarter(&self) -> bool {
        !self.is_idle() && self.get(Counter::ResponseBytes) > self.budget.available() / 4
    }

    /// Whether a large read must wait for [`Share::read_turn`].
    pub(super) fn defers_large_reads(&self) -> bool {
        self.has_used_its_quarter() || self.budget.is_congested(self.is_idle())
    }

    pub async fn read_turn(&self) -> ReadTurn {
        let own = self.large_reads.clone().lock_owned().await;
        wait_while(|| self.has_used_its_quarter()).await;
        let budget = &self.budget;
        wait_while(|| budget.relieve_if(!self.is_idle() && budget.is_congested(false))).await;
        let mut shared = None;
        if budget.is_congested(false) {
            shared = Some(budget.large_reads.clone().lock_owned().await);
            wait_while(|| budget.relieve_if(budget.is_congested(true))).await;
        }
        ReadTurn { _own: own, _shared: shared }
    }

    /// Whether even small reads must wait for [`Share::drained`].
    pub fn is_backlogged(&self) -> bool {
        let unsent = self.get(Counter::UnsentBytes);
        unsent > BACKLOG_BYTES_MIN
            && (self.budget.relieve_if(self.budget.is_congested(true)) || unsent > self.budget.available() / 4)
    }

    pub async fn drained(&self) {
        let _head = self.small_reads.lock().await;
        wait_while(|| self.is_backlogged()).await;
    }
}
