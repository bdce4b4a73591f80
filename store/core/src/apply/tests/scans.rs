//! Tests how backups and the scrub look up values while they follow `log`: in batches, and with few seeks.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use quorate_api::mvccpb::KeyValue;

use super::etcd::rows;
use super::fixture::{Store, delete, put};
use crate::backend::{Cursor, Error, Family, Row, View, WriteBatch};
use crate::memory::Memory;
use crate::mvcc::{self, Revision, ScrubLimits, Wanted, keys, scrub, versions};

const ALL: ScrubLimits = ScrubLimits { versions: usize::MAX, bytes: usize::MAX };
/// Enough for several batches.
const KEYS: usize = 2_000;

/// A view or cursor that records the targets of seeks.
struct Recorded<'a, T>(T, &'a RefCell<Vec<Vec<u8>>>);

impl View for Recorded<'_, &Memory> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.0.get(family, key)
    }

    fn cursor(&self, family: Family, lower: &[u8], upper: Option<&[u8]>) -> Result<Box<dyn Cursor + '_>, Error> {
        Ok(Box::new(Recorded(self.0.cursor(family, lower, upper)?, self.1)))
    }
}

impl Cursor for Recorded<'_, Box<dyn Cursor + '_>> {
    fn seek(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, Error> {
        self.1.borrow_mut().push(key.to_vec());
        self.0.seek(key)
    }

    fn next(&mut self) -> Result<Option<Row<'_>>, Error> {
        self.0.next()
    }

    fn seek_back(&mut self, _: &[u8]) -> Result<Option<Row<'_>>, Error> {
        unreachable!("scans move forward")
    }

    fn back(&mut self) -> Result<Option<Row<'_>>, Error> {
        unreachable!("scans move forward")
    }
}

fn seeks(store: &Store, scan: impl FnOnce(&dyn View)) -> Vec<Vec<u8>> {
    let targets = RefCell::default();
    scan(&Recorded(&store.rows, &targets));
    targets.into_inner()
}

fn key(number: usize) -> String {
    format!("k\0{number:04}")
}

fn value(write: usize) -> String {
    format!("{write:1000}")
}

/// Puts these keys, each in one revision.
fn written(numbers: impl Iterator<Item = usize>) -> Store {
    let mut store = Store::new();
    store.turn(vec![numbers.enumerate().map(|(write, number)| put(&key(number), &value(write))).collect()]);
    store
}

fn scattered(write: usize) -> usize {
    write * 761 % KEYS
}

#[test]
fn keys_that_were_written_in_order_need_one_seek() {
    let store = written(0..KEYS);
    assert_eq!(seeks(&store, |view| assert_eq!(rows(view).len(), KEYS)).len(), 1);
    let scrubbed = |view: &dyn View| assert_eq!(scrub(view, Revision::default(), ALL).unwrap().versions, KEYS);
    assert_eq!(seeks(&store, scrubbed).len(), 1);
}

#[test]
fn the_scrub_seeks_only_for_the_newest_version_of_a_key() {
    let scrubbed = |view: &dyn View| assert_eq!(scrub(view, Revision::default(), ALL).unwrap().versions, 10);
    assert_eq!(seeks(&written([0; 10].into_iter()), scrubbed).len(), 1);
}

#[test]
fn scattered_keys_are_read_in_a_few_ascending_passes() {
    let targets = seeks(&written((0..KEYS).map(scattered)), |view| assert_eq!(rows(view).len(), KEYS));
    assert_eq!(targets.len(), 4, "batches of 256 KiB, 512 KiB and 1 MiB, and the rest");
}

#[test]
fn versions_that_are_far_apart_are_read_without_seeks() {
    let store = written((0..KEYS).chain((0..KEYS).step_by(20)).chain(KEYS..KEYS + 200));
    let targets = seeks(&store, |view| assert_eq!(rows(view).len(), KEYS + 300));
    assert!(targets.len() < 20, "{} seeks for 100 distant versions", targets.len());
}

#[test]
fn batches_keep_revision_order_and_omit_compacted_versions_before_and_after_the_sweep() {
    // Each key is written four times. Some of the second writes are deletes.
    let is_delete = |write: usize| write / KEYS == 1 && write.is_multiple_of(3);
    let request = |write| match key(scattered(write)) {
        key if is_delete(write) => delete(&key, ""),
        key => put(&key, &value(write)),
    };
    let mut store = Store::new();
    store.turn(vec![(0..4 * KEYS).map(request).collect()]);
    for last in [0, 3 * KEYS / 2, 7 * KEYS / 2] {
        // The first write has revision 2.
        store.compact(i64::try_from(last).unwrap() + 2).unwrap();
        let newest: BTreeMap<usize, usize> = (0..=last).map(|write| (scattered(write), write)).collect();
        let is_kept = |write: &usize| *write >= last || newest[&scattered(*write)] == *write && !is_delete(*write);
        let pair =
            |write| (key(scattered(write)).into(), if is_delete(write) { Bytes::new() } else { value(write).into() });
        let expected: Vec<(Bytes, Bytes)> = (0..4 * KEYS).filter(is_kept).map(pair).collect();
        let unswept = rows(&store.rows);
        let decoded = unswept.iter().map(|(_, row)| KeyValue::decode(&row[..]).unwrap());
        assert!(decoded.map(|kv| (kv.key, kv.value)).eq(expected), "compacted at write {last}");
        store.sweep(KEYS);
        assert!(rows(&store.rows) == unswept, "swept to write {last}");
    }
}

#[test]
fn a_lost_or_changed_value_fails_the_scan() {
    let store = written(0..3);
    for (number, revision) in [(0, 2), (1, 3), (2, 4)] {
        let row_key = keys::values_key(key(number).as_bytes(), Revision::new(revision, 0));
        let mut flipped = store.rows.get(Family::Values, &row_key).unwrap().unwrap().to_vec();
        flipped[100] ^= 1;
        let (mut lost, mut changed) = (WriteBatch::default(), WriteBatch::default());
        lost.delete(Family::Values, row_key.clone());
        changed.put(Family::Values, row_key, flipped);
        for (batch, reason) in [(lost, "missing"), (changed, "checksum")] {
            let mut view = store.rows.clone();
            view.write(&batch);
            let error = versions(&view, Wanted::Values, |_| Ok::<(), mvcc::Error>(())).unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
        }
    }
}
