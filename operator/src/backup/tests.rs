//! Backups follow changes of the spec and of the destination's content.

use serde_json::json;

use super::fixture::{asks, backup, cluster, job, time};
use super::*;
use crate::crd::backup::ClusterBackupSpec;
use crate::crd::backup::OF_UPDATE;
use crate::observed::JobState;
use crate::plan::fixture;

/// A cluster with a yearly schedule, and a simulated API server that performs the actions.
struct World {
    desired: Desired,
    seen: Backups,
    now: Timestamp,
    /// The destination of the last Job.
    used: DestinationSpec,
    missing: Vec<String>,
}

impl World {
    /// The first scheduled backup has a running Job.
    fn new() -> Self {
        let backup = Some(ClusterBackupSpec { continuous: false, ..asks("0 0 1 1 *") });
        let desired = Desired { backup, ..fixture::desired(3) };
        let mut world = Self {
            desired,
            seen: Backups::default(),
            now: time(2),
            used: DestinationSpec::default(),
            missing: Vec::new(),
        };
        world.settle();
        world
    }

    fn spec(&mut self) -> &mut ClusterBackupSpec {
        self.desired.backup.as_mut().unwrap()
    }

    /// Advances by a minute and performs all actions. Returns the reason of each backup.
    fn settle(&mut self) -> Vec<&str> {
        self.now += SignedDuration::from_mins(1);
        let (cluster, seen) = (Cluster { missing: self.missing.clone(), ..cluster(&self.desired) }, &mut self.seen);
        for _ in 0..32 {
            let Some((act, _)) = next(Some(&cluster), seen, self.now) else {
                return seen.made.iter().map(|one| one.status.reason.as_str()).collect();
            };
            let suffix = if matches!(act, Act::Create { .. }) { "create" } else { "verify" };
            match act {
                Act::Ask { name, spec } => seen.made.push(ObservedBackup { spec: *spec, ..backup(&name) }),
                Act::WriteStatus { backup, status } => {
                    seen.made.iter_mut().find(|one| one.name == backup.name).unwrap().status = *status;
                }
                Act::Create { backup, destination, .. } | Act::Verify { backup, destination, .. } => {
                    let made_of = crate::render::job::backup_made_of(&cluster.template, &backup, &destination);
                    let running = job(&backup, JobState::Running { trouble: String::new() });
                    seen.jobs.insert(format!("{}-{suffix}", backup.name), ObservedJob { made_of, ..running });
                    self.used = *destination;
                }
                Act::DeleteJob { job, .. } => drop(seen.jobs.remove(&job)),
                Act::DeleteBackup { backup } => seen.made.retain(|one| one.name != backup.name),
                other => panic!("{other:?}"),
            }
        }
        panic!("the actions do not converge")
    }

    /// Changes the state of the only running Job.
    fn set_job(&mut self, state: JobState) -> Vec<&str> {
        let mut running = self.seen.jobs.values_mut().filter(|job| matches!(job.state, JobState::Running { .. }));
        running.next().unwrap().state = state;
        assert!(running.next().is_none());
        self.settle()
    }

    fn block_pod(&mut self) {
        self.set_job(JobState::Running { trouble: "secret not found".to_owned() });
    }

    /// Completes the Job that stores a backup, with the names that the destination then has.
    fn store(&mut self, names: &[&str]) -> Vec<&str> {
        let report = json!({
            "name": names.last(), "cluster": "c", "time": self.now, "revision": 9, "hash": 7, "keys": 3, "bytes": 90,
            "inventory": {"oldest": names[0], "newest": names},
        });
        self.set_job(JobState::Complete { said: Some(report.to_string()) })
    }

    fn verify(&mut self) -> Vec<&str> {
        self.set_job(JobState::Complete { said: Some(json!({"seconds": 1}).to_string()) })
    }

    fn health(&self) -> Health {
        let observed = Observed { backups: self.seen.made.clone(), ..fixture::running(&self.desired, 3) };
        health(&self.desired, &observed, self.now).unwrap()
    }
}

#[test]
fn job_is_recreated_from_the_corrected_spec_only_if_its_pod_cannot_start() {
    let mut world = World::new();
    world.spec().destination.credentials_secret = Some("corrected".to_owned());
    world.settle();
    assert_eq!(world.used.credentials_secret, None);
    world.block_pod();
    assert_eq!(world.used.credentials_secret.as_deref(), Some("corrected"));
    assert_eq!(world.settle(), ["Creating"]);
}

#[test]
fn corrected_encryption_key_cancels_the_backup_and_starts_another() {
    let mut world = World::new();
    world.block_pod();
    world.spec().destination.encryption_key_secret = Some("corrected".to_owned());
    assert_eq!(world.settle(), ["DestinationChanged", "Creating"]);
    assert_eq!((world.seen.jobs.len(), world.used.encryption_key_secret.as_deref()), (1, Some("corrected")));
}

#[test]
fn failed_backup_is_retried_once_when_the_destination_is_edited() {
    let mut world = World::new();
    let failed = || JobState::Failed { said: None, why: String::new() };
    assert_eq!(world.set_job(failed()), ["Failed"]);
    world.spec().destination.credentials_secret = Some("corrected".to_owned());
    assert_eq!(world.settle(), ["Failed", "Creating"]);
    assert_eq!(world.set_job(failed()), ["Failed", "Failed"]);
}

#[test]
fn backup_that_cannot_start_is_reported_and_yields_after_ten_minutes() {
    let mut world = World::new();
    world.block_pod();
    world.seen.made.push(backup("next"));
    assert_eq!(world.settle(), ["Creating", "AwaitBackup"]);
    world.now += SignedDuration::from_mins(10);
    assert_eq!(world.health().reason, "NotRunning");
    assert_eq!(world.settle(), ["NotRunning", "Creating"]);
    assert_eq!(world.seen.jobs.len(), 1);
}

#[test]
fn next_backup_detects_that_earlier_ones_are_missing() {
    let mut world = World::new();
    world.store(&["a"]);
    world.verify();
    world.seen.made.push(backup("next"));
    world.settle();
    assert_eq!(world.store(&["b"])[..2], ["Missing", "Restoring"]);
    assert_eq!((world.health().reason.as_str(), world.health().last), ("Missing", None));
}

#[test]
fn missing_backup_is_replaced_immediately() {
    let mut world = World::new();
    world.store(&["a"]);
    world.verify();
    world.missing.push(world.seen.made[0].uid.clone());
    assert_eq!(world.settle(), ["Missing", "Creating"]);
    world.store(&["b"]);
    assert_eq!(world.verify(), ["Verified"]);
    assert_eq!(world.health().first.unwrap().name, "b");
}

#[test]
fn disabling_verification_completes_a_backup_that_waits_for_its_volume() {
    let mut world = World::new();
    world.store(&["a"]);
    world.block_pod();
    world.spec().verification = serde_json::from_value(json!({"enabled": false})).unwrap();
    assert_eq!(world.settle(), ["NotVerified"]);
    assert_eq!((world.health().is_good, world.health().reason.as_str()), (true, "NotVerified"));
    assert_eq!(world.seen.jobs.len(), 1);
}

#[test]
fn failed_backup_before_an_update_is_deleted_when_the_destination_is_edited() {
    let mut world = World::new();
    (world.seen.made[0].spec.schedule, world.spec().schedule) = (Some(OF_UPDATE.to_owned()), None);
    assert_eq!(world.set_job(JobState::Failed { said: None, why: String::new() }), ["Failed"]);
    world.spec().destination.credentials_secret = Some("corrected".to_owned());
    assert!(world.settle().is_empty());
}
