//! Limits the number of concurrent backup streams. A new stream replaces the one with the slowest client, so slow or hung tools cannot
//! block all backups.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use quorate_api::Error;
use tokio_util::sync::CancellationToken;

/// Each stream has a thread and up to 10 MiB, and keeps compacted rows on disk until its client has finished.
pub(super) const STREAMS_MAX: usize = 16;
/// A stream may be replaced when it has waited this long for its client, in total.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// How long a stream has waited for its client.
#[derive(Default)]
struct Waits {
    current_since: Option<Instant>,
    finished: Duration,
    messages: u32,
}

pub(super) struct Slots {
    taken: Mutex<Vec<Weak<Slot>>>,
    max: usize,
}

/// The permission for one stream, until it is dropped or revoked.
#[derive(Default)]
pub(super) struct Slot {
    waits: Mutex<Waits>,
    revoked: CancellationToken,
}

impl Slots {
    pub fn new(max: usize) -> Slots {
        Slots { taken: Mutex::default(), max }
    }

    /// # Errors
    /// All slots belong to streams with fast clients.
    pub fn acquire(&self) -> Result<Arc<Slot>, Error> {
        self.acquire_at(Instant::now())
    }

    fn acquire_at(&self, now: Instant) -> Result<Arc<Slot>, Error> {
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        taken.retain(|slot| slot.upgrade().is_some_and(|slot| !slot.revoked.is_cancelled()));
        if taken.len() >= self.max {
            let slowest = taken.iter().filter_map(Weak::upgrade).max_by_key(|slot| slot.slowness(now));
            let Some(slowest) = slowest.filter(|slot| slot.slowness(now).is_some()) else {
                let reason = "too many concurrent snapshots or backups";
                if crate::sys::rate_limit::allows_client("", reason) {
                    tracing::warn!(reason, limit = self.max, "rejected request");
                }
                return Err(Error::RequestTooManyRequests);
            };
            slowest.revoked.cancel();
        }
        let slot = Arc::default();
        taken.push(Arc::downgrade(&slot));
        Ok(slot)
    }
}

impl Slot {
    /// Waits for the client. Returns `None` if another stream has taken the slot.
    pub async fn wait<T>(&self, client: impl Future<Output = T>) -> Option<T> {
        let since = Instant::now();
        self.waits().current_since = Some(since);
        let output = self.revoked.run_until_cancelled(client).await;
        let mut waits = self.waits();
        *waits = Waits {
            current_since: None,
            finished: waits.finished + since.elapsed(),
            messages: waits.messages.saturating_add(1),
        };
        output
    }

    /// The mean wait for one message, or the current one if the client has stalled. `None` if the stream may not be replaced.
    fn slowness(&self, now: Instant) -> Option<Duration> {
        let Waits { current_since, finished, messages } = *self.waits();
        let current = current_since.map_or(Duration::ZERO, |since| now - since);
        (finished + current >= WAIT_MAX)
            .then(|| if current >= WAIT_MAX { current } else { (finished + current) / messages.max(1) })
    }

    fn waits(&self) -> MutexGuard<'_, Waits> {
        self.waits.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_slowest_of_the_clients_that_keep_reading_loses_its_slot() {
        let slots = Slots::new(2);
        let [slower, slow] = [100, 200].map(|messages| {
            let slot = slots.acquire().unwrap();
            *slot.waits() = Waits { current_since: None, finished: WAIT_MAX, messages };
            slot
        });
        assert!(slots.acquire().is_ok());
        assert_eq!((slower.wait(async {}).await, slow.wait(async {}).await), (None, Some(())));
    }

    #[tokio::test]
    async fn a_stalled_stream_loses_its_slot_and_a_fast_one_does_not() {
        let (slots, start) = (Slots::new(2), Instant::now());
        let [healthy, stalled] = [(); 2].map(|()| slots.acquire().unwrap());
        let mut waiting = Box::pin(stalled.wait(std::future::pending::<()>()));
        assert!(futures::poll!(&mut waiting).is_pending() && slots.acquire_at(start).is_err());
        let later = Instant::now() + WAIT_MAX;
        let _new = slots.acquire_at(later).unwrap();
        assert!(slots.acquire_at(later).is_err());
        assert_eq!((waiting.await, healthy.wait(async {}).await), (None, Some(())));
        drop(healthy);
        assert!(slots.acquire().is_ok());
    }
}
