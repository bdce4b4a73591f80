//! Listening sockets: TCP or Unix domain.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use rustls::ServerConfig;
use tokio::net::TcpListener;

use super::Error;
use super::stream::Stream;
use crate::config::Url;
use crate::net::socket::{SocketFile, bind_port, in_order};
use crate::net::tls::Plane;

/// A bound client address.
pub struct Listener {
    url: Url,
    socket: Socket,
    /// Whether connections without TLS are served. If `tls` is also set, each client chooses.
    plain: bool,
    tls: Option<Arc<ServerConfig>>,
}

enum Socket {
    Tcp(TcpListener),
    Unix(SocketFile),
}

/// The TLS configuration for a URL; `None` if the URL does not use TLS.
fn tls_of(url: &Url, plane: Option<&Plane>) -> Result<Option<Arc<ServerConfig>>, Error> {
    match (url.is_tls(), plane) {
        (true, Some(plane)) => Ok(Some(plane.server.clone())),
        (true, None) => Err(Error::NoTls { url: url.clone() }),
        (false, _) => Ok(None),
    }
}

impl Listener {
    /// Binds each address once, even if it appears both with and without TLS.
    ///
    /// # Errors
    /// As `bind`.
    pub async fn bind_all(urls: &[Url], plane: Option<&Plane>, reuse_port: bool) -> Result<Vec<Listener>, Error> {
        let mut listeners: Vec<Listener> = Vec::new();
        for url in in_order(urls) {
            match listeners.iter_mut().find(|listener| listener.url.is_at(url)) {
                Some(listener) => {
                    listener.plain |= !url.is_tls();
                    listener.tls = listener.tls.take().or(tls_of(url, plane)?);
                }
                None => listeners.push(Listener::bind(url, plane, reuse_port).await?),
            }
        }
        Ok(listeners)
    }

    /// Binds the URL. TCP ports are bound by [`bind_port`].
    ///
    /// # Errors
    /// The system error with a remedy, or a TLS URL without a certificate.
    pub async fn bind(url: &Url, plane: Option<&Plane>, reuse_port: bool) -> Result<Listener, Error> {
        let tls = tls_of(url, plane)?;
        let socket = match url.socket_file() {
            Some(path) => SocketFile::bind(path).map(Socket::Unix),
            None => bind_port(url, reuse_port).await.map(Socket::Tcp),
        };
        let socket = socket.map_err(|source| {
            let remedy = match source.kind() {
                io::ErrorKind::AddrInUse => "; another process is using this address: stop it or choose another port",
                io::ErrorKind::AddrNotAvailable => "; no network interface of this machine has that address",
                io::ErrorKind::PermissionDenied => {
                    "; choose a port above 1023, or a directory that this user can write to"
                }
                _ => "",
            };
            Error::Bind { url: url.clone(), source, remedy }
        })?;
        Ok(Listener { url: url.clone(), socket, plain: !url.is_tls(), tls })
    }

    pub fn url(&self) -> &Url {
        &self.url
    }

    /// The bound address, with the port that the system chose for port 0; `None` for a socket file.
    pub fn address(&self) -> Option<SocketAddr> {
        match &self.socket {
            Socket::Tcp(listener) => listener.local_addr().ok(),
            Socket::Unix(_) => None,
        }
    }

    pub(super) fn serves_plain(&self) -> bool {
        self.plain
    }

    pub(super) fn tls(&self) -> Option<&Arc<ServerConfig>> {
        self.tls.as_ref()
    }

    pub(super) async fn accept(&self) -> io::Result<Stream> {
        match &self.socket {
            Socket::Tcp(listener) => {
                let (stream, _) = listener.accept().await?;
                // Responses are small and latency-sensitive.
                stream.set_nodelay(true)?;
                Ok(Stream::Tcp(stream))
            }
            Socket::Unix(file) => Ok(Stream::Unix(file.accept().await?)),
        }
    }
}
