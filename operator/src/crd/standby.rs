//! `spec.standby`, `spec.replicationGroup` and `status.standby`: the cluster follows another one until it is promoted.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cel::rules;

/// The source of a standby cluster.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
#[serde(rename_all = "camelCase")]
pub struct StandbySpec {
    /// Client URLs of the source, an etcd or Quorate cluster, such as https://etcd-0.etcd:2379.
    #[schemars(length(min = 1, max = 9), inner(length(max = 270)))]
    #[schemars(extend("x-kubernetes-validations" = endpoint_rules()))]
    pub endpoints: Vec<String>,

    /// Name of a Secret whose key ca.crt has the CAs of the source's certificates. Defaults to the image's CAs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret: Option<String>,

    /// Name of a Secret whose keys tls.crt and tls.key have a client certificate for the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub certificate_secret: Option<String>,

    /// Name of a Secret whose keys username and password identify a user with the root role in the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub user_secret: Option<String>,

    /// Rejects writes and lease calls instead of forwarding them to the source. Defaults to false.
    #[serde(default)]
    pub read_only: bool,
}

fn endpoint_rules() -> serde_json::Value {
    let rule = format!("self.all(one, one.matches('^https?://{}$'))", super::observability::HOST_AND_PORT);
    rules(&[(
        rule.as_str(),
        "standby.endpoints must be URLs with a scheme and a port, such as https://etcd-0.etcd:2379",
    )])
}

/// The QuorateClusters in one namespace that replicate the same data.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct ReplicationGroupSpec {
    /// Names of the primary and its standbys, including this cluster. The QuorateUsers of each are users of all. A name need not exist in
    /// this Kubernetes cluster.
    #[schemars(length(min = 1, max = 8), inner(length(min = 1, max = 40), pattern("^[a-z][-a-z0-9]*$")))]
    #[schemars(extend("x-kubernetes-list-type" = "set"))]
    pub clusters: Vec<String>,
    /// Name of a Service that follows the primary. It becomes the endpoint in the users' Secrets. By default, there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63), pattern("^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    pub service: Option<String>,
}

/// Replication from the source, as the leader reports it.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
#[serde(rename_all = "camelCase")]
pub struct StandbyStatus {
    /// Seeding, Following, Promoting or Primary.
    pub phase: String,
    /// Age of the newest replicated state of the source, rounded down to a power of two. 0 if it is less than 8 seconds.
    pub lag_seconds: i64,
    /// Why the source is not followed, or how the data differs from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// The options of a promotion.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct Promote {
    /// Promotes without the source, which must be permanently stopped. Writes that were not replicated are lost. Defaults to false.
    pub force: bool,
    /// Promotes even if clients still read from the source. Defaults to false.
    pub allow_clients: bool,
    /// Promotes without comparing HashKV with the source. Defaults to false.
    pub skip_hash_check: bool,
    /// With `force`, promotes although another standby has fenced the source. That cluster must be permanently stopped. Defaults to false.
    pub ignore_fence: bool,
    /// Promotes even if users would lose or regain their access, or authentication would be disabled. `force` implies it. Defaults to false.
    pub allow_user_changes: bool,
    /// The users that the planner has checked. The members abort the promotion if the source has others. Not a field of the CRD.
    #[serde(skip)]
    pub users_hash: Option<u64>,
}

/// A rejoin has no options.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Rejoin {}
