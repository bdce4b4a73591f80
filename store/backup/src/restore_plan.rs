//! Plans a restore from the legacy log: chooses the backup, and the segments after it, that restore a target.

use std::cmp::Reverse;

use jiff::Timestamp;

/// Maximum tolerated clock skew between the machines that take backups and ship the log. Restoring a row twice is
/// harmless.
pub(crate) const CLOCKS_APART_SECONDS: i64 = 60;

/// The state to restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// The newest state.
    Newest,
    /// The backup with this name, without the log.
    Name(String),
    /// The state at this time.
    Time(Timestamp),
    Revision(i64),
}

/// A full backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Full {
    pub name: String,
    pub time: Timestamp,
    pub revision: i64,
    pub compact_revision: i64,
    pub is_damaged: bool,
}

/// The range of a log segment: all changes after one revision up to another, and the time by which they had been
/// written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RevisionRange {
    pub after: i64,
    pub last: i64,
    pub until: Timestamp,
    /// Whether it also contains changes of leases and users.
    pub has_small: bool,
}

impl RevisionRange {
    /// Whether it may contain changes of leases and users that are newer than a backup of this time.
    pub fn is_after(&self, time: Timestamp) -> bool {
        self.until.as_second() + CLOCKS_APART_SECONDS >= time.as_second()
    }
}

/// Where a restore ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    Whole,
    Revision(i64),
    Time(Timestamp),
}

impl End {
    /// Whether the restore includes a change with this revision that was written by this time.
    pub fn holds(self, revision: i64, written: Timestamp) -> bool {
        match self {
            End::Whole => true,
            End::Revision(end) => revision <= end,
            End::Time(end) => written <= end,
        }
    }
}

/// The backup and the segments that a restore reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestorePlan {
    pub name: String,
    /// Each segment starts at or before the end of the previous one.
    pub log: Vec<RevisionRange>,
    /// All segments with changes of leases and users between the backup and the end of the log, ordered by time. Leases
    /// and users are read after the key changes, so some of these segments have keys that are already in the backup.
    pub small: Vec<RevisionRange>,
    pub end: End,
    /// The last known revision, if the target is the newest state but an object needed to reach it is missing or
    /// corrupt.
    pub unreached: Option<i64>,
}

impl RestorePlan {
    /// The backup without the log.
    pub fn alone(name: String, end: End) -> RestorePlan {
        RestorePlan { name, log: Vec::new(), small: Vec::new(), end, unreached: None }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(
        "there is no good backup: create one with `quoratectl backup create`, or name one from `quoratectl \
         backup list`, which may belong to another cluster"
    )]
    None,
    #[error("there is no backup {0:?}: `quoratectl backup list` shows the existing backups")]
    Name(String),
    #[error("cannot restore the state at {time}: the first good backup was taken at {first}")]
    Time { time: Timestamp, first: Timestamp },
    #[error(
        "cannot restore the state at {time}: the log ends at {before}, and the next backup was taken at {after}. \
         Use one of these times, or a revision"
    )]
    Gap { time: Timestamp, before: Timestamp, after: Timestamp },
    #[error(
        "cannot restore the state at {time}: no process was receiving changes from {before} to {after}. Use one \
         of these times, or a revision"
    )]
    Late { time: Timestamp, before: Timestamp, after: Timestamp },
    #[error(
        "cannot restore the state at {time}: the latest restorable time is {newest}. To restore that state, pass \
         this time as --to-time, or as `time` in spec.bootstrap.backup"
    )]
    Beyond { time: Timestamp, newest: Timestamp },
    #[error(
        "{time} is in the future, and the latest restorable time is {newest}. If you meant another time zone, \
         write it as 2026-12-24T03:00:00+01:00. For the newest state, omit the time"
    )]
    Future { time: Timestamp, newest: Timestamp },
    #[error("revision {revision} cannot be restored: the restorable revisions are {held}")]
    Revision { revision: i64, held: String },
}

impl Error {
    /// Turns `Beyond` into `Future` if the time is after `now`. A future time is a mistake, and the user does not want
    /// the newest state.
    pub(crate) fn asked_at(self, now: Timestamp) -> Error {
        match self {
            Error::Beyond { time, newest } if time > now => Error::Future { time, newest },
            other => other,
        }
    }

