//! Builds the index for counts and brings it up to date (`quorate_core::mvcc::CountIndex`), on a thread for blocking work.
//!
//! Only counts cause this, and only after they have read as many rows for want of a newer index as it costs to make one. So writes never pay
//! for it, and while nobody counts there is none. Until then counts visit the keys.

use std::sync::Arc;

use quorate_core::apply::Compaction;
use quorate_core::mvcc::{CountIndex, CountLimits};

use crate::backend::{Backend, Counts, Snapshot};
use crate::memory::Budget;
use crate::paced::Paced;
use crate::store::Store;

/// The index may take this part of the memory budget, within these bounds. With less memory its blocks are larger, and a count visits more keys.
const BUDGET_PART: usize = 64;
const BYTES_MIN: usize = 64 << 10;
const BYTES_MAX: usize = 32 << 20;

/// To take a snapshot and to copy what has changed costs as much as to read so many rows.
const RENEWAL_ROWS: usize = 1_024;

/// Renewals rest so many times as long as they have worked before.
const REST: u32 = 4;

fn limits(budget: &Budget) -> CountLimits {
    CountLimits::within((budget.bytes_max() / BUDGET_PART).clamp(BYTES_MIN, BYTES_MAX))
}

/// Begins to renew the index if that is worth its cost by now. To be called after reads that may have counted.
pub fn renew_if_worth(store: &Store) {
    let backend = store.0.backend.load();
    let counts = backend.counts();
    let missed = counts.missed();
    if missed < RENEWAL_ROWS {
        return;
    }
    let keys = store.0.metrics.mvcc.keys.get().map_or(0, to_rows);
    let newer = counts.index().map(|index| to_rows(store.0.status.load().revision - index.revision()));
    if missed >= cost(keys, newer) && counts.take() {
        start(store, &backend);
    }
}

/// The earlier revision that the index is to learn, because counts at it have visited as many keys as there are revisions to take back.
fn worth_recalling(counts: &Counts, index: &CountIndex) -> Option<i64> {
    let (revision, visited) = counts.unknown();
    let back = index.revisions_back(revision).filter(|_| revision > 0)?;
    (visited >= RENEWAL_ROWS.saturating_add(to_rows(back))).then(|| {
        counts.unanswered(0);
        revision
    })
}

/// The number of rows to read for a new index of so many keys. An index that exists may also be continued by the newer changes.
fn cost(keys: usize, newer: Option<usize>) -> usize {
    RENEWAL_ROWS.saturating_add(newer.map_or(keys, |newer| newer.min(keys)))
}

fn to_rows(number: i64) -> usize {
    usize::try_from(number).unwrap_or(0)
}

/// To be called when these compactions are written, and `revision` is the newest, before anything is swept. The sweep deletes changes that the
/// index may not have yet. So they are read now, or the index is dropped if it has counted too little for that.
pub fn compacted(store: &Store, backend: &Arc<Backend>, compactions: &[Compaction], revision: i64) {
    let (Some(first), Some(last)) = (compactions.first(), compactions.last()) else { return };
    let counts = backend.counts();
    let Some(index) = counts.index().filter(|index| index.revision() < last.revision) else { return };
    if !counts.take() {
        return;
    }
    let is_whole = index.revision() >= first.previous;
    if is_whole && counts.take_spared() >= to_rows(revision - index.revision()) {
        start(store, backend);
    } else {
        counts.set(None, store.budget());
        counts.end();
        // Clients wait for this thread, and the index may have millions of blocks to free.
        store.0.runtime.spawn_blocking(move || drop(index));
    }
}

fn start(store: &Store, backend: &Arc<Backend>) {
    let (store, backend) = (store.clone(), Arc::clone(backend));
    // Taken here and not on the other thread, because the sweep may begin at once.
    let rows = backend.snapshot().past_the_cache();
    store.0.runtime.clone().spawn_blocking(move || run(&store, &backend, &rows));
}

fn run(store: &Store, backend: &Backend, rows: &Snapshot) {
    let index = renew(store, backend, rows);
    let goes_on = index.is_some();
    backend.counts().set(index, store.budget());
    // Otherwise the task is not given back, so nobody tries again with this database.
    if goes_on {
        backend.counts().end();
    }
}

/// `None` if the index has to be given up.
fn renew(store: &Store, backend: &Backend, rows: &Snapshot) -> Option<CountIndex> {
    let (view, known) = (Paced::new(rows, store, |_| REST), backend.counts().index());
    let limits = limits(store.budget());
    let renewed = CountIndex::renew(known.as_deref(), &view, limits).and_then(|index| {
        let Some(index) = index else { return Ok(None) };
        match worth_recalling(backend.counts(), &index) {
            Some(revision) => index.recall(&view, revision, limits),
            None => Ok(Some(index)),
        }
    });
    match renewed {
        Ok(Some(index)) => Some(index),
        Ok(None) => {
            tracing::warn!(
                "the index for counts contradicts the keys or their changes; until the next start counts are slow"
            );
            None
        }
        Err(error) => {
            if !view.is_over() && !store.report_damage_of(&error) {
                tracing::warn!(%error, "the keys cannot be indexed; until the next start counts are slow");
            }
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::mvcc::Count;

    use super::*;

    #[test]
    fn an_index_costs_what_has_to_be_read_for_it() {
        assert_eq!(cost(1_000_000, None), RENEWAL_ROWS + 1_000_000, "all keys");
        assert_eq!(cost(1_000_000, Some(300)), RENEWAL_ROWS + 300, "the newer changes");
        assert_eq!(cost(1_000, Some(300_000)), RENEWAL_ROWS + 1_000, "all keys, because there are fewer of them");
    }

    #[test]
    fn what_counts_read_for_want_of_an_index_is_added_up_until_somebody_renews_it() {
        let counts = Counts::default();
        counts.visited(100);
        assert_eq!(counts.missed(), 0, "few keys are visited in any case");
        counts.visited(10_000);
        counts.answered(Count { keys: 5_000, missing: 500 });
        assert!(counts.missed() > 10_000);
        assert!(counts.take() && !counts.take());
        assert_eq!(counts.missed(), 0);
        counts.end();
        assert!(counts.take());
        assert_eq!((counts.take_spared(), counts.take_spared()), (5_000, 0));
    }
}
