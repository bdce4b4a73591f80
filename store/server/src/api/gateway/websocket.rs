//! The JSON gateway over WebSocket, which lets browsers use streaming RPCs. The client's messages carry the JSON of one
//! call, and each line of the response is sent as one message. Browser scripts cannot set WebSocket headers, so the
//! token is passed in the subprotocol list, after `Bearer`.

use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use futures::{Sink, SinkExt, Stream, StreamExt};
use http::header::{AUTHORIZATION, HeaderMap, HeaderValue, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE};
use http::request::Parts;
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig, frame};
use tokio_tungstenite::tungstenite::{Error, Message, Utf8Bytes};
use tokio_util::io::InspectReader;
use tonic::Status;

use super::{Gateway, Json, request};
use crate::api::http::{Page, error};
pub use crate::compat::in_websocket::*;
use crate::methods::Kind;
use crate::state::call::Call;
use crate::sys::memory::{Charge, Part, Upload};

/// The only WebSocket protocol version.
const VERSION: HeaderValue = HeaderValue::from_static("13");
const TOKEN_PROTOCOL: &str = "Bearer";
/// Read buffer size. Most connections wait for events and send only short requests.
const READ_BYTES: usize = 4 << 10;
/// Longer responses are sent in several frames, because each frame is copied before it is written.
const FRAME_BYTES_MAX: usize = 64 << 10;
/// Write buffer limit: one frame, plus the same amount of pongs. A client that sends more pings without reading gets no
/// further pongs.
const WRITTEN_BYTES_MAX: usize = 2 * FRAME_BYTES_MAX;
/// Capacity of the queue of messages to the call. A faster client gets backpressure.
const TEXTS_MAX: usize = 1;
/// How long a call with a single request may keep running after its client has closed the WebSocket, and how long the
/// client has to close it after the response.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The future that serves a connection after its upgrade from HTTP.
pub type Conversation = BoxFuture<'static, ()>;

/// Whether the request asks for a WebSocket upgrade.
pub fn is_wanted(headers: &HeaderMap) -> bool {
    headers.get(UPGRADE).is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Returns the response to an upgrade request, and the future that then serves the connection.
pub(crate) fn upgrade(
    gateway: Arc<Gateway>,
    call: Call,
    mut request: Request<Incoming>,
) -> (Page, Option<Conversation>) {
    let mut page = match create_response_with_body(&request, Full::default) {
        Ok(page) => page,
        Err(reason) => {
            let mut page = error(StatusCode::BAD_REQUEST, &reason.to_string());
            page.headers_mut().insert(SEC_WEBSOCKET_VERSION, VERSION);
            return (page, None);
        }
    };
    let upgraded = hyper::upgrade::on(&mut request);
    let (mut parts, _) = request.into_parts();
    // A WebSocket handshake always uses GET, but the routes require POST.
    parts.method = Method::POST;
    if let Some(token) = token(&parts.headers) {
        parts.headers.insert(AUTHORIZATION, token);
        page.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(TOKEN_PROTOCOL));
    }
    let conversation = async move {
        // The client may have disconnected before the response was sent.
        if let Ok(upgraded) = upgraded.await {
            serve_call(&gateway, &call, &parts, TokioIo::new(upgraded)).await;
        }
    };
    (page, Some(Box::pin(conversation)))
}

/// The value after `Bearer` in the subprotocol list; `None` if `Bearer` is not the first entry.
fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    let rest = headers.get(SEC_WEBSOCKET_PROTOCOL)?.as_bytes().strip_prefix(TOKEN_PROTOCOL.as_bytes())?.trim_ascii();
    HeaderValue::from_bytes(rest.strip_prefix(b",").unwrap_or_default().trim_ascii()).ok()
}

/// Runs one call with the client's messages. Returns when both sides have closed the WebSocket.
async fn serve_call(gateway: &Gateway, call: &Call, parts: &Parts, io: impl AsyncRead + AsyncWrite + Send + Unpin) {
    let json_bytes_max = gateway.json_bytes_max();
    let config = config(json_bytes_max);
    // Charges the bytes of the incomplete message.
    let budget = gateway.store.budget();
    let arriving = budget.charge_for(call.share(), Part::Requests, 0);
    let io = InspectReader::new(io, |bytes: &[u8]| arriving.add(bytes.len()));
    let (socket, mut messages) = WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await.split();

    let admitted = gateway.admit(call, parts);
    let is_stream = admitted.as_ref().is_ok_and(|(route, _)| route.method.kind == Kind::BidiStream);
    let (texts, waiting) = mpsc::channel::<Result<(Bytes, Charge), Status>>(TEXTS_MAX);
    let reading = async {
        // `None` once the call needs no more input.
        let mut texts = Some(texts);
        loop {
            let text = match next_text(&mut messages, &arriving, json_bytes_max).await {
                Ok(Some(text)) => text,
                Ok(None) => return,
                Err(status) => {
                    if let Some(texts) = &texts {
                        let _ = texts.send(Err(status)).await;
                    }
                    // The client is still connected and receives the error response.
                    return std::future::pending().await;
                }
            };
            let Some(open) = &texts else { continue };
            // As in etcd, each message is a line of one text.
            for part in [text, Bytes::from_static(b"\n")] {
                let held = budget.charge_for(call.share(), Part::Requests, part.len());
                // The send fails if the call has ended.
                let _ = open.send(Ok((part, held))).await;
            }
            if !is_stream {
                texts = None;
            }
        }
    };
    let responding = async {
        let texts = ReceiverStream::new(waiting);
        let body = StreamBody::new(texts.map(|text| text.map(|(text, _held)| Frame::data(text))));
        let response = match admitted {
            Ok((route, metadata)) => gateway.execute(call, route, metadata, body).await,
            Err(status) => Err(status),
        };
        write(socket, response.unwrap_or_else(|status| gateway.reject(call, &status)).into_body()).await
    };
    tokio::pin!(reading, responding);
    tokio::select! {
        () = &mut reading => {
            // A stream ends when its client leaves. Other calls continue: a client may close the WebSocket right after
            // its request.
            if !is_stream {
                let _ = timeout(CLOSE_TIMEOUT, responding).await;
            }
        }
        _ = &mut responding => {
            let _ = timeout(CLOSE_TIMEOUT, reading).await;
        }
    }
}

