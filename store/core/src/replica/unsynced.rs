//! Hands out committed entries before this member has synced them, so that its own disk is not on its clients' path. Raft 0.7 returns only
//! synced entries, and panics if the applied index passes them. So raft's applied index lags, and entries that it returns later are skipped.
//!
//! Invariant: the database on disk never holds an entry that the log on disk lacks. The server's flushes wait for the log.

use super::Replica;
use crate::log::{Entry, EntryKind, Index};

/// Limit on the entries that are applied but not synced. They fit in the log's preallocated space, so a full disk does not strand them.
const UNSYNCED_BYTES_MAX: usize = 4 << 20;

#[derive(Debug)]
pub(super) struct Cursors {
    is_allowed: bool,
    /// The last entry that raft has returned, or that a snapshot has replaced.
    returned: Index,
    /// The last entry that was handed out.
    handed: Index,
    applied: Index,
}

impl Cursors {
    pub fn new(applied: Index) -> Cursors {
        Cursors { is_allowed: false, returned: applied, handed: applied, applied }
    }

    pub fn skip_to(&mut self, index: Index) {
        (self.returned, self.handed) = (self.returned.max(index), self.handed.max(index));
    }
}

impl Replica {
    pub(crate) fn allow_unsynced(&mut self, is_allowed: bool) {
        self.cursors.is_allowed = is_allowed;
    }

    /// A synced entry of the current term proves that the term is durable, and that the log on disk has no conflicting entries.
    pub(crate) fn may_apply_unsynced(&self) -> bool {
        let log = &self.node.raft.raft_log;
        self.cursors.is_allowed
            && self.is_intact()
            && !self.is_installing()
            && log.match_term(log.persisted, self.term())
    }

    /// Everything up to `index` is applied.
    pub fn applied(&mut self, index: Index) {
        self.cursors.applied = self.cursors.applied.max(index);
        self.advance_raft_applied();
    }

    /// The last entry that is both applied and synced.
    pub(crate) fn applied_and_synced(&self) -> Index {
        self.node.raft.raft_log.applied
    }

    pub(super) fn advance_raft_applied(&mut self) {
        let log = &self.node.raft.raft_log;
        let index = self.cursors.applied.min(self.cursors.returned).min(log.persisted);
        if index > log.applied {
            self.node.advance_apply_to(index);
            self.node.mut_store().release(index);
        }
    }

    /// The entries to apply next, given those that raft has returned. A membership change waits for its sync.
    pub(super) fn hand_out(&mut self, mut entries: Vec<Entry>) -> Vec<Entry> {
        self.cursors.returned = entries.last().map_or(0, |last| last.index).max(self.cursors.returned);
        entries.retain(|entry| entry.index > self.cursors.handed);
        let (log, handed) = (&self.node.raft.raft_log, self.cursors.handed.max(self.cursors.returned));
        if (log.persisted..log.committed).contains(&handed) && self.may_apply_unsynced() {
            let mut bytes = 0;
            let unsynced = log.store.in_memory(log.persisted + 1..=log.committed).take_while(|entry| {
                bytes += entry.data.len();
                entry.kind == EntryKind::Normal && bytes <= UNSYNCED_BYTES_MAX
            });
            entries.extend(unsynced.filter(|entry| entry.index > handed));
        }
        self.cursors.handed = entries.last().map_or(handed, |last| last.index);
        entries
    }
}
