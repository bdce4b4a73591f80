//! The vocabulary of decisions: what `act` can do, and what else a round can end with.

use crate::claim::Claim;
use crate::crd::backup::QuorateBackupSpec;
use crate::desired::{Limits, Timers};
use crate::id::Id;
use crate::observed::{Configuration, ConfiguredMember, MemberState, OrderStatus, PodSeen, Tracked, VolumeMark};
use crate::record::{Disk, Record};
use crate::render::Child;

use super::{Answer, Facts};

/// What one round came to.
#[derive(Clone, Debug)]
pub struct Decision {
    pub facts: Facts,
    /// What this round does; when nothing can be done, what stalls or is waited for.
    pub step: Step,
    /// What each lane says that is not through.
    pub answers: Vec<Answer>,
    /// An operation missed its deadline, or a repair needs an administrator; the step is taken nevertheless.
    pub overdue: Option<Stall>,
}

impl Decision {
    /// What a person has to look at first.
    pub fn stalled(&self) -> Option<&Stall> {
        self.answers.iter().find_map(|answer| answer.step.stalled()).or(self.step.stalled()).or(self.overdue.as_ref())
    }

    /// What other lanes would do, for when the act of this round is refused.
    pub fn beside(&self) -> Vec<(&Action, &str)> {
        let acts = self.answers.iter().filter_map(|answer| match &answer.step {
            Step::Act { action, why } => Some((action, why.as_str())),
            _ => None,
        });
        acts.skip(1).collect()
    }

    /// Whether something outside has to happen, after which there may be more to do.
    pub fn waits(&self) -> bool {
        self.answers.iter().any(|answer| matches!(answer.step, Step::Wait { .. }))
    }
}

/// The outcome of planning.
#[derive(Clone, Debug)]
pub enum Step {
    /// Do this, and then look again at once.
    Act { action: Action, why: String },
    /// Something outside has to happen first.
    Wait { reason: &'static str, message: String },
    /// No step is safe, or a person has to decide; nothing is changed.
    Stall(Stall),
    /// Mutations are switched off by the user.
    Paused,
    /// No pod runs, because the user wants that.
    Hibernated,
    /// All is as it shall be.
    Steady,
    /// The finalizer is gone; there is nothing left to look after.
    Gone,
}

/// Why nothing can be done, with the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stall {
    pub reason: &'static str,
    pub message: String,
}

impl Stall {
    /// Both, where it stands behind another one.
    pub fn said(&self) -> String {
        format!("{}: {}", self.reason, self.message)
    }
}

impl Step {
    pub(crate) fn act(action: Action, why: impl Into<String>) -> Self {
        Self::Act { action, why: why.into() }
    }

    pub(crate) fn wait(reason: &'static str, message: impl Into<String>) -> Self {
        Self::Wait { reason, message: message.into() }
    }

    pub(crate) fn stall(reason: &'static str, message: impl Into<String>) -> Self {
        Self::Stall(Stall { reason, message: message.into() })
    }

    /// Why no step is safe, if none is.
    pub fn stalled(&self) -> Option<&Stall> {
        match self {
            Self::Stall(stall) => Some(stall),
            _ => None,
        }
    }
}

