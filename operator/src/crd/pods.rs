//! `spec.pods`: settings that are passed to the pods unchanged.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Affinity, Toleration, TopologySpreadConstraint};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::json;

use super::cel::rules;
use super::embedded::Embedded;

/// Variables that the operator sets itself.
const OWN: [&str; 2] = ["POD_NAME", "TMPDIR"];
/// Prefixes of the server's variables, which are its flags.
pub(crate) const FLAGS: [&str; 2] = ["ETCD_", "QUORATE_"];
/// Prefixes of reserved flags. These could make a member bootstrap or join another cluster, or accept another operator.
const RESERVED_GROUPS: [&str; 3] = ["ADMIN_", "DISCOVERY_", "OWNER_"];
/// Other reserved flags: those that the operator sets, that have a spec field, or that change a member's identity.
const RESERVED: [&str; 37] = [
    "ADVERTISE_CLIENT_URLS",
    "AUTO_TLS",
    "CERT_FILE",
    "CLIENT_CERT_AUTH",
    "CONFIG_FILE",
    "DATA_DIR",
    "ELECTION_TIMEOUT",
    "FORCE_NEW_CLUSTER",
    "HEARTBEAT_INTERVAL",
    "INITIAL_ADVERTISE_PEER_URLS",
    "INITIAL_CLUSTER",
    "INITIAL_CLUSTER_STATE",
    "INITIAL_CLUSTER_TOKEN",
    "KEY_FILE",
    "LEADER_PREFERENCE",
    "LISTEN_ADMIN_URLS",
    "LISTEN_CLIENT_HTTP_URLS",
    "LISTEN_CLIENT_URLS",
    "LISTEN_METRICS_URLS",
    "LISTEN_PEER_URLS",
    "LOG_FORMAT",
    "MAX_REQUEST_BYTES",
    "MAX_TXN_OPS",
    "NAME",
    "PEER_AUTO_TLS",
    "PEER_CERT_FILE",
    "PEER_CLIENT_CERT_AUTH",
    "PEER_CLIENT_CERT_FILE",
    "PEER_CLIENT_KEY_FILE",
    "PEER_KEY_FILE",
    "PEER_TRUSTED_CA_FILE",
    "PRE_VOTE",
    "QUOTA_BACKEND_BYTES",
    "RAISE_FEATURE_LEVEL",
    "SNAPSHOT_CATCHUP_ENTRIES",
    "TRUSTED_CA_FILE",
    "WAL_DIR",
];

/// Whether this variable is forbidden in `pods.env`.
pub fn is_reserved(variable: &str) -> bool {
    let flag = FLAGS.iter().find_map(|prefix| variable.strip_prefix(prefix));
    let is_flag = |flag: &str| RESERVED.contains(&flag) || RESERVED_GROUPS.iter().any(|group| flag.starts_with(group));
    OWN.contains(&variable) || flag.is_some_and(is_flag)
}

/// The CEL equivalent of `is_reserved`.
fn env_rules() -> serde_json::Value {
    let own = OWN.map(|name| format!("one.name != '{name}'")).join(" && ");
    let own = format!("self.all(one, {own})");
    let (prefixes, groups, names) = (FLAGS.join("|"), RESERVED_GROUPS.join("|"), RESERVED.join("|"));
    let flags = format!("self.all(one, !one.name.matches('^({prefixes})(({groups}).*|{names})$'))");
    rules(&[
        (own.as_str(), "pods.env must not contain POD_NAME or TMPDIR, which the operator sets"),
        (
            flags.as_str(),
            "pods.env must not set flags that the operator manages: names, directories, URLs, certificates and bootstrap (such as ETCD_INITIAL_CLUSTER, ETCD_FORCE_NEW_CLUSTER and ETCD_CONFIG_FILE). Use spec.limits instead of ETCD_QUOTA_BACKEND_BYTES and the other limits, and spec.raft for timers and instead of QUORATE_LEADER_PREFERENCE",
        ),
    ])
}

/// Settings of the members' pods.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct PodsSpec {
    /// Resource requests and limits of the server container.
    pub resources: ResourcesSpec,
    /// Environment variables of the server, which can set its flags, such as ETCD_METRICS. Variables for flags that the
    /// operator manages are rejected.
    #[schemars(length(max = 64))]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    #[schemars(extend("x-kubernetes-validations" = env_rules()))]
    pub env: Vec<Variable>,
    /// Node selector of the pods.
    #[schemars(extend("maxProperties" = 32))]
    pub node_selector: BTreeMap<String, String>,
    /// Tolerations of the pods.
    #[schemars(length(max = 32))]
    pub tolerations: Vec<Toleration>,
    /// Node and inter-pod affinity. Required inter-pod rules become preferences if they keep a member from the node of its volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,
    /// Topology spread constraints. DoNotSchedule applies to new members, but does not keep a member from the node of its volume. By
    /// default, pods prefer nodes and zones without another member.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8))]
    pub topology_spread_constraints: Option<Vec<TopologySpreadConstraint>>,
    /// Additional labels and annotations of the pods.
    pub metadata: PodMetadata,
    /// PriorityClass of the pods. Unset by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub priority_class_name: Option<String>,
    /// RuntimeClass of the pods. Defaults to the node's runtime.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub runtime_class_name: Option<String>,
    /// Seconds that a member has to transfer leadership and flush before it is killed. From 5 to 3600. Defaults to 60.
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self >= 5 && self <= 3600", "pods.terminationGracePeriodSeconds must be from 5 to 3600")])))]
    pub termination_grace_period_seconds: i64,
    /// Service account of the pods. Its token is not mounted. Defaults to the namespace's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,
    /// Fields of the pods' PodSecurityContext, which override the operator's defaults. They apply to backup and restore pods too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub security_context: Option<Embedded>,
    /// Fields of the containers' SecurityContext, which override the operator's defaults. They apply to backup and restore pods too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_security_context: Option<Embedded>,
    /// Additional containers, each a Container. A member is ready only while its sidecars are.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sidecars: Vec<Embedded>,
    /// Additional volumes, each a Volume.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Embedded>,
    /// Additional mounts of the server container, each a VolumeMount.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volume_mounts: Vec<Embedded>,
}

