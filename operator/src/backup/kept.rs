//! Which `QuorateBackup`s go. Whoever makes a backup also thins out what is stored, and the objects follow by the same rules. Those that a
//! person has created stay, because a GitOps tool would create them again: they say that what they stand for was deleted.
//!
//! That happens before the new backup is verified, whatever the verification comes to, and also where there was no room for it. So the last
//! verified one before it is still there, too.
//!
//! When the schedule of `spec.backup` was followed last, only its objects say. So the last of them stays until there is another one.

use jiff::{SignedDuration, Timestamp};

use crate::crd::backup::{BackupPhase, RetentionSpec};

use super::report::Made;
use super::{Act, BackupSeen, Backups, OF_CLUSTER, due};

/// Failed backups of schedules that are kept, so that people see why.
const FAILED_KEPT: usize = 3;
/// Reason of one for which there was no room in the place.
const FULL: &str = "PlaceFull";
/// Reason of one that is known to be no good, and that counts for nothing when the next one is made.
const DAMAGED: &str = "Damaged";
/// Reason of one that is good, but not the changes behind it.
const LOG_DAMAGED: &str = "LogDamaged";

/// Deletes the next object.
pub(super) fn next(seen: &Backups, now: Timestamp) -> Option<(Act, String)> {
    superfluous(seen, now).or_else(|| failed(seen)).or_else(|| followed(seen, now))
}

fn superfluous(seen: &Backups, now: Timestamp) -> Option<(Act, String)> {
    let has_thinned_out = |one: &&BackupSeen| is_stored(one) || one.status.reason == FULL;
    let began = |one: &&BackupSeen| one.status.started_at.as_ref().map(|at| at.0);
    let last = seen.made.iter().filter(has_thinned_out).max_by_key(began)?;
    let RetentionSpec { keep_last, keep_days } = last.spec.retention;
    if keep_last.is_none() && keep_days.is_none() {
        return None;
    }
    // What lies elsewhere was not thinned out, and neither was what is of another cluster.
    let is_here = |one: &&BackupSeen| is_stored(one) && one.status.place == last.status.place;
    let here = seen.made.iter().filter(is_here).filter_map(|one| Some((time(one)?, one)));
    let mut stored: Vec<(Timestamp, &BackupSeen)> = here.collect();
    stored.sort_by_key(|(time, _)| std::cmp::Reverse(*time));
    let newest = stored.first().map(|(_, one)| *one);
    let archive = last.status.archive.as_ref().or_else(|| newest?.status.archive.as_ref());
    let counts = |one: &BackupSeen| one.uid == last.uid || one.status.reason != DAMAGED;
    stored.retain(|(_, one)| one.status.archive.as_ref() == archive && counts(one));
    let is_verified = |one: &BackupSeen| {
        one.is_complete() && one.status.reason != super::run::NOT_VERIFIED || one.status.reason == LOG_DAMAGED
    };
    let verified = stored.iter().map(|(_, one)| *one).find(|one| is_verified(one) && one.uid != last.uid);
    let since = last.finished_at().unwrap_or(now);
    let is_kept = |index: usize, time: Timestamp, one: &BackupSeen| {
        let is_among_last = keep_last.is_some_and(|count| index < usize::try_from(count).unwrap_or(usize::MAX));
        let is_young =
            keep_days.is_some_and(|days| since.duration_since(time) <= SignedDuration::from_hours(24 * days));
        index == 0 || verified.is_some_and(|verified| verified.uid == one.uid) || is_among_last || is_young
    };
    let gone = stored.iter().enumerate().filter(|(index, (time, one))| !is_kept(*index, *time, one));
    let mut gone = gone.map(|(_, (_, one))| *one).filter(|one| one.is_complete());
    gone.find_map(|one| forget(seen, one, last, now))
}

/// Deletes the next object of those backups that the program has deleted after it had made this one. It counts others, too: those that
/// `quoratectl` made for a person, or when changes were compacted before they were shipped.
pub(super) fn deleted(seen: &Backups, by: &BackupSeen, made: &Made, now: Timestamp) -> Option<(Act, String)> {
    let is_gone = |one: &&BackupSeen| {
        let is_here = one.status.place == by.status.place && one.status.archive.as_ref() == Some(&made.cluster);
        is_here && one.is_complete() && one.status.name.as_ref().is_some_and(|name| made.deleted.contains(name))
    };
    seen.made.iter().filter(is_gone).find_map(|one| forget(seen, one, by, now))
}

