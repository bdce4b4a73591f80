//! The JSON gateway: serves the etcd API as HTTP requests under `/v3/`, compatible with etcd's gRPC gateway.
//!
//! Only the route table (`routes`) names individual RPCs. A request is transcoded using its descriptor (`request` and
//! `decode`, with `splitter` for streams) and passed to the gRPC router, so the same admission checks, memory budget and
//! counters apply. `answer` converts the response to JSON. A token in the `Authorization` header identifies the caller.
//! `websocket` serves the same RPCs over WebSocket messages.

pub(crate) mod decode;
mod request;
mod response;
mod routes;
pub(crate) mod splitter;
pub mod websocket;

use std::sync::Arc;

use http::header::{CONTENT_TYPE, HeaderName, TE};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tonic::Status;

pub use response::Json;

use crate::api::grpc::{Router, is_always_admitted, keeps_reservation, message_bytes_max};
use crate::api::http::discard;
use crate::state::auth::Credentials;
use crate::state::store::Store;
use crate::sys::memory::{Budget, Part, Share};
use request::Text;
use routes::{Route, Routes};

/// etcd rewrites its old prefix.
const OLD_PREFIX: &str = "/v3beta/";
const PREFIX: &str = "/v3/";

/// Allowed size of a JSON request per byte of Protobuf: base64 turns 3 bytes into 4, and names and quotes inflate small
/// fields.
const JSON_BYTES_PER_BYTE: usize = 3;

/// Translates JSON requests into gRPC calls.
pub struct Gateway {
    routes: Routes,
    router: Arc<Router>,
    store: Store,
}

impl Gateway {
    /// Creates a gateway in front of the services of `router`.
    pub fn new(router: Arc<Router>, store: Store) -> Gateway {
        Gateway { routes: Routes::new(), router, store }
    }

    /// Whether the gateway serves this path.
    pub fn serves(path: &str) -> bool {
        path.starts_with(PREFIX) || path.starts_with(OLD_PREFIX)
    }

    /// Whether users are authenticated by certificate common name. That applies only to gRPC: gateway clients must send
    /// a token.
    pub fn ignores_names(&self) -> bool {
        self.store.access().takes_names()
    }

    pub(crate) fn budget(&self) -> &Arc<Budget> {
        self.store.budget()
    }

    /// Handles one request.
    pub async fn answer(&self, request: Request<Incoming>) -> Response<Json> {
        let (parts, body) = request.into_parts();
        // A body error means that the client aborted the request or closed the connection.
        let mut body = body.map_err(|error| Status::cancelled(error.to_string()));
        let answer = match self.admit(&parts) {
            Ok((route, metadata)) => self.call(route, metadata, body).await,
            Err(status) => {
                discard(&mut body).await;
                Err(status)
            }
        };
        answer.unwrap_or_else(|status| self.refuse(&status))
    }

    fn refuse(&self, status: &Status) -> Response<Json> {
        response::refusal(self.store.budget(), status)
    }

    /// Maximum size of one JSON request.
    fn json_bytes_max(&self) -> usize {
        message_bytes_max(&self.store).saturating_mul(JSON_BYTES_PER_BYTE)
    }

    /// Executes an admitted call.
    async fn call(&self, route: &Route, metadata: HeaderMap, body: impl Text) -> Result<Response<Json>, Status> {
        let (budget, json_bytes_max) = (self.store.budget(), self.json_bytes_max());
        let charge = || budget.charge(Part::Requests, 0);
        let (messages, reservation) = match route.client_streams {
            true => (request::stream(body, route.input.clone(), json_bytes_max, charge()), None),
            false => request::single(body, &route.input, json_bytes_max, &charge()).await?,
        };
        let _reservation = reservation.filter(|_| keeps_reservation(route.method));
        let mut call = Request::new(messages);
        *call.method_mut() = Method::POST;
        *call.uri_mut() = http::Uri::from_static(route.method);
        *call.headers_mut() = metadata;
        call.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(response::GRPC));
        call.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
        let response = self.router.call(call).await;
        match route.server_streams {
            true => Ok(response::stream(
                response,
                route.output.clone(),
                (budget.clone(), crate::api::grpc::part_of(route.method)),
            )
            .await),
            false => response::single(response, route.output.clone(), budget).await,
        }
    }

    /// Resolves the route and metadata of a call, and checks admission, before the body is read.
    fn admit(&self, parts: &Parts) -> Result<(&Route, HeaderMap), Status> {
        let route = self.route(&parts.method, parts.uri.path())?;
        let metadata = request::metadata(&parts.headers)?;
        Share::current().inspect(|share| self.store.classify(share, Credentials::of_call(parts).as_ref()));
        if !is_always_admitted(route.method) && !self.store.budget().admits() {
            return Err(quorate_api::Error::RequestTooManyRequests.into());
        }
        Ok((route, metadata))
    }

    fn route(&self, method: &Method, path: &str) -> Result<&Route, Status> {
        let rest = path.strip_prefix(OLD_PREFIX).or_else(|| path.strip_prefix(PREFIX)).unwrap_or_default();
        let route = self.routes.find(rest).ok_or_else(|| Status::not_found("Not Found"))?;
        if method == Method::POST { Ok(route) } else { Err(Status::unimplemented("Method Not Allowed")) }
    }
}

/// Prefix of the HTTP headers that carry gRPC metadata.
const METADATA_PREFIX: &str = "grpc-metadata-";
const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
