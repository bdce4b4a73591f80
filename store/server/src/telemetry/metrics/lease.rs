//! Lease metrics: the changes applied on this member, and its renewals and expirations as leader.

use prometheus::{Histogram, IntCounter};
use quorate_core::apply::LeaseChange;

use super::registry::Registry;
use super::{counter, histogram};

pub struct Lease {
    granted: IntCounter,
    revoked: IntCounter,
    /// Updated by the keep-alive handler, on the leader.
    pub renewed: IntCounter,
    /// Updated when leases expire, on the leader.
    pub expired: IntCounter,
    ttl_seconds: Histogram,
}

impl Lease {
    pub(super) fn new(r: &Registry) -> Lease {
        Lease {
            granted: counter(r, "etcd_debugging_lease_granted_total", "Leases granted."),
            revoked: counter(r, "etcd_debugging_lease_revoked_total", "Leases revoked, including expired leases."),
            renewed: counter(r, "etcd_debugging_lease_renewed_total", "Leases renewed by this member as leader."),
            expired: counter(r, "etcd_debugging_server_lease_expired_total", "Leases expired while leader."),
            ttl_seconds: histogram(
                r,
                "etcd_debugging_lease_ttl_total",
                "Granted lease TTLs in seconds.",
                (1.0, 2.0, 24),
            ),
        }
    }

    /// Counts applied lease changes.
    pub fn applied(&self, changes: &[LeaseChange]) {
        for change in changes {
            match change {
                LeaseChange::Granted { ttl_seconds, .. } => {
                    self.granted.inc();
                    self.ttl_seconds.observe(*ttl_seconds as f64);
                }
                LeaseChange::Revoked { .. } => self.revoked.inc(),
            }
        }
    }
}
