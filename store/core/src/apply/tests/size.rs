//! Tests size accounting over many buckets of revisions, and keys with many versions.

use proptest::prelude::*;
use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;

use super::fixture::*;
use crate::apply::{Limits, Machine};
use crate::backend::Family;
use crate::command::{BatchBuilder, Command, CommandId, Request};
use crate::memory::Memory;
use crate::mvcc::size::BUCKET_REVISIONS;
use crate::mvcc::{BASE_BYTES, Revision, keys, logical_bytes};

/// Bytes of etcd's row of a key of one byte with a value of three, at a revision whose varint has two bytes (128 to 16 383).
fn row_bytes(create_revision_bytes: u64, version_bytes: u64) -> u64 {
    // Backend key, then key, create revision, mod revision, version, value.
    17 + 3 + (1 + create_revision_bytes) + 3 + (1 + version_bytes) + 5
}

#[test]
fn compacting_frees_whole_buckets_and_the_exact_part_of_the_last() {
    let mut store = Store::new();
    let last = 3 * BUCKET_REVISIONS + 100;
    let entry = (2..=last).map(|_| put("k", "val")).collect();
    store.turn(vec![entry]);
    assert_eq!(store.machine.revision(), last);
    let full = store.machine.size_in_use_bytes();
    let mut before = full;
    let mut watermark = 300;
    store.compact(watermark).unwrap();
    assert!(store.machine.size_in_use_bytes() < before);
    before = store.machine.size_in_use_bytes();
    for (revision, swept) in [(301, true), (BUCKET_REVISIONS, false), (2 * BUCKET_REVISIONS + 7, true), (last, false)] {
        store.compact(revision).unwrap();
        let freed = u64::try_from(revision - watermark).unwrap() * row_bytes(1, 2);
        assert_eq!(before - store.machine.size_in_use_bytes(), freed, "from {watermark} to {revision}");
        (watermark, before) = (revision, store.machine.size_in_use_bytes());
        if swept {
            store.sweep(500);
        }
    }
    assert_eq!(store.machine.size_in_use_bytes(), BASE_BYTES + row_bytes(1, 2), "one row is left");
    assert_eq!(logical_bytes(&store.rows).unwrap(), row_bytes(1, 2));
    store.delete("k", "");
    store.put("l", "val");
    store.compact(last + 2).unwrap();
    assert_eq!(store.machine.size_in_use_bytes(), BASE_BYTES + row_bytes(2, 1), "the tombstone went too");
}

/// Compacts at this revision, and returns the size in use after that.
fn compacted_size(machine: &mut Machine, rows: &mut Memory, revision: i64) -> u64 {
    let request = Request::Compact(pb::CompactionRequest { revision, physical: false });
    let mut entry = BatchBuilder::default();
    entry.push(&Command::anonymous(CommandId::default(), request));
    let (index, before) = (machine.applied().index + 1, rows.clone());
    let mut turn = machine.turn(&before, Limits::default());
    turn.entry(index, 1, entry.finish()).unwrap();
    rows.write(&turn.finish().batch);
    machine.size_in_use_bytes()
}

/// Such a revision may have millions of rows, and reading them would block apply.
#[test]
fn a_compaction_reads_no_rows_of_a_revision_that_changed_many_keys() {
    const KEYS: i64 = 3_000;
    let mut store = Store::new();
    store.turn(vec![(0..KEYS).map(|key| put(&key.to_string(), "v")).collect()]);
    store.delete("\0", "\0");
    let deleted = store.machine.revision();
    store.put("a", "v");
    let (newest, mut sound) = (store.machine.revision(), store.rows.clone());
    let mut reads = Machine::open(&sound).unwrap();
    let expected = [deleted, newest].map(|revision| compacted_size(&mut reads, &mut sound, revision));

    let mut gave_up = store.machine.clone();
    gave_up.reopen(&store.rows).unwrap();
    for (name, mut machine) in [("it wrote them", store.machine), ("it gave a turn up", gave_up)] {
        let mut rows = store.rows.clone();
        // Reading this row fails.
        rows.damage(Family::Log, keys::log_key(Revision::new(deleted, KEYS / 2)).to_vec().into());
        let sizes = [deleted, newest].map(|revision| compacted_size(&mut machine, &mut rows, revision));
        assert_eq!(sizes, expected, "{name}");
    }
}