    /// Combines the errors of two clusters that both cannot restore a target. `self` is the error of the later cluster.
    pub(crate) fn and_earlier(self, earlier: Error) -> Error {
        match (self, earlier) {
            // The earlier cluster had stopped, and the later one had not started.
            (Error::Time { time, first }, Error::Beyond { newest, .. }) => {
                Error::Gap { time, before: newest, after: first }
            }
            (Error::Time { time, first }, Error::Time { first: other, .. }) => {
                Error::Time { time, first: first.min(other) }
            }
            (Error::Time { .. }, gap @ Error::Gap { .. }) => gap,
            (Error::Revision { revision, held }, Error::Revision { held: before, .. }) => {
                Error::Revision { revision, held: format!("{before}, {held}") }
            }
            (Error::None, held @ Error::Revision { .. }) => held,
            (later, _) => later,
        }
    }
}

/// Chooses the backup and the segments to read.
///
/// # Errors
/// These backups and this log cannot restore the target.
pub fn choose(target: &Target, backups: &[Full], log: &[RevisionRange]) -> Result<RestorePlan, Error> {
    if let Target::Name(name) = target {
        let found = backups.iter().any(|backup| backup.name == *name);
        return if found { Ok(RestorePlan::alone(name.clone(), End::Whole)) } else { Err(Error::Name(name.clone())) };
    }
    let mut good: Vec<&Full> = backups.iter().filter(|backup| !backup.is_damaged).collect();
    good.sort_by_key(|backup| (backup.time, backup.revision));
    let Some(first) = good.first() else { return Err(Error::None) };
    match *target {
        Target::Time(time) => {
            let before = good.iter().rfind(|backup| backup.time <= time);
            // Times are displayed in whole seconds.
            let before = before.or_else(|| good.iter().find(|backup| backup.time.as_second() == time.as_second()));
            let before = before.ok_or(Error::Time { time, first: first.time })?;
            let chosen = lead(before, log, End::Time(time));
            let last = chosen.log.last();
            let (reached, until) = last.map_or((before.revision, before.time), |last| (last.last, last.until));
            // A segment that changes only leases or users proves that no key has changed.
            let quiet = log.iter().filter(|stretch| stretch.last == reached).map(|stretch| stretch.until);
            let until = quiet.fold(until, Timestamp::max);
            // Without the log, it is unknown whether a change between two backups happened before that time.
            match good.iter().find(|backup| backup.time > time) {
                _ if until >= time => Ok(chosen),
                Some(next) if next.revision <= reached => Ok(chosen),
                // The target is that backup's time as displayed, truncated to seconds.
                Some(next) if time.subsec_nanosecond() == 0 && next.time.as_second() == time.as_second() => {
                    Ok(lead(next, log, End::Time(time)))
                }
                Some(next) => Err(Error::Gap { time, before: until, after: next.time }),
                None => Err(Error::Beyond { time, newest: until }),
            }
        }
        Target::Revision(revision) => {
            let end = End::Revision(revision);
            // A backup also contains its history.
            let holds = |backup: &&&Full| (backup.compact_revision..=backup.revision).contains(&revision);
            if let Some(backup) = good.iter().filter(holds).min_by_key(|backup| backup.revision) {
                return Ok(RestorePlan::alone(backup.name.clone(), end));
            }
            let before = good.iter().filter(|backup| backup.revision <= revision).max_by_key(|backup| backup.revision);
            let chosen = before.map(|backup| lead(backup, log, end));
            let reaches = |chosen: &RestorePlan| chosen.log.last().is_some_and(|stretch| stretch.last >= revision);
            chosen.filter(reaches).ok_or_else(|| Error::Revision { revision, held: held(&good, log) })
        }
        _ => {
            // Revisions of one cluster only increase, while a clock may have been wrong.
            let newest = good.iter().max_by_key(|backup| (backup.revision, backup.time));
            newest.map(|backup| lead(backup, log, End::Whole)).ok_or(Error::None)
        }
    }
}

/// A backup with the log segments that continue it.
pub(crate) fn lead(backup: &Full, log: &[RevisionRange], end: End) -> RestorePlan {
    let chain = chain(backup.revision, log, end);
    let (reached, until) = chain.last().map_or((backup.revision, backup.time), |last| (last.last, last.until));
    // Leases and users may have changed after the last change of a key.
    let until = match end {
        End::Whole => Timestamp::MAX,
        End::Time(end) => until.max(end),
        End::Revision(_) => until,
    };
    // A merged segment may extend long after its last key change, which may be in the backup or in another segment.
    let is_any_time = matches!(end, End::Time(_));
    let passing: Vec<RevisionRange> = chain.iter().copied().filter(|stretch| passes(stretch, end)).collect();
    let is_needed = |stretch: &&RevisionRange| {
        let is_in_time = stretch.until <= until || (is_any_time && stretch.after < stretch.last);
        let is_read = (is_in_time && stretch.last <= reached) || passing.contains(stretch);
        // A segment with later key changes was written later, regardless of the clocks.
        let is_later = stretch.is_after(backup.time) || stretch.last > backup.revision;
        stretch.has_small && is_later && is_read
    };
    let mut small: Vec<RevisionRange> = log.iter().filter(is_needed).copied().collect();
    small.sort_by_key(|stretch| stretch.until);
    if chain.is_empty() && small.last().is_none_or(|last| last.until <= backup.time) {
        // The backup itself is newer.
        small.clear();
    }
    let last = log.iter().map(|stretch| stretch.last).max();
    let unreached = last.filter(|last| end == End::Whole && *last > reached);
    RestorePlan { name: backup.name.clone(), log: chain, small, end, unreached }
}

