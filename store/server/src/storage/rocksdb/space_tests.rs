//! Tests when the files with deleted rows are rewritten, and when replaced files leave the disk.

use std::collections::BTreeSet;

use quorate_core::backend::View;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use tempfile::TempDir;

use super::tests::open;
use super::*;

const FAMILY: Family = Family::Values;

fn key(number: usize) -> Vec<u8> {
    format!("key{number:06}").into_bytes()
}

/// Writes the batch, and waits for its flush and for all compactions.
fn settle(backend: &Backend, batch: &WriteBatch) {
    backend.write(batch).unwrap();
    backend.flush().unwrap();
    backend.database.rocks.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
}

/// A database that has all its rows in the last level.
fn filled(directory: &TempDir, rows: usize, value_bytes: usize) -> Backend {
    let (backend, mut batch, mut random) = (open(directory), WriteBatch::default(), ChaCha8Rng::seed_from_u64(1));
    for number in 0..rows {
        let mut value = vec![0; value_bytes];
        random.fill_bytes(&mut value);
        batch.put(FAMILY, key(number), value);
    }
    settle(&backend, &batch);
    backend.compact(FAMILY).unwrap();
    backend
}

fn delete(backend: &Backend, numbers: impl Iterator<Item = usize>) {
    let mut batch = WriteBatch::default();
    numbers.for_each(|number| batch.delete(FAMILY, key(number)));
    settle(backend, &batch);
}

fn live_files(backend: &Backend) -> BTreeSet<String> {
    backend.database.rocks.live_files().unwrap().into_iter().map(|file| file.name).collect()
}

#[test]
fn the_last_level_is_rewritten_for_many_tombstones_but_not_for_a_few_scattered_ones() {
    let (directory, many) = (TempDir::new().unwrap(), options::compacted_from_tombstones(FAMILY));
    let backend = filled(&directory, 2 * many, 8);
    let before = live_files(&backend);

    delete(&backend, (0..2 * many).step_by(100));
    assert!(live_files(&backend).is_superset(&before));

    delete(&backend, (1..2 * many).step_by(2));
    assert!(live_files(&backend).is_disjoint(&before));
}

#[test]
fn a_few_deleted_values_are_reclaimed_when_they_are_as_large_as_the_base_level() {
    let directory = TempDir::new().unwrap();
    let backend = filled(&directory, 32, 64 << 10);
    let base = [("max_bytes_for_level_base", "2097152")];
    backend.database.rocks.set_options_cf(backend.database.family(FAMILY), &base).unwrap();

    delete(&backend, 0..32);
    assert_eq!(live_files(&backend), BTreeSet::new());
}

#[test]
fn a_long_scan_releases_replaced_files_and_still_returns_the_rows_of_its_snapshot() {
    const ROWS: usize = 100;
    let directory = TempDir::new().unwrap();
    let backend = filled(&directory, ROWS, 8);
    let before = live_files(&backend);
    let on_disk = || before.iter().filter(|name| backend.path().join(name.trim_start_matches('/')).exists()).count();
    let snapshot = backend.snapshot().past_the_cache();
    let mut scan = snapshot.renewing(FAMILY, &key(1), Some(&key(ROWS - 1)), Duration::ZERO);
    assert_eq!(scan.next().unwrap().unwrap().key, key(1));

    delete(&backend, 0..ROWS);
    backend.compact(FAMILY).unwrap();
    assert!(live_files(&backend).is_disjoint(&before));
    assert_eq!(on_disk(), before.len(), "the iterator pins the files");

    for number in 2..ROWS - 1 {
        assert_eq!(scan.next().unwrap().unwrap().key, key(number));
    }
    assert_eq!(on_disk(), 0);
    assert_eq!(scan.next().unwrap(), None);
    for number in (1..ROWS - 1).rev() {
        assert_eq!(scan.back().unwrap().unwrap().key, key(number));
    }
    assert_eq!(scan.back().unwrap(), None);
    assert!(snapshot.get(FAMILY, &key(0)).unwrap().is_some());
}
