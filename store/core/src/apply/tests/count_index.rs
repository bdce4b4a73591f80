//! Tests that the count index matches the keys at every readable revision, after any writes, compactions and sweeps,
//! and however far the index is behind or ahead.

use std::cell::Cell;

use bytes::Bytes;
use proptest::prelude::*;
use quorate_api::etcdserverpb as pb;

use super::etcd;
use super::fixture::*;
use super::model::Model;
use super::random::{history, run};
use crate::backend::{self, Cursor, Family, Row, View, WriteBatch};
use crate::memory::Memory;
use crate::mvcc::{self, CountIndex, CountLimits, KeyCount, Position, State};

/// Limits so small that a few keys need several blocks, and a few revisions exceed the number of retained versions.
const SMALL: CountLimits = CountLimits { block_keys: 2, versions_max: 4, bytes_max: 1 << 20 };
/// Range bounds. Some are prefixes of others, and the first one as an end means all keys.
const BOUNDS: [&[u8]; 7] = [b"\0", b"a", b"a\0", b"ab", b"ac", b"b", b"\xff\xff"];

/// Rows with a count index. Records how many rows its cursors visit in `log` and in other column families, and whether
/// values are read.
struct Counted<'a> {
    rows: &'a Memory,
    index: Option<&'a CountIndex>,
    visited: Cell<usize>,
    visited_log: Cell<usize>,
    reads_values: Cell<bool>,
}

impl<'a> Counted<'a> {
    fn new(rows: &'a Memory, index: Option<&'a CountIndex>) -> Counted<'a> {
        Counted { rows, index, visited: Cell::new(0), visited_log: Cell::new(0), reads_values: Cell::new(false) }
    }

    fn count(&self, (key, range_end): (&'static [u8], &'static [u8]), revision: i64) -> i64 {
        let (key, range_end) = (Bytes::from_static(key), Bytes::from_static(range_end));
        let request = pb::RangeRequest { key, range_end, revision, count_only: true, ..Default::default() };
        mvcc::range(self, &State::load(self.rows).unwrap(), &request).unwrap().count
    }
}

impl View for Counted<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, backend::Error> {
        self.rows.get(family, key)
    }

    fn cursor(
        &self,
        family: Family,
        lower: &[u8],
        upper: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + '_>, backend::Error> {
        self.reads_values.set(self.reads_values.get() || family == Family::Values);
        let visited = if family == Family::Log { &self.visited_log } else { &self.visited };
        Ok(Box::new(Visiting { rows: self.rows.cursor(family, lower, upper)?, visited }))
    }

    fn count(&self, lower: &[u8], upper: Option<&[u8]>, revision: i64) -> Option<usize> {
        let state = State::load(self.rows).unwrap();
        Some(self.index?.count(self, &state, (lower, upper), revision).unwrap()?.keys)
    }
}

struct Visiting<'a> {
    rows: Box<dyn Cursor + 'a>,
    visited: &'a Cell<usize>,
}

impl Visiting<'_> {
    fn visit(&self) {
        self.visited.set(self.visited.get() + 1);
    }
}

impl Cursor for Visiting<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, backend::Error> {
        self.visit();
        self.rows.seek(key)
    }

    fn seek_back(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, backend::Error> {
        self.visit();
        self.rows.seek_back(key)
    }

    fn next(&mut self) -> Result<Option<Row<'_>>, backend::Error> {
        self.visit();
        self.rows.next()
    }

    fn back(&mut self) -> Result<Option<Row<'_>>, backend::Error> {
        self.visit();
        self.rows.back()
    }
}

fn renew(index: Option<&CountIndex>, rows: &Memory, limits: CountLimits) -> CountIndex {
    CountIndex::renew(index, rows, limits).unwrap().expect("no other number of keys is stored")
}

