//! `--status-address`: reports the lag of continuous backup over HTTP. `/status` serves it as JSON, `/metrics` serves
//! it for Prometheus, and `/readyz` reports whether it is small enough.

use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use quorate_api::admin::StateBegin;
use quorate_backup::Destination;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::lag::Lag;
use crate::command::backup::create::Predecessor;
use crate::command::backup::inventory::Inventory;

/// Number of clients that are served concurrently; others wait.
const CLIENTS_MAX: usize = 16;
/// Timeout for a client's request and its response.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a connection could not be accepted.
const PAUSE: Duration = Duration::from_secs(1);
/// Time between two listings of the backups. Buckets charge for each.
const INVENTORY_INTERVAL: Duration = Duration::from_secs(60);

/// The lag, written by `follow` and read by the status endpoint.
#[derive(Debug, Clone, Default)]
pub struct SharedLag(Arc<Mutex<Lag>>);

impl SharedLag {
    pub fn lag(&self) -> MutexGuard<'_, Lag> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Listens on an address. As for the server, `0.0.0.0` means all addresses of this machine, including IPv6.
pub async fn listen(address: &str) -> io::Result<TcpListener> {
    if let Some(port) = address.strip_prefix("0.0.0.0:")
        && let Ok(listener) = TcpListener::bind(format!("[::]:{port}")).await
    {
        return Ok(listener);
    }
    TcpListener::bind(address).await
}

/// Keeps the inventory in the status current until the process exits. `cluster` identifies the followed cluster, once it has responded.
pub(super) async fn list_backups(
    destination: Arc<Destination>,
    shared: SharedLag,
    mut cluster: watch::Receiver<Option<StateBegin>>,
    before: Predecessor,
) {
    let mut owned_at = None;
    loop {
        let begin = cluster.borrow().clone();
        let mut inventory = Inventory::list(&destination).await;
        if let Some((inventory, begin)) = inventory.as_mut().zip(begin.as_ref()) {
            inventory.check_owner(&destination, begin, before.of(begin.cluster_id), &mut owned_at).await;
        }
        shared.lag().inventory = inventory;
        tokio::select! {
            () = sleep(INVENTORY_INTERVAL) => {}
            Ok(()) = cluster.changed(), if begin.is_none() => {}
        }
    }
}

/// Serves requests indefinitely.
pub async fn serve(listener: TcpListener, shared: SharedLag) {
    let mut clients = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(clients.spawn(timeout(CLIENT_TIMEOUT, serve_client(stream, shared.clone())))),
            Err(_) => sleep(PAUSE).await,
        }
        while clients.try_join_next().is_some() {}
        if clients.len() >= CLIENTS_MAX {
            clients.join_next().await;
        }
    }
}

async fn serve_client(stream: TcpStream, shared: SharedLag) {
    let service = service_fn(move |request: Request<Incoming>| {
        let response = respond(&shared.lag(), request.uri().path());
        async move { Ok::<_, Infallible>(response) }
    });
    let connection = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
    // A client that disconnects needs no response.
    let _ = connection.await;
}

fn respond(lag: &Lag, path: &str) -> Response<Full<Bytes>> {
    let now = Timestamp::now();
    let status = match path {
        "/status" | "/metrics" => StatusCode::OK,
        "/readyz" if lag.is_small(now) => StatusCode::OK,
        "/readyz" => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::NOT_FOUND,
    };
    let (kind, text) = match path {
        "/metrics" => ("text/plain; version=0.0.4", lag.metrics(now)),
        _ => ("application/json", lag.json(now)),
    };
    let mut response = Response::new(Full::new(Bytes::from(text)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    *response.status_mut() = status;
    response
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    #[tokio::test]
    async fn the_status_is_also_served_over_ipv6() {
        let listener = listen("0.0.0.0:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap();
        // Skip if this machine has no IPv6.
        if std::net::TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok() {
            TcpStream::connect((Ipv6Addr::LOCALHOST, port)).await.unwrap();
        }
        assert!(listen("127.0.0.1:0").await.unwrap().local_addr().unwrap().is_ipv4());
    }
}