/// Deletes an object, or says on it that what it stands for was deleted when `by` was made.
fn forget(seen: &Backups, one: &BackupSeen, by: &BackupSeen, now: Timestamp) -> Option<(Act, String)> {
    if one.spec.schedule.is_some() && !is_last_run(seen, one, now) {
        let why = format!("it is not kept any more, by spec.retention of {}", by.name);
        return Some((Act::DeleteBackup { backup: one.key() }, why));
    }
    let message = format!("it is not stored any more, by spec.retention of {}", by.name);
    super::run::tell(one, BackupPhase::Deleted, "Retention", message, now, |_| {})
}

/// Whether it says when the schedule of `spec.backup` was followed last. Without it another backup would begin at once.
fn is_last_run(seen: &Backups, one: &BackupSeen, now: Timestamp) -> bool {
    let run = |one: &BackupSeen| {
        let is_of_cluster = one.spec.schedule.as_deref() == Some(OF_CLUSTER);
        one.spec.scheduled_at.as_ref().filter(|_| is_of_cluster).map(|at| at.0)
    };
    run(one).is_some_and(|at| due::last(seen.made.iter().filter_map(run), now) == Some(at))
}

/// Deletes those that only said when a schedule was followed last, and do so no more.
fn followed(seen: &Backups, now: Timestamp) -> Option<(Act, String)> {
    let mut deleted = seen.made.iter().filter(|one| one.status.phase == BackupPhase::Deleted);
    // A loss stays visible until there is a newer backup.
    let is_replaced =
        |lost: &BackupSeen| seen.made.iter().any(|one| one.is_complete() && one.finished_at() > lost.finished_at());
    let one = deleted.find(|one| {
        one.spec.schedule.is_some() && (!one.is_missing() || is_replaced(one)) && !is_last_run(seen, one, now)
    })?;
    Some((Act::DeleteBackup { backup: one.key() }, "its schedule was followed again since".to_owned()))
}

/// Whether it was made and, as far as is known, is still there. It may be no good, or not be verified yet.
fn is_stored(backup: &BackupSeen) -> bool {
    backup.status.name.is_some() && backup.status.phase != BackupPhase::Deleted
}

/// When the cluster was in the state that is stored.
fn time(backup: &BackupSeen) -> Option<Timestamp> {
    backup.status.time.as_ref().map(|at| at.0)
}

