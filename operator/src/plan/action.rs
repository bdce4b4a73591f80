//! The planner's output: the actions that `act` can perform, and the other outcomes of a reconcile.

use crate::crd::backup::QuorateBackupSpec;
use crate::crd::id::Id;
use crate::crd::operation::Restore;
use crate::crd::raft::Timers;
use crate::desired::Limits;
use crate::desired::claim::Claim;
use crate::observed::{
    Child, Configuration, ConfiguredMember, MemberState, ObservedPod, OperationRequestStatus, Tracked,
    VolumeAnnotations,
};
use crate::reason::{ActionReason, StallReason, WaitReason};
use crate::record::{Disk, Record};
use crate::tls::Plane;

use super::{Facts, LaneStep};

/// The result of planning one reconcile.
#[derive(Clone, Debug)]
pub struct Decision {
    pub facts: Facts,
    /// The action of this reconcile or, if there is none, the stall or wait.
    pub step: Step,
    /// The step of each lane that has unfinished work.
    pub answers: Vec<LaneStep>,
    /// An operation missed its deadline, or a repair needs an administrator; the step is taken nevertheless.
    pub overdue: Option<Stall>,
}

impl Decision {
    /// The stall that an administrator should look at first.
    pub fn stalled(&self) -> Option<&Stall> {
        self.answers
            .iter()
            .find_map(|lane_step| lane_step.step.stalled())
            .or(self.step.stalled())
            .or(self.overdue.as_ref())
    }

    /// The actions of the other lanes, as fallbacks if this reconcile's action is rejected.
    pub fn beside(&self) -> Vec<(&Action, &str)> {
        let acts = self.answers.iter().filter_map(|lane_step| match &lane_step.step {
            Step::Act { action, why } => Some((action, why.as_str())),
            _ => None,
        });
        acts.skip(1).collect()
    }

    /// Whether a lane waits for an external event, after which there may be more to do.
    pub fn waits(&self) -> bool {
        self.answers.iter().any(|lane_step| matches!(lane_step.step, Step::Wait { .. }))
    }
}

/// The outcome of planning.
#[derive(Clone, Debug)]
pub enum Step {
    /// Perform the action, then reconcile again immediately.
    Act { action: Action, why: String },
    /// An external event must happen first.
    Wait { reason: &'static str, message: String },
    /// No step is safe, or an administrator must decide. Nothing is changed.
    Stall(Stall),
    /// The user has paused all mutations.
    Paused,
    /// The user has hibernated the cluster, so no pod runs.
    Hibernated,
    /// The cluster matches the spec.
    Steady,
    /// The finalizer is removed, so there is nothing left to manage.
    Gone,
}

/// Why nothing can be done, with the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stall {
    pub reason: &'static str,
    pub message: String,
}

impl Stall {
    pub(crate) fn new(reason: StallReason, message: impl Into<String>) -> Self {
        Self { reason: reason.as_str(), message: message.into() }
    }

    /// Reason and message as one text, for appending to another stall.
    pub fn summary(&self) -> String {
        format!("{}: {}", self.reason, self.message)
    }
}

impl Step {
    pub(crate) fn act(action: Action, why: impl Into<String>) -> Self {
        Self::Act { action, why: why.into() }
    }

    pub(crate) fn wait(reason: WaitReason, message: impl Into<String>) -> Self {
        Self::Wait { reason: reason.as_str(), message: message.into() }
    }

    pub(crate) fn stall(reason: StallReason, message: impl Into<String>) -> Self {
        Self::Stall(Stall::new(reason, message))
    }

    /// Why no step is safe, if none is.
    pub fn stalled(&self) -> Option<&Stall> {
        match self {
            Self::Stall(stall) => Some(stall),
            _ => None,
        }
    }
}

