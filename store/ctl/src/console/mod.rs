//! The web console's server: it serves the embedded frontend on loopback, and a JSON API that calls the cluster with the caller's
//! credentials. The frontend's source is in `store/ctl/console`.
//!
//! Keys travel as escaped text (`value::escape`), so the frontend never handles bytes.

mod access;
mod cluster;
mod edit;
mod guard;
mod health;
mod keys;
mod search;
mod transfer;
mod undo;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::DefaultBodyLimit;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router, middleware};
use futures::future::BoxFuture;
use quorate_api::Error as Api;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tonic::Code;

use crate::client::Options;
use crate::client::failover::{Failover, is_retriable};
use crate::client::members::Members;
use crate::{Error, history};

/// The same port for everyone makes a link work in a colleague's console.
pub(crate) const DEFAULT_PORT: u16 = 2390;

const ASSETS: [(&str, &str, &[u8]); 5] = [
    ("/", "text/html; charset=utf-8", include_bytes!("../../console/dist/index.html")),
    ("/console.js", "text/javascript; charset=utf-8", include_bytes!("../../console/dist/console.js")),
    ("/console.css", "text/css; charset=utf-8", include_bytes!("../../console/dist/console.css")),
    ("/icon.svg", "image/svg+xml", include_bytes!("../../console/dist/icon.svg")),
    ("/licences.txt", "text/plain; charset=utf-8", include_bytes!("../../console/dist/licences.txt")),
];

/// A backup, from a destination or from Kubernetes.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct BackupRow {
    pub name: String,
    pub time: Option<String>,
    pub revision: Option<i64>,
    pub bytes: Option<u64>,
    pub state: String,
}

/// Lists the backups, or says why it cannot.
pub(crate) type Backups = Box<dyn Fn() -> BoxFuture<'static, Result<Vec<BackupRow>, String>> + Send + Sync>;

pub(crate) struct Settings {
    /// What the console calls the cluster.
    pub title: String,
    pub client: Options,
    pub timeout: Duration,
    /// `None`: the default port, or any other if that is taken.
    pub port: Option<u16>,
    pub allows_writes: bool,
    pub backups: Option<Backups>,
}

/// The state of a running console.
struct Console {
    settings: Settings,
    cluster: Failover,
    members: Members,
    /// The last member list, for when no member accepts a login.
    known_members: Mutex<Vec<quorate_api::etcdserverpb::Member>>,
    /// Whether any member had a leader at the last check.
    has_quorum: AtomicBool,
    plans: undo::Plans,
    sizes: cluster::CachedSizes,
}

type State = axum::extract::State<Arc<Console>>;
type Reply = Result<Json<Value>, Failure>;

/// An error of the API.
struct Failure(StatusCode, String);

impl<E: Into<Error>> From<E> for Failure {
    fn from(error: E) -> Failure {
        let error = error.into();
        let status = match &error {
            Error::Rpc(status)
                if status.code() == Code::PermissionDenied || status.message() == Api::UserEmpty.message() =>
            {
                StatusCode::FORBIDDEN
            }
            Error::Rpc(status) if matches!(status.code(), Code::OutOfRange | Code::InvalidArgument) => {
                StatusCode::BAD_REQUEST
            }
            Error::Arguments(_) | Error::History(_) | Error::Transfer(_) => StatusCode::BAD_REQUEST,
            _ => StatusCode::BAD_GATEWAY,
        };
        match error {
            Error::DeadlineExceeded => Failure(
                status,
                "The cluster did not respond in time. Logins, writes and the history need a quorum. A write that was sent may still take effect.".to_owned(),
            ),
            error if status == StatusCode::FORBIDDEN => {
                Failure(status, format!("{error}. Your roles do not allow this."))
            }
            Error::Rpc(denial) if denial.message() == Api::InvalidAuthMgmt.message() => {
                Failure(status, "The user root and its role must stay while authentication is enabled.".to_owned())
            }
            error => Failure(status, error.to_string()),
        }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        (self.0, Json(json!({ "error": self.1 }))).into_response()
    }
}

