//! `QuorateBackupSchedule`: a backup schedule in addition to `spec.backup` of the cluster.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::backup::{RetentionSpec, schedule_rules, time_zone};
use super::destination::DestinationSpec;
use super::verification::VerificationSpec;

/// The cluster to back up, the schedule and the destination.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "QuorateBackupSchedule",
    namespaced,
    cel,
    doc = "Creates QuorateBackups on a schedule. Each backup starts only after the previous one has finished.",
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
        .message("metadata.name must have at most 40 characters and contain only lower-case letters, digits and '-', \
            because QuorateBackups are named after it"),
    validation = Rule::new("!self.spec.etcdSnapshot || !has(self.spec.destination) || !has(self.spec.destination.encryptionKeySecret)")
        .message("etcdSnapshot cannot be combined with destination.encryptionKeySecret: etcd's tools cannot read an \
            encrypted snapshot")
)]
#[serde(rename_all = "camelCase")]
pub struct QuorateBackupScheduleSpec {
    /// Name of the QuorateCluster, in the same namespace.
    #[schemars(length(min = 1, max = 40))]
    pub cluster: String,
    /// Backup schedule, as a five-field cron expression such as `0 */6 * * *` or a macro such as @daily.
    #[schemars(length(min = 1, max = 128))]
    #[schemars(extend("x-kubernetes-validations" = schedule_rules()))]
    pub schedule: String,
    /// IANA time zone of the schedule, such as Europe/Berlin. Defaults to Etc/UTC.
    #[serde(default = "time_zone")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: String,
    /// Suspends the schedule, so that it starts no new backups. Defaults to false.
    #[serde(default)]
    pub suspend: bool,
    /// Destination of the backups. Defaults to the cluster's spec.backup.destination.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination: Option<DestinationSpec>,
    /// Verification of each backup by a test restore. Defaults to the cluster's spec.backup.verification.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<VerificationSpec>,
    /// Retention policy for all the cluster's backups in the destination. A backup is kept if either rule matches it. By default, all
    /// backups are kept.
    #[serde(default)]
    pub retention: RetentionSpec,
    /// Also stores a snapshot in etcd's format. Cannot be combined with encryption. Defaults to false.
    #[serde(default)]
    pub etcd_snapshot: bool,
}

/// Observed state of the schedule.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct QuorateBackupScheduleStatus {
    /// Generation of the spec that this status reflects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Scheduled time of the most recently started backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_run_at: Option<Time>,
    /// Scheduled time of the next backup. Absent while the schedule is suspended or the cluster is hibernated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_run_at: Option<Time>,
    /// Conditions of the schedule. Ready is true if the schedule is valid, no backup is overdue, and the last backup did not fail.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}
