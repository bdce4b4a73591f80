//! Installs a snapshot that Raft accepted: the WAL writes its marker, then the storage thread switches to its files and
//! reports back. The files of a snapshot that Raft rejected are deleted.

use quorate_core::log::SnapshotMeta;
use quorate_core::node::Event;
use quorate_core::wal_format::Persist;

use super::{Fatal, Loop};
use crate::raft::apply::{Install, Work};
use crate::storage::rocksdb::BackgroundErrors;

impl Loop {
    /// Records that a snapshot will be offered to Raft in the next turn.
    pub(super) fn note_offer(&mut self, event: &Event) {
        if let Event::Message(message) = event
            && let Some(meta) = message.snapshot()
        {
            self.offered.push(meta);
        }
    }

    /// Discards the snapshots that Raft did not accept. Called after a turn: Raft accepts a snapshot in the turn in
    /// which it is offered, or never.
    pub(super) fn discard_rejected_snapshots(&mut self) {
        for meta in self.offered.drain(..) {
            self.driver.snapshots.give_up(&meta);
        }
    }

    /// `replaces_log` is false if the log already contains the snapshot's entries.
    pub(super) fn install(&mut self, persist: Persist, meta: SnapshotMeta, replaces_log: bool) -> Result<(), Fatal> {
        let received = self.driver.snapshots.take_received(&meta);
        let received = received.ok_or_else(|| {
            Fatal::Told(format!("raft accepted a snapshot at {} that this member has not received", meta.index))
        })?;
        let is_taken = |offered: &SnapshotMeta| (offered.index, offered.term) == (meta.index, meta.term);
        if let Some(at) = self.offered.iter().position(is_taken) {
            self.offered.remove(at);
        }
        tracing::info!(index = meta.index, term = meta.term, "applying snapshot");
        self.store.metrics().server.snapshot_applying.set(1);
        let number = persist.number;
        let marked = self.driver.log.persist_before_install(persist, replaces_log.then(|| received.marker()))?;
        self.driver.storage.hand_over(Work::Install(Box::new(Install { number, meta, received, marked })));
        Ok(())
    }

    pub(super) fn installed(&mut self, number: u64, troubles: BackgroundErrors) {
        self.driver.troubles = troubles;
        self.delay_flushes();
        self.store.metrics().server.snapshot_applying.set(0);
        self.events.push(Event::Installed { number });
        self.changes += 1;
        self.rebuilt();
    }
}