/// One mutation. Every variant carries the preconditions that make it harmless if the state has changed since planning.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    AddFinalizer,
    RemoveFinalizer,
    /// Renders and applies one child; a StatefulSet only at the version that was observed.
    Apply(Child),
    /// Creates the record; fails when one exists.
    CreateRecord(Box<Record>),
    /// Recreates the record of an existing cluster; fails when one exists.
    RestoreRecord(Box<Record>),
    /// Replaces the record at the version that was observed.
    WriteRecord {
        record: Box<Record>,
        resource_version: String,
        what: &'static str,
    },
    /// Checks that the API server accepts a StatefulSet with this record's newest template, then replaces the record at
    /// the observed version.
    ProposeTemplate {
        record: Box<Record>,
        resource_version: String,
    },
    /// Annotates a PVC with its member, at the observed version.
    MarkVolume {
        claim: Claim,
        ordinal: u32,
        uid: String,
        resource_version: String,
        mark: VolumeAnnotations,
    },
    /// Removes the GitOps tracking label.
    Untrack(Tracked),
    /// Bootstraps the cluster on this ordinal's disk. The server treats a repeat as a no-op and rejects any other disk.
    Found {
        ordinal: u32,
        disk_id: String,
        cluster_id: Id,
    },
    /// Sends a waiting member the configuration that it was added to.
    Admit {
        ordinal: u32,
        member_id: Id,
        disk_id: String,
        configuration: Configuration,
    },
    /// Transfers a retained disk to this owner.
    Adopt {
        ordinal: u32,
        cluster_id: Id,
    },
    /// Makes the disk of a removed member usable again by renaming its directory.
    SetAside {
        ordinal: u32,
        /// UID of the object that the disk belongs to, which may be an earlier one whose disks were adopted.
        owner_uid: String,
    },
    /// Changes the configuration if it is still the one that was observed.
    ChangeMembership {
        expected_index: u64,
        change: MembershipChange,
    },
    /// Starts or stops draining a member's clients.
    Drain {
        ordinal: u32,
        draining: bool,
    },
    /// Transfers leadership to this member.
    HandOver {
        to: Id,
    },
    /// Fences or unfences the member on this disk. A fenced member takes no part in its cluster. It rejects a
    /// generation that is not above the last one.
    Fence {
        ordinal: u32,
        disk_id: String,
        generation: u64,
        fenced: bool,
    },
    /// Makes a fenced member the only member of a new cluster, with all its data. The member checks the preconditions
    /// that it can. Idempotent.
    Recover {
        ordinal: u32,
        disk: Disk,
        /// The cluster that lost its quorum.
        from: Id,
        incident: String,
        cluster_id: Id,
        /// Whether its disk is a copy, which must never take part in the old cluster.
        is_copy: bool,
    },
    SetTimers {
        ordinal: u32,
        generation: u64,
        timers: Timers,
    },
    SetLimits {
        ordinal: u32,
        generation: u64,
        limits: Limits,
    },
    /// Starts a defragmentation of this member; has no effect while one is running.
    Defragment {
        ordinal: u32,
    },
    /// Compacts the history before this revision.
    Compact {
        revision: i64,
    },
    /// Starts this attempt to promote a standby; has no effect if it was already started.
    PromoteStandby {
        attempt: u32,
        options: crate::crd::standby::Promote,
    },
    /// Disarms the alarm NOSPACE of this member.
    Disarm {
        member: Id,
    },
    /// Lets all members use the features of this level. After that the previous version can take over only after a downgrade.
    RaiseFeatureLevel {
        level: u32,
    },
    /// Sets the pod's serving label, which the client Service and the disruption budget select.
    SetServing {
        pod: String,
        uid: String,
        serving: bool,
    },
    /// Deletes the pod with this UID, at the observed version.
    DeletePod {
        ordinal: u32,
        uid: String,
        resource_version: String,
    },
    /// Deletes a terminating pod without waiting for its kubelet. Its process may still run, so it must not be a member.
    ForceDeletePod {
        ordinal: u32,
        uid: String,
    },
    /// Requests a new size for the PVC with this UID, at the observed version.
    ResizeVolume {
        claim: Claim,
        ordinal: u32,
        uid: String,
        resource_version: String,
        size: String,
    },
    /// Deletes the PVC with this UID, at the observed version.
    DeleteVolume {
        claim: Claim,
        ordinal: u32,
        uid: String,
        resource_version: String,
    },
    /// Prompts the StatefulSet controller to retry creating the missing pods immediately.
    RetryPods {
        uid: String,
        resource_version: String,
    },
    /// Deletes the StatefulSet with this UID and, in the background, its pods.
    DeleteStatefulSet {
        uid: String,
    },
    /// Deletes the record at the version that was observed.
    DeleteRecord {
        resource_version: String,
    },
    /// Makes the cluster the owner of a `QuorateOperation`.
    OwnOrder {
        name: String,
        uid: String,
        resource_version: String,
    },
    /// Writes the status of a `QuorateOperation`.
    WriteOrderStatus {
        name: String,
        uid: String,
        resource_version: String,
        status: Box<OperationRequestStatus>,
    },
    /// Deletes a finished `QuorateOperation`.
    DeleteOrder {
        name: String,
        uid: String,
        resource_version: String,
    },
    /// Deletes a CA Secret.
    DeleteAuthority {
        name: String,
        uid: String,
    },
    /// Creates a `QuorateBackup`; fails when there is one with this name.
    AskBackup {
        name: String,
        spec: Box<QuorateBackupSpec>,
    },
    /// Creates the Job that restores the first member, and the PVCs that it writes to.
    Restore,
    /// Creates the Job of an in-place restore, and the PVCs of the spare ordinal.
    RestoreInPlace {
        ordinal: u32,
        request_uid: String,
        restore: Box<Restore>,
        /// The highest revision that a member reports, which the restored cluster must exceed.
        seen_revision: i64,
    },
    /// Enables or disables authentication.
    SetAuth {
        enabled: bool,
    },
    /// Overrides a member's log level; an empty one removes the override.
    SetLogLevel {
        ordinal: u32,
        generation: u64,
        level: &'static str,
    },
    /// Overrides a member's `--leader-preference` until it restarts.
    SetLeaderPreference {
        ordinal: u32,
        preference: &'static str,
    },
    /// Replaces a CA at the observed version, and notes the request in it.
    RotateCa {
        plane: Plane,
        request_uid: String,
        resource_version: String,
    },
    /// Deletes the StatefulSet with this UID, and leaves its pods running.
    OrphanStatefulSet {
        uid: String,
    },
    /// Replaces the labels and annotations that a PVC has from an earlier spec, at the observed version.
    LabelVolume {
        claim: Claim,
        ordinal: u32,
        uid: String,
        resource_version: String,
        before: Option<String>,
    },
    /// Deletes the restore Job.
    DeleteRestoration {
        name: String,
        uid: String,
    },
    /// Starts a rejoin; has no effect if it was already started.
    Rejoin(quorate_api::admin::StartRejoinRequest),
    /// Makes this restored cluster a primary although it has a source.
    PromoteRestored {
        cluster_id: Id,
    },
}

