//! Decides when automatic compaction runs and at which revision, as in etcd. The caller passes in the time and the
//! current revision, and gets a revision to compact at.
//!
//! Periodic mode samples the current revision ten times per retention period (or per hour, if that is shorter). Once
//! the retention period has passed, it compacts at the oldest sample, and then again after each retention period, at
//! least hourly. Revision mode runs every five minutes. Every member takes samples, so that a new leader knows which
//! revision is old enough, but only the leader compacts.

use std::collections::VecDeque;

/// Which part of the history is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// Everything that was written within this many milliseconds.
    Millis(u64),
    /// This many revisions before the newest one.
    Revisions(i64),
}

const HOUR_MS: u64 = 3_600_000;
const CHECKS_PER_PERIOD: u64 = 10;
/// Interval between checks in revision mode.
const REVISION_MODE_INTERVAL_MS: u64 = 300_000;
/// Minimum interval between checks. A check is cheap, but a compaction is not.
const CHECK_INTERVAL_MIN_MS: u64 = 100;

/// The auto-compaction schedule. Times are milliseconds on a monotonic clock.
#[derive(Debug)]
pub struct Compactor {
    keep: Keep,
    /// The current revision at each recent check, oldest first. Invariant: at most one more than the number of checks
    /// per retention period.
    samples: VecDeque<i64>,
    /// The revision of the last compaction; 0 = none.
    compacted: i64,
    /// The time of the last compaction, or of the first check.
    since_ms: u64,
    /// Whether a compaction has been attempted. Only the first attempt waits for the whole retention period.
    began: bool,
}

impl Compactor {
    pub fn new(keep: Keep, now_ms: u64) -> Compactor {
        Compactor { keep, samples: VecDeque::new(), compacted: 0, since_ms: now_ms, began: false }
    }

    /// The interval between checks.
    pub fn pause_ms(&self) -> u64 {
        match self.keep {
            Keep::Millis(kept) => (kept.min(HOUR_MS) / CHECKS_PER_PERIOD).max(CHECK_INTERVAL_MIN_MS),
            Keep::Revisions(_) => REVISION_MODE_INTERVAL_MS,
        }
    }

    /// Runs one check; `revision` is the current revision. Returns the revision to compact at, if this member is the
    /// leader and a revision is old enough.
    pub fn look(&mut self, now_ms: u64, revision: i64, leads: bool) -> Option<i64> {
        match self.keep {
            Keep::Millis(kept) => {
                let due = self.oldest(now_ms, kept).filter(|_| leads);
                self.began |= due.is_some();
                let samples_max = kept / self.pause_ms() + 1;
                self.samples.push_back(revision);
                if self.samples.len() as u64 > samples_max {
                    self.samples.pop_front();
                }
                due
            }
            Keep::Revisions(kept) => {
                // At the first check no time has passed yet.
                let waited = std::mem::replace(&mut self.began, true);
                let due = revision.saturating_sub(kept);
                (leads && waited && due > 0 && due != self.compacted).then_some(due)
            }
        }
    }

    /// The oldest sample, if a compaction is due and something was written since the last one.
    fn oldest(&self, now_ms: u64, kept: u64) -> Option<i64> {
        let wait = if self.began { kept.min(HOUR_MS) } else { kept };
        let oldest = self.samples.front().copied().filter(|oldest| *oldest != self.compacted);
        oldest.filter(|_| now_ms.saturating_sub(self.since_ms) >= wait)
    }

