//! The certificates that the operator issues: three CAs (peer, client, admin) and their leaves. Separate CAs ensure
//! that no client certificate is valid for Raft, and that no shared issuer can impersonate the operator.
//!
//! CA keys are never mounted in pods. The operator's own certificate for the admin plane is kept only in memory.

mod constraints;
mod issue;
pub(crate) mod issuer;
mod key;
mod rotation;
pub(crate) mod staged;

use std::net::IpAddr;

use jiff::{SignedDuration, Timestamp};
use x509_parser::extensions::GeneralName;
use x509_parser::pem::Pem;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::desired::Desired;
use crate::desired::certificates::Source;

pub use crate::compat::in_tls::*;
pub(crate) use issue::user_client;
pub use issue::{Authority, Pair, authority, leaf, operator_client, token};
pub use rotation::{Held, outdated, rotate, signer, spent, trusts, worn};

/// Lifetime of a CA: ten years.
pub const AUTHORITY_LIFE: SignedDuration = SignedDuration::from_hours(3_650 * 24);
/// Lifetime of a leaf: 90 days.
pub const LEAF_LIFE: SignedDuration = SignedDuration::from_hours(90 * 24);
/// A leaf is renewed this long before it expires: 30 days.
pub const RENEW_BEFORE: SignedDuration = SignedDuration::from_hours(30 * 24);
/// A CA is replaced this long before it expires, so that it outlives every leaf that it signs.
pub const ROTATE_BEFORE: SignedDuration = LEAF_LIFE;
/// Certificates are backdated by this much, to tolerate clock skew.
pub const BACKDATE: SignedDuration = SignedDuration::from_hours(1);

/// A traffic plane with a separate CA.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Plane {
    Peers,
    Clients,
    Admin,
}

impl Plane {
    /// The planes whose certificates may come from another source than the operator.
    pub(crate) const CONFIGURABLE: [Self; 2] = [Self::Peers, Self::Clients];

    pub(crate) fn source(self, desired: &Desired) -> &Source {
        match self {
            Self::Peers if desired.tls.peer => &desired.certificates.peer,
            Self::Clients if desired.tls.client => &desired.certificates.client,
            _ => &Source::Operator,
        }
    }

    /// The certificate that members present on this plane.
    pub(crate) fn presented(self) -> LeafKind {
        match self {
            Self::Peers => LeafKind::Peer,
            Self::Clients => LeafKind::Server,
            Self::Admin => LeafKind::Admin,
        }
    }

    pub(crate) fn leaves(self) -> impl Iterator<Item = LeafKind> {
        std::iter::once(self.presented()).chain(self.presented().counterpart())
    }

    /// Name of cert-manager's Certificate for this plane, and of its Secret.
    pub(crate) fn issued_name(self, desired: &Desired) -> String {
        format!("{}-{}-issued", desired.name, if self == Self::Peers { "peer" } else { "server" })
    }

    /// Name of the Secret that the certificates come from, unless the operator's CA signs them.
    pub(crate) fn source_secret(self, desired: &Desired) -> Option<String> {
        match self.source(desired) {
            Source::Operator => None,
            Source::Ca(name) | Source::Secret(name) => Some(name.clone()),
            Source::CertManager(_) => Some(self.issued_name(desired)),
        }
    }
}

/// The purpose of a leaf certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LeafKind {
    /// Used between members, as both server and client certificate.
    Peer,
    /// Presented by members to clients.
    Server,
    /// Presented by members to the operator.
    Admin,
    /// Given to users as `NAME-client-tls`.
    Client,
}

impl LeafKind {
    /// The plane whose CA signs it.
    pub fn plane(self) -> Plane {
        match self {
            Self::Peer => Plane::Peers,
            Self::Server | Self::Client => Plane::Clients,
            Self::Admin => Plane::Admin,
        }
    }

    /// The leaf whose Secret has the CA bundle that verifies this one. `None` for leaves that are verified with their
    /// own Secret's bundle, or by the operator.
    pub fn counterpart(self) -> Option<Self> {
        match self {
            Self::Server => Some(Self::Client),
            Self::Client => Some(Self::Server),
            Self::Peer | Self::Admin => None,
        }
    }
}

/// A Secret of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SecretKind {
    Authority(Plane),
    Leaf(LeafKind),
    /// The bearer token of the admin plane when the client plane has no TLS.
    Token,
}

impl SecretKind {
    /// Name of the Secret.
    pub fn name(self, desired: &Desired) -> String {
        let suffix = match self {
            Self::Authority(Plane::Peers) => "peer-ca",
            Self::Authority(Plane::Clients) => "client-ca",
            Self::Authority(Plane::Admin) => "admin-ca",
            Self::Leaf(LeafKind::Peer) => "peer-tls",
            Self::Leaf(LeafKind::Server) => "server-tls",
            Self::Leaf(LeafKind::Admin) => "admin-tls",
            Self::Leaf(LeafKind::Client) => "client-tls",
            Self::Token => "admin-token",
        };
        format!("{}-{suffix}", desired.name)
    }

    /// Whether the Secret outlives the `QuorateCluster` when its volumes are retained.
    pub fn is_retained(self) -> bool {
        matches!(self, Self::Authority(_))
    }
}

/// The Secrets that a cluster needs, CAs before their leaves.
pub fn needed(desired: &Desired) -> Vec<SecretKind> {
    let mut needed = Vec::new();
    if desired.tls.peer {
        needed.extend([SecretKind::Authority(Plane::Peers), SecretKind::Leaf(LeafKind::Peer)]);
    }
    if desired.tls.client {
        needed.extend([
            SecretKind::Authority(Plane::Clients),
            SecretKind::Authority(Plane::Admin),
            SecretKind::Leaf(LeafKind::Server),
            SecretKind::Leaf(LeafKind::Client),
            SecretKind::Leaf(LeafKind::Admin),
        ]);
    } else {
        needed.push(SecretKind::Token);
    }
    needed
}

