//! This replica's permission to write. It expires by the clock, however busy the process is.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

/// Time since boot. It keeps advancing while the process is stopped or the machine is suspended.
pub fn now() -> Duration {
    clock_gettime(ClockId::CLOCK_BOOTTIME).map(Duration::from).expect("Linux has had this clock since 2.6.39")
}

/// The local lease deadline. Shared by all writers, and checked immediately before every write.
#[derive(Clone, Debug)]
pub struct OwnLease(Arc<Mutex<Duration>>);

impl OwnLease {
    /// A lease that is not held.
    pub fn ended() -> Self {
        Self(Arc::new(Mutex::new(Duration::ZERO)))
    }

    /// A lease that never expires, for a process without other replicas.
    pub fn unlimited() -> Self {
        Self(Arc::new(Mutex::new(Duration::MAX)))
    }

    /// Whether this process may act right now.
    pub fn holds(&self) -> bool {
        now() < *self.until()
    }

    /// Extends the deadline to `until`. Never shortens it.
    pub(super) fn extend(&self, until: Duration) {
        let mut current = self.until();
        *current = until.max(*current);
    }

    /// Ends the lease immediately.
    pub(super) fn end(&self) {
        *self.until() = Duration::ZERO;
    }

    fn until(&self) -> std::sync::MutexGuard<'_, Duration> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_lease_ends_at_its_deadline_or_when_ended_explicitly() {
        let own_lease = OwnLease::ended();
        assert!(!own_lease.holds());
        own_lease.extend(now() + Duration::from_secs(60));
        assert!(own_lease.clone().holds());
        own_lease.extend(now());
        assert!(own_lease.holds(), "a late answer does not shorten it");
        own_lease.end();
        assert!(!own_lease.holds());
        own_lease.extend(now());
        assert!(!own_lease.holds());
        assert!(OwnLease::unlimited().holds());
    }
}
