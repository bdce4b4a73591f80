//! `spec.service` and `spec.networkPolicy`: how clients reach a cluster, and which may.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cel::rules;
use super::embedded::{Embedded, Metadata};

/// The client Service.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[schemars(extend("x-kubernetes-validations" = rules(&[("self.type == 'LoadBalancer' || !has(self.loadBalancerSourceRanges)", "service.loadBalancerSourceRanges requires service.type LoadBalancer")])))]
#[serde(rename_all = "camelCase", default)]
pub struct ServiceSpec {
    /// Type of the Service. Add a load balancer's name or address to tls.serverNames. Defaults to ClusterIP.
    #[serde(rename = "type")]
    pub type_: ServiceType,
    /// Additional labels and annotations of the Service.
    pub metadata: Metadata,
    /// CIDRs from which the load balancer accepts connections. Defaults to all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 64)))]
    pub load_balancer_source_ranges: Vec<String>,
}

/// The type of a Service.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ServiceType {
    #[default]
    #[serde(rename = "ClusterIP")]
    ClusterIp,
    NodePort,
    LoadBalancer,
}

/// The NetworkPolicy of the members. Members, the operator and backup pods always have the access that they need.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct NetworkPolicySpec {
    /// Sources that may connect to the client port, each a NetworkPolicyPeer. Defaults to the cluster's namespace and
    /// auth.allowedNamespaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub clients: Option<Vec<Embedded>>,
    /// Sources that may scrape the metrics port, each a NetworkPolicyPeer. Defaults to none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub metrics: Vec<Embedded>,
}
