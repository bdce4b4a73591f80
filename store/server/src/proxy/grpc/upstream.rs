//! The proxy's connection to the cluster. It uses one member at a time, so that a client reads its own writes, and moves to another
//! when that member fails, has no leader, or sends its clients away.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use http::{HeaderMap, HeaderValue, Method, Request, Response};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Body as _, Frame, Incoming};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use prost::Message;
use quorate_api::Error as ApiError;
use quorate_api::error::innermost;
use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::{Code, Status};

use super::wire::{self, Messages};
use crate::config::RegistryEndpoint;
use crate::net::endpoints::{Current, Endpoints, Target};
use crate::net::remote::Dialer;
use crate::proxy::arguments::GrpcProxy;
use crate::sys::rate_limit;

const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an endpoint that has failed is tried only after the others.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// etcd closes a connection that pings more often than every 5 s.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const HEALTH_INTERVAL: Duration = Duration::from_secs(1);
const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);
/// Calls in flight end after this many failed checks in a row, so that they survive an election.
const LEADERLESS_CHECKS: u32 = 5;
const UNRESPONSIVE_CHECKS: u32 = 2;
const GIVEN_UP: &str = "the member behind the proxy does not respond, or has no leader";
/// The watches on one connection. A member may limit its streams, and HTTP/2 recommends at least 100.
const WATCHES_MAX: usize = 96;
/// What a member may send on a stream whose client does not read.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// HTTP/2's maximum, so that such streams do not block the others.
const CONNECTION_WINDOW_BYTES: u32 = i32::MAX as u32;

pub(super) struct Connection {
    endpoint: RegistryEndpoint,
    sender: SendRequest<Body>,
    /// Further connections to the same member. Each watch holds a clone of the one that it uses.
    for_watches: tokio::sync::Mutex<Vec<Arc<SendRequest<Body>>>>,
    /// Makes the watches on this connection move to the next one.
    abandoned: CancellationToken,
    /// Ends all calls on this connection.
    unresponsive: CancellationToken,
    /// Ends the calls that wait for a lock or a leader. Others, such as a snapshot, are useful without a quorum too.
    leaderless: CancellationToken,
}

impl Connection {
    /// The signal that ends a call with this path.
    fn end_of(&self, path: &str) -> CancellationToken {
        if path.starts_with("/v3") { self.leaderless.clone() } else { self.unresponsive.clone() }
    }

    fn request(&self, path: &str, metadata: &HeaderMap, body: Body) -> Result<Request<Body>, Status> {
        let mut request = Request::new(body);
        (*request.method_mut(), *request.headers_mut()) = (Method::POST, metadata.clone());
        *request.uri_mut() = format!("{}{path}", self.endpoint.url()).parse().map_err(|error| lost(&error))?;
        wire::mark_as_grpc(request.headers_mut());
        request.headers_mut().insert(http::header::TE, HeaderValue::from_static("trailers"));
        Ok(request)
    }

    /// Whether the member has a leader; `None` if it does not respond.
    async fn has_leader(&self) -> Option<bool> {
        let body = Body::new(Full::new(wire::framed(&[]).ok()?));
        let request = self.request("/grpc.health.v1.Health/Check", &wire::own_metadata(None), body).ok()?;
        let (parts, body) = self.sender.clone().send_request(request).await.ok()?.into_parts();
        let _ = body.collect().await;
        Some(!Status::from_header_map(&parts.headers).is_some_and(|status| is_rejection(&status)))
    }

    /// The response to a call, for a client. If the member is lost, it ends with a status that makes the client retry.
    pub fn forward(self: Arc<Self>, path: &str, response: Response<Incoming>) -> Response<Body> {
        if response.body().is_end_stream() {
            return response.map(Body::new);
        }
        let end = self.end_of(path);
        response.map(|body| {
            // The connection is monitored as long as it is held.
            let frames = futures::stream::unfold(Some((body, end, self)), async |state| {
                let (mut body, end, connection) = state?;
                let status = match end.run_until_cancelled(body.frame()).await {
                    Some(Some(Ok(frame))) => return Some((frame, Some((body, end, connection)))),
                    Some(None) => return None,
                    Some(Some(Err(error))) => lost(&error),
                    None => Status::unavailable(GIVEN_UP),
                };
                Some((Frame::trailers(wire::failure(&status)), None))
            });
            wire::response(frames).into_body()
        })
    }
}

/// A call whose response headers have arrived.
struct Started {
    response: Response<Incoming>,
    connection: Arc<Connection>,
    for_watch: Option<Arc<SendRequest<Body>>>,
}

pub(super) struct Upstream {
    this: Weak<Upstream>,
    endpoints: Endpoints,
    current: Current<Connection>,
    dialer: Dialer,
    builder: Builder<TokioExecutor>,
    response_bytes_max: usize,
}

/// Whether a member has rejected a call without executing it, and another member might accept it.
fn is_rejection(status: &Status) -> bool {
    let error = ApiError::from_message(status.message());
    matches!(error, ApiError::NoLeader | ApiError::NoConnection | ApiError::NotSupportedForLearner)
}

