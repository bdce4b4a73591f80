//! Requeue intervals: the backoff after failures, and the polling interval of a cluster that is waiting. A short wait
//! is polled every half second, and a long one, such as for a node to return, every few seconds.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;

use super::{STEADY, WAITING};

/// The polling interval is the time already waited divided by this.
const WAIT_DIVISOR: u32 = 10;

/// The backoff after the first failure. It doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// The backoff after `count` consecutive failures, counting from 1.
pub(super) fn after_failures(count: u32) -> Duration {
    BACKOFF_MAX.min(BACKOFF_MIN * 2_u32.saturating_pow(count.saturating_sub(1)).min(64))
}

/// The polling interval after waiting this long.
pub(super) fn after_waiting(waited: Duration) -> Duration {
    (waited / WAIT_DIVISOR).clamp(WAITING, STEADY)
}

/// When each cluster started waiting, by UID. An entry is removed when the wait ends or the object is deleted.
#[derive(Default)]
pub(super) struct Waits(Mutex<HashMap<String, Instant>>);

impl Waits {
    /// The requeue interval after a reconcile that could only wait.
    pub(super) fn pause(&self, uid: &str, now: Instant) -> Duration {
        let since = *self.all().entry(uid.to_owned()).or_insert(now);
        after_waiting(now.duration_since(since))
    }

    /// Ends the cluster's current wait.
    pub(super) fn end(&self, uid: &str) {
        self.all().remove(uid);
    }

    fn all(&self) -> MutexGuard<'_, HashMap<String, Instant>> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_failures_back_off_exponentially() {
        let pauses = [1, 2, 3, 7, u32::MAX].map(|count| after_failures(count).as_millis());
        assert_eq!(pauses, [500, 1_000, 2_000, 30_000, 30_000]);
    }

    #[test]
    fn polling_slows_to_the_steady_interval_and_resets_when_the_wait_ends() {
        let (waits, start) = (Waits::default(), Instant::now());
        let after = |seconds| waits.pause("uid-1", start + Duration::from_secs(seconds));
        assert_eq!([after(0), after(5), after(20), after(86_400)], [WAITING, WAITING, Duration::from_secs(2), STEADY]);
        assert_eq!(waits.pause("uid-2", start + Duration::from_secs(86_400)), WAITING, "another cluster");
        waits.end("uid-1");
        assert_eq!(waits.pause("uid-1", start + Duration::from_secs(86_400)), WAITING);
    }
}
