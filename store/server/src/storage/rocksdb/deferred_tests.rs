//! Tests that deferred batches are indistinguishable from written ones, except in what RocksDB has to do.

use proptest::prelude::*;
use quorate_core::backend::View;
use quorate_core::memory::Memory;
use tempfile::TempDir;

use super::tests::{batch, crash_image, open, rows};
use super::*;

/// As the storage thread does it.
fn accept(backend: &Backend, mut batch: WriteBatch) {
    if !backend.try_defer(&mut batch) {
        backend.write(&batch).unwrap();
    }
}

fn assert_same(view: &dyn View, model: &Memory) {
    for family in [Family::Keys, Family::Values] {
        assert_eq!(rows(view, family, &[], None), rows(model, family, &[], None));
        assert_eq!(rows(view, family, &[2], Some(&[5])), rows(model, family, &[2], Some(&[5])));
        for key in 1..8 {
            assert_eq!(view.get(family, &[key]).unwrap(), model.get(family, &[key]).unwrap());
            let before = |view: &dyn View| {
                let mut cursor = view.cursor(family, &[], None).unwrap();
                cursor.seek_back(&[key]).unwrap().map(|row| row.value.to_vec())
            };
            assert_eq!(before(view), before(model));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn every_view_shows_the_batches_before_it_whether_or_not_they_were_deferred(
        steps in prop::collection::vec((0u8..10, prop::collection::vec(any::<(bool, bool)>().prop_flat_map(|kind| (Just(kind), 1u8..8)), 1..5)), 1..60),
    ) {
        let directory = TempDir::new().unwrap();
        let (backend, mut model, mut snapshots) = (open(&directory), Memory::default(), Vec::new());
        for (number, (way, writes)) in (0u8..).zip(steps) {
            let mut batch = WriteBatch::default();
            for ((is_key, is_put), key) in writes {
                let family = if is_key { Family::Keys } else { Family::Values };
                if is_put { batch.put(family, vec![key], vec![number]) } else { batch.delete(family, vec![key]) }
            }
            model.write(&batch);
            if way == 0 { backend.write(&batch).unwrap() } else { accept(&backend, batch) }
            snapshots.push((backend.snapshot(), model.clone()));
            if way == 1 {
                prop_assert!(backend.try_write_deferred().unwrap());
            }
            assert_same(&backend.live(), &model);
            backend.look(|view| assert_same(view, &model));
        }
        for (snapshot, model) in snapshots {
            assert_same(&snapshot, &model);
            assert_same(&snapshot.past_the_cache(), &model);
        }
    }
}

#[test]
fn a_row_that_deferred_batches_repeat_is_written_once_and_their_number_is_bounded() {
    let directory = TempDir::new().unwrap();
    let (backend, mut index) = (open(&directory), 0);
    while backend.try_defer(&mut batch(index + 1, &[(Family::Keys, "k", "v")])) {
        index += 1;
    }
    assert_eq!((index, backend.sequence_number(), backend.has_due_batches()), (32, 0, true));
    assert!(backend.try_write_deferred().unwrap());
    assert_eq!((backend.sequence_number(), backend.has_due_batches()), (8, false));
}

#[test]
fn a_requested_flush_or_compaction_contains_the_deferred_batches_and_an_automatic_flush_none_of_their_rows() {
    let directory = TempDir::new().unwrap();
    let backend = open(&directory);
    let after_crash = || {
        let image = crash_image(&backend);
        let reopened = open(&image);
        (reopened.durable_applied().unwrap().0, reopened.live().get(Family::Values, b"k").unwrap().unwrap())
    };
    backend.write(&batch(1, &[(Family::Values, "k", "1")])).unwrap();
    assert!(backend.try_defer(&mut batch(2, &[(Family::Values, "k", "2")])));
    backend.begin_flush().unwrap();
    assert_eq!(after_crash(), (1, "1".into()));
    backend.flush().unwrap();
    assert_eq!(after_crash(), (2, "2".into()));
    assert!(backend.try_defer(&mut batch(3, &[(Family::Values, "k", "3")])));
    backend.compact(Family::Values).unwrap();
    assert_eq!(after_crash(), (3, "3".into()));
}

#[test]
fn a_snapshot_has_whole_batches_and_misses_none_while_another_thread_writes_the_deferred_ones() {
    const LAST: u64 = 3_000;
    let directory = TempDir::new().unwrap();
    let (backend, accepted) = (open(&directory), AtomicU64::new(0));
    let is_running = || accepted.load(Ordering::SeqCst) < LAST;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for number in 1..=LAST {
                let mut batch = WriteBatch::default();
                batch.put(Family::Meta, "last", number.to_be_bytes().to_vec());
                batch.put(Family::Log, number.to_be_bytes().to_vec(), "");
                accept(&backend, batch);
                accepted.store(number, Ordering::SeqCst);
            }
        });
        scope.spawn(|| {
            while is_running() {
                backend.try_write_deferred().unwrap();
                std::thread::yield_now();
            }
        });
        while is_running() {
            let (at_least, view) = (accepted.load(Ordering::SeqCst), backend.snapshot());
            let last = view.get(Family::Meta, b"last").unwrap().map(Vec::from);
            let logged = view.cursor(Family::Log, &[], None).unwrap().back().unwrap().map(|row| row.key.to_vec());
            assert_eq!(last, logged);
            assert!(last.map_or(0, |last| u64::from_be_bytes(last.try_into().unwrap())) >= at_least);
        }
    });
}
