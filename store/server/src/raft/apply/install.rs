//! Installs a snapshot that Raft accepted: switches to its database, and resets all components that depend on the
//! applied state.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use quorate_core::apply::{self, Machine};
use quorate_core::log::SnapshotMeta;
use quorate_core::mvcc::Peak;

use super::Storage;
use crate::peer::inbox::Input;
use crate::raft::fatal::Fatal;
use crate::storage::rocksdb;
use crate::storage::snapshot::Received;

/// How often to check for shutdown while the marker waits for free space on a full disk.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A snapshot that will replace the state.
pub struct Install {
    /// Number of the `Persist` effect that it belongs to.
    pub number: u64,
    pub meta: SnapshotMeta,
    pub received: Received,
    /// Gets a message when the marker is durable in the log. From then on the snapshot is valid, also after a crash.
    pub marked: Receiver<()>,
}

impl Storage {
    pub(super) fn install(&mut self, install: Install) -> Result<(), Fatal> {
        let Install { number, meta, received, marked } = install;
        loop {
            match marked.recv_timeout(STOP_CHECK_INTERVAL) {
                Ok(()) => break,
                // The next start will find out whether the marker was written.
                Err(RecvTimeoutError::Timeout) if self.is_stopping() => return Ok(()),
                Err(RecvTimeoutError::Timeout) => {}
                // The WAL has failed and reports the reason itself.
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
        }
        let backend = Arc::new(received.install(rocksdb::Options::for_budget(self.store.budget().bytes_max()))?);
        fail::fail_point!("snapshot::before_removing_the_old");
        self.machine = Machine::open(&backend.live())?;
        assert_eq!(self.machine.applied().index, meta.index, "the installed database must be at the snapshot's index");
        assert_eq!(
            self.machine.conf_state(),
            meta.conf_state,
            "the installed database must have the snapshot's configuration"
        );
        self.peak = Peak::load(&backend.live(), self.machine.size_in_use_bytes()).map_err(apply::Error::from)?;
        self.store.access().reset(self.machine.auth().clone());
        self.store.watch_hub().prepare_reset(self.machine.revision(), self.machine.compact_revision());
        let before = self.store.standby().role().state;
        let [old, new] = [&before, self.machine.standby()].map(|state| quorate_core::standby::group(state));
        if (old.resets, old.watch_floor) != (new.resets, new.watch_floor) {
            self.store.watch_hub().discard();
        } else if self.machine.is_seeding() {
            self.store.watch_hub().close();
        }
        self.store.publisher().publish_backend(backend.clone());
        let old = std::mem::replace(&mut self.backend, backend);
        old.remove_when_closed();
        old.leave_parts();
        // Closing the old database and deleting its files takes seconds, which would delay newer entries.
        self.store.runtime().spawn_blocking(move || drop(old));
        self.key_counter.move_to(&self.backend);
        let (store, machine) = (&self.store, &self.machine);
        let membership = machine.membership().clone();
        store.publisher().publish_membership(membership);
        store.lessor().reset(machine.leases().iter().map(|(id, lease)| (*id, lease.ttl_seconds, lease.grant_index)));
        // Logged before publishing, so that the log already explains the new revision when a client sees it.
        tracing::info!(index = meta.index, revision = machine.revision(), "applied snapshot");
        self.publish(meta.index);
        self.update_count_index(None);
        store.compaction_hashes().reset();
        self.reset_watches();
        store.read_waiters().applied(meta.index);
        store.publisher().notify_changes();
        (self.sweeper.swept, self.notes_peak) = (None, false);
        self.pace = super::backpressure::Pace::default();
        self.reports.push(Input::Installed { number, troubles: self.backend.background_errors() });
        Ok(())
    }
}
