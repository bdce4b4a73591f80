//! Limits the number of concurrent backup streams. A new stream replaces one whose client has stalled, so a hung tool cannot block all backups.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use quorate_api::Error;
use tokio_util::sync::CancellationToken;

/// A stream may be replaced when it has waited this long for its client to read one message.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Slots {
    taken: Mutex<Vec<Weak<Slot>>>,
    max: usize,
}

/// The permission for one stream, until it is dropped or revoked.
#[derive(Default)]
pub(super) struct Slot {
    waiting_since: Mutex<Option<Instant>>,
    revoked: CancellationToken,
}

impl Slots {
    pub fn new(max: usize) -> Slots {
        Slots { taken: Mutex::default(), max }
    }

    /// # Errors
    /// All slots belong to streams that make progress.
    pub fn acquire(&self) -> Result<Arc<Slot>, Error> {
        self.acquire_at(Instant::now())
    }

    fn acquire_at(&self, now: Instant) -> Result<Arc<Slot>, Error> {
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        taken.retain(|slot| slot.upgrade().is_some_and(|slot| !slot.revoked.is_cancelled()));
        if taken.len() >= self.max {
            let slowest = taken.iter().filter_map(Weak::upgrade).max_by_key(|slot| slot.waited(now));
            let Some(stalled) = slowest.filter(|slot| slot.waited(now) >= STALL_TIMEOUT) else {
                let reason = "too many concurrent snapshots or backups";
                if crate::sys::rate_limit::allows_client("", reason) {
                    tracing::warn!(reason, limit = self.max, "rejected request");
                }
                return Err(Error::RequestTooManyRequests);
            };
            stalled.revoked.cancel();
        }
        let slot = Arc::default();
        taken.push(Arc::downgrade(&slot));
        Ok(slot)
    }
}

impl Slot {
    /// Waits for the client. Returns `None` if another stream has taken the slot.
    pub async fn wait<T>(&self, client: impl Future<Output = T>) -> Option<T> {
        let set = |since| *self.waiting_since.lock().unwrap_or_else(PoisonError::into_inner) = since;
        set(Some(Instant::now()));
        let output = self.revoked.run_until_cancelled(client).await;
        set(None);
        output
    }

    fn waited(&self, now: Instant) -> Duration {
        self.waiting_since.lock().unwrap_or_else(PoisonError::into_inner).map_or(Duration::ZERO, |since| now - since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_stalled_stream_loses_its_slot() {
        let (slots, start) = (Slots::new(2), Instant::now());
        let [healthy, stalled] = [(); 2].map(|()| slots.acquire().unwrap());
        let mut waiting = Box::pin(stalled.wait(std::future::pending::<()>()));
        assert!(futures::poll!(&mut waiting).is_pending() && slots.acquire_at(start).is_err());
        let later = Instant::now() + STALL_TIMEOUT;
        let _new = slots.acquire_at(later).unwrap();
        assert!(slots.acquire_at(later).is_err());
        assert_eq!((waiting.await, healthy.wait(async {}).await), (None, Some(())));
        drop(healthy);
        assert!(slots.acquire().is_ok());
    }
}
