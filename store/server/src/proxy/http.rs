//! The HTTP proxy (`--proxy`, or a surplus member of `--discovery`). It forwards the v2 API, the JSON gateway and the other HTTP endpoints,
//! and learns the members' client URLs from their peer URLs.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::StreamExt;
use http::header::{CONTENT_TYPE, HeaderName};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use prometheus::IntCounterVec;
use quorate_v2::json;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tonic::body::Body;

use super::{Error, STOP_GRACE, server, until_signal};
use crate::api::listen::{Handler, Listener, Service};
use crate::config::{BootstrapMode, Config, InitialMember, RegistryEndpoint, Url};
use crate::member::discovery;
use crate::net::endpoints::Endpoints;
use crate::net::http_client::{self, HttpClient};
use crate::net::remote::Dialer;
use crate::net::tls::{self, Plane};
use crate::peer;
use crate::storage::datadir;
use crate::sys::systemd;
use crate::telemetry::metrics::ProxyMetrics;

/// etcd's names, so that the directory of an etcd proxy can be used.
const DIR: &str = "proxy";
const FILE: &str = "cluster";

/// The most that etcd reads of a form.
const BODY_BYTES_MAX: usize = 10 << 20;
/// etcd does not respond to Quorate's peer protocol, so each query of etcd takes this long.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// A member sends the headers of a v2 response within its request timeout, even for a watch. One that does not is hung.
const V2_RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// The refresh interval while no member is known, and the shortest one.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// These apply to a single connection.
const HOP_HEADERS: [&str; 9] = [
    "connection",
    "expect",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// The content of [`FILE`].
#[derive(Serialize, Deserialize)]
struct Cluster {
    #[serde(rename = "PeerURLs")]
    peer_urls: Vec<String>,
}

/// Whether this process is a proxy. As in etcd, the data directory overrides the flags.
pub fn is_requested(config: &Config) -> bool {
    config.data_dir.join(DIR).is_dir() || (config.proxy.is_requested && !datadir::has_member(&config.data_dir))
}

/// Runs until a signal.
///
/// # Errors
/// The proxy cannot start.
pub async fn run(config: &Config) -> Result<(), Error> {
    let server = server(config.keepalive, config.max_concurrent_streams);
    let served = until_signal(async {
        let dir = config.data_dir.join(DIR);
        let mut members = Members { peer_urls: initial_peer_urls(config, dir.join(FILE)).await?, dir };
        members.save()?;
        let load = |files, alpn: &[&str]| {
            Option::map(files, |files| tls::ensure_self_signed(files).and_then(|()| Plane::load(files, alpn)))
        };
        let clients = load(config.client_tls.as_ref(), &["http/1.1"]).transpose()?;
        let peers = load(config.peer_tls.as_ref(), &[]).transpose()?;
        let dialer = Dialer::of(peers.as_ref());
        let metrics = ProxyMetrics::new();
        let proxy = Arc::new(Proxy {
            endpoints: Endpoints::new(Vec::<RegistryEndpoint>::new(), config.proxy.failure_wait),
            client: HttpClient::new(dialer.clone(), config.proxy.dial_timeout),
            is_read_only: config.proxy.is_read_only,
            response_timeout: config.proxy.response_timeout,
            handled: metrics.counters(
                "etcd_proxy_handled_total",
                "Requests that a member has responded to.",
                &["method", "code"],
            ),
            dropped: metrics.counters(
                "etcd_proxy_dropped_total",
                "Requests that no member has responded to.",
                &["method"],
            ),
            metrics,
        });
        let listeners =
            Listener::bind_all(&config.listen_client_urls, clients.as_ref(), config.socket_reuse_port).await?;
        members.refresh(&proxy.endpoints, peers.as_ref(), &dialer).await;
        for listener in listeners {
            tracing::info!(url = %listener.url(), "v2 proxy started listening on client requests");
            server.serve(listener, Service::handled_by(proxy.clone()));
        }
        systemd::serves();
        loop {
            let interval =
                if proxy.endpoints.all().is_empty() { Duration::ZERO } else { config.proxy.refresh_interval };
            tokio::time::sleep(interval.max(RETRY_INTERVAL)).await;
            members.refresh(&proxy.endpoints, peers.as_ref(), &dialer).await;
        }
    });
    let served = served.await;
    server.stop(STOP_GRACE).await;
    served
}

/// The peer URLs that were last known, or else those that the flags lead to.
async fn initial_peer_urls(config: &Config, file: PathBuf) -> Result<Vec<String>, Error> {
    let unreadable = Error::io(format!("cannot read {}; delete it to use the flags again", file.display()));
    match std::fs::read(&file).and_then(|bytes| Ok(serde_json::from_slice::<Cluster>(&bytes)?)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        read => return Ok(read.map_err(unreadable)?.peer_urls),
    }
    let members: Vec<InitialMember> = match &config.founding {
        BootstrapMode::New { members, .. } | BootstrapMode::Existing { members, .. }
            if config.proxy.has_initial_cluster =>
        {
            members.clone()
        }
        BootstrapMode::Url(url) => discovery::listed_at(url).await?,
        BootstrapMode::Dns(cluster) => return Ok(discovery::peer_urls(cluster).await?),
        _ => return Err(Error::NoMembers),
    };
    Ok(members.iter().flat_map(|member| &member.peer_urls).map(Url::to_string).collect())
}

/// Where the proxy asks for the members.
struct Members {
    dir: PathBuf,
    peer_urls: Vec<String>,
}

impl Members {
    fn save(&self) -> Result<(), Error> {
        std::fs::create_dir_all(&self.dir).map_err(Error::io(format!("cannot create {}", self.dir.display())))?;
        Ok(datadir::replace(&self.dir, FILE, &json::encode(&Cluster { peer_urls: self.peer_urls.clone() }))?)
    }

    async fn refresh(&mut self, endpoints: &Endpoints, tls: Option<&Plane>, dialer: &Dialer) {
        let responses = futures::stream::iter(&self.peer_urls).filter_map(|url| query(url, tls, dialer));
        let Some(members) = Box::pin(responses).next().await else {
            if crate::sys::rate_limit::allows_client("", "no members") {
                tracing::warn!(peer_urls = self.peer_urls.join(","), "no member responds; retrying");
            }
            return;
        };
        let client_urls: Vec<&str> =
            members.iter().flat_map(|member| &member.client_urls).map(String::as_str).collect();
        if endpoints.update(client_urls.iter().filter_map(|url| RegistryEndpoint::from_url(url)).collect()) {
            tracing::info!(endpoints = client_urls.join(","), "endpoints found");
        }
        let peer_urls: Vec<String> = members.into_iter().flat_map(|member| member.peer_urls).collect();
        if !peer_urls.is_empty() && peer_urls != self.peer_urls {
            self.peer_urls = peer_urls;
            if let Err(error) = self.save() {
                tracing::warn!(%error, "cannot save the members' peer URLs");
            }
        }
    }
}

#[derive(Deserialize)]
struct Member {
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(rename = "clientURLs", default)]
    client_urls: Vec<String>,
}

