//! `QuorateCluster`: one replicated cluster of 1, 3, 5, 7 or 9 members.
//!
//! Every rule that the API server can check is expressed here in CEL, with a message that says what is allowed.
//! `desired` checks them again, because an object may have been stored under an older schema.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::auth::AuthSpec;
use super::backup::ClusterBackupSpec;
use super::bootstrap::BootstrapSpec;
use super::cel::{and_if_changed, rules};
use super::maintenance::MaintenanceSpec;
use super::network::{NetworkPolicySpec, ServiceSpec};
use super::observability::ObservabilitySpec;
use super::pods::{PodsSpec, QuantityText};
use super::raft::RaftSpec;
use super::repair::RepairSpec;
use super::server::{LogLevel, ServerSpec};
use super::spelling;
use super::standby::{ReplicationGroupSpec, StandbySpec};
use super::status::QuorateClusterStatus;
use super::storage::StorageSpec;
use super::tls::TlsSpec;
use super::update::UpdateSpec;

/// Desired state of the cluster.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "QuorateCluster",
    namespaced,
    cel,
    doc = "An etcd-compatible replicated key-value store, managed by the Quorate operator.",
    derive = "PartialEq",
    shortname = "qc",
    category = "quorate",
    status = "QuorateClusterStatus",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Replicas", type_ = "integer", json_path = ".spec.replicas"),
    printcolumn(name = "Voters", type_ = "integer", json_path = ".status.voters"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type=='Ready')].status"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.leader"),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Operation", type_ = "string", json_path = ".status.operation.type", priority = 1),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type=='Ready')].reason", priority = 1),
    printcolumn(name = "Standby", type_ = "string", json_path = ".status.standby.phase", priority = 1),
    printcolumn(name = "Last Backup", type_ = "date", json_path = ".status.lastBackup.time", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("size(self.metadata.name) <= 40")
        .message("metadata.name must have at most 40 characters, so that pod names and their labels fit into 63"),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')")
        .message("metadata.name must start with a letter and contain only lower-case letters, digits and '-', because \
            Services are named after it"),
    validation = Rule::new("has(self.spec.storage.replaceVolumes) && self.spec.storage.replaceVolumes || self.spec.storage.size == oldSelf.spec.storage.size || !has(self.status) || !has(self.status.storage) || quantity(string(self.spec.storage.size)).compareTo(quantity(self.status.storage.minCapacity)) >= 0")
        .message("spec.storage.size cannot be less than status.storage.minCapacity, the capacity already provisioned: \
            volumes cannot shrink. Set spec.storage.replaceVolumes to replace them"),
    validation = Rule::new("self.spec.version == oldSelf.spec.version || !has(self.status) || !has(self.status.versions) || self.status.versions.exists(one, self.spec.version.startsWith(one + '.'))")
        .message("spec.version must belong to one of the minor versions in status.versions: the version changes by one \
            minor version at a time, and cannot go below that of the features in use"),
    validation = Rule::new("has(self.spec.storage.replaceVolumes) && self.spec.storage.replaceVolumes || !has(self.spec.storage.walStorage) || !has(oldSelf.spec.storage.walStorage) || self.spec.storage.walStorage.size == oldSelf.spec.storage.walStorage.size || !has(self.status) || !has(self.status.storage) || !has(self.status.storage.minWalCapacity) || quantity(string(self.spec.storage.walStorage.size)).compareTo(quantity(self.status.storage.minWalCapacity)) >= 0")
        .message("spec.storage.walStorage.size cannot be less than status.storage.minWalCapacity, the capacity already \
            provisioned: volumes cannot shrink. Set spec.storage.replaceVolumes to replace them"),
    validation = Rule::new("!has(self.spec.observability) || !has(self.spec.observability.tracing) || !has(self.spec.pods) || !has(self.spec.pods.env) || self.spec.pods.env.all(one, !one.name.matches('^(ETCD|QUORATE)_(ENABLE_DISTRIBUTED_TRACING|DISTRIBUTED_TRACING_(ADDRESS|INSTANCE_ID|SAMPLING_RATE))$'))")
        .message("spec.pods.env sets a tracing flag that spec.observability.tracing also sets: remove the variable"),
    validation = Rule::new("has(self.spec.standby) || !has(oldSelf.spec.standby) || !has(self.status) || !has(self.status.standby) || self.status.standby.phase == 'Primary'")
        .message("spec.standby cannot be removed while the cluster is a standby: promote it with a QuorateOperation first"),
    validation = Rule::new("!has(self.spec.standby) || !has(self.spec.pods) || !has(self.spec.pods.env) || self.spec.pods.env.all(one, !one.name.matches('^(ETCD|QUORATE)_STANDBY_'))")
        .message("spec.pods.env sets a standby flag, which conflicts with spec.standby: remove the variable"),
    validation = Rule::new("!has(self.spec.replicationGroup) || self.metadata.name in self.spec.replicationGroup.clusters")
        .message("spec.replicationGroup.clusters must include this cluster"),
    validation = Rule::new("!has(self.spec.replicationGroup) || !has(self.spec.replicationGroup.service) || self.spec.replicationGroup.clusters.all(one, self.spec.replicationGroup.service != one && self.spec.replicationGroup.service != one + '-peers')")
        .message("spec.replicationGroup.service must differ from the clusters' own Services, NAME and NAME-peers"),
    validation = Rule::new("has(self.spec.auth) || !has(oldSelf.spec.auth) || !oldSelf.spec.auth.enabled")
        .message("spec.auth cannot be removed while authentication is enabled: keep it with `auth: {}`, or first set spec.auth.enabled to false, which gives every client full access"),
    validation = Rule::new("!has(self.spec.server) || !has(self.spec.pods) || !has(self.spec.pods.env) || self.spec.pods.env.all(one, !(has(self.spec.server.autoCompaction) && one.name.matches('^(ETCD|QUORATE)_AUTO_COMPACTION_') || has(self.spec.server.memoryBudget) && one.name == 'QUORATE_MEMORY_BUDGET_BYTES' || self.spec.server.enableV2 && one.name.matches('^(ETCD|QUORATE)_ENABLE_V2$')))")
        .message("spec.pods.env sets a flag that spec.server also sets: remove the variable")
)]
#[serde(rename_all = "camelCase")]
pub struct QuorateClusterSpec {
    /// Number of voting members: 1, 3, 5, 7 or 9. Defaults to 3.
    #[serde(default = "default_replicas")]
    #[x_kube(validation = Rule::new("self in [1, 3, 5, 7, 9]")
        .message("replicas must be 1, 3, 5, 7 or 9: an even number adds no fault tolerance, and more members only slow down writes. To stop all pods, set hibernated: true"))]
    pub replicas: i32,

    /// Version of Quorate (not of etcd), as a semantic version without a leading v. Also the default image tag. Changing it starts a rolling
    /// update; status.versions lists the allowed minor versions.
    #[schemars(length(min = 5, max = 64))]
    #[schemars(extend("x-kubernetes-validations" = version_rules()))]
    pub version: String,

    /// Container image of the members.
    #[serde(default)]
    pub image: ImageSpec,

    /// Persistent volumes of the members.
    pub storage: StorageSpec,

    /// Raft timers and log retention.
    #[serde(default)]
    pub raft: RaftSpec,

    /// Storage quota and request limits. Changes apply without a restart.
    #[serde(default)]
    pub limits: LimitsSpec,

    /// TLS for client and peer connections. Defaults to mTLS for both, with certificates issued by the operator.
    #[serde(default)]
    pub tls: TlsSpec,

    /// Authentication, and the namespaces that may have QuorateUsers. If unset, the operator changes neither authentication nor users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<AuthSpec>,

    /// Type and metadata of the client Service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceSpec>,

    /// Restricts the connections to the members with a NetworkPolicy. By default, there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_policy: Option<NetworkPolicySpec>,

    /// Auto-compaction, the memory budget and the v2 API. Changing them starts a rolling update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<ServerSpec>,

    /// Log level of the members. Changes apply without a restart. Defaults to info.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_level: Option<LogLevel>,

    /// Settings of the members' pods. Changing them starts a rolling update.
    #[serde(default)]
    pub pods: PodsSpec,

    /// Scheduled and continuous backups. Disabled by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<ClusterBackupSpec>,

    /// Restores a new cluster from exactly one of backup and etcdSnapshot. Ignored after bootstrap, and never overwrites existing data. By
    /// default, the cluster starts empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<BootstrapSpec>,

    /// Settings of rolling updates and version upgrades.
    #[serde(default)]
    pub update: UpdateSpec,

    /// Automatic replacement of members whose node was deleted.
    #[serde(default)]
    pub repair: RepairSpec,

    /// Defragmentation, history compaction and maintenance windows.
    #[serde(default)]
    pub maintenance: MaintenanceSpec,

    /// Makes a new cluster a standby of another one, until a QuorateOperation promotes it. A cluster that already has data becomes a standby
    /// only when that other cluster is promoted in its place. Changing it starts a rolling update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbySpec>,
    /// Shares users, and optionally a Service, between a primary and its standbys. Set the same value on each of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_group: Option<ReplicationGroupSpec>,

    /// Tracing of the members. Disabled by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observability: Option<ObservabilitySpec>,

    /// Makes the API server reject deletion of the QuorateCluster. The condition DeletionProtected shows whether the protection is
    /// enforced. Defaults to false.
    #[serde(default)]
    pub deletion_protection: bool,

    /// Stops all pods and keeps their volumes. The cluster resumes with all its data when this is set to false. Defaults to false.
    #[serde(default)]
    pub hibernated: bool,
}

