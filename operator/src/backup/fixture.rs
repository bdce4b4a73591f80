//! Backup fixtures for tests.

use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use crate::crd::backup::{BackupPhase, ClusterBackupSpec, QuorateBackupStatus};
use crate::crd::whole_seconds;
use crate::desired::Desired;

use super::Cluster;
use crate::observed::{JobState, ObservedBackup, ObservedJob};

/// Midnight on a day of January 2026.
pub fn time(day: i64) -> Timestamp {
    let first: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
    first + SignedDuration::from_hours(24 * (day - 1))
}

/// A newly created backup.
pub fn backup(name: &str) -> ObservedBackup {
    ObservedBackup {
        name: name.to_owned(),
        uid: format!("uid-{name}"),
        resource_version: "1".to_owned(),
        created_at: Some(time(1)),
        spec: serde_json::from_value(json!({"cluster": "main"})).unwrap(),
        status: QuorateBackupStatus::default(),
    }
}

/// A verified backup taken on the given day.
pub fn complete(name: &str, day: i64) -> ObservedBackup {
    let at = Some(whole_seconds(time(day)));
    let status = QuorateBackupStatus {
        phase: BackupPhase::Complete,
        reason: "Verified".to_owned(),
        place: Some("s3://b".to_owned()),
        name: Some(format!("{name}-stored")),
        archive: Some("00c1-ab".to_owned()),
        time: at.clone(),
        revision: Some(day),
        started_at: at.clone(),
        finished_at: at,
        ..QuorateBackupStatus::default()
    };
    ObservedBackup { status, ..backup(name) }
}

/// `spec.backup` with a schedule and a bucket.
pub fn asks(schedule: &str) -> ClusterBackupSpec {
    serde_json::from_value(json!({"destination": {"s3": {"bucket": "b"}}, "schedule": schedule})).unwrap()
}

/// A cluster with two members that can serve as backup sources.
pub fn cluster(desired: &Desired) -> Cluster<'_> {
    let (template, sources, volume_size) = (desired.template.clone(), vec![1, 0], "1Gi".to_owned());
    Cluster { desired, template, sources, sleeps: false, room: volume_size, missing: Vec::new() }
}

/// A Job of a backup.
pub fn job(backup: &ObservedBackup, state: JobState) -> ObservedJob {
    let (uid, owner_uid) = ("job".to_owned(), backup.uid.clone());
    ObservedJob { uid, owner_uid, deleting: false, made_of: String::new(), state }
}
