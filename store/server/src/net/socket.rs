//! Binds TCP ports and Unix sockets, with etcd's socket options.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpListener, TcpSocket, UnixListener, UnixStream};

use crate::config::Url;

/// Length of the kernel's accept queue, unless `net.core.somaxconn` is lower. Go uses that limit, which has the same
/// default. All clients may connect together, and a client that finds the queue full retries only after a second.
const BACKLOG: u32 = 4096;

/// TCP keepalive idle time and probe interval. Without keepalive, a client that vanished would hold its connection slot
/// and its watches indefinitely.
const PROBE_SECONDS: u32 = 30;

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
