//! Retention of `QuorateBackup` objects. Each backup Job also prunes its destination, and the objects are deleted by
//! the same rules. Objects created by a user are only marked as Deleted, because a GitOps tool would recreate them.
//!
//! Pruning happens before the new backup is verified, whatever the result, and also when the destination was too full
//! for it. The last verified backup before it is therefore kept as well.
//!
//! Only the objects record when the schedule in `spec.backup` last ran, so the latest is kept until there is a newer
//! one.

use jiff::{SignedDuration, Timestamp};
use quorate_api::backup::FailureReason;

use crate::crd::backup::{BackupPhase, OF_CLUSTER, RetentionSpec};
use crate::observed::ObservedBackup;
use crate::observed::report::CreateReport;
use crate::reason::BackupReason;

use super::{Act, Backups, due};

/// Number of failed scheduled backups that are kept for troubleshooting.
const FAILED_KEPT: usize = 3;
/// Plans the deletion of the next object.
pub(super) fn next(seen: &Backups, now: Timestamp) -> Option<(Act, String)> {
    expired(seen, now).or_else(|| failed(seen)).or_else(|| obsolete_last_run(seen, now))
}

fn expired(seen: &Backups, now: Timestamp) -> Option<(Act, String)> {
    let has_pruned = |one: &&ObservedBackup| is_stored(one) || one.status.reason == FailureReason::PlaceFull.as_str();
    let began = |one: &&ObservedBackup| one.status.started_at.as_ref().map(|at| at.0);
    let last = seen.made.iter().filter(has_pruned).max_by_key(began)?;
    let RetentionSpec { keep_last, keep_days } = last.spec.retention;
    if keep_last.is_none() && keep_days.is_none() {
        return None;
    }
    // Pruning does not touch other destinations or the backups of other clusters.
    let is_here = |one: &&ObservedBackup| is_stored(one) && one.status.place == last.status.place;
    let here = seen.made.iter().filter(is_here).filter_map(|one| Some((time(one)?, one)));
    let mut stored: Vec<(Timestamp, &ObservedBackup)> = here.collect();
    stored.sort_by_key(|(time, _)| std::cmp::Reverse(*time));
    let newest = stored.first().map(|(_, one)| *one);
    let archive = last.status.archive.as_ref().or_else(|| newest?.status.archive.as_ref());
    let counts = |one: &ObservedBackup| one.uid == last.uid || one.status.reason != FailureReason::Damaged.as_str();
    stored.retain(|(_, one)| one.status.archive.as_ref() == archive && counts(one));
    let is_verified = |one: &ObservedBackup| {
        one.is_complete() && one.status.reason != BackupReason::NotVerified
            || one.status.reason == FailureReason::LogDamaged.as_str()
    };
    let verified = stored.iter().map(|(_, one)| *one).find(|one| is_verified(one) && one.uid != last.uid);
    let since = last.finished_at().unwrap_or(now);
    let is_kept = |index: usize, time: Timestamp, one: &ObservedBackup| {
        let is_among_last = keep_last.is_some_and(|count| index < usize::try_from(count).unwrap_or(usize::MAX));
        let is_young =
            keep_days.is_some_and(|days| since.duration_since(time) <= SignedDuration::from_hours(24 * days));
        index == 0 || verified.is_some_and(|verified| verified.uid == one.uid) || is_among_last || is_young
    };
    let gone = stored.iter().enumerate().filter(|(index, (time, one))| !is_kept(*index, *time, one));
    let mut gone = gone.map(|(_, (_, one))| *one).filter(|one| one.is_complete());
    gone.find_map(|one| forget(seen, one, last, now))
}

/// Deletes the next object whose backup `quoratectl` reported as pruned after creating `by`. `quoratectl` also counts
/// backups that have no object: manual ones, and those taken because changes were compacted before continuous backup
/// stored them.
pub(super) fn deleted(
    seen: &Backups,
    by: &ObservedBackup,
    made: &CreateReport,
    now: Timestamp,
) -> Option<(Act, String)> {
    let is_gone = |one: &&ObservedBackup| {
        let is_here = one.status.place == by.status.place && one.status.archive.as_ref() == Some(&made.cluster);
        is_here && one.is_complete() && one.status.name.as_ref().is_some_and(|name| made.deleted.contains(name))
    };
    seen.made.iter().filter(is_gone).find_map(|one| forget(seen, one, by, now))
}

