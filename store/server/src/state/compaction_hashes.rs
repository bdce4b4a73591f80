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

use crate::state::store::Store;
use crate::state::throttle::Paced;
use crate::storage::rocksdb::{Backend, Snapshot};

/// The maximum number of queued compactions. With more, the oldest hash would not stay in the list anyway.
const WAITING_MAX: usize = 10;
/// A sleep lasts this many times as long as the preceding work. All members hash at the same time, right after the
/// compaction.
const SLEEP_FACTOR: u32 = 15;
/// The same factor while a client waits for the hash.
const SLEEP_FACTOR_AWAITED: u32 = 4;

/// The hashes of recent compactions, and the queue of those still to be hashed.
pub struct Witness {
    /// Entries up to this index are replayed: their compactions happened before this start.
    replayed: Index,
    state: Mutex<State>,
    /// Changes when a compaction is hashed.
    hashed: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    kept: mvcc::Witness,
    /// In order; the first is being hashed while `runs`.
    waiting: VecDeque<Waiting>,
    runs: bool,
}

#[derive(Clone)]
struct Waiting {
    compaction: Compaction,
    view: Arc<Snapshot>,
}

impl Witness {
    pub fn new(replayed: Index) -> Witness {
        Witness { replayed, state: Mutex::default(), hashed: watch::Sender::new(()) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues compactions that the entry at `index` has just written. Call it before any of their rows are swept.
    pub fn compacted(&self, store: &Store, index: Index, compactions: &[Compaction], backend: &Backend) {
        if compactions.is_empty() || index <= self.replayed {
            return;
        }
        let view = Arc::new(backend.snapshot().past_the_cache());
        let mut state = self.state();
        let waiting = compactions.iter().map(|compaction| Waiting { compaction: *compaction, view: view.clone() });
        state.waiting.extend(waiting);
        let surplus = state.waiting.len().saturating_sub(WAITING_MAX);
        state.waiting.drain(..surplus);
        if !std::mem::replace(&mut state.runs, true) {
            let store = store.clone();
            store.0.runtime.clone().spawn_blocking(move || store.0.witness.run(&store));
        }
    }

    fn run(&self, store: &Store) {
        loop {
            let next = {
                let mut state = self.state();
                let next = state.waiting.front().cloned().filter(|_| !store.0.inbox.is_closed());
                state.runs = next.is_some();
                next
            };
            let Some(Waiting { compaction, view }) = next else { return };
            let Compaction { previous, revision } = compaction;
            let paced = Paced::new(&view, store, |store| store.0.witness.rest());
            let hash = mvcc::hash_compaction(&paced, previous, revision);
            let is_over = paced.is_over();
            drop(view);
            let mut state = self.state();
            // The compaction may have been dropped from the queue while it was hashed.
            if state.waiting.pop_front_if(|first| first.compaction == compaction).is_some() {
                match hash {
                    Ok(hash) => state.kept.keep(hash),
                    Err(error) => {
                        drop(state);
                        if !is_over && !store.report_damage_of(&error) {
                            tracing::warn!(%error, revision, "cannot hash a compaction");
                        }
                    }
                }
            }
            self.hashed.send_replace(());
        }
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
    fn rest(&self) -> u32 {
        if self.hashed.receiver_count() > 0 { SLEEP_FACTOR_AWAITED } else { SLEEP_FACTOR }
    }

    /// Discards all hashes after a snapshot has replaced this member's state, which may have been corrupt.
    pub fn reset(&self) {
        let mut state = self.state();
        state.kept = mvcc::Witness::default();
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
        let witness = Witness::new(0);
        let compaction = Compaction { previous: -1, revision: 7 };
        witness.state().waiting.push_back(Waiting { compaction, view: Arc::new(backend.snapshot()) });
        assert_eq!(witness.rest(), SLEEP_FACTOR);
        {
            let mut hash = std::pin::pin!(witness.at(7));
            assert!(futures::poll!(&mut hash).is_pending());
            assert_eq!(witness.rest(), SLEEP_FACTOR_AWAITED);
        }
        assert_eq!(witness.rest(), SLEEP_FACTOR, "nobody waits any more");
    }
}
