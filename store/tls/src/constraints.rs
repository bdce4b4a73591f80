//! The checks of Go's `crypto/x509` that webpki lacks, or does not apply to trusted certificates.

use rustls::pki_types::UnixTime;
use x509_parser::certificate::X509Certificate;
use x509_parser::error::X509Error;
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::x509::X509Version;

use crate::name_constraints;

/// The extensions 2.5.29.N that Go understands, and so accepts as critical.
const KNOWN_EXTENSIONS: [u8; 12] = [14, 15, 17, 19, 30, 31, 32, 33, 35, 36, 37, 54];

/// What the end-entity certificate is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Client,
    Server,
}

#[derive(thiserror::Error)]
#[error("the {role} {subject:?} {defect}")]
pub(crate) struct Violation {
    role: &'static str,
    subject: String,
    defect: Defect,
}

/// rustls puts the debug format into its error messages.
impl std::fmt::Debug for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self}")
    }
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
    #[error("has the unsupported critical extension {0}")]
    CriticalExtension(String),
    #[error("has name constraints that do not allow {0}")]
    Name(String),
    #[error("has an empty name constraints extension; issue it without one")]
    EmptyNameConstraints,
    #[error("requires a certificate policy that not all certificates of the chain have")]
    Policy,
}

/// Checks an end-entity certificate, apart from its issuer.
pub(crate) fn check_leaf(der: &[u8], now: UnixTime, purpose: Purpose) -> Result<(), Violation> {
    check("certificate", der, |certificate| check_use(certificate, now, purpose))
}

/// Checks a root or an intermediate CA against the certificates below it, of which the first is the end-entity certificate.
pub(crate) fn check_issuer(der: &[u8], below: &[&[u8]], now: UnixTime, purpose: Purpose) -> Result<(), Violation> {
    check("issuer", der, |certificate| {
        let constraints = certificate.basic_constraints()?.map(|extension| extension.value);
        // Versions 1 and 2 have no extensions. webpki rejects them as intermediates, as Go does.
        if !constraints.map_or(certificate.version() != X509Version::V3, |constraints| constraints.ca) {
            return Err(Defect::NotCa);
        }
        if certificate.key_usage()?.is_some_and(|usage| usage.value.flags != 0 && !usage.value.key_cert_sign()) {
            return Err(Defect::KeyUsage);
        }
        check_names(certificate, below)?;
        let found = below.len().saturating_sub(1);
        match constraints.and_then(|constraints| constraints.path_len_constraint) {
            Some(allowed) if found > allowed as usize => Err(Defect::PathLength { allowed, found }),
            _ => check_use(certificate, now, purpose),
        }
    })
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, X509Error> {
    Ok(x509_parser::parse_x509_certificate(der)?.1)
}

fn check_names(issuer: &X509Certificate<'_>, below: &[&[u8]]) -> Result<(), Defect> {
    let Some(constraints) = issuer.name_constraints()? else { return Ok(()) };
    below.iter().try_for_each(|der| {
        let certificate = parse(der)?;
        let mut names =
            certificate.subject_alternative_name()?.into_iter().flat_map(|names| &names.value.general_names);
        names
            .find(|name| !name_constraints::allow(constraints.value, name))
            .map_or(Ok(()), |name| Err(Defect::Name(name.to_string())))
    })
}

/// Checks `requireExplicitPolicy` in a chain without its root. Policy mappings and `anyPolicy` are not followed, so it is stricter than Go.
pub(crate) fn check_policies(chain: &[&[u8]]) -> Result<(), Violation> {
    let policies = |der: &&[u8]| -> Vec<String> {
        let Ok(certificate) = parse(der) else { return Vec::new() };
        let lists = certificate.extensions().iter().filter_map(|extension| match extension.parsed_extension() {
            ParsedExtension::CertificatePolicies(policies) => Some(policies),
            _ => None,
        });
        let Ok(mappings) = certificate.policy_mappings() else { return Vec::new() };
        let mappings = || mappings.iter().flat_map(|extension| &extension.value.mappings);
        let ids = lists.flatten().map(|policy| &policy.policy_id);
        // A mapped policy does not apply to the certificates below.
        ids.filter(|id| mappings().all(|mapping| mapping.issuer_domain_policy != **id))
            .map(|id| id.to_id_string())
            .collect()
    };
    let common =
        || chain.iter().map(policies).reduce(|common, own| common.into_iter().filter(|id| own.contains(id)).collect());
    chain.iter().enumerate().try_for_each(|(below, der)| {
        check("certificate", der, |certificate| {
            let skipped =
                certificate.policy_constraints()?.and_then(|constraints| constraints.value.require_explicit_policy);
            let is_required = skipped.is_some_and(|skipped| skipped as usize <= below);
            if is_required && common().unwrap_or_default().is_empty() { Err(Defect::Policy) } else { Ok(()) }
        })
    })
}

fn check(
    role: &'static str,
    der: &[u8],
    check: impl FnOnce(&X509Certificate<'_>) -> Result<(), Defect>,
) -> Result<(), Violation> {
    let unparsed = |error| Violation { role, subject: String::new(), defect: Defect::Malformed(error) };
    let certificate = parse(der).map_err(unparsed)?;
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
    if certificate.name_constraints()?.is_some_and(|constraints| name_constraints::are_empty(constraints.value)) {
        return Err(Defect::EmptyNameConstraints);
    }
    match (certificate.extended_key_usage()?.map(|extension| extension.value).filter(|usage| !usage.any), purpose) {
        (Some(usage), Purpose::Client) if !usage.client_auth => Err(Defect::ExtendedKeyUsage("clientAuth")),
        (Some(usage), Purpose::Server) if !usage.server_auth => Err(Defect::ExtendedKeyUsage("serverAuth")),
        _ => Ok(()),
    }
}

fn is_known(extension: &X509Extension<'_>) -> bool {
    if let ParsedExtension::NameConstraints(constraints) = extension.parsed_extension() {
        return name_constraints::are_supported(constraints);
    }
    matches!(extension.oid.as_bytes(), [0x55, 0x1d, id] if KNOWN_EXTENSIONS.contains(id))
}