#[test]
fn a_read_skips_many_versions_of_a_key_to_find_the_visible_one() {
    let mut store = Store::new();
    for round in 0..40 {
        store.put("a", &round.to_string());
        store.put("b", &round.to_string());
        store.put("b\0", &round.to_string());
    }
    store.delete("b", "");
    for (revision, expected) in [
        (122, vec![("a", 119), ("b\0", 121)]),
        (121, vec![("a", 119), ("b", 120), ("b\0", 121)]),
        (61, vec![("a", 59), ("b", 60), ("b\0", 61)]),
        (60, vec![("a", 59), ("b", 60), ("b\0", 58)]),
        (3, vec![("a", 2), ("b", 3)]),
        (2, vec![("a", 2)]),
        (1, vec![]),
    ] {
        let request = pb::RangeRequest { revision, ..range("a", "\0") };
        let response = store.range(request).unwrap();
        let found: Vec<_> =
            response.kvs.iter().map(|kv| (std::str::from_utf8(&kv.key).unwrap(), kv.mod_revision)).collect();
        assert_eq!(found, expected, "at {revision}");
    }
}

proptest! {
    #[test]
    fn a_list_omits_no_live_key_among_many_deleted_ones(
        lives in proptest::collection::vec(prop_oneof![9 => Just(false), 1 => Just(true)], 1..150),
        versions in 1..4,
        compacted in any::<bool>(),
    ) {
        let mut store = Store::new();
        // Zero bytes are escaped in `values`.
        let key = |index: usize| format!("k{}\0{index:03}", index / 50);
        let written = lives.iter().enumerate().flat_map(|(index, lives)| {
            let last = if *lives { put(&key(index), "v") } else { delete(&key(index), "") };
            (0..versions).map(move |_| put(&key(index), "v")).chain([last]).collect::<Vec<_>>()
        });
        store.turn(vec![written.collect()]);
        if compacted {
            store.compact(store.state().revision).unwrap();
            store.sweep(1_000);
        }
        let expected: Vec<String> = (0..lives.len()).filter(|index| lives[*index]).map(key).collect();
        let found = store.range(range("k", "l")).unwrap().kvs;
        let found: Vec<_> = found.iter().map(|kv| std::str::from_utf8(&kv.key).unwrap()).collect();
        prop_assert_eq!(found, expected);
    }
}

#[test]
fn a_turn_reports_its_peak_size_in_use() {
    let mut store = Store::new();
    let value = "v".repeat(1_000);
    let mut highest = 0;
    for round in 0..200 {
        // Compacted in the same turn, as happens with a large apply backlog.
        let revision = store.machine.revision() + 5;
        let compact = Request::Compact(pb::CompactionRequest { revision, physical: false });
        let applied = store.turn(vec![(0..5).map(|_| put("k", &value)).chain([compact]).collect()]);
        assert!(applied.size_peak_bytes > BASE_BYTES + 5_000, "round {round}");
        highest = highest.max(applied.size_peak_bytes);
        assert!(store.machine.size_in_use_bytes() < BASE_BYTES + 1_200, "round {round}");
    }
    assert!(highest < BASE_BYTES + 7_000, "it is no sum over the rounds: {highest}");
}

#[test]
fn compacting_frees_quota_immediately() {
    let mut store = Store::new();
    store.limits = Limits { quota_bytes: Some(BASE_BYTES + 10_000), ..Limits::default() };
    let value = "v".repeat(1_000);
    for _ in 0..200 {
        let revision = store.machine.revision() + 5;
        for _ in 0..5 {
            store.apply(put("k", &value)).unwrap();
        }
        store.compact(revision).unwrap();
    }
    let full = (0..10).find_map(|_| store.apply(put("k", &value)).err());
    assert_eq!(full, Some(ApiError::NoSpace), "nothing was compacted this time");
}
