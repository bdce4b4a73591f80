//! Dispatches a request to the gRPC services, the JSON gateway, the v2 API, or the plain HTTP endpoints.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::{CONTENT_TYPE, HOST, ORIGIN};
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use super::half_close::HalfClose;
use super::stream::ClientStarted;
use crate::api::gateway::{Gateway, Json, websocket};
use crate::api::grpc::{Outbound, PendingResponse, Router, Sent};
use crate::api::http::{Page, Pages, Surface, discard, error, moved, reject_invalid_host, unescape};
use crate::api::v2::V2;
use crate::config::{Hosts, Origins};
use crate::state::auth::CommonName;
use crate::state::call::Call;
use crate::sys::memory::{Budget, Share};

/// etcd's error text.
const NAME_IGNORED: &str =
    "CommonName of client sending a request against gateway will be ignored and not used as expected";

const GRPC: &[u8] = b"application/grpc";

const ORIGIN_DENIED: &str = "this origin is not allowed by --cors";

/// The future that serves a connection after an upgrade from HTTP; none by default.
#[derive(Clone, Default)]
pub(super) struct AfterUpgrade(Arc<Mutex<Option<websocket::Conversation>>>);

impl AfterUpgrade {
    fn set(&self, conversation: Option<websocket::Conversation>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = conversation;
    }

    pub fn take(&self) -> Option<websocket::Conversation> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// Serves all requests of a listener. The proxies implement it.
pub(crate) trait Handler: Send + Sync {
    /// `remote` is the client's address.
    fn handle(
        self: Arc<Self>,
        remote: Arc<str>,
        request: Request<Incoming>,
    ) -> BoxFuture<'static, Response<tonic::body::Body>>;
}

/// What a listener serves.
#[derive(Clone, Default)]
pub struct Service {
    /// If set, it replaces all other parts.
    handler: Option<Arc<dyn Handler>>,
    rpc: Option<Arc<Router>>,
    pages: Option<(Arc<Pages>, Surface)>,
    gateway: Option<Arc<Gateway>>,
    v2: Option<Arc<V2>>,
    origins: Arc<Origins>,
    hosts: Arc<Hosts>,
    /// Whether the connection has TLS.
    is_secure: bool,
    /// Set on the first gRPC request of a connection.
    carries_rpc: Arc<AtomicBool>,
    /// Notified of each request.
    begun: Arc<ClientStarted>,
    half_close: Arc<HalfClose>,
    /// The common name in the client's certificate.
    common_name: Option<CommonName>,
    /// The client's address.
    remote: Option<Arc<str>>,
    share: Option<Arc<Share>>,
    after_upgrade: AfterUpgrade,
}

impl Service {
    /// Serves gRPC and the HTTP endpoints: a client listener.
    pub fn both(rpc: Arc<Router>, pages: Arc<Pages>) -> Service {
        Service { rpc: Some(rpc), ..Service::pages(pages, Surface::Client) }
    }

    /// Serves only gRPC: a client listener when HTTP has a separate one, or the operator's listener.
    pub fn rpc(rpc: Arc<Router>) -> Service {
        Service { rpc: Some(rpc), ..Service::default() }
    }

    /// Serves only the HTTP endpoints.
    pub fn pages(pages: Arc<Pages>, surface: Surface) -> Service {
        Service { pages: Some((pages, surface)), ..Service::default() }
    }

    pub(crate) fn handled_by(handler: Arc<dyn Handler>) -> Service {
        Service { handler: Some(handler), ..Service::default() }
    }

    /// Also serves the JSON gateway, if there is one.
    pub fn with_gateway(self, gateway: Option<Arc<Gateway>>) -> Service {
        Service { gateway, ..self }
    }

    /// Also serves the v2 API, if it is enabled.
    pub(crate) fn with_v2(self, v2: Option<Arc<V2>>) -> Service {
        Service { v2, ..self }
    }

    /// Restricts CORS to these origins.
    pub fn for_origins(self, origins: Origins) -> Service {
        Service { origins: Arc::new(origins), ..self }
    }

    /// Restricts HTTP requests without TLS to these host names.
    pub fn for_hosts(self, hosts: Hosts) -> Service {
        Service { hosts: Arc::new(hosts), ..self }
    }

    /// The service for one connection. `carries_rpc` is set once the connection carries gRPC.
    pub(super) fn of_connection(
        self,
        is_secure: bool,
        carries_rpc: Arc<AtomicBool>,
        begun: Arc<ClientStarted>,
        half_close: Arc<HalfClose>,
    ) -> Service {
        Service { is_secure, carries_rpc, begun, half_close, after_upgrade: AfterUpgrade::default(), ..self }
    }

