//! The lifecycle of one backup: one Job creates it, and another verifies it by restoring it. The status is written
//! before each Job is created and is the only record, so an operator that takes over finds or creates the Job that the
//! status calls for.
//!
//! A cluster runs one backup at a time.

use jiff::{SignedDuration, Timestamp};
use quorate_api::backup::FailureReason;

use crate::crd::backup::{BackupPhase, QuorateBackupStatus};
use crate::crd::destination::DestinationSpec;
use crate::crd::whole_seconds;
use crate::desired::restore;
use crate::observed::report::{self, CreateReport, Verified};
use crate::observed::{Failure, JobState, ObservedBackup, ObservedJob};
use crate::reason::BackupReason;
use crate::render::job;

use super::status::{POD_BLOCKED, STUCK, since, write_status};
use super::{Act, Backups, Cluster, inventory, origin, retention};

/// A backup that is not complete after this time fails, regardless of retries.
const BACKUP_TIMEOUT: SignedDuration = SignedDuration::from_hours(24);
const COPYING: &str = "copying the data from a member";
const QUORUM: &str = "no member is available to read from: the backup starts when the cluster has a quorum";
const HIBERNATED: &str = "the cluster is hibernated or being restored: the backup starts when it resumes";
/// After this time a blocked backup is reported, and yields to a waiting one. An autoscaler adds a node sooner.
const BLOCKED_MAX: SignedDuration = SignedDuration::from_mins(10);

/// The next action for the running backup, or else for the oldest waiting one.
pub(super) fn next(cluster: Option<&Cluster<'_>>, seen: &Backups, now: Timestamp) -> Option<(Act, String)> {
    let open = || seen.made.iter().filter(|backup| !backup.status.phase.is_over());
    let Some(cluster) = cluster else { return open().find_map(|backup| without_cluster(backup, now)) };
    let first = open().find(|backup| backup.status.phase != BackupPhase::Waiting).or_else(|| open().next())?;
    let backup = &origin::current(cluster.desired, seen, first);
    Run { cluster, seen, backup, requested: first.spec.destination.as_ref(), now }.next().or_else(|| {
        let mut others = open().filter(|backup| backup.name != first.name);
        others.find_map(|backup| {
            waits(
                backup,
                BackupReason::AwaitBackup,
                format!("waiting for backup {} to finish{}", first.name, stuck(first)),
                now,
            )
        })
    })
}

/// Fails a backup for an external reason, such as a Job that Kubernetes rejects.
pub fn rejected(backup: &ObservedBackup, why: &str, now: Timestamp) -> Option<(Act, String)> {
    let failure = Failure::new(BackupReason::Refused, why);
    fails(backup, &failure, now)
}

/// Why the pod of an unfinished backup is not running, prefixed with a colon. Empty if no cause is known.
pub(super) fn stuck(backup: &ObservedBackup) -> String {
    let message = &backup.status.message;
    if message.starts_with(STUCK) { format!(": {message}") } else { String::new() }
}

/// Whether its pod has been unable to run for too long.
pub(super) fn is_blocked(backup: &ObservedBackup, now: Timestamp) -> bool {
    since(backup, POD_BLOCKED).is_some_and(|since| now.duration_since(since) >= BLOCKED_MAX)
}

fn without_cluster(backup: &ObservedBackup, now: Timestamp) -> Option<(Act, String)> {
    let (name, reason) = (&backup.spec.cluster, BackupReason::NoSuchCluster);
    let message = format!("there is no QuorateCluster {name} in this namespace");
    match backup.status.phase {
        BackupPhase::Waiting => waits(backup, reason, format!("{message}: the backup starts when it is created"), now),
        _ => fails(backup, &Failure::new(reason, message), now),
    }
}

fn waits(backup: &ObservedBackup, reason: BackupReason, message: String, now: Timestamp) -> Option<(Act, String)> {
    write_status(backup, BackupPhase::Waiting, reason.as_str(), message, now, |_| {})
}

