//! `QuorateBackup`: one backup of a cluster. `spec.backup` of a cluster says where they go by default, and when they are made.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::destination::DestinationSpec;
use super::schema::rules;
use super::verification::VerificationSpec;

/// What is backed up, and where to.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "QuorateBackup",
    namespaced,
    cel,
    doc = "A backup of a QuorateCluster. It is complete when it was restored and has the hash of the cluster. Deleting this object leaves what is stored.",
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
        .message("metadata.name must have at most 56 characters, lower-case letters, digits and '-', because Jobs are named after it"),
    validation = Rule::new("self.spec == oldSelf.spec")
        .message("spec cannot be changed after creation: create another QuorateBackup"),
    validation = Rule::new("!self.spec.etcdSnapshot || !has(self.spec.destination) || !has(self.spec.destination.encryptionKeySecret)")
        .message("etcdSnapshot cannot go with destination.encryptionKeySecret: etcd's tools read no encrypted snapshot")
)]
#[serde(rename_all = "camelCase")]
pub struct QuorateBackupSpec {
    /// Name of the QuorateCluster, which is in the same namespace.
    #[schemars(length(min = 1, max = 40))]
    pub cluster: String,
    /// Where it is stored; where spec.backup of the cluster says when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination: Option<DestinationSpec>,
    /// Which earlier backups stay after it was made; all when absent.
    #[serde(default)]
    pub retention: RetentionSpec,
    /// Whether a snapshot in etcd's own format is stored beside it. It is not encrypted.
    #[serde(default)]
    pub etcd_snapshot: bool,
    /// Where the backup is restored for verification. Defaults to the setting of its schedule, or else of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<VerificationSpec>,
    /// Set by the operator: the QuorateBackupSchedule that it was made for, or spec.backup for the schedule of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 40))]
    pub schedule: Option<String>,
    /// Set by the operator: the time of the schedule, or that at which a missed one was made up for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheduled_at: Option<Time>,
}

/// Which backups stay. One stays if one of the two rules keeps it; without any rule all do. The newest good one and the newest verified one
/// always stay.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct RetentionSpec {
    /// How many of the newest good ones stay.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self >= 1 && self <= 10000", "retention.keepLast must be from 1 to 10000")])))]
    pub keep_last: Option<i64>,
    /// For how many days they stay.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self >= 1 && self <= 36500", "retention.keepDays must be from 1 to 36500")])))]
    pub keep_days: Option<i64>,
}

/// `spec.backup`: the backups of a cluster.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("!self.etcdSnapshot || !has(self.destination.encryptionKeySecret)", "backup.etcdSnapshot cannot go with backup.destination.encryptionKeySecret: etcd's tools read no encrypted snapshot"),
])))]
#[serde(rename_all = "camelCase")]
pub struct ClusterBackupSpec {
    /// Where they are stored.
    pub destination: DestinationSpec,
    /// When they are made, in cron's five fields (minute, hour, day of the month, month, day of the week), such as 0 */6 * * *, or as a macro such as @daily; only when
    /// somebody creates a QuorateBackup if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    #[schemars(extend("x-kubernetes-validations" = schedule_rules()))]
    pub schedule: Option<String>,
    /// Time zone of the schedule, by its name in the IANA database such as Europe/Berlin.
    #[serde(default = "time_zone")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: String,
    /// Whether every change in between is stored within ten seconds, too: no more than those are lost with all disks, and a restore goes to any
    /// moment. It begins after the first backup, in a pod of its own.
    #[serde(default = "continuous")]
    pub continuous: bool,
    /// Where each backup is restored for verification. Defaults to an emptyDir.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<VerificationSpec>,
    /// Which ones stay.
    #[serde(default)]
    pub retention: RetentionSpec,
    /// Whether a snapshot in etcd's own format is stored beside each of them. It is not encrypted.
    #[serde(default)]
    pub etcd_snapshot: bool,
    /// Whether members are updated to another version only after a backup.
    #[serde(default)]
    pub before_update: bool,
    /// Whether a cluster that is to be hibernated serves until there is a backup.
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

/// What came of a backup. It is also the operator's only record of it.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct QuorateBackupStatus {
    pub phase: BackupPhase,
    /// Why it is in this phase, in one word.
    pub reason: String,
    /// The reason in a sentence, and what helps.
    pub message: String,
    /// Where it is stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub place: Option<String>,
    /// Its name there, by which it is restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The cluster as the backups know it: its id, and what tells it from others with the same id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive: Option<String>,
    /// When the cluster was in this state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// The newest revision in it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
    /// Keys in it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<i64>,
    /// Size of its rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// HashKV of the cluster at that revision, which the restored one had, too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hash: Option<i64>,
    /// How long it took to restore it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_seconds: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// When it was complete, or had failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
    /// Complete, Failed or Deleted, after its end. Before that, PodBlocked while its pod cannot run.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// How far a backup is. While it is Running, a member sends its state to the destination; while it is Verifying, this is restored. It is
/// Deleted when a later backup was made whose retention did not keep it, or when it is missing from the destination.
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
    /// Whether nothing more happens.
    pub fn is_over(self) -> bool {
        matches!(self, Self::Complete | Self::Failed | Self::Deleted)
    }

    /// The word of the API.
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
