//! Handles paths like Go's server: escaped characters are decoded, and a path that is not in its shortest form is redirected.

use std::borrow::Cow;

use http::header::{CONTENT_TYPE, LOCATION};
use http::{HeaderValue, Method, StatusCode, Uri};

use super::{Page, page, text};

/// The path of the JSON gateway, which is served only with a trailing slash.
const GATEWAY: &str = "/v3";
const HTML: HeaderValue = HeaderValue::from_static("text/html; charset=utf-8");

/// The redirect for a request; `None` if its path is already canonical.
pub fn moved(method: &Method, uri: &Uri, has_gateway: bool) -> Option<Page> {
    let path = uri.path();
    if matches!(*method, Method::OPTIONS | Method::CONNECT) || !path.starts_with('/') {
        return None;
    }
    let mut shortest = shortest(path);
    if has_gateway && shortest == GATEWAY {
        shortest = Cow::Owned(format!("{GATEWAY}/"));
    }
    if shortest == path {
        return None;
    }
    // Browsers treat a backslash like a slash, and two leading slashes would name another host.
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let target = format!("{shortest}{query}").replace('\\', "%5C");
    let location = HeaderValue::from_bytes(target.as_bytes()).ok()?;
    let is_shown = matches!(*method, Method::GET | Method::HEAD);
    let link = is_shown.then(|| format!("<a href=\"{}\">Temporary Redirect</a>.\n\n", escaped(&target)));
    let mut page = page(StatusCode::TEMPORARY_REDIRECT, link.unwrap_or_default());
    page.headers_mut().insert(LOCATION, location);
    if is_shown {
        page.headers_mut().insert(CONTENT_TYPE, HTML);
    }
    Some(page)
}

/// Removes empty parts, `.` and `..`.
fn shortest(path: &str) -> Cow<'_, str> {
    if !path.contains("//") && !path.contains("/.") {
        return Cow::Borrowed(path);
    }
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop(),
            part => parts.push(part),
        }
    }
    let end = if path.ends_with('/') && !parts.is_empty() { "/" } else { "" };
    Cow::Owned(format!("/{}{end}", parts.join("/")))
}

/// Escapes text for HTML.
fn escaped(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    text.replace('"', "&#34;").replace('\'', "&#39;")
}

/// Decodes escaped characters in a path. If the result would not be a valid path, the path stays as it is. Returns the error page for a
/// percent sign without two digits.
pub fn unescape(uri: &mut Uri) -> Option<Page> {
    if !uri.path().contains('%') {
        return None;
    }
    let Some(path) = unescaped(uri.path()) else { return Some(text(StatusCode::BAD_REQUEST, "400 Bad Request")) };
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    if !path.contains(&b'?')
        && !path.contains(&b'#')
        && let Ok(plain) = Uri::try_from([&path[..], query.as_bytes()].concat())
    {
        *uri = plain;
    }
    None
}

fn unescaped(path: &str) -> Option<Vec<u8>> {
    let mut pieces = path.split('%');
    let mut plain = pieces.next()?.as_bytes().to_vec();
    for piece in pieces {
        let (digits, rest) = piece.as_bytes().split_at_checked(2)?;
        let mut byte = [0];
        hex::decode_to_slice(digits, &mut byte).ok()?;
        plain.extend(byte);
        plain.extend(rest);
    }
    Some(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_redirected_to_its_shortest_form() {
        let location = |path: &str| {
            let page = moved(&Method::POST, &path.parse().unwrap(), true)?;
            assert_eq!(page.status(), StatusCode::TEMPORARY_REDIRECT);
            Some(page.headers()[LOCATION].to_str().unwrap().to_owned())
        };
        for (path, expected) in [
            ("/v3/kv/range", None),
            ("/v3/kv/range/", None),
            ("/", None),
            ("/v3//kv/range?a=//b", Some("/v3/kv/range?a=//b")),
            ("/v3/kv/./range", Some("/v3/kv/range")),
            ("/v3/../../health", Some("/health")),
            ("/v3/..", Some("/")),
            ("/v3/kv/range//", Some("/v3/kv/range/")),
            ("/v3", Some("/v3/")),
            ("//v3", Some("/v3/")),
            ("/.//\\evil.test", Some("/%5Cevil.test")),
        ] {
            assert_eq!(location(path).as_deref(), expected, "{path}");
        }
        assert!(moved(&Method::POST, &"/v3".parse().unwrap(), false).is_none());
        assert!(moved(&Method::OPTIONS, &"//v3".parse().unwrap(), true).is_none());
    }

    #[test]
    fn an_escaped_path_names_the_same_page() {
        for (path, expected) in [
            ("/v3/kv/%72ange?a=%72", Some("/v3/kv/range?a=%72")),
            ("/%76%33/kv%2Frange", Some("/v3/kv/range")),
            ("/health%3Fa", Some("/health%3Fa")),
            ("/health%20", Some("/health%20")),
            ("/health%", None),
            ("/health%7", None),
            ("/health%+1", None),
        ] {
            let mut uri: Uri = path.parse().unwrap();
            let is_rejected = unescape(&mut uri).is_some();
            let found = (!is_rejected).then(|| uri.to_string());
            assert_eq!(found.as_deref(), expected, "{path}");
        }
    }
}