/// A broken connection must look retryable to clients.
fn lost(error: &dyn std::error::Error) -> Status {
    Status::unavailable(format!("the proxy has lost its connection to the member: {}", innermost(error)))
}

impl Upstream {
    pub fn new(targets: Vec<Target>, dialer: Dialer, arguments: &GrpcProxy) -> Arc<Upstream> {
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .keep_alive_interval(
                Some(arguments.dial_keepalive_time).filter(|time| !time.is_zero()).unwrap_or(PING_INTERVAL),
            )
            .keep_alive_timeout(arguments.dial_keepalive_timeout);
        let endpoints = Endpoints::new(targets, RETRY_DELAY);
        let (current, response_bytes_max) = (Current::default(), arguments.max_recv_bytes);
        Arc::new_cyclic(|this| Upstream { this: this.clone(), endpoints, current, dialer, builder, response_bytes_max })
    }

    pub fn endpoints(&self) -> &Endpoints {
        &self.endpoints
    }

    pub fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    async fn dial(&self, endpoint: &RegistryEndpoint) -> io::Result<SendRequest<Body>> {
        let stream = tokio::time::timeout(DIAL_TIMEOUT, self.dialer.dial(endpoint, b"h2")).await??;
        let (sender, connection) = self.builder.handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        tracing::debug!(%endpoint, "connected to a member");
        Ok(sender)
    }

    /// A connection that has room for one more watch.
    async fn sender_for_watch(&self, connection: &Connection) -> io::Result<Arc<SendRequest<Body>>> {
        let mut senders = connection.for_watches.lock().await;
        senders.retain(|sender| !sender.is_closed());
        match senders.iter().find(|sender| Arc::strong_count(sender) <= WATCHES_MAX) {
            Some(sender) => Ok(sender.clone()),
            None => {
                let sender = Arc::new(self.dial(&connection.endpoint).await?);
                senders.push(sender.clone());
                Ok(sender)
            }
        }
    }

    async fn connection(&self) -> Result<Arc<Connection>, Status> {
        let open = |endpoint: RegistryEndpoint| async move {
            let (sender, for_watches) = (self.dial(&endpoint).await?, Default::default());
            let [abandoned, unresponsive, leaderless] = [(); 3].map(|()| CancellationToken::new());
            Ok::<Connection, io::Error>(Connection {
                endpoint,
                sender,
                for_watches,
                abandoned,
                unresponsive,
                leaderless,
            })
        };
        let monitor =
            |connection: &Arc<Connection>| _ = tokio::spawn(monitor(self.this.clone(), Arc::downgrade(connection)));
        self.current.get_or_open(self.endpoints.first(open), monitor).await.map_err(|error| {
            if rate_limit::allows_client("", "no member") {
                tracing::warn!(%error, "no member accepts connections");
            }
            // After this error, clients retry writes too.
            ApiError::NoConnection.into()
        })
    }

    /// Makes later calls use another member. Writes in flight continue.
    pub fn abandon(&self, connection: &Connection, reason: &str) {
        if !connection.abandoned.is_cancelled() && rate_limit::allows_client(&connection.endpoint.host, reason) {
            tracing::warn!(endpoint = %connection.endpoint, reason, "switching to another member");
        }
        self.endpoints.failed(&connection.endpoint);
        self.current.abandon_if(|current| std::ptr::eq(current, connection));
        connection.abandoned.cancel();
    }

    /// Starts a call on one member after another, while that cannot execute it twice.
    async fn start(
        &self,
        path: &str,
        metadata: &HeaderMap,
        is_repeatable: bool,
        mut body: impl FnMut() -> Body,
    ) -> Result<Started, Status> {
        let mut retries = self.endpoints.all().len();
        loop {
            let connection = self.connection().await?;
            let (request, mut for_watch) = (connection.request(path, metadata, body())?, None);
            let send = async {
                if path == wire::WATCH {
                    for_watch = Some(self.sender_for_watch(&connection).await.map_err(|error| (lost(&error), true))?);
                }
                let sent = for_watch.as_deref().unwrap_or(&connection.sender).clone().try_send_request(request).await;
                sent.map_err(|mut error| (lost(error.error()), error.take_message().is_some()))
            };
            // A read moves to the next member immediately.
            let end = if is_repeatable { connection.abandoned.clone() } else { connection.end_of(path) };
            let (status, had_no_effect) = match end.run_until_cancelled(send).await.transpose() {
                Ok(None) => (Status::unavailable(GIVEN_UP), false),
                Ok(Some(response)) => match Status::from_header_map(response.headers()) {
                    Some(status) if is_rejection(&status) => (Status::new(status.code(), status.message()), true),
                    // For example, the member's data is corrupt. Timeouts and leader changes do not depend on the member.
                    Some(status)
                        if status.code() == Code::Unavailable
                            && matches!(ApiError::from_message(status.message()), ApiError::Unmapped(_)) =>
                    {
                        (Status::unavailable(status.message()), false)
                    }
                    _ => return Ok(Started { response, connection, for_watch }),
                },
                Err(failure) => failure,
            };
            self.abandon(&connection, status.message());
            if retries == 0 || !(had_no_effect || is_repeatable) {
                return Err(status);
            }
            retries -= 1;
        }
    }