/// One mutation. Every variant carries what makes it harmless when the world moved on since it was planned.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    AddFinalizer,
    RemoveFinalizer,
    /// Renders and applies one child; a StatefulSet only at the version that was observed.
    Apply(Child),
    /// Creates the record; fails when one exists.
    CreateRecord(Box<Record>),
    /// Creates the record of a cluster that exists; fails when there is one.
    RestoreRecord(Box<Record>),
    /// Replaces the record at the version that was observed.
    WriteRecord {
        record: Box<Record>,
        resource_version: String,
        what: &'static str,
    },
    /// Asks the API server whether it takes a StatefulSet made of the newest template of this record, and then replaces the record at the
    /// version that was observed.
    ProposeTemplate {
        record: Box<Record>,
        resource_version: String,
    },
    /// Writes on a volume claim which member lives on it, at the version that was observed.
    MarkVolume {
        claim: Claim,
        ordinal: u32,
        uid: String,
        resource_version: String,
        mark: VolumeMark,
    },
    /// Takes off the label by which a GitOps tool would know it as its own.
    Untrack(Tracked),
    /// Founds the cluster on this ordinal's disk; the server repeats it harmlessly and refuses any other disk.
    Found {
        ordinal: u32,
        disk_id: String,
        cluster_id: Id,
    },
    /// Gives an awaiting member the configuration that it was added to.
    Admit {
        ordinal: u32,
        member_id: Id,
        disk_id: String,
        configuration: Configuration,
    },
    /// Hands retained disks to this owner.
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
    /// Lets a member ask its clients to go to other members, or no longer.
    Drain {
        ordinal: u32,
        draining: bool,
    },
    /// Hands leadership to this member.
    HandOver {
        to: Id,
    },
    /// Keeps the member on this disk from taking part in its cluster, or lets it again. It refuses a generation that is not above the last one.
    Fence {
        ordinal: u32,
        disk_id: String,
        generation: u64,
        fenced: bool,
    },
    /// Makes a fenced member the only one of a new cluster with all its data; it checks what it can know, and repeats it harmlessly.
    Recover {
        ordinal: u32,
        disk: Disk,
        /// The cluster that lost its quorum.
        from: Id,
        incident: String,
        cluster_id: Id,
        /// Whether its disk is a copy, so that it must never take part in that cluster.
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
    /// Disarms the alarm NOSPACE of this member.
    Disarm {
        member: Id,
    },
    /// Lets all members use the features of this level. After that the previous version can take over only after a downgrade.
    RaiseFeatureLevel {
        level: u32,
    },
    /// Says on this very pod whether clients and evictions may count on it.
    SetServing {
        pod: String,
        uid: String,
        serving: bool,
    },
    /// Deletes this very pod at the version that was observed.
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
    /// Asks for another size of this very volume claim at the version that was observed.
    ResizeVolume {
        claim: Claim,
        ordinal: u32,
        uid: String,
        resource_version: String,
        size: String,
    },
    /// Deletes this very volume claim at the version that was observed.
    DeleteVolume {
        claim: Claim,
        ordinal: u32,
        uid: String,
        resource_version: String,
    },
    /// Has the controller of this very StatefulSet try again at once to make the pods that are missing.
    RetryPods {
        uid: String,
        resource_version: String,
    },
    /// Deletes this very StatefulSet and, in the background, its pods.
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
        status: Box<OrderStatus>,
    },
    /// Deletes a finished `QuorateOperation`.
    DeleteOrder {
        name: String,
        uid: String,
        resource_version: String,
    },
    /// Deletes a Secret of a certificate authority.
    DeleteAuthority {
        name: String,
        uid: String,
    },
    /// Creates a `QuorateBackup`; fails when there is one with this name.
    AskBackup {
        name: String,
        spec: Box<QuorateBackupSpec>,
    },
    /// Creates the Job that restores the first member, and the volume claims that it writes to.
    Restore,
    /// Deletes that Job.
    DeleteRestoration {
        name: String,
        uid: String,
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
    /// Replaces the record that was seen by this one; `what` says what is new in it.
    pub(crate) fn write_record(record: impl Into<Box<Record>>, resource_version: &str, what: &'static str) -> Self {
        Self::WriteRecord { record: record.into(), resource_version: resource_version.to_owned(), what }
    }

    /// The deletion of a pod as it was seen.
    pub(crate) fn delete_pod(ordinal: u32, pod: &PodSeen) -> Self {
        Self::DeletePod { ordinal, uid: pod.uid.clone(), resource_version: pod.resource_version.clone() }
    }

    /// The next fence of a member, or the end of its last one.
    pub(crate) fn fence(ordinal: u32, state: &MemberState, fenced: bool) -> Self {
        Self::Fence { ordinal, disk_id: state.disk_id.clone(), generation: state.fence_generation + 1, fenced }
    }

    /// Name for metrics, logs and events. People have these in their dashboards, so they stay: the record was called latch at first.
    pub fn name(&self) -> &'static str {
        match self {
            Self::AddFinalizer => "AddFinalizer",
            Self::RemoveFinalizer => "RemoveFinalizer",
            Self::Apply(_) => "Apply",
            Self::CreateRecord(_) => "CreateLatch",
            Self::RestoreRecord(_) => "RestoreLatch",
            Self::WriteRecord { .. } => "WriteLatch",
            Self::ProposeTemplate { .. } => "ProposeTemplate",
            Self::MarkVolume { .. } => "MarkVolume",
            Self::Untrack(_) => "Untrack",
            Self::Found { .. } => "Found",
            Self::Admit { .. } => "Admit",
            Self::Adopt { .. } => "Adopt",
            Self::SetAside { .. } => "SetAside",
            Self::ChangeMembership { change: MembershipChange::AddLearner(_), .. } => "AddLearner",
            Self::ChangeMembership { change: MembershipChange::Promote(_), .. } => "Promote",
            Self::ChangeMembership { change: MembershipChange::Remove(_), .. } => "RemoveMember",
            Self::Drain { .. } => "Drain",
            Self::HandOver { .. } => "HandOver",
            Self::Fence { .. } => "Fence",
            Self::Recover { .. } => "Recover",
            Self::SetTimers { .. } => "SetTimers",
            Self::SetLimits { .. } => "SetLimits",
            Self::Defragment { .. } => "Defragment",
            Self::Compact { .. } => "Compact",
            Self::Disarm { .. } => "Disarm",
            Self::RaiseFeatureLevel { .. } => "RaiseFeatureLevel",
            Self::SetServing { .. } => "SetServing",
            Self::DeletePod { .. } => "DeletePod",
            Self::ForceDeletePod { .. } => "ForceDeletePod",
            Self::ResizeVolume { .. } => "ResizeVolume",
            Self::DeleteVolume { .. } => "DeleteVolume",
            Self::RetryPods { .. } => "RetryPods",
            Self::DeleteStatefulSet { .. } => "DeleteStatefulSet",
            Self::DeleteRecord { .. } => "DeleteLatch",
            Self::OwnOrder { .. } => "OwnOrder",
            Self::WriteOrderStatus { .. } => "TellOrder",
            Self::DeleteOrder { .. } => "DeleteOrder",
            Self::DeleteAuthority { .. } => "DeleteAuthority",
            Self::AskBackup { .. } => "AskBackup",
            Self::Restore => "Restore",
            Self::DeleteRestoration { .. } => "DeleteRestoration",
        }
    }
}
