//! Listeners for clients, the operator and scrapers: gRPC and plain HTTP on one port, with or without TLS.
//!
//! Requests with the gRPC content type go to the gRPC services, and all others to the HTTP endpoints, so one port
//! serves both `etcdctl` and `curl`. Shutdown stops accepting connections, gives running requests a grace period, and
//! then closes the connections.

pub(crate) mod authority;
mod client_threads;
mod drain;
mod half_close;
pub(crate) mod request_target;
mod service;
mod socket;
mod stream;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use client_threads::ClientThreads;
pub use drain::Drain;
pub(crate) use service::Handler;
pub use service::Service;
pub use socket::Listener;

use crate::config::{Keepalive, Url};
use crate::net::rewrite::Rewritten;
use crate::net::tls::server_name;
use crate::sys::fd_limit;
use crate::sys::memory::{Budget, Share};
use crate::telemetry::metrics::Metrics;
use authority::AnyAuthority;
use request_target::EscapedTarget;
use stream::{Counted, Moved, Stream, Transport};

/// Deadline for a client's TLS handshake. One handshake is fast, but thousands of concurrent ones, as when all API
/// servers restart, take many seconds in total. Go clients wait for 20 s.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// For `Settings::header_timeout`.
pub const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// For `Settings::rest_timeout`: longer than proxies and connection pools keep an idle connection.
pub const HTTP1_IDLE_TIMEOUT: Duration = Duration::from_secs(2 * 60 * 60);
/// Delay after a failed accept. When file descriptors are exhausted, an immediate retry would fail again.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Limit on streams that a client resets before they are accepted; above it, the connection is closed. A busy API
/// server cancels hundreds of watches at a time.
const PENDING_RESETS_MAX: usize = 4096;

/// Maximum size of a request's header names and values, as in grpc-go. Tokens of some identity providers exceed the
/// usual 16 KiB.
const HEADER_BYTES_MAX: u32 = 16 << 20;

/// Maximum number of header lines in an HTTP/1.1 request: ten times the most that proxies add. Each line takes 64 bytes
/// while the request is read.
const HEADER_LINES_MAX: usize = 1_000;

/// The flow-control window of a connection that has no memory budget. h2 closes a connection whose small unread frames
/// exceed half of the window, which a burst of thousands of requests on one connection must not reach.
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot listen on {url}: {source}{remedy}")]
    Bind { url: Url, source: io::Error, remedy: &'static str },
    #[error("{url} requires TLS, but no certificate is configured")]
    NoTls { url: Url },
}

/// Keepalive settings, limits and timeouts of connections.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    pub keepalive: Keepalive,
    /// Maximum number of concurrent streams per connection.
    pub streams_max: u32,
    /// Deadline for the HTTP/2 preface, or for the headers of the first HTTP/1 request. Without it, a silent client
    /// would hold a connection slot indefinitely.
    pub header_timeout: Duration,
    /// Idle timeout between two HTTP/1 requests. HTTP/2 uses pings for idle clients.
    pub rest_timeout: Duration,
}

/// Accepts connections on any number of listeners until it is stopped. Clones share the same server.
#[derive(Clone)]
pub struct Server {
    settings: Settings,
    metrics: Arc<Metrics>,
    connections: Arc<Semaphore>,
    tasks: TaskTracker,
    drain: Arc<Drain>,
    /// The threads for connections; `None` if the accepting runtime serves them itself.
    threads: Option<Arc<ClientThreads>>,
    stopping: CancellationToken,
    closing: CancellationToken,
}

impl Server {
    pub fn new(settings: Settings, metrics: Arc<Metrics>) -> Server {
        let connections = Arc::new(Semaphore::new(fd_limit::connections().min(Semaphore::MAX_PERMITS)));
        let (stopping, closing) = (CancellationToken::new(), CancellationToken::new());
        let drain = Arc::new(Drain::default());
        Server { settings, metrics, connections, tasks: TaskTracker::new(), drain, threads: None, stopping, closing }
    }

    /// Serves each connection on one of these threads. Must be called in the main runtime.
    pub fn on(self, threads: Arc<ClientThreads>) -> Server {
        self.metrics.runs_in(threads.runtimes().chain([Handle::current()]).collect());
        Server { threads: Some(threads), ..self }
    }

    /// Closes connections gracefully while `drain` is on.
    pub fn drained_by(self, drain: Arc<Drain>) -> Server {
        Server { drain, ..self }
    }