    /// Forwards a call with one request.
    pub async fn call(
        &self,
        path: &str,
        metadata: &HeaderMap,
        request: Bytes,
    ) -> Result<(Response<Incoming>, Arc<Connection>), Status> {
        let (framed, is_repeatable) =
            (wire::framed(&request)?, [wire::RANGE, wire::KEEP_ALIVE, wire::MEMBER_LIST].contains(&path));
        let started = self.start(path, metadata, is_repeatable, || Body::new(Full::new(framed.clone()))).await?;
        Ok((started.response, started.connection))
    }

    /// Like `call`, and waits for the only response.
    pub async fn unary(
        &self,
        path: &str,
        metadata: &HeaderMap,
        request: Bytes,
    ) -> Result<(Bytes, Arc<Connection>), Status> {
        let (response, connection) = self.call(path, metadata, request).await?;
        let mut responses = wire::responses(response, self.response_bytes_max)?;
        let response = next(&mut responses).await?;
        // A stream that is dropped before its end is reset, which the member would log.
        let _ = responses.message().await;
        Ok((response, connection))
    }

    /// Like `unary`, with decoded messages.
    pub async fn request<A: Message + Default>(
        &self,
        path: &str,
        metadata: &HeaderMap,
        request: &impl Message,
    ) -> Result<A, Status> {
        wire::decode(self.unary(path, metadata, wire::encode(request)).await?.0)
    }

    /// Creates a watch on a separate stream, so that it has its own flow control and progress. Also returns the first response.
    pub async fn watch(
        &self,
        token: Option<&HeaderValue>,
        create: pb::WatchCreateRequest,
    ) -> Result<(Watch, pb::WatchResponse), Status> {
        let create = wire::framed(&wire::encode(&pb::WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        }))?;
        let mut requests = None;
        let body = || {
            let (sender, later) = mpsc::channel(1);
            requests = Some(sender);
            let messages = futures::stream::iter([create.clone()]).chain(ReceiverStream::new(later));
            Body::new(StreamBody::new(messages.map(|message| Ok::<_, Status>(Frame::data(message)))))
        };
        let Started { response, connection, for_watch } =
            self.start(wire::WATCH, &wire::own_metadata(token), true, body).await?;
        let responses = wire::responses(response, self.response_bytes_max)?;
        let mut watch =
            Watch { responses, requests: requests.expect("a call has a body"), connection, _sender: for_watch };
        let created = watch.next().await?;
        Ok((watch, created))
    }
}

/// Checks a member as long as its connection is in use. Calls alone would not show that it has failed, because their clients may give up
/// first, or wait indefinitely.
async fn monitor(upstream: Weak<Upstream>, connection: Weak<Connection>) {
    let (mut unresponsive, mut leaderless) = (0, 0);
    loop {
        tokio::time::sleep(HEALTH_INTERVAL).await;
        let Some((upstream, connection)) = upstream.upgrade().zip(connection.upgrade()) else { return };
        let has_leader = tokio::time::timeout(HEALTH_TIMEOUT, connection.has_leader()).await.ok().flatten();
        unresponsive = if has_leader.is_none() { unresponsive + 1 } else { 0 };
        leaderless = if has_leader == Some(true) { 0 } else { leaderless + 1 };
        match has_leader {
            None => upstream.abandon(&connection, "it does not respond"),
            Some(false) => upstream.abandon(&connection, "it has no leader"),
            Some(true) if !upstream.endpoints.all().contains(&connection.endpoint) => {
                upstream.abandon(&connection, "it is not a member any more")
            }
            Some(true) => {}
        }
        if leaderless >= LEADERLESS_CHECKS || unresponsive >= UNRESPONSIVE_CHECKS {
            connection.leaderless.cancel();
        }
        if unresponsive >= UNRESPONSIVE_CHECKS {
            return connection.unresponsive.cancel();
        }
    }
}

async fn next(responses: &mut Messages) -> Result<Bytes, Status> {
    match responses.message().await {
        Ok(response) => response.ok_or_else(|| Status::unavailable("the member has ended the stream")),
        Err(status) if std::error::Error::source(&status).is_some() => Err(lost(&status)),
        Err(status) => Err(Status::new(status.code(), status.message())),
    }
}

/// One watch at a member. Dropping it cancels the watch.
pub(super) struct Watch {
    responses: Messages,
    requests: mpsc::Sender<Bytes>,
    _sender: Option<Arc<SendRequest<Body>>>,
    connection: Arc<Connection>,
}

impl Watch {
    /// Cancel-safe.
    pub async fn next(&mut self) -> Result<pb::WatchResponse, Status> {
        tokio::select! {
            biased;
            response = next(&mut self.responses) => wire::decode(response?),
            () = self.connection.abandoned.cancelled() => Err(ApiError::NoConnection.into()),
        }
    }

    pub fn request_progress(&self) {
        let request =
            pb::WatchRequest { request_union: Some(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})) };
        // If the channel is full, it holds the same request.
        let _ = wire::framed(&wire::encode(&request)).map(|request| self.requests.try_send(request));
    }
}
