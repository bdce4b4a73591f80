//! `spec.tls`: TLS for clients and peers, each with a separate CA.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cel::rules;

/// TLS for clients and peers. The modes are immutable, because members with different modes cannot communicate.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsSpec {
    /// TLS for client connections. Immutable.
    pub client: ClientTlsSpec,
    /// TLS between members, which is always mutual when enabled. Immutable.
    pub peer: PeerTlsSpec,
    /// Additional DNS names and IP addresses for the server certificate, such as those of a load balancer. Changes apply without a restart.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 253)))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.all(one, one.matches('^(([*][.])?[a-z0-9]([a-z0-9-]*[a-z0-9])?([.][a-z0-9]([a-z0-9-]*[a-z0-9])?)*|[0-9a-f]*:[0-9a-f]*:[0-9a-f:.]*)$'))", "tls.serverNames must contain lower-case DNS names or IP addresses, such as etcd.example.org and 192.0.2.7")])))]
    pub server_names: Vec<String>,
}

/// The client plane. With `Operator` a Secret `NAME-client-tls` with a client certificate is issued.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[schemars(extend("x-kubernetes-validations" = rules(&[("self == oldSelf", "tls.client cannot be changed after creation: create a new cluster with the other mode")])))]
#[serde(rename_all = "camelCase", default)]
pub struct ClientTlsSpec {
    /// Client TLS mode. Operator: the operator issues and renews the certificates, including a client certificate in the Secret
    /// NAME-client-tls. Disabled: plaintext. Defaults to Operator.
    pub mode: TlsMode,
    /// Requires clients to present a certificate from the client CA (mTLS). Ignored if mode is Disabled. Defaults to true.
    pub require_client_certificates: bool,
}

impl Default for ClientTlsSpec {
    fn default() -> Self {
        Self { mode: TlsMode::Operator, require_client_certificates: true }
    }
}

/// The peer plane.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[schemars(extend("x-kubernetes-validations" = rules(&[("self == oldSelf", "tls.peer cannot be changed after creation: create a new cluster with the other mode")])))]
#[serde(rename_all = "camelCase", default)]
pub struct PeerTlsSpec {
    /// Peer TLS mode. Operator: mTLS with certificates issued by the operator. Disabled: plaintext, which requires the annotation
    /// quorate.io/allow-plaintext-peers: "true", because anyone who can reach the peer port can then act as a member. Defaults to Operator.
    pub mode: TlsMode,
}

impl Default for PeerTlsSpec {
    fn default() -> Self {
        Self { mode: TlsMode::Operator }
    }
}

/// The TLS mode of a plane.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TlsMode {
    Operator,
    Disabled,
}
