//! Decides which backups may be deleted.

use std::time::Duration;

use jiff::Timestamp;

use crate::Verdict;

/// The retention policy. A backup is kept if either rule keeps it; without any rule, all backups are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Retention {
    /// Keeps this number of the newest good backups.
    pub count: Option<usize>,
    /// Keeps backups that are not older than this.
    pub age: Option<Duration>,
}

/// The facts about a backup that retention depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Known {
    pub name: String,
    pub time: Timestamp,
    pub revision: i64,
    pub verdict: Verdict,
}

impl Retention {
    /// The names of the backups that may be deleted. The newest backup, the newest good one and the newest verified one
    /// are always kept. Nothing is deleted while no good backup is known.
    pub fn superfluous(self, backups: Vec<Known>, now: Timestamp) -> Vec<String> {
        self.superfluous_by(backups, now, |_| 0)
    }

    /// The same for backups of several timelines, which `generation` orders.
    pub(crate) fn superfluous_by(
        self,
        mut backups: Vec<Known>,
        now: Timestamp,
        generation: impl Fn(&Known) -> u64,
    ) -> Vec<String> {
        let Retention { count, age } = self;
        let is_any_good = backups.iter().any(|backup| backup.verdict != Verdict::Damaged);
        if !is_any_good || (count.is_none() && age.is_none()) {
            return Vec::new();
        }
        // Generations, and the revisions of one timeline, only increase, while a clock may have been wrong.
        backups.sort_by_cached_key(|backup| {
            std::cmp::Reverse((generation(backup), backup.revision, backup.time, backup.name.clone()))
        });
        // Keep the newest backup even if it is corrupt: it may be repaired, and may be the only way to the newest
        // state.
        let mut is_newest = true;
        let (mut good, mut verified) = (0, 0);
        backups.retain(|backup| {
            let is_good = backup.verdict != Verdict::Damaged;
            let is_last = is_good && (good == 0 || (backup.verdict == Verdict::Verified && verified == 0));
            let is_counted = is_good && count.is_some_and(|count| good < count);
            let seconds = now.as_second().saturating_sub(backup.time.as_second());
            let is_young = age.is_some_and(|age| u64::try_from(seconds).unwrap_or(0) <= age.as_secs());
            good += usize::from(is_good);
            verified += usize::from(backup.verdict == Verdict::Verified);
            !(std::mem::take(&mut is_newest) || is_last || is_counted || is_young)
        });
        backups.into_iter().map(|backup| backup.name).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Hourly backups, newest first: `g` is good, `v` verified, `d` corrupt. Each is named after its age in hours.
    fn gone(verdicts: &str, count: Option<usize>, hours: Option<u64>) -> Vec<String> {
        let now = Timestamp::from_second(1_000_000).unwrap();
        let backups = verdicts.chars().enumerate().map(|(age, verdict)| Known {
            name: age.to_string(),
            time: Timestamp::from_second(1_000_000 - 3_600 * age as i64).unwrap(),
            revision: 1_000 - age as i64,
            verdict: match verdict {
                'v' => Verdict::Verified,
                'd' => Verdict::Damaged,
                _ => Verdict::Unknown,
            },
        });
        let age = hours.map(|hours| Duration::from_secs(3_600 * hours));
        // Their order must not matter.
        let mut backups: Vec<Known> = backups.collect();
        backups.reverse();
        Retention { count, age }.superfluous(backups, now)
    }

    #[test]
    fn count_and_age_each_keep_their_backups() {
        for (verdicts, count, hours, expected) in [
            ("ggggg", None, None, &[][..]),
            ("ggggg", Some(2), None, &["2", "3", "4"]),
            ("ggggg", None, Some(1), &["2", "3", "4"]),
            ("ggggg", Some(1), Some(3), &["4"]),
            ("ggggg", Some(4), Some(0), &["4"]),
            ("ggg", Some(0), None, &["1", "2"]),
            ("gdggg", Some(2), None, &["1", "3", "4"]),
            ("ggvgv", Some(1), None, &["1", "3", "4"]),
            ("ddg", Some(1), None, &["1"]),
            ("dd", Some(1), None, &[]),
        ] {
            assert_eq!(gone(verdicts, count, hours), expected, "{verdicts} {count:?} {hours:?}");
        }
    }

    #[test]
    fn a_backup_from_a_clock_that_ran_ahead_does_not_push_out_newer_ones() {
        let backup = |revision: i64, second| Known {
            name: revision.to_string(),
            time: Timestamp::from_second(second).unwrap(),
            revision,
            verdict: Verdict::Unknown,
        };
        let keep_one = Retention { count: Some(1), age: None };
        let gone =
            keep_one.superfluous(vec![backup(5, 90_000), backup(9, 1_000)], Timestamp::from_second(1_001).unwrap());
        assert_eq!(gone, ["5"]);
    }

    proptest! {
        #[test]
        fn the_last_good_one_and_the_last_verified_one_always_stay(
            verdicts in "[gvd]{0,12}", count in proptest::option::of(0..5_usize), hours in proptest::option::of(0..12_u64),
        ) {
            let gone = gone(&verdicts, count, hours);
            for wanted in [&['g', 'v'][..], &['v']] {
                let newest = verdicts.find(wanted).map(|age| age.to_string());
                prop_assert!(newest.is_none_or(|newest| !gone.contains(&newest)));
            }
        }
    }
}
