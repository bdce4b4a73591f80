//! Plans backups: scheduling, results and retention. Everything here is pure. `observe/backups` reads the objects,
//! `act/backups` performs one action, and `controller/backups` repeats this for each cluster.
//!
//! Backups do not delay the cluster's reconciles, which only read the result for the BackupHealthy condition and before
//! updates.

pub mod continuous;
mod due;
mod health;
mod inventory;
mod origin;
mod retention;
mod run;
mod schedule;
mod status;

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use crate::crd::backup::{BackupPhase, QuorateBackupSpec, QuorateBackupStatus};
use crate::crd::destination::DestinationSpec;
use crate::crd::schedule::QuorateBackupScheduleStatus;
use crate::desired::{Desired, Template, quantity_bytes};
use crate::observed::{ObjectKey, Observed, ObservedBackup, ObservedJob, ObservedSchedule};
use crate::plan::{Facts, has_stopped_old_cluster, is_hibernating};
use crate::reason::{BackupReason, EventReason, NewEvent};

pub use crate::compat::in_backup::*;
pub use health::{Health, health};
pub(crate) use inventory::missing;
pub use run::rejected;

/// The observed backup objects of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Backups {
    /// The oldest first.
    pub made: Vec<ObservedBackup>,
    pub schedules: Vec<ObservedSchedule>,
    /// By name.
    pub jobs: BTreeMap<String, ObservedJob>,
    /// The live continuous backup Deployment.
    pub continuous: Option<Value>,
    /// The locations in `spec.backup` of other clusters. A hibernated one writes nothing, but still owns its destination.
    pub other_destinations: Vec<String>,
}

impl Backups {
    /// The backup that is running or being verified.
    pub fn under_way(&self) -> Option<&ObservedBackup> {
        self.made.iter().find(|backup| matches!(backup.status.phase, BackupPhase::Running | BackupPhase::Verifying))
    }
}

/// The parts of a cluster's state that backups depend on.
pub struct Cluster<'a> {
    pub desired: &'a Desired,
    /// The template that the Jobs' pods are derived from.
    pub template: Template,
    /// Ordinals of the members to read from, in order of preference. Empty without a quorum.
    pub sources: Vec<u32>,
    /// Whether the pods are terminating or gone because of hibernation or an in-place restore.
    pub sleeps: bool,
    /// Size of a volume that holds all data.
    pub room: String,
    /// UIDs of the backups that have disappeared from the destination.
    pub missing: Vec<String>,
}

impl<'a> Cluster<'a> {
    /// Builds it from an observation. Jobs use the last known good template: the spec may name an image that cannot be
    /// pulled, or an update that waits for this backup.
    pub fn new(desired: &'a Desired, observed: &Observed) -> Self {
        let facts = Facts::new(desired, observed);
        let mut sources = if observed.configuration.is_some() { facts.healthy.clone() } else { Vec::new() };
        // Prefer followers, to keep load off the leader.
        sources.sort_by_key(|ordinal| facts.leads(*ordinal));
        let template = observed.record.record().map_or(&desired.template, |record| &record.template).clone();
        let sizes = observed.volumes.values().map(|volume| &volume.request).chain([&desired.storage.size]);
        let volume_size = sizes.max_by_key(|size| quantity_bytes(size).unwrap_or(0)).cloned().unwrap_or_default();
        Self {
            desired,
            template,
            sources,
            sleeps: is_stopped(desired, observed),
            room: volume_size,
            missing: missing(observed),
        }
    }

    /// The future time until which the continuous backup pod from before an in-place restore may still write. A backup would take it for a
    /// live owner of the destination, and fail.
    fn held_until(&self, now: Timestamp) -> Option<Timestamp> {
        let desired = self.desired;
        let is_continuous = desired.backup.as_ref().is_some_and(|backup| backup.continuous);
        let restored = desired.created_at.filter(|_| desired.is_restored_in_place && is_continuous)?;
        Some(restored + POD_EXIT_MAX).filter(|until| now < *until)
    }
}

/// A deleted pod's grace period, and some time for the garbage collector.
const POD_EXIT_MAX: SignedDuration = SignedDuration::from_secs(35);

/// Whether the members are stopped on purpose.
pub(crate) fn is_stopped(desired: &Desired, observed: &Observed) -> bool {
    is_hibernating(desired, observed) || has_stopped_old_cluster(observed)
}

/// One write, with the preconditions that it was planned on.
#[derive(Clone, Debug, PartialEq)]
pub enum Act {
    /// Creates a `QuorateBackup`.
    Ask { name: String, spec: Box<QuorateBackupSpec> },
    /// Writes the status of a `QuorateBackup`.
    WriteStatus { backup: ObjectKey, status: Box<QuorateBackupStatus> },
    /// Runs `quoratectl backup create` in a Job. With `unless_taken`, it fails if the destination holds only other
    /// clusters' backups. `archive` is the name under which this cluster's backups are stored there, if it has any.
    Create {
        backup: Box<ObservedBackup>,
        destination: Box<DestinationSpec>,
        unless_taken: bool,
        archive: Option<String>,
    },
    /// Runs `quoratectl backup verify` in a Job, which checks the backup by restoring it.
    Verify { backup: Box<ObservedBackup>, destination: Box<DestinationSpec>, stored: String },
    /// Deletes a Job whose result is lost or that cannot make progress. It is recreated when it can run.
    DeleteJob { job: String, uid: String },
    /// Deletes a `QuorateBackup`.
    DeleteBackup { backup: ObjectKey },
    /// Writes the status of a `QuorateBackupSchedule`.
    WriteScheduleStatus { schedule: ObjectKey, status: Box<QuorateBackupScheduleStatus> },
    /// Creates or updates the continuous backup Deployment.
    Ship { document: Box<Value> },
    /// Deletes the continuous backup Deployment.
    StopShipping { name: String, uid: String },
}

