//! `spec.tls`: TLS for clients and peers, each with a separate CA.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cel::rules;

/// TLS for clients and peers. The modes are immutable, because members with different modes cannot communicate.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsSpec {
    /// TLS for client connections.
    pub client: ClientTlsSpec,
    /// TLS between members, which is always mutual when enabled.
    pub peer: PeerTlsSpec,
    /// Additional DNS names and IP addresses for the server certificate, such as those of a load balancer. Changes apply without a restart.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 253)))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.all(one, one.matches('^(([*][.])?[a-z0-9]([a-z0-9-]*[a-z0-9])?([.][a-z0-9]([a-z0-9-]*[a-z0-9])?)*|[0-9a-f]*:[0-9a-f]*:[0-9a-f:.]*)$'))", "tls.serverNames must contain lower-case DNS names or IP addresses, such as etcd.example.org and 192.0.2.7")])))]
    pub server_names: Vec<String>,
    /// Seconds that clients have to reload their Secret after the client CA or its source changes. From 10 to 2592000 (30 days). Defaults
    /// to 3600.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 10, max = 2_592_000))]
    pub rotation_grace_seconds: Option<i64>,
}

/// The client plane. With `Operator` a Secret `NAME-client-tls` with a client certificate is issued.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[schemars(extend("x-kubernetes-validations" = rules(&[("self.mode == oldSelf.mode && self.requireClientCertificates == oldSelf.requireClientCertificates", "tls.client cannot be changed after creation, except for its certificates: create a new cluster with the other mode"),
    ("self.mode != 'Disabled' || !has(self.certificates)", "tls.client.certificates cannot be set with mode Disabled")])))]
#[serde(rename_all = "camelCase", default)]
pub struct ClientTlsSpec {
    /// Client TLS mode. Operator: the operator issues and renews the certificates, including a client certificate in the Secret
    /// NAME-client-tls, unless certificates names another source. Disabled: plaintext. Immutable. Defaults to Operator.
    pub mode: TlsMode,
    /// Requires clients to present a certificate from the client CA (mTLS). Ignored if mode is Disabled. Defaults to true.
    pub require_client_certificates: bool,
    /// Source of the server certificate. With caSecret, that CA signs client certificates too; otherwise the operator's CA does. Changes
    /// cause no downtime. Defaults to the operator's CA.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificates: Option<CertificateSource>,
    /// Also accepts client certificates from the CA of the server certificate. Anyone who can obtain one with the common name root then
    /// has full access. With issuerRef, the QuorateUsers' certificates come from that issuer. Defaults to false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub trust_server_issuer: bool,
}

impl Default for ClientTlsSpec {
    fn default() -> Self {
        Self {
            mode: TlsMode::Operator,
            require_client_certificates: true,
            certificates: None,
            trust_server_issuer: false,
        }
    }
}

/// The peer plane.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[schemars(extend("x-kubernetes-validations" = rules(&[("self.mode == oldSelf.mode", "tls.peer cannot be changed after creation, except for its certificates: create a new cluster with the other mode"),
    ("self.mode != 'Disabled' || !has(self.certificates)", "tls.peer.certificates cannot be set with mode Disabled")])))]
#[serde(rename_all = "camelCase", default)]
pub struct PeerTlsSpec {
    /// Peer TLS mode. Operator: mTLS with certificates issued by the operator. Disabled: plaintext, which requires the annotation
    /// quorate.io/allow-plaintext-peers: "true", because anyone who can reach the peer port can then act as a member. Defaults to Operator.
    pub mode: TlsMode,
    /// Source of the peer certificate. Changes cause no downtime; setting or removing the field starts a rolling update. Defaults to the
    /// operator's CA.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificates: Option<CertificateSource>,
}

impl Default for PeerTlsSpec {
    fn default() -> Self {
        Self { mode: TlsMode::Operator, certificates: None }
    }
}

/// The source of a certificate: exactly one of the fields.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
#[schemars(extend("x-kubernetes-validations" = rules(&[("[has(self.issuerRef), has(self.secret), has(self.caSecret)].exists_one(one, one)", "certificates must set exactly one of issuerRef, secret and caSecret"),
    ("has(self.issuerRef) || !has(self.keyAlgorithm)", "certificates.keyAlgorithm requires issuerRef")])))]
#[serde(rename_all = "camelCase", default)]
pub struct CertificateSource {
    /// A cert-manager issuer. The operator creates the Certificate. The issuer must provide ca.crt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer_ref: Option<IssuerRef>,
    /// Name of your Secret with tls.crt, tls.key and ca.crt. You renew it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), pattern("^[a-z0-9][-.a-z0-9]*$"))]
    pub secret: Option<String>,
    /// Name of your Secret with a CA in tls.crt and tls.key. The operator issues and renews the certificates with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), pattern("^[a-z0-9][-.a-z0-9]*$"))]
    pub ca_secret: Option<String>,
    /// Algorithm and size of the keys that cert-manager generates. Requires issuerRef. Defaults to ECDSA-256.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_algorithm: Option<KeyAlgorithm>,
}

/// The algorithm and size of a private key.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum KeyAlgorithm {
    #[default]
    #[serde(rename = "ECDSA-256")]
    Ecdsa256,
    #[serde(rename = "ECDSA-384")]
    Ecdsa384,
    #[serde(rename = "RSA-2048")]
    Rsa2048,
    #[serde(rename = "RSA-3072")]
    Rsa3072,
    #[serde(rename = "RSA-4096")]
    Rsa4096,
}

/// A reference to a cert-manager issuer.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct IssuerRef {
    /// Name of the issuer.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Kind of the issuer, such as ClusterIssuer. Defaults to Issuer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub kind: Option<String>,
    /// API group of the issuer. Defaults to cert-manager.io.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub group: Option<String>,
}

/// The TLS mode of a plane.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TlsMode {
    Operator,
    Disabled,
}