impl Default for PodsSpec {
    fn default() -> Self {
        Self {
            resources: ResourcesSpec::default(),
            env: Vec::new(),
            node_selector: BTreeMap::new(),
            tolerations: Vec::new(),
            affinity: None,
            topology_spread_constraints: None,
            metadata: PodMetadata::default(),
            priority_class_name: None,
            runtime_class_name: None,
            termination_grace_period_seconds: 60,
            service_account_name: None,
            security_context: None,
            container_security_context: None,
            sidecars: Vec::new(),
            volumes: Vec::new(),
            volume_mounts: Vec::new(),
        }
    }
}

/// An environment variable of the server.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Variable {
    /// Name of the variable.
    #[schemars(length(min = 1, max = 128))]
    pub name: String,
    /// Value of the variable. Defaults to the empty string.
    #[serde(default)]
    #[schemars(length(max = 4096))]
    pub value: String,
    /// Source of the value, as an EnvVarSource, instead of a literal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_from: Option<Embedded>,
}

/// Labels and annotations of the pods.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct PodMetadata {
    /// Additional labels. app.kubernetes.io/name defaults to quorate.
    #[schemars(extend("maxProperties" = 32))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.all(key, !key.startsWith('quorate.io/') && key != 'app.kubernetes.io/managed-by')", "pods.metadata.labels must not start with quorate.io/ or be app.kubernetes.io/managed-by, which the operator sets")])))]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations. Changing one triggers a rolling restart.
    #[schemars(extend("maxProperties" = 32, "additionalProperties" = json!({"type": "string", "maxLength": 16384})))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.all(key, !key.startsWith('quorate.io/'))", "pods.metadata.annotations must not start with quorate.io/, which the operator sets")])))]
    pub annotations: BTreeMap<String, String>,
}

/// A quantity that is not negative.
const QUANTITY_PATTERN: &str = "^[+]?([0-9]+([.][0-9]*)?|[.][0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]+)?$";

/// No CRD type admits both `500m` and `0.5`, and CEL cannot read a map of untyped values. So the common resources are properties, `cpu`
/// without a type. The API server validates other resources when they reach a pod template.
fn resources_schema(field: &str) -> Schema {
    let bytes = |name: &str, minimum: &str| {
        let is_enough =
            format!("!isQuantity(string(self)) || quantity(string(self)).compareTo(quantity('{minimum}')) >= 0");
        let rules = rules(&[
            (
                "isQuantity(string(self))",
                &format!("pods.resources.{field} must contain quantities such as {name}: 1Gi"),
            ),
            (
                &is_enough,
                &format!(
                    "pods.resources.{field}.{name} must be at least {minimum}: m means thousandths, and Mi means mebibytes"
                ),
            ),
        ]);
        json!({"description": "Bytes, such as 1Gi.", "x-kubernetes-int-or-string": true, "maxLength": 32, "x-kubernetes-validations": rules})
    };
    let cpu = json!({
        "description": "Cores, such as 2, 0.5 or 500m.",
        "x-kubernetes-preserve-unknown-fields": true, "pattern": QUANTITY_PATTERN, "maxLength": 32, "minimum": 0,
    });
    json_schema!({
        "type": "object", "maxProperties": 8, "x-kubernetes-preserve-unknown-fields": true,
        "properties": {"cpu": cpu, "memory": bytes("memory", "1Mi"), "ephemeral-storage": bytes("ephemeral-storage", "0")},
    })
}

fn requests_schema(_: &mut SchemaGenerator) -> Schema {
    resources_schema("requests")
}

fn limits_schema(_: &mut SchemaGenerator) -> Schema {
    resources_schema("limits")
}

/// Requests and limits by resource name.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct ResourcesSpec {
    /// Resources that the scheduler reserves for the container.
    #[schemars(schema_with = "requests_schema")]
    pub requests: BTreeMap<String, QuantityText>,
    /// Maximum resources that the container may use.
    #[schemars(schema_with = "limits_schema")]
    pub limits: BTreeMap<String, QuantityText>,
}

/// A quantity as text; a number is accepted too, as in every pod.
#[derive(Serialize, Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[serde(transparent)]
pub struct QuantityText(pub String);

impl<'de> Deserialize<'de> for QuantityText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "expected a quantity such as 500m or 10Gi")]
        enum Either {
            Number(serde_json::Number),
            Text(String),
        }
        Ok(Self(match Either::deserialize(deserializer)? {
            Either::Number(number) => number.to_string(),
            Either::Text(text) => text,
        }))
    }
}

impl JsonSchema for QuantityText {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "QuantityText".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "x-kubernetes-int-or-string": true, "maxLength": 32 })
    }
}