async fn listen(port: Option<u16>) -> Result<TcpListener, history::Error> {
    let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let wanted = address(port.unwrap_or(DEFAULT_PORT));
    let bound = match TcpListener::bind(wanted).await {
        Err(_) if port.is_none() => TcpListener::bind(address(0)).await,
        bound => bound,
    };
    bound.map_err(|source| history::Error::Listen { address: wanted.to_string(), source })
}

/// Prints the console's URL, and serves it until the process exits.
pub(crate) async fn serve(settings: Settings) -> Result<(), Error> {
    let (cluster, allows_writes) = (Failover::new(settings.client.clone(), settings.timeout), settings.allows_writes);
    let console = Arc::new(Console {
        // A call that has timed out at a hanging member is repeated at the next.
        cluster: cluster.retrying_for(settings.timeout + settings.timeout / 2),
        settings,
        members: Members::default(),
        known_members: Mutex::default(),
        has_quorum: AtomicBool::new(true),
        plans: Default::default(),
        sizes: Default::default(),
    });
    // Wrong endpoints or credentials are reported here, where they can be corrected.
    if let Err(error) = history::member_status(&cluster).await {
        if !is_retriable(&error) || !console.lacks_leader().await {
            return Err(error);
        }
        eprintln!("Warning: a password login needs a quorum. Until there is one, the console shows only the members");
    }
    tokio::spawn(health::keep_alive(console.clone()));
    let (listener, token) = (listen(console.settings.port).await?, guard::Token::random());
    let mode =
        if allows_writes { "Writes are allowed" } else { "It is read-only; --allow-writes allows edits and undo" };
    eprintln!("Open this URL, and keep its token to yourself. {mode}. Ctrl-C stops the console.");
    crate::command::write(format!("http://{}/#token={token}\n", listener.local_addr()?).as_bytes())?;
    let writes = Router::new()
        .route("/undo/apply", post(undo::apply))
        .route("/edit/apply", post(edit::apply))
        .route("/lease/revoke", post(cluster::revoke_lease))
        .route("/access/change", post(access::change))
        .route_layer(middleware::from_fn_with_state(allows_writes, guard::require_writable));
    let api = Router::new()
        .route("/session", get(cluster::session))
        .route("/cluster", get(health::overview))
        .route("/findings", get(health::findings))
        .route("/sample", get(health::sample))
        .route("/backups", get(cluster::backups))
        .route("/top", get(cluster::top))
        .route("/leases", get(cluster::leases))
        .route("/lease", get(cluster::lease))
        .route("/access", get(access::access))
        .route("/readable", get(access::readable))
        .route("/search", get(search::search))
        .route("/commit", get(keys::commit))
        .route("/export", get(transfer::export))
        .route("/import/plan", post(transfer::plan_import))
        .route("/delete/plan", post(transfer::plan_deletion))
        .route("/edit/preview", post(edit::preview))
        .route("/tree", get(keys::tree))
        .route("/key", get(keys::key))
        .route("/log", get(keys::log))
        .route("/change", get(keys::change))
        .route("/diff", get(keys::diff))
        .route("/undo/plan", post(undo::plan))
        .route("/undo/step", get(undo::step))
        .merge(writes)
        .layer(DefaultBodyLimit::max(2 * transfer::BYTES_MAX))
        .layer(middleware::from_fn_with_state(token, guard::require_token));
    let pages = ASSETS.into_iter().fold(Router::new(), |pages, (path, media_type, content)| {
        pages.route(path, get(move || std::future::ready(([(CONTENT_TYPE, media_type)], content))))
    });

    let router = pages.nest("/api", api).layer(middleware::from_fn(guard::require_same_origin)).with_state(console);
    Ok(axum::serve(listener, router).await?)
}
