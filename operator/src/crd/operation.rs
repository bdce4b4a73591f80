//! `QuorateOperation`: something that a person asks to be done to a cluster once.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::schema::rules;

/// The task, and the cluster.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "QuorateOperation",
    namespaced,
    cel,
    doc = "Something that the operator does to a QuorateCluster once, or refuses where it would cost the quorum.",
    derive = "PartialEq",
    shortname = "qop",
    category = "quorate",
    status = "QuorateOperationStatus",
    selectable = ".spec.cluster",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("[has(self.spec.moveLeader), has(self.spec.restart), has(self.spec.replaceMember), has(self.spec.defragment), has(self.spec.compact), has(self.spec.finalizeUpgrade), has(self.spec.fence), has(self.spec.recoverQuorum)].exists_one(one, one)")
        .message("spec must hold exactly one of moveLeader, restart, replaceMember, defragment, compact, finalizeUpgrade, fence and recoverQuorum"),
    validation = Rule::new("self.spec == oldSelf.spec")
        .message("spec cannot be changed after creation: create another QuorateOperation")
)]
#[serde(rename_all = "camelCase")]
pub struct QuorateOperationSpec {
    /// Name of the QuorateCluster, which is in the same namespace.
    #[schemars(length(min = 1, max = 40))]
    pub cluster: String,

    /// Hands leadership to another member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub move_leader: Option<MoveLeader>,

    /// Moves the clients and the leadership of a member to the others, and then replaces its pod; its disk stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<OneMember>,

    /// Removes a member with its volumes. A new one takes its place and receives the data from the others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replace_member: Option<KnownMember>,

    /// Defragments one member at a time, the leader last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub defragment: Option<AnyMember>,

    /// Compacts the history. Clients that watch or read from an earlier revision are refused then, and must start again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compact: Option<Compact>,

    /// Lets the members use the features of their minor version. After that the previous version can take over only after a downgrade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finalize_upgrade: Option<FinalizeUpgrade>,

    /// Takes a member out of service until this object is deleted, or the others need it for a quorum: its process runs, its disk stays, and it takes part in nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<OneMember>,

    /// Makes a new cluster of the member with the newest log when a majority of the members is lost for ever. What only they have acknowledged is lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recover_quorum: Option<RecoverQuorum>,

    /// Seconds that it is kept after its end; for ever when absent. Do not set this if a GitOps tool creates it, which would create it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("self >= 0 && self <= 31536000")
        .message("ttlSecondsAfterFinished must be from 0 to 31536000 (a year)"))]
    pub ttl_seconds_after_finished: Option<i64>,
}

/// To whom leadership goes.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct MoveLeader {
    /// Pod of the new leader, such as main-2; any member that can lead when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub to: Option<String>,
}

/// A certain member.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct OneMember {
    /// Its pod, such as main-1.
    #[schemars(length(min = 1, max = 63))]
    pub member: String,
}

/// A certain member, and not the next one in its place.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct KnownMember {
    /// Its pod, such as main-1.
    #[schemars(length(min = 1, max = 63))]
    pub member: String,
    /// Its id in status.members of the QuorateCluster. So the same operation created again does nothing to the member that came after it.
    #[serde(rename = "memberID")]
    #[schemars(length(min = 16, max = 16))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.matches('^[0-9a-f]{16}$')", "memberID must be the 16 hex digits that status.members of the QuorateCluster shows")])))]
    pub member_id: String,
}

/// A certain member, or all of them.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct AnyMember {
    /// Its pod, such as main-1; all members when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub member: Option<String>,
}

/// Who is lost for ever.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct RecoverQuorum {
    /// All members whose disks are gone. With each of them you confirm that its disk will not come back.
    #[schemars(length(min = 1, max = 9))]
    pub lost: Vec<KnownMember>,
}

/// How much of the history goes.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct Compact {
    /// The history before this revision is deleted; before the newest revision when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
}

/// An upgrade to finalize.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct FinalizeUpgrade {
    /// The spec.version of the QuorateCluster. Because of it, the same operation created again does not finalize the next upgrade.
    #[schemars(length(min = 5, max = 64))]
    pub version: String,
}

/// The progress. It is also the operator's only record of it.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct QuorateOperationStatus {
    pub phase: OperationPhase,
    /// Why it is in this phase, in one word.
    pub reason: String,
    /// The reason in a sentence, and what helps.
    pub message: String,
    /// What was there when it began, such as the UID of a pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// When it began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// When it was completed or refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
    /// Complete or Failed, after its end.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// The phase of an operation.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OperationPhase {
    Waiting,
    Running,
    Complete,
    Failed,
}
