//! Reads the names in a certificate as Go does. webpki rejects a wildcard with a single label after it, such as `*.etcd`.

use std::net::IpAddr;

use x509_parser::asn1_rs::Tag;
use x509_parser::extensions::GeneralName;

/// Whether a subject alternative name of the certificate matches this DNS name or IP address. The common name is ignored.
pub fn has_hostname(certificate: &[u8], host: &str) -> bool {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(certificate) else { return false };
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return false };
    let address: Option<IpAddr> =
        host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host).parse().ok();
    names.value.general_names.iter().any(|name| match (name, address) {
        (GeneralName::IPAddress(bytes), Some(address)) => parse_address(bytes) == Some(address.to_canonical()),
        (GeneralName::DNSName(pattern), None) => matches(pattern, host),
        _ => false,
    })
}

/// The common name of the subject. If there are several, the last one is used.
pub fn common_name(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let name = certificate.subject().iter_common_name().last()?;
    match (name.attr_value().tag(), name.as_slice()) {
        (Tag::T61String, latin1) => Some(latin1.iter().copied().map(char::from).collect()),
        (Tag::BmpString, utf16) => {
            let (units, []) = utf16.as_chunks() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).map(Result::ok).collect()
        }
        _ => name.as_str().ok().map(str::to_owned),
    }
}

fn parse_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok().map(|address| address.to_canonical())
}

fn matches(pattern: &str, host: &str) -> bool {
    let relative = host.strip_suffix('.').unwrap_or(host);
    let by_wildcard =
        pattern.strip_prefix("*.").zip(relative.split_once('.')).is_some_and(|(domain, (label, rest))| {
            !label.is_empty() && !rest.is_empty() && rest.eq_ignore_ascii_case(domain)
        });
    by_wildcard || (!relative.is_empty() && [host, relative].iter().any(|host| host.eq_ignore_ascii_case(pattern)))
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn a_wildcard_matches_exactly_one_leftmost_label() {
        for (pattern, host) in [("*.etcd", "m0.ETCD"), ("*.etcd", "m0.etcd."), ("m0", "M0."), ("m0.", "m0.")] {
            assert!(matches(pattern, host), "{pattern} {host}");
        }
        for (pattern, host) in [
            ("*.etcd", "etcd"),
            ("*.etcd", "a.b.etcd"),
            ("*.etcd", ".etcd"),
            ("*", "a"),
            ("m*.etcd", "m0.etcd"),
            ("", ""),
        ] {
            assert!(!matches(pattern, host), "{pattern} {host}");
        }
    }
}