/// Asks a member of Quorate, or else of etcd.
async fn query(url: &str, tls: Option<&Plane>, dialer: &Dialer) -> Option<Vec<Member>> {
    if let Ok(Ok(configuration)) = timeout(QUERY_TIMEOUT, peer::discover(tls, None, url)).await {
        // A learner rejects v2 requests.
        let members = configuration.members.into_iter().filter(|member| !member.learner);
        return Some(
            members.map(|member| Member { peer_urls: member.peer_urls, client_urls: member.client_urls }).collect(),
        );
    }
    serde_json::from_str(
        &timeout(QUERY_TIMEOUT, dialer.get(&RegistryEndpoint::from_url(url)?, "/members")).await.ok()?.ok()?,
    )
    .ok()
}

struct Proxy {
    endpoints: Endpoints,
    client: HttpClient,
    is_read_only: bool,
    response_timeout: Option<Duration>,
    metrics: ProxyMetrics,
    handled: IntCounterVec,
    dropped: IntCounterVec,
}

fn respond(status: StatusCode, body: Vec<u8>) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(bytes::Bytes::from(body))));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn fail(status: StatusCode, message: String) -> Response<Body> {
    respond(status, json::encode(&json::Message { message }))
}

fn remove_hop_headers(headers: &mut HeaderMap) {
    HOP_HEADERS.iter().for_each(|name| _ = headers.remove(*name));
}

