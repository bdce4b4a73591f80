//! `spec.bootstrap`: what a cluster begins with.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::destination::DestinationSpec;
use super::schema::rules;

/// The state that the first member begins with. It counts until the cluster is founded, and never for disks that hold data.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("has(self.backup) != has(self.etcdSnapshot)", "bootstrap must hold exactly one of backup and etcdSnapshot"),
])))]
#[serde(rename_all = "camelCase", default)]
pub struct BootstrapSpec {
    /// A backup of a Quorate cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupSourceSpec>,
    /// A snapshot that `etcdctl snapshot save` has written, also of an etcd.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd_snapshot: Option<SnapshotSourceSpec>,
}

/// Which backup: the newest state that can be restored unless a name, a time or a revision is given.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("[has(self.name), has(self.time), has(self.revision)].exists_one(one, one) || !(has(self.name) || has(self.time) || has(self.revision))", "bootstrap.backup must hold at most one of name, time and revision"),
])))]
#[serde(rename_all = "camelCase", default)]
pub struct BackupSourceSpec {
    /// Where it is stored; where spec.backup of this cluster says when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination: Option<DestinationSpec>,
    /// Its name there. That is not the name of its QuorateBackup, which has it in status.name.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.matches('^[0-9]{8}T[0-9]{6}Z-r[0-9]+$')", "bootstrap.backup.name must be the name under which it is stored, such as 20261224T020000Z-r91, and not that of its QuorateBackup; kubectl get qb shows both")])))]
    pub name: Option<String>,
    /// What there was at this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// What there was at this revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self >= 1", "bootstrap.backup.revision must be 1 or more")])))]
    pub revision: Option<i64>,
    /// The timeline to restore from, as `quoratectl backup list` shows it. Defaults to the current timeline and its ancestors.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 16, max = 16), pattern("^[0-9a-f]+$"))]
    pub timeline: Option<String>,
    /// Restores the last state before missing or corrupt objects, instead of failing. Defaults to false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_incomplete: Option<bool>,
}

/// Where a snapshot is.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotSourceSpec {
    /// The bucket, container or claim that it is in; that of spec.backup when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination: Option<DestinationSpec>,
    /// Its path there, behind the prefix, such as etcd/snapshot.db.
    #[schemars(length(min = 1, max = 512))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.matches('^[A-Za-z0-9._=-]+(/[A-Za-z0-9._=-]+)*$') && !self.contains('..')", "bootstrap.etcdSnapshot.path must be the path of a file, such as etcd/snapshot.db")])))]
    pub path: String,
}
