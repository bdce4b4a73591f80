//! `/v2/keys`.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use http::request::Parts;
use http::{Response, StatusCode};
use hyper::body::Incoming;
use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{self as pb};
use quorate_api::mvccpb;
use quorate_core::changes::ChangeLog;
use quorate_v2::{Action, Code, Error, Event, Form, Get, Method, Request, Wait, Write, json};
use tokio::sync::Mutex;
use tonic::Streaming;

use super::client::{Client, now_ns};
use super::{JSON, V2, login, media_type};
use crate::api::gateway::Json;
use crate::state::call::Call;
use crate::state::store::Store;

/// A form escapes a byte as three, and may have both `value` and `prevValue`.
const FORM_BYTES_PER_BYTE: usize = 6;
/// A longer listing is encoded on a blocking thread, so that it does not delay other requests.
const ENCODED_HERE_NODES_MAX: usize = 256;
/// Enough that concurrent writes to different paths rarely share a lock.
const LOCKS: usize = 4_096;

/// Makes the writes to one path take turns on this member. Otherwise all but one would fail their transactions, and retry.
pub(super) struct Locks {
    hasher: RandomState,
    locks: Vec<Mutex<()>>,
}

impl Locks {
    pub fn new() -> Locks {
        Locks { hasher: RandomState::new(), locks: std::iter::repeat_with(Mutex::default).take(LOCKS).collect() }
    }
}

pub(super) async fn serve(v2: &Arc<V2>, call: &Call, parts: &Parts, path: &str, body: &mut Incoming) -> Response<Json> {
    let Some(method) = Method::parse(parts.method.as_str()) else {
        return v2.reject_method(&parts.method, "HEAD,GET,PUT,POST,DELETE").unwrap_or_else(|| v2.not_found());
    };
    let (metrics, name, started) = (&v2.store.metrics().v2, parts.method.as_str(), Instant::now());
    metrics.received.with_label_values(&[name]).inc();
    let response = match execute(v2, call, parts, method, path, body).await {
        Ok(response) => {
            metrics.duration.with_label_values(&[name]).observe(started.elapsed().as_secs_f64());
            response
        }
        Err(error) => {
            let status = StatusCode::from_u16(error.code.http_status()).unwrap_or(StatusCode::BAD_REQUEST);
            metrics.failed.with_label_values(&[status.as_str(), name]).inc();
            let index = error.index;
            let mut response = v2.respond(status, JSON, json::line(&json::Error::from(error)));
            response.headers_mut().insert("x-etcd-index", index.into());
            response
        }
    };
    v2.with_cluster_id(response)
}

async fn execute(
    v2: &Arc<V2>,
    call: &Call,
    parts: &Parts,
    method: Method,
    path: &str,
    body: &mut Incoming,
) -> Result<Response<Json>, Error> {
    v2.budget().admit(call.share())?;
    // Like Go, ignore other bodies.
    let has_form = matches!(method, Method::Put | Method::Post)
        && media_type(parts).eq_ignore_ascii_case("application/x-www-form-urlencoded");
    let bytes_max = v2.store.limits().request_bytes_max.saturating_mul(FORM_BYTES_PER_BYTE);
    let received = if has_form { Some(v2.receive(call, body, bytes_max).await?) } else { None };
    let query = parts.uri.query().unwrap_or_default();
    let form = Form::parse(received.as_ref().map_or(&[], |received| &received.bytes), query.as_bytes())?;
    let request = Request::parse(method, path.as_bytes(), &form, now_ns())?;
    let is_linearizable = matches!(request, Request::Write { .. } | Request::Get(Get { quorum: true, .. }));
    let user = login::user_of_keys(v2, call, parts, is_linearizable).await?;
    let client = Client::new(v2, call, Some(user), &parts.headers);
    if v2.store.standby().is_standby() && !has_replicated_data(v2, &client).await? {
        return Err(Code::RaftInternal.because(
            "this cluster is a standby, and has no v2 data of its source: use the source until the promotion",
        ));
    }
    let (index, mut response) = match request {
        Request::Get(request) => get(v2, &client, &request).await?,
        Request::Wait(request) => wait(v2, client, request).await?,
        Request::Write { write: request, omits_nodes } => {
            let event = write(v2, &client, &request).await;
            v2.store.metrics().v2.written(request.action().name(), event.is_ok());
            let (event, mut body) = event.map(|event| (event.clone(), json::Response::of_event(&event)))?;
            if omits_nodes {
                (body.node, body.prev_node) = (None, None);
            }
            let status = if event.is_creation() { StatusCode::CREATED } else { StatusCode::OK };
            (event.node.modified, v2.respond(status, JSON, json::line(&body)))
        }
    };
    let (status, headers) = (v2.store.status(), response.headers_mut());
    headers.insert("x-etcd-index", index.into());
    headers.insert("x-raft-index", status.committed.into());
    headers.insert("x-raft-term", status.term.into());
    Ok(response)
}

