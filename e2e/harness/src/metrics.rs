//! Reads the Prometheus metrics of a member without TLS.

use std::io;
use std::str::FromStr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The response to `GET /metrics` at `HOST:PORT`, including its headers. The caller sets a timeout.
///
/// # Errors
/// The connection failed.
pub async fn fetch_metrics(address: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    // An HTTP/1.0 response is not chunked.
    stream.write_all(format!("GET /metrics HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
    let mut page = String::new();
    stream.read_to_string(&mut page).await?;
    Ok(page)
}

/// The value of the series `name`, which includes its labels. `None` if it is missing or not a valid `T`.
pub fn metric<T: FromStr>(page: &str, name: &str) -> Option<T> {
    page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?.parse().ok()
}
