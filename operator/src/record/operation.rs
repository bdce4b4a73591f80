//! The current operation on a member: its work, its id and its deadline.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use ulid::Ulid;

use crate::crd::id::Id;

use super::{Disk, FORMAT, FORMAT_WITH_REASONS, FORMAT_WITH_RECOVERY};

/// An operation on a member. At most one runs at a time, and it holds everything needed to resume after a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Operation {
    /// Sorts by start time. `None` if an earlier operator version wrote the operation; the next reconcile assigns an
    /// id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<Ulid>,
    /// The ordinal of the affected pod, volume and member.
    pub ordinal: u32,
    /// When the operation was first recorded.
    pub started_at: Timestamp,
    /// When it must reach its next stage. A missed deadline is reported, but aborts nothing. `None` as with `id`, or
    /// while suspended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Timestamp>,
    /// Number of disks that a join has tried; always 1 for other operations.
    #[serde(default = "first_attempt")]
    pub attempt: u32,
    #[serde(flatten)]
    pub work: Work,
}

fn first_attempt() -> u32 {
    1
}

/// What an operation does, and how far it got.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "type", rename_all_fields = "camelCase")]
pub enum Work {
    /// A pod of this ordinal becomes a learner and then a voter.
    Join { disk: Option<Disk> },
    /// The member of this ordinal leaves the configuration.
    Remove { disk: Disk, reason: RemovalReason },
    /// The member was removed, and its volume is deleted or retained.
    Retire { disk: Disk, reason: RemovalReason },
    /// The pod of this ordinal is recreated from this template revision.
    Update { edition: u32 },
    /// The member of this ordinal becomes the only member of a new cluster, after a permanent quorum loss. `incident`
    /// identifies the recovery: it is the UID of the `QuorateOperation`, or of the `QuorateCluster` that adopted volume
    /// copies.
    Recover { disk: Disk, incident: String, cluster_id: Id },
}

/// The names of operations in the status and in metrics.
const SCALE_OUT: &str = "ScaleOut";
const SCALE_IN: &str = "ScaleIn";
const REPLACE: &str = "Replace";
const RECOVER: &str = "Recover";
const UPDATE: &str = "Update";

impl Operation {
    /// All values of `kind`.
    pub const KINDS: [&str; 5] = [SCALE_OUT, SCALE_IN, REPLACE, RECOVER, UPDATE];

    /// The operation's name in the status.
    pub fn kind(&self) -> &'static str {
        match &self.work {
            Work::Join { .. } => SCALE_OUT,
            Work::Remove { reason, .. } | Work::Retire { reason, .. } => match reason {
                RemovalReason::ScaleIn => SCALE_IN,
                RemovalReason::DiskLost | RemovalReason::Corrupt | RemovalReason::Asked | RemovalReason::NodeLost => {
                    REPLACE
                }
                RemovalReason::Recovered => RECOVER,
            },
            Work::Recover { .. } => RECOVER,
            Work::Update { .. } => UPDATE,
        }
    }

    /// The affected disk, once it is known.
    pub fn disk(&self) -> Option<&Disk> {
        match &self.work {
            Work::Join { disk } => disk.as_ref(),
            Work::Remove { disk, .. } | Work::Retire { disk, .. } | Work::Recover { disk, .. } => Some(disk),
            Work::Update { .. } => None,
        }
    }

    /// The minimum record format for this operation, so that operator versions that cannot read it leave the record
    /// alone.
    pub(super) fn format(&self) -> u32 {
        match &self.work {
            Work::Recover { .. } => FORMAT_WITH_RECOVERY,
            Work::Remove { reason, .. } | Work::Retire { reason, .. } => match reason {
                RemovalReason::ScaleIn | RemovalReason::DiskLost | RemovalReason::Corrupt => FORMAT,
                RemovalReason::Asked | RemovalReason::NodeLost => FORMAT_WITH_REASONS,
                RemovalReason::Recovered => FORMAT_WITH_RECOVERY,
            },
            Work::Join { .. } | Work::Update { .. } => FORMAT,
        }
    }

    /// Whether a recovery is about to give this disk another cluster id, or has left it with the old one.
    pub(super) fn recovers(&self, disk_id: &str) -> bool {
        self.kind() == RECOVER && self.disk().is_some_and(|disk| disk.disk_id == disk_id)
    }

    /// Whether `other` is the same operation, possibly at another stage.
    pub fn is(&self, other: &Operation) -> bool {
        let began = |one: &Operation| (one.ordinal, one.started_at);
        self.id == other.id || (self.id.is_none() && began(self) == began(other))
    }
}

/// Why a member is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RemovalReason {
    /// The spec requests fewer members.
    ScaleIn,
    /// Its disk is lost or was replaced.
    DiskLost,
    /// It raised a CORRUPT alarm.
    Corrupt,
    /// Its replacement was requested: by a `QuorateOperation`, by deleting its PVC, or to spread the members after a scale-in.
    Asked,
    /// The node that its volume is bound to was deleted.
    NodeLost,
    /// Its cluster lost the quorum, and was recovered from another member.
    Recovered,
}
