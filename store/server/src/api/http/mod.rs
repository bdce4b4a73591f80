//! The plain HTTP endpoints, compatible with etcd's: `/health`, `/livez`, `/readyz`, `/version`, `/metrics`,
//! `/debug/vars`.
//!
//! Only checks that test the quorum wait for it, so a member that is cut off from its cluster can still report its
//! state.

mod checks;
mod gzip;
mod health;
mod hosts;
mod member;
mod paths;
mod unread;
mod vars;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{ALLOW, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Uri};
use http_body_util::Full;
use quorate_api::Error;
use quorate_api::etcdserverpb::AlarmType;

use crate::telemetry::metrics::{self, Metrics};
use crate::version;

pub use hosts::reject_invalid_host;
pub use paths::{moved, unescape};
pub use unread::discard;

/// The member state that the endpoints query. Implemented by the running store and by a member that is still waiting
/// for its cluster.
pub trait Probe: Send + Sync + 'static {
    fn facts(&self) -> Facts;

    /// The release of etcd that the member reports.
    fn etcd_version(&self) -> String {
        version::ETCD.to_owned()
    }

    /// Reads the local store without contacting other members.
    ///
    /// # Errors
    /// The errors of a serializable Range.
    fn serializable_read(&self) -> Result<(), Error>;

    /// Performs a linearizable read, bounded by the store's request timeout.
    ///
    /// # Errors
    /// The errors of a linearizable Range.
    fn linearizable_read(&self) -> BoxFuture<'_, Result<(), Error>>;

    /// Number of entries that this member knows to be committed but has not applied; `None` if it has learned no commit
    /// index since it started. Queries the other members, for at most `timeout`.
    ///
    /// # Errors
    /// The member is excluded from the cluster.
    fn lag(&self, timeout: Duration) -> BoxFuture<'_, Result<Option<u64>, Error>>;

    /// The Raft status in etcd's format; null if Raft is not running.
    fn raft(&self) -> serde_json::Value;

    /// Sets the gauges that show the member's state.
    fn observe(&self, metrics: &Metrics);
}

/// The member state that the endpoints report.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Facts {
    pub has_leader: bool,
    pub is_learner: bool,
    /// Types of the alarms that are active anywhere in the cluster.
    pub alarms: Vec<AlarmType>,
    /// The cluster and storage version, if the member belongs to a running cluster.
    pub cluster_version: Option<String>,
    /// Set while this member is out of disk space, with the reason.
    pub disk_full: Option<String>,
    /// Whether the member has stopped following the cluster because of a full disk, while the other members continue.
    pub left_behind: bool,
    pub stalled: bool,
    /// Whether the cluster has CORRUPT alarms, but all are fences of standbys.
    pub is_only_fenced: bool,
}

/// Which endpoints a listener serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Surface {
    /// All endpoints: a client listener.
    Client,
    /// Only metrics and health: a metrics listener.
    Metrics,
}

/// The HTTP endpoints of one server.
pub struct Pages {
    probe: Arc<dyn Probe>,
    metrics: Arc<Metrics>,
}

/// An HTTP response with a fully buffered body.
pub type Page = Response<Full<Bytes>>;

const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const NOSNIFF: (HeaderName, HeaderValue) = (http::header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));

impl Pages {
    pub fn new(probe: Arc<dyn Probe>, metrics: Arc<Metrics>) -> Pages {
        Pages { probe, metrics }
    }

    /// Handles one request. No endpoint uses the request body.
    pub async fn serve(&self, method: &Method, uri: &Uri, headers: &HeaderMap, surface: Surface) -> Page {
        match (method, uri.path(), surface) {
            (&Method::OPTIONS, _, Surface::Client) => page(StatusCode::OK, ""),
            (_, "/metrics", _) => self.metrics_page(headers),
            (_, "/health", _) => get_only(method, health::serve(self, uri)).await,
            (_, "/version", Surface::Client) => get_only(method, async { self.version_page() }).await,
            (_, "/debug/vars", Surface::Client) => get_only(method, async { vars::serve(self) }).await,
            (_, path, _) => match checks::Endpoint::find(path) {
                Some(endpoint) => get_only(method, checks::serve(self, endpoint, uri)).await,
                None => error(StatusCode::NOT_FOUND, "404 page not found"),
            },
        }
    }

    fn metrics_page(&self, headers: &HeaderMap) -> Page {
        let scrapes = &self.metrics.scrapes;
        scrapes.in_flight.inc();
        self.probe.observe(&self.metrics);
        let mut page = gzip::offered(headers, page(StatusCode::OK, ""), self.metrics.render());
        page.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(metrics::CONTENT_TYPE));
        scrapes.in_flight.dec();
        scrapes.answered.inc();
        page
    }

    fn version_page(&self) -> Page {
        let known = self.probe.facts().cluster_version;
        let (cluster, storage) = known.as_deref().map_or(("not_decided", "unknown"), |version| (version, version));
        let text = format!(
            r#"{{"etcdserver":"{}","etcdcluster":"{cluster}","storage":"{storage}"}}"#,
            self.probe.etcd_version()
        );
        let mut page = page(StatusCode::OK, text);
        page.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        page
    }
}

async fn get_only(method: &Method, response: impl Future<Output = Page>) -> Page {
    if method == Method::GET {
        return response.await;
    }
    let mut page = error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    page.headers_mut().insert(ALLOW, HeaderValue::from_static("GET"));
    page
}

fn page(status: StatusCode, body: impl Into<Bytes>) -> Page {
    let mut page = Response::new(Full::new(body.into()));
    *page.status_mut() = status;
    page
}

/// A plain-text response.
fn text(status: StatusCode, body: impl Into<Bytes>) -> Page {
    let mut page = page(status, body);
    page.headers_mut().insert(CONTENT_TYPE, TEXT);
    page.headers_mut().insert(NOSNIFF.0, NOSNIFF.1);
    page
}

/// A plain-text response with the trailing newline that Go's `http.Error` adds.
pub fn error(status: StatusCode, body: &str) -> Page {
    text(status, format!("{body}\n"))
}

/// The values of a query parameter, in order. A name without `=` has an empty value.
fn query<'a>(uri: &'a Uri, name: &'a str) -> impl Iterator<Item = &'a str> {
    uri.query().unwrap_or_default().split('&').filter_map(move |pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        (key == name).then_some(value)
    })
}

#[cfg(test)]
pub(crate) mod tests;
