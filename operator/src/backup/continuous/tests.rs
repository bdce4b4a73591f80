//! Tests of when continuous backup runs and how its lag is reported.

use serde_json::json;

use super::*;
use crate::backup::fixture::{asks, backup, cluster, complete};
use crate::desired::Desired;
use crate::observed::ObservedContinuousBackup;
use crate::plan::fixture;

fn asking() -> Desired {
    Desired { backup: Some(asks("0 0 * * *")), ..fixture::desired(3) }
}

/// Plans the next action and simulates its effect in Kubernetes.
fn act(cluster: &Cluster<'_>, seen: &mut Backups) -> &'static str {
    let Some((act, _)) = next(cluster, seen) else { return "nothing" };
    match &act {
        Act::Ship { document } => {
            let mut live = (**document).clone();
            live["metadata"]["uid"] = json!("deployment");
            seen.continuous = Some(live);
        }
        Act::StopShipping { uid, .. } => {
            assert_eq!(uid, "deployment");
            seen.continuous = None;
        }
        other => panic!("{other:?}"),
    }
    act.name()
}

#[test]
fn continuous_backup_gets_its_archive_when_it_starts_and_is_not_restarted_for_another() {
    let (desired, mut seen) = (asking(), Backups { made: vec![complete("first", 2)], ..Backups::default() });
    for (archive, expected) in [("00c1-ab", "ShipChanges"), ("00c1-cd", "nothing")] {
        seen.made[0].status.archive = Some(archive.to_owned());
        assert_eq!(act(&cluster(&desired), &mut seen), expected);
        assert_eq!(job::continuous::archive(seen.continuous.as_ref().unwrap()), Some("00c1-ab"));
    }
}

#[test]
fn continuous_backup_runs_from_the_first_backup_until_it_is_disabled() {
    let mut desired = asking();
    let mut seen = Backups { made: vec![backup("first")], ..Backups::default() };
    assert_eq!(act(&cluster(&desired), &mut seen), "nothing", "the log begins with a backup");
    seen.made = vec![complete("first", 2)];
    assert_eq!(act(&cluster(&desired), &mut seen), "ShipChanges");
    assert_eq!(act(&cluster(&desired), &mut seen), "nothing", "it is up to date");
    seen.made.clear();
    let mut updated = cluster(&desired);
    updated.template.version = "0.2.0".to_owned();
    assert_eq!(act(&updated, &mut seen), "nothing", "no backup is known in the destination");
    seen.made = vec![complete("later", 3)];
    assert_eq!(act(&updated, &mut seen), "ShipChanges");
    let asleep = Cluster { sleeps: true, ..cluster(&desired) };
    assert_eq!((act(&asleep, &mut seen), act(&asleep, &mut seen)), ("StopShipping", "nothing"));
    assert_eq!(act(&cluster(&desired), &mut seen), "ShipChanges", "it is woken");
    desired.backup.as_mut().unwrap().continuous = false;
    assert_eq!((act(&cluster(&desired), &mut seen), act(&cluster(&desired), &mut seen)), ("StopShipping", "nothing"));
}

#[test]
fn new_destination_is_used_after_its_first_backup() {
    let mut desired = asking();
    let mut seen = Backups { made: vec![complete("first", 2)], ..Backups::default() };
    assert_eq!(act(&cluster(&desired), &mut seen), "ShipChanges");
    desired.backup.as_mut().unwrap().destination = serde_json::from_value(json!({"gcs": {"bucket": "new"}})).unwrap();
    assert_eq!(act(&cluster(&desired), &mut seen), "nothing");
    let mut moved = complete("second", 3);
    moved.status.place = Some("gs://new".to_owned());
    seen.made.push(moved);
    assert_eq!(act(&cluster(&desired), &mut seen), "ShipChanges");
}

#[test]
fn another_key_is_used_after_the_first_backup_with_it() {
    let mut desired = asking();
    let made = |name: &str, day, desired: &Desired| {
        let mut made = complete(name, day);
        made.spec.destination = desired.backup.as_ref().map(|backup| backup.destination.clone());
        made
    };
    let mut seen = Backups { made: vec![made("first", 2, &desired)], ..Backups::default() };
    assert_eq!(act(&cluster(&desired), &mut seen), "ShipChanges");
    desired.backup.as_mut().unwrap().destination.encryption_key_secret = Some("key".to_owned());
    seen.made.push(complete("by-hand", 3));
    assert_eq!(act(&cluster(&desired), &mut seen), "nothing");
    seen.made.push(made("second", 4, &desired));
    assert_eq!(act(&cluster(&desired), &mut seen), "ShipChanges");
    seen.made.push(made("with-another-key", 5, &asking()));
    let mut updated = cluster(&desired);
    updated.template.version = "0.2.0".to_owned();
    assert_eq!(act(&updated, &mut seen), "ShipChanges", "there still is one with its key");
}

#[test]
fn foreign_or_terminating_deployment_is_left_alone() {
    let desired = asking();
    let mut seen = Backups { made: vec![complete("first", 2)], ..Backups::default() };
    act(&cluster(&desired), &mut seen);
    let ours = seen.continuous.clone().unwrap();
    for (path, value) in [
        ("/metadata/ownerReferences/0/uid", json!("other")),
        ("/metadata/deletionTimestamp", json!("2026-01-01T00:00:00Z")),
    ] {
        let mut live = ours.clone();
        live["metadata"]["deletionTimestamp"] = json!(null);
        live["spec"]["replicas"] = json!(7);
        *live.pointer_mut(path).unwrap() = value;
        seen.continuous = Some(live);
        assert_eq!(act(&cluster(&desired), &mut seen), "nothing", "{path}");
    }
}

#[test]
fn high_lag_is_reported_with_its_reason() {
    let mut observed = fixture::running(&fixture::desired(3), 3);
    assert_eq!((problem(&observed), shown(&observed, None)), (None, None));
    let report = |reason: &str| FollowReport {
        revision: 0,
        behind_revisions: 900,
        inventory: None,
        behind_seconds: Some(1),
        reason: reason.to_owned(),
        message: "no room is left".to_owned(),
    };
    let rejection = Failure { reason: "PlaceRefuses".to_owned(), message: "the bucket refuses".to_owned() };
    for (seconds, response, pod, status, reported) in [
        (10, Some(report("")), None, (0, Some(0)), None),
        (60, Some(report("PlaceFull")), None, (64, Some(1_024)), None),
        (61, Some(report("PlaceFull")), None, (64, Some(1_024)), Some(("PlaceFull", "lags by up to 64 s: no"))),
        (
            99,
            Some(report("")),
            Some(rejection.clone()),
            (128, Some(1_024)),
            Some(("Behind", "the destination is slow")),
        ),
        (
            99,
            Some(FollowReport { behind_seconds: None, ..report("") }),
            None,
            (128, Some(1_024)),
            Some(("Behind", "since it started")),
        ),
        (99, None, Some(rejection), (128, None), Some(("PlaceRefuses", "the bucket refuses"))),
        (99, None, None, (128, None), Some(("NoAnswer", "does not respond"))),
    ] {
        let behind = SignedDuration::from_secs(seconds);
        let seen =
            ObservedContinuousBackup { report: response, trouble: pod, behind, ..ObservedContinuousBackup::default() };
        observed.continuous = Some(seen);
        let shown = shown(&observed, None).unwrap();
        assert_eq!((shown.behind_seconds, shown.behind_revisions), status, "{seconds} s");
        let problem = problem(&observed);
        assert_eq!(problem.as_ref().map(|problem| problem.reason.as_str()), reported.map(|(reason, _)| reason));
        let message = problem.map(|problem| problem.message).unwrap_or_default();
        assert!(message.contains(reported.map_or("", |(_, text)| text)), "{message}");
    }
    observed.configuration = None;
    assert_eq!(problem(&observed), None, "nothing can be written");
}

#[test]
fn missed_query_changes_nothing_while_the_lag_is_normal() {
    let mut observed = fixture::running(&fixture::desired(3), 3);
    let mut revisions = |seconds, before: Option<i64>| {
        observed.continuous = Some(ObservedContinuousBackup {
            behind: SignedDuration::from_secs(seconds),
            ..ObservedContinuousBackup::default()
        });
        let before = ContinuousBackupStatus { behind_seconds: 0, behind_revisions: before };
        shown(&observed, Some(&before)).unwrap().behind_revisions
    };
    assert_eq!([revisions(10, Some(0)), revisions(11, Some(0))], [Some(0), None]);
    assert_eq!([revisions(10, None), revisions(10, Some(64))], [None, None], "the pod did not report it");
}

#[test]
fn hibernation_keeps_a_large_lag_in_the_status() {
    for (hibernated, behind_seconds, is_kept) in [(true, 128, true), (true, 16, false), (false, 128, false)] {
        let backup = Some(crate::backup::fixture::asks("@daily"));
        let desired = Desired { hibernated, backup, ..crate::plan::fixture::desired(3) };
        let continuous_backup = Some(ContinuousBackupStatus { behind_seconds, behind_revisions: None });
        let previous = QuorateClusterStatus { continuous_backup, ..Default::default() };
        assert_eq!(hibernated_lag(&desired, Some(&previous)).is_some(), is_kept);
    }
}
