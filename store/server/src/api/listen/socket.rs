//! Listening sockets: TCP or Unix domain.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;

use nix::sys::socket::{setsockopt, sockopt};
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpSocket, UnixListener, UnixStream};

use super::Error;
use super::stream::Stream;
use crate::config::Url;
use crate::net::tls::Plane;

/// Length of the kernel's accept queue, unless `net.core.somaxconn` is lower. Go uses that limit, which has the same
/// default. All clients may connect together, and a client that finds the queue full retries only after a second.
const BACKLOG: u32 = 4096;
/// TCP keepalive idle time and probe interval. Without keepalive, a client that vanished would hold its connection slot
/// and its watches indefinitely.
const PROBE_SECONDS: u32 = 30;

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

/// A listening Unix socket. Its file is removed on drop.
pub struct SocketFile {
    listener: UnixListener,
    path: PathBuf,
}

impl SocketFile {
    /// Binds a Unix socket. A stale file left by a dead process is removed; a socket that is in use is not.
    ///
    /// # Errors
    /// The socket is in use, or the system call fails.
    pub fn bind(path: PathBuf) -> io::Result<SocketFile> {
        if path.exists() {
            if std::os::unix::net::UnixStream::connect(&path).is_ok() {
                return Err(io::ErrorKind::AddrInUse.into());
            }
            std::fs::remove_file(&path)?;
        }
        let file = SocketFile { listener: UnixListener::bind(&path)?, path };
        if let Some(mode) = crate::sys::fd_limit::socket_mode() {
            std::fs::set_permissions(&file.path, PermissionsExt::from_mode(mode))?;
        }
        Ok(file)
    }

    /// # Errors
    /// The system call fails.
    pub async fn accept(&self) -> io::Result<UnixStream> {
        Ok(self.listener.accept().await?.0)
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // The file may have been removed manually.
        let _ = std::fs::remove_file(&self.path);
    }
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

/// Sorts the URLs so that all can be bound: `0.0.0.0` comes last, so that it does not take IPv6 addresses that other
/// URLs name.
pub fn in_order(urls: &[Url]) -> Vec<&Url> {
    let mut urls: Vec<&Url> = urls.iter().collect();
    urls.sort_by_key(|url| url.host_port().is_some_and(|(host, _)| host == "0.0.0.0"));
    urls
}

/// Binds the port of a TCP URL. `localhost` resolves to its first IPv4 address. As in etcd, `0.0.0.0` and `[::]` both
/// mean all addresses, including IPv6; otherwise a member would be unreachable in an IPv6-only Kubernetes cluster. If
/// the port of `0.0.0.0` is already in use on an IPv6 address, this falls back to IPv4 only, whereas etcd exits.
///
/// # Errors
/// Name resolution or a system call fails.
pub async fn bind_port(url: &Url, reuse_port: bool) -> io::Result<TcpListener> {
    let mut addresses: Vec<SocketAddr> = tokio::net::lookup_host(url.address()).await?.collect();
    addresses.sort_by_key(SocketAddr::is_ipv6);
    let address = *addresses.first().ok_or(io::ErrorKind::AddrNotAvailable)?;
    if address.ip() != Ipv4Addr::UNSPECIFIED {
        return listen(address, reuse_port);
    }
    match listen(SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), address.port()), reuse_port) {
        Ok(listener) => Ok(listener),
        Err(error) => {
            let listener = listen(address, reuse_port)?;
            // Any other error means that this machine has no IPv6.
            if error.kind() == io::ErrorKind::AddrInUse {
                tracing::warn!(%url, "listening on IPv4 only, because the port is already in use on an IPv6 address");
            }
            Ok(listener)
        }
    }
}

/// Converts an IPv4-mapped address, such as the `::ffff:10.0.0.1` that a dual-stack listener reports, to plain IPv4.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

fn listen(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        // Accept IPv4 too, regardless of the system default.
        setsockopt(&socket, sockopt::Ipv6V6Only, &false)?;
    }
    socket.set_reuseaddr(true)?;
    if reuse_port {
        socket.set_reuseport(true)?;
    }
    // Accepted connections inherit these options from the listening socket.
    socket.set_keepalive(true)?;
    setsockopt(&socket, sockopt::TcpKeepIdle, &PROBE_SECONDS)?;
    setsockopt(&socket, sockopt::TcpKeepInterval, &PROBE_SECONDS)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}
