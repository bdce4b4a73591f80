//! Serves the frequent KV calls without the streams that tonic uses for a single request and response. A request is
//! decoded in place. A response is encoded into one buffer of its exact length, on another thread if it is long; keys
//! are sent as they are stored (`api/grpc/list`). RangeStream messages are also encoded here, because tonic would keep an
//! uncharged buffer for each stream. Other compressed requests and all other calls go to the generated service.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::StreamExt;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, Response};
use http_body_util::StreamBody;
use hyper::body::{Body as HttpBody, Frame};
use prost::Message;
use quorate_api::Error;
use quorate_api::etcdserverpb::kv_server::KvServer;
use quorate_api::etcdserverpb::{self as pb, response_op::Response as OpResponse};
use quorate_core::mvcc;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;

use super::bounded::{Bounded, message_bytes_max};
use super::inbound::Inbound;
use super::kv::Kv;
use super::memory::{Built, Read};
use super::request::Ranges;
use super::router::{Generated, Rpc};
use super::wire::{PREFIX_BYTES, RpcFuture, failure, prefix, success};
use super::{GZIP, list, list_tail, memory};
use crate::state::call::Call;
use crate::state::store::Store;
use crate::sys::memory::{Budget, Part};

/// Larger responses are encoded on a blocking thread. Encoding them takes more than 0.1 ms, during which the
/// connection's thread could serve no other request.
const ENCODED_HERE_BYTES_MAX: usize = 256 << 10;
/// The same for responses with more keys, however short, because computing their length takes as long.
const ENCODED_HERE_KEYS_MAX: usize = 2_048;

pub(super) const SERVICE: &str = KvServer::<Kv>::NAME;

/// The service for all calls of KV.
pub(super) struct Direct(Arc<Parts>);

struct Parts {
    kv: Arc<Kv>,
    store: Store,
    generated: Generated<Bounded<KvServer<Kv>>>,
}

impl Direct {
    pub fn new(kv: Kv, store: &Store) -> Direct {
        let kv = Arc::new(kv);
        let generated = KvServer::from_arc(kv.clone()).accept_compressed(GZIP).send_compressed(GZIP);
        let generated = Generated(Bounded::new(generated, store, KvServer::max_decoding_message_size));
        Direct(Arc::new(Parts { kv, store: store.clone(), generated }))
    }
}

impl Rpc for Direct {
    fn serve(&self, call: Call, request: Request<Inbound>) -> RpcFuture {
        let parts = Arc::clone(&self.0);
        match request.uri().path() {
            "/etcdserverpb.KV/RangeStream" if request.body().is_plain() => Box::pin(async move {
                let handler = range_stream(&parts, &call, &mut request.into_body()).await;
                Ok(handler.unwrap_or_else(|status| status.into_http()))
            }),
            _ if request.body().is_compressed() => self.0.generated.serve(call, request),
            // The futures hold only the body, and lend it: each `async fn` that took it by value would store another copy.
            "/etcdserverpb.KV/Range" => {
                let mut body = request.into_body();
                Box::pin(async move {
                    let handler = range(&parts, &call, &mut body).await;
                    Ok(handler.unwrap_or_else(|status| status.into_http()))
                })
            }
            "/etcdserverpb.KV/Put" => {
                let mut body = request.into_body();
                Box::pin(async move {
                    let (kv, call) = (&*parts.kv, &call);
                    Ok(serve(&parts.store, call, &mut body, move |request| kv.serve_put(call, request)).await)
                })
            }
            "/etcdserverpb.KV/Txn" => {
                let mut body = request.into_body();
                Box::pin(async move {
                    let (kv, call) = (&*parts.kv, &call);
                    Ok(serve(&parts.store, call, &mut body, move |request| kv.serve_txn(call, request)).await)
                })
            }
            "/etcdserverpb.KV/DeleteRange" => {
                let mut body = request.into_body();
                Box::pin(async move {
                    let (kv, call) = (&*parts.kv, &call);
                    Ok(serve(&parts.store, call, &mut body, move |request| kv.serve_delete(call, request)).await)
                })
            }
            _ => self.0.generated.serve(call, request),
        }
    }
}

