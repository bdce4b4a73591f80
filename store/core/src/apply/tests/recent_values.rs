//! Tests that reads through the value cache (`mvcc::RecentValues`) match uncached reads, even in views that are older
//! than the cache.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_api::etcdserverpb as pb;

use super::fixture::{Store, delete, put, range};
use super::model::Model;
use super::random::{history, run};
use crate::backend::{self, Cursor, Family, View, Write, WriteBatch};
use crate::memory::Memory;
use crate::mvcc::{self, Position, RecentValues, State};

/// Rows with a value cache.
struct Remembered<'a> {
    rows: &'a Memory,
    values: &'a RecentValues,
    /// Whether values may be read from the rows.
    may_search: bool,
}

impl Remembered<'_> {
    fn check(&self, family: Family) {
        assert!(self.may_search || family != Family::Values, "all values are in memory");
    }
}

impl View for Remembered<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, backend::Error> {
        self.check(family);
        self.rows.get(family, key)
    }

    fn cursor(
        &self,
        family: Family,
        lower: &[u8],
        upper: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + '_>, backend::Error> {
        self.check(family);
        self.rows.cursor(family, lower, upper)
    }

    fn recent_value(&self, row_key: &[u8]) -> Option<Bytes> {
        self.values.get(row_key)
    }
}

fn remember(values: &mut RecentValues, batch: &WriteBatch) {
    for write in batch.writes() {
        match write {
            Write::Put { family: Family::Values, key, value } => values.put(key, value),
            Write::Delete { family: Family::Values, key } => values.delete(key),
            Write::Put { .. } | Write::Delete { .. } => {}
        }
    }
}

/// Compares lists, pages and single keys at the newest revision of the rows.
fn check_reads(rows: &Memory, values: &RecentValues, may_search: bool) {
    let remembered = Remembered { rows, values, may_search };
    let state = State::load(rows).unwrap();
    let page = |limit| pb::RangeRequest { limit, ..range("a", "\0") };
    for request in [page(0), page(1), page(3), range("a\0", "b"), range("a", ""), range("ab", "")] {
        let read = |view: &dyn View| mvcc::range(view, &state, &request).unwrap();
        assert_eq!(read(&remembered), read(rows), "{request:?}");
        if mvcc::is_list(&request) {
            let list = |view: &dyn View| {
                let list = mvcc::list(view, &state, &request).unwrap();
                (list.kvs.concat(), list.more, list.count)
            };
            assert_eq!(list(&remembered), list(rows), "{request:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn cached_values_match_the_rows_in_every_view(
        history in history(),
        // The lower limit leaves the longer values out.
        bytes_max in prop::sample::select(vec![1_728, usize::MAX]),
        unseen in prop::collection::vec(prop::bool::weighted(0.2), 12),
        sweeps in prop::collection::vec(0usize..4, 12),
    ) {
        // The first store builds the requests, and the second one applies them.
        let (mut first, mut model, mut store) = (Store::new(), Model::new(), Store::new());
        let (mut values, mut views) = (RecentValues::new(bytes_max), Vec::new());
        for ((turn, sweep), unseen) in history.iter().zip(sweeps).zip(unseen) {
            let applied = store.turn(run(&mut first, &mut model, turn));
            views.push(store.rows.clone());
            let position = Position::load(&store.rows).unwrap();
            let step = mvcc::sweep(&store.rows, &store.state(), position, sweep + 1).unwrap();
            store.rows.write(&step.batch);
            views.push(store.rows.clone());
            // Writes that the cache misses must not cause wrong results.
            if !unseen {
                remember(&mut values, &applied.batch);
                remember(&mut values, &step.batch);
            }
            views.iter().for_each(|rows| check_reads(rows, &values, true));
        }
    }
}

#[test]
fn a_recent_write_is_read_without_a_seek_however_many_versions_there_are() {
    let (mut store, mut values) = (Store::new(), RecentValues::new(usize::MAX));
    for round in 0..20 {
        for key in ["a", "a\0", "ab", "b"] {
            remember(&mut values, &store.turn(vec![vec![put(key, &round.to_string())]]).batch);
        }
    }
    remember(&mut values, &store.turn(vec![vec![delete("ab", "")]]).batch);
    check_reads(&store.rows, &values, false);
}

#[test]
fn lists_mix_cached_and_stored_values_in_any_pattern() {
    let (mut store, mut values) = (Store::new(), RecentValues::new(usize::MAX));
    for number in 0..200 {
        // Runs of different lengths: keys with few and with many versions, deleted keys, and keys that the cache
        // misses.
        let (versions, is_deleted, is_seen) =
            ([1, 1, 3, 12][number / 7 % 4], number / 5 % 3 == 0, number / 11 % 2 == 0);
        let key = format!("b{number:03}");
        let puts = (0..versions).map(|version| vec![put(&key, &version.to_string())]);
        let applied = store.turn(puts.chain(is_deleted.then(|| vec![delete(&key, "")])).collect());
        if is_seen {
            remember(&mut values, &applied.batch);
        }
    }
    check_reads(&store.rows, &values, true);
}
