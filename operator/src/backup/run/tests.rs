//! Tests of a backup's lifecycle for every outcome of its Jobs.

use serde_json::json;

use super::*;
use crate::backup::fixture::{asks, backup, cluster, complete as good, job, time};
use crate::desired::Desired;
use crate::observed::{MemberPhase, MemberState};
use crate::plan::fixture::{self, desired};

const MADE: &str = r#"{"name":"20260101T000000Z-r9","cluster":"00c1-ab","time":"2026-01-01T00:00:00Z","revision":9,"hash":7,"keys":3,"bytes":90}"#;

fn complete(report: &str) -> JobState {
    JobState::Complete { said: Some(report.to_owned()) }
}

fn failed(report: &str) -> JobState {
    JobState::Failed { said: Some(report.to_owned()), why: "BackoffLimitExceeded".to_owned() }
}

/// The next action in a cluster that has backups configured.
fn act(seen: &Backups, hours: i64) -> Option<Act> {
    let mut desired = desired(3);
    desired.backup = Some(asks("0 0 * * *"));
    next(Some(&cluster(&desired)), seen, time(1) + SignedDuration::from_hours(hours)).map(|(act, _)| act)
}

/// Applies the next status write, as the next pass would observe it.
fn apply_status(seen: &mut Backups) -> QuorateBackupStatus {
    let Some(Act::WriteStatus { backup, status }) = act(seen, 0) else { panic!("{:?}", act(seen, 0)) };
    let reported = seen.made.iter_mut().find(|one| one.name == backup.name).unwrap();
    reported.status = (*status).clone();
    *status
}

#[test]
fn backup_is_complete_when_it_was_restored() {
    let mut seen = Backups { made: vec![backup("b")], ..Backups::default() };
    seen.made[0].spec.etcd_snapshot = true;
    assert_eq!(apply_status(&mut seen).phase, BackupPhase::Running);
    assert!(matches!(act(&seen, 0), Some(Act::Create { .. })));
    seen.jobs.insert("b-create".to_owned(), job(&seen.made[0], JobState::Running { trouble: String::new() }));
    assert_eq!(act(&seen, 0), None, "it is under way");
    seen.jobs.insert("b-create".to_owned(), job(&seen.made[0], complete(MADE)));
    let status = apply_status(&mut seen);
    assert_eq!((status.phase, status.revision, status.keys), (BackupPhase::Verifying, Some(9), Some(3)));
    assert_eq!(status.place.as_deref(), Some("s3://b"));
    let Some(Act::Verify { stored, .. }) = act(&seen, 0) else { panic!("it is restored") };
    assert_eq!(stored, "20260101T000000Z-r9");
    seen.jobs.insert("b-verify".to_owned(), job(&seen.made[0], complete("{\"seconds\":1.2}")));
    let status = apply_status(&mut seen);
    assert_eq!((status.phase, status.restore_seconds), (BackupPhase::Complete, Some(2)));
    assert!(status.message.ends_with("restore 00c1-ab/etcd/20260101T000000Z-r9.db"), "{}", status.message);
    assert_eq!((status.conditions[0].type_.as_str(), status.finished_at), ("Complete", Some(whole_seconds(time(1)))));
    assert_eq!(act(&seen, 99), None);
}

