//! The JSON gateway: serves the etcd API as HTTP requests under `/v3/`, compatible with etcd's gRPC gateway.
//!
//! The table of methods has the routes (`routes`). A request is transcoded using its descriptor (`request` and
//! `decode`, with `splitter` for streams) and passed to the gRPC router, so the same admission checks, memory budget and
//! counters apply. `response` converts the response to JSON. A token in the `Authorization` header identifies the caller.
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

use crate::api::grpc::{Router, message_bytes_max, part_of};
use crate::api::http::discard;
use crate::methods::{Kind, Memory};
use crate::state::auth::Credentials;
use crate::state::call::Call;
use crate::state::store::Store;
use crate::sys::memory::{Budget, Part};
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
    pub(crate) async fn serve(&self, call: Call, request: Request<Incoming>) -> Response<Json> {
        let (parts, body) = request.into_parts();
        // A body error means that the client aborted the request or closed the connection.
        let mut body = body.map_err(|error| Status::cancelled(error.to_string()));
        let response = match self.admit(&call, &parts) {
            Ok((route, metadata)) => self.execute(&call, route, metadata, body).await,
            Err(status) => {
                discard(&mut body).await;
                Err(status)
            }
        };
        response.unwrap_or_else(|status| self.reject(&call, &status))
    }

    fn reject(&self, call: &Call, status: &Status) -> Response<Json> {
        response::failure(status).map(|body| body.charged(self.budget(), call, Part::Answers))
    }

    /// Maximum size of one JSON request.
    fn json_bytes_max(&self) -> usize {
        message_bytes_max(&self.store).saturating_mul(JSON_BYTES_PER_BYTE)
    }

    /// Executes an admitted call.
    async fn execute(
        &self,
        call: &Call,
        route: &Route,
        metadata: HeaderMap,
        body: impl Text,
    ) -> Result<Response<Json>, Status> {
        let (budget, json_bytes_max) = (self.store.budget(), self.json_bytes_max());
        let charge = || budget.charge_for(call.share(), Part::Requests, 0);
        let (messages, reservation) = match route.method.kind == Kind::BidiStream {
            true => (request::stream(body, route.input.clone(), json_bytes_max, charge()), None),
            false => request::single(body, &route.input, json_bytes_max, &charge()).await?,
        };
        let _reservation = reservation.filter(|_| route.method.memory == Memory::Bulk);
        let mut request = Request::new(messages);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = http::Uri::from_static(route.method.path);
        *request.headers_mut() = metadata;
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(response::GRPC));
        request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
        let response = self.router.dispatch(call.clone(), None, request).await;
        let response = match route.method.kind {
            Kind::Unary => response::single(response, route.output.clone(), budget, call).await?,
            Kind::ServerStream | Kind::BidiStream => response::stream(response, route.output.clone()).await,
        };
        Ok(response.map(|body| body.charged(budget, call, part_of(route.method))))
    }

    /// Resolves the route and metadata of a call, and checks admission, before the body is read.
    fn admit(&self, call: &Call, parts: &Parts) -> Result<(&Route, HeaderMap), Status> {
        let route = self.route(&parts.method, parts.uri.path())?;
        let metadata = request::metadata(&parts.headers)?;
        // The router takes the credentials that count from the metadata.
        let claimed = Call { credentials: Credentials::of_call(parts).unwrap_or_default(), ..call.clone() };
        self.store.permissions(&claimed).classify();
        if !route.method.memory.is_reserved() {
            self.budget().admit(call.share())?;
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
