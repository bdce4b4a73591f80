//! Binds the URLs of `--listen-peer-urls`. Each listener comes with whether its URL needs TLS.

use super::Error;
use crate::config::Config;
use crate::net::socket::{self, SocketFile};
use crate::peer::PeerListener;

/// Binds the peer listeners. Each is returned with whether it uses TLS.
pub(super) async fn listen(config: &Config) -> Result<Vec<(PeerListener, bool)>, Error> {
    let listeners = bind(config).await?;
    for url in socket::in_order(&config.listen_peer_urls) {
        tracing::info!(%url, "listening for peers");
    }
    Ok(listeners)
}

pub(super) async fn bind(config: &Config) -> Result<Vec<(PeerListener, bool)>, Error> {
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
