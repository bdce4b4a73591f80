//! Tests of when schedules create backups and what their status reports.

use serde_json::json;

use super::*;
use crate::backup::fixture::{asks, cluster, complete, time};
use crate::plan::fixture::desired;

fn object(name: &str, suspend: bool) -> ObservedSchedule {
    let spec = json!({"cluster": "main", "schedule": "0 3 * * *", "suspend": suspend});
    ObservedSchedule {
        name: name.to_owned(),
        uid: name.to_owned(),
        resource_version: "1".to_owned(),
        generation: Some(1),
        spec: serde_json::from_value(spec).unwrap(),
        status: QuorateBackupScheduleStatus::default(),
    }
}

/// Performs all actions that are due at this hour of January, and returns the names of the created backups.
fn asked(desired: &Desired, seen: &mut Backups, hour: i64) -> Vec<String> {
    let now = time(1) + SignedDuration::from_hours(hour);
    let mut names = Vec::new();
    while let Some((act, _)) = next(&cluster(desired), seen, now) {
        match act {
            Act::Ask { name, spec } => {
                let made =
                    ObservedBackup { spec: *spec, created_at: Some(now), ..crate::backup::fixture::backup(&name) };
                seen.made.push(made);
                names.push(name);
            }
            Act::WriteScheduleStatus { schedule, status } => {
                seen.schedules.iter_mut().find(|one| one.name == schedule.name).unwrap().status = *status;
            }
            other => panic!("{other:?}"),
        }
    }
    names
}

fn ready(seen: &Backups) -> (&str, &str) {
    let condition = &seen.schedules[0].status.conditions[0];
    (condition.status.as_str(), condition.reason.as_str())
}

#[test]
fn each_schedule_runs_immediately_and_then_at_its_times() {
    let mut desired = desired(3);
    desired.backup = Some(asks("0 */6 * * *"));
    let mut seen = Backups { schedules: vec![object("main", false)], ..Backups::default() };
    assert_eq!(asked(&desired, &mut seen, 1), ["main-202601010100", "main-20260101010000"]);
    assert_eq!(ready(&seen), ("True", "Scheduled"));
    assert_eq!(seen.schedules[0].status.next_run_at, Some(whole_seconds(time(1) + SignedDuration::from_hours(3))));
    assert_eq!(wakes(&cluster(&desired), &seen, time(1)), Some(time(1) + SignedDuration::from_hours(3)));
    assert_eq!(asked(&desired, &mut seen, 6), Vec::<String>::new(), "those before are not over");
    assert_eq!(ready(&seen), ("False", "RunLate"), "that of three o'clock");
    for one in &mut seen.made {
        one.status.phase = BackupPhase::Complete;
    }
    assert_eq!(asked(&desired, &mut seen, 6), ["main-202601010600", "main-20260101060000"]);
    assert_eq!(ready(&seen), ("True", "Scheduled"));
}

#[test]
fn new_bucket_or_key_triggers_exactly_one_immediate_backup() {
    let mut desired = desired(3);
    desired.backup = Some(asks("0 0 * * 0"));
    let mut seen = Backups::default();
    assert_eq!(asked(&desired, &mut seen, 1), ["main-202601010100"]);
    desired.backup.as_mut().unwrap().destination =
        serde_json::from_value(json!({"s3": {"bucket": "renamed"}})).unwrap();
    assert_eq!(asked(&desired, &mut seen, 2), Vec::<String>::new(), "the one before is not over");
    seen.made[0].status.phase = BackupPhase::Complete;
    assert_eq!(asked(&desired, &mut seen, 2), ["main-202601010200"]);
    seen.made[1].status.phase = BackupPhase::Failed;
    assert_eq!(asked(&desired, &mut seen, 3), Vec::<String>::new());
    desired.backup.as_mut().unwrap().destination.encryption_key_secret = Some("key".to_owned());
    assert_eq!(asked(&desired, &mut seen, 4), ["main-202601010400"], "nobody has seen whether the key is good there");
}

#[test]
fn failed_backup_is_tried_again_soon_while_there_is_no_good_one() {
    let mut desired = desired(3);
    desired.backup = Some(asks("0 0 * * 0"));
    let mut seen = Backups::default();
    assert_eq!(asked(&desired, &mut seen, 1).len(), 1);
    let end = |seen: &mut Backups, phase: BackupPhase, hour: i64| {
        let status = &mut seen.made.last_mut().unwrap().status;
        (status.phase, status.finished_at) =
            (phase, Some(whole_seconds(time(1) + SignedDuration::from_hours(hour) - SignedDuration::from_mins(15))));
    };
    end(&mut seen, BackupPhase::Failed, 2);
    assert_eq!(asked(&desired, &mut seen, 2), ["main-202601010200"], "after ten minutes");
    end(&mut seen, BackupPhase::Failed, 3);
    assert_eq!(asked(&desired, &mut seen, 3), Vec::<String>::new(), "now after twenty");
    assert_eq!(
        wakes(&cluster(&desired), &seen, time(1) + SignedDuration::from_hours(3)),
        Some("2026-01-01T03:05:00Z".parse().unwrap())
    );
    assert_eq!(asked(&desired, &mut seen, 4).len(), 1);
    end(&mut seen, BackupPhase::Complete, 5);
    assert_eq!(asked(&desired, &mut seen, 9), Vec::<String>::new());
}

