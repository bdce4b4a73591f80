//! Debounces a stream's log reads until there is a gap between its requests. A client that resumes its watches creates
//! each one after the response to the previous one, so a read after every request would delay them all that many times.

use std::time::Duration;

use tokio::time::Instant;

/// The debounce interval: longer than a round trip to a client.
pub(super) const DEBOUNCE_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum delay of a read. etcd delays all unsynced watchers by this long.
const DELAY_MAX: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Debounce {
    /// When the first request that delayed the next read arrived.
    since: Option<Instant>,
}

impl Debounce {
    /// Records a request from a client that is resuming its watches. Returns the time until which log reads are
    /// delayed, or `None` if they have been delayed long enough.
    pub fn after_request(&mut self, now: Instant) -> Option<Instant> {
        let latest = *self.since.get_or_insert(now) + DELAY_MAX;
        (now < latest).then(|| latest.min(now + DEBOUNCE_INTERVAL))
    }

    /// Records that the log is being read.
    pub fn read(&mut self) {
        self.since = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_requests_delay_a_log_read_for_a_bounded_time() {
        let (mut lull, began) = (Debounce::default(), Instant::now());
        let at = |ms| began + Duration::from_millis(ms);
        assert_eq!(
            [0, 4, 98, 100].map(|ms| lull.after_request(at(ms))),
            [Some(at(5)), Some(at(9)), Some(at(100)), None]
        );
        lull.read();
        assert_eq!(lull.after_request(at(120)), Some(at(125)));
    }
}