    /// Serves connections from this listener. Must be called inside the runtime.
    pub fn serve(&self, listener: Listener, service: Service) {
        tracing::info!(url = %listener.url(), "serving client traffic");
        let acceptor = Acceptor {
            builder: builder(&self.settings, service.budget()),
            header_timeout: self.settings.header_timeout,
            metrics: self.metrics.clone(),
            connections: self.connections.clone(),
            tasks: self.tasks.clone(),
            drain: self.drain.clone(),
            threads: self.threads.clone(),
            stopping: self.stopping.clone(),
            closing: self.closing.clone(),
            service,
        };
        self.tasks.spawn(acceptor.run(listener));
    }

    /// Stops accepting connections and requests, waits up to `grace` for running requests, then closes all connections.
    pub async fn stop(&self, grace: Duration) {
        self.stopping.cancel();
        self.tasks.close();
        if tokio::time::timeout(grace, self.tasks.wait()).await.is_err() {
            tracing::warn!(
                tasks = self.tasks.len(),
                "requests did not finish within the grace period; closing their connections"
            );
            self.closing.cancel();
            self.tasks.wait().await;
        }
    }
}

fn builder(settings: &Settings, budget: Option<&Arc<Budget>>) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    // HTTP/1 must always use vectored writes, whatever the connection reports (`Counted`). Otherwise it would copy each
    // chunk into a buffer that is not charged to any budget.
    builder
        .http1()
        .timer(TokioTimer::new())
        // This timeout also runs between two requests. A proxy or connection pool that sends its next request just as
        // the connection closes would report an error to its user. The first request has a separate timeout
        // (`Acceptor::http`).
        .header_read_timeout(settings.rest_timeout)
        .max_headers(HEADER_LINES_MAX)
        // Go writes `Content-Type` in title case, and scripts search for that spelling.
        .title_case_headers(true)
        .writev(true);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(settings.streams_max)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
        // h2 counts these over the life of a connection, and each call that ends before its request does can cause some.
        .max_local_error_reset_streams(None)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .keep_alive_interval(settings.keepalive.interval)
        .keep_alive_timeout(settings.keepalive.timeout)
        // gRPC does not use the date header, which would be added to every response.
        .auto_date_header(false);
    if let Some(budget) = budget {
        builder.http2().initial_connection_window_size(u32::try_from(budget.connection_window_bytes()).ok());
    }
    builder
}

/// State shared by the connections of one listener.
#[derive(Clone)]
struct Acceptor {
    builder: Builder<TokioExecutor>,
    header_timeout: Duration,
    metrics: Arc<Metrics>,
    connections: Arc<Semaphore>,
    tasks: TaskTracker,
    drain: Arc<Drain>,
    threads: Option<Arc<ClientThreads>>,
    stopping: CancellationToken,
    closing: CancellationToken,
    service: Service,
}