fn version_rules() -> serde_json::Value {
    let semantic = "self.matches('^(0|[1-9][0-9]{0,17})[.](0|[1-9][0-9]{0,17})[.](0|[1-9][0-9]{0,17})(-(0|[1-9][0-9]*|[0-9]*[A-Za-z-][0-9A-Za-z-]*)([.](0|[1-9][0-9]*|[0-9]*[A-Za-z-][0-9A-Za-z-]*))*)?$')";
    and_if_changed(
        rules(&[(semantic, "version must be a semantic version without a leading v, such as 1.4.2 or 1.5.0-rc.1")]),
        "!self.startsWith('3.')",
        concat!(
            "version must be a version of Quorate, such as ",
            env!("CARGO_PKG_VERSION"),
            ": 3.x is a version of etcd"
        ),
    )
}

fn default_replicas() -> i32 {
    3
}

/// The server image.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageSpec {
    /// Image repository, without a tag or digest. Defaults to quorate.
    #[schemars(length(min = 1, max = 255))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("!self.matches('(@|:[^/]*$)')", "image.repository must not contain a tag or a digest: the tag is spec.version, or image.tag")])))]
    pub repository: String,
    /// Tag of the image, if it is not spec.version. The image must contain that version, so change both together.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128), pattern("^[A-Za-z0-9_][A-Za-z0-9_.-]*$"))]
    pub tag: Option<String>,
    /// Digest that pins the image, as sha256: and 64 hex digits. It must belong to spec.version. By default, the tag selects the image.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 71, max = 71))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.matches('^sha256:[0-9a-f]{64}$')", "image.digest must be sha256: and 64 lower-case hex digits")])))]
    pub digest: Option<String>,
    /// Image pull policy. Defaults to IfNotPresent.
    pub pull_policy: PullPolicy,
    /// Secrets with registry credentials, each as `name: NAME` (as in a pod's imagePullSecrets) or as a plain name.
    #[serde(deserialize_with = "spelling::names")]
    #[schemars(schema_with = "spelling::names_schema")]
    pub pull_secrets: Vec<String>,
}

