//! Name constraints with Go's rules. webpki rejects every chain with a constraint on URIs, email addresses or directory names, which CAs of
//! SPIFFE, Vault and Active Directory have.

use std::mem::discriminant;
use std::net::IpAddr;

use x509_parser::extensions::GeneralName::{self, DNSName, IPAddress, RFC822Name, URI};
use x509_parser::extensions::{GeneralSubtree, NameConstraints};

/// Go ignores constraints on other kinds of names, unless the extension is critical.
pub(crate) fn are_supported(constraints: &NameConstraints<'_>) -> bool {
    bases(&constraints.permitted_subtrees).chain(bases(&constraints.excluded_subtrees)).all(is_supported)
}

pub(crate) fn are_empty(constraints: &NameConstraints<'_>) -> bool {
    bases(&constraints.permitted_subtrees).chain(bases(&constraints.excluded_subtrees)).next().is_none()
}

fn is_supported(name: &GeneralName<'_>) -> bool {
    matches!(name, DNSName(_) | IPAddress(_) | RFC822Name(_) | URI(_))
}

fn bases<'a>(subtrees: &'a Option<Vec<GeneralSubtree<'a>>>) -> impl Iterator<Item = &'a GeneralName<'a>> {
    subtrees.iter().flatten().map(|subtree| &subtree.base)
}

/// Whether a certificate below the constrained CA may have this subject alternative name.
pub(crate) fn allow(constraints: &NameConstraints<'_>, name: &GeneralName<'_>) -> bool {
    if !is_supported(name) {
        return !matches!(name, GeneralName::Invalid(..));
    }
    let mut permitted =
        bases(&constraints.permitted_subtrees).filter(|base| discriminant(*base) == discriminant(name)).peekable();
    (matches!(name, IPAddress(_)) || domain(name).is_some())
        && (permitted.peek().is_none() || permitted.any(|base| contains(base, name)))
        && !bases(&constraints.excluded_subtrees)
            .any(|base| is_malformed(base) || contains(base, name) || wildcard_matches(name, base))
}

/// Such an exclusion would match nothing, so Go rejects its CA.
fn is_malformed(base: &GeneralName<'_>) -> bool {
    matches!(base, DNSName(text) | RFC822Name(text) | URI(text) if text.ends_with('.') || text.contains(".."))
}

/// The domain in a name; `None` if it has no valid one.
fn domain<'a>(name: &GeneralName<'a>) -> Option<&'a str> {
    let domain = match *name {
        DNSName(domain) => domain,
        RFC822Name(address) => address.split_once('@').filter(|(local, _)| !local.contains(['"', '\\']))?.1,
        URI(uri) => {
            let authority = uri.split_once("://")?.1.split(['/', '?', '#']).next()?;
            let host = authority.rsplit('@').next()?.split(':').next()?;
            Some(host).filter(|host| !host.contains(['[', '%']) && host.parse::<IpAddr>().is_err())?
        }
        _ => return None,
    };
    domain
        .split('.')
        .all(|label| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic()))
        .then_some(domain)
}

fn contains(base: &GeneralName<'_>, name: &GeneralName<'_>) -> bool {
    match (base, name) {
        (IPAddress(range), IPAddress(address)) => {
            let (network, mask) = range.split_at(range.len() / 2);
            address.len() == network.len() && (0..address.len()).all(|at| (address[at] ^ network[at]) & mask[at] == 0)
        }
        (RFC822Name(base), RFC822Name(address)) if base.contains('@') => {
            base.eq_ignore_ascii_case(address) && base.split('@').next() == address.split('@').next()
        }
        (DNSName(base), DNSName(_)) | (RFC822Name(base), RFC822Name(_)) | (URI(base), URI(_)) => {
            let domain = domain(name).unwrap_or_default().to_ascii_lowercase();
            let is_boundary =
                |rest: &str| base.is_empty() || base.starts_with('.') || rest.is_empty() || rest.ends_with('.');
            domain.strip_suffix(&base.to_ascii_lowercase()).is_some_and(is_boundary)
        }
        _ => false,
    }
}

/// Whether a wildcard name would be valid for the excluded host.
fn wildcard_matches(name: &GeneralName<'_>, excluded: &GeneralName<'_>) -> bool {
    let (DNSName(name), DNSName(excluded)) = (name, excluded) else { return false };
    name.strip_prefix("*.")
        .zip(excluded.split_once('.'))
        .is_some_and(|(parent, (_, other))| parent.eq_ignore_ascii_case(other))
}
