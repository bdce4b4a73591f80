//! Loopback ports for servers that listen later.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use tokio::net::TcpSocket;

/// A reserved port of 127.0.0.1 that only servers started with `--socket-reuse-port` can bind.
pub struct ReservedPort {
    pub address: SocketAddr,
    _socket: TcpSocket,
}

impl ReservedPort {
    /// # Errors
    /// No port or file descriptor is free.
    pub fn new() -> io::Result<ReservedPort> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseport(true)?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        Ok(ReservedPort { address: socket.local_addr()?, _socket: socket })
    }
}

/// Different free ports of `host`. They are not reserved, so no other process may use this loopback address.
///
/// # Errors
/// No port or file descriptor is free.
pub fn free_addresses(host: Ipv4Addr, count: usize) -> io::Result<Vec<SocketAddr>> {
    let listeners: Vec<TcpListener> = (0..count).map(|_| TcpListener::bind((host, 0))).collect::<io::Result<_>>()?;
    listeners.iter().map(TcpListener::local_addr).collect()
}
