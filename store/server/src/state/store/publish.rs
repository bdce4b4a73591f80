//! How the driver and the storage thread publish their results.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_core::integrity::Report;
use quorate_core::membership::Membership;

use super::{Status, Store};
use crate::config::Timers;
use crate::storage::rocksdb::Backend;

/// Updates the state that requests read.
#[derive(Clone, Copy)]
pub(crate) struct Publisher<'a> {
    pub(super) store: &'a Store,
}

impl Publisher<'_> {
    /// Updates part of the status: the driver reports the Raft state, and the storage thread the applied state.
    pub fn update_status(self, change: impl Fn(&mut Status)) {
        self.store.0.status.rcu(|before| {
            let mut status = Status::clone(before);
            change(&mut status);
            status
        });
    }

    /// Wakes the tasks that wait for a change of the published state.
    pub fn notify_changes(self) {
        self.store.0.notify_changes();
    }

    pub fn publish_integrity(self, report: Report) {
        if **self.store.0.integrity.load() != report {
            self.store.0.integrity.store(Arc::new(report));
        }
    }

    /// Publishes an applied configuration, and connects to its members.
    pub fn publish_membership(self, membership: Membership) {
        self.store.0.peers.update(&membership);
        let this = self.store.0.identity.member_id;
        self.store.0.has_other_voters.store(membership.voter_ids().any(|id| id != this), Ordering::Relaxed);
        self.store.0.membership.store(Arc::new(membership));
    }

    /// Publishes the database that an installed snapshot has created.
    pub fn publish_backend(self, backend: Arc<Backend>) {
        self.store.0.backend.store(backend);
    }

    pub fn publish_timers(self, timers: Timers) {
        self.store.0.timers.store(Arc::new(timers));
        self.store.0.lessor.set_election_timeout(timers.election);
    }

    pub fn publish_fenced(self, fenced: bool) {
        self.store.0.fenced.store(fenced, Ordering::Release);
    }

    /// Fails all current and future Raft waiters because this member is stopping. Their proposals may still take
    /// effect.
    pub fn stop_waiting(self) {
        self.store.0.proposals.close();
        self.store.0.read_waiters.close();
    }
}
