//! Tests the change log: what it records, how it is read, and how it reveals forks.

use quorate_api::admin::change::Kind;
use quorate_api::admin::timeline::Cause;
use quorate_api::admin::{Position, StateCheck};
use quorate_api::etcdserverpb as pb;

use super::fixture::*;
use crate::apply::changes::SPARE_RECORDS;
use crate::auth::Change;
use crate::backend::Family;
use crate::changes::{ChangeLog, ReadError, Reader, mismatch, rows_hash};
use crate::command::Request;
use crate::feature;

fn at(unix_ms: i64, requests: impl IntoIterator<Item = Request>) -> Vec<Request> {
    [Request::CommitTime { unix_ms }].into_iter().chain(requests).collect()
}

fn started() -> Store {
    let mut store = Store::new();
    store.turn(vec![vec![Request::FeatureLevel(feature::CHANGE_LOG)], at(1_000, [])]);
    store
}

fn head(store: &Store) -> Position {
    ChangeLog::load(&store.rows).unwrap().current().unwrap().1
}

fn add_role(name: &str) -> Request {
    Request::Auth(Change::AuthRoleAdd(pb::AuthRoleAddRequest { name: name.to_owned() }))
}

/// The changes after a position, read one at a time and verified as a client does.
fn read(store: &Store, mut position: Position) -> Result<Vec<String>, ReadError> {
    let (mut reader, mut found) = (Reader::open(&store.rows, &position)?, Vec::new());
    while let Some(change) = reader.read(&store.rows, 1)?.pop() {
        assert!(position.follow(&change), "{change:?}");
        let what = match change.kind.unwrap() {
            Kind::Key(_) => "key".to_owned(),
            Kind::Row(row) => format!("{}{}", if row.value.is_empty() { "-" } else { "+" }, row.bucket),
            Kind::Compaction(revision) => format!("compact {revision}"),
            Kind::Commit(position) => format!("commit {}", position.time_ms),
        };
        found.push(format!("{what}@{}", change.revision));
    }
    assert_eq!((position, position.rows_hash), (head(store), rows_hash(&store.machine)));
    Ok(found)
}

#[test]
fn changes_come_in_raft_order_with_commit_times_that_never_decrease() {
    let mut store = started();
    let start = head(&store);
    let compact = Request::Compact(pb::CompactionRequest { revision: 3, physical: false });
    store.turn(vec![
        at(2_000, [grant(7), put_leased("a", 7), add_role("r"), put_leased("b", 7)]),
        at(2_500, [delete("missing", ""), grant(7)]),
        at(1_500, [Request::LeaseRevoke { id: 7, expiry: None }]),
        vec![compact],
    ]);
    assert_eq!(
        read(&store, start).unwrap().join(", "),
        "+lease@1, key@2, +auth@2, +authRoles@2, key@3, commit 2000@3, key@4, key@4, -lease@4, commit 2000@4, compact 3@4, commit 2000@4"
    );
    store.sweep(100);
    assert!(matches!(read(&store, start), Err(ReadError::Compacted(1))));
}

#[test]
fn a_rolled_back_history_is_detected_even_after_its_records_are_deleted() {
    let (mut original, mut rolled_back) = (started(), started());
    let shared = head(&original);
    original.turn(vec![at(2_000, [put("lost", "v")])]);
    rolled_back.turn(vec![at(2_000, [put("new", "v")])]);
    assert!(matches!(read(&rolled_back, head(&original)), Err(ReadError::Diverged(2))), "in the same term");

    let mut restarted = started();
    restarted.term += 1;
    let churn = (0..SPARE_RECORDS + 20).map(|_| at(3_000, [grant(1), Request::LeaseRevoke { id: 1, expiry: None }]));
    restarted.turn(churn.collect());
    let records = restarted.rows.rows(Family::Meta).filter(|(key, _)| key.starts_with(b"zc")).count() as u64;
    assert!(records <= SPARE_RECORDS + 5, "{records}");
    assert!(matches!(read(&restarted, head(&original)), Err(ReadError::Diverged(2))));
    assert!(matches!(read(&restarted, shared), Err(ReadError::Compacted(1))));
}

#[test]
fn timelines_that_start_at_the_same_index_and_time_differ_by_their_first_commands() {
    let timeline = |key: &str| {
        let mut store = Store::new();
        store.turn(vec![vec![Request::FeatureLevel(feature::CHANGE_LOG)], at(1_000, [delete(key, "")])]);
        head(&store).timeline
    };
    assert_ne!(timeline("a"), timeline("b"));
}

#[test]
fn a_downgrade_ends_the_timeline_and_the_next_one_records_the_fork() {
    let mut store = started();
    store.turn(vec![at(2_000, [put("a", "1")])]);
    let last = head(&store);
    store.turn(vec![at(3_000, [Request::Downgrade { target: "3.6.0".to_owned() }]), at(3_001, [put("b", "1")])]);
    assert_eq!(ChangeLog::load(&store.rows).unwrap().current(), None);
    assert_eq!(store.machine.downgrade().unwrap().unreadable, store.machine.applied().index, "a late commit time");
    store.turn(vec![vec![Request::FeatureLevel(feature::CHANGE_LOG)], at(4_000, [put("c", "1")])]);
    let (timeline, _) = ChangeLog::load(&store.rows).unwrap().current().unwrap();
    assert_eq!((timeline.cause(), timeline.fork), (Cause::Start, Some(last)));
    assert!(matches!(read(&store, last), Err(ReadError::OtherTimeline(_))));
    assert_eq!(read(&store, timeline.start.unwrap()).unwrap(), ["key@4", "commit 4000@4"]);
}

#[test]
fn a_state_with_other_keys_or_leases_does_not_match_the_reported_hashes() {
    let state = |value, lease| {
        let mut store = started();
        store.turn(vec![at(2_000, [put("k", value), grant(lease)])]);
        store
    };
    let (start, end) = (head(&started()), head(&state("v", 1)));
    let check = StateCheck { revision: 2, rows_hash: end.rows_hash, keys_after: Some(start), keys_until: Some(end) };
    let found = [state("v", 1), state("w", 1), state("v", 2), started()];
    let found = found.map(|store| mismatch(&store.rows, &store.machine, &check).unwrap());
    assert_eq!(
        found,
        [None, Some("hash of the key changes"), Some("hash of leases, users and roles"), Some("revision")]
    );
}

#[test]
fn the_rows_of_the_change_log_keep_their_format() {
    let mut store = started();
    store.turn(vec![at(2_000, [put("k", "v"), grant(7)])]);
    let rows = store.rows.rows(Family::Meta).filter(|(key, _)| key.starts_with(b"z"));
    let checksum = rows.fold(0, |crc, (key, value)| crc32c::crc32c_append(crc32c::crc32c_append(crc, key), value));
    assert_eq!(checksum, 0x907b_13ad);
}
