//! The progress of an in-place restore.

use serde::{Deserialize, Serialize};

/// An in-place restore. `plan/request/restore` describes the stages.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InPlaceRestore {
    /// UID of the `QuorateOperation`.
    pub request_uid: String,
    /// The spare ordinal whose volume receives the restored data. It had neither a pod nor a PVC.
    pub ordinal: u32,
    pub stage: RestoreStage,
    /// What was restored, or why the restore is aborted.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub outcome: String,
}

/// The stages of an in-place restore, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RestoreStage {
    /// A Job restores the spare volume, while the old cluster runs.
    Staging,
    /// The old pods stop, and the pod of the spare ordinal starts.
    Switching,
    /// The restored member may be accepting writes.
    Adopting,
    /// The record describes the restored cluster, and the old volumes are deleted.
    Cleanup,
    /// The data moves to an ordinal below `spec.replicas`.
    Moving,
    /// The old cluster resumes, and the spare volume is deleted.
    Aborting,
}

impl InPlaceRestore {
    /// Whether the StatefulSet has only the pod of the spare ordinal.
    pub(crate) fn runs_alone(&self) -> bool {
        self.is_replacing_members() || self.stage == RestoreStage::Cleanup
    }

    /// Whether the old members stop or have stopped, and the restored cluster is not recorded yet.
    pub(crate) fn is_replacing_members(&self) -> bool {
        matches!(self.stage, RestoreStage::Switching | RestoreStage::Adopting)
    }
}