async fn serve<Q, A, F>(store: &Store, call: &Call, body: &mut Inbound, handler: impl FnOnce(Q) -> F) -> Response<Body>
where
    Q: Message + Default + Ranges,
    A: Message + Keys + 'static,
    F: Future<Output = Result<Read<A>, Status>>,
{
    let responded = async {
        let request = read(call, body, message_bytes_max(store)).await?;
        finish(store.budget(), call, handler(request).await?).await
    };
    responded.await.unwrap_or_else(|status| status.into_http())
}

async fn range(parts: &Parts, call: &Call, body: &mut Inbound) -> Result<Response<Body>, Status> {
    // The gateway converts a response as a whole, so all of it must fit into the budget.
    let head_bytes =
        if body.is_from_gateway() { usize::MAX..=usize::MAX } else { list_tail::head_bytes(parts.store.budget()) };
    let request = read(call, body, message_bytes_max(&parts.store)).await?;
    let list = match () {
        () if mvcc::is_point(&request) => parts.kv.serve_point(call, &request).await?.map(|list| (list, None)),
        // Boxed, to keep the future of a point read small.
        () if mvcc::is_list(&request) => Box::pin(parts.kv.serve_list(call, request, head_bytes)).await?,
        () => return finish(parts.store.budget(), call, Box::pin(parts.kv.serve_range(call, request)).await?).await,
    };
    list::respond(parts.store.header(list.value.0.revision), list)
}

async fn range_stream(parts: &Parts, call: &Call, body: &mut Inbound) -> Result<Response<Body>, Status> {
    let messages = parts.kv.serve_stream(call, read(call, body, message_bytes_max(&parts.store)).await?).await?;
    let frames = futures::stream::unfold(Some(Box::pin(messages)), async |messages| {
        let mut messages = messages?;
        Some(match messages.next().await.map(|read| framed(&read?.value)) {
            Some(Ok(data)) => (Frame::data(data), Some(messages)),
            Some(Err(status)) => (Frame::trailers(failure(&status)), None),
            None => (Frame::trailers(success()), None),
        })
    });
    let mut response = Response::new(Body::new(StreamBody::new(frames.fuse().map(Ok::<_, Status>))));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    Ok(response)
}

/// The number of keys in a response, as an estimate of its encoding time.
trait Keys {
    fn keys(&self) -> usize;
}

impl Keys for pb::RangeResponse {
    fn keys(&self) -> usize {
        self.kvs.len()
    }
}

impl Keys for pb::PutResponse {
    fn keys(&self) -> usize {
        1
    }
}

impl Keys for pb::DeleteRangeResponse {
    fn keys(&self) -> usize {
        self.prev_kvs.len()
    }
}

impl Keys for pb::TxnResponse {
    fn keys(&self) -> usize {
        let keys = |response: &pb::ResponseOp| match &response.response {
            Some(OpResponse::ResponseRange(range)) => range.keys(),
            Some(OpResponse::ResponsePut(put)) => put.keys(),
            Some(OpResponse::ResponseDeleteRange(delete)) => delete.keys(),
            Some(OpResponse::ResponseTxn(nested)) => nested.keys(),
            None => 0,
        };
        self.responses.iter().map(keys).sum()
    }
}

fn is_long<A: Message + Keys>(response: &A) -> bool {
    response.keys() > ENCODED_HERE_KEYS_MAX || response.encoded_len() > ENCODED_HERE_BYTES_MAX
}

async fn finish<A: Message + Keys + 'static>(
    budget: &Arc<Budget>,
    call: &Call,
    response: Read<A>,
) -> Result<Response<Body>, Status> {
    if !is_long(&response.value) {
        return encode(memory::respond(budget, call.share(), response));
    }
    // The charge starts here, because the other thread does not know the connection.
    let (budget, (response, charge)) = (budget.clone(), response.into_parts());
    let response = Read::new(
        response,
        charge.or_else(|| Some(budget.charge_for(call.share(), Part::Answers, ENCODED_HERE_BYTES_MAX))),
    );
    let encoded = tokio::task::spawn_blocking(move || encode(memory::respond(&budget, None, response)));
    encoded.await.unwrap_or_else(|_| Err(Error::Stopped.into()))
}

/// The received part of a message. If it has arrived in one piece, as it nearly always does, it is not copied.
#[derive(Default)]
struct Received {
    first: Bytes,
    joined: BytesMut,
}

