//! etcd's v2 API (`--enable-v2`). `quorate_v2` has the semantics of `/v2/keys`; this module connects it to HTTP and to the store.
//!
//! Requests become gRPC calls within the process (`client`), so the admission checks, memory budget, metrics and tracing of those apply.

mod client;
mod expiry;
mod keys;
mod login;
mod members;
mod stats;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::{Bytes, BytesMut};
use http::header::{ALLOW, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use quorate_api::Error as ApiError;
use quorate_v2::json;

use crate::api::gateway::Json;
use crate::api::grpc::{Router, Sent};
use crate::api::http::discard;
use crate::standby::Primary;
use crate::state::call::Call;
use crate::state::serving::{Operation, Rejection};
use crate::state::store::Store;
use crate::sys::memory::{Budget, Charge, Part, Reservation, Upload};

/// How long a client may pause in a body. The end of its input is not reported while its request is processed.
const BODY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

const JSON: &str = "application/json";
const TEXT: &str = "text/plain; charset=utf-8";

/// Serves the routes below `/v2/`.
pub struct V2 {
    router: Arc<Router>,
    store: Store,
    primary: Primary,
    locks: keys::Locks,
    passwords: login::Verified,
    stats: stats::Stats,
    /// Set once this member has seen v2 data as a standby.
    has_replicated_data: AtomicBool,
}

/// A request's body, and its share of the memory budget.
struct Received {
    bytes: Bytes,
    _held: (Charge, Option<Reservation>),
}

/// The rest of `path`, if it is `route` or below it.
fn below<'p>(path: &'p str, route: &str) -> Option<&'p str> {
    path.strip_prefix(route).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl V2 {
    pub(crate) fn new(router: Arc<Router>, primary: Primary) -> V2 {
        V2 {
            router,
            store: primary.store().clone(),
            primary,
            locks: keys::Locks::new(),
            passwords: login::Verified::new(),
            stats: stats::Stats::new(),
            has_replicated_data: AtomicBool::new(false),
        }
    }

    pub(crate) fn serves(path: &str) -> bool {
        path.starts_with("/v2/")
    }

    pub(crate) fn budget(&self) -> &Arc<Budget> {
        self.store.budget()
    }

    /// The background work. Never returns.
    pub(crate) async fn run(&self) {
        tokio::join!(expiry::run(self), self.stats.follow(&self.store));
    }

    /// Handles one request. Its path is still escaped.
    pub(crate) async fn serve(self: Arc<Self>, call: &Call, request: Request<Incoming>) -> Response<Json> {
        let (parts, mut body) = request.into_parts();
        let path = parts.uri.path();
        let state = self.store.serving_state();
        let response = if state.check(Operation::Admit) == Err(Rejection::Repairing)
            || (state.corrupt && self.store.health().repair_status().is_some())
        {
            self.message(StatusCode::SERVICE_UNAVAILABLE, ApiError::from(Rejection::Repairing))
        } else if let Some(rest) = below(path, "/v2/keys") {
            keys::serve(&self, call, &parts, rest, &mut body).await
        } else if let Some(rest) = below(path, "/v2/members") {
            members::serve(&self, call, &parts, rest.trim_start_matches('/'), &mut body).await
        } else if path == "/v2/machines" {
            members::machines(&self, &parts)
        } else if let Some(name) = path.strip_prefix("/v2/stats/") {
            stats::serve(&self, &parts, name)
        } else {
            self.not_found()
        };
        let part = if matches!(response.body(), Json::Lines(_)) { Part::Watches } else { Part::Answers };
        let response = response.map(|body| body.charged(self.budget(), call, part));
        discard(&mut body).await;
        response
    }

    /// Reads a body within the memory budget.
    ///
    /// # Errors
    /// `RequestTooLarge` above `bytes_max`, the budget is exhausted, or the client has aborted the request.
    async fn receive(&self, call: &Call, body: &mut Incoming, bytes_max: usize) -> Result<Received, ApiError> {
        let (mut upload, mut bytes) = (Upload::new(call.share()), BytesMut::new());
        let charge = self.store.budget().charge_for(call.share(), Part::Requests, 0);
        let length =
            body.size_hint().exact().map(|length| usize::try_from(length).unwrap_or(usize::MAX).min(bytes_max));
        loop {
            upload.ready(length.unwrap_or(bytes.len()), length.unwrap_or(bytes_max)).await?;
            let Some(frame) = tokio::time::timeout(BODY_TIMEOUT, body.frame())
                .await
                .map_err(|_| ApiError::ContextDeadlineExceeded)?
            else {
                break;
            };
            let piece = frame.map_err(|_| ApiError::ContextCanceled)?.into_data().unwrap_or_default();
            if bytes.len() + piece.len() > bytes_max {
                return Err(ApiError::RequestTooLarge);
            }
            charge.add(piece.len());
            bytes.extend_from_slice(&piece);
        }
        Ok(Received { bytes: bytes.freeze(), _held: (charge, upload.finish()) })
    }

    fn respond(&self, status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response<Json> {
        let mut response = Response::new(Json::Whole(Some(Sent::from(body.into()))));
        *response.status_mut() = status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        response
    }

    fn message(&self, status: StatusCode, message: impl ToString) -> Response<Json> {
        self.respond(status, JSON, json::encode(&json::Message { message: message.to_string() }))
    }

    fn not_found(&self) -> Response<Json> {
        self.respond(StatusCode::NOT_FOUND, TEXT, "404 page not found\n")
    }

    fn method_not_allowed(&self) -> Response<Json> {
        self.respond(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Method Not Allowed\n")
    }

    /// The error response, unless the method is in the comma-separated list.
    fn reject_method(&self, method: &Method, allowed: &'static str) -> Option<Response<Json>> {
        (!allowed.split(',').any(|allowed| method == allowed)).then(|| {
            let mut response = self.method_not_allowed();
            response.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
            response
        })
    }

    fn with_cluster_id(&self, mut response: Response<Json>) -> Response<Json> {
        let id = HeaderValue::try_from(format!("{:x}", self.store.identity().cluster_id));
        response.headers_mut().insert("x-etcd-cluster-id", id.expect("digits are a valid header"));
        response
    }
}

/// The media type of a request's body, without parameters.
fn media_type(parts: &Parts) -> &str {
    let header = parts.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    header.split(';').next().unwrap_or_default().trim()
}