impl Handler for Proxy {
    fn handle(self: Arc<Self>, remote: Arc<str>, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
        Box::pin(async move {
            let (mut parts, body) = request.into_parts();
            let body = match Limited::new(body, BODY_BYTES_MAX).collect().await {
                Ok(body) => body.to_bytes(),
                Err(error) => {
                    return fail(
                        StatusCode::BAD_REQUEST,
                        format!("cannot read a request of up to {BODY_BYTES_MAX} bytes: {error}"),
                    );
                }
            };
            match parts.uri.path() {
                "/metrics" => return self.metrics.page(),
                "/v2/config/local/proxy" if parts.method != Method::GET => {
                    return respond(StatusCode::METHOD_NOT_ALLOWED, Vec::new());
                }
                "/v2/config/local/proxy" => {
                    let endpoints: Vec<String> = self.endpoints.all().iter().map(RegistryEndpoint::url).collect();
                    return respond(StatusCode::OK, json::line(&serde_json::json!({ "endpoints": endpoints })));
                }
                _ if self.is_read_only && parts.method != Method::GET => {
                    return respond(StatusCode::NOT_IMPLEMENTED, Vec::new());
                }
                _ => {}
            }
            remove_hop_headers(&mut parts.headers);
            let host = remote.rsplit_once(':').map_or(&*remote, |(host, _)| host).trim_matches(['[', ']']);
            HeaderValue::from_str(host).into_iter().for_each(|host| _ = parts.headers.append(FORWARDED_FOR, host));
            // A client could create any number of labels otherwise.
            let method = quorate_v2::Method::parse(parts.method.as_str()).map_or("other", |_| parts.method.as_str());
            match self.forward(&parts, body).await {
                Ok(mut response) => {
                    self.handled.with_label_values(&[method, response.status().as_str()]).inc();
                    remove_hop_headers(response.headers_mut());
                    response.map(Body::new)
                }
                Err(response) => {
                    self.dropped.with_label_values(&[method]).inc();
                    response
                }
            }
        })
    }
}

impl Proxy {
    /// A write is repeated at another member only if it cannot have had an effect.
    async fn forward(&self, parts: &Parts, body: bytes::Bytes) -> Result<Response<Incoming>, Response<Body>> {
        let count = self.endpoints.all().len();
        if count == 0 {
            return Err(fail(StatusCode::SERVICE_UNAVAILABLE, "zero endpoints currently available".to_owned()));
        }
        let (is_read, body) = (matches!(parts.method, Method::GET | Method::HEAD), &body);
        let default = if parts.uri.path().starts_with("/v2/") { V2_RESPONSE_TIMEOUT } else { Duration::MAX };
        let limit = self.response_timeout.unwrap_or(default);
        let attempt = |endpoint: RegistryEndpoint| async move {
            let mut request = Request::new(Full::new(body.clone()));
            (*request.method_mut(), *request.headers_mut()) = (parts.method.clone(), parts.headers.clone());
            *request.uri_mut() = parts.uri.path_and_query().cloned().map(Into::into).unwrap_or_default();
            let lost = match timeout(limit, self.client.send(&endpoint, request)).await {
                Ok(Ok(response)) => return Ok(Ok(response)),
                Ok(Err(error @ http_client::Error::Connect(_))) => return Err(error.to_string()),
                Ok(Err(error)) => error.to_string(),
                Err(elapsed) => elapsed.to_string(),
            };
            self.endpoints.failed(&endpoint);
            if is_read {
                Err(lost)
            } else {
                Ok(Err(format!("the outcome of the request is unknown: {endpoint}: {lost}")))
            }
        };
        let forwarded = self.endpoints.first(attempt).await;
        let forwarded = forwarded.map_err(|error| format!("unable to get response from {count} endpoint(s): {error}"));
        forwarded.flatten().map_err(|message| fail(StatusCode::BAD_GATEWAY, message))
    }
}
