//! `status`: a view of the observed state. The operator's decisions do not depend on it, so it can be wiped safely.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::standby::StandbyStatus;

/// Observed state of the cluster.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct QuorateClusterStatus {
    /// Generation of the spec that this status reflects, or -1 before the first reconcile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// A summary for display: Creating, Ready, Standby, Updating, Restoring, Degraded, Unavailable, Stalled, Paused, Hibernated or Deleting.
    /// Programs should use the conditions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// Cluster ID, as 16 hex digits.
    #[serde(rename = "clusterID", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub cluster_id: Option<String>,
    /// Version that the leader runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Feature level of the cluster, which determines the commands and formats in use. It rises when an upgrade is finalized, and only a
    /// downgrade lowers it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub feature_level: Option<i64>,
    /// Minor versions, such as 0.2, that spec.version can currently be changed to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(max = 40)))]
    pub versions: Vec<String>,
    /// Version of the operator's pod renderer, recorded when the cluster was bootstrapped or its record was rebuilt. It does not change
    /// with the spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template_epoch: Option<i64>,
    /// Number of member pods.
    pub replicas: i32,
    /// Number of ready members.
    pub ready_replicas: i32,
    /// Number of voting members.
    pub voters: i32,
    /// Number of learners.
    pub learners: i32,
    /// Name of the leader's pod.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Label selector of the pods, for the scale subresource.
    pub selector: String,
    /// Quorum size and remaining fault tolerance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quorum: Option<QuorumStatus>,
    /// Raft timers in effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub raft: Option<RaftStatus>,
    /// Minimum volume sizes, and volume expansions in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage: Option<StorageStatus>,
    /// Membership change or member update in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationStatus>,
    /// Oldest successful backup that is still stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_backup: Option<LastBackupStatus>,
    /// Newest successful backup. Present only with spec.backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<LastBackupStatus>,
    /// Lag of continuous backup: the writes that would be lost if all volumes were lost now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub continuous_backup: Option<ContinuousBackupStatus>,
    /// Replication from the source. Present only with spec.standby, or while the cluster is a standby.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbyStatus>,
    /// Status of each member.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub members: Vec<MemberStatus>,
    /// Expiry and renewal times of the certificates.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub certificates: Vec<CertificateStatus>,
    /// Conditions of the cluster. Ready, Reconciling and Stalled follow the kstatus conventions. Available, QuorumLost, Degraded, UpToDate,
    /// CertificatesReady, StorageHealthy, ClusterIDConsistent, ProtectionReduced, Maintained, DeletionProtected and Paused are also always
    /// present. BackupHealthy is present with spec.backup, UsersReady with spec.auth, and VariablesRecognized with spec.pods.env.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// Quorum size and remaining fault tolerance.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct QuorumStatus {
    /// Number of voters that form a quorum.
    pub needed: i32,
    /// Number of healthy voters.
    pub healthy: i32,
    /// Number of further voters that may fail. Negative when the quorum is lost.
    pub margin: i32,
}

/// Timers that the leader reports.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct RaftStatus {
    /// Raft profile in effect. With Auto, the profile that the operator selected.
    pub profile: String,
    /// Heartbeat interval of the leader.
    pub heartbeat_interval_milliseconds: i64,
    /// Election timeout of the leader.
    pub election_timeout_milliseconds: i64,
    /// Longest round-trip time from the leader to a peer, rounded up to a power of two. Absent if none was measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_peer_rtt_milliseconds: Option<i64>,
}

/// Minimum volume sizes, and volume expansions in progress.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct StorageStatus {
    /// Smallest allowed spec.storage.size: the largest requested size that a data volume has reached, or spec.storage.size if smaller.
    #[schemars(length(min = 1, max = 32))]
    pub min_capacity: String,
    /// Smallest allowed spec.storage.walStorage.size, derived from the WAL volumes in the same way as minCapacity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 32))]
    pub min_wal_capacity: Option<String>,
    /// Names of the PVCs that have not yet reached their requested size.
    pub resizing: Vec<String>,
}