impl Default for ImageSpec {
    fn default() -> Self {
        Self {
            repository: "quorate".to_owned(),
            tag: None,
            digest: None,
            pull_policy: PullPolicy::IfNotPresent,
            pull_secrets: Vec::new(),
        }
    }
}

/// An image pull policy.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullPolicy {
    Always,
    IfNotPresent,
    Never,
}

impl PullPolicy {
    /// The name used in the Kubernetes API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Always => "Always",
            Self::IfNotPresent => "IfNotPresent",
            Self::Never => "Never",
        }
    }
}

/// Limits that are pushed to running members without a restart.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct LimitsSpec {
    /// Storage quota for keys, values and uncompacted history. At the quota, the cluster raises NOSPACE and rejects writes. From 16Mi to
    /// 100Gi. Defaults to 8Gi.
    #[serde(deserialize_with = "spelling::quantity")]
    #[schemars(with = "QuantityText")]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("isQuantity(string(self)) && quantity(string(self)).compareTo(quantity('16Mi')) >= 0 && quantity(string(self)).compareTo(quantity('100Gi')) <= 0", "limits.quotaBytes must be a quantity from 16Mi to 100Gi, such as 8Gi")])))]
    pub quota_bytes: String,
    /// Maximum size of a request, in bytes or as a quantity such as 10Mi. From 64Ki to 64Mi. Defaults to 1572864 (1.5 MiB).
    #[serde(deserialize_with = "spelling::bytes")]
    #[schemars(with = "QuantityText")]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("isQuantity(string(self)) && quantity(string(self)).compareTo(quantity('64Ki')) >= 0 && quantity(string(self)).compareTo(quantity('64Mi')) <= 0", "limits.maxRequestBytes must be from 65536 (64 KiB) to 67108864 (64 MiB)")])))]
    pub max_request_bytes: i64,
    /// Maximum number of operations in a transaction. From 1 to 10000. Defaults to 128.
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self >= 1 && self <= 10000", "limits.maxTxnOps must be from 1 to 10000")])))]
    pub max_txn_ops: i64,
}

impl Default for LimitsSpec {
    fn default() -> Self {
        Self { quota_bytes: "8Gi".to_owned(), max_request_bytes: 1_572_864, max_txn_ops: 128 }
    }
}
