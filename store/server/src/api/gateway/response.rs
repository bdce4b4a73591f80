//! Converts gRPC responses to JSON: one object, or one line per message of a stream. An error becomes an object with
//! the gRPC status, sent with the matching HTTP status.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::StreamExt;
use futures::stream::BoxStream;
use http::header::{CONTENT_TYPE, HeaderName, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use tonic::{Code, Status};

use crate::api::grpc::{Outbound, Sent};
use crate::state::call::Call;
use crate::sys::memory::{Budget, Part};

/// Field names as in the .proto files, 64-bit numbers as strings, default values omitted.
const OPTIONS: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);
/// Size of the gRPC message prefix: a flag and a four-byte length.
pub const FRAME_HEAD_BYTES: usize = 5;
/// The gRPC content type.
pub const GRPC: &str = "application/grpc";
const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// etcd's gateway forwards the response headers of the underlying call. This is the only one.
const CALL_CONTENT_TYPE: HeaderName = HeaderName::from_static("grpc-metadata-content-type");
/// Larger responses and requests are converted on another thread, so that they do not delay other calls.
pub const CONVERTED_IN_PLACE_MAX: usize = 256 << 10;

/// A conversion holds the message, its base64 and the JSON.
const CONVERSION_COPIES: usize = 4;

/// The body of a response.
pub enum Json {
    /// `None` after the body has been yielded.
    Whole(Option<Sent>),
    Lines(BoxStream<'static, Sent>),
}

impl Body for Json {
    type Data = Sent;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Sent>, Status>>> {
        match self.get_mut() {
            Json::Whole(body) => Poll::Ready(body.take().map(|body| Ok(Frame::data(body)))),
            Json::Lines(lines) => lines.poll_next_unpin(cx).map(|line| line.map(|line| Ok(Frame::data(line)))),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Json::Whole(None))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Json::Whole(body) => SizeHint::with_exact(body.as_ref().map_or(0, Buf::remaining) as u64),
            Json::Lines(_) => SizeHint::default(),
        }
    }
}

impl Json {
    /// Charges the body to the call's connection until it is sent.
    pub(crate) fn charged(self, budget: &Arc<Budget>, call: &Call, part: Part) -> Json {
        let (account, share) = (budget.account().clone(), call.share.clone());
        let charge = move |sent: Sent| sent.charged_to(&account, share.as_ref(), part);
        match self {
            Json::Whole(body) => Json::Whole(body.map(charge)),
            Json::Lines(lines) => Json::Lines(lines.map(charge).boxed()),
        }
    }
}

/// The error response for a rejected request or a failed call.
pub fn failure(status: &Status) -> Response<Json> {
    let body = Bytes::from(error(status).to_string()).into();
    let mut response = response(http_status(status.code()), Json::Whole(Some(body)));
    if status.code() == Code::Unauthenticated
        && let Ok(text) = HeaderValue::from_str(status.message())
    {
        response.headers_mut().insert(WWW_AUTHENTICATE, text);
    }
    response
}

/// Converts the response of a unary call.
///
/// # Errors
/// Returns the status of a failed call.
pub async fn single(
    reply: Response<Outbound>,
    output: MessageDescriptor,
    budget: &Budget,
    call: &Call,
) -> Result<Response<Json>, Status> {
    check_status(reply.headers())?;
    let reply = reply.into_body().collect().await?;
    reply.trailers().map_or(Ok(()), check_status)?;
    let mut message = reply.to_bytes();
    if message.len() < FRAME_HEAD_BYTES {
        return Err(Status::internal("the call returned no response message"));
    }
    message.advance(FRAME_HEAD_BYTES);
    let held = budget.charge_for(call.share(), Part::Answers, message.len().saturating_mul(CONVERSION_COPIES));
    let json = if message.len() > CONVERTED_IN_PLACE_MAX {
        let converted = tokio::task::spawn_blocking(move || json(message, output, Vec::new())).await;
        converted.map_err(|error| Status::internal(error.to_string()))??
    } else {
        json(message, output, Vec::new())?
    };
    drop(held);
    let mut response = response(StatusCode::OK, Json::Whole(Some(Bytes::from(json).into())));
    response.headers_mut().insert(CALL_CONTENT_TYPE, HeaderValue::from_static(GRPC));
    Ok(response)
}

/// Converts the response of a streaming call. Waits for the first message or error, which determines the HTTP status.
pub async fn stream(reply: Response<Outbound>, output: MessageDescriptor) -> Response<Json> {
    let failed = check_status(reply.headers()).err();
    let mut lines = Lines { messages: reply.into_body(), received: BytesMut::new(), output, failed, is_over: false };
    let Some(first) = lines.next().await else { return Response::new(Json::Whole(None)) };
    let (has_started, status) = match &first {
        Ok(_) => (true, StatusCode::OK),
        Err(status) => (false, http_status(status.code())),
    };
    let rest = futures::stream::unfold(lines, |mut lines| async { Some((lines.next().await?, lines)) });
    let all = futures::stream::once(std::future::ready(first)).chain(rest).map(move |line| {
        let line = line.unwrap_or_else(|status| format!("{{\"error\":{}}}\n", error(&status)).into());
        Bytes::from(line).into()
    });
    let mut response = response(status, Json::Lines(all.boxed()));
    if has_started {
        response.headers_mut().insert(CALL_CONTENT_TYPE, HeaderValue::from_static(GRPC));
    }
    response
}

struct Lines {
    messages: Outbound,
    /// Buffered bytes of an incomplete message.
    received: BytesMut,
    output: MessageDescriptor,
    /// The error status from the response headers, if the call failed before its first message.
    failed: Option<Status>,
    is_over: bool,
}