/// Deletes an object, or marks it as pruned by the retention of `by`.
fn forget(seen: &Backups, one: &ObservedBackup, by: &ObservedBackup, now: Timestamp) -> Option<(Act, String)> {
    if one.spec.schedule.is_some() && !is_last_run(seen, one, now) {
        let why = format!("expired under spec.retention of {}", by.name);
        return Some((Act::DeleteBackup { backup: one.key() }, why));
    }
    let message = format!("deleted from the destination under spec.retention of {}", by.name);
    super::status::write_status(one, BackupPhase::Deleted, BackupReason::Retention.as_str(), message, now, |_| {})
}

/// Whether this object records the last run of the schedule in `spec.backup`. Deleting it would start another backup
/// immediately.
fn is_last_run(seen: &Backups, one: &ObservedBackup, now: Timestamp) -> bool {
    let run = |one: &ObservedBackup| {
        let is_of_cluster = one.spec.schedule.as_deref() == Some(OF_CLUSTER);
        one.spec.scheduled_at.as_ref().filter(|_| is_of_cluster).map(|at| at.0)
    };
    run(one).is_some_and(|at| due::last(seen.made.iter().filter_map(run), now) == Some(at))
}

/// Deletes objects that were kept only to record a schedule's last run and are no longer needed for that.
fn obsolete_last_run(seen: &Backups, now: Timestamp) -> Option<(Act, String)> {
    let mut deleted = seen.made.iter().filter(|one| one.status.phase == BackupPhase::Deleted);
    // A loss stays visible until there is a newer backup.
    let is_replaced =
        |lost: &ObservedBackup| seen.made.iter().any(|one| one.is_complete() && one.finished_at() > lost.finished_at());
    let one = deleted.find(|one| {
        one.spec.schedule.is_some() && (!one.is_missing() || is_replaced(one)) && !is_last_run(seen, one, now)
    })?;
    Some((Act::DeleteBackup { backup: one.key() }, "its schedule has run again since".to_owned()))
}

/// Whether the backup was created and is believed to still exist. It may be corrupt or not yet verified.
fn is_stored(backup: &ObservedBackup) -> bool {
    backup.status.name.is_some() && backup.status.phase != BackupPhase::Deleted
}

/// The time of the cluster state in the backup.
fn time(backup: &ObservedBackup) -> Option<Timestamp> {
    backup.status.time.as_ref().map(|at| at.0)
}

