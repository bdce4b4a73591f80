//! The handle's methods for the driver and the storage thread, which take requests from it and publish their results.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_core::integrity::Report;
use quorate_core::membership::Membership;
use tokio::sync::broadcast;

use super::{Status, Store};
use crate::config::Timers;
use crate::peer::inbox::Inbox;
use crate::state::waiters::{Proposals, ReadWaiters};
use crate::storage::rocksdb::{Backend, Snapshot};

impl Store {
    pub(crate) fn inbox(&self) -> &Inbox {
        &self.0.inbox
    }

    pub(crate) fn proposals(&self) -> &Proposals {
        &self.0.proposals
    }

    pub(crate) fn read_waiters(&self) -> &ReadWaiters {
        &self.0.read_waiters
    }

    /// Passes a view from just after each compaction to the streams of the change log.
    pub(crate) fn compacted_views(&self) -> &broadcast::Sender<Arc<Snapshot>> {
        &self.0.compacted_views
    }

    /// Whether the member has started to serve clients.
    pub(crate) fn is_open(&self) -> bool {
        self.0.open.load(Ordering::Acquire)
    }

    /// The hashes of the applied state.
    pub(crate) fn integrity_report(&self) -> Report {
        Report::clone(&self.0.integrity.load())
    }

    /// Updates part of the status: the driver reports the Raft state, and the storage thread the applied state.
    pub(crate) fn update_status(&self, change: impl Fn(&mut Status)) {
        self.0.status.rcu(|before| {
            let mut status = Status::clone(before);
            change(&mut status);
            status
        });
    }

    /// Wakes the tasks that wait for a change of the published state.
    pub(crate) fn notify_changes(&self) {
        self.0.tell_changes();
    }

    pub(crate) fn publish_integrity(&self, report: Report) {
        if **self.0.integrity.load() != report {
            self.0.integrity.store(Arc::new(report));
        }
    }

    /// Publishes an applied configuration, and connects to its members.
    pub(crate) fn publish_membership(&self, membership: Membership) {
        self.0.peers.update(&membership);
        self.0.membership.store(Arc::new(membership));
    }

    /// Publishes the database that an installed snapshot has created.
    pub(crate) fn publish_backend(&self, backend: Arc<Backend>) {
        self.0.backend.store(backend);
    }

    pub(crate) fn publish_timers(&self, timers: Timers) {
        self.0.timers.store(Arc::new(timers));
        self.0.lessor.set_election_timeout(timers.election);
    }

    pub(crate) fn publish_fenced(&self, fenced: bool) {
        self.0.fenced.store(fenced, Ordering::Release);
    }

    /// Fails all current and future Raft waiters because this member is stopping. Their proposals may still take
    /// effect.
    pub(crate) fn stop_waiting(&self) {
        self.0.proposals.close();
        self.0.read_waiters.close();
    }
}