    /// Records a compaction at this revision by any member. Without this call, the next check retries.
    pub fn compacted(&mut self, now_ms: u64, revision: i64) {
        (self.compacted, self.since_ms) = (revision, now_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: u64 = 60_000;

    /// Makes checks during these minutes, while one revision is written each minute. Returns the minute and the revision of each
    /// compaction.
    fn run(compactor: &mut Compactor, minutes: std::ops::Range<u64>, leads: bool, fails: bool) -> Vec<(u64, i64)> {
        let mut compactions = Vec::new();
        let mut now_ms = minutes.start * MINUTE_MS;
        while now_ms < minutes.end * MINUTE_MS {
            let minute = now_ms / MINUTE_MS;
            if let Some(revision) = compactor.look(now_ms, 1 + i64::try_from(minute).unwrap(), leads) {
                compactions.push((minute, revision));
                if !fails {
                    compactor.compacted(now_ms, revision);
                }
            }
            now_ms += compactor.pause_ms();
        }
        compactions
    }

    #[test]
    fn an_hour_is_kept_and_compacted_every_hour() {
        let mut compactor = Compactor::new(Keep::Millis(HOUR_MS), 0);
        assert_eq!(compactor.pause_ms(), 6 * MINUTE_MS);
        // As in etcd, the first compaction is at the revision that is exactly an hour old, and each later one at a revision that is older
        // by one check.
        assert_eq!(run(&mut compactor, 0..300, true, false), [(60, 1), (120, 55), (180, 115), (240, 175)]);
    }

    #[test]
    fn a_half_day_retention_waits_once_and_then_compacts_hourly() {
        let mut compactor = Compactor::new(Keep::Millis(12 * HOUR_MS), 0);
        assert_eq!(run(&mut compactor, 0..901, true, false), [(720, 1), (780, 55), (840, 115), (900, 175)]);
    }

    #[test]
    fn a_retention_below_an_hour_is_also_the_compaction_interval() {
        let mut compactor = Compactor::new(Keep::Millis(10 * MINUTE_MS), 0);
        assert_eq!(compactor.pause_ms(), MINUTE_MS);
        assert_eq!(run(&mut compactor, 0..35, true, false), [(10, 1), (20, 10), (30, 20)]);
        let hardly_any = Compactor::new(Keep::Millis(1), 0);
        assert_eq!(hardly_any.pause_ms(), CHECK_INTERVAL_MIN_MS);
    }

    #[test]
    fn revision_mode_checks_every_five_minutes() {
        let mut compactor = Compactor::new(Keep::Revisions(8), 0);
        assert_eq!(run(&mut compactor, 0..21, true, false), [(10, 3), (15, 8), (20, 13)]);
        assert_eq!(compactor.look(25 * MINUTE_MS, 21, true), None, "nothing was written since");
        assert_eq!(Compactor::new(Keep::Revisions(0), 0).look(0, 9, true), None, "five minutes have to pass first");
        let mut never = Compactor::new(Keep::Revisions(i64::MAX), 0);
        assert_eq!(run(&mut never, 0..60, true, false), []);
    }

    #[test]
    fn a_new_leader_compacts_at_its_first_check() {
        for (keep, first) in [(Keep::Millis(HOUR_MS), (150, 85)), (Keep::Revisions(8), (150, 143))] {
            let mut compactor = Compactor::new(keep, 0);
            assert_eq!(run(&mut compactor, 0..150, false, false), []);
            assert_eq!(run(&mut compactor, 150..151, true, false), [first], "{keep:?}");
        }
    }

    #[test]
    fn a_failed_compaction_is_retried_at_the_next_check() {
        let mut compactor = Compactor::new(Keep::Millis(10 * MINUTE_MS), 0);
        assert_eq!(run(&mut compactor, 0..13, true, true), [(10, 1), (11, 1), (12, 2)]);
        assert_eq!(run(&mut compactor, 13..34, true, false), [(13, 3), (23, 13), (33, 23)]);
    }

    #[test]
    fn nothing_is_compacted_while_nothing_is_written() {
        let mut compactor = Compactor::new(Keep::Millis(10 * MINUTE_MS), 0);
        let looks = (0..100).filter_map(|minute| {
            let due = compactor.look(minute * MINUTE_MS, 7, true)?;
            compactor.compacted(minute * MINUTE_MS, due);
            Some((minute, due))
        });
        assert_eq!(looks.collect::<Vec<_>>(), [(10, 7)]);
    }

    #[test]
    fn the_number_of_samples_is_bounded() {
        let mut compactor = Compactor::new(Keep::Millis(24 * HOUR_MS), 0);
        run(&mut compactor, 0..10_000, false, false);
        assert_eq!(compactor.samples.len(), 241);
    }
}