#[test]
fn backups_reported_as_pruned_are_deleted_even_if_the_operator_counts_fewer() {
    let mut one = backup("b");
    (one.status.phase, one.status.place) = (BackupPhase::Running, Some("s3://b".to_owned()));
    let mut of_schedule = good("first", 1);
    of_schedule.spec.schedule = Some("nightly".to_owned());
    let made = vec![of_schedule, good("second", 2), good("third", 3), one];
    let mut seen = Backups { made, ..Backups::default() };
    let report = MADE.replace('}', r#","deleted":["by-hand","second-stored","first-stored"]}"#);
    seen.jobs.insert("b-create".to_owned(), job(&seen.made[3], complete(&report)));
    let Some(Act::DeleteBackup { backup }) = act(&seen, 0) else { panic!("{:?}", act(&seen, 0)) };
    assert_eq!(backup.name, "first");
    seen.made.remove(0);
    assert_eq!(
        (apply_status(&mut seen).phase, seen.made[0].status.phase),
        (BackupPhase::Deleted, BackupPhase::Deleted)
    );
    assert_eq!(apply_status(&mut seen).phase, BackupPhase::Verifying);
    assert_eq!(seen.made[1].status.phase, BackupPhase::Complete, "it is still there");
}

#[test]
fn failures_are_reported_with_their_reason() {
    let running = |phase| {
        let mut one = backup("b");
        (one.status.phase, one.status.started_at) = (phase, Some(whole_seconds(time(1))));
        one
    };
    let full = "{\"reason\":\"PlaceFull\",\"message\":\"no room is left\"}";
    for (phase, name, state, reason) in [
        (BackupPhase::Running, "b-create", failed(full), "PlaceFull"),
        (BackupPhase::Running, "b-create", failed("panicked"), "Failed"),
        (BackupPhase::Verifying, "b-verify", failed("{\"reason\":\"Damaged\",\"message\":\"\"}"), "Damaged"),
    ] {
        let mut seen = Backups { made: vec![running(phase)], ..Backups::default() };
        seen.jobs.insert(name.to_owned(), job(&seen.made[0], state));
        let status = apply_status(&mut seen);
        assert_eq!((status.phase, status.reason.as_str()), (BackupPhase::Failed, reason));
        assert_eq!(status.conditions[0].type_, "Failed");
    }
    // A pod that cannot start is not a failure yet, and the message is cleared when it starts.
    let mut seen = Backups { made: vec![running(BackupPhase::Running)], ..Backups::default() };
    let pending = |problem: &str| JobState::Running { trouble: problem.to_owned() };
    seen.jobs.insert("b-create".to_owned(), job(&seen.made[0], pending("no node has room")));
    assert_eq!(apply_status(&mut seen).message, "its pod does not run: no node has room");
    assert_eq!(act(&seen, 0), None, "it is said already");
    seen.jobs.insert("b-create".to_owned(), job(&seen.made[0], pending("")));
    assert_eq!(apply_status(&mut seen).message, "copying the data from a member");
    assert!(matches!(act(&seen, 24), Some(Act::DeleteJob { .. })));
    seen.jobs.clear();
    let Some(Act::WriteStatus { status, .. }) = act(&seen, 24) else { panic!("it is given up") };
    assert_eq!(status.reason, "TimedOut");
}

#[test]
fn backup_whose_pod_never_ran_reports_why_when_it_times_out() {
    let mut one = backup("b");
    (one.status.phase, one.status.started_at) = (BackupPhase::Running, Some(whole_seconds(time(1))));
    let seen = Backups { made: vec![one], ..Backups::default() };
    let late = || failed("{\"reason\":\"TimedOut\",\"message\":\"it took too long\"}");
    for (problem, expected) in
        [("", "it took too long"), ("no Secret", "it took too long: its pod does not run: no Secret")]
    {
        let mut seen = seen.clone();
        let waiting = JobState::Running { trouble: problem.to_owned() };
        seen.jobs.insert("b-create".to_owned(), job(&seen.made[0], waiting));
        if !problem.is_empty() {
            apply_status(&mut seen);
        }
        seen.jobs.insert("b-create".to_owned(), job(&seen.made[0], late()));
        assert_eq!(apply_status(&mut seen).message, expected);
    }
}

#[test]
fn job_without_a_result_is_repeated_after_operator_downtime() {
    let mut one = backup("b");
    (one.status.phase, one.status.started_at) = (BackupPhase::Running, Some(whole_seconds(time(1))));
    let mut seen = Backups { made: vec![one], ..Backups::default() };
    assert!(matches!(act(&seen, 2), Some(Act::Create { .. })), "Kubernetes has deleted the Job");
    seen.jobs.insert("b-create".to_owned(), job(&seen.made[0], JobState::Complete { said: None }));
    assert!(matches!(act(&seen, 2), Some(Act::DeleteJob { .. })), "its pod is gone");
    seen.jobs.insert("b-create".to_owned(), job(&seen.made[0], complete("Made b")));
    let Some(Act::WriteStatus { status, .. }) = act(&seen, 2) else { panic!("it is not made again and again") };
    assert_eq!(status.reason, "NotSupported");
    seen.jobs.get_mut("b-create").unwrap().deleting = true;
    assert_eq!(act(&seen, 2), None);
    let of_another = ObservedJob { owner_uid: "uid-before".to_owned(), ..job(&seen.made[0], complete(MADE)) };
    seen.jobs.insert("b-create".to_owned(), of_another);
    assert_eq!(act(&seen, 2), None, "it goes with the backup before, which had the same name");
}

#[test]
fn backup_fails_if_its_destination_changes_before_verification() {
    let mut one = backup("b");
    (one.status.phase, one.status.started_at) = (BackupPhase::Verifying, Some(whole_seconds(time(1))));
    one.status.place = Some("s3://before".to_owned());
    let mut seen = Backups { made: vec![one], ..Backups::default() };
    let status = apply_status(&mut seen);
    assert_eq!((status.phase, status.reason.as_str()), (BackupPhase::Failed, "DestinationChanged"));
}

#[test]
fn first_backup_shares_a_destination_only_if_the_cluster_was_restored_from_it() {
    let mut desired = desired(3);
    desired.backup = Some(asks("0 0 * * *"));
    let mut one = backup("b");
    (one.status.phase, one.status.place) = (BackupPhase::Running, Some("s3://b".to_owned()));
    let mut seen = Backups { made: vec![one], ..Backups::default() };
    let begins = |desired: &Desired, seen: &Backups| match next(Some(&cluster(desired)), seen, time(1)) {
        Some((Act::Create { unless_taken, .. }, _)) => unless_taken,
        other => panic!("{other:?}"),
    };
    assert!(begins(&desired, &seen));
    for (source, is_elsewhere) in [(json!({}), false), (json!({"destination": {"s3": {"bucket": "a"}}}), true)] {
        let bootstrap = serde_json::from_value(json!({"backup": source})).unwrap();
        let restored = Desired { bootstrap: Some(bootstrap), ..desired.clone() };
        assert_eq!(begins(&restored, &seen), is_elsewhere);
        let in_use =
            Backups { made: seen.made.clone(), other_destinations: vec!["s3://b".to_owned()], ..Backups::default() };
        assert!(begins(&restored, &in_use), "the original may only be hibernated");
    }
    seen.made.insert(0, good("before", 1));
    assert!(!begins(&desired, &seen));
    let Some((Act::Create { archive, .. }, _)) = next(Some(&cluster(&desired)), &seen, time(1)) else { panic!() };
    assert_eq!(archive.as_deref(), Some("00c1-ab"), "the place stays its own, whatever became of its disks");
}

#[test]
fn one_backup_is_made_at_a_time() {
    let mut seen = Backups { made: vec![backup("first"), backup("second")], ..Backups::default() };
    assert_eq!(apply_status(&mut seen).phase, BackupPhase::Running);
    seen.jobs.insert("first-create".to_owned(), job(&seen.made[0], JobState::Running { trouble: String::new() }));
    let status = apply_status(&mut seen);
    assert_eq!((status.phase, status.message.as_str()), (BackupPhase::Waiting, "waiting for backup first to finish"));
    assert_eq!(act(&seen, 0), None);
    seen.jobs.insert("first-create".to_owned(), job(&seen.made[0], failed("")));
    assert_eq!(apply_status(&mut seen).phase, BackupPhase::Failed);
    assert_eq!(apply_status(&mut seen).phase, BackupPhase::Running, "the second");
}

#[test]
fn backup_waits_for_a_quorum_and_for_a_cluster() {
    let desired = desired(3);
    let seen = Backups { made: vec![backup("b")], ..Backups::default() };
    let reason = |cluster: Option<&Cluster<'_>>| match next(cluster, &seen, time(1)) {
        Some((Act::WriteStatus { status, .. }, _)) => (status.phase, status.reason),
        other => panic!("{other:?}"),
    };
    assert_eq!(reason(None), (BackupPhase::Waiting, "NoSuchCluster".to_owned()));
    assert_eq!(reason(Some(&cluster(&desired))), (BackupPhase::Failed, "NoDestination".to_owned()));
    let mut asking = desired.clone();
    asking.backup = Some(asks("0 0 * * *"));
    let silent = Cluster { sources: Vec::new(), ..cluster(&asking) };
    assert_eq!(reason(Some(&silent)), (BackupPhase::Waiting, "AwaitQuorum".to_owned()));
    // The backup has started, but its Job does not exist yet.
    let mut begun = backup("b");
    (begun.status.phase, begun.status.place) = (BackupPhase::Running, Some("s3://b".to_owned()));
    let seen = Backups { made: vec![begun], ..Backups::default() };
    let Some((Act::WriteStatus { status, .. }, _)) = next(Some(&silent), &seen, time(1)) else {
        panic!("nobody answers")
    };
    assert_eq!((status.phase, status.reason.as_str()), (BackupPhase::Waiting, "AwaitQuorum"));
}

