//! Fetches the HTTP/1.1 endpoints that members serve next to gRPC, such as their metrics.

use std::io;

use bytes::Bytes;
use http::header::HOST;
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http1::handshake;
use hyper_util::rt::TokioIo;

use super::Options;
use super::connector::Connector;

/// The text at `path` on the first endpoint that accepts a connection.
pub async fn get(options: &Options, path: &str) -> io::Result<String> {
    let connector = Connector::new(options, b"http/1.1").map_err(io::Error::other)?;
    let endpoint = connector.endpoint().map_err(io::Error::other)?;
    let host = endpoint.uri().authority().map_or("", |authority| authority.as_str());
    let request = http::Request::get(path).header(HOST, host).body(Empty::<Bytes>::new()).map_err(io::Error::other)?;
    let stream = connector.connect().await?;
    let (mut sender, connection) = handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    tokio::spawn(connection);
    let response = sender.send_request(request).await.map_err(io::Error::other)?;
    if !response.status().is_success() {
        return Err(io::Error::other(response.status().to_string()));
    }
    let body = response.into_body().collect().await.map_err(io::Error::other)?;
    Ok(String::from_utf8_lossy(&body.to_bytes()).into_owned())
}
