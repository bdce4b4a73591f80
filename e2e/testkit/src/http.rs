//! A blocking HTTP/1.0 client, so that a test sends exactly the bytes that it names, and can read a response while it arrives.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpStream, ToSocketAddrs};

use crate::TIMEOUT;

/// A response whose headers have arrived.
pub struct HttpResponse {
    pub status: u16,
    head: String,
    body: BufReader<TcpStream>,
}

/// Sends a request to a loopback port. `request` is a method and a path. The body is a form, unless `headers` has another content type.
pub fn http(port: u16, request: &str, headers: &[&str], body: &str) -> HttpResponse {
    try_http(("127.0.0.1", port), request, headers, body).unwrap_or_else(|error| panic!("{request}: {error}"))
}

/// Like [`http`], for any address. `headers` may also replace the host.
///
/// # Errors
/// The server does not listen, or sends no status.
pub fn try_http(address: impl ToSocketAddrs, request: &str, headers: &[&str], body: &str) -> io::Result<HttpResponse> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut lines: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    for (name, default) in [("Host:", "test"), ("Content-Type:", "application/x-www-form-urlencoded")] {
        if !headers.iter().any(|header| header.starts_with(name)) {
            lines += &format!("{name} {default}\r\n");
        }
    }
    stream
        .write_all(format!("{request} HTTP/1.0\r\n{lines}Content-Length: {}\r\n\r\n{body}", body.len()).as_bytes())?;
    let (mut body, mut head) = (BufReader::new(stream), String::new());
    while body.read_line(&mut head)? > 2 {}
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    Ok(HttpResponse { status: status.ok_or_else(|| io::Error::other(format!("no status in {head:?}")))?, head, body })
}

/// The status and the body of a page.
///
/// # Errors
/// The server does not listen, or the connection broke.
pub fn http_get(address: impl ToSocketAddrs, path: &str) -> io::Result<(u16, String)> {
    let response = try_http(address, &format!("GET {path}"), &[], "")?;
    Ok((response.status, io::read_to_string(response.body)?))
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
    pub fn text(self) -> String {
        io::read_to_string(self.body).expect("the server sends text")
    }
}
