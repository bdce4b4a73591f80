//! The sources of a cluster's certificates.

use jiff::SignedDuration;

use crate::crd::TlsSpec;
use crate::crd::tls::{CertificateSource, IssuerRef, KeyAlgorithm};

const GRACE_SECONDS_DEFAULT: i64 = 3_600;

/// Where the certificates of one plane come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    Operator,
    /// The Secret with the user's CA.
    Ca(String),
    /// The Secret with the user's certificate.
    Secret(String),
    CertManager(IssuerRef),
}

/// The sources of both planes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificates {
    pub client: Source,
    pub peer: Source,
    /// The keys that cert-manager generates for each plane.
    pub client_key: KeyAlgorithm,
    pub peer_key: KeyAlgorithm,
    /// Whether members accept client certificates from the issuer of the server certificate.
    pub trusts_server_issuer: bool,
    /// How long clients have to reload their Secret during a rotation.
    pub grace: SignedDuration,
}

impl Certificates {
    pub(super) fn of(tls: &TlsSpec) -> Self {
        let source = |source: &Option<CertificateSource>| {
            let CertificateSource { issuer_ref, secret, ca_secret, key_algorithm: _ } =
                source.clone().unwrap_or_default();
            let source =
                issuer_ref.map(Source::CertManager).or(secret.map(Source::Secret)).or(ca_secret.map(Source::Ca));
            source.unwrap_or(Source::Operator)
        };
        let key = |source: &Option<CertificateSource>| {
            source.as_ref().and_then(|source| source.key_algorithm).unwrap_or_default()
        };
        Self {
            client: source(&tls.client.certificates),
            peer: source(&tls.peer.certificates),
            client_key: key(&tls.client.certificates),
            peer_key: key(&tls.peer.certificates),
            trusts_server_issuer: tls.client.trust_server_issuer,
            grace: SignedDuration::from_secs(tls.rotation_grace_seconds.unwrap_or(GRACE_SECONDS_DEFAULT)),
        }
    }
}
