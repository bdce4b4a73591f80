//! Tests that a compaction's hash equals the hash before it, regardless of the sweep's progress and the memory limit.

use super::fixture::*;
use crate::mvcc::hash::hash_compaction_within;
use crate::mvcc::{CompactionHashes, HashKv, Position, hash_compaction, hash_kv, sweep};

/// A store with overwritten and deleted keys, compacted at revision 12, and partly or fully swept.
fn history(swept_rows: usize) -> Store {
    let mut store = Store::new();
    for round in 0..3 {
        for key in 0..20 {
            if (key + round) % 7 == 0 {
                store.delete(&format!("k{key:02}"), "");
            } else if key % (round + 1) == 0 {
                store.put(&format!("k{key:02}"), "v");
            }
        }
        if round == 0 {
            store.compact(12).unwrap();
            let position = Position::load(&store.rows).unwrap();
            let step = sweep(&store.rows, &store.state(), position, swept_rows).unwrap();
            store.rows.write(&step.batch);
        }
    }
    store
}

#[test]
fn the_hash_of_a_revision_is_that_of_the_compaction_at_it() {
    let (store, swept) = (history(3), history(99));
    for revision in 13..=store.machine.revision() {
        let before = hash_kv(&store.rows, &store.state(), revision).unwrap();
        assert_eq!(hash_kv(&swept.rows, &swept.state(), revision).unwrap(), before);
        for rows in [&store.rows, &swept.rows] {
            assert_eq!(hash_compaction(rows, 12, revision).unwrap(), before);
        }
    }
}

#[test]
fn the_hash_does_not_depend_on_the_limit_of_superseded_revisions() {
    let store = history(3);
    for (previous, revision) in [(-1, 30), (12, 34), (12, store.machine.revision())] {
        let expected = hash_compaction(&store.rows, previous, revision).unwrap();
        for superseded_max in [1, 2, 5] {
            let hashed = hash_compaction_within(&store.rows, previous, revision, superseded_max).unwrap();
            assert_eq!(hashed, expected, "{superseded_max} at a time");
        }
    }
}

#[test]
fn the_last_ten_compaction_hashes_are_kept_by_revision() {
    let mut hashes = CompactionHashes::default();
    let hash = |revision: i64| HashKv { hash: 7, compact_revision: revision - 1, hash_revision: revision };
    for revision in [20, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 3] {
        hashes.keep(hash(revision));
    }
    assert_eq!([3, 5, 6].map(|revision| hashes.at(revision)), [None, None, Some(hash(6))]);
    assert_eq!([20, 21].map(|revision| hashes.at(revision)), [Some(hash(20)), None]);
}
