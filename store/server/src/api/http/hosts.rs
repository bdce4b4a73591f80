//! `--host-whitelist`: the `Host` values that a listener without TLS accepts for HTTP requests. This prevents DNS
//! rebinding, where a website resolves its own name to this member's address and reads the responses through its
//! visitors' browsers (CVE-2018-5702).

use http::header::{CONNECTION, HOST};
use http::{HeaderMap, HeaderValue, StatusCode, Version};

use super::{Page, error, text};
use crate::config::Hosts;

impl Hosts {
    /// Returns etcd's error response if this host is not allowed.
    pub fn reject(&self, host: &str) -> Option<Page> {
        let name = self.disallowed(host)?;
        tracing::warn!(host, "rejecting HTTP request from untrusted host");
        let text = format!(
            "\netcd received your request, but the Host header was unrecognized.\n\n\
             To fix this, choose one of the following options:\n\
             - Enable TLS, then any HTTPS request will be allowed.\n\
             - Add the hostname you want to use to the whitelist in settings.\n  \
             - e.g. etcd --host-whitelist {name:?}\n\n\
             This requirement has been added to help prevent \"DNS Rebinding\" attacks (CVE-2018-5702).\n"
        );
        Some(error(StatusCode::MISDIRECTED_REQUEST, &text))
    }
}

/// Rejects a request with a missing, malformed or repeated `Host` header: a proxy in front of this member may have seen
/// a different host.
pub fn reject_invalid_host(version: Version, headers: &HeaderMap) -> Option<Page> {
    let mut names = headers.get_all(HOST).iter();
    let reason = match (names.next(), names.next()) {
        (None, _) if version == Version::HTTP_11 => "400 Bad Request: missing required Host header",
        (Some(name), None) if !name.as_bytes().iter().copied().all(may_name_host) => {
            "400 Bad Request: malformed Host header"
        }
        (_, None) => return None,
        (_, Some(_)) => "400 Bad Request",
    };
    let mut page = text(StatusCode::BAD_REQUEST, reason);
    page.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    Some(page)
}

/// The characters that RFC 3986 allows in hosts and ports.
fn may_name_host(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!$%&'()*+,-.:;=[]_~".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_hosts_are_allowed_on_any_port() {
        let hosts = Hosts::new(vec!["a.test".to_owned(), "::1".to_owned()]);
        for (host, is_allowed) in [
            ("a.test", true),
            ("a.test:2379", true),
            ("[::1]:2379", true),
            ("A.test", false),
            ("b.test:2379", false),
            ("[::1]", false),
            ("", false),
        ] {
            assert_eq!(hosts.reject(host).is_none(), is_allowed, "{host:?}");
        }
        assert!(Hosts::new(vec!["a.test".to_owned(), "*".to_owned()]).reject("b.test").is_none());
        assert!(Hosts::new(Vec::new()).reject("b.test").is_none());
    }

    #[test]
    fn a_request_needs_exactly_one_valid_host_header() {
        let cases: [(Version, &[&'static str], bool); 9] = [
            (Version::HTTP_11, &["a:1"], true),
            (Version::HTTP_11, &["[::1]:2379"], true),
            (Version::HTTP_11, &[""], true),
            (Version::HTTP_11, &[], false),
            (Version::HTTP_11, &["a", "a"], false),
            (Version::HTTP_11, &["a b"], false),
            (Version::HTTP_10, &[], true),
            (Version::HTTP_10, &["a", "b"], false),
            (Version::HTTP_2, &[], true),
        ];
        for (version, names, is_served) in cases {
            let mut headers = HeaderMap::new();
            for name in names {
                headers.append(HOST, HeaderValue::from_static(name));
            }
            assert_eq!(reject_invalid_host(version, &headers).is_none(), is_served, "{version:?} {names:?}");
        }
    }
}
