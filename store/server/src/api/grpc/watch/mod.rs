//! The Watch service. Responses are encoded by hand, because an event is encoded once and shared by all the streams
//! that receive it (`answers`). tonic decodes the requests.

mod responses;

use std::sync::Arc;

use futures::{FutureExt as _, TryStreamExt as _};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue};
use prost::Message as _;
use quorate_api::etcdserverpb::{ResponseHeader, WatchRequest};
use quorate_api::{Error, codec};
use quorate_core::auth::Caller;
use quorate_core::mvcc;
use quorate_core::watch::KeyRange;
use tokio::sync::watch;
use tonic::body::Body;
use tonic::codec::{BufferSettings, CompressionEncoding, DecodeBuf, Decoder};
use tonic::{Request, Status, Streaming};

use self::responses::ResponseBody;
use super::bounded::message_bytes_max;
use super::inbound::Inbound;
use super::request::Ranges;
use super::router::Rpc;
use super::wire::RpcFuture;
use super::{GZIP, leader_loss};
use crate::state::call::Call;
use crate::state::store::{ReadView, Store};
use crate::state::watch::{Responses, Source};
use crate::telemetry::activity::ClientName;

/// Initial size of the request buffer that a stream keeps for its lifetime. It grows as needed.
const BUFFER_BYTES: usize = 64;
const ENCODING: &str = "grpc-encoding";

pub(super) const SERVICE: &str = "etcdserverpb.Watch";

pub struct Watch {
    store: Store,
}

impl Watch {
    /// Each stream uses the request size limit that is in effect when it starts.
    pub fn new(store: Store) -> Watch {
        Watch { store }
    }

    fn respond(&self, call: &Call, request: http::Request<Inbound>) -> Result<http::Response<Body>, Status> {
        let (encoding, max) = (encoding(request.headers())?, message_bytes_max(&self.store));
        let compresses = encoding.is_some() && accepts_gzip(request.headers());
        let request = request.map(|body| Streaming::new_request(RequestDecoder, body, encoding, Some(max)));
        let failures = self.store.metrics().streams.watch_send.clone();
        let needs_leader = super::metadata::requires_leader(request.headers());
        let resumable = needs_leader.then(|| leader_loss::until_resumable(self.store.clone()).boxed());
        let responses = ResponseBody::new(self.open(call, Request::from_http(request)), compresses, failures);
        let mut response = http::Response::new(Body::new(responses.ending_after(resumable)));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        if compresses {
            response.headers_mut().insert(ENCODING, HeaderValue::from_static("gzip"));
        }
        Ok(response)
    }

    fn open(&self, call: &Call, request: Request<Streaming<WatchRequest>>) -> Responses {
        let lost = leader_loss::lost(self.store.clone(), request.metadata(), true);
        let failures = self.store.metrics().streams.watch_receive.clone();
        let requests = request.into_inner().inspect_err(move |error| {
            tracing::warn!(%error, "failed to receive watch request from gRPC stream");
            failures.inc();
        });
        let stream_call = Arc::new(call.detached());
        let client = Client::of_call(self.store.clone(), stream_call.clone());
        let requests = requests.map_ok(move |request| request.visible_to(&stream_call));
        self.store.watch_hub().serve_for(call.share(), client, requests, lost)
    }
}

impl Rpc for Watch {
    fn serve(&self, call: Call, request: http::Request<Inbound>) -> RpcFuture {
        Box::pin(std::future::ready(Ok(self.respond(&call, request).unwrap_or_else(|status| status.into_http()))))
    }
}

/// The compression of a call's requests. The error has grpc-go's text.
fn encoding(headers: &HeaderMap) -> Result<Option<CompressionEncoding>, Status> {
    match headers.get(ENCODING) {
        Some(name) if name == "gzip" => Ok(Some(GZIP)),
        Some(name) if name != "identity" => {
            Err(Status::unimplemented(format!("grpc: Decompressor is not installed for grpc-encoding {name:?}")))
        }
        _ => Ok(None),
    }
}

fn accepts_gzip(headers: &HeaderMap) -> bool {
    let accepted = headers.get("grpc-accept-encoding").and_then(|names| names.to_str().ok());
    accepted.is_some_and(|names| names.split(',').any(|name| name.trim() == "gzip"))
}

struct RequestDecoder;

impl Decoder for RequestDecoder {
    type Item = WatchRequest;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<WatchRequest>, Status> {
        WatchRequest::decode(buffer).map(Some).map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        codec::settings_from(BUFFER_BYTES)
    }
}

/// The store, restricted to the permissions of one stream's client.
#[derive(Clone)]
pub(super) struct Client {
    store: Store,
    principal: Principal,
    name: ClientName,
}

#[derive(Clone)]
enum Principal {
    /// Identified when a watch is created.
    Bearer(Arc<Call>),
    /// A user who was identified before.
    User(String),
}

impl Client {
    fn of_call(store: Store, call: Arc<Call>) -> Client {
        Client { name: store.permissions(&call).client_name(), store, principal: Principal::Bearer(call) }
    }

    /// An already identified user, as in `Store::known_to`.
    pub fn known(store: Store, user: &str) -> Client {
        Client {
            store,
            principal: Principal::User(user.to_owned()),
            name: ClientName { user: user.into(), ..ClientName::default() },
        }
    }
}

impl Source for Client {
    type View = ReadView;

    fn client_name(&self) -> ClientName {
        self.name.clone()
    }

    fn view(&self) -> Result<(ReadView, mvcc::State), Error> {
        let view = self.store.reader(Call::internal()).view()?.for_watchers();
        let state = view.state;
        Ok((view, state))
    }

    fn database(&self, view: &ReadView) -> Option<u64> {
        Some(view.database_serial())
    }

    fn header(&self, revision: i64) -> ResponseHeader {
        // A watch reports revision 0 where etcd does; elsewhere, 0 means the current revision.
        ResponseHeader { revision, ..self.store.header(revision) }
    }

    fn told(&self, error: mvcc::Error) -> Error {
        self.store.health().client_error(error)
    }

    async fn authorize(&self, key: &[u8], range_end: &[u8]) -> Result<Option<String>, Error> {
        let (caller, auth) = match &self.principal {
            Principal::Bearer(call) => (self.store.permissions(call).identify().await?, self.store.auth()),
            Principal::User(user) => {
                let auth = self.store.auth();
                (Store::known_to(&auth, user), auth)
            }
        };
        auth.permit_read(&caller, key, range_end)?;
        Ok((auth.is_enabled() && caller != Caller::MEMBER).then_some(caller.user))
    }

    fn foreign_start(&self, start: i64, published: i64) -> Option<i64> {
        let standby = self.store.standby();
        quorate_core::standby::continuity::foreign_watch(
            &standby.role().state,
            standby.settings().is_some(),
            published,
            start,
        )
    }

    fn still_knows(&self, user: &str) -> bool {
        self.store.auth().knows(user)
    }

    fn still_authorizes(&self, user: &str, range: &KeyRange) -> bool {
        let (key, range_end) = range.to_request();
        self.store.auth().may_read(user, &key, &range_end)
    }

    fn still_reads(&self, user: &str, key: &[u8]) -> bool {
        self.store.auth().may_read(user, key, &[])
    }

    fn permissions(&self) -> Option<watch::Receiver<u64>> {
        Some(self.store.access().changes())
    }
}
