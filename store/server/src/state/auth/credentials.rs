//! The credentials of a request: a token in its metadata, or the common name in its connection's client certificate.

use std::sync::Arc;

use http::request::Parts;

/// The common name in the verified certificate of a connection; an extension of each request on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommonName(pub Arc<str>);

/// The token and the certificate common name that came with a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    pub(crate) token: Option<Arc<str>>,
    pub(crate) common_name: Option<Arc<str>>,
    /// Whether this process makes the call, for a request that it has already authorized.
    pub(crate) is_member: bool,
}

impl Credentials {
    pub(crate) const NONE: Credentials = Credentials { token: None, common_name: None, is_member: false };
    pub(crate) const MEMBER: Credentials = Credentials { token: None, common_name: None, is_member: true };

    /// Extracts the credentials. Returns `None` if the request has none.
    pub fn of_call(call: &Parts) -> Option<Credentials> {
        let header = |name| call.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
        // gRPC clients send `token`, HTTP clients send `authorization`.
        let token = header("token").or_else(|| header("authorization"));
        let token = token.map(|token| token.strip_prefix("Bearer ").unwrap_or(&token).into());
        let common_name = call.extensions.get::<CommonName>().map(|name| name.0.clone());
        (token.is_some() || common_name.is_some()).then_some(Credentials { token, common_name, is_member: false })
    }
}

/// Compares tokens in a time that does not depend on where they differ.
pub(crate) fn equal_in_constant_time(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |difference, (a, b)| difference | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(headers: &[(&str, &str)], name: Option<&str>) -> Option<(Option<String>, Option<String>)> {
        let mut request = http::Request::builder();
        for (key, value) in headers {
            request = request.header(*key, *value);
        }
        let mut parts = request.body(()).unwrap().into_parts().0;
        if let Some(name) = name {
            parts.extensions.insert(CommonName(name.into()));
        }
        let text = |text: Option<Arc<str>>| text.map(|text| text.to_string());
        Credentials::of_call(&parts).map(|found| (text(found.token), text(found.common_name)))
    }

    #[test]
    fn credentials_come_from_the_token_header_or_the_certificate() {
        let some = |text: &str| Some(text.to_owned());
        assert_eq!(of(&[("x", "y")], None), None);
        assert_eq!(of(&[("token", "t.1")], None), Some((some("t.1"), None)));
        assert_eq!(of(&[("authorization", "Bearer t.1")], None), Some((some("t.1"), None)));
        assert_eq!(of(&[("authorization", "a"), ("token", "b")], Some("n")), Some((some("b"), some("n"))));
        assert_eq!(of(&[], Some("n")), Some((None, some("n"))));
    }
}
