//! Requests to the HTTP/1.1 endpoints that members serve next to gRPC, such as their metrics and the v2 API.

use std::io;

use bytes::Bytes;
use http::Response;
use http::header::HOST;
use http::request::Builder;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::handshake;
use hyper_util::rt::TokioIo;

use super::Options;
use super::connector::Connector;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The request had no effect.
    #[error("{0}")]
    NotSent(io::Error),
    /// The request may have had an effect.
    #[error("{0}")]
    Lost(#[from] hyper::Error),
}

/// The text at `path` on the first endpoint that accepts a connection.
pub async fn get(options: &Options, path: &str) -> io::Result<String> {
    let response = send(options, http::Request::get(path), Bytes::new()).await.map_err(io::Error::other)?;
    if !response.status().is_success() {
        return Err(io::Error::other(response.status().to_string()));
    }
    Ok(String::from_utf8_lossy(response.body()).into_owned())
}

/// Sends a request to the first endpoint that accepts a connection, and reads the whole response.
pub(crate) async fn send(options: &Options, request: Builder, body: Bytes) -> Result<Response<Bytes>, Error> {
    let connect = async {
        let connector = Connector::new(options, b"http/1.1").map_err(io::Error::other)?;
        let endpoint = connector.endpoint().map_err(io::Error::other)?;
        let host = endpoint.uri().authority().map_or("", |authority| authority.as_str());
        Ok((request.header(HOST, host).body(Full::new(body)).map_err(io::Error::other)?, connector.connect().await?))
    };
    let (request, stream) = connect.await.map_err(Error::NotSent)?;
    let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let (parts, body) = sender.send_request(request).await?.into_parts();
    Ok(Response::from_parts(parts, body.collect().await?.to_bytes()))
}