    /// The memory budget that this service's calls are charged to.
    pub(super) fn budget(&self) -> Option<&Arc<Budget>> {
        let of_http = || self.gateway.as_deref().map(Gateway::budget).or_else(|| self.v2.as_deref().map(V2::budget));
        self.rpc.as_ref().and_then(|rpc| rpc.budget()).or_else(of_http)
    }

    /// Whether this service handles or proxies requests for the v2 API.
    pub(super) fn may_serve_v2(&self) -> bool {
        self.v2.is_some() || self.handler.is_some()
    }

    /// The future that serves this connection after an upgrade from HTTP.
    pub(super) fn after_upgrade(&self) -> AfterUpgrade {
        self.after_upgrade.clone()
    }

    /// The error page for a request without a host, or with a host that this member does not accept.
    fn host_error(&self, request: &Request<Incoming>) -> Option<Page> {
        let unnamed = reject_invalid_host(request.version(), request.headers());
        if unnamed.is_some() {
            return unnamed;
        }
        if self.is_secure || !matches!(self.pages, Some((_, Surface::Client))) {
            return None;
        }
        let named = request.headers().get(HOST).and_then(|host| host.to_str().ok());
        let host = named.or_else(|| request.uri().authority().map(|authority| authority.as_str()));
        self.hosts.reject(host.unwrap_or_default())
    }

    /// The service for the connection of a client at this address, with the name in the client's certificate if there is one.
    pub(super) fn of_client(
        self,
        remote: Arc<str>,
        common_name: Option<CommonName>,
        share: Option<Arc<Share>>,
    ) -> Service {
        Service { remote: Some(remote), common_name, share, ..self }
    }

    fn reject(&self, request: Request<Incoming>, page: Page, reason: &str) -> ResponseFuture {
        let (remote, delay) = (self.remote.as_deref().unwrap_or_default(), self.half_close.delay());
        if crate::sys::rate_limit::allows_client(remote, reason) {
            tracing::warn!(remote, reason, "rejected request");
        }
        ResponseFuture::Http(Box::pin(async move {
            let _delay = delay;
            discard(&mut request.into_body()).await;
            page.map(ResponseBody::Page)
        }))
    }

    fn call_v2(&self, v2: Arc<V2>, call: Call, mut request: Request<Incoming>) -> ResponseFuture {
        if let Some(name) = &self.common_name {
            request.extensions_mut().insert(name.clone());
        }
        let (origins, origin) = (self.origins.clone(), request.headers().get(ORIGIN).cloned());
        // The end of the input cancels a wait.
        let delay =
            (!request.uri().query().is_some_and(|query| query.contains("wait="))).then(|| self.half_close.delay());
        ResponseFuture::Http(Box::pin(async move {
            let _delay = delay;
            let mut response = v2.serve(&call, request).await.map(ResponseBody::Json);
            origins.allow(origin.as_ref(), response.headers_mut());
            response
        }))
    }

    fn counts_bytes(&self) {
        if !self.carries_rpc.load(Ordering::Relaxed) {
            self.carries_rpc.store(true, Ordering::Relaxed);
        }
    }
}

fn is_grpc(request: &Request<Incoming>) -> bool {
    request.headers().get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(GRPC))
}

/// The error response for a request that grpc-go would not accept as a call.
fn grpc_error(request: &Request<Incoming>) -> Option<Page> {
    let subtype = request.headers().get(CONTENT_TYPE)?.as_bytes().get(GRPC.len());
    if !matches!(subtype, None | Some(b'+' | b';')) {
        return Some(error(StatusCode::UNSUPPORTED_MEDIA_TYPE, "invalid gRPC request content-type"));
    }
    (request.method() != Method::POST).then(|| error(StatusCode::METHOD_NOT_ALLOWED, "invalid gRPC request method"))
}

