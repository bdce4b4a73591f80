//! The checks of Go's `crypto/x509` that webpki does not apply to trusted certificates.

use rustls::pki_types::UnixTime;
use x509_parser::certificate::X509Certificate;
use x509_parser::error::X509Error;
use x509_parser::extensions::X509Extension;
use x509_parser::x509::X509Version;

/// The extensions 2.5.29.N that Go understands, and so accepts as critical.
const KNOWN_EXTENSIONS: [u8; 12] = [14, 15, 17, 19, 30, 31, 32, 33, 35, 36, 37, 54];

/// What the end-entity certificate is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Client,
    Server,
}

#[derive(Debug, thiserror::Error)]
#[error("the {role} {subject:?} {defect}")]
pub(crate) struct Violation {
    role: &'static str,
    subject: String,
    defect: Defect,
}

#[derive(Debug, thiserror::Error)]
enum Defect {
    #[error("cannot be parsed: {0}")]
    Malformed(#[from] X509Error),
    #[error("is not a CA, so it cannot sign certificates; issue it with `basicConstraints=critical,CA:TRUE`")]
    NotCa,
    #[error("has a key usage that does not include signing certificates; issue it with `keyUsage=keyCertSign`")]
    KeyUsage,
    #[error("allows {allowed} intermediate CAs, but the chain has {found}")]
    PathLength { allowed: u32, found: usize },
    #[error("expired on {0}; renew it")]
    Expired(String),
    #[error("is not valid before {0}; check the clocks")]
    NotYetValid(String),
    #[error("has an extended key usage that does not include {0}")]
    ExtendedKeyUsage(&'static str),
    #[error("has the unknown critical extension {0}")]
    CriticalExtension(String),
}

/// Checks a certificate that is in the CA file itself, and so needs no issuer.
pub(crate) fn check_pinned(der: &[u8], now: UnixTime, purpose: Purpose) -> Result<(), Violation> {
    check("certificate", der, |certificate| check_use(certificate, now, purpose))
}

/// Checks a root or an intermediate CA that has `below` intermediate CAs between it and the end-entity certificate.
pub(crate) fn check_issuer(der: &[u8], below: usize, now: UnixTime, purpose: Purpose) -> Result<(), Violation> {
    check("issuer", der, |certificate| {
        let constraints = certificate.basic_constraints()?.map(|extension| extension.value);
        // Versions 1 and 2 have no extensions. webpki rejects them as intermediates, as Go does.
        if !constraints.map_or(certificate.version() != X509Version::V3, |constraints| constraints.ca) {
            return Err(Defect::NotCa);
        }
        if certificate.key_usage()?.is_some_and(|usage| usage.value.flags != 0 && !usage.value.key_cert_sign()) {
            return Err(Defect::KeyUsage);
        }
        match constraints.and_then(|constraints| constraints.path_len_constraint) {
            Some(allowed) if below > allowed as usize => Err(Defect::PathLength { allowed, found: below }),
            _ => check_use(certificate, now, purpose),
        }
    })
}

fn check(
    role: &'static str,
    der: &[u8],
    check: impl FnOnce(&X509Certificate<'_>) -> Result<(), Defect>,
) -> Result<(), Violation> {
    let unparsed = |error| Violation { role, subject: String::new(), defect: X509Error::from(error).into() };
    let (_, certificate) = x509_parser::parse_x509_certificate(der).map_err(unparsed)?;
    check(&certificate).map_err(|defect| Violation { role, subject: certificate.subject().to_string(), defect })
}

fn check_use(certificate: &X509Certificate<'_>, now: UnixTime, purpose: Purpose) -> Result<(), Defect> {
    let (validity, now) = (certificate.validity(), now.as_secs().cast_signed());
    if now < validity.not_before.timestamp() {
        return Err(Defect::NotYetValid(validity.not_before.to_string()));
    }
    if now > validity.not_after.timestamp() {
        return Err(Defect::Expired(validity.not_after.to_string()));
    }
    if let Some(extension) =
        certificate.extensions().iter().find(|extension| extension.critical && !is_known(extension))
    {
        return Err(Defect::CriticalExtension(extension.oid.to_id_string()));
    }
    match (certificate.extended_key_usage()?.map(|extension| extension.value).filter(|usage| !usage.any), purpose) {
        (Some(usage), Purpose::Client) if !usage.client_auth => Err(Defect::ExtendedKeyUsage("clientAuth")),
        (Some(usage), Purpose::Server) if !usage.server_auth => Err(Defect::ExtendedKeyUsage("serverAuth")),
        _ => Ok(()),
    }
}

fn is_known(extension: &X509Extension<'_>) -> bool {
    matches!(extension.oid.as_bytes(), [0x55, 0x1d, id] if KNOWN_EXTENSIONS.contains(id))
}
