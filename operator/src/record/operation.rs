//! The one operation under way: what it does, under which id, and until when it shall have got on.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use ulid::Ulid;

use crate::id::Id;

use super::{Disk, FORMAT, FORMAT_WITH_REASONS, FORMAT_WITH_RECOVERY};

/// What is under way; at most one, and it says all that is needed to go on after a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Operation {
    /// Sorts by when it began. `None` in what an operator wrote that knew no ids; it is given one in the next round.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<Ulid>,
    /// Whose pod, volume and member it is about.
    pub ordinal: u32,
    /// When it was written first.
    pub started_at: Timestamp,
    /// Until when it shall have come to its next stage; over it nothing is given up, but a person is told. `None` as with `id`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Timestamp>,
    /// Disks that joining has begun on; 1 for the others, which never begin anew.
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
    /// The member left; its volume is dealt with.
    Retire { disk: Disk, reason: RemovalReason },
    /// The pod of this ordinal is made anew from this edition of the template.
    Update { edition: u32 },
    /// The member of this ordinal becomes the only one of a new cluster, because the quorum of its own is lost for ever. The incident names
    /// the decision: it is the UID of the `QuorateOperation`, or that of the object that adopted copies.
    Recover { disk: Disk, incident: String, cluster_id: Id },
}

/// What status and metrics call an operation.
const SCALE_OUT: &str = "ScaleOut";
const SCALE_IN: &str = "ScaleIn";
const REPLACE: &str = "Replace";
const RECOVER: &str = "Recover";
const UPDATE: &str = "Update";

impl Operation {
    /// The words that status shows, one of which each operation has.
    pub const KINDS: [&str; 5] = [SCALE_OUT, SCALE_IN, REPLACE, RECOVER, UPDATE];

    /// The word that status shows.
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

    /// The disk that it is about, once that is known.
    pub fn disk(&self) -> Option<&Disk> {
        match &self.work {
            Work::Join { disk } => disk.as_ref(),
            Work::Remove { disk, .. } | Work::Retire { disk, .. } | Work::Recover { disk, .. } => Some(disk),
            Work::Update { .. } => None,
        }
    }

    /// The format that a record needs at least to hold it, so that operators leave it alone that cannot read it.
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

    /// Whether this disk is about to be of another cluster, or still is, because of a recovery.
    pub(super) fn recovers(&self, disk_id: &str) -> bool {
        self.kind() == RECOVER && self.disk().is_some_and(|disk| disk.disk_id == disk_id)
    }

    /// Whether the other one is this one, maybe at another stage.
    pub fn is(&self, other: &Operation) -> bool {
        let began = |one: &Operation| (one.ordinal, one.started_at);
        self.id == other.id || (self.id.is_none() && began(self) == began(other))
    }
}

/// Why a member leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RemovalReason {
    /// The spec asks for fewer members.
    ScaleIn,
    /// Its disk is gone or is another one.
    DiskLost,
    /// It raised the alarm CORRUPT.
    Corrupt,
    /// Its replacement was requested: by a `QuorateOperation`, by deleting its PVC, or to spread the members after a scale-in.
    Asked,
    /// The node that its volume is bound to was deleted.
    NodeLost,
    /// Its cluster lost the quorum, and another member went on without it.
    Recovered,
}
