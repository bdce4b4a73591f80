//! TLS connections to servers with self-signed certificates, as both create with `--auto-tls`.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use quorate_tls::AnyServer;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// A client configuration that accepts any server.
pub(crate) fn config() -> io::Result<ClientConfig> {
    let provider = Arc::new(quorate_tls::provider());
    let any_server = AnyServer::new(provider.signature_verification_algorithms);
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(any_server))
        .with_no_client_auth())
}

/// Performs the TLS handshake for HTTP/2 over a connection to this address.
pub async fn secure(socket: TcpStream, address: IpAddr) -> io::Result<TlsStream<TcpStream>> {
    let mut config = config()?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    TlsConnector::from(Arc::new(config)).connect(ServerName::from(address), socket).await
}