impl Received {
    fn add(&mut self, piece: Bytes) {
        if self.bytes().is_empty() {
            self.first = piece;
            return;
        }
        if self.joined.is_empty() {
            self.joined.extend_from_slice(&self.first);
        }
        self.joined.extend_from_slice(&piece);
    }

    fn bytes(&self) -> &[u8] {
        if self.joined.is_empty() { &self.first } else { &self.joined }
    }

    fn into_bytes(self) -> Bytes {
        if self.joined.is_empty() { self.first } else { self.joined.freeze() }
    }

    /// Whether it is one complete message. The errors have tonic's texts.
    fn is_complete(&self, bytes_max: usize) -> Result<bool, Status> {
        let Some([flag, length @ ..]) = self.bytes().first_chunk::<PREFIX_BYTES>() else { return Ok(false) };
        match flag {
            0 => {}
            1 => {
                return Err(Status::internal(
                    "protocol error: received message with compressed-flag but no grpc-encoding was specified",
                ));
            }
            flag => {
                return Err(Status::internal(format!(
                    "protocol error: received message with invalid compression flag: {flag} (valid flags are 0 and 1), \
                     while sending request"
                )));
            }
        }
        let length = u32::from_be_bytes(*length) as usize;
        if length > bytes_max {
            return Err(Status::out_of_range(format!(
                "Error, decoded message length too large: found {length} bytes, the limit is: {bytes_max} bytes"
            )));
        }
        match self.bytes().len() - PREFIX_BYTES {
            found if found > length => Err(Status::internal("More than one request message.")),
            found => Ok(found == length),
        }
    }
}

/// Reads the one message of a request.
async fn read<Q: Message + Default + Ranges>(call: &Call, body: &mut Inbound, bytes_max: usize) -> Result<Q, Status> {
    let mut received = Received::default();
    // Also wait for the end of the stream, because the request must be finished before the response is sent.
    while !received.is_complete(bytes_max)? || !body.is_end_stream() {
        let Some(frame) = poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await else { break };
        if let Ok(piece) = frame?.into_data() {
            received.add(piece);
        }
    }
    if !received.is_complete(bytes_max)? {
        let is_missing = received.bytes().is_empty();
        let text = if is_missing { "Missing request message." } else { "Unexpected EOF decoding stream." };
        return Err(Status::internal(text));
    }
    let mut message = received.into_bytes();
    message.advance(PREFIX_BYTES);
    Ok(Q::decode(message).map_err(|error| Status::internal(error.to_string()))?.visible_to(call))
}

/// A message with its prefix.
pub(crate) fn framed(message: &impl Message) -> Result<Bytes, Status> {
    let bytes = message.encoded_len();
    let prefix = prefix(bytes)?;
    let mut data = BytesMut::with_capacity(PREFIX_BYTES + bytes);
    data.put_slice(&prefix);
    message.encode_raw(&mut data);
    Ok(data.freeze())
}

fn encode<A: Message>(reply: tonic::Response<A>) -> Result<Response<Body>, Status> {
    let (metadata, message, extensions) = reply.into_parts();
    let data = framed(&message)?;
    drop(message);
    if let Some(built) = extensions.get::<Built>() {
        built.encoded(data.len());
    }
    let mut response = Response::new(Body::new(Whole::Message(data)));
    *response.headers_mut() = metadata.into_headers();
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    *response.extensions_mut() = extensions;
    Ok(response)
}

/// The body of a fully encoded response.
enum Whole {
    Message(Bytes),
    Trailers,
    Ended,
}

