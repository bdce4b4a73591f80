//! Compresses an HTTP response with gzip if the client accepts it. Prometheus does, and metrics shrink to a tenth.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, VARY};
use http::{HeaderMap, HeaderValue};
use http_body_util::Full;

use super::Page;

const GZIP: &str = "gzip";

/// Whether `Accept-Encoding` lists gzip with a non-zero weight.
fn is_accepted(request: &HeaderMap) -> bool {
    let listed = request.get_all(ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    listed.flat_map(|value| value.split(',')).any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
        let is_rejected = weight.trim().strip_prefix("q=").is_some_and(|weight| weight.parse::<f32>() == Ok(0.0));
        name.trim().eq_ignore_ascii_case(GZIP) && !is_rejected
    })
}

/// Sets the body of `page`, compressed if the request allows it.
pub(super) fn offered(request: &HeaderMap, mut page: Page, body: Vec<u8>) -> Page {
    page.headers_mut().insert(VARY, HeaderValue::from(ACCEPT_ENCODING));
    let compressed = is_accepted(request).then(|| {
        let mut encoder = GzEncoder::new(Vec::with_capacity(body.len() / 8), Compression::fast());
        encoder.write_all(&body).and_then(|()| encoder.finish())
    });
    let body = match compressed {
        Some(Ok(compressed)) => {
            page.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static(GZIP));
            compressed
        }
        // Writing to memory cannot fail, but the uncompressed body is a correct fallback.
        Some(Err(_)) | None => body,
    };
    *page.body_mut() = Full::new(body.into());
    page
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use http::{Response, StatusCode};
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn a_page_is_compressed_only_if_the_client_accepts_gzip() {
        for (accepted, is_compressed) in
            [("gzip", true), ("deflate, GZIP;q=0.5", true), ("gzip;q=0", false), ("br", false), ("", false)]
        {
            let request = HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static(accepted))]);
            let page = offered(&request, Response::new(Full::default()), b"metrics".repeat(100));
            assert_eq!((page.status(), page.headers().contains_key(CONTENT_ENCODING)), (StatusCode::OK, is_compressed));
            let body = page.into_body().collect().await.unwrap().to_bytes();
            let mut text = Vec::new();
            match is_compressed {
                true => _ = flate2::read::GzDecoder::new(&body[..]).read_to_end(&mut text).unwrap(),
                false => text.extend_from_slice(&body),
            }
            assert_eq!(text, b"metrics".repeat(100), "{accepted:?}");
        }
    }
}
