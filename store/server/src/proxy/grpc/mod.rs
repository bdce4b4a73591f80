//! `quorate grpc-proxy`. Calls are forwarded unchanged to one member at a time (`upstream`), except that `watch` and `renewals` coalesce
//! those of many clients, `cache` keeps serializable reads, `namespace` prefixes keys, and `members` lists the proxies.

mod cache;
mod members;
mod namespace;
mod pages;
mod renewals;
mod upstream;
mod watch;
mod wire;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response};
use hyper::body::Incoming;
use quorate_api::etcdserverpb as pb;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use tonic::Status;
use tonic::body::Body;

use super::arguments::GrpcProxy;
use super::{Error, STOP_GRACE, server, until_signal};
use crate::api::listen::{Handler, Listener, Service};
use crate::config::tls::{Files, Pair, SelfSigned};
use crate::config::{self, Keepalive};
use crate::net::remote::Dialer;
use crate::net::tls::{self, Plane};
use crate::sys::systemd;
use crate::telemetry::metrics::ProxyMetrics;
use cache::Cache;
use namespace::Namespace;
use upstream::Upstream;
use wire::{KEEP_ALIVE, MEMBER_LIST, RANGE, TXN, WATCH};

/// etcd's text.
const NO_NEWER_MEMBER: &str =
    "etcdclient: no cluster members have a revision higher than the previously received revision";

struct Proxy {
    arguments: GrpcProxy,
    upstream: Arc<Upstream>,
    namespace: Namespace,
    cache: Arc<Cache>,
    watches: Arc<watch::Hub>,
    renewals: Arc<renewals::Renewals>,
    /// The highest revision in a response, with `--experimental-serializable-ordering`.
    newest_revision: AtomicI64,
    metrics: ProxyMetrics,
}

pub(super) async fn run(arguments: GrpcProxy) -> Result<(), Error> {
    let plane = listener_tls(&arguments)?;
    let url = arguments.addresses.listen_url(if plane.is_some() { "https" } else { "http" })?;
    let mut listeners = vec![(Listener::bind(&url, plane.as_ref(), false).await?, true)];
    if let Some(url) = &arguments.metrics_addr {
        listeners.push((Listener::bind(url, plane.as_ref(), false).await?, false));
    }
    let interval = Some(arguments.grpc_keepalive_interval)
        .filter(|interval| !interval.is_zero() && !arguments.grpc_keepalive_timeout.is_zero());
    let server =
        server(Keepalive { interval, timeout: arguments.grpc_keepalive_timeout }, arguments.max_concurrent_streams);
    let (upstream, metrics) = (upstream(&arguments).await?, ProxyMetrics::new());
    let namespace = Namespace::new(&arguments.namespace);
    let proxy = Arc::new(Proxy {
        cache: Arc::new(Cache::new(upstream.clone(), &metrics)),
        watches: Arc::new(watch::Hub::new(upstream.clone(), namespace.clone(), arguments.max_send_bytes, &metrics)),
        renewals: Arc::new(renewals::Renewals::new(upstream.clone())),
        newest_revision: AtomicI64::new(0),
        arguments,
        upstream,
        namespace,
        metrics,
    });
    let served = until_signal(async {
        for (listener, serves_calls) in listeners {
            let handler: Arc<dyn Handler> =
                if serves_calls { proxy.clone() } else { Arc::new(pages::Only(proxy.clone())) };
            server.serve(listener, Service::handled_by(handler));
        }
        tracing::info!(address = proxy.arguments.addresses.listen_addr, "listening for gRPC proxy client requests");
        tracing::info!(address = proxy.arguments.addresses.listen_addr, "started gRPC proxy");
        systemd::serves();
        tokio::join!(members::sync_endpoints(&proxy), members::register(&proxy));
        std::future::pending().await
    });
    let served = served.await;
    server.stop(STOP_GRACE).await;
    served
}

fn pair(certificate: &Option<std::path::PathBuf>, key: &Option<std::path::PathBuf>) -> Option<Pair> {
    Some(Pair { certificate: certificate.clone()?, key: key.clone()? })
}

async fn upstream(arguments: &GrpcProxy) -> Result<Arc<Upstream>, Error> {
    let (pair, ca) = (pair(&arguments.cert, &arguments.key), arguments.cacert.as_deref());
    let leaf = arguments.cert.as_ref().and_then(|path| CertificateDer::from_pem_file(path).ok());
    if let Some(name) = leaf.and_then(|leaf| quorate_tls::common_name(&leaf)).filter(|name| !name.is_empty()) {
        return Err(Error::CommonName(name));
    }
    let targets =
        arguments.addresses.targets(pair.is_some() || ca.is_some() || arguments.insecure_skip_tls_verify).await?;
    let endpoints: Vec<_> = targets.iter().map(|target| target.endpoint.clone()).collect();
    let dialer = Dialer::new(&endpoints, pair.as_ref(), ca, arguments.insecure_skip_tls_verify)?;
    Ok(Upstream::new(targets, dialer, arguments))
}

