//! Backups: what is made when, what came of it, and what is no longer kept. Everything here is pure. `observe/backups` reads the objects,
//! `act/backups` does one act, and `controller/backups` repeats this for each cluster.
//!
//! Nothing here delays the cluster: its rounds only read the result, for the condition BackupHealthy and before updates.

pub mod continuous;
mod due;
mod health;
mod inventory;
mod kept;
mod origin;
mod report;
mod run;
mod schedule;

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use crate::crd::backup::{BackupPhase, QuorateBackupSpec, QuorateBackupStatus};
use crate::crd::destination::DestinationSpec;
use crate::crd::schedule::{QuorateBackupScheduleSpec, QuorateBackupScheduleStatus};
use crate::desired::{Desired, Template, quantity_bytes};
use crate::observed::Observed;
use crate::plan::{Facts, sleeps};
use crate::status::events::NewEvent;

pub use continuous::ContinuousSeen;
pub use health::{Health, health};
pub use inventory::Inventory;
pub(crate) use inventory::missing;
pub use report::{Failure, Restored, failure};
pub use run::refused;

/// What `spec.schedule` of a `QuorateBackup` says if `spec.backup` of the cluster asked for it: at a time, or before something else.
pub const OF_CLUSTER: &str = "spec.backup";
pub const OF_UPDATE: &str = "spec.backup.beforeUpdate";
pub const OF_HIBERNATION: &str = "spec.backup.beforeHibernation";

/// All that is known of the backups of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Backups {
    /// The oldest first.
    pub made: Vec<BackupSeen>,
    pub schedules: Vec<ScheduleSeen>,
    /// By name.
    pub jobs: BTreeMap<String, JobSeen>,
    /// The Deployment that ships every change, as it lives.
    pub continuous: Option<Value>,
}

impl Backups {
    /// The one that has Jobs.
    pub fn under_way(&self) -> Option<&BackupSeen> {
        self.made.iter().find(|backup| matches!(backup.status.phase, BackupPhase::Running | BackupPhase::Verifying))
    }
}

/// Why the backups of a cluster are not known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unread {
    pub why: Failure,
    /// Whether that may pass by itself. A right that is missing does not.
    pub may_pass: bool,
}

/// A `QuorateBackup`.
#[derive(Clone, Debug, PartialEq)]
pub struct BackupSeen {
    pub name: String,
    pub uid: String,
    pub resource_version: String,
    pub created_at: Option<Timestamp>,
    pub spec: QuorateBackupSpec,
    pub status: QuorateBackupStatus,
}

/// A `QuorateBackupSchedule`.
#[derive(Clone, Debug, PartialEq)]
pub struct ScheduleSeen {
    pub name: String,
    pub uid: String,
    pub resource_version: String,
    pub generation: Option<i64>,
    pub spec: QuorateBackupScheduleSpec,
    pub status: QuorateBackupScheduleStatus,
}

/// A Job that the operator made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobSeen {
    pub uid: String,
    /// UID of the object that it was made for.
    pub owner_uid: String,
    pub deleting: bool,
    /// Fingerprint of what it was made of, if it has one.
    pub made_of: String,
    pub state: JobState,
}

/// How far a Job is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobState {
    /// Why no pod of it runs; empty while one does.
    Running { trouble: String },
    /// What its program reported; `None` if its pod is gone already.
    Complete { said: Option<String> },
    /// The same, and why Kubernetes gave it up.
    Failed { said: Option<String>, why: String },
}

/// The cluster, as far as backups need it.
pub struct Cluster<'a> {
    pub desired: &'a Desired,
    /// What runs in the pods of the Jobs.
    pub template: Template,
    /// Ordinals of members that can be read from, the best first; empty without a quorum.
    pub sources: Vec<u32>,
    /// Whether its pods end, or are gone, because it is hibernated.
    pub sleeps: bool,
    /// Size of a volume that holds all data.
    pub room: String,
    /// UIDs of the backups that have disappeared from the destination.
    pub missing: Vec<String>,
}

