//! `QuorateUser`: the identity and permissions of one application, and the Secret with which it connects.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::auth::Permission;
use super::cel::rules;
use super::embedded::Metadata;

/// The cluster, the permissions and the Secret of the user.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "QuorateUser",
    namespaced,
    cel,
    doc = "A user of a QuorateCluster, with a Secret that holds its credentials. Deleting it revokes its access.",
    derive = "PartialEq",
    shortname = "qu",
    category = "quorate",
    status = "QuorateUserStatus",
    selectable = ".spec.cluster",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type=='Ready')].status"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type=='Ready')].reason"),
    printcolumn(name = "Secret", type_ = "string", json_path = ".status.secret"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("size(self.metadata.name) <= 200").message("metadata.name must have at most 200 characters"),
    validation = Rule::new("self.spec.cluster == oldSelf.spec.cluster && (has(self.spec.clusterNamespace) ? self.spec.clusterNamespace : '') == (has(oldSelf.spec.clusterNamespace) ? oldSelf.spec.clusterNamespace : '')")
        .message("spec.cluster and spec.clusterNamespace cannot be changed: create another QuorateUser")
)]
#[serde(rename_all = "camelCase")]
pub struct QuorateUserSpec {
    /// Name of the QuorateCluster. Immutable.
    #[schemars(length(min = 1, max = 40), pattern("^[a-z][-a-z0-9]*$"))]
    pub cluster: String,
    /// Namespace of the QuorateCluster, whose spec.auth.allowedNamespaces must list this user's namespace. Immutable. Defaults to the
    /// user's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63), pattern("^[a-z0-9][-a-z0-9]*$"))]
    pub cluster_namespace: Option<String>,
    /// Makes the QuorateUsers with this namespace, name and ID in several Kubernetes clusters the same user. Changing it revokes the user's
    /// credentials, and reusing it makes them valid again. Defaults to metadata.uid.
    #[serde(rename = "sharedID", default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub shared_id: Option<String>,
    /// Keys and prefixes that the user may access.
    #[serde(default)]
    #[schemars(length(max = 64))]
    pub permissions: Vec<Permission>,
    /// Grants the root role: access to all keys, and administration such as compaction and snapshots. Defaults to false.
    #[serde(default)]
    pub root: bool,
    /// How the user authenticates. Defaults to Certificate if the cluster requires client certificates, and to Password otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authentication: Option<Authentication>,
    /// The Secret with the credentials, the CA and the endpoints.
    #[serde(default)]
    pub secret: UserSecretSpec,
}

/// How a user authenticates.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authentication {
    Certificate,
    Password,
}

/// The Secret of a user, in the user's namespace.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[schemars(extend("x-kubernetes-validations" = rules(&[("self.format == oldSelf.format && (has(self.name) ? self.name : '') == (has(oldSelf.name) ? oldSelf.name : '')", "secret.name and secret.format cannot be changed: create another QuorateUser")])))]
#[serde(rename_all = "camelCase", default)]
pub struct UserSecretSpec {
    /// Name of the Secret. With the format ClusterAPI, name of the Cluster API cluster. Immutable. Defaults to the user's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 200), pattern("^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"))]
    pub name: Option<String>,
    /// Layout of the Secret. Kubeadm adds the files of kubeadm's external etcd. ClusterAPI writes the Secrets NAME-etcd and
    /// NAME-apiserver-etcd-client. Immutable. Defaults to Default.
    pub format: SecretFormat,
    /// Client URLs to put in the Secret, such as that of a load balancer. Defaults to the URL of the client Service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 300), pattern("^https?://[^,\\s]+$")))]
    pub endpoints: Vec<String>,
    /// Lifetime of the client certificate in days, from 1 to 3650. It is renewed after two thirds of that. Defaults to 90, and to 1825 with
    /// the formats Kubeadm and ClusterAPI, whose consumers copy the certificate once.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 3_650))]
    pub certificate_days: Option<i32>,
    /// Additional labels and annotations of the Secret.
    pub metadata: Metadata,
}

/// The layout of a user's Secret.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum SecretFormat {
    #[default]
    Default,
    Kubeadm,
    #[serde(rename = "ClusterAPI")]
    ClusterApi,
}

/// State of the user.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct QuorateUserStatus {
    /// Generation of the spec that the conditions describe.
    pub observed_generation: Option<i64>,
    /// Name of the user in the cluster. Without spec.sharedID it is unique, so the credentials of a deleted QuorateUser never work again.
    pub username: Option<String>,
    /// Name of the Secret with the credentials.
    pub secret: Option<String>,
    /// Expiry of the client certificate, which is renewed after two thirds of its lifetime.
    pub not_after: Option<Time>,
    /// Conditions of the user: Ready, and Reconciling or Stalled while it is not ready.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}
