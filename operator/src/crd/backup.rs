//! `QuorateBackup`, and `spec.backup` of a cluster with the default destination and schedule.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cel::rules;
use super::destination::DestinationSpec;
use super::verification::VerificationSpec;

/// The cluster to back up, and the destination. Immutable.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "QuorateBackup",
    namespaced,
    cel,
    doc = "A backup of a QuorateCluster, verified by a test restore by default. Deleting this object does not delete the stored backup.",
    derive = "PartialEq",
    shortname = "qb",
    category = "quorate",
    status = "QuorateBackupStatus",
    selectable = ".spec.cluster",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.reason"),
    printcolumn(name = "Backup", type_ = "string", json_path = ".status.name"),
    printcolumn(name = "Keys", type_ = "integer", json_path = ".status.keys"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("size(self.metadata.name) <= 56 && self.metadata.name.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')")
        .message("metadata.name must have at most 56 characters and contain only lower-case letters, digits and '-', \
            because Jobs are named after it"),
    validation = Rule::new("self.spec == oldSelf.spec")
        .message("spec cannot be changed after creation: create another QuorateBackup"),
    validation = Rule::new("!self.spec.etcdSnapshot || !has(self.spec.destination) || !has(self.spec.destination.encryptionKeySecret)")
        .message("etcdSnapshot cannot be combined with destination.encryptionKeySecret: etcd's tools cannot read an \
            encrypted snapshot")
)]
#[serde(rename_all = "camelCase")]
pub struct QuorateBackupSpec {
    /// Name of the QuorateCluster, in the same namespace.
    #[schemars(length(min = 1, max = 40))]
    pub cluster: String,
    /// Destination of the backup. Defaults to the cluster's spec.backup.destination.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination: Option<DestinationSpec>,
    /// Retention policy applied to the cluster's earlier backups in the destination. By default, all backups are kept.
    #[serde(default)]
    pub retention: RetentionSpec,
    /// Also stores a snapshot in etcd's format. Cannot be combined with encryption. Defaults to false.
    #[serde(default)]
    pub etcd_snapshot: bool,
    /// Verification of the backup by a test restore. Defaults to the setting of its schedule, or else of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<VerificationSpec>,
    /// Name of the QuorateBackupSchedule that created the backup, or spec.backup for the cluster's own schedule. Set by the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 40))]
    pub schedule: Option<String>,
    /// Scheduled time of the backup, or the time at which a missed run was caught up. Set by the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheduled_at: Option<Time>,
}

/// A retention policy. A backup is kept if either rule matches it, or if no rule is set.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct RetentionSpec {
    /// Number of most recent successful backups to keep. From 1 to 10000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self >= 1 && self <= 10000", "retention.keepLast must be from 1 to 10000")])))]
    pub keep_last: Option<i64>,
    /// Number of days to keep each backup. From 1 to 36500.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self >= 1 && self <= 36500", "retention.keepDays must be from 1 to 36500")])))]
    pub keep_days: Option<i64>,
}

