//! Holds the count index of one database (`quorate_core::mvcc::CountIndex`) and tracks how many rows counts have read
//! without it. `count_index` builds and refreshes the index.
//!
//! Invariant: the index belongs to its database, so it is never used with the rows of another one, for example after a
//! snapshot was installed.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use quorate_core::mvcc::{Count, CountIndex};

use crate::sys::memory::{Budget, Charge, Part};

/// Roughly the number of keys that a count visits even with an index: those at the ends of its range.
const VISITED_ANYWAY: usize = 256;

/// The count index and its usage statistics.
#[derive(Default)]
pub struct Counts {
    index: ArcSwapOption<CountIndex>,
    /// The memory of the index.
    charge: OnceLock<Charge>,
    /// Rows that counts have read because the index was missing or stale, since the last refresh started.
    missed: AtomicUsize,
    /// Key changes that were written since the last refresh started.
    unread: AtomicUsize,
    /// The last revision that the index could not serve, and the number of keys visited for that revision. Concurrent
    /// counts may mix up the two values, which only affects when the index learns the revision.
    unknown: (AtomicI64, AtomicUsize),
    /// The number of keys that the index has counted since `take_spared`.
    spared: AtomicUsize,
    /// Set while the index is being refreshed, and after it was abandoned.
    is_taken: AtomicBool,
}

impl Counts {
    /// `None` until the index is built, and after it was abandoned.
    pub fn index(&self) -> Option<Arc<CountIndex>> {
        self.index.load_full()
    }

    /// Replaces the index and charges its memory to the budget. The caller must own the refresh task (`take`).
    pub fn set(&self, index: Option<CountIndex>, budget: &Arc<Budget>) {
        let charge = self.charge.get_or_init(|| budget.charge(Part::Counts, 0));
        charge.set(index.as_ref().map_or(0, CountIndex::bytes));
        self.index.store(index.map(Arc::new));
    }

    /// Drops the index. A concurrent refresh must discard its own result.
    pub(crate) fn clear(&self) {
        self.index.store(None);
        self.charge.get().inspect(|charge| charge.set(0));
    }

    /// Records a count that the index served.
    pub fn answered(&self, Count { keys, missing }: Count) {
        self.spared.fetch_add(keys, Ordering::Relaxed);
        self.missed.fetch_add(missing, Ordering::Relaxed);
    }

    /// Records a count that the index could not serve because its revision is older than the index.
    pub fn unanswered(&self, revision: i64) {
        if self.unknown.0.swap(revision, Ordering::Relaxed) != revision {
            self.unknown.1.store(0, Ordering::Relaxed);
        }
    }

    /// Records a count that visited `keys` keys.
    pub fn visited(&self, keys: usize) {
        for sum in [&self.missed, &self.unknown.1] {
            sum.fetch_add(keys.saturating_sub(VISITED_ANYWAY), Ordering::Relaxed);
        }
    }

    /// The older revision that was last counted without the index, and the number of keys visited for it; 0 if there is
    /// none.
    pub fn unknown(&self) -> (i64, usize) {
        (self.unknown.0.load(Ordering::Relaxed), self.unknown.1.load(Ordering::Relaxed))
    }

    /// The number of row reads that a newer index would have saved.
    pub fn missed(&self) -> usize {
        self.missed.load(Ordering::Relaxed)
    }

    /// Records written key changes, and returns their number since the last refresh started.
    pub(crate) fn add_unread(&self, changes: usize) -> usize {
        self.unread.fetch_add(changes, Ordering::Relaxed).saturating_add(changes)
    }

    /// The number of keys that the index has counted since the last call.
    pub fn take_spared(&self) -> usize {
        self.spared.swap(0, Ordering::Relaxed)
    }

    /// Acquires the task of refreshing the index. Returns false if it is already taken.
    pub fn take(&self) -> bool {
        let is_free = !self.is_taken.load(Ordering::Relaxed) && !self.is_taken.swap(true, Ordering::AcqRel);
        if is_free {
            self.missed.store(0, Ordering::Relaxed);
            self.unread.store(0, Ordering::Relaxed);
        }
        is_free
    }

    /// Releases the refresh task.
    pub fn end(&self) {
        self.is_taken.store(false, Ordering::Release);
    }
}