impl<'a> Cluster<'a> {
    /// As it was seen. The Jobs run what is proven: the spec may ask for an image that cannot be pulled, or that comes after this backup.
    pub fn new(desired: &'a Desired, observed: &Observed) -> Self {
        let facts = Facts::new(desired, observed);
        let mut sources = if observed.configuration.is_some() { facts.healthy.clone() } else { Vec::new() };
        // The leader has enough to do.
        sources.sort_by_key(|ordinal| facts.leads(*ordinal));
        let template = observed.record.record().map_or(&desired.template, |record| &record.template).clone();
        let sizes = observed.volumes.values().map(|volume| &volume.request).chain([&desired.storage.size]);
        let room = sizes.max_by_key(|size| quantity_bytes(size).unwrap_or(0)).cloned().unwrap_or_default();
        Self { desired, template, sources, sleeps: sleeps(desired, observed), room, missing: missing(observed) }
    }
}

/// One write. Each carries what it was planned with.
#[derive(Clone, Debug, PartialEq)]
pub enum Act {
    /// Asks for a backup: creates a `QuorateBackup`.
    Ask { name: String, spec: Box<QuorateBackupSpec> },
    /// Writes the status of a `QuorateBackup`.
    WriteStatus { backup: Key, status: Box<QuorateBackupStatus> },
    /// Runs `quoratectl backup create` in a Job; with `unless_taken` not where only other clusters have some. `archive` is what the cluster's own
    /// backups there are called, if it has some.
    Create { backup: Box<BackupSeen>, destination: Box<DestinationSpec>, unless_taken: bool, archive: Option<String> },
    /// Runs `quoratectl backup verify` in a Job, which restores it to see whether it is good.
    Verify { backup: Box<BackupSeen>, destination: Box<DestinationSpec>, stored: String },
    /// Deletes a Job whose result is lost, or that waits in vain. It is created again when it can be done.
    DeleteJob { job: String, uid: String },
    /// Deletes a `QuorateBackup`.
    DeleteBackup { backup: Key },
    /// Writes the status of a `QuorateBackupSchedule`.
    WriteScheduleStatus { schedule: Key, status: Box<QuorateBackupScheduleStatus> },
    /// Creates or changes the Deployment that ships every change.
    Ship { document: Box<Value> },
    /// Deletes it.
    StopShipping { name: String, uid: String },
}

/// Name, UID and version of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    pub name: String,
    pub uid: String,
    pub resource_version: String,
}

impl Act {
    /// Name for metrics, logs and events. People have these in their dashboards, so they stay.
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

impl BackupSeen {
    /// What a write of it needs.
    pub fn key(&self) -> Key {
        Key { name: self.name.clone(), uid: self.uid.clone(), resource_version: self.resource_version.clone() }
    }

    /// Where it is stored; `None` if neither it nor the cluster says.
    pub fn destination<'a>(&'a self, desired: &'a Desired) -> Option<&'a DestinationSpec> {
        self.spec.destination.as_ref().or_else(|| Some(&desired.backup.as_ref()?.destination))
    }

    /// Whether it is of this very `QuorateCluster`, and not of an earlier one with the same name. It may have waited for this one. Its creation
    /// counts, too, because the clock of the operator may be behind that of the API server.
    pub fn is_of(&self, desired: &Desired) -> bool {
        let began = [self.created_at, self.status.started_at.as_ref().map(|at| at.0)];
        desired.created_at.is_none_or(|since| began.iter().flatten().any(|at| *at >= since))
    }

    /// Whether this place has, or had, what was made.
    fn is_stored_in(&self, place: &str) -> bool {
        self.status.name.is_some() && self.status.place.as_deref() == Some(place)
    }

    fn is_complete(&self) -> bool {
        self.status.phase == BackupPhase::Complete
    }

    fn is_missing(&self) -> bool {
        self.status.reason == inventory::MISSING
    }

