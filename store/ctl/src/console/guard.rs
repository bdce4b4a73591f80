//! Keeps other web pages and other local users out of the console.
//!
//! The token is sent in a header and never in a cookie, because browsers send a cookie to every port of a host.

use std::fmt;

use axum::extract::{Request, State};
use axum::http::header::{self, AUTHORIZATION, HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use sha2::{Digest, Sha256};

use super::Failure;

const HEADERS: [(HeaderName, &str); 5] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// The secret that every API call must have.
#[derive(Clone, Copy)]
pub(super) struct Token(u128);

impl Token {
    pub fn random() -> Token {
        Token(rand::random())
    }

    /// Compares digests, so that the time of the comparison reveals nothing about the token.
    fn is_in(self, headers: &HeaderMap) -> bool {
        let given = headers.get(AUTHORIZATION).map(HeaderValue::as_bytes).unwrap_or_default();
        Sha256::digest(given) == Sha256::digest(format!("Bearer {self}"))
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// A loopback name in `Host` rules out DNS rebinding. Any port is accepted, because an SSH tunnel may change it.
fn is_same_origin(headers: &HeaderMap) -> bool {
    let Some(host) = headers.get(HOST).and_then(|host| host.to_str().ok()) else { return false };
    let is_loopback =
        |host: Authority| ["127.0.0.1", "localhost", "[::1]"].contains(&host.host()) && !host.as_str().contains('@');
    host.parse().is_ok_and(is_loopback)
        && headers.get_all(ORIGIN).iter().all(|origin| *origin == format!("http://{host}"))
}

pub(super) async fn require_same_origin(request: Request, next: Next) -> Response {
    let mut response = match is_same_origin(request.headers()) {
        true => next.run(request).await,
        false => Failure(StatusCode::FORBIDDEN, "the console serves only its own pages, on loopback".to_owned())
            .into_response(),
    };
    response.headers_mut().extend(HEADERS.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

pub(super) async fn require_writable(State(allows_writes): State<bool>, request: Request, next: Next) -> Response {
    match allows_writes {
        true => next.run(request).await,
        false => Failure(StatusCode::FORBIDDEN, "the console is read-only: start it with --allow-writes".to_owned())
            .into_response(),
    }
}

pub(super) async fn require_token(State(token): State<Token>, request: Request, next: Next) -> Response {
    match token.is_in(request.headers()) {
        true => next.run(request).await,
        false => Failure(StatusCode::UNAUTHORIZED, "open the URL that the console printed when it started".to_owned())
            .into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_of_the_consoles_own_origin_on_loopback_are_served() {
        for (host, origin, expected) in [
            ("127.0.0.1:2390", None, true),
            ("localhost:9000", Some("http://localhost:9000"), true),
            ("[::1]:2390", Some("http://[::1]:2390"), true),
            ("127.0.0.1:2390", Some("http://127.0.0.1:8080"), false),
            ("127.0.0.1:2390", Some("null"), false),
            ("example.org:2390", Some("http://example.org:2390"), false),
            ("localhost.example.org", None, false),
            ("example.org@localhost", None, false),
            ("", None, false),
        ] {
            let headers = [Some((HOST, host)), origin.map(|origin| (ORIGIN, origin))];
            let headers =
                headers.into_iter().flatten().map(|(name, value)| (name, HeaderValue::from_static(value))).collect();
            assert_eq!(is_same_origin(&headers), expected, "{host} {origin:?}");
        }
    }
}
