//! gRPC messages as bytes, so that the proxy decodes only what it needs.

use bytes::{Buf, Bytes};
use futures::{Stream, StreamExt};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response};
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use prost::Message;
use quorate_api::codec;
use quorate_api::etcdserverpb as pb;
use tonic::body::Body;
use tonic::codec::{BufferSettings, CompressionEncoding, DecodeBuf, Decoder};
use tonic::{Status, Streaming};

pub(super) use crate::api::grpc::wire::{failure, prefix, success};

pub(super) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(super) const PUT: &str = "/etcdserverpb.KV/Put";
pub(super) const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
pub(super) const TXN: &str = "/etcdserverpb.KV/Txn";
pub(super) const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub(super) const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
pub(super) const MEMBER_LIST: &str = "/etcdserverpb.Cluster/MemberList";

const GRPC: &str = "application/grpc";
const HAS_LEADER: &str = "hasleader";
/// The initial size of a stream's buffer, which grows as needed. tonic's default would cost 8 KiB for each watch stream.
const BUFFER_BYTES: usize = 64;

/// The messages of one direction of a call.
pub(super) type Messages = Streaming<Bytes>;

struct Undecoded;

impl Decoder for Undecoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        codec::settings_from(BUFFER_BYTES)
    }
}

pub(super) fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(GRPC.as_bytes()))
}

pub(super) fn requests(headers: &HeaderMap, body: Incoming, bytes_max: usize) -> Messages {
    let encoding = headers.get("grpc-encoding").filter(|name| *name == "gzip").map(|_| CompressionEncoding::Gzip);
    Streaming::new_request(Undecoded, body, encoding, Some(bytes_max))
}

/// The messages of a response. A failed call ends them with its status.
pub(super) fn responses<B>(response: Response<B>, bytes_max: usize) -> Result<Messages, Status>
where
    B: hyper::body::Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
{
    if let Some(status) = Status::from_header_map(response.headers()).filter(|status| status.code() != tonic::Code::Ok)
    {
        return Err(Status::new(status.code(), status.message()));
    }
    let status = response.status();
    Ok(Streaming::new_response(Undecoded, response.into_body(), status, None, Some(bytes_max)))
}

/// The headers to forward. Messages are forwarded without compression.
pub(super) fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut metadata = headers.clone();
    ["grpc-encoding", "grpc-accept-encoding", "content-length"].into_iter().for_each(|name| _ = metadata.remove(name));
    metadata
}

/// The client's token; `None` for an anonymous client.
pub(super) fn token(metadata: &HeaderMap) -> Option<HeaderValue> {
    // A slice would keep the buffer of the client's connection.
    HeaderValue::from_bytes(metadata.get("token").or_else(|| metadata.get("authorization"))?.as_bytes()).ok()
}

/// The metadata of a call that the proxy makes for the clients with this token. A member without a leader rejects it.
pub(super) fn own_metadata(token: Option<&HeaderValue>) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    metadata.insert(HAS_LEADER, HeaderValue::from_static("true"));
    token.into_iter().for_each(|token| _ = metadata.insert("token", token.clone()));
    metadata
}

pub(super) fn requires_leader(metadata: &HeaderMap) -> bool {
    metadata.get(HAS_LEADER).is_some_and(|value| value == "true")
}

pub(super) fn is_no_leader(status: &Status) -> bool {
    status.message() == quorate_api::Error::NoLeader.message()
}

/// The error of one of the proxy's own calls, for a client. A Go client stops retrying after "no leader".
pub(super) fn for_client(status: Status, requires_leader: bool) -> Status {
    if is_no_leader(&status) && !requires_leader { quorate_api::Error::NoConnection.into() } else { status }
}

/// Whether a call changes nothing, so that it may be repeated.
pub(super) fn is_read(path: &str, request: &Bytes) -> bool {
    path == RANGE
        || (path == TXN
            && decode::<pb::TxnRequest>(request.clone()).is_ok_and(|txn| quorate_core::mvcc::is_read_only(&txn)))
}

pub(super) fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|error| Status::internal(format!("grpc: failed to unmarshal the message: {error}")))
}

pub(super) fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

/// A message with its prefix.
pub(super) fn framed(message: &[u8]) -> Result<Bytes, Status> {
    Ok([&prefix(message.len())?[..], message].concat().into())
}

pub(super) fn mark_as_grpc(headers: &mut HeaderMap) {
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
}

pub(super) fn response(frames: impl Stream<Item = Frame<Bytes>> + Send + 'static) -> Response<Body> {
    let mut response = Response::new(Body::new(StreamBody::new(frames.map(Ok::<_, Status>))));
    mark_as_grpc(response.headers_mut());
    response
}

/// A response with these messages. It ends at the first error.
pub(super) fn respond_with(messages: impl Stream<Item = Result<Bytes, Status>> + Send + 'static) -> Response<Body> {
    response(futures::stream::unfold(Some(Box::pin(messages)), async |messages| {
        let mut messages = messages?;
        Some(match messages.next().await.map(|message| framed(&message?)) {
            Some(Ok(data)) => (Frame::data(data), Some(messages)),
            Some(Err(status)) => (Frame::trailers(failure(&status)), None),
            None => (Frame::trailers(success()), None),
        })
    }))
}

pub(super) fn respond(message: Bytes) -> Response<Body> {
    respond_with(futures::stream::iter([Ok(message)]))
}
