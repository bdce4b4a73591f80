//! The CORS origins allowed on the client listeners (`--cors`).

use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, HOST, ORIGIN,
};
use http::{HeaderMap, HeaderValue};

/// `*` in the flag.
const ANY: &str = "*";

/// The allowed origins. The default allows any.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Origins {
    /// An empty list allows any origin.
    allowed: Vec<String>,
}

impl Origins {
    /// Takes origins in the form that browsers send. An empty list, or one that contains `*`, allows any origin.
    pub fn new(mut allowed: Vec<String>) -> Origins {
        if allowed.iter().any(|origin| origin == ANY) {
            allowed.clear();
        }
        Origins { allowed }
    }

    fn names(&self, origin: &HeaderValue) -> bool {
        self.allowed.iter().any(|allowed| allowed.as_bytes() == origin.as_bytes())
    }

    /// Whether a WebSocket may be opened. Browsers do not apply CORS to WebSockets, so the member must check the origin
    /// itself. The member's own origin is always allowed, and so is a request without `Origin`, which non-browser
    /// clients need not send.
    pub fn allows(&self, headers: &HeaderMap) -> bool {
        let Some(origin) = headers.get(ORIGIN) else { return true };
        let is_own = headers.get(HOST).is_some_and(|host| {
            origin.as_bytes().strip_suffix(host.as_bytes()).is_some_and(|scheme| scheme.ends_with(b"://"))
        });
        self.allowed.is_empty() || is_own || self.names(origin)
    }

    /// Adds the CORS response headers if this origin is allowed.
    pub fn allow(&self, origin: Option<&HeaderValue>, headers: &mut HeaderMap) {
        let origin = match origin {
            _ if self.allowed.is_empty() => HeaderValue::from_static(ANY),
            Some(origin) if self.names(origin) => origin.clone(),
            _ => return,
        };
        headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE"));
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static("accept, content-type, authorization"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_allowed_origins_get_cors_headers() {
        let allowed_origin = |allowed: &[&str], origin: Option<&'static str>| {
            let mut headers = HeaderMap::new();
            let origins = Origins::new(allowed.iter().map(|origin| (*origin).to_owned()).collect());
            origins.allow(origin.map(HeaderValue::from_static).as_ref(), &mut headers);
            headers.get(ACCESS_CONTROL_ALLOW_ORIGIN).map(|origin| origin.to_str().unwrap().to_owned())
        };
        let (a, b) = ("https://a.example:8443", "https://b.example");
        for (allowed, origin, expected) in [
            (&[][..], Some(a), Some("*")),
            (&["*"], None, Some("*")),
            (&[b, "*"], Some(a), Some("*")),
            (&[a, b], Some(a), Some(a)),
            (&[a, b], Some(b), Some(b)),
            (&[a], Some(b), None),
            (&[a], None, None),
        ] {
            assert_eq!(allowed_origin(allowed, origin).as_deref(), expected, "{allowed:?} {origin:?}");
        }
    }

    #[test]
    fn a_websocket_requires_an_allowed_or_the_same_origin() {
        let (a, b) = ("https://a.example", "https://b.example");
        for (allowed, origin, expected) in [
            (&[][..], Some(b), true),
            (&[a], Some(a), true),
            (&[a], Some(b), false),
            (&[a], Some("null"), false),
            (&[a], None, true),
            (&[a], Some("http://own:2379"), true),
            (&[a], Some("http://not-own:2379"), false),
            (&[a], Some("http://own"), false),
        ] {
            let mut headers = HeaderMap::from_iter([(HOST, HeaderValue::from_static("own:2379"))]);
            headers.extend(origin.map(|origin| (ORIGIN, HeaderValue::from_static(origin))));
            let origins = Origins::new(allowed.iter().map(|origin| (*origin).to_owned()).collect());
            assert_eq!(origins.allows(&headers), expected, "{allowed:?} {origin:?}");
        }
    }
}
