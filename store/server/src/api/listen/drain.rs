//! Drains client connections before this member stops, or while it is stalled. Each connection closes after its current requests (GOAWAY in
//! HTTP/2, `Connection: close` in HTTP/1), and its client reconnects, possibly to another member. Draining itself
//! rejects no request.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;

/// Lifetime of a connection that is opened during a drain: long enough for the requests of a client that has no other
/// endpoint, and short enough for a client that a Service has routed here again.
const LIFETIME: Duration = Duration::from_millis(500);

#[derive(Debug, Default, Clone, Copy)]
struct Reasons {
    is_requested: bool,
    is_stalled: bool,
}

impl Reasons {
    fn any(&self) -> bool {
        self.is_requested || self.is_stalled
    }
}

/// Whether clients are being drained, and how many client connections are open.
#[derive(Debug, Default)]
pub struct Drain {
    reasons: watch::Sender<Reasons>,
    connections: AtomicU64,
}

impl Drain {
    pub fn set(&self, on: bool) {
        if self.reasons.send_if_modified(|reasons| std::mem::replace(&mut reasons.is_requested, on) != on) {
            tracing::info!(on, connections = self.connections(), "client connection draining changed");
        }
    }

    /// A client behind a load balancer has one connection, and would otherwise retry on this member.
    pub(crate) fn set_stalled(&self, is_stalled: bool) {
        self.reasons.send_modify(|reasons| reasons.is_stalled = is_stalled);
    }

    /// Whether draining was requested.
    pub fn is_on(&self) -> bool {
        self.reasons.borrow().is_requested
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
        let mut reasons = self.reasons.subscribe();
        let is_late = reasons.borrow().any();
        if reasons.wait_for(Reasons::any).await.is_ok() && is_late {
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