fn failed(seen: &Backups) -> Option<(Act, String)> {
    // The newest stands last.
    let failed = seen.made.iter().enumerate().rev().filter(|(_, one)| one.status.phase == BackupPhase::Failed);
    let mut earlier = failed.filter(|(_, one)| one.spec.schedule.is_some()).skip(FAILED_KEPT);
    // The last one of a schedule says how that is.
    let is_followed = |index: usize, one: &BackupSeen| {
        let mut later = seen.made.iter().skip(index + 1).filter(|later| later.status.phase.is_over());
        later.any(|later| later.spec.schedule == one.spec.schedule)
    };
    let (_, oldest) = earlier.find(|(index, one)| is_followed(*index, one))?;
    Some((Act::DeleteBackup { backup: oldest.key() }, format!("{FAILED_KEPT} others have failed since")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::OF_CLUSTER;
    use crate::backup::fixture::{backup, complete, time as at};

    /// The names that go, one after the other, with `!` before those that only say so.
    fn gone(mut seen: Backups) -> Vec<String> {
        let mut gone = Vec::new();
        while let Some((act, _)) = next(&seen, at(99)) {
            match act {
                Act::DeleteBackup { backup } => {
                    seen.made.retain(|one| one.name != backup.name);
                    gone.push(backup.name);
                }
                Act::WriteStatus { backup, status } => {
                    seen.made.iter_mut().find(|one| one.name == backup.name).unwrap().status = *status;
                    gone.push(format!("!{}", backup.name));
                }
                other => panic!("{other:?}"),
            }
        }
        gone
    }

    #[test]
    fn objects_go_with_what_they_stand_for_and_never_the_newest_good_one() {
        let days = [1, 5, 8, 9];
        for (keep_last, keep_days, expected) in [
            (None, None, vec![]),
            (Some(1), None, vec!["b5", "b1"]),
            (Some(3), None, vec!["b1"]),
            (Some(1), Some(4), vec!["b1"]),
            (None, Some(1), vec!["b5", "b1"]),
        ] {
            let mut made: Vec<BackupSeen> = days.iter().map(|day| complete(&format!("b{day}"), *day)).collect();
            for one in &mut made {
                one.spec.schedule = Some(OF_CLUSTER.to_owned());
                one.spec.retention = RetentionSpec { keep_last, keep_days };
            }
            assert_eq!(gone(Backups { made, ..Backups::default() }), expected, "{keep_last:?} {keep_days:?}");
        }
    }

    #[test]
    fn those_of_people_stay_and_say_it_and_those_of_other_places_are_left_alone() {
        let names = ["of-a-person", "elsewhere", "of-another", "before", "newest"];
        let mut made: Vec<BackupSeen> = names.iter().zip(1..).map(|(name, day)| complete(name, day)).collect();
        made[1].status.place = Some("gs://b".to_owned());
        made[2].status.archive = Some("another".to_owned());
        made[4].spec.retention = RetentionSpec { keep_last: Some(1), keep_days: None };
        assert_eq!(gone(Backups { made, ..Backups::default() }), ["!of-a-person"]);
    }

    #[test]
    fn what_the_bucket_deleted_says_so_whatever_became_of_the_backup_that_it_went_for() {
        let keep = |days: i64| RetentionSpec { keep_last: Some(2), keep_days: Some(days) };
        for (phase, reason, name, keep_days, expected) in [
            (BackupPhase::Complete, "Verified", Some("n"), 1, vec!["!b5", "!b1"]),
            (BackupPhase::Verifying, "Restoring", Some("n"), 1, vec!["!b5", "!b1"]),
            (BackupPhase::Failed, "NotRestored", Some("n"), 1, vec!["!b5", "!b1"]),
            (BackupPhase::Failed, "Damaged", Some("n"), 1, vec!["!b5", "!b1"]),
            // There was no room, and what was too old went for it.
            (BackupPhase::Failed, "PlaceFull", None, 5, vec!["!b1"]),
            (BackupPhase::Failed, "PlaceRefuses", None, 5, vec![]),
        ] {
            let mut made: Vec<BackupSeen> = [1, 5, 8].map(|day| complete(&format!("b{day}"), day)).into();
            let mut last = complete("b9", 9);
            (last.status.phase, last.status.reason) = (phase, reason.to_owned());
            (last.status.name, last.spec.retention) = (name.map(str::to_owned), keep(keep_days));
            if name.is_none() {
                (last.status.time, last.status.archive) = (None, None);
            }
            // One that is being verified has no end yet: its age counts from now.
            if phase == BackupPhase::Verifying {
                last.status.finished_at = None;
            }
            made.push(last);
            assert_eq!(gone(Backups { made, ..Backups::default() }), expected, "{phase:?} {reason}");
        }
    }

    #[test]
    fn backup_that_is_known_to_be_damaged_takes_no_place_among_the_last() {
        for (reason, expected) in [("Damaged", vec!["!b1"]), ("NotRestored", vec!["!b5", "!b1"])] {
            let mut made: Vec<BackupSeen> = [1, 5, 7, 8, 9].map(|day| complete(&format!("b{day}"), day)).into();
            (made[3].status.phase, made[3].status.reason) = (BackupPhase::Failed, reason.to_owned());
            made[4].spec.retention = RetentionSpec { keep_last: Some(3), keep_days: None };
            assert_eq!(gone(Backups { made, ..Backups::default() }), expected, "{reason}");
        }
    }

    #[test]
    fn last_backup_of_the_clusters_own_schedule_says_when_that_was_until_there_is_another_one() {
        let of = |schedule: &str, day: i64| {
            let mut one = complete(&format!("b{day}"), day);
            (one.spec.schedule, one.spec.scheduled_at) = (Some(schedule.to_owned()), one.status.time.clone());
            one.spec.retention = RetentionSpec { keep_last: Some(2), keep_days: None };
            one
        };
        // Another schedule makes more of them in the same place.
        let mut made = vec![of(OF_CLUSTER, 1), of("often", 2), of("often", 3), of("often", 4)];
        assert_eq!(gone(Backups { made: made.clone(), ..Backups::default() }), ["b2", "!b1"]);
        made[0].status.phase = BackupPhase::Deleted;
        made.push(of(OF_CLUSTER, 5));
        assert_eq!(gone(Backups { made: made.clone(), ..Backups::default() }), ["b3", "b2", "b1"]);
        for one in &mut made {
            (one.status.phase, one.status.name) = (BackupPhase::Failed, None);
        }
        made.pop();
        made.push(of("often", 5));
        made[4].status = made[3].status.clone();
        assert_eq!(gone(Backups { made, ..Backups::default() }), ["b2"], "b1 stays, though three have failed since");
    }

    #[test]
    fn the_last_failures_stay() {
        let failed = |index: i64| {
            let mut one = backup(&format!("b{index}"));
            (one.created_at, one.status.phase) = (Some(at(index)), BackupPhase::Failed);
            one.spec.schedule = Some(OF_CLUSTER.to_owned());
            one
        };
        assert_eq!(gone(Backups { made: (1..=5).map(failed).collect(), ..Backups::default() }), ["b2", "b1"]);
    }
}
