//! Builds and refreshes the count index (`quorate_core::mvcc::CountIndex`) on a blocking thread.
//!
//! A count triggers a refresh once a missing or stale index has cost as many row reads as the refresh would. A small
//! database therefore has no index while no client counts. A large database always keeps its index ready, because even
//! one scan of its keys would be slow.

use std::sync::Arc;

use quorate_core::apply::Compaction;
use quorate_core::mvcc::{CountIndex, CountLimits};

use crate::state::store::Store;
use crate::state::throttle::Throttled;
use crate::storage::rocksdb::{Backend, Counts, Snapshot};
use crate::sys::memory::Budget;

/// The index may use this fraction of the memory budget, within these bounds. With less memory its blocks are larger,
/// and a count visits more keys.
const BUDGET_PART: usize = 64;
const BYTES_MIN: usize = 64 << 10;
const BYTES_MAX: usize = 32 << 20;

/// The fixed cost of a refresh, in row reads: taking a snapshot and copying what has changed.
const RENEWAL_ROWS: usize = 1_024;

/// A database with this many keys is large: scanning them takes 30 ms or more.
const LARGE_KEYS: usize = 250_000;
/// The index of a large database is refreshed after this many changes, which a count reads in about 2 ms.
const UNREAD_CHANGES_MAX: usize = 8_192;

/// Under the highest write pressure, a refresh sleeps this many times as long as it has worked.
const SLEEP_FACTOR: u32 = 4;

fn limits(budget: &Budget) -> CountLimits {
    CountLimits::within((budget.bytes_max() / BUDGET_PART).clamp(BYTES_MIN, BYTES_MAX))
}

fn keys(store: &Store) -> usize {
    store.metrics().mvcc.keys.get().map_or(0, to_rows)
}

/// Starts a refresh if the database is large. Call it for each database that the member opens.
pub(crate) fn prepare(store: &Store, backend: &Arc<Backend>) {
    if keys(store) >= LARGE_KEYS && backend.counts().take() {
        start(store, backend);
    }
}

/// Call it after a batch with this many key changes is written.
pub(crate) fn changed(store: &Store, backend: &Arc<Backend>, changes: usize) {
    if backend.counts().add_unread(changes) >= UNREAD_CHANGES_MAX {
        prepare(store, backend);
    }
}

/// Starts a refresh if it is now worth its cost. Call it after reads that may have counted.
pub fn renew_if_worth(store: &Store) {
    let backend = store.backend();
    let counts = backend.counts();
    let missed = counts.missed();
    if missed < RENEWAL_ROWS {
        return;
    }
    let newer = counts.index().map(|index| to_rows(store.status_ref().revision - index.revision()));
    if missed >= cost(keys(store), newer) && counts.take() {
        start(store, &backend);
    }
}

/// An older revision that the index should learn, because counts at it have visited as many keys as there are revisions
/// to undo.
fn worth_recalling(counts: &Counts, index: &CountIndex) -> Option<i64> {
    let (revision, visited) = counts.unknown();
    let back = index.revisions_back(revision).filter(|_| revision > 0)?;
    (visited >= RENEWAL_ROWS.saturating_add(to_rows(back))).then(|| {
        counts.unanswered(0);
        revision
    })
}

/// The number of rows that a refresh reads: all `keys`, or only the `newer` changes if an index exists and they are
/// fewer.
fn cost(keys: usize, newer: Option<usize>) -> usize {
    RENEWAL_ROWS.saturating_add(newer.map_or(keys, |newer| newer.min(keys)))
}

fn to_rows(number: i64) -> usize {
    usize::try_from(number).unwrap_or(0)
}

/// Call it after these compactions are written and before the sweep starts; `revision` is the current revision. The
/// sweep deletes changes that the index may not contain yet. So they are read now, or the index of a small database
/// is dropped if it has been used too little to justify that.
pub fn compacted(store: &Store, backend: &Arc<Backend>, compactions: &[Compaction], revision: i64) {
    let (Some(first), Some(last)) = (compactions.first(), compactions.last()) else { return };
    let counts = backend.counts();
    let Some(index) = counts.index().filter(|index| index.revision() < last.revision) else { return };
    if !counts.take() {
        return;
    }
    let is_whole = index.revision() >= first.previous;
    if is_whole && (keys(store) >= LARGE_KEYS || counts.take_spared() >= to_rows(revision - index.revision())) {
        start(store, backend);
    } else {
        counts.set(None, store.budget());
        counts.end();
        // Clients wait for this thread, and the index may have millions of blocks to free.
        store.runtime().spawn_blocking(move || drop(index));
    }
}

fn start(store: &Store, backend: &Arc<Backend>) {
    let (store, backend) = (store.clone(), Arc::clone(backend));
    // The snapshot is taken here and not on the other thread, because the sweep may start immediately.
    let rows = backend.snapshot().past_the_cache();
    store.runtime().clone().spawn_blocking(move || run(&store, &backend, &rows));
}

fn run(store: &Store, backend: &Backend, rows: &Snapshot) {
    let index = renew(store, backend, rows);
    let is_renewed = index.is_some();
    backend.counts().set(index.filter(|_| !rows.is_replaced()), store.budget());
    if rows.is_replaced() {
        backend.counts().clear();
    }
    // After a failure the task is not released, so the refresh is never retried for this database.
    if is_renewed || rows.is_replaced() {
        backend.counts().end();
    }
}

/// `None` if the index must be abandoned.
fn renew(store: &Store, backend: &Backend, rows: &Snapshot) -> Option<CountIndex> {
    let (view, known) = (Throttled::new(rows, store, |_| SLEEP_FACTOR).adaptive(), backend.counts().index());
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
                "the count index is inconsistent with the keys or their changes; counts are slow until the next \
                 restart"
            );
            None
        }
        Err(error) => {
            if !view.is_over() && !store.health().report_read_error(&error) {
                tracing::warn!(%error, "cannot build the count index; counts are slow until the next restart");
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
    fn the_cost_of_a_refresh_is_the_number_of_rows_that_it_reads() {
        assert_eq!(cost(1_000_000, None), RENEWAL_ROWS + 1_000_000, "all keys");
        assert_eq!(cost(1_000_000, Some(300)), RENEWAL_ROWS + 300, "the newer changes");
        assert_eq!(cost(1_000, Some(300_000)), RENEWAL_ROWS + 1_000, "all keys, because there are fewer of them");
    }

    #[test]
    fn rows_read_for_lack_of_an_index_are_summed_until_a_refresh_starts() {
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
