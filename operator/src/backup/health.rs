//! Computes the BackupHealthy condition: whether the backups configured in `spec.backup` are taken and valid.

use jiff::Timestamp;

use crate::crd::backup::BackupPhase;
use crate::crd::status::LastBackupStatus;
use crate::crd::whole_seconds;
use crate::desired::Desired;
use crate::observed::{BackupListError, Failure, Observed, ObservedBackup};
use crate::reason::BackupReason;

use super::{continuous, inventory, run, schedule};

/// The reported health of a cluster's backups.
#[derive(Clone, Debug, PartialEq)]
pub struct Health {
    pub is_good: bool,
    pub reason: String,
    pub message: String,
    /// The oldest and the newest complete backup.
    pub first: Option<LastBackupStatus>,
    pub last: Option<LastBackupStatus>,
}

/// Returns `None` if `spec.backup` is not set.
pub fn health(desired: &Desired, observed: &Observed, now: Timestamp) -> Option<Health> {
    let (mut made, missing) = (observed.backups.clone(), inventory::missing(observed));
    for lost in made.iter_mut().filter(|one| missing.contains(&one.uid)) {
        (lost.status.phase, lost.status.reason) = (BackupPhase::Deleted, BackupReason::Missing.to_string());
    }
    let health = of_backups(desired, &made, now)?;
    if let Some(BackupListError { why: Failure { reason, message }, .. }) = observed.unread_backups.clone() {
        return Some(Health { is_good: false, reason, message, ..health });
    }
    if let Some(Failure { reason, message }) = observed.refused_backup.clone() {
        let message = format!("cannot create the next backup: {message}; {}", health.message);
        return Some(Health { is_good: false, reason, message, ..health });
    }
    let problem = inventory::taken(observed).or_else(|| continuous::problem(observed)).filter(|_| health.is_good);
    Some(match problem {
        Some(Failure { reason, message }) => {
            Health { is_good: false, reason, message: format!("{message}; {}", health.message), ..health }
        }
        None if health.is_good && continuous::keeps_up(observed) => {
            Health { message: format!("{}, and continuous backup is up to date", health.message), ..health }
        }
        None => health,
    })
}

fn of_backups(desired: &Desired, made: &[ObservedBackup], now: Timestamp) -> Option<Health> {
    let location = desired.backup.as_ref()?.destination.location();
    let is_here = |one: &ObservedBackup| one.status.place.as_ref().is_none_or(|its| *its == location);
    let own: Vec<&ObservedBackup> = made.iter().filter(|one| one.is_of(desired) && is_here(one)).collect();
    let good = own.iter().filter(|one| one.is_complete()).filter_map(|one| {
        let (name, time) = (one.status.name.clone()?, whole_seconds(one.status.time.as_ref()?.0));
        Some(LastBackupStatus { name, time, revision: one.status.revision? })
    });
    let mut good: Vec<LastBackupStatus> = good.collect();
    good.sort_by_key(|one| one.time.0);
    let (first, last) = (good.first().cloned(), good.pop());
    let newest = match &last {
        Some(last) => format!("the newest good backup is {}", last.name),
        None => "the destination has no successful backup of this cluster yet".to_owned(),
    };
    let ended = own.iter().filter(|one| one.status.phase.is_over()).max_by_key(|one| one.finished_at());
    let failed = ended.filter(|one| one.status.phase == BackupPhase::Failed);
    let problem = if let Some(problem) = schedule::problem(desired) {
        Some((BackupReason::InvalidSchedule.as_str(), problem))
    } else if let Some(blocked) = own.iter().find(|one| run::is_blocked(one, now)) {
        Some((BackupReason::NotRunning.as_str(), format!("{} makes no progress{}", blocked.name, run::stuck(blocked))))
    } else if let Some(lost) = ended.filter(|one| one.is_missing()) {
        Some((BackupReason::Missing.as_str(), inventory::message(lost)))
    } else if let Some(failed) = failed {
        Some((
            failed.status.reason.as_str(),
            format!("{} failed (create a QuorateBackup to retry now): {}", failed.name, failed.status.message),
        ))
    } else if let Some(why) = schedule::late(desired, made, now) {
        Some((BackupReason::RunLate.as_str(), why))
    } else {
        last.is_none().then(|| (BackupReason::NoBackup.as_str(), none_yet(desired, &own)))
    };
    Some(match problem {
        Some((reason, message)) => {
            Health { is_good: false, reason: reason.to_owned(), message: format!("{message}; {newest}"), first, last }
        }
        None if ended.is_some_and(|one| one.status.reason == BackupReason::NotVerified) => {
            let message = format!("{newest} (verification is disabled)");
            Health { is_good: true, reason: BackupReason::NotVerified.to_string(), message, first, last }
        }
        None => Health { is_good: true, reason: BackupReason::Verified.to_string(), message: newest, first, last },
    })
}

