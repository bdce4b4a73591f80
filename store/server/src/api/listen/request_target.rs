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

pub(crate) struct EscapedTarget {
    /// The rest of the current body; `None` if the start of the next request is unknown.
    body_bytes: Option<usize>,
}

impl EscapedTarget {
    pub fn new(is_enabled: bool) -> EscapedTarget {
        EscapedTarget { body_bytes: is_enabled.then_some(0) }
    }
}

impl Rewrite for EscapedTarget {
    fn rewrite(&mut self, input: &mut BytesMut, output: &mut BytesMut) -> ControlFlow<()> {
        while let Some(body_bytes) = &mut self.body_bytes {
            let body = input.split_to(input.len().min(*body_bytes));
            *body_bytes -= body.len();
            output.unsplit(body);
            let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
            let mut request = httparse::Request::new(&mut headers);
            let head_bytes = match request.parse(&input[..input.len().min(HEAD_BYTES_MAX)]) {
                Ok(Status::Complete(head_bytes)) => head_bytes,
                Ok(Status::Partial) if input.len() < HEAD_BYTES_MAX => return ControlFlow::Continue(()),
                Ok(Status::Partial) | Err(_) => break,
            };
            self.body_bytes = body_length(&request);
            let target = request.path.filter(|target| V2::serves(target)).unwrap_or_default().len();
            let head = input.split_to(head_bytes);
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
        ControlFlow::Break(())
    }
}

/// `None` if the body is chunked, its length is ambiguous, or another protocol may follow.
fn body_length(request: &httparse::Request<'_, '_>) -> Option<usize> {
    let values = |name: &'static str| {
        request.headers.iter().filter(move |header| header.name.eq_ignore_ascii_case(name)).map(|header| header.value)
    };
    if request.method == Some("CONNECT") || values("transfer-encoding").chain(values("upgrade")).next().is_some() {
        return None;
    }
    let mut lengths = values("content-length");
    match (lengths.next(), lengths.next()) {
        (None, _) => Some(0),
        (Some(digits), None) if digits.iter().all(u8::is_ascii_digit) => str::from_utf8(digits).ok()?.parse().ok(),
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
            let output = apply(EscapedTarget::new(true), sent.as_bytes(), chunk);
            assert_eq!(String::from_utf8(output).unwrap(), expected, "in chunks of {chunk}");
        }
    }

    #[test]
    fn each_v2_url_of_a_connection_is_escaped_but_no_body_and_no_other_url() {
        let others = format!("\r\nPUT /v3/\" HTTP/1.1\r\ncontent-length: {}\r\n\r\n{SENT}", SENT.len());
        assert_rewrites(&[SENT, &others, SENT].concat(), &[ESCAPED, &others, ESCAPED].concat());
    }

    #[test]
    fn nothing_changes_after_a_request_whose_end_is_unknown() {
        for header in [
            "Transfer-Encoding: chunked",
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