#[test]
fn sources_put_the_leader_last_and_omit_fenced_members_and_jobs_use_the_running_version() {
    let mut desired = desired(3);
    let mut observed = fixture::running(&desired, 3);
    desired.template.version = "0.2.0".to_owned();
    let seen = Cluster::new(&desired, &observed);
    assert_eq!((seen.sources, seen.template.version.as_str(), seen.room.as_str()), (vec![1, 2, 0], "0.1.0", "1Gi"));
    let fenced = MemberState { phase: MemberPhase::Fenced, ..fixture::state(&desired, 1, 3) };
    observed.members.insert(1, fixture::responding(fenced));
    assert_eq!(Cluster::new(&desired, &observed).sources, [2, 0]);
    observed.configuration = None;
    assert!(Cluster::new(&desired, &observed).sources.is_empty(), "nobody decides");
}

#[test]
fn first_backup_after_an_in_place_restore_waits_for_the_old_continuous_backup_to_exit() {
    let mut desired = desired(3);
    (desired.backup, desired.is_restored_in_place, desired.created_at) = (Some(asks("0 0 * * *")), true, Some(time(1)));
    let seen = Backups { made: vec![backup("b")], ..Backups::default() };
    let starts = |seconds| {
        let act = next(Some(&cluster(&desired)), &seen, time(1) + SignedDuration::from_secs(seconds));
        matches!(act, Some((Act::WriteStatus { status, .. }, _)) if status.phase == BackupPhase::Running)
    };
    assert_eq!((starts(5), starts(40)), (false, true));
    assert_eq!(crate::backup::idle_time(Some(&cluster(&desired)), &seen, time(1)), SignedDuration::from_secs(35));
}

