//! The observed state of backups: their objects, their Jobs, and the continuous backup pod.

use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;

use crate::crd::backup::{BackupPhase, QuorateBackupSpec, QuorateBackupStatus};
use crate::crd::destination::DestinationSpec;
use crate::crd::schedule::{QuorateBackupScheduleSpec, QuorateBackupScheduleStatus};
use crate::desired::Desired;
use crate::reason::BackupReason;

use super::report::{Failure, Inventory};

/// Why the backups of a cluster could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupListError {
    pub why: Failure,
    /// Whether the failure may be transient. A missing RBAC permission is not.
    pub may_pass: bool,
}

/// A `QuorateBackup`.
#[derive(Clone, Debug, PartialEq)]
pub struct ObservedBackup {
    pub name: String,
    pub uid: String,
    pub resource_version: String,
    pub created_at: Option<Timestamp>,
    pub spec: QuorateBackupSpec,
    pub status: QuorateBackupStatus,
}

impl ObservedBackup {
    /// The name and preconditions for writing this object.
    pub fn key(&self) -> ObjectKey {
        ObjectKey { name: self.name.clone(), uid: self.uid.clone(), resource_version: self.resource_version.clone() }
    }

    /// The backup's destination; `None` if neither it nor the cluster specifies one.
    pub fn destination<'a>(&'a self, desired: &'a Desired) -> Option<&'a DestinationSpec> {
        self.spec.destination.as_ref().or_else(|| Some(&desired.backup.as_ref()?.destination))
    }

    /// Whether the backup belongs to this `QuorateCluster` rather than an earlier one of the same name. The start time
    /// counts because the backup may have waited for the cluster. The creation time counts because the operator's clock
    /// may lag behind the API server's.
    pub fn is_of(&self, desired: &Desired) -> bool {
        let began = [self.created_at, self.status.started_at.as_ref().map(|at| at.0)];
        desired.created_at.is_none_or(|since| began.iter().flatten().any(|at| *at >= since))
    }

    /// Whether the backup is, or was, stored in this destination.
    pub(crate) fn is_stored_in(&self, location: &str) -> bool {
        self.status.name.is_some() && self.status.place.as_deref() == Some(location)
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.status.phase == BackupPhase::Complete
    }

    pub(crate) fn is_missing(&self) -> bool {
        self.status.reason == BackupReason::Missing
    }

    pub(crate) fn finished_at(&self) -> Option<Timestamp> {
        self.status.finished_at.as_ref().map(|at| at.0)
    }
}

/// Name, UID and version of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectKey {
    pub name: String,
    pub uid: String,
    pub resource_version: String,
}

/// A `QuorateBackupSchedule`.
#[derive(Clone, Debug, PartialEq)]
pub struct ObservedSchedule {
    pub name: String,
    pub uid: String,
    pub resource_version: String,
    pub generation: Option<i64>,
    pub spec: QuorateBackupScheduleSpec,
    pub status: QuorateBackupScheduleStatus,
}

/// A Job that the operator created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedJob {
    pub uid: String,
    /// UID of the object that the Job was created for.
    pub owner_uid: String,
    pub deleting: bool,
    /// Hash of the Job's inputs, if it has one.
    pub made_of: String,
    pub state: JobState,
}

/// The state of a Job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobState {
    /// `trouble` says why no pod is running, and is empty while one is.
    Running { trouble: String },
    /// `said` is the container's report, or `None` if the pod is already gone.
    Complete { said: Option<String> },
    /// `said` is as above, and `why` is the reason for which Kubernetes failed the Job.
    Failed { said: Option<String>, why: String },
}

/// The normal lag of continuous backup: changes are batched before they are written.
pub(crate) const NORMAL_LAG: SignedDuration = SignedDuration::from_secs(10);

/// The observed state of continuous backup.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ObservedContinuousBackup {
    /// The address of the pod's status endpoint.
    pub address: Option<String>,
    /// Whether the pod passes its readiness probe, which checks the lag.
    pub is_ready: bool,
    /// The destination that the pod writes to.
    pub destination: Option<String>,
    /// When the pod was last queried.
    pub asked_at: Timestamp,
    /// The pod's response; `None` if it did not respond.
    pub report: Option<FollowReport>,
    /// Why no pod is running, if known.
    pub trouble: Option<Failure>,
    /// Upper bound on the age of the oldest change that is not backed up. The controller tracks it while the pod does
    /// not respond.
    pub behind: SignedDuration,
}

/// The response of the status endpoint of `quoratectl backup follow`.
#[derive(Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct FollowReport {
    /// The newest revision that can be restored; 0 if there is none.
    #[serde(default)]
    pub revision: i64,
    pub behind_revisions: i64,
    /// `None` until it has caught up for the first time.
    pub behind_seconds: Option<i64>,
    /// Why it is not making progress; empty while it is.
    #[serde(default)]
    pub reason: String,
    #[serde(default)]
    pub message: String,
    /// `None` until it has listed the destination, and from earlier releases.
    pub inventory: Option<Inventory>,
}