impl Act {
    /// The name used in metrics, logs and events. Dashboards depend on these names, so they must not change.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Ask { .. } => "AskBackup",
            Self::WriteStatus { .. } => "TellBackup",
            Self::Create { .. } => "CreateBackup",
            Self::Verify { .. } => "VerifyBackup",
            Self::DeleteJob { .. } => "RepeatBackupJob",
            Self::DeleteBackup { .. } => "ForgetBackup",
            Self::WriteScheduleStatus { .. } => "TellBackupSchedule",
            Self::Ship { .. } => "ShipChanges",
            Self::StopShipping { .. } => "StopShipping",
        }
    }
}

/// The next action for a cluster's backups, with its reason. `cluster` is `None` if the cluster does not exist.
pub fn next(cluster: Option<&Cluster<'_>>, seen: &Backups, now: Timestamp) -> Option<(Act, String)> {
    let run = run::next(cluster, seen, now);
    let Some(cluster) = cluster else { return run.or_else(|| schedule::without_cluster(seen, now)) };
    let others = run.or_else(|| schedule::next(cluster, seen, now)).or_else(|| retention::next(seen, now));
    let others = others.or_else(|| origin::retry(cluster.desired, seen)).or_else(|| {
        // A Job that is running may have pruned them, which its report will say.
        let may_prune =
            seen.under_way().is_some_and(|one| one.status.phase == BackupPhase::Running && run::stuck(one).is_empty());
        let lost =
            seen.made.iter().find(|one| !may_prune && one.is_complete() && cluster.missing.contains(&one.uid))?;
        inventory::mark(lost, now)
    });
    // Last, so that a rejected Deployment does not block any backup.
    others.or_else(|| continuous::next(cluster, seen))
}

/// The event for a completed action, with the kind and key of the object that it is about.
pub fn event(
    cluster: Option<&Cluster<'_>>,
    seen: &Backups,
    act: &Act,
    why: &str,
) -> Option<(&'static str, ObjectKey, NewEvent)> {
    let event = |warning, reason: EventReason, subject: &str| NewEvent {
        warning,
        reason: reason.as_str(),
        subject: subject.to_owned(),
        note: why.to_owned(),
    };
    match act {
        Act::WriteStatus { backup, status } => {
            let before = seen.made.iter().find(|one| one.uid == backup.uid)?;
            let is_new = before.status.phase != status.phase;
            let failed = status.phase == BackupPhase::Failed || status.reason == BackupReason::Missing;
            is_new.then(|| ("QuorateBackup", backup.clone(), event(failed, phase_event(status.phase), &status.reason)))
        }
        Act::WriteScheduleStatus { schedule, status } => {
            let before = seen.schedules.iter().find(|one| one.uid == schedule.uid)?;
            let problem = status.conditions.iter().find(|one| one.status == "False")?;
            let is_new = !before.status.conditions.iter().any(|one| one.message == problem.message);
            is_new.then(|| {
                ("QuorateBackupSchedule", schedule.clone(), event(true, EventReason::NotReady, &problem.reason))
            })
        }
        Act::Ship { .. } | Act::StopShipping { .. } => {
            let Desired { name, uid, .. } = cluster?.desired;
            let key = ObjectKey { name: name.clone(), uid: uid.clone(), resource_version: String::new() };
            let is_shipped = matches!(act, Act::Ship { .. });
            let reason = if is_shipped { EventReason::ContinuousBackup } else { EventReason::ContinuousBackupStopped };
            Some(("QuorateCluster", key, event(false, reason, "")))
        }
        _ => None,
    }
}

fn phase_event(phase: BackupPhase) -> EventReason {
    match phase {
        BackupPhase::Waiting => EventReason::Waiting,
        BackupPhase::Running => EventReason::Running,
        BackupPhase::Verifying => EventReason::Verifying,
        BackupPhase::Complete => EventReason::Complete,
        BackupPhase::Failed => EventReason::Failed,
        BackupPhase::Deleted => EventReason::Deleted,
    }
}

/// Bounds on the polling interval for a Job, which is a twentieth of the backup's age. No watch reports that a pod
/// cannot start.
const JOB_MIN: SignedDuration = SignedDuration::from_secs(2);
const JOB_MAX: SignedDuration = SignedDuration::from_secs(30);
/// The polling interval while no backup is running.
const IDLE_MAX: SignedDuration = SignedDuration::from_mins(10);

/// How long to sleep if nothing changes. A reconcile of the cluster ends a wait for the cluster or for its quorum.
pub fn idle_time(cluster: Option<&Cluster<'_>>, seen: &Backups, now: Timestamp) -> SignedDuration {
    let next = cluster
        .and_then(|cluster| [schedule::wakes(cluster, seen, now), cluster.held_until(now)].into_iter().flatten().min());
    let until = next.map_or(IDLE_MAX, |next| next.duration_since(now));
    let began = seen.under_way().and_then(|backup| backup.status.started_at.as_ref());
    let pause_max = began.map_or(IDLE_MAX, |began| (now.duration_since(began.0) / 20).clamp(JOB_MIN, JOB_MAX));
    until.clamp(SignedDuration::from_secs(1), pause_max)
}

#[cfg(test)]
pub(crate) mod fixture;
#[cfg(test)]
mod tests;