/// Compares the counts, with and without the index, with the listed keys at all revisions.
fn check(rows: &Memory, index: &CountIndex, ranges: &[(usize, usize)]) {
    let counters = [Counted::new(rows, Some(index)), Counted::new(rows, None)];
    let state = State::load(rows).unwrap();
    let State { revision: newest, compact_revision } = state;
    for revision in compact_revision.max(1)..=newest {
        for (key, end) in ranges {
            let range = (BOUNDS[*key], BOUNDS[*end]);
            let (key, range_end) = (Bytes::from_static(range.0), Bytes::from_static(range.1));
            let list = pb::RangeRequest { key, range_end, revision, ..Default::default() };
            let listed = i64::try_from(mvcc::range(rows, &state, &list).unwrap().kvs.len()).unwrap();
            let (found, expected) = (counters.each_ref().map(|counted| counted.count(range, revision)), [listed; 2]);
            assert_eq!(found, expected, "{range:?} at {revision} of {compact_revision}..={newest}: {index:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]

    #[test]
    fn indexed_counts_match_the_keys(
        history in history(),
        steps in prop::collection::vec((prop::bool::weighted(0.6), 0usize..4), 12),
        ranges in prop::collection::vec((0..BOUNDS.len(), 0..BOUNDS.len()), 1..6),
    ) {
        let (mut store, mut model) = (Store::new(), Model::new());
        let mut index = renew(None, &store.rows, SMALL);
        let mut before = store.rows.clone();
        for (turn, (renews, sweeps)) in history.iter().zip(&steps) {
            run(&mut store, &mut model, turn);
            if *sweeps > 0 {
                let position = Position::load(&store.rows).unwrap();
                let step = mvcc::sweep(&store.rows, &store.state(), position, *sweeps).unwrap();
                store.rows.write(&step.batch);
            }
            if *renews {
                index = renew(Some(&index), &store.rows, SMALL);
                let earlier = (store.machine.revision() - [0, 1, 4, 20][*sweeps]).max(1);
                index = index.recall(&store.rows, earlier, SMALL).unwrap().expect("the changes fit");
            }
            check(&store.rows, &index, &ranges);
            check(&before, &index, &ranges);
            before = store.rows.clone();
        }
        let mut adopted = etcd::adopt(&store.rows, 3);
        let mut index = renew(None, &adopted.rows, SMALL);
        for turn in &history {
            check(&adopted.rows, &index, &ranges);
            run(&mut adopted, &mut model, turn);
            index = renew(Some(&index), &adopted.rows, SMALL);
        }
        check(&adopted.rows, &index, &ranges);
    }
}

/// A store with this many keys: `k0000`, `k0001`, ….
fn with_keys(keys: usize) -> Store {
    let mut store = Store::new();
    store.turn(vec![(0..keys).map(|number| put(&format!("k{number:04}"), "v")).collect()]);
    store
}

const ALL: (&[u8], &[u8]) = (b"k", b"l");

#[test]
fn a_count_visits_few_keys_also_at_an_old_revision() {
    let mut store = with_keys(5_000);
    let limits = CountLimits::within(1 << 20);
    let mut index = renew(None, &store.rows, limits);
    let before = store.machine.revision();
    store.grant(1);
    store.turn(vec![(0..50).map(|number| put_leased(&format!("k1000-{number}"), 1)).collect()]);
    store.delete("k2", "k3");
    store.revoke(1, None).unwrap();
    store.put("k4999", "again");
    let after = store.machine.revision();
    let count = |index: &CountIndex, revision| {
        let counted = Counted::new(&store.rows, Some(index));
        (counted.count(ALL, revision), counted.visited.get())
    };
    let few = 5 * limits.block_keys;
    let (found, visited) = count(&index, before);
    assert!(found == 5_000 && visited < few, "{found}, {visited} rows for it");
    assert_eq!(count(&index, 0).0, 4_000, "by the changes since then");
    index = renew(Some(&index), &store.rows, limits);
    for (revision, expected) in [(0, 4_000), (after, 4_000), (after - 2, 4_050), (after - 3, 5_050), (before, 5_000)] {
        let (found, visited) = count(&index, revision);
        assert!(found == expected && visited < few, "{found} at {revision}, {visited} rows for it");
    }
}

#[test]
fn a_revision_from_before_the_index_is_added_to_it() {
    let mut store = with_keys(2_000);
    let before = store.machine.revision();
    store.delete("k0", "k1");
    store.turn(vec![(0..3_000).map(|number| put(&format!("k1-{number}"), "v")).collect()]);
    store.delete("k1-1", "k1-2");
    let limits = CountLimits::within(1 << 20);
    let count = |index: &CountIndex| {
        let counted = Counted::new(&store.rows, Some(index));
        (counted.count((b"k0500", b"k1800"), before), counted.visited.get() < 5 * limits.block_keys)
    };
    let index = renew(None, &store.rows, limits);
    assert_eq!((count(&index), index.revisions_back(before).is_some()), ((1_300, false), true));
    let index = index.recall(&store.rows, before, limits).unwrap().unwrap();
    assert_eq!((count(&index), index.revisions_back(before)), ((1_300, true), None));
}

#[test]
fn without_an_index_a_count_at_a_recent_revision_reads_no_value() {
    let mut store = with_keys(500);
    let before = store.machine.revision();
    store.delete("k00", "k01");
    store.put("k9", "new");
    store.put("k0499", "again");
    store.put("other", "new");
    let count = |store: &Store, revision| {
        let counted = Counted::new(&store.rows, None);
        (counted.count(ALL, revision), counted.reads_values.get())
    };
    let counts = [0, 1, 2, 3].map(|later| count(&store, before + later));
    assert_eq!(counts, [(500, false), (400, false), (401, false), (401, false)]);
    store.delete("k01", "k04");
    assert_eq!(count(&store, before), (500, true), "there are more changes than keys");
}

#[test]
fn the_gaps_between_known_revisions_grow_with_their_age() {
    let mut store = with_keys(800);
    let limits = CountLimits { versions_max: 48, ..CountLimits::within(1 << 20) };
    let mut index = renew(None, &store.rows, limits);
    let first = store.machine.revision();
    for number in 0..400 {
        store.put(&format!("new{number}"), "v");
        index = renew(Some(&index), &store.rows, limits);
    }
    let newest = store.machine.revision();
    for revision in first..=newest {
        let counted = Counted::new(&store.rows, Some(&index));
        assert_eq!(counted.count((b"\0", b"\0"), revision), 800 + revision - first);
        let age = usize::try_from(newest - revision).unwrap();
        assert!(counted.visited_log.get() <= age / 2 + 4, "{} changes at age {age}", counted.visited_log.get());
    }
}

#[test]
fn an_index_stays_usable_after_a_compaction_until_its_changes_are_swept() {
    let mut store = with_keys(300);
    let index = renew(None, &store.rows, SMALL);
    store.delete("k00", "k01");
    store.compact(store.machine.revision()).unwrap();
    let visits = |store: &Store| {
        let counted = Counted::new(&store.rows, None);
        let renewed = CountIndex::renew(Some(&index), &counted, SMALL).unwrap().unwrap();
        assert_eq!(Counted::new(&store.rows, Some(&renewed)).count(ALL, 0), 200);
        counted.visited.get()
    };
    assert!(visits(&store) < 100, "the changes are still there");
    store.sweep(1_000);
    assert!(visits(&store) >= 200, "all keys are visited again");
}

#[test]
fn counts_at_earlier_revisions_stay_fast_after_a_full_rescan() {
    let mut store = with_keys(300);
    let index = renew(None, &store.rows, SMALL);
    let first = store.machine.revision();
    store.delete("k00", "k01");
    // More changes than there are keys.
    store.turn(vec![(0..400).map(|_| put("k0200", "again")).collect()]);
    let missing = |index: &CountIndex| {
        let bounds = (&b"k"[..], Some(&b"l"[..]));
        index.count(&store.rows, &store.state(), bounds, store.machine.revision()).unwrap().map(|count| count.missing)
    };
    assert_eq!(missing(&index), None, "it would take longer than to visit the keys");
    let view = Counted::new(&store.rows, None);
    let renewed = CountIndex::renew(Some(&index), &view, SMALL).unwrap().unwrap();
    assert!(view.visited.get() >= 200 && view.visited_log.get() == 0, "{} keys", view.visited.get());
    assert_eq!(missing(&renewed), Some(0));
    for (revision, expected) in [(first, 300), (first + 1, 200), (0, 200)] {
        let counted = Counted::new(&store.rows, Some(&renewed));
        assert_eq!(counted.count(ALL, revision), expected);
        assert!(counted.visited.get() < 20 && counted.visited_log.get() <= 102, "at {revision}");
    }
}

#[test]
fn an_index_that_contradicts_the_stored_number_of_keys_is_not_used() {
    let mut store = with_keys(10);
    let note = |store: &mut Store, keys| {
        let mut batch = WriteBatch::default();
        KeyCount { keys, revision: store.machine.revision() }.store(&mut batch);
        store.rows.write(&batch);
    };
    note(&mut store, 10);
    let index = renew(None, &store.rows, SMALL);
    store.delete("k0003", "");
    note(&mut store, 9);
    assert!(CountIndex::renew(Some(&index), &store.rows, SMALL).unwrap().is_some());
    note(&mut store, 10);
    assert!(CountIndex::renew(Some(&index), &store.rows, SMALL).unwrap().is_none());
}