#[test]
fn schedule_is_not_ready_while_its_last_backup_has_failed() {
    let mut seen = Backups { schedules: vec![object("elsewhere", false)], ..Backups::default() };
    assert_eq!(asked(&desired(3), &mut seen, 1).len(), 1);
    assert_eq!(ready(&seen), ("True", "Scheduled"));
    seen.made[0].status.phase = BackupPhase::Failed;
    assert_eq!(asked(&desired(3), &mut seen, 2), Vec::<String>::new());
    assert_eq!(ready(&seen), ("False", "BackupFailed"));
    assert_eq!(asked(&desired(3), &mut seen, 3).len(), 1);
    assert_eq!(ready(&seen), ("False", "BackupFailed"), "the next one is not over");
    let status = &mut seen.made[1].status;
    (status.phase, status.finished_at) = (BackupPhase::Complete, Some(whole_seconds(time(2))));
    assert_eq!(asked(&desired(3), &mut seen, 4), Vec::<String>::new());
    assert_eq!(ready(&seen), ("True", "Scheduled"));
    // Another schedule's retention deletes the newer backup.
    seen.made.pop();
    assert_eq!(asked(&desired(3), &mut seen, 5), Vec::<String>::new());
    assert_eq!(ready(&seen), ("True", "Scheduled"));
}

#[test]
fn suspended_and_invalid_schedules_create_no_backups_and_report_why() {
    let mut seen = Backups { schedules: vec![object("nightly", true)], ..Backups::default() };
    assert_eq!(asked(&desired(3), &mut seen, 1), Vec::<String>::new());
    assert_eq!((ready(&seen), &seen.schedules[0].status.next_run_at), (("True", "Suspended"), &None));
    seen.schedules[0].spec.suspend = false;
    seen.schedules[0].spec.time_zone = "Mars/Olympus".to_owned();
    assert_eq!(asked(&desired(3), &mut seen, 1), Vec::<String>::new());
    assert_eq!(ready(&seen), ("False", "InvalidSchedule"));
}

#[test]
fn schedule_says_that_its_cluster_does_not_exist() {
    let mut seen = Backups { schedules: vec![object("nightly", false)], ..Backups::default() };
    let Some((act @ Act::WriteScheduleStatus { .. }, why)) = crate::backup::next(None, &seen, time(1)) else {
        panic!()
    };
    let (kind, _, event) = crate::backup::event(None, &seen, &act, &why).unwrap();
    assert_eq!((kind, event.warning, event.subject.as_str()), ("QuorateBackupSchedule", true, "NoSuchCluster"));
    let Act::WriteScheduleStatus { status, .. } = act else { panic!() };
    seen.schedules[0].status = *status;
    assert_eq!(ready(&seen), ("False", "NoSuchCluster"));
    assert_eq!(crate::backup::next(None, &seen, time(2)), None, "it is said once");
    assert_eq!(asked(&desired(3), &mut seen, 50).len(), 1);
    assert_eq!(ready(&seen), ("True", "Scheduled"));
}

#[test]
fn hibernated_cluster_is_not_overdue_and_is_backed_up_when_it_resumes() {
    let mut desired = desired(3);
    desired.backup = Some(asks("0 */6 * * *"));
    let mut seen = Backups { schedules: vec![object("nightly", false)], ..Backups::default() };
    assert_eq!(asked(&desired, &mut seen, 1).len(), 2);
    desired.hibernated = true;
    assert_eq!(asked(&desired, &mut seen, 99), Vec::<String>::new());
    assert_eq!((ready(&seen), &seen.schedules[0].status.next_run_at), (("True", "Hibernated"), &None));
    assert_eq!((late(&desired, &seen.made, time(9)), wakes(&cluster(&desired), &seen, time(9))), (None, None));
    seen.made.iter_mut().for_each(|one| one.status.phase = BackupPhase::Complete);
    assert_eq!(asked(&desired, &mut seen, 99), Vec::<String>::new());
    desired.hibernated = false;
    assert_eq!(asked(&desired, &mut seen, 99), ["main-202601050300", "nightly-20260105030000"]);
}

#[test]
fn last_time_is_known_after_its_backup_was_deleted() {
    let mut seen = Backups { schedules: vec![object("nightly", false)], ..Backups::default() };
    assert_eq!(asked(&desired(3), &mut seen, 1).len(), 1);
    seen.made.clear();
    assert_eq!(asked(&desired(3), &mut seen, 2), Vec::<String>::new());
    // Backups of an earlier cluster do not count for `spec.backup`.
    let mut new = desired(3);
    (new.backup, new.created_at) = (Some(asks("0 3 * * *")), Some(time(5)));
    let mut before = complete("before", 4);
    before.spec.schedule = Some(OF_CLUSTER.to_owned());
    let mut seen = Backups { made: vec![before], ..Backups::default() };
    assert_eq!(asked(&new, &mut seen, 97).len(), 1, "the first one of this cluster");
}
