//! Tests exporting the state as rows of etcd's database, and importing it again.

use std::cell::Cell;

use bytes::Bytes;
use prost::Message;
use quorate_api::leasepb;
use quorate_api::mvccpb::KeyValue;

use super::fixture::{Store, put, put_leased};
use crate::apply::{AdoptError, Adopted, Limits, Machine, Turn, each_lease};
use crate::backend::{Family, View};
use crate::mvcc::{self, Revision, State, Wanted, versions};

type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// The rows of the `key` bucket, after checking that they have the announced lengths.
pub(super) fn rows(view: &dyn View) -> Rows {
    let (mut lengths, mut rows) = (Vec::new(), Rows::new());
    versions(view, Wanted::Lengths, |version| {
        lengths.push((version.key.to_vec(), version.value_bytes));
        Ok::<(), mvcc::Error>(())
    })
    .unwrap();
    versions(view, Wanted::Values, |version| {
        rows.push((version.key.to_vec(), version.value.to_vec()));
        Ok::<(), mvcc::Error>(())
    })
    .unwrap();
    let announced: Vec<_> = rows.iter().map(|(key, value)| (key.clone(), value.len())).collect();
    assert_eq!(lengths, announced);
    rows
}

/// A store that imports these rows, with the given number per turn.
fn adopt_rows(compacted: i64, leases: &Rows, rows: &Rows, turn_rows: usize, end: Adopted) -> Result<Store, AdoptError> {
    let mut store = Store::new();
    let finish =
        |store: &mut Store, adopt: &dyn Fn(&mut Turn<'_>) -> Result<(), AdoptError>| -> Result<(), AdoptError> {
            let before = store.rows.clone();
            let mut turn = store.machine.turn(&before, Limits::default());
            adopt(&mut turn)?;
            store.rows.write(&turn.finish().batch);
            assert_eq!(Machine::open(&store.rows).unwrap(), store.machine, "the rows tell the same state");
            Ok(())
        };
    finish(&mut store, &|turn| {
        if compacted >= 0 {
            turn.adopt_compaction(compacted)?;
        }
        leases.iter().try_for_each(|(key, value)| turn.adopt_lease(key, value.clone().into()))
    })?;
    let last = Cell::new(Revision::default());
    for rows in rows.chunks(turn_rows.max(1)) {
        finish(&mut store, &|turn| {
            let mut after = last.get();
            rows.iter().try_for_each(|(key, value)| turn.adopt_version(&mut after, key, value.clone().into()))?;
            last.set(after);
            Ok(())
        })?;
    }
    finish(&mut store, &|turn| turn.adopt_end(end))?;
    Ok(store)
}

/// A store that imports another store's state through etcd's rows.
pub(super) fn adopt(view: &dyn View, turn_rows: usize) -> Store {
    let mut leases = Rows::new();
    each_lease(view, |id, lease| {
        let value = leasepb::Lease { id, ttl: lease.ttl_seconds, remaining_ttl: 0 };
        leases.push((id.to_be_bytes().to_vec(), value.encode_to_vec()));
        Ok::<(), mvcc::Error>(())
    })
    .unwrap();
    let compacted = State::load(view).unwrap().compact_revision;
    adopt_rows(compacted, &leases, &rows(view), turn_rows, Adopted::default()).unwrap()
}

fn history() -> Store {
    let mut store = Store::new();
    store.grant(7);
    store.put("a", "1");
    store.put("b", "1");
    store.apply(put_leased("b", 7)).unwrap();
    store.delete("a", "");
    store.put("c", "1");
    store
}

#[test]
fn a_compaction_that_etcd_had_started_is_completed_on_import() {
    let mut store = history();
    let before = rows(&store.rows);
    // Revision 5 is the tombstone of `a`.
    store.compact(5).unwrap();
    let end = Adopted { scheduled_compaction: 5, ..Default::default() };
    let whole = adopt_rows(-1, &vec![], &before, 2, end).unwrap();
    assert_eq!((whole.state(), rows(&whole.rows)), (store.state(), rows(&store.rows)));
    // etcd was interrupted after it deleted the first rows, so the tombstone has no predecessor.
    let mut rest = adopt_rows(-1, &vec![], &before[1..].to_vec(), 2, end).unwrap();
    assert_eq!(rows(&rest.rows), rows(&store.rows));
    let hash = |store: &Store| mvcc::hash_kv(&store.rows, &store.state(), 0).unwrap();
    assert_eq!(hash(&rest), hash(&store));
    for store in [&mut rest, &mut store] {
        store.sweep(1);
        store.compact(6).unwrap();
        store.sweep(1);
    }
    assert_eq!(rows(&rest.rows), rows(&store.rows));
    assert_eq!(rest.machine.size_in_use_bytes(), store.machine.size_in_use_bytes());
}

