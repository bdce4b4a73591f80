//! Ports for servers that start listening later, some only after they have joined a cluster.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU16, Ordering};

use tokio::net::TcpSocket;

/// Below the ephemeral range (from 32768), so that no outgoing connection takes a port before its server listens.
const FIRST: u16 = 12_000;
const COUNT: u16 = 20_000;

/// A port that nobody listens on and that this process has not given away.
pub fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    // Concurrent test binaries start at different offsets.
    let offset = std::process::id().wrapping_mul(313);
    (0..COUNT)
        .map(|_| {
            let next = offset.wrapping_add(u32::from(NEXT.fetch_add(1, Ordering::Relaxed)));
            FIRST + u16::try_from(next % u32::from(COUNT)).expect("the remainder is below COUNT")
        })
        .find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok())
        .expect("one of 20000 ports is free")
}

/// `127.0.0.1:PORT` with a [`free_port`]. With port 0, the OS could give the same port to several servers that listen later.
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// A reserved port that only servers started with `--socket-reuse-port` can bind.
pub struct Port {
    number: u16,
    _reserved: TcpSocket,
}

impl Port {
    pub fn reserve() -> Port {
        let socket = TcpSocket::new_v4().expect("a socket is available");
        socket.set_reuseport(true).expect("Linux has SO_REUSEPORT");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("an ephemeral port is free");
        Port { number: socket.local_addr().expect("the socket is bound").port(), _reserved: socket }
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.number)
    }
}