pub(crate) fn config(bytes_max: usize) -> WebSocketConfig {
    WebSocketConfig::default()
        .read_buffer_size(READ_BYTES)
        .write_buffer_size(0)
        .max_write_buffer_size(WRITTEN_BYTES_MAX)
        .max_message_size(Some(bytes_max))
        .max_frame_size(Some(bytes_max))
}

/// The next data message; `None` if the client has closed the WebSocket, disconnected, or violated the protocol.
pub(crate) async fn next_text(
    messages: &mut (impl Stream<Item = Result<Message, Error>> + Unpin),
    arriving: &Charge,
    bytes_max: usize,
) -> Result<Option<Bytes>, Status> {
    const CONTROL_HEADER_BYTES: usize = 6;
    let mut upload = Upload::new(arriving.share());
    std::future::poll_fn(|cx| {
        loop {
            let before = arriving.bytes();
            ready!(upload.poll_ready(cx, before, bytes_max))?;
            match messages.poll_next_unpin(cx) {
                Poll::Pending if arriving.bytes() == before => return Poll::Pending,
                Poll::Pending => {}
                Poll::Ready(Some(Ok(message))) if message.is_text() || message.is_binary() => {
                    arriving.set(0);
                    return Poll::Ready(Ok(Some(message.into_data())));
                }
                // The library has handled this control frame. It may have arrived between two fragments of a message.
                Poll::Ready(Some(Ok(control))) => {
                    arriving.set(arriving.bytes().saturating_sub(CONTROL_HEADER_BYTES + control.len()))
                }
                Poll::Ready(Some(Err(Error::Capacity(_)))) => return Poll::Ready(Err(request::too_long(bytes_max))),
                Poll::Ready(Some(Err(_)) | None) => return Poll::Ready(Ok(None)),
            }
        }
    })
    .await
}

/// Sends each line of a response as a message, and then closes the WebSocket.
async fn write(mut socket: impl Sink<Message, Error = Error> + Unpin, mut response: Json) -> Result<(), Error> {
    while let Some(Ok(part)) = response.frame().await {
        // The line stays charged to the budget until it is completely written.
        let Ok(mut line) = part.into_data() else { continue };
        let mut left = line.remaining() - usize::from(line.chunk().ends_with(b"\n"));
        let mut kind = Data::Text;
        while left > 0 {
            let bytes = left.min(FRAME_BYTES_MAX);
            left -= bytes;
            let frame = frame::Frame::message(line.copy_to_bytes(bytes), OpCode::Data(kind), left == 0);
            socket.send(Message::Frame(frame)).await?;
            kind = Data::Continue;
        }
    }
    let end = CloseFrame { code: CloseCode::Normal, reason: Utf8Bytes::default() };
    socket.send(Message::Close(Some(end))).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::grpc::Sent;
    use crate::sys::memory::Budget;

    #[test]
    fn the_token_follows_its_protocol() {
        for (offered, expected) in [
            ("Bearer, abc.1", Some("abc.1")),
            ("Bearer,abc.1", Some("abc.1")),
            ("Bearer", Some("")),
            ("graphql, Bearer, abc.1", None),
        ] {
            let headers = HeaderMap::from_iter([(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(offered))]);
            let found = token(&headers);
            assert_eq!(found.as_ref().map(|token| token.to_str().unwrap()), expected, "{offered}");
        }
        assert_eq!(token(&HeaderMap::new()), None);
    }

    #[tokio::test]
    async fn a_long_response_is_one_message_and_stays_charged_until_read() {
        const BYTES: usize = 1 << 20;
        let budget = Budget::new(0);
        let response =
            Json::Whole(Some(Sent::from(Bytes::from([vec![b'x'; BYTES], b"\n".to_vec()].concat())).charged_to(
                budget.account(),
                None,
                Part::Answers,
            )));
        // The connection buffers little until the client reads.
        let (ours, theirs) = tokio::io::duplex(READ_BYTES);
        let server = WebSocketStream::from_raw_socket(ours, Role::Server, None).await;
        let mut client = WebSocketStream::from_raw_socket(theirs, Role::Client, None).await;
        let mut writing = Box::pin(write(server, response));
        assert!(futures::poll!(&mut writing).is_pending());
        assert_eq!(budget.charged(Part::Answers), BYTES + 1);
        let reading = async { (client.next().await.unwrap().unwrap(), client.next().await.unwrap().unwrap()) };
        let (written, (message, end)) = tokio::join!(writing, reading);
        written.unwrap();
        assert_eq!((message.len(), end.is_close()), (BYTES, true));
        assert_eq!(budget.charged(Part::Answers), 0);
    }
}
