//! A blocking HTTP/1.0 client, so that a test sends exactly the bytes that it names, and can read a response while it arrives.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use crate::TIMEOUT;

/// A response whose headers have arrived.
pub struct HttpResponse {
    pub status: u16,
    head: String,
    body: BufReader<TcpStream>,
}

/// Sends a request to a loopback port. `request` is a method and a path. The body is a form, unless `headers` has another content type.
pub fn http(port: u16, request: &str, headers: &[&str], body: &str) -> HttpResponse {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the server listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("the timeout is not zero");
    let mut lines: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    if !lines.contains("Content-Type") {
        lines.push_str("Content-Type: application/x-www-form-urlencoded\r\n");
    }
    let text = format!("{request} HTTP/1.0\r\nHost: test\r\n{lines}Content-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(text.as_bytes()).expect("the server reads the request");
    let (mut body, mut head) = (BufReader::new(stream), String::new());
    while body.read_line(&mut head).expect("the server responds") > 2 {}
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    HttpResponse { status: status.unwrap_or_else(|| panic!("{request}: no status in {head:?}")), head, body }
}

impl HttpResponse {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head
            .lines()
            .filter_map(|line| line.split_once(": "))
            .find(|(own, _)| own.eq_ignore_ascii_case(name))
            .map(|(_, value)| value)
    }

    /// The next line of the body; empty at its end.
    pub fn line(&mut self) -> String {
        let mut line = String::new();
        self.body.read_line(&mut line).expect("the server sends text");
        line
    }

    /// The rest of the body.
    pub fn text(mut self) -> String {
        let mut text = String::new();
        self.body.read_to_string(&mut text).expect("the server sends text");
        text
    }
}