/// A change of the configuration, of one member at a time.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum MembershipChange {
    AddLearner(ConfiguredMember),
    Promote(Id),
    Remove(Id),
}

impl Action {
    /// Replaces the observed record. `what` describes the change.
    pub(crate) fn write_record(record: impl Into<Box<Record>>, resource_version: &str, what: &'static str) -> Self {
        Self::WriteRecord { record: record.into(), resource_version: resource_version.to_owned(), what }
    }

    /// Deletes a pod at the observed version.
    pub(crate) fn delete_pod(ordinal: u32, pod: &ObservedPod) -> Self {
        Self::DeletePod { ordinal, uid: pod.uid.clone(), resource_version: pod.resource_version.clone() }
    }

    /// Fences or unfences a member, with the next generation.
    pub(crate) fn fence(ordinal: u32, state: &MemberState, fenced: bool) -> Self {
        Self::Fence { ordinal, disk_id: state.disk_id.clone(), generation: state.fence_generation + 1, fenced }
    }

    /// Name for metrics, logs and events. Dashboards depend on these names, so they must not change. "Latch" is the
    /// record's former name.
    pub fn name(&self) -> &'static str {
        self.reason().as_str()
    }

    fn reason(&self) -> ActionReason {
        match self {
            Self::AddFinalizer => ActionReason::AddFinalizer,
            Self::RemoveFinalizer => ActionReason::RemoveFinalizer,
            Self::Apply(_) => ActionReason::Apply,
            Self::CreateRecord(_) => ActionReason::CreateLatch,
            Self::RestoreRecord(_) => ActionReason::RestoreLatch,
            Self::WriteRecord { .. } => ActionReason::WriteLatch,
            Self::ProposeTemplate { .. } => ActionReason::ProposeTemplate,
            Self::MarkVolume { .. } => ActionReason::MarkVolume,
            Self::Untrack(_) => ActionReason::Untrack,
            Self::Found { .. } => ActionReason::Found,
            Self::Admit { .. } => ActionReason::Admit,
            Self::Adopt { .. } => ActionReason::Adopt,
            Self::SetAside { .. } => ActionReason::SetAside,
            Self::ChangeMembership { change: MembershipChange::AddLearner(_), .. } => ActionReason::AddLearner,
            Self::ChangeMembership { change: MembershipChange::Promote(_), .. } => ActionReason::Promote,
            Self::ChangeMembership { change: MembershipChange::Remove(_), .. } => ActionReason::RemoveMember,
            Self::Drain { .. } => ActionReason::Drain,
            Self::HandOver { .. } => ActionReason::HandOver,
            Self::Fence { .. } => ActionReason::Fence,
            Self::Recover { .. } => ActionReason::Recover,
            Self::SetTimers { .. } => ActionReason::SetTimers,
            Self::SetLimits { .. } => ActionReason::SetLimits,
            Self::Defragment { .. } => ActionReason::Defragment,
            Self::Compact { .. } => ActionReason::Compact,
            Self::Rejoin(_) => ActionReason::Rejoin,
            Self::PromoteStandby { .. } | Self::PromoteRestored { .. } => ActionReason::PromoteStandby,
            Self::Disarm { .. } => ActionReason::Disarm,
            Self::RaiseFeatureLevel { .. } => ActionReason::RaiseFeatureLevel,
            Self::SetServing { .. } => ActionReason::SetServing,
            Self::DeletePod { .. } => ActionReason::DeletePod,
            Self::ForceDeletePod { .. } => ActionReason::ForceDeletePod,
            Self::ResizeVolume { .. } => ActionReason::ResizeVolume,
            Self::DeleteVolume { .. } => ActionReason::DeleteVolume,
            Self::RetryPods { .. } => ActionReason::RetryPods,
            Self::DeleteStatefulSet { .. } => ActionReason::DeleteStatefulSet,
            Self::DeleteRecord { .. } => ActionReason::DeleteLatch,
            Self::OwnOrder { .. } => ActionReason::OwnOrder,
            Self::WriteOrderStatus { .. } => ActionReason::TellOrder,
            Self::DeleteOrder { .. } => ActionReason::DeleteOrder,
            Self::DeleteAuthority { .. } => ActionReason::DeleteAuthority,
            Self::AskBackup { .. } => ActionReason::AskBackup,
            Self::Restore | Self::RestoreInPlace { .. } => ActionReason::Restore,
            Self::SetAuth { .. } => ActionReason::SetAuth,
            Self::SetLeaderPreference { .. } => ActionReason::SetLeaderPreference,
            Self::SetLogLevel { .. } => ActionReason::SetLogLevel,
            Self::RotateCa { .. } => ActionReason::RotateCa,
            Self::OrphanStatefulSet { .. } => ActionReason::OrphanStatefulSet,
            Self::LabelVolume { .. } => ActionReason::LabelVolume,
            Self::DeleteRestoration { .. } => ActionReason::DeleteRestoration,
        }
    }
}
