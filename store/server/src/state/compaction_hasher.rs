//! The background task that computes the hashes of `compaction_hashes`.

use quorate_core::apply::Compaction;
use quorate_core::log::Index;
use quorate_core::mvcc;

use super::compaction_hashes::CompactionHashes;
use super::store::Store;
use super::throttle::Throttled;
use crate::storage::rocksdb::Backend;

impl CompactionHashes {
    /// Queues compactions that the entry at `index` has just written. Call it before any of their rows are swept.
    pub fn compacted(&self, store: &Store, index: Index, compactions: &[Compaction], backend: &Backend) {
        if self.enqueue(index, compactions, backend) {
            let owned = store.clone();
            store.runtime().spawn_blocking(move || run(&owned));
        }
    }
}

fn run(store: &Store) {
    while let Some((compaction, view)) = store.compaction_hashes().next(store.is_stopping()) {
        let Compaction { previous, revision } = compaction;
        let throttled = Throttled::new(&view, store, |store| store.compaction_hashes().sleep_factor());
        let hash = mvcc::hash_compaction(&throttled, previous, revision);
        let is_over = throttled.is_over();
        drop(view);
        store.compaction_hashes().finish(compaction, hash, |error| {
            if !is_over && !store.health().report_read_error(&error) {
                tracing::warn!(%error, revision, "cannot hash a compaction");
            }
        });
    }
}