/// The operation in progress, as stored in the record.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct OperationStatus {
    /// ID of the operation, a ULID that sorts by start time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 26))]
    pub id: Option<String>,
    /// Type of the operation: ScaleOut, ScaleIn, Replace, Recover or Update.
    #[serde(rename = "type")]
    pub kind: String,
    /// Pod name of the member that is being added, removed or updated.
    pub target: String,
    /// Current step of the operation.
    pub step: String,
    /// Time at which the operation started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// Deadline of the current stage. After it, Stalled is true with the reason OperationOverdue, and the operator keeps retrying.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Time>,
    /// Number of data directories on which a joining member has started. Greater than 1 if its volume was replaced before it joined.
    #[serde(default)]
    pub attempt: i32,
    /// Human-readable description of the current step.
    pub message: String,
}

/// A successful backup.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct LastBackupStatus {
    /// Name of the backup in the destination. To restore it, use this name in spec.bootstrap.backup.name.
    pub name: String,
    /// Time of the cluster state that the backup contains.
    pub time: Time,
    /// Latest revision in the backup.
    pub revision: i64,
}

/// The changes that are not stored yet.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
#[serde(rename_all = "camelCase")]
pub struct ContinuousBackupStatus {
    /// Age in seconds of the oldest change that is not stored yet, rounded up to a power of two. 0 means at most ten seconds.
    pub behind_seconds: i64,
    /// Number of revisions that are not stored yet, rounded up to a power of two. 0 while behindSeconds is 0, and absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind_revisions: Option<i64>,
}

/// A member of the Raft configuration, or a pod that is waiting to join.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Name of the pod and of the member.
    pub name: String,
    /// Member ID, as 16 hex digits. Absent until the member is added.
    #[serde(rename = "memberID", default, skip_serializing_if = "Option::is_none")]
    pub member_id: Option<String>,
    /// Raft role (Leader, Follower, Candidate or Learner), the phase of a member that is not taking part in Raft, or Silent if the member does not respond to the operator.
    pub role: String,
    /// Whether the member is a voter.
    pub voter: bool,
    /// Whether the member is ready.
    pub ready: bool,
    /// Version of Quorate that the member runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Number of entries by which the member lags the leader, rounded up to a power of two.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_lag: Option<i64>,
    /// Round-trip time from the leader, rounded up to a power of two. Absent for the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rtt_milliseconds: Option<i64>,
    /// Database size (dbSize), including space that defragmentation can reclaim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub db_size_bytes: Option<i64>,
    /// Database size in use (dbSizeInUse), which counts toward the quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub db_in_use_bytes: Option<i64>,
    /// Node on which the member's pod is scheduled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Name of the member's data PVC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pvc: Option<String>,
    /// Name of the member's WAL PVC. Present only with spec.storage.walStorage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wal_pvc: Option<String>,
    /// Capacity of the member's data volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<String>,
    /// StatefulSet revision from which the member's pod was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision_hash: Option<String>,
    /// Hash of the CA bundles that the member has loaded; equal on members that trust the same CAs. It is the first 16 hex digits of the
    /// SHA-256 of two lines: the hex SHA-256 of the peer bundle, and that of the client bundle. A missing bundle gives an empty line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_bundle_hash: Option<String>,
    /// Time at which a member in this pod last repaired corrupt data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_repair_time: Option<Time>,
    /// preferred or last-resort, according to the member's zone and spec.raft. Absent if the member has no leader preference.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_preference: Option<String>,
    /// disk, cpu or network while the member is clearly slower than another voter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow: Option<String>,
    /// Reason why the member is unhealthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// A certificate that the cluster uses.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct CertificateStatus {
    /// Name of the Secret.
    pub name: String,
    /// Time at which the certificate expires.
    pub not_after: Time,
    /// Time from which the operator renews the certificate, or by which you should renew your own CA.
    pub renew_at: Time,
}