    /// Since when nothing more happens to it.
    fn finished_at(&self) -> Option<Timestamp> {
        self.status.finished_at.as_ref().map(|at| at.0)
    }
}

/// The next act for the backups of a cluster, and why. `None` stands for a cluster that does not exist.
pub fn next(cluster: Option<&Cluster<'_>>, seen: &Backups, now: Timestamp) -> Option<(Act, String)> {
    let run = run::next(cluster, seen, now);
    let Some(cluster) = cluster else { return run.or_else(|| schedule::without_cluster(seen, now)) };
    let others = run.or_else(|| schedule::next(cluster, seen, now)).or_else(|| kept::next(seen, now));
    let others = others.or_else(|| origin::retry(cluster.desired, seen)).or_else(|| {
        // A Job that is running may have pruned them, which its report will say.
        let may_prune =
            seen.under_way().is_some_and(|one| one.status.phase == BackupPhase::Running && run::stuck(one).is_empty());
        let lost =
            seen.made.iter().find(|one| !may_prune && one.is_complete() && cluster.missing.contains(&one.uid))?;
        inventory::mark(lost, now)
    });
    // It is the last: if Kubernetes refuses it, that holds up no backup.
    others.or_else(|| continuous::next(cluster, seen))
}

/// What people are told of an act that was done: the kind and the key of the object that it is about, and the event.
pub fn event(
    cluster: Option<&Cluster<'_>>,
    seen: &Backups,
    act: &Act,
    why: &str,
) -> Option<(&'static str, Key, NewEvent)> {
    let event = |warning, reason, subject: &str| NewEvent {
        warning,
        reason,
        subject: subject.to_owned(),
        note: why.to_owned(),
    };
    match act {
        Act::WriteStatus { backup, status } => {
            let before = seen.made.iter().find(|one| one.uid == backup.uid)?;
            let is_new = before.status.phase != status.phase;
            let failed = status.phase == BackupPhase::Failed || status.reason == inventory::MISSING;
            is_new.then(|| ("QuorateBackup", backup.clone(), event(failed, status.phase.as_str(), &status.reason)))
        }
        Act::WriteScheduleStatus { schedule, status } => {
            let before = seen.schedules.iter().find(|one| one.uid == schedule.uid)?;
            let trouble = status.conditions.iter().find(|one| one.status == "False")?;
            let is_new = !before.status.conditions.iter().any(|one| one.message == trouble.message);
            is_new.then(|| ("QuorateBackupSchedule", schedule.clone(), event(true, "NotReady", &trouble.reason)))
        }
        Act::Ship { .. } | Act::StopShipping { .. } => {
            let Desired { name, uid, .. } = cluster?.desired;
            let key = Key { name: name.clone(), uid: uid.clone(), resource_version: String::new() };
            let is_shipped = matches!(act, Act::Ship { .. });
            let reason = if is_shipped { "ContinuousBackup" } else { "ContinuousBackupStopped" };
            Some(("QuorateCluster", key, event(false, reason, "")))
        }
        _ => None,
    }
}

/// Between two looks at a Job: a twentieth of the time since the backup began, between these. Nothing reports that a pod cannot start.
const JOB_MIN: SignedDuration = SignedDuration::from_secs(2);
const JOB_MAX: SignedDuration = SignedDuration::from_secs(30);
/// Between two looks at all others.
const IDLE_MAX: SignedDuration = SignedDuration::from_mins(10);

/// Until when nothing has to be done if nothing changes. A round of the cluster ends the wait for that, and for a quorum of it.
pub fn rests(cluster: Option<&Cluster<'_>>, seen: &Backups, now: Timestamp) -> SignedDuration {
    let next = cluster.and_then(|cluster| schedule::wakes(cluster, seen, now));
    let until = next.map_or(IDLE_MAX, |next| next.duration_since(now));
    let began = seen.under_way().and_then(|backup| backup.status.started_at.as_ref());
    let pause_max = began.map_or(IDLE_MAX, |began| (now.duration_since(began.0) / 20).clamp(JOB_MIN, JOB_MAX));
    until.clamp(SignedDuration::from_secs(1), pause_max)
}

#[cfg(test)]
pub(crate) mod fixture;
#[cfg(test)]
mod tests;
