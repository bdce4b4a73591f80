//! Rate limiting for log lines that peers and clients can cause at will.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The same error is logged at most once in this interval.
const LOG_EVERY: Duration = Duration::from_secs(10);
/// The default number of different errors in an interval. Each URL of a peer may fail in a different way.
const ERRORS_MAX: usize = 4;
/// The same for all clients together.
const CLIENT_ERRORS_MAX: usize = 32;

/// The errors that were logged in the last interval.
#[derive(Debug)]
pub(crate) struct RateLimit {
    logged: Vec<(String, Instant)>,
    errors_max: usize,
}

impl Default for RateLimit {
    fn default() -> RateLimit {
        RateLimit { logged: Vec::new(), errors_max: ERRORS_MAX }
    }
}

impl RateLimit {
    /// Whether to log the error. If so, it counts as logged.
    pub fn allows(&mut self, error: &str, now: Instant) -> bool {
        self.logged.retain(|(_, at)| now - *at < LOG_EVERY);
        let allows = self.logged.len() < self.errors_max && self.logged.iter().all(|(text, _)| text != error);
        if allows {
            self.logged.push((error.to_owned(), now));
        }
        allows
    }
}

/// Whether to log an event that a client has caused. The port of `remote` is ignored, so that a client that reconnects is logged once.
pub(crate) fn allows_client(remote: &str, cause: &str) -> bool {
    static LIMIT: Mutex<RateLimit> = Mutex::new(RateLimit { logged: Vec::new(), errors_max: CLIENT_ERRORS_MAX });
    let host = remote.rsplit_once(':').map_or(remote, |(host, _)| host);
    LIMIT.lock().unwrap_or_else(PoisonError::into_inner).allows(&format!("{host} {cause}"), Instant::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_logged_when_it_changes_or_the_interval_has_passed() {
        let (mut failing, start) = (RateLimit::default(), Instant::now());
        assert!(failing.allows("refused", start));
        assert!(!failing.allows("refused", start + LOG_EVERY / 2));
        assert!(failing.allows("timed out", start + LOG_EVERY / 2));
        assert!(!failing.allows("timed out", start + LOG_EVERY));
        assert!(failing.allows("timed out", start + LOG_EVERY * 3 / 2));
    }

    #[test]
    fn alternating_errors_are_each_logged_once_per_interval() {
        let (mut failing, start) = (RateLimit::default(), Instant::now());
        let tries = (0..20).map(|turn| ["refused", "timed out"][turn % 2]);
        assert_eq!(tries.filter(|error| failing.allows(error, start)).collect::<Vec<_>>(), ["refused", "timed out"]);
        let numbered = (0..20).filter(|number| failing.allows(&format!("error {number}"), start));
        assert_eq!(numbered.count(), ERRORS_MAX - 2, "the number of distinct errors is limited");
    }
}
