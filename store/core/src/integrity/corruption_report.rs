//! Schedules the CORRUPT alarm of a member that has detected corruption in its own database: it is proposed until it is
//! raised.

/// Initial delay of the exponential backoff between attempts, in milliseconds.
const RETRY_MS: u64 = 2_000;
/// Maximum delay. It matters for a member that can no longer apply entries, because that member never sees its own
/// alarm.
const RETRY_MS_MAX: u64 = 60_000;

/// The retry state for proposing this member's CORRUPT alarm.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CorruptionReport {
    /// The time of the last attempt, and the delay after it.
    tried: Option<(u64, u64)>,
}

impl CorruptionReport {
    /// Whether to propose the alarm now. `corruption_detected`: corruption was detected and is not yet repaired. `corrupt`: the
    /// alarm is raised.
    pub fn is_due(&mut self, now_ms: u64, corruption_detected: bool, corrupt: bool) -> bool {
        if !corruption_detected || corrupt {
            self.tried = None;
            return false;
        }
        let pause_ms = match self.tried {
            Some((at, pause_ms)) if now_ms < at + pause_ms => return false,
            Some((_, pause_ms)) => (2 * pause_ms).min(RETRY_MS_MAX),
            None => RETRY_MS,
        };
        self.tried = Some((now_ms, pause_ms));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_alarm_is_proposed_with_exponential_backoff_until_it_is_raised() {
        let mut confession = CorruptionReport::default();
        assert!(!confession.is_due(0, false, false));
        let due: Vec<u64> = (0..300).filter(|second| confession.is_due(second * 1_000, true, false)).collect();
        assert_eq!(due, [0, 2, 6, 14, 30, 62, 122, 182, 242]);
        assert!(!confession.is_due(301_000, true, true), "the alarm is raised");
        assert!(confession.is_due(302_000, true, false), "the alarm was disarmed without a repair");
    }
}