fn listener_tls(arguments: &GrpcProxy) -> Result<Option<Plane>, Error> {
    let mut warnings = Vec::new();
    let versions = (arguments.tls_min_version.as_str(), arguments.tls_max_version.as_str());
    let protocol = config::tls_protocol(versions, &arguments.listen_cipher_suites, &mut warnings)?;
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    let dir = arguments.data_dir.join("fixtures/proxy");
    let url = arguments.addresses.listen_url("https")?;
    let hosts = url.host_port().map(|(host, _)| host.to_owned()).into_iter().collect();
    let generated = Files::self_signed(
        Pair { certificate: dir.join("cert.pem"), key: dir.join("key.pem") },
        SelfSigned { hosts, validity_years: arguments.self_signed_cert_validity },
        &protocol,
    );
    let files = match pair(&arguments.cert_file, &arguments.key_file) {
        Some(server) => {
            let (trusted_ca, revoked) = (arguments.trusted_ca_file.clone(), arguments.client_crl_file.clone());
            Files { client: server.clone(), server, trusted_ca, revoked, self_signed: None, ..generated }
        }
        None if arguments.auto_tls => generated,
        None => return Ok(None),
    };
    tls::ensure_self_signed(&files)?;
    Ok(Some(Plane::load(&files, &["h2", "http/1.1"])?))
}

impl Handler for Proxy {
    fn handle(self: Arc<Self>, remote: Arc<str>, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
        Box::pin(async move {
            if !wire::is_grpc(request.headers()) {
                return pages::serve(&self, request.uri().path()).await;
            }
            let uri = request.uri().clone();
            let response = self.call(request).await.unwrap_or_else(Status::into_http);
            if self.arguments.experimental_enable_grpc_logging {
                let code = Status::from_header_map(response.headers()).map_or(tonic::Code::Ok, |status| status.code());
                tracing::info!(remote = &*remote, method = uri.path(), ?code, "forwarded call");
            }
            response
        })
    }
}

impl Proxy {
    async fn call(&self, request: Request<Incoming>) -> Result<Response<Body>, Status> {
        let (parts, body) = request.into_parts();
        let (path, metadata) = (parts.uri.path(), wire::metadata(&parts.headers));
        let mut requests = wire::requests(&parts.headers, body, self.arguments.max_send_bytes);
        match path {
            WATCH => return Ok(self.watches.serve(metadata, requests)),
            KEEP_ALIVE => return Ok(self.renewals.serve(&metadata, requests)),
            _ => {}
        }
        // All other calls have one request.
        let request = requests.message().await.map_err(|status| match status.code() {
            // Kubernetes matches this text of grpc-go.
            tonic::Code::OutOfRange => Status::resource_exhausted(format!(
                "trying to send message larger than max ({})",
                self.arguments.max_send_bytes
            )),
            _ => status,
        })?;
        let request = request.ok_or_else(|| Status::internal("the call has no request"))?;
        let request = self.namespace.add(path, request)?;
        let response = match path {
            MEMBER_LIST if !self.arguments.advertise_client_url.is_empty() => {
                wire::respond(members::list(self, &metadata).await?)
            }
            RANGE | TXN | wire::PUT | wire::DELETE if self.arguments.experimental_serializable_ordering => {
                wire::respond(self.call_in_order(path, &metadata, request).await?)
            }
            RANGE if Cache::keeps(&request) => wire::respond(self.cache.read(&metadata, request).await?),
            _ => {
                let response = self.upstream.call(path, &metadata, request.clone()).await;
                self.cache.invalidate_written(path, request);
                let (response, connection) = response?;
                connection.forward(path, response)
            }
        };
        Ok(self.namespace.strip(path, response, self.arguments.max_recv_bytes))
    }

    /// Tries other members while a read returns an older revision than an earlier response. A write never does.
    async fn call_in_order(&self, path: &str, metadata: &HeaderMap, request: Bytes) -> Result<Bytes, Status> {
        let newest = self.newest_revision.load(Ordering::Relaxed);
        for _ in self.upstream.endpoints().all() {
            let (response, connection) = self.upstream.unary(path, metadata, request.clone()).await?;
            // Every response has its header in the same field.
            let revision =
                wire::decode::<pb::CompactionResponse>(response.clone())?.header.map_or(0, |header| header.revision);
            if revision >= newest || !wire::is_read(path, &request) {
                self.newest_revision.fetch_max(revision, Ordering::Relaxed);
                return Ok(response);
            }
            self.upstream.abandon(&connection, "it is behind an earlier response");
        }
        Err(Status::unavailable(NO_NEWER_MEMBER))
    }
}
