//! Escapes the characters in the URL of an HTTP/1 request for the v2 API that Go accepts and hyper rejects. Scripts rely on that, as in
//! `?prevValue={"a":1}`.
//!
//! Invariant: a body is never changed. The filter therefore removes itself as soon as it cannot tell where the next request starts.

use std::ops::ControlFlow;

use bytes::{BufMut, BytesMut};
use httparse::Status;

use crate::api::v2::V2;
use crate::net::rewrite::Rewrite;

/// hyper would drop everything after `#`.
const REJECTED: &[u8] = b"\"<>`#";
/// The filter buffers and parses a head until it is complete. Heads above these limits are left to hyper.
const HEAD_BYTES_MAX: usize = 64 << 10;
const HEADERS_MAX: usize = 100;

/// The part of a request that the filter must parse next.
#[derive(Clone, Copy, Default)]
enum Part {
    #[default]
    Head,
    ChunkSize,
    Trailers,
    Unknown,
}

#[derive(Default)]
pub(crate) struct EscapedTarget {
    /// Number of bytes before `next` that pass through unchanged.
    passing: usize,
    next: Part,
}

impl Rewrite for EscapedTarget {
    fn rewrite(&mut self, input: &mut BytesMut, output: &mut BytesMut) -> ControlFlow<()> {
        loop {
            let passed = input.split_to(input.len().min(self.passing));
            self.passing -= passed.len();
            output.unsplit(passed);
            match self.parse(input, output) {
                Some(Status::Complete(next)) => (self.passing, self.next) = next,
                Some(Status::Partial) if input.len() < HEAD_BYTES_MAX => return ControlFlow::Continue(()),
                Some(Status::Partial) | None => return ControlFlow::Break(()),
            }
        }
    }
}

impl EscapedTarget {
    /// Parses the next part, and moves it to `output` if it is a head. Returns the next values of the fields; `None` if the input is invalid.
    fn parse(&self, input: &mut BytesMut, output: &mut BytesMut) -> Option<Status<(usize, Part)>> {
        let (bytes, mut headers) = (&input[..input.len().min(HEAD_BYTES_MAX)], [httparse::EMPTY_HEADER; HEADERS_MAX]);
        Some(Status::Complete(match self.next {
            Part::Unknown => return None,
            Part::ChunkSize => match httparse::parse_chunk_size(bytes).ok()? {
                Status::Complete((line, 0)) => (line, Part::Trailers),
                Status::Complete((line, size)) => {
                    (usize::try_from(size).ok()?.checked_add(line + b"\r\n".len())?, Part::ChunkSize)
                }
                Status::Partial => return Some(Status::Partial),
            },
            Part::Trailers => match httparse::parse_headers(bytes, &mut headers).ok()? {
                Status::Complete((length, _)) => (length, Part::Head),
                Status::Partial => return Some(Status::Partial),
            },
            Part::Head => {
                let mut request = httparse::Request::new(&mut headers);
                let Status::Complete(length) = request.parse(bytes).ok()? else { return Some(Status::Partial) };
                let body = body_of(&request).unwrap_or((0, Part::Unknown));
                let target = request.path.filter(|target| V2::serves(target)).unwrap_or_default().len();
                escape(&input.split_to(length), target, output);
                body
            }
        }))
    }
}

/// Copies a head, and escapes this many bytes of its URL.
fn escape(head: &[u8], target: usize, output: &mut BytesMut) {
    let start = head.iter().position(|byte| *byte == b' ').map_or(0, |space| space + 1);
    output.put_slice(&head[..start]);
    for byte in &head[start..start + target] {
        match REJECTED.contains(byte) {
            true => output.put_slice(format!("%{byte:02X}").as_bytes()),
            false => output.put_u8(*byte),
        }
    }
    output.put_slice(&head[start + target..]);
}

/// The length of the body and the part after it. `None` if the length is ambiguous, or another protocol may follow.
fn body_of(request: &httparse::Request<'_, '_>) -> Option<(usize, Part)> {
    let values = |name: &'static str| {
        request.headers.iter().filter(move |header| header.name.eq_ignore_ascii_case(name)).map(|header| header.value)
    };
    // The server ignores an upgrade to any other protocol.
    let is_websocket = |protocols: &[u8]| String::from_utf8_lossy(protocols).to_lowercase().contains("websocket");
    if request.method == Some("CONNECT") || values("upgrade").any(is_websocket) {
        return None;
    }
    let (mut lengths, mut encodings) = (values("content-length"), values("transfer-encoding"));
    match [lengths.next(), lengths.next(), encodings.next(), encodings.next()] {
        [None, _, None, _] => Some((0, Part::Head)),
        [Some(digits), None, None, _] if digits.iter().all(u8::is_ascii_digit) => {
            Some((str::from_utf8(digits).ok()?.parse().ok()?, Part::Head))
        }
        [None, _, Some(encoding), None] if encoding.eq_ignore_ascii_case(b"chunked") => Some((0, Part::ChunkSize)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::rewrite::apply;

    const SENT: &str = "GET /v2/keys/<`?a=\">#b HTTP/1.1\r\nX: \"\r\n\r\n";
    const ESCAPED: &str = "GET /v2/keys/%3C%60?a=%22%3E%23b HTTP/1.1\r\nX: \"\r\n\r\n";

    fn assert_rewrites(sent: &str, expected: &str) {
        for chunk in 1..=sent.len() {
            let output = apply(EscapedTarget::default(), sent.as_bytes(), chunk);
            assert_eq!(String::from_utf8(output).unwrap(), expected, "in chunks of {chunk}");
        }
    }

    #[test]
    fn each_v2_url_of_a_connection_is_escaped_but_no_body_and_no_other_url() {
        let others = format!("\r\nPUT /v3/\" HTTP/1.1\r\ncontent-length: {}\r\n\r\n{SENT}", SENT.len());
        assert_rewrites(&[SENT, &others, SENT].concat(), &[ESCAPED, &others, ESCAPED].concat());
    }

    #[test]
    fn a_url_is_escaped_after_a_chunked_body_and_after_an_ignored_upgrade() {
        let head = "PUT /v2/keys HTTP/1.1\r\nUpgrade: h2c\r\nTransfer-Encoding: Chunked\r\n\r\n";
        for trailers in ["", "X: y\r\n"] {
            let chunked = format!("{head}{:x};a=b\r\n{SENT}\r\n0\r\n{trailers}\r\n", SENT.len());
            assert_rewrites(&[&chunked, SENT].concat(), &[&chunked, ESCAPED].concat());
        }
    }

    #[test]
    fn nothing_changes_after_a_request_whose_end_is_unknown() {
        for header in [
            "Transfer-Encoding: gzip, chunked",
            "Upgrade: websocket",
            "Content-Length: +0",
            "Content-Length: 0\r\nContent-Length: 9",
        ] {
            let sent = format!("PUT /v2/keys HTTP/1.1\r\n{header}\r\n\r\n{SENT}");
            assert_rewrites(&sent, &sent);
        }
        let http2 = format!("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n{SENT}");
        assert_rewrites(&http2, &http2);
    }
}