#[test]
fn backup_interrupted_by_hibernation_restarts_when_the_cluster_resumes() {
    let mut desired = desired(3);
    desired.backup = Some(asks("0 0 * * *"));
    let asleep = Cluster { sources: Vec::new(), sleeps: true, ..cluster(&desired) };
    let mut seen = Backups { made: vec![backup("b")], ..Backups::default() };
    apply_status(&mut seen);
    seen.jobs.insert("b-create".to_owned(), job(&seen.made[0], JobState::Running { trouble: String::new() }));
    let sleeping = |seen: &Backups| next(Some(&asleep), seen, time(1)).map(|(act, _)| act);
    assert!(matches!(sleeping(&seen), Some(Act::DeleteJob { .. })), "its Job waits for members in vain");
    seen.jobs.get_mut("b-create").unwrap().deleting = true;
    assert_eq!(sleeping(&seen), None);
    seen.jobs.clear();
    let Some(Act::WriteStatus { status, .. }) = sleeping(&seen) else { panic!("{:?}", sleeping(&seen)) };
    assert_eq!((status.phase, status.reason.as_str()), (BackupPhase::Waiting, "Hibernated"));
    seen.made[0].status = *status;
    assert_eq!(sleeping(&seen), None, "it is said");
    let Some(Act::WriteStatus { status, .. }) = act(&seen, 99) else { panic!("days do not count that it slept") };
    let woken = whole_seconds(time(1) + SignedDuration::from_hours(99));
    assert_eq!((status.phase, status.started_at), (BackupPhase::Running, Some(woken)));
    // Verification needs no running member.
    let mut sent = backup("sent");
    (sent.status.phase, sent.status.name) = (BackupPhase::Verifying, Some("stored".to_owned()));
    assert!(matches!(sleeping(&Backups { made: vec![sent], ..Backups::default() }), Some(Act::Verify { .. })));
}
