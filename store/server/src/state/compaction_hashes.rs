//! Computes the hash of each history compaction and keeps the most recent hashes (`quorate_core::mvcc::Witness`).
//! Hashing scans all rows, so it runs in the background on snapshots taken before the sweep. It uses a sixteenth of a
//! CPU core, or a fifth while a client waits for the hash.
//!
//! As in etcd, the list is empty after each start. Compactions that are replayed at startup are not hashed.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::apply::Compaction;
use quorate_core::log::Index;
use quorate_core::mvcc::{self, HashKv};
use tokio::sync::watch;

use crate::storage::rocksdb::{Backend, Snapshot};

/// The maximum number of queued compactions. With more, the oldest hash would not stay in the list anyway.
const WAITING_MAX: usize = 10;
/// A sleep lasts this many times as long as the preceding work. All members hash at the same time, right after the
/// compaction.
const SLEEP_FACTOR: u32 = 15;
/// The same factor while a client waits for the hash.
const SLEEP_FACTOR_AWAITED: u32 = 4;

/// The hashes of recent compactions, and the queue of those still to be hashed.
pub struct CompactionHashes {
    /// Entries up to this index are replayed: their compactions happened before this start.
    replayed: Index,
    state: Mutex<State>,
    /// Changes when a compaction is hashed.
    hashed: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    kept: mvcc::CompactionHashes,
    /// In order; the first is being hashed while `runs`.
    waiting: VecDeque<Waiting>,
    runs: bool,
}

#[derive(Clone)]
struct Waiting {
    compaction: Compaction,
    view: Arc<Snapshot>,
}

impl CompactionHashes {
    pub fn new(replayed: Index) -> CompactionHashes {
        CompactionHashes { replayed, state: Mutex::default(), hashed: watch::Sender::new(()) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues compactions. Returns true if the caller must start a task that hashes them.
    pub(super) fn enqueue(&self, index: Index, compactions: &[Compaction], backend: &Backend) -> bool {
        if compactions.is_empty() || index <= self.replayed {
            return false;
        }
        let view = Arc::new(backend.snapshot().past_the_cache());
        let mut state = self.state();
        let waiting = compactions.iter().map(|compaction| Waiting { compaction: *compaction, view: view.clone() });
        state.waiting.extend(waiting);
        let surplus = state.waiting.len().saturating_sub(WAITING_MAX);
        state.waiting.drain(..surplus);
        !std::mem::replace(&mut state.runs, true)
    }

    /// The next compaction to hash, and its snapshot. The task must exit on `None`.
    pub(super) fn next(&self, is_stopping: bool) -> Option<(Compaction, Arc<Snapshot>)> {
        let mut state = self.state();
        let next = state.waiting.front().cloned().filter(|_| !is_stopping);
        state.runs = next.is_some();
        next.map(|Waiting { compaction, view }| (compaction, view))
    }

    /// Stores the result for a compaction, and wakes the clients that wait for it. `failed` is called first if hashing
    /// failed. A compaction that was dropped from the queue while it was hashed is ignored.
    pub(super) fn finish(
        &self,
        compaction: Compaction,
        hash: Result<HashKv, mvcc::Error>,
        failed: impl FnOnce(mvcc::Error),
    ) {
        let mut state = self.state();
        if state.waiting.pop_front_if(|first| first.compaction == compaction).is_some() {
            match hash {
                Ok(hash) => state.kept.keep(hash),
                Err(error) => {
                    drop(state);
                    failed(error);
                }
            }
        }
        self.hashed.send_replace(());
    }

    /// The hash of the compaction at this revision, if it is recent enough. Waits until the hash is computed.
    pub async fn at(&self, revision: i64) -> Option<HashKv> {
        let mut hashed = self.hashed.subscribe();
        loop {
            {
                let state = self.state();
                let waits = state.waiting.iter().any(|waiting| waiting.compaction.revision == revision);
                if !waits {
                    return state.kept.at(revision);
                }
            }
            // The sender lives as long as `self`.
            let _ = hashed.changed().await;
        }
    }

    /// The current length of a sleep, as a multiple of the preceding work.
    pub(super) fn sleep_factor(&self) -> u32 {
        if self.hashed.receiver_count() > 0 { SLEEP_FACTOR_AWAITED } else { SLEEP_FACTOR }
    }

    /// Discards all hashes after a snapshot has replaced this member's state, which may have been corrupt.
    pub fn reset(&self) {
        let mut state = self.state();
        state.kept = mvcc::CompactionHashes::default();
        state.waiting.clear();
        drop(state);
        self.hashed.send_replace(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::rocksdb::Options;

    #[tokio::test]
    async fn a_hash_is_computed_faster_while_a_client_waits_for_it() {
        let dir = tempfile::tempdir().unwrap();
        let backend = Backend::open(&dir.path().join("db"), Options::default()).unwrap();
        let hashes = CompactionHashes::new(0);
        let compaction = Compaction { previous: -1, revision: 7 };
        hashes.state().waiting.push_back(Waiting { compaction, view: Arc::new(backend.snapshot()) });
        assert_eq!(hashes.sleep_factor(), SLEEP_FACTOR);
        {
            let mut hash = std::pin::pin!(hashes.at(7));
            assert!(futures::poll!(&mut hash).is_pending());
            assert_eq!(hashes.sleep_factor(), SLEEP_FACTOR_AWAITED);
        }
        assert_eq!(hashes.sleep_factor(), SLEEP_FACTOR, "nobody waits any more");
    }
}
