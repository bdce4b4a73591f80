//! Bound sockets: TCP, or a socket file.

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
use crate::tls::Plane;

/// Connections that the kernel holds until they are accepted, unless `net.core.somaxconn` allows fewer. Go takes what that allows, which is as many
/// by default: all clients may come at once, and who finds no place tries again only after a second.
const BACKLOG: u32 = 4096;
/// When a client has said nothing for so long, its system is asked whether the connection still exists, and then again at this interval. A client that
/// vanished would otherwise keep its place, and its watches, for ever.
const PROBE_SECONDS: u32 = 30;

/// An address that is listened on.
pub struct Listener {
    url: Url,
    socket: Socket,
    /// Whether connections without TLS are served. With `tls` there may be both: each client begins as it likes.
    plain: bool,
    tls: Option<Arc<ServerConfig>>,
}

enum Socket {
    Tcp(TcpListener),
    Unix(SocketFile),
}

/// A listening socket file; removed with the listener.
pub struct SocketFile {
    listener: UnixListener,
    path: PathBuf,
}

impl SocketFile {
    /// Listens on a file. One that a dead process left behind is removed, one that is listened on is not.
    ///
    /// # Errors
    /// What the system says.
    pub fn bind(path: PathBuf) -> io::Result<SocketFile> {
        if path.exists() {
            if std::os::unix::net::UnixStream::connect(&path).is_ok() {
                return Err(io::ErrorKind::AddrInUse.into());
            }
            std::fs::remove_file(&path)?;
        }
        let file = SocketFile { listener: UnixListener::bind(&path)?, path };
        if let Some(mode) = crate::descriptors::socket_mode() {
            std::fs::set_permissions(&file.path, PermissionsExt::from_mode(mode))?;
        }
        Ok(file)
    }

    /// # Errors
    /// What the system says.
    pub async fn accept(&self) -> io::Result<UnixStream> {
        Ok(self.listener.accept().await?.0)
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // One that is gone already was removed by a person.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// What a URL with TLS is served with.
fn tls_of(url: &Url, plane: Option<&Plane>) -> Result<Option<Arc<ServerConfig>>, Error> {
    match (url.is_tls(), plane) {
        (true, Some(plane)) => Ok(Some(plane.server.clone())),
        (true, None) => Err(Error::NoTls { url: url.clone() }),
        (false, _) => Ok(None),
    }
}

impl Listener {
    /// Binds each address once, also where one URL has it with TLS and one without.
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

    /// Binds the URL; a port as [`bind_port`].
    ///
    /// # Errors
    /// What the system says, with a remedy, or that a TLS URL has no certificate.
    pub async fn bind(url: &Url, plane: Option<&Plane>, reuse_port: bool) -> Result<Listener, Error> {
        let tls = tls_of(url, plane)?;
        let socket = match url.socket_file() {
            Some(path) => SocketFile::bind(path).map(Socket::Unix),
            None => bind_port(url, reuse_port).await.map(Socket::Tcp),
        };
        let socket = socket.map_err(|source| {
            let remedy = match source.kind() {
                io::ErrorKind::AddrInUse => "; another process has it: stop that one or choose another port",
                io::ErrorKind::AddrNotAvailable => "; no interface of this machine has that address",
                io::ErrorKind::PermissionDenied => "; choose a port above 1023, or a folder that this user may write",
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
                // Answers are small and wanted at once.
                stream.set_nodelay(true)?;
                Ok(Stream::Tcp(stream))
            }
            Socket::Unix(file) => Ok(Stream::Unix(file.accept().await?)),
        }
    }
}

/// The URLs in an order in which all can be bound: `0.0.0.0` comes last, and leaves the addresses of IPv6 that others of them name to these.
pub fn in_order(urls: &[Url]) -> Vec<&Url> {
    let mut urls: Vec<&Url> = urls.iter().collect();
    urls.sort_by_key(|url| url.host_port().is_some_and(|(host, _)| host == "0.0.0.0"));
    urls
}

/// Binds the port of a URL that is no socket file. `localhost` is its first IPv4 address. `0.0.0.0` and `[::]` are both all addresses of this
/// machine, those of IPv6 among them: etcd does the same, and in a Kubernetes of IPv6 alone nobody would reach a member otherwise. Where somebody
/// else has the port of `0.0.0.0` on an address of IPv6, those of IPv4 are left, as they were before; etcd ends.
///
/// # Errors
/// What the system says.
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
            // Else this machine has no IPv6.
            if error.kind() == io::ErrorKind::AddrInUse {
                tracing::warn!(%url, "listening on IPv4 alone, because an address of IPv6 has this port already");
            }
            Ok(listener)
        }
    }
}

/// An address as people know it: one of IPv4 comes as `::ffff:10.0.0.1` to who listens on all.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

fn listen(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        // Whatever is the machine's default.
        setsockopt(&socket, sockopt::Ipv6V6Only, &false)?;
    }
    socket.set_reuseaddr(true)?;
    if reuse_port {
        socket.set_reuseport(true)?;
    }
    // Connections take these from the socket that accepts them.
    socket.set_keepalive(true)?;
    setsockopt(&socket, sockopt::TcpKeepIdle, &PROBE_SECONDS)?;
    setsockopt(&socket, sockopt::TcpKeepInterval, &PROBE_SECONDS)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}
