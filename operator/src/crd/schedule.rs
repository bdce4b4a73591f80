//! `QuorateBackupSchedule`: backups at certain times, besides those that `spec.backup` of the cluster asks for.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::backup::{RetentionSpec, schedule_rules, time_zone};
use super::destination::DestinationSpec;
use super::verification::VerificationSpec;

/// When a cluster is backed up, and where to.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "QuorateBackupSchedule",
    namespaced,
    cel,
    doc = "Creates a QuorateBackup at certain times. The next one begins only after the one before is over.",
    derive = "PartialEq",
    shortname = "qbs",
    category = "quorate",
    status = "QuorateBackupScheduleStatus",
    selectable = ".spec.cluster",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Schedule", type_ = "string", json_path = ".spec.schedule"),
    printcolumn(name = "Suspended", type_ = "boolean", json_path = ".spec.suspend"),
    printcolumn(name = "Last Backup", type_ = "date", json_path = ".status.lastRunAt"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type=='Ready')].status"),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Ready')].message",
        priority = 1
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("size(self.metadata.name) <= 40 && self.metadata.name.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')")
        .message("metadata.name must have at most 40 characters, lower-case letters, digits and '-', because QuorateBackups are named after it"),
    validation = Rule::new("!self.spec.etcdSnapshot || !has(self.spec.destination) || !has(self.spec.destination.encryptionKeySecret)")
        .message("etcdSnapshot cannot go with destination.encryptionKeySecret: etcd's tools read no encrypted snapshot")
)]
#[serde(rename_all = "camelCase")]
pub struct QuorateBackupScheduleSpec {
    /// Name of the QuorateCluster, which is in the same namespace.
    #[schemars(length(min = 1, max = 40))]
    pub cluster: String,
    /// The times, in cron's five fields (minute, hour, day of the month, month, day of the week), such as 0 */6 * * *, or a macro such as @daily.
    #[schemars(length(min = 1, max = 128))]
    #[schemars(extend("x-kubernetes-validations" = schedule_rules()))]
    pub schedule: String,
    /// Time zone of the schedule, by its name in the IANA database such as Europe/Berlin.
    #[serde(default = "time_zone")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: String,
    /// Whether no further backup begins.
    #[serde(default)]
    pub suspend: bool,
    /// Where they are stored; where spec.backup of the cluster says when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination: Option<DestinationSpec>,
    /// Where each backup is restored for verification. Defaults to spec.backup.verification of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<VerificationSpec>,
    /// Which ones stay there.
    #[serde(default)]
    pub retention: RetentionSpec,
    /// Whether a snapshot in etcd's own format is stored beside each of them. It is not encrypted.
    #[serde(default)]
    pub etcd_snapshot: bool,
}

/// What the schedule has done.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct QuorateBackupScheduleStatus {
    /// Generation of the spec that this status speaks about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The time of the schedule for which a backup was begun last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_run_at: Option<Time>,
    /// The next one; absent while it is suspended, or the cluster is hibernated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_run_at: Option<Time>,
    /// Ready: it is understood, its backups begin in time, and the last one did not fail.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}
