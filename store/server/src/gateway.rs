//! The JSON gateway: etcd's calls as HTTP requests under `/v3/`, answered as its own gateway answers them.
//!
//! No call is known here by name but in the table of paths (`routes`). A request is transcoded by its descriptor (`request` and `decode`, with `pieces`
//! for streams) and handed to the router that serves gRPC, so it passes the same gate, budget and counters; `answer` makes JSON of what
//! comes back. Who calls is told by a token in the header `Authorization`. `websocket` does the same for requests and answers that are messages.

mod answer;
pub(crate) mod decode;
pub(crate) mod pieces;
mod request;
mod routes;
pub mod websocket;

use std::sync::Arc;

use http::header::{CONTENT_TYPE, HeaderName, TE};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tonic::Status;

pub use answer::Json;

use crate::access::Credentials;
use crate::http::discard;
use crate::memory::{Budget, Part, Share};
use crate::rpc::{Router, is_always_admitted, keeps_reservation, message_bytes_max};
use crate::store::Store;
use request::Text;
use routes::{Route, Routes};

/// etcd rewrites its old prefix.
const OLD_PREFIX: &str = "/v3beta/";
const PREFIX: &str = "/v3/";

/// What a request may be longer as JSON than as a message: base64 makes 4 bytes of 3, names and quotes are around small fields.
const JSON_BYTES_PER_BYTE: usize = 3;

/// See the module.
pub struct Gateway {
    routes: Routes,
    router: Arc<Router>,
    store: Store,
}

impl Gateway {
    /// In front of the services of this router.
    pub fn new(router: Arc<Router>, store: Store) -> Gateway {
        Gateway { routes: Routes::new(), router, store }
    }

    /// Whether a path is the gateway's.
    pub fn serves(path: &str) -> bool {
        path.starts_with(PREFIX) || path.starts_with(OLD_PREFIX)
    }

    /// Whether users are known by the names in their certificates, which count for gRPC alone: who calls here brings a token.
    pub fn ignores_names(&self) -> bool {
        self.store.access().takes_names()
    }

    pub(crate) fn budget(&self) -> &Arc<Budget> {
        self.store.budget()
    }

    /// Answers one request.
    pub async fn answer(&self, request: Request<Incoming>) -> Response<Json> {
        let (parts, body) = request.into_parts();
        // The client ended its request or the connection.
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
        answer::refusal(self.store.budget(), status)
    }

    /// The longest JSON of one request.
    fn json_bytes_max(&self) -> usize {
        message_bytes_max(&self.store).saturating_mul(JSON_BYTES_PER_BYTE)
    }

    /// Makes a call that was admitted.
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
        call.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(answer::GRPC));
        call.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
        let response = self.router.call(call).await;
        match route.server_streams {
            true => {
                Ok(answer::stream(response, route.output.clone(), (budget.clone(), crate::rpc::part_of(route.method)))
                    .await)
            }
            false => answer::single(response, route.output.clone(), budget).await,
        }
    }

    /// What is known of a call before its body is read.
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

/// Shows what gRPC calls metadata among the headers of HTTP.
const METADATA_PREFIX: &str = "grpc-metadata-";
const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