/// The subject alternative names of a leaf. Peer and admin names are under this cluster's headless Service.
pub fn names(desired: &Desired, kind: LeafKind) -> Vec<String> {
    let domain = &desired.platform.domain;
    let peers = format!("{}.{}.svc", desired.peers_service(), desired.namespace);
    let mut names = vec![format!("*.{peers}"), format!("*.{peers}.{domain}")];
    match kind {
        LeafKind::Peer | LeafKind::Admin => {}
        LeafKind::Client => names.clear(),
        LeafKind::Server => {
            for name in std::iter::once(desired.name.as_str()).chain(desired.group_service()) {
                let (short, host) = (format!("{name}.{}", desired.namespace), desired.service_host(name));
                names.extend([name.to_owned(), short, host.clone(), format!("{host}.{domain}")]);
            }
            names.extend(["localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned()]);
            names.extend(desired.server_names.iter().cloned());
        }
    }
    names
}

/// The expiry and renewal times of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Life {
    pub not_after: Timestamp,
    pub renew_at: Timestamp,
}

/// Why a certificate cannot be read or issued.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no valid PEM certificate: {detail}")]
    NoCertificate { detail: String },
    #[error("cannot issue a certificate: {0}")]
    Making(#[from] rcgen::Error),
    #[error("the Unix time {seconds} is out of range for a certificate")]
    Time { seconds: i64 },
}

/// Reads the expiry of the first certificate in a PEM text.
pub fn life(pem: &[u8]) -> Result<Life, Error> {
    let unreadable = |detail: String| Error::NoCertificate { detail };
    let block = Pem::iter_from_buffer(pem)
        .next()
        .ok_or_else(|| unreadable("empty".to_owned()))?
        .map_err(|error| unreadable(error.to_string()))?;
    let (_, certificate) = X509Certificate::from_der(&block.contents).map_err(|error| unreadable(error.to_string()))?;
    let seconds = certificate.validity().not_after.timestamp();
    let not_after = Timestamp::from_second(seconds).map_err(|_| Error::Time { seconds })?;
    let before = if certificate.is_ca() { ROTATE_BEFORE } else { RENEW_BEFORE };
    let renew_at = not_after.checked_sub(before).map_err(|_| Error::Time { seconds })?;
    Ok(Life { not_after, renew_at })
}

/// The expiry of a user's CA, and the time by which the user should have renewed it. Tools such as cert-manager renew earlier.
pub(crate) fn supplied_life(pem: &str) -> Option<Life> {
    let (start, end) = inspect(pem, |ca| (ca.validity().not_before.timestamp(), ca.validity().not_after.timestamp()))?;
    let margin = ((end - start) / 6).min(RENEW_BEFORE.as_secs());
    Some(Life { not_after: Timestamp::from_second(end).ok()?, renew_at: Timestamp::from_second(end - margin).ok()? })
}

/// Whether a key pair is usable, was issued with this lifetime, and has more than a third of it left.
pub(crate) fn is_fresh(pair: &Pair, lifetime: SignedDuration, now: Timestamp) -> bool {
    let validity = inspect(&pair.certificate, |leaf| {
        (leaf.validity().not_before.timestamp(), leaf.validity().not_after.timestamp())
    });
    issuer::unusable(pair, now).is_none()
        && validity.is_some_and(|(start, end)| {
            end - start == (lifetime + BACKDATE).as_secs() && end - now.as_second() > lifetime.as_secs() / 3
        })
}

/// Whether a client can authenticate with a certificate that another issuer renews, and its renewal is not overdue.
pub(crate) fn is_current_client(pair: &Pair, now: Timestamp) -> bool {
    let is_client = inspect(&pair.certificate, |leaf| {
        leaf.extended_key_usage().ok().flatten().is_none_or(|usage| usage.value.client_auth)
    });
    issuer::unusable(pair, now).is_none()
        && is_client == Some(true)
        && supplied_life(&pair.certificate).is_some_and(|life| now < life.renew_at)
}

/// Reads from the first certificate in a PEM text; `None` if there is none.
fn inspect<T>(pem: &str, read: impl FnOnce(&X509Certificate<'_>) -> T) -> Option<T> {
    let block = Pem::iter_from_buffer(pem.as_bytes()).next()?.ok()?;
    Some(read(&block.parse_x509().ok()?))
}

/// The common name of the first certificate in a PEM text.
pub(crate) fn common_name(pem: &str) -> Option<String> {
    inspect(pem, |certificate| Some(certificate.subject().iter_common_name().next()?.as_str().ok()?.to_owned()))?
}

/// The first of these names and addresses that is not in the first certificate of a PEM text.
pub fn lacks<'a>(pem: &[u8], names: &'a [String]) -> Option<&'a str> {
    let block = Pem::iter_from_buffer(pem).next()?.ok()?;
    let certificate = block.parse_x509().ok()?;
    let extension = certificate.subject_alternative_name().ok().flatten();
    let held: Vec<&GeneralName<'_>> = extension.iter().flat_map(|extension| &extension.value.general_names).collect();
    let is_held = |wanted: &str| match wanted.parse::<IpAddr>() {
        Ok(IpAddr::V4(wanted)) => held.contains(&&GeneralName::IPAddress(&wanted.octets())),
        Ok(IpAddr::V6(wanted)) => held.contains(&&GeneralName::IPAddress(&wanted.octets())),
        Err(_) => held.contains(&&GeneralName::DNSName(wanted)),
    };
    names.iter().map(String::as_str).find(|name| !is_held(name))
}

#[cfg(test)]
mod tests;
