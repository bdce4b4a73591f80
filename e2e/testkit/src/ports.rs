//! Ports for servers that start listening later, some only after they have joined a cluster.

use std::net::TcpListener;
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{Mutex, PoisonError};

use quorate_harness::ReservedPort;

/// Below the ephemeral range (from 32768), so that no outgoing connection takes a port before its server listens.
const FIRST: u16 = 12_000;
const BLOCKS: u16 = 400;
/// A process reserves this many ports at a time. Each block costs it a file descriptor.
const BLOCK_PORTS: u16 = 50;

/// A port without a listener that neither this process nor another running test has given away.
pub fn free_port() -> u16 {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock().unwrap_or_else(PoisonError::into_inner);
    // `reserve_block` panics when no block is left.
    loop {
        match unused.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()) {
            Some(port) => return port,
            None => *unused = reserve_block(),
        }
    }
}

/// Reserves ports until this process exits. The lock is an abstract Unix socket, which has the same scope as a port.
fn reserve_block() -> Range<u16> {
    // Processes start at different blocks, so that the ports of a test that has just exited are not reused immediately.
    let offset = (std::process::id() % u32::from(BLOCKS)) as u16;
    let reserve = |block: u16| {
        let first = FIRST + (offset + block) % BLOCKS * BLOCK_PORTS;
        let name = SocketAddr::from_abstract_name(format!("quorate-test-ports-{first}")).ok()?;
        std::mem::forget(UnixDatagram::bind_addr(&name).ok()?);
        Some(first..first + BLOCK_PORTS)
    };
    (0..BLOCKS).find_map(reserve).expect("the running tests use fewer than 20000 ports")
}

/// `127.0.0.1:PORT` with a [`free_port`]. With port 0, the OS could give the same port to several servers that listen later.
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// A reserved port that only servers started with `--socket-reuse-port` can bind.
pub struct Port(ReservedPort);

impl Port {
    pub fn reserve() -> Port {
        Port(ReservedPort::new().expect("an ephemeral port is free"))
    }

    pub fn address(&self) -> String {
        self.0.address.to_string()
    }
}
