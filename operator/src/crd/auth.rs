//! `spec.auth`: authentication, and what the `QuorateUser`s of other namespaces may be granted.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cel::rules;

/// Authentication and users.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[schemars(extend("x-kubernetes-validations" = rules(&[("self.enabled || !has(self.allowedNamespaces) || size(self.allowedNamespaces) == 0", "auth.allowedNamespaces requires auth.enabled, because without authentication every client has full access")])))]
#[serde(rename_all = "camelCase", default)]
pub struct AuthSpec {
    /// Enables authentication. If false, users and their Secrets are created but permissions are not enforced. Defaults to true.
    pub enabled: bool,
    /// Other namespaces that may have QuorateUsers of this cluster, and the most that each may request. By default, only the cluster's
    /// own namespace may.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub allowed_namespaces: Vec<AllowedNamespace>,
}

impl Default for AuthSpec {
    fn default() -> Self {
        Self { enabled: true, allowed_namespaces: Vec::new() }
    }
}

/// The limit of what the users in one namespace may request.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct AllowedNamespace {
    /// Name of the namespace.
    #[schemars(length(min = 1, max = 63))]
    pub name: String,
    /// Keys and prefixes that its users may request, wholly or in part.
    #[serde(default)]
    #[schemars(length(max = 64))]
    pub permissions: Vec<Permission>,
    /// Lets its users request the root role, and any permission. Defaults to false.
    #[serde(default)]
    pub root: bool,
}

/// Access to one key, or to all keys with a prefix.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[schemars(extend("x-kubernetes-validations" = rules(&[("has(self.key) != has(self.prefix)", "a permission must set exactly one of key and prefix")])))]
#[serde(rename_all = "camelCase")]
pub struct Permission {
    /// One key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub key: Option<String>,
    /// Prefix of the keys. End it with a separator: /shop also covers /shopping.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub prefix: Option<String>,
    /// Read (includes watching), Write or ReadWrite. Defaults to ReadWrite.
    #[serde(default)]
    pub access: KeyAccess,
}

/// What a permission allows.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum KeyAccess {
    Read,
    Write,
    #[default]
    ReadWrite,
}