impl HttpBody for Whole {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let (frame, next) = match std::mem::replace(this, Whole::Ended) {
            Whole::Message(data) => (Frame::data(data), Whole::Trailers),
            Whole::Trailers => (Frame::trailers(success()), Whole::Ended),
            Whole::Ended => return Poll::Ready(None),
        };
        *this = next;
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Whole::Ended)
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use quorate_api::etcdserverpb::{RangeRequest, RangeResponse};
    use quorate_api::mvccpb::KeyValue;

    use super::super::memory::Held;
    use super::super::observe::PendingResponse;
    use super::*;
    use crate::sys::memory::ReadAllowance;

    /// Reads a request that arrives in pieces of this size.
    async fn arrives(framed: &[u8], piece: usize, bytes_max: usize) -> Result<RangeRequest, Status> {
        let pieces: Vec<Result<Frame<Bytes>, Status>> =
            framed.chunks(piece).map(|piece| Ok(Frame::data(Bytes::copy_from_slice(piece)))).collect();
        let body = Body::new(http_body_util::StreamBody::new(futures::stream::iter(pieces)));
        read(Call::internal(), &mut Inbound::new(body.into(), None, None), bytes_max).await
    }

    fn framed(message: &impl Message) -> Vec<u8> {
        let message = message.encode_to_vec();
        [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), &message].concat()
    }

    #[tokio::test]
    async fn long_responses_are_encoded_on_another_thread_and_framed_like_short_ones() {
        let response = |keys: usize, value: usize| {
            let pair = KeyValue { key: "k".into(), value: vec![7; value].into(), ..Default::default() };
            RangeResponse { kvs: vec![pair; keys], ..Default::default() }
        };
        for (response, expected) in [
            (response(0, 0), false),
            (response(ENCODED_HERE_KEYS_MAX, 100), false),
            (response(ENCODED_HERE_KEYS_MAX + 1, 0), true),
            (response(1, ENCODED_HERE_BYTES_MAX), true),
        ] {
            assert_eq!(is_long(&response), expected, "{} keys", response.kvs.len());
            let expected = framed(&response);
            let sent = finish(&Budget::new(0), Call::internal(), Read::new(response, None))
                .await
                .unwrap()
                .into_body()
                .collect()
                .await
                .unwrap();
            assert_eq!(sent.trailers().unwrap()["grpc-status"], "0");
            assert!(sent.to_bytes() == expected);
        }
    }

    #[tokio::test]
    async fn a_response_is_charged_without_a_gap_from_read_until_sent() {
        const BYTES: usize = 1 << 20;
        let budget = Budget::new(64 << 20);
        let charged = || budget.charged(Part::Answers);
        let allowance = ReadAllowance::new(&budget);
        assert!(allowance.admits(BYTES));
        let charge = allowance.into_charge();
        assert_eq!(charged(), 2 * BYTES, "it waits for its turn to be encoded");
        let pair = KeyValue { value: vec![7; BYTES].into(), ..Default::default() };
        let reply = RangeResponse { kvs: vec![pair], ..Default::default() };
        let bytes = reply.encoded_len();
        let reply = memory::respond(&budget, None, Read::new(reply, charge));
        assert_eq!(charged(), 2 * bytes, "it is about to be encoded");
        let response = encode(reply).unwrap();
        assert_eq!(charged(), PREFIX_BYTES + bytes, "the unencoded response is dropped");
        let responded = Box::pin(async move { Ok(response) });
        let mut body = PendingResponse::accepted(
            responded,
            None,
            Some(Held::new(&budget, None, crate::methods::find("/etcdserverpb.KV/Range"), None)),
        )
        .await
        .into_body();
        assert_eq!(charged(), PREFIX_BYTES + bytes, "the connection has not taken it yet");
        let sent = body.frame().await.unwrap().unwrap().into_data().ok().unwrap();
        assert_eq!(charged(), PREFIX_BYTES + bytes);
        drop(sent);
        assert_eq!(charged(), 0);
    }

    #[tokio::test]
    async fn a_request_is_read_in_any_chunking_and_an_incomplete_one_is_rejected() {
        let request = RangeRequest { key: "some key".into(), limit: 7, ..Default::default() };
        let bytes = framed(&request);
        for piece in 1..=bytes.len() {
            assert_eq!(arrives(&bytes, piece, 100).await.unwrap(), request, "in pieces of {piece}");
        }
        let error = async |bytes: &[u8], max| arrives(bytes, 4, max).await.unwrap_err().message().to_owned();
        assert_eq!(error(&[], 100).await, "Missing request message.");
        assert_eq!(error(&bytes[..bytes.len() - 1], 100).await, "Unexpected EOF decoding stream.");
        assert_eq!(error(&[&bytes[..], &bytes].concat(), 100).await, "More than one request message.");
        assert!(error(&bytes, 3).await.starts_with("Error, decoded message length too large: found 12 bytes"));
        assert!(error(&[1, 0, 0, 0, 0], 100).await.contains("compressed-flag"));
        assert!(error(&[2, 0, 0, 0, 0], 100).await.contains("invalid compression flag: 2"));
    }
}
