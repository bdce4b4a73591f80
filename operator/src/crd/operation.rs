//! `QuorateOperation`: a one-off action on a cluster.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::bootstrap::{BackupSourceSpec, BootstrapSpec, SnapshotSourceSpec};
use super::cel::rules;
use super::standby::{Promote, Rejoin};

/// The target cluster, and exactly one action. Immutable.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "QuorateOperation",
    namespaced,
    cel,
    doc = "A one-off action on a QuorateCluster. The operator rejects an action that would lose the quorum.",
    derive = "PartialEq",
    shortname = "qop",
    category = "quorate",
    status = "QuorateOperationStatus",
    selectable = ".spec.cluster",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("[has(self.spec.moveLeader), has(self.spec.restart), has(self.spec.replaceMember), has(self.spec.defragment), has(self.spec.compact), has(self.spec.finalizeUpgrade), has(self.spec.fence), has(self.spec.recoverQuorum), has(self.spec.promote), has(self.spec.rejoin), has(self.spec.rotateCA), has(self.spec.restore)].exists_one(one, one)")
        .message("spec must set exactly one of moveLeader, restart, replaceMember, defragment, compact, finalizeUpgrade, fence, recoverQuorum, promote, rejoin, rotateCA and restore"),
    validation = Rule::new("self.spec == oldSelf.spec")
        .message("spec cannot be changed after creation: create another QuorateOperation")
)]
#[serde(rename_all = "camelCase")]
pub struct QuorateOperationSpec {
    /// Name of the QuorateCluster, in the same namespace.
    #[schemars(length(min = 1, max = 40))]
    pub cluster: String,

    /// Transfers leadership to another member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub move_leader: Option<MoveLeader>,

    /// Restarts a member: drains its clients, transfers leadership, and replaces its pod. The volumes are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<OneMember>,

    /// Removes a member, deletes its volumes, and adds a new member that receives the data from the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replace_member: Option<KnownMember>,

    /// Defragments one member at a time, the leader last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub defragment: Option<AnyMember>,

    /// Compacts the history. Clients that watch or read an earlier revision must then resynchronize.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compact: Option<Compact>,

    /// Finalizes an upgrade by enabling the features of the new minor version. Returning to the previous version then requires a downgrade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finalize_upgrade: Option<FinalizeUpgrade>,

    /// Takes a member out of Raft and client service, keeping its pod and volumes. The member rejoins when the QuorateOperation is deleted,
    /// or when the cluster needs it for a quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<OneMember>,

    /// Recovers from the permanent loss of a majority, by forming a new cluster from the survivor with the newest log. Acknowledged writes
    /// that no survivor received are lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recover_quorum: Option<RecoverQuorum>,

    /// Promotes a standby cluster: fences its source, replicates the last revisions, and then accepts writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promote: Option<Promote>,
    /// Makes a fenced primary or a stopped standby follow the current primary in spec.standby. The members keep its data as an export.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejoin: Option<Rejoin>,

    /// Replaces one of the operator's CAs and all its certificates without downtime, and then stops trusting the old CA.
    #[serde(rename = "rotateCA", default, skip_serializing_if = "Option::is_none")]
    pub rotate_ca: Option<RotateCa>,

    /// Replaces all data of the cluster with a backup. The cluster keeps its name, Services and CAs, and gets a new cluster ID. The old
    /// volumes are deleted after the restored member has served a linearizable read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,

    /// Seconds after which a finished QuorateOperation is deleted. Do not set this with GitOps tools, which would recreate and rerun the
    /// operation. By default, it is kept until the cluster is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("self >= 0 && self <= 31536000")
        .message("ttlSecondsAfterFinished must be from 0 to 31536000 (a year)"))]
    pub ttl_seconds_after_finished: Option<i64>,
}