fn failed(seen: &Backups) -> Option<(Act, String)> {
    // `made` is sorted oldest first.
    let failed = seen.made.iter().enumerate().rev().filter(|(_, one)| one.status.phase == BackupPhase::Failed);
    let mut earlier = failed.filter(|(_, one)| one.spec.schedule.is_some()).skip(FAILED_KEPT);
    // The last finished backup of a schedule determines its health, so it is kept.
    let is_followed = |index: usize, one: &ObservedBackup| {
        let mut later = seen.made.iter().skip(index + 1).filter(|later| later.status.phase.is_over());
        later.any(|later| later.spec.schedule == one.spec.schedule)
    };
    let (_, oldest) = earlier.find(|(index, one)| is_followed(*index, one))?;
    Some((Act::DeleteBackup { backup: oldest.key() }, format!("{FAILED_KEPT} newer backups have failed")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::fixture::{backup, complete, time as at};
    use crate::crd::backup::OF_CLUSTER;

    /// The names of the deleted objects, in order. `!` marks those that are only set to Deleted.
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
    fn objects_are_deleted_with_their_backups_except_the_newest_good_one() {
        let days = [1, 5, 8, 9];
        for (keep_last, keep_days, expected) in [
            (None, None, vec![]),
            (Some(1), None, vec!["b5", "b1"]),
            (Some(3), None, vec!["b1"]),
            (Some(1), Some(4), vec!["b1"]),
            (None, Some(1), vec!["b5", "b1"]),
        ] {
            let mut made: Vec<ObservedBackup> = days.iter().map(|day| complete(&format!("b{day}"), *day)).collect();
            for one in &mut made {
                one.spec.schedule = Some(OF_CLUSTER.to_owned());
                one.spec.retention = RetentionSpec { keep_last, keep_days };
            }
            assert_eq!(gone(Backups { made, ..Backups::default() }), expected, "{keep_last:?} {keep_days:?}");
        }
    }

    #[test]
    fn user_created_objects_are_marked_deleted_and_other_destinations_are_left_alone() {
        let names = ["of-a-person", "elsewhere", "of-another", "before", "newest"];
        let mut made: Vec<ObservedBackup> = names.iter().zip(1..).map(|(name, day)| complete(name, day)).collect();
        made[1].status.place = Some("gs://b".to_owned());
        made[2].status.archive = Some("another".to_owned());
        made[4].spec.retention = RetentionSpec { keep_last: Some(1), keep_days: None };
        assert_eq!(gone(Backups { made, ..Backups::default() }), ["!of-a-person"]);
    }

    #[test]
    fn pruned_backups_are_marked_deleted_whatever_the_outcome_of_the_new_backup() {
        let keep = |days: i64| RetentionSpec { keep_last: Some(2), keep_days: Some(days) };
        for (phase, reason, name, keep_days, expected) in [
            (BackupPhase::Complete, "Verified", Some("n"), 1, vec!["!b5", "!b1"]),
            (BackupPhase::Verifying, "Restoring", Some("n"), 1, vec!["!b5", "!b1"]),
            (BackupPhase::Failed, "NotRestored", Some("n"), 1, vec!["!b5", "!b1"]),
            (BackupPhase::Failed, "Damaged", Some("n"), 1, vec!["!b5", "!b1"]),
            // The destination was full, and expired backups were pruned to free space.
            (BackupPhase::Failed, "PlaceFull", None, 5, vec!["!b1"]),
            (BackupPhase::Failed, "PlaceRefuses", None, 5, vec![]),
        ] {
            let mut made: Vec<ObservedBackup> = [1, 5, 8].map(|day| complete(&format!("b{day}"), day)).into();
            let mut last = complete("b9", 9);
            (last.status.phase, last.status.reason) = (phase, reason.to_owned());
            (last.status.name, last.spec.retention) = (name.map(str::to_owned), keep(keep_days));
            if name.is_none() {
                (last.status.time, last.status.archive) = (None, None);
            }
            // A backup being verified has no finish time, so ages count from now.
            if phase == BackupPhase::Verifying {
                last.status.finished_at = None;
            }
            made.push(last);
            assert_eq!(gone(Backups { made, ..Backups::default() }), expected, "{phase:?} {reason}");
        }
    }

    #[test]
    fn corrupt_backup_does_not_count_towards_keep_last() {
        for (reason, expected) in [("Damaged", vec!["!b1"]), ("NotRestored", vec!["!b5", "!b1"])] {
            let mut made: Vec<ObservedBackup> = [1, 5, 7, 8, 9].map(|day| complete(&format!("b{day}"), day)).into();
            (made[3].status.phase, made[3].status.reason) = (BackupPhase::Failed, reason.to_owned());
            made[4].spec.retention = RetentionSpec { keep_last: Some(3), keep_days: None };
            assert_eq!(gone(Backups { made, ..Backups::default() }), expected, "{reason}");
        }
    }

    #[test]
    fn last_backup_of_the_clusters_schedule_is_kept_until_there_is_a_newer_one() {
        let of = |schedule: &str, day: i64| {
            let mut one = complete(&format!("b{day}"), day);
            (one.spec.schedule, one.spec.scheduled_at) = (Some(schedule.to_owned()), one.status.time.clone());
            one.spec.retention = RetentionSpec { keep_last: Some(2), keep_days: None };
            one
        };
        // Another schedule writes more often to the same destination.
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