impl Lines {
    /// Returns the next message as a line. An error ends the stream.
    async fn next(&mut self) -> Option<Result<Vec<u8>, Status>> {
        if self.is_over {
            return None;
        }
        let next = match self.failed.take() {
            Some(status) => Err(status),
            None => self.message().await,
        };
        let line = next.transpose()?.and_then(|message| {
            let mut line = json(message, self.output.clone(), br#"{"result":"#.to_vec())?;
            line.extend_from_slice(b"}\n");
            Ok(line)
        });
        self.is_over = line.is_err();
        Some(line)
    }

    async fn message(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(message) = self.cut() {
                return Ok(Some(message));
            }
            let Some(frame) = self.messages.frame().await else { return Ok(None) };
            match frame?.into_data() {
                Ok(data) => self.received.put(data),
                Err(frame) => frame.trailers_ref().map_or(Ok(()), check_status)?,
            }
        }
    }

    /// Splits off the next message if it is complete.
    fn cut(&mut self) -> Option<Bytes> {
        let length = self.received.get(1..FRAME_HEAD_BYTES)?;
        let length = u32::from_be_bytes(length.try_into().expect("four bytes")) as usize;
        if self.received.len() < FRAME_HEAD_BYTES + length {
            return None;
        }
        self.received.advance(FRAME_HEAD_BYTES);
        Some(self.received.split_to(length).freeze())
    }
}

fn response(status: StatusCode, body: Json) -> Response<Json> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

/// Returns the error status in these headers or trailers, if there is one.
fn check_status(headers: &HeaderMap) -> Result<(), Status> {
    match Status::from_header_map(headers) {
        Some(status) if status.code() != Code::Ok => Err(status),
        _ => Ok(()),
    }
}

/// Appends a message as JSON.
fn json(message: Bytes, output: MessageDescriptor, mut text: Vec<u8>) -> Result<Vec<u8>, Status> {
    let failed =
        |error: &dyn std::fmt::Display| Status::internal(format!("cannot encode the response as JSON: {error}"));
    let message = DynamicMessage::decode(output, message).map_err(|error| failed(&error))?;
    let mut serializer = serde_json::Serializer::new(&mut text);
    message.serialize_with_options(&mut serializer, &OPTIONS).map_err(|error| failed(&error))?;
    Ok(text)
}

fn error(status: &Status) -> serde_json::Value {
    let mut error = serde_json::json!({ "code": status.code() as i32 });
    if !status.message().is_empty() {
        error["message"] = status.message().into();
    }
    error
}

fn http_status(code: Code) -> StatusCode {
    /// The client disconnected. HTTP has no standard status for this.
    const CLIENT_CLOSED_REQUEST: u16 = 499;
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::from_u16(CLIENT_CLOSED_REQUEST).unwrap_or(StatusCode::BAD_REQUEST),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use quorate_api::etcdserverpb as pb;
    use quorate_api::mvccpb::{Event, KeyValue};

    use super::*;
    use crate::api::gateway::routes::Routes;

    fn as_json(path: &str, message: &impl Message) -> String {
        let output = Routes::new().find(path).unwrap().output.clone();
        String::from_utf8(json(message.encode_to_vec().into(), output, Vec::new()).unwrap()).unwrap()
    }

    #[test]
    fn responses_are_encoded_as_by_the_etcd_gateway() {
        let header = Some(pb::ResponseHeader { cluster_id: u64::MAX, revision: 2, ..Default::default() });
        let kv = KeyValue { key: "foo".into(), value: "\u{1}>".into(), lease: 7, ..Default::default() };
        let range = pb::RangeResponse { header, kvs: vec![kv.clone()], more: false, count: 0 };
        assert_eq!(
            as_json("kv/range", &range),
            r#"{"header":{"cluster_id":"18446744073709551615","revision":"2"},"kvs":[{"key":"Zm9v","value":"AT4=","lease":"7"}]}"#
        );
        let event = Event { r#type: 1, kv: Some(kv), prev_kv: None };
        let watch = pb::WatchResponse { header, events: vec![event], watch_id: 0, ..Default::default() };
        assert_eq!(
            as_json("watch", &watch),
            r#"{"header":{"cluster_id":"18446744073709551615","revision":"2"},"events":[{"type":"DELETE","kv":{"key":"Zm9v","value":"AT4=","lease":"7"}}]}"#
        );
        let hash = pb::HashKvResponse { header: None, hash: 5, compact_revision: -1, hash_revision: 3 };
        assert_eq!(as_json("maintenance/hashkv", &hash), r#"{"hash":5,"compact_revision":"-1","hash_revision":"3"}"#);
        let member = pb::Member { id: 3, peer_ur_ls: vec!["http://a:1".into()], ..Default::default() };
        let members = pb::MemberListResponse { header: None, members: vec![member] };
        assert_eq!(as_json("cluster/member/list", &members), r#"{"members":[{"ID":"3","peerURLs":["http://a:1"]}]}"#);
    }

    #[test]
    fn errors_have_a_code_a_message_and_the_matching_http_status() {
        let status: Status = quorate_api::Error::LeaseNotFound.into();
        assert_eq!(error(&status).to_string(), r#"{"code":5,"message":"etcdserver: requested lease not found"}"#);
        assert_eq!(error(&Status::unknown("")).to_string(), r#"{"code":2}"#);
        for (code, status) in
            [(1, 499), (2, 500), (3, 400), (4, 504), (8, 429), (9, 400), (11, 400), (12, 501), (16, 401)]
        {
            assert_eq!(http_status(Code::from_i32(code)).as_u16(), status, "{code}");
        }
    }
}
