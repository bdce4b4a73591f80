//! Lets a stream read the log only in a lull between its requests. A client that resumes its watches creates one when the last is answered, so a read
//! after each would make them all wait as many times.

use std::time::Duration;

use tokio::time::Instant;

/// Longer than the way to a client and back.
pub(super) const LULL: Duration = Duration::from_millis(5);
/// Requests delay a read by no more than this. So long etcd lets all watchers wait that are behind.
const DELAY_MAX: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Lull {
    /// When the first request came that has delayed the next read.
    since: Option<Instant>,
}

impl Lull {
    /// A request was answered while the client resumes its watches. Returns until when the log is not to be read, unless that has been delayed for long enough.
    pub fn after_request(&mut self, now: Instant) -> Option<Instant> {
        let latest = *self.since.get_or_insert(now) + DELAY_MAX;
        (now < latest).then(|| latest.min(now + LULL))
    }

    /// The log is read now.
    pub fn read(&mut self) {
        self.since = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_in_a_row_delay_a_read_of_the_log_but_not_for_ever() {
        let (mut lull, began) = (Lull::default(), Instant::now());
        let at = |ms| began + Duration::from_millis(ms);
        assert_eq!(
            [0, 4, 98, 100].map(|ms| lull.after_request(at(ms))),
            [Some(at(5)), Some(at(9)), Some(at(100)), None]
        );
        lull.read();
        assert_eq!(lull.after_request(at(120)), Some(at(125)));
    }
}
