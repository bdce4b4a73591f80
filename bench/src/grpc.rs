//! The leanest gRPC client: HTTP/2 by the `h2` crate and the five bytes before a message, nothing else.
//!
//! Client and server share the machine, so every microsecond that the client takes lowers the throughput of both servers and
//! draws their ratio towards one.

pub use crate::compat::in_grpc::*;

use std::future::poll_fn;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Method, Request, Uri, Version, header};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::error::{Error, Result};
use crate::tls;

/// Compression flag and length before each message.
pub(crate) const PREFIX: usize = 5;
/// Flow-control windows in bytes, so large that no response waits for one.
pub(crate) const STREAM_WINDOW: u32 = 1 << 20;
pub(crate) const CONNECTION_WINDOW: u32 = 1 << 24;
/// The header with a call's final status.
pub(crate) const STATUS: &str = "grpc-status";
/// The delay before a rejected request is retried.
pub const RETRY_DELAY: Duration = Duration::from_millis(10);
/// For so long a request is sent again.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);

/// Where a member listens for clients.
#[derive(Debug, Clone, Copy)]
pub struct Endpoint {
    /// Its socket.
    pub address: SocketAddr,
    /// Whether it wants TLS.
    pub is_secure: bool,
}

impl Endpoint {
    /// The URL in the form that other tools accept.
    pub fn url(self) -> String {
        format!("{}://{}", self.scheme(), self.address)
    }

    fn scheme(self) -> &'static str {
        if self.is_secure { "https" } else { "http" }
    }
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Self {
        Self { address, is_secure: false }
    }
}

/// A handle to one connection; clones share it. Must be used within a `LocalSet`.
#[derive(Clone)]
pub struct Channel {
    sender: SendRequest<Bytes>,
    endpoint: Endpoint,
}

impl Channel {
    /// Connects and performs the handshake. The connection closes when its last handle is dropped.
    pub async fn open(endpoint: impl Into<Endpoint>) -> Result<Self> {
        let endpoint = endpoint.into();
        let socket = TcpStream::connect(endpoint.address).await?;
        socket.set_nodelay(true)?;
        if endpoint.is_secure {
            Self::over(tls::secure(socket, endpoint.address.ip()).await?, endpoint).await
        } else {
            Self::over(socket, endpoint).await
        }
    }