/// `spec.backup`: the backups of a cluster.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("!self.etcdSnapshot || !has(self.destination.encryptionKeySecret)", "backup.etcdSnapshot cannot be combined with backup.destination.encryptionKeySecret: etcd's tools cannot \
        read an encrypted snapshot"),
])))]
#[serde(rename_all = "camelCase")]
pub struct ClusterBackupSpec {
    /// Destination of the backups: exactly one of s3, gcs, azure and volumeClaim. Each cluster needs a separate prefix or PVC.
    pub destination: DestinationSpec,
    /// Backup schedule, as a five-field cron expression such as `0 */6 * * *` or a macro such as @daily. By default, no backups are
    /// scheduled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    #[schemars(extend("x-kubernetes-validations" = schedule_rules()))]
    pub schedule: Option<String>,
    /// IANA time zone of the schedule, such as Europe/Berlin. Defaults to Etc/UTC.
    #[serde(default = "time_zone")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: String,
    /// Enables continuous backup and point-in-time recovery, starting after the first backup. The RPO is normally ten seconds, and grows if
    /// the destination is slow or unavailable; status.continuousBackup.behindSeconds shows the current lag. Defaults to true.
    #[serde(default = "continuous")]
    pub continuous: bool,
    /// Verification of each backup by a test restore. By default, backups are restored into an emptyDir.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<VerificationSpec>,
    /// Retention policy. A backup is kept if either rule matches it. The newest successful and the newest verified backup are always kept.
    /// By default, all backups are kept.
    #[serde(default)]
    pub retention: RetentionSpec,
    /// Also stores a snapshot in etcd's format. Cannot be combined with encryption. Defaults to false.
    #[serde(default)]
    pub etcd_snapshot: bool,
    /// Delays a version change until a backup has succeeded. Defaults to false.
    #[serde(default)]
    pub before_update: bool,
    /// Delays hibernation until a backup has succeeded. Defaults to false.
    #[serde(default)]
    pub before_hibernation: bool,
}

fn continuous() -> bool {
    true
}

pub(super) fn time_zone() -> String {
    "Etc/UTC".to_owned()
}

pub(super) fn schedule_rules() -> serde_json::Value {
    rules(&[(
        "self.matches('^ *(@(yearly|annually|monthly|weekly|daily|midnight|hourly)|[0-9A-Za-z*?,/-]+( +[0-9A-Za-z*?,/-]+){4}) *$')",
        "schedule must have five fields as in cron, without seconds, such as 0 */6 * * *, or be @hourly, @daily, @weekly, @monthly or @yearly",
    )])
}

/// Progress and result of the backup. The operator keeps no other record of them.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct QuorateBackupStatus {
    pub phase: BackupPhase,
    /// Machine-readable reason for the phase.
    pub reason: String,
    /// Human-readable explanation of the reason, with the remedy.
    pub message: String,
    /// Destination in which the backup is stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub place: Option<String>,
    /// Name of the backup in the destination. To restore it, use this name in spec.bootstrap.backup.name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Name of the cluster's archive in the destination. It distinguishes clusters that have the same cluster ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive: Option<String>,
    /// Time of the cluster state that the backup contains.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// Latest revision in the backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
    /// Number of keys in the backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<i64>,
    /// Size of the backed-up rows, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// HashKV of the cluster at the backup's revision. Verification compares the restored data with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hash: Option<i64>,
    /// Duration of the test restore, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_seconds: Option<i64>,
    /// Time at which the backup started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// Time at which the backup completed or failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
    /// Conditions of the backup: PodBlocked while its pod cannot run, and Complete, Failed or Deleted once it has finished. Ready,
    /// Reconciling and Stalled are for GitOps tools.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// Phase of the backup. Running: the data is being uploaded. Verifying: a test restore is in progress. Deleted: the backup was removed by
/// retention, or is missing from the destination.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum BackupPhase {
    #[default]
    Waiting,
    Running,
    Verifying,
    Complete,
    Failed,
    Deleted,
}

impl BackupPhase {
    /// Whether the backup has finished.
    pub fn is_over(self) -> bool {
        matches!(self, Self::Complete | Self::Failed | Self::Deleted)
    }

    /// The name used in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "Waiting",
            Self::Running => "Running",
            Self::Verifying => "Verifying",
            Self::Complete => "Complete",
            Self::Failed => "Failed",
            Self::Deleted => "Deleted",
        }
    }
}

/// Values of a `QuorateBackup`'s `spec.schedule` when it comes from the cluster's `spec.backup`: scheduled, before an
/// update, or before hibernation.
pub const OF_CLUSTER: &str = "spec.backup";
pub const OF_UPDATE: &str = "spec.backup.beforeUpdate";
pub const OF_HIBERNATION: &str = "spec.backup.beforeHibernation";