/// Whether a segment extends past the target time.
fn passes(stretch: &RevisionRange, end: End) -> bool {
    matches!(end, End::Time(end) if stretch.until > end)
}

/// The contiguous segments from a revision up to `end`. If two processes ship the log concurrently, segments overlap.
/// Several may then extend past the target time, and each is read up to it: a process that was disconnected receives
/// changes late, and records that later time.
pub(crate) fn chain(from: i64, log: &[RevisionRange], end: End) -> Vec<RevisionRange> {
    let mut sorted = log.to_vec();
    sorted.sort();
    let (mut chain, mut reached): (Vec<RevisionRange>, i64) = (Vec::new(), from);
    let mut rest = sorted.into_iter().peekable();
    // The segments that continue from `reached`. Only overlapping ones accumulate, so there are few.
    let mut open: Vec<RevisionRange> = Vec::new();
    loop {
        while let Some(next) = rest.next_if(|next| next.after <= reached) {
            open.push(next);
        }
        open.retain(|stretch| stretch.last > reached);
        if matches!(end, End::Revision(end) if reached >= end) {
            return chain;
        }
        match open.iter().copied().filter(|stretch| !passes(stretch, end)).max_by_key(|stretch| stretch.last) {
            Some(best) => {
                reached = best.last;
                chain.push(best);
            }
            None => {
                open.sort_by_key(|stretch| Reverse(stretch.until));
                chain.extend(open);
                return chain;
            }
        }
    }
}