/// Whether a standby's source serves v2 data that the standby follows. etcd's v2 store is not replicated, and a standby that served an empty
/// one would give a lock to a second client.
async fn has_replicated_data(v2: &V2, client: &Client) -> Result<bool, Error> {
    if !v2.has_replicated_data.load(Ordering::Relaxed) && quorate_v2::was_written(client).await? {
        v2.has_replicated_data.store(true, Ordering::Relaxed);
    }
    Ok(v2.has_replicated_data.load(Ordering::Relaxed))
}

async fn write(v2: &V2, client: &Client, write: &Write) -> Result<Event, Error> {
    let lock = &v2.locks.locks[v2.locks.hasher.hash_one(&write.path) as usize % LOCKS];
    // Unconditional writes to a key do not conflict.
    let _turn = match write.action() == Action::Set && !write.refresh {
        true => None,
        false => {
            Some(tokio::time::timeout(v2.store.request_timeout(), lock.lock()).await.map_err(|_| ApiError::Timeout)?)
        }
    };
    quorate_v2::write(client, write).await
}

async fn get(v2: &V2, client: &Client, get: &Get) -> Result<(i64, Response<Json>), Error> {
    let listing = quorate_v2::get(client, get).await;
    v2.store.metrics().v2.read(get.recursive, listing.is_ok());
    let (listing, now_ns) = (listing?, now_ns());
    let (index, is_long) = (listing.index, listing.contents.len() > ENCODED_HERE_NODES_MAX);
    let encode = move || json::line(&json::Response::of_listing(&listing, now_ns));
    let body =
        if is_long { tokio::task::spawn_blocking(encode).await.map_err(|_| ApiError::Stopped)? } else { encode() };
    Ok((index, v2.respond(StatusCode::OK, JSON, body)))
}

/// Returns as soon as the watch exists. The body follows when there is an event.
async fn wait(v2: &V2, client: Client, wait: Wait) -> Result<(i64, Response<Json>), Error> {
    let status = v2.store.status();
    let is_compacted = (1..=status.compact_revision).contains(&wait.index);
    let wait = match is_compacted.then(|| timeline_start(&v2.store)).flatten() {
        Some(start) => wait.skip_compacted(&client, status.compact_revision, start).await,
        None => wait,
    };
    let create = wait.start(&client, status.compact_revision, status.revision)?;
    let request = tokio_stream::once(pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
    let failed = |status: tonic::Status| Code::RaftInternal.because(status.message());
    let mut watches = WatchClient::new(client.channel.clone()).max_decoding_message_size(usize::MAX);
    let mut responses = watches.watch(request).await.map_err(failed)?.into_inner();
    let created = responses.message().await.map_err(failed)?.ok_or(ApiError::Stopped)?;
    if created.canceled {
        return Err(Code::RaftInternal.because(created.cancel_reason));
    }
    let waiting = v2.store.metrics().v2.waiting();
    let limit = if wait.stream { usize::MAX } else { 1 };
    let lines = events(client, wait, responses).take(limit).map(move |event| {
        let _waiting = &waiting;
        Bytes::from(json::line(&json::Response::of_event(&event))).into()
    });
    Ok((status.revision, v2.respond(StatusCode::OK, JSON, Bytes::new()).map(|_| Json::Lines(lines.boxed()))))
}

/// The revision at which the current timeline started; `None` if that is unknown.
fn timeline_start(store: &Store) -> Option<i64> {
    let log = ChangeLog::load(&store.reader(Call::internal()).served_view().ok()?).ok()?;
    Some(log.timeline()?.start?.revision)
}

/// Ends without an error if the watch cannot continue, because the status was already sent. Clients then repeat their request, and get
/// the error.
fn events(client: Client, wait: Wait, responses: Streaming<pb::WatchResponse>) -> impl Stream<Item = Event> {
    let revision = |event: &mvccpb::Event| event.kv.as_ref().map(|kv| kv.mod_revision);
    let start = (client, wait, responses, Vec::new().into_iter());
    futures::stream::unfold(start, move |(client, wait, mut responses, mut pending)| async move {
        loop {
            let Some(first) = pending.as_slice().first().map(revision) else {
                let response = responses.message().await.ok()??;
                if response.canceled {
                    let (path, reason) = (wait.path.to_string(), response.cancel_reason);
                    if response.compact_revision == 0 && crate::sys::rate_limit::allows_client("", "v2 wait canceled") {
                        tracing::warn!(path, reason, "v2 wait canceled");
                    }
                    return None;
                }
                pending = response.events.into_iter();
                continue;
            };
            let count = pending.as_slice().partition_point(|event| revision(event) == first);
            let change: Vec<mvccpb::Event> = pending.by_ref().take(count).collect();
            if let Some(event) = wait.event(&client, &change).await.ok()? {
                return Some((event, (client, wait, responses, pending)));
            }
        }
    })
}