impl hyper::service::Service<Request<Incoming>> for Service {
    type Response = Response<ResponseBody>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn call(&self, mut request: Request<Incoming>) -> ResponseFuture {
        self.begun.note();
        if let Some(handler) = self.handler.clone() {
            let response = handler.handle(self.remote.clone().unwrap_or_default(), request);
            return ResponseFuture::Http(Box::pin(response.map(|response| response.map(ResponseBody::Forwarded))));
        }
        let call = Call::of_connection(self.share.clone());
        if let Some(rpc) = &self.rpc
            && is_grpc(&request)
        {
            if let Some(page) = grpc_error(&request) {
                return self.reject(
                    request,
                    page,
                    "the gRPC request does not use POST, or has an invalid content type",
                );
            }
            self.counts_bytes();
            if let Some(name) = &self.common_name {
                request.extensions_mut().insert(name.clone());
            }
            return ResponseFuture::Rpc(rpc.dispatch(call, self.remote.clone(), request));
        }
        let moved = moved(request.method(), request.uri(), self.gateway.is_some());
        if let Some(page) = self.host_error(&request) {
            return self.reject(
                request,
                page,
                "the Host header is missing, repeated, invalid or not in --host-whitelist",
            );
        }
        let is_for_v2 = V2::serves(request.uri().path()) && request.method() != Method::OPTIONS && moved.is_none();
        if let Some(v2) = self.v2.clone().filter(|_| is_for_v2) {
            return self.call_v2(v2, call, request);
        }
        if let Some(page) = unescape(request.uri_mut()) {
            return self.reject(request, page, "the path is invalid");
        }
        let is_for_gateway = Gateway::serves(request.uri().path()) && request.method() != Method::OPTIONS;
        let gateway = self.gateway.clone().filter(|_| is_for_gateway);
        if gateway.is_some() {
            self.counts_bytes();
        }
        let is_named = self.common_name.as_ref().is_some_and(|name| !name.0.is_empty());
        let (pages, origins, after_upgrade) = (self.pages.clone(), self.origins.clone(), self.after_upgrade());
        // As in etcd, the end of the input cancels a call through the gateway.
        let delay = gateway.is_none().then(|| self.half_close.delay());
        ResponseFuture::Http(Box::pin(async move {
            let _delay = delay;
            let Some((pages, surface)) = pages else {
                let mut page = Response::new(Full::new(Bytes::from_static(b"only gRPC is served here\n")));
                *page.status_mut() = StatusCode::NOT_FOUND;
                return page.map(ResponseBody::Page);
            };
            let origin = request.headers().get(ORIGIN).cloned();
            let mut reply = match (moved, gateway) {
                (Some(page), _) => {
                    discard(&mut request.into_body()).await;
                    page.map(ResponseBody::Page)
                }
                (None, Some(gateway)) if is_named && gateway.ignores_names() => {
                    discard(&mut request.into_body()).await;
                    error(StatusCode::BAD_REQUEST, NAME_IGNORED).map(ResponseBody::Page)
                }
                (None, Some(gateway)) if websocket::is_wanted(request.headers()) => {
                    let (page, conversation) = match origins.allows(request.headers()) {
                        true => websocket::upgrade(gateway, call, request),
                        false => (error(StatusCode::FORBIDDEN, ORIGIN_DENIED), None),
                    };
                    after_upgrade.set(conversation);
                    page.map(ResponseBody::Page)
                }
                (None, Some(gateway)) => gateway.serve(call, request).await.map(ResponseBody::Json),
                (None, None) => {
                    let (parts, mut body) = request.into_parts();
                    discard(&mut body).await;
                    pages.serve(&parts.method, &parts.uri, &parts.headers, surface).await.map(ResponseBody::Page)
                }
            };
            if surface == Surface::Client {
                origins.allow(origin.as_ref(), reply.headers_mut());
            }
            reply
        }))
    }
}

/// The future of a response.
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all requests are gRPC calls, and boxing would cost each an allocation"
)]
pub enum ResponseFuture {
    Rpc(PendingResponse),
    Http(BoxFuture<'static, Response<ResponseBody>>),
}

impl Future for ResponseFuture {
    type Output = Result<Response<ResponseBody>, Infallible>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Poll::Ready(Ok(match self.get_mut() {
            ResponseFuture::Rpc(call) => ready!(Pin::new(call).poll(cx)).map(ResponseBody::Rpc),
            ResponseFuture::Http(response) => ready!(response.as_mut().poll(cx)),
        }))
    }
}

/// The body of a response.
pub enum ResponseBody {
    Rpc(Outbound),
    Json(Json),
    Page(Full<Bytes>),
    Forwarded(tonic::body::Body),
}

impl Body for ResponseBody {
    type Data = Sent;
    type Error = tonic::Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Sent>, tonic::Status>>> {
        match self.get_mut() {
            ResponseBody::Rpc(body) => Pin::new(body).poll_frame(cx),
            ResponseBody::Json(body) => Pin::new(body).poll_frame(cx),
            ResponseBody::Forwarded(body) => Pin::new(body).poll_frame(cx).map_ok(|frame| frame.map_data(Sent::from)),
            ResponseBody::Page(body) => {
                let frame = ready!(Pin::new(body).poll_frame(cx));
                Poll::Ready(
                    frame.map(|frame| frame.map(|frame| frame.map_data(Sent::from)).map_err(|never| match never {})),
                )
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            ResponseBody::Rpc(body) => body.is_end_stream(),
            ResponseBody::Json(body) => body.is_end_stream(),
            ResponseBody::Page(body) => body.is_end_stream(),
            ResponseBody::Forwarded(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            ResponseBody::Rpc(body) => body.size_hint(),
            ResponseBody::Json(body) => body.size_hint(),
            ResponseBody::Page(body) => body.size_hint(),
            ResponseBody::Forwarded(body) => body.size_hint(),
        }
    }
}