/// Explains why there is no successful backup yet.
fn none_yet(desired: &Desired, own: &[&ObservedBackup]) -> String {
    let has_schedule = desired.backup.as_ref().is_some_and(|backup| backup.schedule.is_some());
    match own.iter().find(|one| !one.status.phase.is_over()) {
        Some(first) => format!("{} is not complete yet{}", first.name, run::stuck(first)),
        None if has_schedule => "no backup has been taken".to_owned(),
        None => "no backup is requested: set spec.backup.schedule, or create a QuorateBackup".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::fixture::{asks, backup, complete, time};
    use crate::crd::backup::OF_CLUSTER;
    use crate::observed::ObservedContinuousBackup;
    use crate::plan::fixture;

    #[test]
    fn health_depends_on_the_last_finished_backup_and_the_schedule() {
        let mut desired = fixture::desired(3);
        assert_eq!(of_backups(&desired, &[], time(1)), None, "backups are not configured");
        desired.backup = Some(asks("0 0 * * *"));
        let (good, mut failed) = (complete("good", 2), backup("failed"));
        (failed.status.phase, failed.status.reason) = (BackupPhase::Failed, "PlaceFull".to_owned());
        failed.status.message = "no room is left".to_owned();
        let ended = |day| {
            let mut one = failed.clone();
            one.status.finished_at = Some(whole_seconds(time(day)));
            one
        };
        let mut waits = backup("waits");
        (waits.spec.schedule, waits.spec.scheduled_at) = (Some(OF_CLUSTER.to_owned()), Some(whole_seconds(time(2))));
        let mut stuck = waits.clone();
        stuck.status.message = "its pod does not run: no Secret".to_owned();
        for (made, day, reason, message) in [
            (vec![], 1, "NoBackup", "the destination has no successful backup of this cluster yet"),
            (vec![backup("begun")], 1, "NoBackup", "begun is not complete yet"),
            (vec![stuck.clone()], 2, "NoBackup", "waits is not complete yet: its pod does not run: no Secret"),
            (vec![good.clone(), stuck], 3, "RunLate", "waiting for waits to finish: its pod does not run: no Secret"),
            (vec![good.clone()], 2, "Verified", "the newest good backup is good-stored"),
            (vec![good.clone(), ended(3)], 3, "PlaceFull", "no room is left; the newest good backup is good-stored"),
            (vec![ended(1), good.clone()], 3, "Verified", "good-stored"),
            (vec![good.clone(), waits.clone()], 2, "Verified", "good-stored"),
            (vec![good.clone(), waits], 3, "RunLate", "for 2026-01-03T00:00:00Z is waiting for waits to finish"),
        ] {
            let reported = of_backups(&desired, &made, time(day) + jiff::SignedDuration::from_hours(2)).unwrap();
            assert_eq!(
                (reported.is_good, reported.reason.as_str()),
                (reason == "Verified", reason),
                "{}",
                reported.message
            );
            assert!(reported.message.contains(message), "{}", reported.message);
        }
        desired.backup = Some(asks("0 25 * * *"));
        let reported = of_backups(&desired, &[good], time(2)).unwrap();
        assert!(
            reported.message.starts_with("no backups are scheduled: spec.backup.schedule: \"25\""),
            "{}",
            reported.message
        );
    }

    #[test]
    fn missing_permission_is_reported_instead_of_no_backups() {
        let desired = Desired { backup: Some(asks("0 0 * * *")), ..fixture::desired(3) };
        let mut observed = fixture::running(&desired, 3);
        let reported = |observed: &Observed| {
            let reported = health(&desired, observed, time(2)).unwrap();
            (reported.is_good, reported.reason, reported.message)
        };
        let failure = |reason: &str, message: &str| Failure { reason: reason.to_owned(), message: message.to_owned() };
        observed.backups = vec![complete("good", 2)];
        observed.refused_backup = Some(failure("Refused", "it may not be created"));
        let expected = "cannot create the next backup: it may not be created; the newest good backup is good-stored";
        assert_eq!(reported(&observed), (false, "Refused".to_owned(), expected.to_owned()));
        observed.backups.clear();
        observed.unread_backups =
            Some(BackupListError { why: failure("NotPermitted", "it may not list"), may_pass: false });
        assert_eq!(reported(&observed), (false, "NotPermitted".to_owned(), "it may not list".to_owned()));
    }

    #[test]
    fn continuous_backup_lag_makes_backups_unhealthy() {
        let mut desired = fixture::desired(3);
        desired.backup = Some(asks("0 0 * * *"));
        let mut observed = fixture::running(&desired, 3);
        observed.backups = vec![complete("good", 2)];
        let reported = |observed: &Observed| {
            let reported = health(&desired, observed, time(2)).unwrap();
            (reported.is_good, reported.reason, reported.message)
        };
        assert_eq!(reported(&observed).2, "the newest good backup is good-stored");
        observed.continuous = Some(ObservedContinuousBackup::default());
        assert!(reported(&observed).2.ends_with("good-stored, and continuous backup is up to date"));
        observed.continuous.as_mut().unwrap().behind = jiff::SignedDuration::from_secs(11);
        assert_eq!(
            reported(&observed),
            (true, "Verified".to_owned(), "the newest good backup is good-stored".to_owned())
        );
        observed.continuous.as_mut().unwrap().behind = jiff::SignedDuration::from_mins(5);
        let (is_good, reason, message) = reported(&observed);
        assert_eq!((is_good, reason.as_str()), (false, "NoAnswer"));
        assert!(message.ends_with("; the newest good backup is good-stored"), "{message}");
        observed.backups.clear();
        assert_eq!(reported(&observed).1, "NoBackup", "that is worse");
    }

    #[test]
    fn deleted_backups_and_those_of_an_earlier_cluster_or_another_destination_are_ignored() {
        let mut desired = fixture::desired(3);
        desired.backup = Some(asks("0 0 * * *"));
        let good = complete("good", 2);
        let last =
            |desired: &_, one: &ObservedBackup| of_backups(desired, std::slice::from_ref(one), time(3)).unwrap().last;
        assert!(last(&desired, &good).is_some());
        let (mut elsewhere, mut deleted) = (good.clone(), good.clone());
        elsewhere.status.place = Some("gs://b".to_owned());
        deleted.status.phase = BackupPhase::Deleted;
        assert_eq!((last(&desired, &elsewhere), last(&desired, &deleted)), (None, None));
        // Different credentials for the same destination.
        desired.backup.as_mut().unwrap().destination.credentials_secret = Some("other".to_owned());
        assert!(last(&desired, &good).is_some());
        desired.created_at = Some(time(3));
        assert_eq!(last(&desired, &good), None);
    }
}
