//! Computes when the next backup of a schedule is due. Runs that were missed, because the operator was down or the
//! previous backup was still running, are replaced by one immediate backup.

use jiff::{SignedDuration, Timestamp};

use crate::desired::Times;

/// A backup that starts within this delay keeps its scheduled time. A later one uses the current time.
const LATE_MAX: SignedDuration = SignedDuration::from_hours(1);
/// A time further in the future is assumed to come from a wrong clock.
const AHEAD_MAX: SignedDuration = SignedDuration::from_hours(1);

/// The latest scheduled time for which a backup was started.
pub fn last(begun: impl Iterator<Item = Timestamp>, now: Timestamp) -> Option<Timestamp> {
    begun.filter(|at| at.duration_since(now) <= AHEAD_MAX).max()
}

/// The scheduled time of the backup that is due now, if any. `last` is that of the previous backup. Without one, the
/// first backup starts immediately, so that a new schedule shows whether it works.
pub fn due(times: &Times, last: Option<Timestamp>, now: Timestamp) -> Option<Timestamp> {
    let Some(last) = last else { return Some(now) };
    let until_now = |after| times.next(after).filter(|at| *at <= now);
    let recent = now.saturating_sub(LATE_MAX).unwrap_or(now).max(last);
    // At most 60 iterations.
    let newest = std::iter::successors(until_now(recent), |at| until_now(*at)).last();
    newest.or_else(|| until_now(last).map(|_| now))
}

/// The time since which a backup has been due, if it is overdue.
pub fn overdue(times: &Times, last: Option<Timestamp>, now: Timestamp) -> Option<Timestamp> {
    times.next(last?).filter(|at| now.duration_since(*at) >= LATE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(time: &str) -> Timestamp {
        format!("2026-01-01T{time}Z").parse().unwrap()
    }

    #[test]
    fn missed_runs_are_replaced_by_one_immediate_backup() {
        for (schedule, last, now, expected) in [
            ("0 * * * *", None, "00:30:00", Some("00:30:00")),
            ("0 * * * *", Some("01:00:00"), "01:59:59", None),
            ("0 * * * *", Some("01:00:00"), "02:00:00", Some("02:00:00")),
            // The operator was down for a while.
            ("0 * * * *", Some("01:00:00"), "05:10:00", Some("05:00:00")),
            ("*/5 * * * *", Some("01:00:00"), "05:12:00", Some("05:10:00")),
            ("0 3 * * *", Some("00:00:00"), "03:59:59", Some("03:00:00")),
            ("0 3 * * *", Some("00:00:00"), "04:00:01", Some("04:00:01")),
            ("0 3 * * *", Some("04:00:01"), "23:00:00", None),
        ] {
            let times = Times::parse(schedule, "Etc/UTC").unwrap();
            assert_eq!(due(&times, last.map(at), at(now)), expected.map(at), "{schedule} at {now}");
        }
    }

    #[test]
    fn backup_dated_by_a_wrong_clock_does_not_block_the_schedule() {
        let (now, next_year) = (at("03:00:00"), at("03:00:00") + SignedDuration::from_hours(24 * 365));
        assert_eq!(last([at("01:00:00"), next_year].into_iter(), now), Some(at("01:00:00")));
        assert_eq!(last([now + SignedDuration::from_secs(2)].into_iter(), now), Some(at("03:00:02")), "a bit ahead");
        let times = Times::parse("0 3 * * *", "Etc/UTC").unwrap();
        assert_eq!(due(&times, last([next_year].into_iter(), now), now), Some(now));
    }

    #[test]
    fn backup_is_overdue_after_an_hour() {
        let times = Times::parse("0 3 * * *", "Etc/UTC").unwrap();
        let overdue = |now| overdue(&times, Some(at("00:00:00")), at(now));
        assert_eq!((overdue("03:59:59"), overdue("05:00:00")), (None, Some(at("03:00:00"))));
    }
}