impl Acceptor {
    async fn run(self, listener: Listener) {
        let (plain, tls) = (listener.serves_plain(), listener.tls().cloned().map(TlsAcceptor::from));
        loop {
            if self.connections.available_permits() == 0
                && crate::sys::rate_limit::allows_client("", "connection limit")
            {
                let limit = fd_limit::connections();
                tracing::warn!(limit, "too many client connections: new connections must wait; {}", fd_limit::REMEDY);
            }
            let accept = async {
                let permit = self.connections.clone().acquire_owned().await.expect("the semaphore is never closed");
                (permit, listener.accept().await)
            };
            let (permit, accepted) = tokio::select! {
                accepted = accept => accepted,
                () = self.stopping.cancelled() => return,
            };
            match accepted {
                Ok(stream) => {
                    let (acceptor, tls) = (self.clone(), tls.clone());
                    let Some(slot) = self.threads.as_ref().map(|threads| threads.assign()) else {
                        self.tasks.spawn(async move {
                            acceptor.connection(stream, plain, tls).await;
                            drop(permit);
                        });
                        continue;
                    };
                    let (runtime, moved) = (slot.runtime().clone(), stream.leave());
                    let served = async move {
                        match moved.and_then(Moved::arrive) {
                            Ok(stream) => acceptor.connection(stream, plain, tls).await,
                            Err(error) => tracing::warn!(%error, "cannot move a connection to its thread"),
                        }
                        drop((permit, slot));
                    };
                    self.tasks.spawn_on(served, &runtime);
                }
                Err(error) => {
                    tracing::warn!(url = %listener.url(), %error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// This future exists for each idle connection. Its large parts are boxed, because each enclosing future would keep a copy.
    async fn connection(&self, stream: Stream, plain: bool, tls: Option<TlsAcceptor>) {
        let round_trip = stream.round_trip();
        let Some(transport) = Box::pin(self.transport(stream, plain, tls)).await else { return };
        let _counted = self.drain.connected();
        let connected = &self.metrics.network.client_connections;
        connected.inc();
        let registration = self.service.budget().map(|budget| budget.connect(transport.remote().into()));
        let share = registration.as_ref().map(|registration| &registration.share);
        share.zip(round_trip).inspect(|(share, round_trip)| share.set_round_trip(*round_trip));
        tokio::select! {
            biased;
            () = Box::pin(self.http(transport, share)) => {}
            Some(()) = OptionFuture::from(share.map(|share| share.evicted())) => {}
        }
        connected.dec();
    }

    async fn transport(&self, stream: Stream, plain: bool, tls: Option<TlsAcceptor>) -> Option<Transport> {
        match tls {
            Some(tls) if !plain || self.starts_with_tls(&stream).await? => self.handshake(tls, stream).await,
            _ => Some(Transport::Plain(stream)),
        }
    }

    /// On a port that serves both, detects whether the client uses TLS; `None` if the client sends nothing.
    async fn starts_with_tls(&self, stream: &Stream) -> Option<bool> {
        let first = tokio::time::timeout(self.header_timeout, stream.first_byte());
        tokio::select! {
            first = first => Some(first.ok()?.ok()?? == server_name::HANDSHAKE),
            () = self.stopping.cancelled() => None,
        }
    }

    async fn handshake(&self, tls: TlsAcceptor, stream: Stream) -> Option<Transport> {
        let remote = stream.remote();
        let handshake = async move {
            // A client that disconnects without sending data is probing the port, as load balancers do every few
            // seconds.
            stream.first_byte().await.ok()??;
            Some(server_name::accept(&tls, stream).await)
        };
        let reason = tokio::select! {
            result = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake) => match result {
                Ok(None) => return None,
                Ok(Some(Ok(stream))) => return Some(Transport::Tls(Box::new(stream))),
                Ok(Some(Err(error))) => quorate_tls::reason(&error),
                Err(_) => format!("the handshake took longer than {HANDSHAKE_TIMEOUT:?}"),
            },
            () = self.stopping.cancelled() => return None,
        };
        log_rejection(&remote, &reason);
        None
    }

    async fn http(&self, transport: Transport, share: Option<&Arc<Share>>) {
        let (remote, common_name) = (transport.remote(), transport.common_name());
        share.inspect(|share| share.identify(common_name.as_ref().map_or("", |name| &name.0)));
        let is_secure = matches!(transport, Transport::Tls(_));
        let (io, rpc, begun) = Counted::new(transport, share.cloned(), self.metrics.clone());
        let service = self.service.clone().of_connection(is_secure, rpc, begun.clone(), io.half_close());
        let service = service.of_client(remote.as_str().into(), common_name, share.cloned());
        let has_v2 = service.may_serve_v2();
        let io =
            Rewritten::optional(Rewritten::new(io, AnyAuthority::new(has_v2)), has_v2.then(EscapedTarget::default));
        let after_upgrade = service.after_upgrade();
        let mut builder = self.builder.clone();
        builder
            .http2()
            .initial_stream_window_size(share.and_then(|share| u32::try_from(share.stream_window_bytes()).ok()));
        let connection = builder.serve_connection_with_upgrades(TokioIo::new(io), service);
        tokio::pin!(connection);
        let should_close = async {
            tokio::select! {
                () = self.stopping.cancelled() => {}
                () = self.drain.due() => {}
            }
        };
        let silent = async {
            tokio::time::sleep(self.header_timeout).await;
            if begun.is_done() {
                std::future::pending::<()>().await;
            }
        };
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            () = silent => {
                log_rejection(&remote, &format!("the client sent no request within {:?}", self.header_timeout));
                return;
            }
            () = should_close => {
                connection.as_mut().graceful_shutdown();
                tokio::select! {
                    ended = connection => ended,
                    () = self.closing.cancelled() => return,
                }
            }
        };
        if let Err(error) = ended {
            match protocol_violation(&*error) {
                Some(reason) => log_rejection(&remote, &reason),
                None => tracing::debug!(%error, "connection ended"),
            }
        }
        // A WebSocket keeps holding the connection's slot.
        if let Some(conversation) = after_upgrade.take() {
            tokio::select! {
                () = conversation => {}
                () = self.closing.cancelled() => {}
            }
        }
    }
}

fn log_rejection(remote: &str, reason: &str) {
    if crate::sys::rate_limit::allows_client(remote, reason) {
        tracing::warn!(remote, reason, "rejected connection");
    }
}

/// The protocol violation for which the server closed a connection; `None` if the client or the network closed it.
fn protocol_violation(error: &(dyn std::error::Error + 'static)) -> Option<String> {
    if error.downcast_ref::<hyper::Error>()?.is_parse() {
        return Some(error.to_string());
    }
    error.source()?.downcast_ref::<h2::Error>().filter(|error| error.is_library()).map(ToString::to_string)
}

#[cfg(test)]
mod tests;
