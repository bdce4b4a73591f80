//! `spec.bootstrap`: the initial data of a cluster.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cel::rules;
use super::destination::DestinationSpec;

/// The initial data of a new cluster. Ignored after bootstrap, and never overwrites existing data.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("has(self.backup) != has(self.etcdSnapshot)", "bootstrap must set exactly one of backup and etcdSnapshot"),
])))]
#[serde(rename_all = "camelCase", default)]
pub struct BootstrapSpec {
    /// Restores a Quorate backup. Set at most one of name, time and revision. By default, the newest state is restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupSourceSpec>,
    /// Restores a file written by `etcdctl snapshot save`, from etcd or Quorate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd_snapshot: Option<SnapshotSourceSpec>,
}

/// The backup to restore. Defaults to the newest state.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("[has(self.name), has(self.time), has(self.revision)].exists_one(one, one) || !(has(self.name) || has(self.time) || has(self.revision))", "backup must set at most one of name, time and revision"),
    ("!has(self.ifExists) || !self.ifExists || !(has(self.name) || has(self.time) || has(self.revision) || has(self.timeline))", "bootstrap.backup.ifExists cannot be combined with name, time, revision or timeline"),
])))]
#[serde(rename_all = "camelCase", default)]
pub struct BackupSourceSpec {
    /// Destination that holds the backups. Defaults to spec.backup.destination.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination: Option<DestinationSpec>,
    /// Name of the backup in the destination, such as 20261224T020000Z-r91. This is a QuorateBackup's status.name, not its metadata.name.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.matches('^[0-9]{8}T[0-9]{6}Z-r[0-9]+$')", "backup.name must be the name of the backup in the destination, such as 20261224T020000Z-r91, not the name of its QuorateBackup; kubectl get qb shows both")])))]
    pub name: Option<String>,
    /// Target time for point-in-time recovery, in RFC 3339 format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// Target revision. Restores the state just before the next revision was committed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self >= 1", "backup.revision must be 1 or more")])))]
    pub revision: Option<i64>,
    /// The timeline to restore from, as `quoratectl backup list` shows it. Defaults to the current timeline and its ancestors.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 16, max = 16), pattern("^[0-9a-f]+$"))]
    pub timeline: Option<String>,
    /// Restores the last state before missing or corrupt objects, instead of failing. Defaults to false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_incomplete: Option<bool>,
    /// Starts empty if the destination holds no object, so that one manifest serves for the first day and after a disaster. A destination
    /// that cannot be listed never counts as empty. Defaults to false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub if_exists: Option<bool>,
}

/// The location of an etcd snapshot.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotSourceSpec {
    /// Bucket, container or PVC that holds the snapshot. Defaults to spec.backup.destination.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination: Option<DestinationSpec>,
    /// Path of the snapshot under the destination's prefix, such as etcd/snapshot.db.
    #[schemars(length(min = 1, max = 512))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.matches('^[A-Za-z0-9._=-]+(/[A-Za-z0-9._=-]+)*$') && !self.contains('..')", "etcdSnapshot.path must be the path of a file, such as etcd/snapshot.db")])))]
    pub path: String,
}
