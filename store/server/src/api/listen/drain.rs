//! Drains client connections before this member stops. Each connection closes after its current requests (GOAWAY in
//! HTTP/2, `Connection: close` in HTTP/1), and its client reconnects, possibly to another member. Every request is
//! still served.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;

/// Lifetime of a connection that is opened during a drain: long enough for the requests of a client that has no other
/// endpoint, and short enough for a client that a Service has routed here again.
const LIFETIME: Duration = Duration::from_millis(500);

/// Whether clients are being drained, and how many client connections are open.
#[derive(Debug, Default)]
pub struct Drain {
    on: watch::Sender<bool>,
    connections: AtomicU64,
}

impl Drain {
    pub fn set(&self, on: bool) {
        if self.on.send_replace(on) != on {
            tracing::info!(on, connections = self.connections(), "client connection draining changed");
        }
    }

    pub fn is_on(&self) -> bool {
        *self.on.borrow()
    }

    /// Number of open connections.
    pub fn connections(&self) -> u64 {
        self.connections.load(Ordering::Relaxed)
    }

    /// Counts a connection for as long as the guard lives.
    pub(super) fn connected(&self) -> Connected<'_> {
        self.connections.fetch_add(1, Ordering::Relaxed);
        Connected(self)
    }

    /// Completes when a connection that is opened now must be closed.
    pub(super) async fn due(&self) {
        let mut on = self.on.subscribe();
        let is_late = *on.borrow();
        if on.wait_for(|on| *on).await.is_ok() && is_late {
            tokio::time::sleep(LIFETIME).await;
        }
    }
}

pub(super) struct Connected<'a>(&'a Drain);

impl Drop for Connected<'_> {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}
