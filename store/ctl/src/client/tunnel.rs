//! A process-wide way to reach hosts that have no route from this machine, like a proxy setting. The kubectl plugin installs one.

use std::io;
use std::sync::OnceLock;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection over TCP, a Unix socket or a tunnel, with or without TLS.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}
pub type Stream = Box<dyn Duplex>;

/// Opens connections in place of TCP. TLS still verifies the endpoint's host name.
pub(crate) trait Tunnel: Send + Sync {
    /// Connects to `host:port`; `None` if the host is not behind this tunnel.
    fn open(&self, authority: &str) -> Option<BoxFuture<'static, io::Result<Stream>>>;
}

static TUNNEL: OnceLock<Box<dyn Tunnel>> = OnceLock::new();

/// Only the first call has an effect.
pub(crate) fn install(tunnel: impl Tunnel + 'static) {
    TUNNEL.get_or_init(|| Box::new(tunnel));
}

pub(super) fn open(authority: &str) -> Option<BoxFuture<'static, io::Result<Stream>>> {
    TUNNEL.get()?.open(authority)
}