/// The data to restore in place.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("has(self.backup) != has(self.etcdSnapshot)", "restore must set exactly one of backup and etcdSnapshot; `backup: {}` restores the newest state"),
    ("!has(self.backup) || !has(self.backup.ifExists) || !self.backup.ifExists", "restore.backup.ifExists is not allowed, because it applies only to spec.bootstrap of a QuorateCluster"),
])))]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// ID of the cluster whose data is discarded, from its status.clusterID. It keeps a recreated operation from restoring again.
    #[serde(rename = "clusterID")]
    #[schemars(length(min = 16, max = 16))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.matches('^[0-9a-f]{16}$')", "clusterID must be the 16 hex digits that status.clusterID of the QuorateCluster shows")])))]
    pub cluster_id: String,
    /// Restores a Quorate backup. Set at most one of name, time and revision. By default, the newest state is restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupSourceSpec>,
    /// Restores a file written by `etcdctl snapshot save`, from etcd or Quorate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_snapshot: Option<SnapshotSourceSpec>,
}

// No field holds a floating-point number.
impl Eq for Restore {}

impl Restore {
    /// The source, in the form that `spec.bootstrap` gives it.
    pub(crate) fn source(&self) -> BootstrapSpec {
        let backup = self.backup.clone().map(|backup| BackupSourceSpec { if_exists: None, ..backup });
        BootstrapSpec { backup, etcd_snapshot: self.etcd_snapshot.clone() }
    }
}

/// The CA to rotate.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct RotateCa {
    /// Client or Peer.
    pub ca: RotatedCa,
}

/// A CA that can be rotated on request.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum RotatedCa {
    Client,
    Peer,
}

/// The target of a leadership transfer.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct MoveLeader {
    /// Pod name of the new leader, such as main-2. Defaults to any eligible member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub to: Option<String>,
}

/// A member, identified by its pod.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct OneMember {
    /// Pod name of the member, such as main-1.
    #[schemars(length(min = 1, max = 63))]
    pub member: String,
}

/// A member, identified by its pod and member ID.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct KnownMember {
    /// Pod name of the member, such as main-1.
    #[schemars(length(min = 1, max = 63))]
    pub member: String,
    /// Member ID from the cluster's status.members, as 16 hex digits. It keeps a recreated operation from affecting a replacement member.
    #[serde(rename = "memberID")]
    #[schemars(length(min = 16, max = 16))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.matches('^[0-9a-f]{16}$')", "memberID must be the 16 hex digits that status.members of the QuorateCluster shows")])))]
    pub member_id: String,
}

/// One member, or all members.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct AnyMember {
    /// Pod name of the member, such as main-1. Defaults to all members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub member: Option<String>,
}

/// The members that are permanently lost.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct RecoverQuorum {
    /// All members whose volumes are lost. Listing a member confirms that its volume will never return.
    #[schemars(length(min = 1, max = 9))]
    pub lost: Vec<KnownMember>,
}

/// The target of a history compaction.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct Compact {
    /// Revision before which the history is discarded. Defaults to the current revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
}

/// An upgrade to finalize.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct FinalizeUpgrade {
    /// Version to finalize, which must be the cluster's spec.version. It keeps a recreated operation from finalizing a later upgrade.
    #[schemars(length(min = 5, max = 64))]
    pub version: String,
}

/// Progress of the operation. The operator keeps no other record of it.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct QuorateOperationStatus {
    pub phase: OperationPhase,
    /// Machine-readable reason for the phase.
    pub reason: String,
    /// Human-readable explanation of the reason, with the remedy.
    pub message: String,
    /// State of the target when the operation started, such as a pod's UID. The operator uses it to detect completion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// Time at which the operation started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// Time at which the operation completed or failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
    /// Conditions of the operation: Complete or Failed once it has finished, and Ready, Reconciling or Stalled for GitOps tools.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// Phase of the operation. Waiting: it has not started. Running: it is in progress. Complete and Failed are final.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OperationPhase {
    Waiting,
    Running,
    Complete,
    Failed,
}