#[test]
fn revisions_are_bumped_and_marked_compacted_on_request() {
    let mut store = history();
    let bumped = Adopted { scheduled_compaction: 0, bump: 1_000, mark_compacted: true };
    let mut adopted = adopt_rows(-1, &vec![], &rows(&store.rows), 9, bumped).unwrap();
    assert_eq!(adopted.state(), State { revision: 1_006, compact_revision: 1_006 });
    assert_eq!(adopted.get("c"), store.get("c"));
    assert_eq!(adopted.put("d", "1"), 1_007);
    // As `etcdutl snapshot restore` writes it.
    store.put("e", "1");
    let mut rows = rows(&store.rows);
    rows.push(([&900i64.to_be_bytes()[..], b"_", &[0; 8]].concat(), vec![]));
    let end = Adopted { scheduled_compaction: 900, ..Default::default() };
    assert_eq!(adopt_rows(-1, &vec![], &rows, 9, end).unwrap().state(), State { revision: 900, compact_revision: 900 });
    let end = Adopted { bump: u64::MAX, mark_compacted: true, ..Default::default() };
    assert!(matches!(adopt_rows(-1, &vec![], &rows, 9, end), Err(AdoptError::Revision { .. })));
}

#[test]
fn malformed_etcd_rows_are_rejected_with_their_bucket_and_key() {
    let key = |main: i64| [&main.to_be_bytes()[..], b"_", &[0; 8]].concat();
    let kv = KeyValue { key: "k".into(), create_revision: 2, mod_revision: 2, version: 1, ..Default::default() };
    let rejected =
        |key: Vec<u8>, value: Vec<u8>| match adopt_rows(-1, &vec![], &vec![(key, value)], 1, Adopted::default()) {
            Err(error @ AdoptError::Malformed { .. }) => error.to_string(),
            Err(error) => panic!("{error}"),
            Ok(_) => panic!("it was taken"),
        };
    assert!(rejected(vec![1; 3], vec![]).contains("010101"));
    for main in [0, -1, i64::MAX] {
        assert!(rejected(key(main), kv.encode_to_vec()).contains("not a revision"));
    }
    assert!(rejected(key(3), kv.encode_to_vec()).contains("contradict"));
    assert!(rejected(key(2), vec![0xff; 9]).contains("not a KeyValue"));
    assert!(rejected(key(2), KeyValue { key: Bytes::new(), ..kv.clone() }.encode_to_vec()).contains("no key"));
    let mut store = Store::new();
    store.apply(put("k", "")).unwrap();
    assert_eq!(
        adopt_rows(-1, &vec![], &vec![(key(2), kv.encode_to_vec())], 1, Adopted::default()).unwrap().get("k"),
        store.get("k")
    );
    let twice = vec![(key(2), kv.encode_to_vec()), ([&key(2)[..], b"t"].concat(), kv.encode_to_vec())];
    let rejected_twice = adopt_rows(-1, &vec![], &twice, 1, Adopted::default()).err().unwrap().to_string();
    assert!(rejected_twice.contains("another change"), "{rejected_twice}");
    let lease = leasepb::Lease { id: 3, ttl: 9, remaining_ttl: 0 }.encode_to_vec();
    assert!(adopt_rows(-1, &vec![(4i64.to_be_bytes().to_vec(), lease)], &vec![], 1, Adopted::default()).is_err());
}

#[test]
fn an_import_writes_no_copies_of_the_applied_row_until_the_first_entry() {
    let mut source = Store::new();
    source.put("a", "1");
    source.put("b", "2");
    let mut store = adopt(&source.rows, 1);
    let has_row =
        |store: &Store| Family::ALL.map(|family| store.rows.get(family, mvcc::APPLIED_KEY).unwrap().is_some());
    assert_eq!(has_row(&store), Family::ALL.map(|family| family == Family::Meta));

    store.put("c", "3");
    assert_eq!(has_row(&store), Family::ALL.map(|_| true));
}
