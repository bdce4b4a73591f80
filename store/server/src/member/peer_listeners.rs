//! Binds the URLs of `--listen-peer-urls`. Each listener comes with whether its URL needs TLS.

use tokio::task::JoinSet;

use super::Error;
use crate::config::Config;
use crate::net::socket::{self, SocketFile};
use crate::net::tls::Plane;
use crate::peer::bootstrapping::Origin;
use crate::peer::{PeerListener, bootstrapping};

/// Binds the peer listeners. Each is returned with whether it uses TLS.
pub(super) async fn listen(config: &Config) -> Result<Vec<(PeerListener, bool)>, Error> {
    let listeners = bind(config).await?;
    for url in socket::in_order(&config.listen_peer_urls) {
        tracing::info!(%url, "listening for peers");
    }
    Ok(listeners)
}

/// Reports to all callers that the data directory is empty, until the tasks are shut down. `observe` sees each caller.
pub(super) async fn report_empty(
    config: &Config,
    tls: Option<&Plane>,
    observe: impl Fn(Origin) + Clone + Send + Sync + 'static,
) -> JoinSet<()> {
    reject_all(config, tls, bootstrapping::REASON, observe).await
}

/// Rejects all callers with `reason`, until the tasks are shut down.
pub(super) async fn reject_all(
    config: &Config,
    tls: Option<&Plane>,
    reason: &str,
    observe: impl Fn(Origin) + Clone + Send + Sync + 'static,
) -> JoinSet<()> {
    let serve = |(listener, is_tls): (PeerListener, bool)| {
        bootstrapping::serve(listener, tls.filter(|_| is_tls).cloned(), reason.to_owned(), observe.clone())
    };
    // An error occurs again when the member binds the same addresses, and is reported then.
    bind(config).await.unwrap_or_default().into_iter().map(serve).collect()
}

async fn bind(config: &Config) -> Result<Vec<(PeerListener, bool)>, Error> {
    let mut listeners = Vec::new();
    for url in socket::in_order(&config.listen_peer_urls) {
        let failed = |source| Error::PeerListen { url: url.to_string(), source };
        let listener = match url.socket_file() {
            Some(path) => PeerListener::File(SocketFile::bind(path).map_err(failed)?),
            None => PeerListener::Port(socket::bind_port(url, false).await.map_err(failed)?),
        };
        listeners.push((listener, url.is_tls()));
    }
    Ok(listeners)
}