    async fn over(socket: impl AsyncRead + AsyncWrite + Unpin + 'static, endpoint: Endpoint) -> Result<Self> {
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW).enable_push(false);
        let (sender, connection) = builder.handshake(socket).await?;
        // A broken connection shows in the calls over it.
        tokio::task::spawn_local(async move { drop(connection.await) });
        Ok(Self { sender, endpoint })
    }

    /// The address of a method, made once for many calls; `path` is like `/etcdserverpb.KV/Put`.
    pub fn method(&self, path: &'static str) -> Uri {
        let parts = Uri::builder()
            .scheme(self.endpoint.scheme())
            .authority(self.endpoint.address.to_string())
            .path_and_query(path);
        parts.build().expect("an address and a constant path are a valid URI")
    }

    /// One call: sends a framed message (see [`frame`]) and returns the message of the response.
    pub async fn call(&mut self, method: &Uri, framed: Bytes) -> Result<Bytes> {
        poll_fn(|context| self.sender.poll_ready(context)).await?;
        let (response, mut body) = self.sender.send_request(request(method), false)?;
        body.send_data(framed, true)?;
        let (head, mut body) = response.await?.into_parts();
        let message = read_body(&mut body).await?;
        match body.trailers().await? {
            Some(trailers) => succeeded(&trailers)?,
            // An error without a message comes in the head alone.
            None => succeeded(&head.headers)?,
        }
        unframe(message)
    }

    /// Like [`Channel::call`], but retries the request, as clients do, while the server is overloaded or unavailable.
    /// `on_rejection` is called for each rejection.
    pub async fn call_until_taken(&mut self, method: &Uri, framed: Bytes, on_rejection: impl Fn()) -> Result<Bytes> {
        let mut first = None;
        loop {
            match self.call(method, framed.clone()).await {
                Err(error) if passes(&error) && first.get_or_insert_with(Instant::now).elapsed() < RETRY_TIMEOUT => {
                    on_rejection()
                }
                response => return response,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// A call whose responses are too large to keep. Returns their length in bytes.
    pub async fn download(&mut self, method: &Uri, framed: Bytes) -> Result<u64> {
        poll_fn(|context| self.sender.poll_ready(context)).await?;
        let (response, mut request) = self.sender.send_request(self::request(method), false)?;
        request.send_data(framed, true)?;
        let (head, mut responses) = response.await?.into_parts();
        let mut bytes = 0;
        while let Some(piece) = responses.data().await {
            let piece = piece?;
            responses.flow_control().release_capacity(piece.len())?;
            bytes += piece.len() as u64;
        }
        succeeded(&responses.trailers().await?.unwrap_or(head.headers))?;
        Ok(bytes)
    }

    /// A call with one request and any number of responses. It returns when the first of them is under way.
    pub async fn stream(&mut self, method: &Uri, framed: Bytes) -> Result<Stream> {
        poll_fn(|context| self.sender.poll_ready(context)).await?;
        let (response, mut request) = self.sender.send_request(self::request(method), false)?;
        request.send_data(framed, false)?;
        let (head, responses) = response.await?.into_parts();
        if head.headers.contains_key(STATUS) {
            succeeded(&head.headers)?;
        }
        Ok(Stream { request, responses, received: BytesMut::new() })
    }
}

/// A stream of responses, open until this is dropped.
pub struct Stream {
    /// The call lasts as long as its client may still send.
    request: SendStream<Bytes>,
    responses: RecvStream,
    received: BytesMut,
}

impl Stream {
    /// Sends a request on the stream, and returns its response.
    pub async fn ask(&mut self, framed: Bytes) -> Result<Bytes> {
        self.send(framed)?;
        self.next().await
    }

    /// Sends a request on the stream, and waits for nothing.
    pub fn send(&mut self, framed: Bytes) -> Result<()> {
        Ok(self.request.send_data(framed, false)?)
    }

    /// The next response. The end of the call is an error.
    pub async fn next(&mut self) -> Result<Bytes> {
        loop {
            if let Some(message) = first_message(&mut self.received)? {
                return Ok(message);
            }
            let Some(piece) = self.responses.data().await else {
                succeeded(&self.responses.trailers().await?.unwrap_or_default())?;
                return Err(Error::WrongAnswer { operation: "a stream", found: "its end".into() });
            };
            let piece = piece?;
            self.responses.flow_control().release_capacity(piece.len())?;
            self.received.extend_from_slice(&piece);
        }
    }
}

/// The message with its prefix.
pub fn frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut framed = BytesMut::with_capacity(PREFIX + length);
    framed.put_u8(0);
    framed.put_u32(u32::try_from(length).expect("requests of a few KiB are made here"));
    message.encode(&mut framed).expect("the buffer grows");
    framed.freeze()
}

fn request(method: &Uri) -> Request<()> {
    let mut request = Request::new(());
    *request.method_mut() = Method::POST;
    *request.uri_mut() = method.clone();
    *request.version_mut() = Version::HTTP_2;
    request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    request.headers_mut().insert(header::TE, HeaderValue::from_static("trailers"));
    request
}

/// All data of a body; one piece, as it is nearly always, is not copied.
pub(crate) async fn read_body(body: &mut RecvStream) -> Result<Bytes> {
    let (mut first, mut whole) = (Bytes::new(), BytesMut::new());
    while let Some(piece) = body.data().await {
        let piece = piece?;
        body.flow_control().release_capacity(piece.len())?;
        if first.is_empty() {
            first = piece;
            continue;
        }
        if whole.is_empty() {
            whole.extend_from_slice(&first);
        }
        whole.extend_from_slice(&piece);
    }
    Ok(if whole.is_empty() { first } else { whole.freeze() })
}

fn succeeded(headers: &HeaderMap) -> Result<()> {
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok()).unwrap_or("(none)");
    match text(STATUS) {
        "0" => Ok(()),
        status => Err(Error::Refused { status: status.into(), message: text("grpc-message").into() }),
    }
}

