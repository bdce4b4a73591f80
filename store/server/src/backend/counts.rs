//! The count index of one database (`quorate_core::mvcc::CountIndex`), and what counts have read for want of it. `count_index` builds it and
//! brings it up to date.
//!
//! Invariant: it goes with its database, so it is never used with the rows of another one, for example after a snapshot was installed.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use quorate_core::mvcc::{Count, CountIndex};

use crate::memory::{Budget, Charge, Part};

/// A count visits about so many keys in any case: those at the ends of its range.
const VISITED_ANYWAY: usize = 256;

/// See the module.
#[derive(Default)]
pub struct Counts {
    index: ArcSwapOption<CountIndex>,
    /// The memory of the index.
    charge: OnceLock<Charge>,
    /// The number of rows that counts have read because there was no index, or because it was old, since somebody began to renew it.
    missed: AtomicUsize,
    /// The revision at which the index last did not help, and the number of keys that were visited since it is that one. Counts on several threads may mix
    /// them up, which only changes when the index learns it.
    unknown: (AtomicI64, AtomicUsize),
    /// The number of keys that the index has counted since `take_spared`.
    spared: AtomicUsize,
    /// Somebody renews the index, or has given it up.
    is_taken: AtomicBool,
}

impl Counts {
    /// `None` until it is built, and after it was given up.
    pub fn index(&self) -> Option<Arc<CountIndex>> {
        self.index.load_full()
    }

    /// Replaces the index, and charges its memory to the budget. Only for who has the task.
    pub fn set(&self, index: Option<CountIndex>, budget: &Arc<Budget>) {
        let charge = self.charge.get_or_init(|| budget.charge(Part::Counts, 0));
        charge.set(index.as_ref().map_or(0, CountIndex::bytes));
        self.index.store(index.map(Arc::new));
    }

    /// Notes a count by the index.
    pub fn answered(&self, Count { keys, missing }: Count) {
        self.spared.fetch_add(keys, Ordering::Relaxed);
        self.missed.fetch_add(missing, Ordering::Relaxed);
    }

    /// Notes a count at a revision before that of the index, which did not help.
    pub fn unanswered(&self, revision: i64) {
        if self.unknown.0.swap(revision, Ordering::Relaxed) != revision {
            self.unknown.1.store(0, Ordering::Relaxed);
        }
    }

    /// Notes a count that has visited so many keys.
    pub fn visited(&self, keys: usize) {
        for sum in [&self.missed, &self.unknown.1] {
            sum.fetch_add(keys.saturating_sub(VISITED_ANYWAY), Ordering::Relaxed);
        }
    }

    /// The earlier revision that was counted last without the index, and the number of keys that were visited for it; 0 if there is none.
    pub fn unknown(&self) -> (i64, usize) {
        (self.unknown.0.load(Ordering::Relaxed), self.unknown.1.load(Ordering::Relaxed))
    }

    /// The number of rows that a newer index would have spared.
    pub fn missed(&self) -> usize {
        self.missed.load(Ordering::Relaxed)
    }

    /// The number of keys that the index has counted since this was asked last.
    pub fn take_spared(&self) -> usize {
        self.spared.swap(0, Ordering::Relaxed)
    }

    /// Takes the task of renewing the index, unless somebody has it.
    pub fn take(&self) -> bool {
        let is_free = !self.is_taken.load(Ordering::Relaxed) && !self.is_taken.swap(true, Ordering::AcqRel);
        if is_free {
            self.missed.store(0, Ordering::Relaxed);
        }
        is_free
    }

    /// Gives the task back.
    pub fn end(&self) {
        self.is_taken.store(false, Ordering::Release);
    }
}
