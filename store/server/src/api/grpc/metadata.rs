//! Detects which of the metadata keys that this server uses are present on a call. Most calls have little metadata, so
//! one pass over the names is faster than a lookup per name.

use http::HeaderMap;
use quorate_api::history::UNDO_METADATA;

/// Which metadata keys a call has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MetadataKeys {
    /// `grpc-encoding`
    pub encoding: bool,
    /// `grpc-accept-encoding`
    pub accepted_encodings: bool,
    /// `grpc-timeout`
    pub timeout: bool,
    /// `token` or `authorization`
    pub credentials: bool,
    /// `client-api-version`
    pub version: bool,
    /// `hasleader`
    pub has_leader: bool,
    /// `quorate-undo`
    pub undo: bool,
}

impl MetadataKeys {
    pub fn of(headers: &HeaderMap) -> MetadataKeys {
        let mut named = MetadataKeys::default();
        for name in headers.keys() {
            match name.as_str() {
                "grpc-encoding" => named.encoding = true,
                "grpc-accept-encoding" => named.accepted_encodings = true,
                "grpc-timeout" => named.timeout = true,
                "token" | "authorization" => named.credentials = true,
                "client-api-version" => named.version = true,
                "hasleader" => named.has_leader = true,
                UNDO_METADATA => named.undo = true,
                _ => {}
            }
        }
        named
    }
}

/// Whether a call must fail on a member without a leader.
pub(super) fn requires_leader(headers: &HeaderMap) -> bool {
    headers.get("hasleader").is_some_and(|value| value == "true")
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use http::header::HeaderName;

    use super::*;

    #[test]
    fn metadata_keys_are_found_case_insensitively() {
        let with = |name: &str| {
            let name = HeaderName::from_bytes(name.as_bytes()).unwrap();
            let other = (http::header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
            MetadataKeys::of(&HeaderMap::from_iter([other, (name, HeaderValue::from_static("x"))]))
        };
        let none = MetadataKeys::default();
        for (name, expected) in [
            ("te", none),
            ("grpc-encoding", MetadataKeys { encoding: true, ..none }),
            ("grpc-accept-encoding", MetadataKeys { accepted_encodings: true, ..none }),
            ("grpc-timeout", MetadataKeys { timeout: true, ..none }),
            ("Token", MetadataKeys { credentials: true, ..none }),
            ("Authorization", MetadataKeys { credentials: true, ..none }),
            ("client-api-version", MetadataKeys { version: true, ..none }),
            ("hasLeader", MetadataKeys { has_leader: true, ..none }),
        ] {
            assert_eq!(with(name), expected, "{name}");
        }
    }
}