/// Whether the same request may succeed soon. A full database has the same status as an overload, but it stays full.
fn passes(error: &Error) -> bool {
    const UNAVAILABLE: &str = "14";
    let Error::Refused { status, message } = error else { return false };
    status == UNAVAILABLE || message.replace("%20", " ").ends_with("too many requests")
}

/// Takes the first message, if all of it is there.
pub(crate) fn first_message(received: &mut BytesMut) -> Result<Option<Bytes>> {
    let Some(&[_, a, b, c, d]) = received.first_chunk::<PREFIX>() else { return Ok(None) };
    let length = usize::try_from(u32::from_be_bytes([a, b, c, d])).expect("32 bits fit");
    if received.len() < PREFIX + length {
        return Ok(None);
    }
    unframe(received.split_to(PREFIX + length).freeze()).map(Some)
}

pub(crate) fn unframe(mut framed: Bytes) -> Result<Bytes> {
    let broken = |found: String| Error::WrongAnswer { operation: "a call", found };
    if framed.len() < PREFIX {
        return Err(broken(format!("{} bytes, fewer than the prefix of a message", framed.len())));
    }
    let (compressed, length) = (framed.get_u8(), framed.get_u32());
    if compressed != 0 || usize::try_from(length).ok() != Some(framed.len()) {
        return Err(broken(format!("flag {compressed} and length {length} before {} bytes", framed.len())));
    }
    Ok(framed)
}

#[cfg(test)]
mod tests {
    use quorate_api::etcdserverpb::RangeRequest;

    use super::*;

    #[test]
    fn a_framed_message_is_read_back() {
        let message = RangeRequest { key: "a".into(), limit: 7, ..Default::default() };
        let read = RangeRequest::decode(unframe(frame(&message)).unwrap()).unwrap();
        assert_eq!(read, message);
    }

    #[test]
    fn a_malformed_frame_is_rejected() {
        for broken in [&[0, 0, 0][..], &[1, 0, 0, 0, 0], &[0, 0, 0, 0, 2, 9], &[0, 0, 0, 0, 0, 9]] {
            assert!(unframe(Bytes::copy_from_slice(broken)).is_err(), "{broken:?} was taken");
        }
    }

    #[test]
    fn messages_of_a_stream_are_separated_however_they_arrive() {
        let messages = [7, 300, 0].map(|limit| RangeRequest { key: "a".into(), limit, ..Default::default() });
        let sent: Vec<u8> = messages.iter().flat_map(frame).collect();
        for piece in [1, 7, sent.len()] {
            let (mut received, mut read) = (BytesMut::new(), Vec::new());
            for bytes in sent.chunks(piece) {
                received.extend_from_slice(bytes);
                while let Some(message) = first_message(&mut received).unwrap() {
                    read.push(RangeRequest::decode(message).unwrap());
                }
            }
            assert_eq!(read, messages, "in pieces of {piece} bytes");
        }
    }

    #[test]
    fn only_transient_rejections_are_retried() {
        for (status, message, expected) in [
            ("8", "etcdserver: too many requests", true),
            ("8", "etcdserver:%20too%20many%20requests", true),
            ("14", "etcdserver: request timed out", true),
            ("8", "etcdserver: mvcc: database space exceeded", false),
            ("3", "etcdserver: key is not provided", false),
        ] {
            assert_eq!(
                passes(&Error::Refused { status: status.into(), message: message.into() }),
                expected,
                "{message}"
            );
        }
    }

    #[test]
    fn only_status_zero_is_success() {
        let headers = |status| HeaderMap::from_iter([(header::HeaderName::from_static("grpc-status"), status)]);
        assert!(succeeded(&headers(HeaderValue::from_static("0"))).is_ok());
        assert!(succeeded(&headers(HeaderValue::from_static("8"))).is_err());
        assert!(succeeded(&HeaderMap::new()).is_err());
    }
}
