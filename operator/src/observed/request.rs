//! The `QuorateOperation`s of a cluster.

use jiff::{SignedDuration, Timestamp};

use crate::crd::id::Id;
use crate::crd::operation::{OperationPhase, Restore};
use crate::crd::standby::Promote;
use crate::tls::Plane;

/// A `QuorateOperation`: a user's request for a one-off operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationRequest {
    pub name: String,
    pub uid: String,
    pub resource_version: String,
    pub created_at: Option<Timestamp>,
    /// Whether it has an owner, with which it is deleted.
    pub is_owned: bool,
    pub task: Task,
    /// How long it is kept after it finishes; `None` keeps it until a user deletes it.
    pub kept: Option<SignedDuration>,
    /// Its status; `None` until the operator has written one.
    pub status: Option<OperationRequestStatus>,
}

/// What a `QuorateOperation` requests. Members are identified by pod name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    MoveLeader { to: Option<String> },
    Restart { member: String },
    Replace { member: String, id: Id },
    Defragment { member: Option<String> },
    Compact { revision: Option<i64> },
    Finalize { version: String },
    Fence { member: String },
    RecoverQuorum { lost: Vec<LostMember> },
    Promote(Promote),
    RotateCa(Plane),
    Restore(Box<Restore>),
    Rejoin,
}

/// A member that an administrator has declared permanently lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostMember {
    pub member: String,
    pub id: Id,
}

/// The progress of a `QuorateOperation`, as stored in its status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationRequestStatus {
    pub phase: OperationPhase,
    pub reason: String,
    pub message: String,
    /// The state at the start: a pod UID, a member id, or a revision.
    pub before: Option<String>,
    pub started_at: Option<Timestamp>,
    pub finished_at: Option<Timestamp>,
}