fn fails(backup: &ObservedBackup, failure: &Failure, now: Timestamp) -> Option<(Act, String)> {
    write_status(backup, BackupPhase::Failed, &failure.reason, failure.message.clone(), now, |_| {})
}

struct Run<'a> {
    cluster: &'a Cluster<'a>,
    seen: &'a Backups,
    /// The backup, with the settings that apply now.
    backup: &'a ObservedBackup,
    /// The destination that it was created with.
    requested: Option<&'a DestinationSpec>,
    now: Timestamp,
}

impl Run<'_> {
    fn next(&self) -> Option<(Act, String)> {
        let Self { cluster, backup, now, .. } = *self;
        let Some(destination) = backup.destination(cluster.desired) else {
            let message = "neither this backup nor the cluster's spec.backup has a destination: create another \
                 QuorateBackup with one";
            return self.fails(BackupReason::NoDestination, message);
        };
        // A waiting backup has not started, or will start over.
        let under_way = Some(&backup.status).filter(|status| status.phase != BackupPhase::Waiting);
        let started_at = under_way.and_then(|status| status.started_at.as_ref()).map(|at| at.0);
        if started_at.is_some_and(|at| now.duration_since(at) >= BACKUP_TIMEOUT) {
            let message = "the backup did not complete within 24 hours; check the logs of its pods";
            return self.fails(BackupReason::TimedOut, message);
        }
        if self.requested.is_some_and(|requested| !destination.continues(requested)) {
            return self.fails(
                BackupReason::DestinationChanged,
                "the destination or its encryption key was changed; a new backup replaces this one",
            );
        }
        if is_blocked(backup, now) && self.seen.made.iter().any(|one| one.status.phase == BackupPhase::Waiting) {
            return self.fails(
                BackupReason::NotRunning,
                &format!("canceled so that the next backup can start{}", stuck(backup)),
            );
        }
        let location = destination.location();
        if let Some(before) = under_way.and_then(|status| status.place.as_ref()).filter(|before| **before != location) {
            let message = format!(
                "the backup started in {before}, but spec.backup now names {location}: create another QuorateBackup"
            );
            return self.fails(BackupReason::DestinationChanged, &message);
        }
        match backup.status.phase {
            BackupPhase::Waiting if cluster.sleeps || cluster.held_until(now).is_some() => {
                waits(backup, BackupReason::Hibernated, HIBERNATED.to_owned(), now)
            }
            BackupPhase::Waiting if cluster.sources.is_empty() => {
                waits(backup, BackupReason::AwaitQuorum, QUORUM.to_owned(), now)
            }
            BackupPhase::Waiting => {
                let begun = |status: &mut QuorateBackupStatus| {
                    (status.started_at, status.place) = (Some(whole_seconds(now)), Some(location));
                };
                write_status(
                    backup,
                    BackupPhase::Running,
                    BackupReason::Creating.as_str(),
                    COPYING.to_owned(),
                    now,
                    begun,
                )
            }
            BackupPhase::Running if cluster.sleeps && !self.is_made() => self.interrupted(),
            // The Job was not created before the quorum was lost, or has been deleted.
            BackupPhase::Running if cluster.sources.is_empty() && !self.has_job() => {
                waits(backup, BackupReason::AwaitQuorum, QUORUM.to_owned(), now)
            }
            BackupPhase::Running => {
                let create = Act::Create {
                    backup: Box::new(backup.clone()),
                    destination: Box::new(destination.clone()),
                    unless_taken: self.is_new_to(&location),
                    archive: self.own_in(&location).find_map(|one| one.status.archive.clone()),
                };
                self.job(&job::create_name(&backup.name), create, |made: CreateReport| self.made(made))
            }
            BackupPhase::Verifying if backup.spec.verification.as_ref().is_some_and(|one| !one.enabled) => {
                let message = format!("the backup is stored, and verification is disabled{}", self.snapshot());
                self.stop_job(&message).or_else(|| {
                    write_status(
                        backup,
                        BackupPhase::Complete,
                        BackupReason::NotVerified.as_str(),
                        message,
                        now,
                        |_| {},
                    )
                })
            }
            BackupPhase::Verifying => {
                let verify = Act::Verify {
                    backup: Box::new(backup.clone()),
                    destination: Box::new(destination.clone()),
                    stored: backup.status.name.clone().unwrap_or_default(),
                };
                self.job(&job::verify_name(&backup.name), verify, |verified: Verified| self.verified(&verified))
            }
            BackupPhase::Complete | BackupPhase::Failed | BackupPhase::Deleted => None,
        }
    }

    /// Whether any backups already in this destination are unrelated to the cluster. Related ones are those it was
    /// restored from, unless another cluster still uses the destination, and its own from before a quorum recovery.
    fn is_new_to(&self, location: &str) -> bool {
        let desired = self.cluster.desired;
        let is_origin = restore::source(desired).is_some_and(|source| source.location() == location)
            && !self.seen.other_destinations.iter().any(|other| other == location);
        // After an in-place restore, `quoratectl` still requires that the destination's owner has stopped.
        let is_predecessors =
            desired.is_restored_in_place && self.seen.made.iter().any(|one| one.is_stored_in(location));
        !is_origin && !is_predecessors && self.own_in(location).next().is_none()
    }

    /// The cluster's backups in a destination, newest first.
    fn own_in(&self, location: &str) -> impl Iterator<Item = &ObservedBackup> {
        self.seen.made.iter().rev().filter(move |one| one.is_of(self.cluster.desired) && one.is_stored_in(location))
    }

    /// Whether the create Job exists.
    fn has_job(&self) -> bool {
        self.seen.jobs.contains_key(&job::create_name(&self.backup.name))
    }

    /// Whether the create Job has finished, successfully or not.
    fn is_made(&self) -> bool {
        let job = self.seen.jobs.get(&job::create_name(&self.backup.name));
        job.is_some_and(|job| !job.deleting && !matches!(job.state, JobState::Running { .. }))
    }

    /// Hibernation has stopped all members: deletes the Job and returns the backup to Waiting.
    fn interrupted(&self) -> Option<(Act, String)> {
        let job = job::create_name(&self.backup.name);
        match self.seen.jobs.get(&job) {
            Some(ObservedJob { deleting: true, .. }) => None,
            Some(ObservedJob { uid, .. }) => Some((Act::DeleteJob { job, uid: uid.clone() }, HIBERNATED.to_owned())),
            None => waits(self.backup, BackupReason::Hibernated, HIBERNATED.to_owned(), self.now),
        }
    }

    /// Drives a Job: `act` creates it, and `done` handles its report.
    fn job<T: serde::de::DeserializeOwned>(
        &self,
        name: &str,
        act: Act,
        done: impl FnOnce(T) -> Option<(Act, String)>,
    ) -> Option<(Act, String)> {
        let Self { backup, now, .. } = *self;
        let Some(ObservedJob { uid, owner_uid, deleting, state, made_of }) = self.seen.jobs.get(name) else {
            return Some((act, format!("{name} does not exist")));
        };
        // A Job of an earlier backup with the same name is garbage collected with that backup.
        if *deleting || *owner_uid != backup.uid {
            return None;
        }
        let current = job::backup_made_of(&self.cluster.template, backup, backup.destination(self.cluster.desired)?);
        // Jobs of earlier releases have no hash.
        let is_outdated = !made_of.is_empty() && *made_of != current;
        match state {
            JobState::Running { trouble: problem } if is_outdated && !problem.is_empty() => {
                self.stop_job(&format!("the pod of {name} cannot run, and its settings have changed"))
            }
            JobState::Running { trouble: problem } => {
                let QuorateBackupStatus { phase, reason, message, .. } = &backup.status;
                let reported = match problem.as_str() {
                    "" if !message.starts_with(STUCK) => return None,
                    "" if *phase == BackupPhase::Running => COPYING.to_owned(),
                    "" => "restoring the backup to verify it".to_owned(),
                    problem => format!("{STUCK}{problem}"),
                };
                write_status(backup, *phase, reason, reported, now, |_| {})
            }
            JobState::Complete { said: Some(reported) } => match report::read(Some(reported.as_str())) {
                Some(report) => done(report),
                // A retry would have the same result.
                None => {
                    let message = format!(
                        "cannot parse the report of {name}, whose image may be from another release: {reported:?}"
                    );
                    self.fails(FailureReason::NotSupported, &message)
                }
            },
            // Its pod was deleted.
            JobState::Complete { said: None } => {
                let act = Act::DeleteJob { job: name.to_owned(), uid: uid.clone() };
                Some((act, format!("the result of {name} is lost")))
            }
            JobState::Failed { said: reported, why } => {
                let mut failure = report::failure(reported.as_deref(), why);
                if failure.reason == BackupReason::TimedOut {
                    // The pod may have been pending throughout, for example on a missing Secret.
                    failure.message.push_str(&stuck(backup));
                }
                fails(backup, &failure, now)
            }
        }
    }

    fn made(&self, made: CreateReport) -> Option<(Act, String)> {
        // The report is only read in phase Running, so handle the pruned backups first.
        if let Some(forgotten) = retention::deleted(self.seen, self.backup, &made, self.now) {
            return Some(forgotten);
        }
        if let Some((listed, location)) = made.inventory.as_ref().zip(self.backup.status.place.as_ref())
            && let Some(lost) = self.seen.made.iter().find(|one| listed.lacks(location, one))
        {
            return inventory::mark(lost, self.now);
        }
        let message =
            format!("{} holds {} keys at revision {}, and is being verified", made.name, made.keys, made.revision);
        write_status(
            self.backup,
            BackupPhase::Verifying,
            BackupReason::Restoring.as_str(),
            message,
            self.now,
            |status| {
                status.name = Some(made.name);
                status.archive = Some(made.cluster);
                status.time = Some(whole_seconds(made.time));
                status.revision = Some(made.revision);
                status.keys = Some(made.keys);
                status.bytes = Some(made.bytes);
                status.hash = Some(made.hash);
            },
        )
    }

    /// A message suffix that names the backup's etcd snapshot, if it has one.
    fn snapshot(&self) -> String {
        let QuorateBackupStatus { archive, name, .. } = &self.backup.status;
        match (archive, name) {
            (Some(archive), Some(name)) if self.backup.spec.etcd_snapshot => {
                format!("; etcd's tools can restore {archive}/etcd/{name}.db")
            }
            _ => String::new(),
        }
    }

    fn verified(&self, verified: &Verified) -> Option<(Act, String)> {
        let (revision, snapshot) = (self.backup.status.revision, self.snapshot());
        let message = format!(
            "the backup was restored in {:.1} s and matches the cluster's hash at revision {}{snapshot}",
            verified.seconds,
            revision.unwrap_or_default()
        );
        write_status(self.backup, BackupPhase::Complete, BackupReason::Verified.as_str(), message, self.now, |status| {
            status.restore_seconds = Some(verified.seconds.ceil() as i64);
        })
    }

    fn fails(&self, reason: impl Into<&'static str>, message: &str) -> Option<(Act, String)> {
        let failure = Failure::new(reason, message);
        self.stop_job(message).or_else(|| fails(self.backup, &failure, self.now))
    }

    /// Deletes its running Job, which would otherwise outlive the backup.
    fn stop_job(&self, why: &str) -> Option<(Act, String)> {
        let is_running = |job: &ObservedJob| !job.deleting && matches!(job.state, JobState::Running { .. });
        let (name, job) = self.seen.jobs.iter().find(|(_, job)| job.owner_uid == self.backup.uid && is_running(job))?;
        Some((Act::DeleteJob { job: name.clone(), uid: job.uid.clone() }, why.to_owned()))
    }
}

#[cfg(test)]
mod tests;