/// Formats the restorable revision ranges.
fn held(good: &[&Full], log: &[RevisionRange]) -> String {
    let mut ranges: Vec<(i64, i64)> = good
        .iter()
        .map(|backup| {
            let end = chain(backup.revision, log, End::Whole).last().map_or(backup.revision, |stretch| stretch.last);
            (backup.compact_revision.max(1), end)
        })
        .collect();
    ranges.sort_unstable();
    let mut joined: Vec<(i64, i64)> = Vec::new();
    for (first, last) in ranges {
        match joined.last_mut() {
            Some(before) if first <= before.1 + 1 => before.1 = before.1.max(last),
            _ => joined.push((first, last)),
        }
    }
    joined.iter().map(|(first, last)| format!("{first} to {last}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// Backups with the given time in seconds, compact revision and revision. Each is named after its time.
    fn fulls(backups: &[(i64, i64, i64)]) -> Vec<Full> {
        let full = |&(second, compact_revision, revision): &(i64, i64, i64)| Full {
            name: second.to_string(),
            time: at(second),
            revision,
            compact_revision,
            is_damaged: false,
        };
        backups.iter().map(full).collect()
    }

    fn log(stretches: &[(i64, i64, i64)]) -> Vec<RevisionRange> {
        stretches
            .iter()
            .map(|&(after, last, until)| RevisionRange { after, last, until: at(until), has_small: false })
            .collect()
    }

    #[test]
    fn each_target_takes_the_nearest_backup_and_no_more_log_than_it_needs() {
        let backups = fulls(&[(10, -1, 100), (20, 150, 200), (30, 300, 400)]);
        let log =
            log(&[(100, 120, 12), (120, 150, 15), (200, 210, 21), (210, 230, 25), (260, 280, 27), (400, 401, 31)]);
        for (target, name, last, count) in [
            (Target::Newest, "30", 401, 1),
            (Target::Name("20".into()), "20", 0, 0),
            (Target::Time(at(30)), "30", 401, 1),
            (Target::Time(at(22)), "20", 230, 2),
            (Target::Time(at(13)), "10", 150, 2),
            (Target::Time(at(10)), "10", 120, 1),
            (Target::Revision(100), "10", 0, 0),
            (Target::Revision(7), "10", 0, 0),
            (Target::Revision(110), "10", 120, 1),
            (Target::Revision(121), "10", 150, 2),
            (Target::Revision(160), "20", 0, 0),
            (Target::Revision(230), "20", 230, 2),
            (Target::Revision(401), "30", 401, 1),
        ] {
            let chosen = choose(&target, &backups, &log).unwrap();
            let found = (chosen.name.as_str(), chosen.log.last().map_or(0, |stretch| stretch.last), chosen.log.len());
            assert_eq!(found, (name, last, count), "{target:?}");
        }
        for (target, text) in [
            (
                Target::Time(at(9)),
                "cannot restore the state at 1970-01-01T00:00:09Z: the first good backup was taken at \
                 1970-01-01T00:00:10Z",
            ),
            (
                Target::Time(at(27)),
                "cannot restore the state at 1970-01-01T00:00:27Z: the log ends at 1970-01-01T00:00:25Z, and the \
                 next backup was taken at 1970-01-01T00:00:30Z. Use one of these times, or a revision",
            ),
            (
                Target::Revision(231),
                "revision 231 cannot be restored: the restorable revisions are 1 to 230, 300 to 401",
            ),
            (
                Target::Revision(402),
                "revision 402 cannot be restored: the restorable revisions are 1 to 230, 300 to 401",
            ),
            (Target::Name("x".into()), "there is no backup \"x\": `quoratectl backup list` shows the existing backups"),
        ] {
            assert_eq!(choose(&target, &backups, &log).unwrap_err().to_string(), text);
        }
    }

    #[test]
    fn the_newest_state_has_the_highest_revision_regardless_of_clocks() {
        let backups = fulls(&[(90_000, -1, 100), (20, -1, 200)]);
        assert_eq!(choose(&Target::Newest, &backups, &[]).unwrap().name, "20");
    }

    #[test]
    fn a_corrupt_backup_is_chosen_only_by_name() {
        let mut backups = fulls(&[(10, -1, 100), (20, -1, 200)]);
        backups[1].is_damaged = true;
        assert_eq!(choose(&Target::Newest, &backups, &[]).unwrap().name, "10");
        assert_eq!(choose(&Target::Name("20".into()), &backups, &[]).unwrap().name, "20");
        backups[0].is_damaged = true;
        assert_eq!(choose(&Target::Newest, &backups, &[]), Err(Error::None));
    }

    #[test]
    fn lease_changes_are_read_starting_at_the_backup() {
        let backups = fulls(&[(1_000, -1, 100)]);
        let mut log = log(&[(90, 95, 900), (95, 100, 1_001), (99, 104, 1_002), (100, 105, 1_003), (105, 110, 1_004)]);
        log.iter_mut().for_each(|stretch| stretch.has_small = true);
        let small = |target| {
            choose(&target, &backups, &log).unwrap().small.iter().map(|segment| segment.last).collect::<Vec<_>>()
        };
        assert_eq!(small(Target::Newest), [100, 104, 105, 110]);
        assert_eq!(small(Target::Revision(105)), [100, 104, 105]);
        assert_eq!(small(Target::Revision(100)), [0; 0]);
    }

    #[test]
    fn user_changes_after_a_backup_are_restored_even_if_its_clock_was_ahead() {
        let backups = fulls(&[(1_000, -1, 100)]);
        let mut log = log(&[(90, 100, 700), (100, 105, 800), (105, 110, 900)]);
        log.iter_mut().for_each(|stretch| stretch.has_small = true);
        let chosen = choose(&Target::Newest, &backups, &log).unwrap();
        assert_eq!(chosen.small.iter().map(|segment| segment.last).collect::<Vec<_>>(), [105, 110]);
    }

    #[test]
    fn lease_and_user_changes_after_the_last_key_change_are_restored() {
        let backups = fulls(&[(1_000, -1, 100)]);
        let segment = |until| vec![RevisionRange { after: 100, last: 100, until: at(until), has_small: true }];
        let small = |target, log: &[RevisionRange]| choose(&target, &backups, log).unwrap().small.len();
        assert_eq!(small(Target::Newest, &segment(1_500)), 1);
        assert_eq!(
            (small(Target::Time(at(1_400)), &segment(1_500)), small(Target::Time(at(1_500)), &segment(1_500))),
            (0, 1)
        );
        assert_eq!(small(Target::Newest, &segment(990)), 0, "the backup is newer");
        let merged = [RevisionRange { after: 90, ..segment(1_500)[0] }];
        assert_eq!(small(Target::Time(at(1_400)), &merged), 1, "it may have begun before that time");
    }

    #[test]
    fn a_backup_is_found_by_its_time_in_whole_seconds() {
        let mut backups = fulls(&[(10, -1, 100), (20, -1, 200)]);
        let (shown, before) = (at(20), Timestamp::from_millisecond(20_200).unwrap());
        backups[1].time = Timestamp::from_millisecond(20_700).unwrap();
        assert_eq!(choose(&Target::Time(shown), &backups, &[]).unwrap().name, "20");
        assert!(matches!(choose(&Target::Time(before), &backups, &[]), Err(Error::Gap { .. })));
    }

    #[test]
    fn an_idle_period_is_not_a_gap() {
        let backups = fulls(&[(10, -1, 100), (20, -1, 100), (30, -1, 300)]);
        for (time, log) in [(19, log(&[])), (25, log(&[(100, 120, 26)]))] {
            choose(&Target::Time(at(time)), &backups, &log).unwrap();
        }
        assert!(matches!(choose(&Target::Time(at(25)), &backups, &[]), Err(Error::Gap { .. })));
        assert_eq!(
            choose(&Target::Newest, &backups, &log(&[(300, 310, 31), (320, 330, 33)])).unwrap().unreached,
            Some(330)
        );
    }

    #[test]
    fn a_time_after_the_end_is_rejected_with_the_latest_restorable_time() {
        let backups = fulls(&[(10, -1, 100), (20, -1, 200)]);
        let followed = log(&[(200, 210, 25)]);
        let users = [followed[0], RevisionRange { after: 210, last: 210, until: at(28), has_small: true }];
        let none: &[RevisionRange] = &[];
        for (log, known) in [(none, 20), (&followed[..], 25), (&users[..], 28)] {
            let (time, newest) = (at(known + 1), at(known));
            let rejected = choose(&Target::Time(time), &backups, log).unwrap_err();
            assert_eq!(rejected, Error::Beyond { time, newest });
            assert_eq!(rejected.clone().asked_at(time), rejected);
            assert_eq!(rejected.asked_at(newest), Error::Future { time, newest });
            assert_eq!(choose(&Target::Time(newest), &backups, log).unwrap().name, "20");
        }
    }

    #[test]
    fn a_time_that_no_cluster_covers_is_rejected_with_the_nearest_times() {
        let rejected =
            |time: i64, backups: &[(i64, i64, i64)]| choose(&Target::Time(at(time)), &fulls(backups), &[]).unwrap_err();
        let (earlier, later) = ([(10, -1, 100), (20, -1, 200)], [(50, -1, 900)]);
        for (time, expected) in [
            (5, Error::Time { time: at(5), first: at(10) }),
            (15, Error::Gap { time: at(15), before: at(10), after: at(20) }),
            (30, Error::Gap { time: at(30), before: at(20), after: at(50) }),
        ] {
            assert_eq!(rejected(time, &later).and_earlier(rejected(time, &earlier)), expected);
        }
    }

    #[test]
    fn a_revision_that_no_cluster_has_is_rejected_with_the_ranges_of_all_clusters() {
        let rejected = |backups: &[(i64, i64, i64)]| choose(&Target::Revision(700), &fulls(backups), &[]).unwrap_err();
        let (first, second) = (rejected(&[(10, -1, 100)]), rejected(&[(50, 800, 900)]));
        let held = |held: &str| Error::Revision { revision: 700, held: held.to_owned() };
        assert_eq!(second.clone().and_earlier(first.clone()), held("1 to 100, 800 to 900"));
        assert_eq!(
            (rejected(&[]).and_earlier(first), second.and_earlier(rejected(&[]))),
            (held("1 to 100"), held("800 to 900"))
        );
    }

    #[test]
    fn a_time_is_restored_from_the_shipper_that_received_the_changes_promptly() {
        let log = log(&[(100, 110, 2), (100, 500, 3_600), (110, 120, 4), (120, 130, 6)]);
        let ends = |end| chain(100, &log, end).iter().map(|stretch| stretch.last).collect::<Vec<_>>();
        assert_eq!(ends(End::Time(at(3))), [110, 500, 120], "the last two both lead there");
        assert_eq!(ends(End::Time(at(50))), [110, 120, 130, 500]);
        assert_eq!(ends(End::Whole), [500]);
    }

    #[test]
    fn segments_of_two_concurrent_shippers_form_one_chain() {
        let log = log(&[
            (100, 105, 1),
            (100, 110, 2),
            (104, 120, 3),
            (110, 111, 3),
            (118, 119, 4),
            (120, 130, 5),
            (131, 140, 6),
        ]);
        let ends: Vec<i64> = chain(100, &log, End::Whole).iter().map(|stretch| stretch.last).collect();
        assert_eq!(ends, [110, 120, 130]);
    }
}
