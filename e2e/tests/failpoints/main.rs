//! Real servers that exit at named failpoints, between any two steps that a crash may separate: writing and syncing the
//! log, its segments, the database's batches and flushes, the sweep, every step of a snapshot and of a recovery. Each
//! is restarted and must still have every acknowledged write.
//!
//! A release build has no failpoints, which `scripts/try-programs.sh` checks.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

mod conversion;
mod promotion;
mod recovery;
mod server;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::{
    self as pb, CompactionRequest, DefragmentRequest, HashKvRequest, PutRequest, RangeRequest,
};
use quorate_e2e::crash::workspace::Workspace;
use quorate_testkit::Member;
use server::{await_revision, member, promote, settled};
use tonic::transport::Channel;

/// Keys that the load writes in turn, so that there is always something to sweep.
const KEYS: u64 = 50;
/// Between two compactions, and how many revisions they leave.
const COMPACT_EVERY: u64 = 40;
const KEEP_REVISIONS: i64 = 30;
/// Between two defragmentations.
const DEFRAGMENT_EVERY: u64 = 90;
/// A failpoint must trigger within this many writes of the load.
const WRITES_MAX: u64 = 4_000;

/// A client's knowledge of one store.
#[derive(Default)]
struct Known {
    /// Key → value and revision of its newest acknowledged write.
    acknowledged: BTreeMap<String, (Vec<u8>, i64)>,
    /// Key → value of the write that got no response; it may have been applied.
    unknown: BTreeMap<String, Vec<u8>>,
    /// The newest revision that a compaction was acknowledged at.
    compacted: i64,
}

impl Known {
    /// Writes a key; the write must be acknowledged.
    async fn put(&mut self, server: &Member, key: String, value: Vec<u8>) {
        let put = PutRequest { key: key.clone().into(), value: value.clone().into(), ..Default::default() };
        let response = settled(async || server.kv().put(put.clone()).await).await.unwrap();
        self.acknowledged.insert(key, (value, response.header.unwrap().revision));
    }

    /// Writes, compacts and flushes until a request fails because the server has reached `point`. Values differ between rounds.
    async fn load_until_failure(&mut self, server: &Member, point: &str, round: u32, value_bytes: usize) {
        let kv = server.kv();
        for number in 0..WRITES_MAX {
            let key = format!("key-{:03}", number % KEYS);
            let mut value = format!("{number}-{round}").into_bytes();
            value.resize(value_bytes.max(value.len()), b'.');
            let put = PutRequest { key: key.clone().into(), value: value.clone().into(), ..Default::default() };
            let Ok(response) = settled(async || kv.clone().put(put.clone()).await).await else {
                self.unknown.insert(key, value);
                return;
            };
            let revision = response.header.unwrap().revision;
            self.unknown.remove(&key);
            self.acknowledged.insert(key, (value, revision));
            if number % COMPACT_EVERY == COMPACT_EVERY - 1 {
                let at = revision - KEEP_REVISIONS;
                let request = CompactionRequest { revision: at, physical: number % 80 == 79 };
                match settled(async || kv.clone().compact(request).await).await {
                    Ok(_) => self.compacted = at,
                    // An earlier attempt that got no response has succeeded.
                    Err(status) if status.message().contains("has been compacted") => self.compacted = at,
                    Err(_) => return,
                }
            }
            if number % DEFRAGMENT_EVERY == DEFRAGMENT_EVERY - 1
                && settled(async || server.maintenance().defragment(DefragmentRequest {}).await).await.is_err()
            {
                return;
            }
        }
        panic!("{point} did not trigger within {WRITES_MAX} writes");
    }

    /// Checks that acknowledged writes exist, compacted ones do not, and that there are no others.
    async fn check(&self, server: &Member) {
        let all = RangeRequest { key: "key-".into(), range_end: "key.".into(), ..Default::default() };
        let kv = server.kv().max_decoding_message_size(usize::MAX);
        let response = settled(async || kv.clone().range(all.clone()).await).await.unwrap();
        let revision = response.header.as_ref().unwrap().revision;
        let found: BTreeMap<String, (Vec<u8>, i64)> = response
            .kvs
            .iter()
            .map(|row| (String::from_utf8(row.key.to_vec()).unwrap(), (row.value.to_vec(), row.mod_revision)))
            .collect();
        for (key, (value, at)) in &self.acknowledged {
            let (held, held_at) = found.get(key).unwrap_or_else(|| panic!("{key} of revision {at} is lost"));
            let newer = self.unknown.get(key) == Some(held) && held_at > at;
            assert!(
                newer || (held == value && held_at == at),
                "{key} was acknowledged at {at}, held is one of {held_at}"
            );
        }
        for key in found.keys() {
            assert!(self.acknowledged.contains_key(key) || self.unknown.contains_key(key), "{key} came from nowhere");
        }
        assert!(found.values().all(|(_, at)| *at <= revision));
        self.check_compaction(&kv, all).await;
    }

    async fn check_compaction(&self, kv: &KvClient<Channel>, all: RangeRequest) {
        if self.compacted == 0 {
            return;
        }
        for serializable in [false, true] {
            let below = RangeRequest { revision: self.compacted - 1, serializable, ..all.clone() };
            let status = settled(async || kv.clone().range(below.clone()).await).await.unwrap_err();
            assert!(status.message().contains("has been compacted"), "a read below the compaction says {status}");
        }
        let at = RangeRequest { revision: self.compacted, ..all };
        let status = settled(async || kv.clone().range(at.clone()).await).await;
        // A compaction that got no response may have compacted further.
        let further = status.as_ref().is_err_and(|status| status.message().contains("has been compacted"));
        assert!(status.is_ok() || further, "a read at the compaction says {status:?}");
    }
}

async fn hash(server: &Member) -> (u32, i64, i64) {
    let response = settled(async || server.maintenance().hash_kv(HashKvRequest { revision: 0 }).await).await.unwrap();
    (response.hash, response.hash_revision, response.compact_revision)
}

/// One member dies at the failpoint after passing it `passes` times. This runs twice, so that the second run starts
/// from the state that the first one left.
async fn a_member_that_dies_at(point: &str, passes: u32, value_bytes: usize) {
    let dir = Workspace::create().unwrap();
    let mut server = member(&dir, "alone", None);
    let mut known = Known::default();
    for round in 0..2 {
        server.start_with_failpoints(&format!("{point}={}*off->panic", passes + round));
        server.serves_before_exit().await;
        known.load_until_failure(&server, point, round, value_bytes).await;
        server.until_exit().await;
        assert!(server.log_tail().contains(point), "the log names {point}: {}", server.log_tail());
        server.start();
        server.until_serving().await;
        known.check(&server).await;
        let before = hash(&server).await;
        server.kill();
        server.start();
        server.until_serving().await;
        assert_eq!(hash(&server).await, before, "a further restart holds the same");
        server.kill();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_holds_what_it_acknowledged_when_it_dies_around_a_write_of_the_log() {
    for point in ["wal::before_write", "wal::before_sync", "wal::after_sync"] {
        a_member_that_dies_at(point, 60, 16).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_holds_what_it_acknowledged_when_it_dies_between_two_segments_of_the_log() {
    for point in ["wal::before_segment", "wal::after_segment", "wal::before_cut", "wal::after_cut"] {
        a_member_that_dies_at(point, 0, 1_000_000).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_holds_what_it_acknowledged_when_it_dies_around_a_batch_or_a_flush_of_the_database() {
    for point in ["apply::before_write", "apply::after_write"] {
        a_member_that_dies_at(point, 110, 16).await;
    }
    // Unflushed bytes of the log call for a flush.
    for point in ["backend::before_flush", "backend::after_flush"] {
        a_member_that_dies_at(point, 0, 500_000).await;
    }
}

/// More keys than one part of a turn holds, put by transactions of as many as are taken.
const MANY_KEYS: usize = 60_032;
const PUTS_TOGETHER: usize = 128;

async fn put_many_keys(server: &Member) {
    for first in (0..MANY_KEYS).step_by(PUTS_TOGETHER) {
        let puts = (first..first + PUTS_TOGETHER).map(|number| {
            let put = PutRequest { key: format!("key-{number:08}").into(), value: "v".into(), ..Default::default() };
            pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
        });
        server.kv().txn(pb::TxnRequest { success: puts.collect(), ..Default::default() }).await.unwrap();
    }
}

fn many_keys() -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: "key-".into(), range_end: "key.".into(), ..Default::default() }
}

/// Counts the keys in the applied state.
async fn count_many_keys(server: &Member) -> i64 {
    let pb::DeleteRangeRequest { key, range_end, .. } = many_keys();
    let request = RangeRequest { key, range_end, count_only: true, serializable: true, ..Default::default() };
    server.kv().range(request).await.unwrap().into_inner().count
}

/// The lease's remaining TTL, once the server reports it; 0 if the lease does not exist.
async fn keep_alive(server: &Member, id: i64) -> i64 {
    loop {
        let requests = futures::stream::iter([pb::LeaseKeepAliveRequest { id }]);
        let Ok(responses) = server.lease().lease_keep_alive(requests).await else { continue };
        if let Ok(Some(response)) = responses.into_inner().message().await {
            return response.ttl;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_that_is_kept_alive_outlives_a_request_that_takes_longer_than_its_time() {
    tokio::join!(a_lease_outlives_a_large_request(true), a_lease_outlives_a_large_request(false));
}

/// Runs on a member that is alone, or that has a learner and so must confirm its leadership.
async fn a_lease_outlives_a_large_request(is_alone: bool) {
    let dir = Workspace::create().unwrap();
    let mut server = member(&dir, "first", None);
    server.start_with_failpoints("apply::between_parts=sleep(11000)");
    server.until_serving().await;
    if !is_alone {
        let learner = member(&dir, "second", Some(&server));
        let add = pb::MemberAddRequest { peer_ur_ls: vec![learner.peer_url()], is_learner: true };
        server.cluster().member_add(add).await.unwrap();
    }
    put_many_keys(&server).await;
    let (id, ttl) = (7, 10);
    server.lease().lease_grant(pb::LeaseGrantRequest { ttl, id }).await.unwrap();
    let leased = PutRequest { key: "leased".into(), lease: id, ..Default::default() };
    server.kv().put(leased).await.unwrap();
    assert_eq!(keep_alive(&server, id).await, ttl, "{}", server.log_tail());
    let mut kv = server.kv();
    let deletes = tokio::spawn(async move { kv.delete_range(many_keys()).await });
    // On a slow machine its client times out before all keys are deleted.
    while !deletes.is_finished() || count_many_keys(&server).await > 0 {
        // After that time a client takes the lease for lost.
        let renewed = tokio::time::timeout(Duration::from_secs(ttl.unsigned_abs()), keep_alive(&server, id)).await;
        assert_eq!(renewed, Ok(ttl), "{}", server.log_tail());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert_eq!(keep_alive(&server, id).await, ttl, "{}", server.log_tail());
    let leased = RangeRequest { key: "leased".into(), ..Default::default() };
    assert_eq!(server.kv().range(leased).await.unwrap().into_inner().count, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_dies_in_the_middle_of_a_large_delete_applies_all_of_it_after_a_restart() {
    let dir = Workspace::create().unwrap();
    let mut server = member(&dir, "alone", None);
    server.start_with_failpoints("apply::between_parts=panic");
    server.until_serving().await;
    put_many_keys(&server).await;
    let (_, revision, _) = hash(&server).await;
    let all = many_keys();
    assert!(server.kv().delete_range(all.clone()).await.is_err());
    server.until_exit().await;
    assert!(server.log_tail().contains("apply::between_parts"), "{}", server.log_tail());
    server.start();
    server.until_serving().await;
    let range = RangeRequest { key: all.key, range_end: all.range_end, count_only: true, ..Default::default() };
    let response = server.kv().range(range.clone()).await.unwrap().into_inner();
    assert_eq!(
        (response.count, response.header.unwrap().revision),
        (0, revision + 1),
        "it was in the log: {}",
        server.log_tail()
    );
    let before = server.kv().range(RangeRequest { revision, ..range }).await.unwrap().into_inner();
    assert_eq!(before.count, i64::try_from(MANY_KEYS).unwrap(), "and it is one revision");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_holds_what_it_acknowledged_when_it_dies_around_a_step_of_the_sweep() {
    for point in ["sweep::before_write", "sweep::after_write"] {
        a_member_that_dies_at(point, 1, 16).await;
    }
}

/// A kill separates the compaction's apply from its flush; reads below the compact revision must still fail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acknowledged_but_unflushed_compaction_hides_older_revisions_after_a_restart() {
    let dir = Workspace::create().unwrap();
    let mut server = member(&dir, "alone", None);
    server.start_with_failpoints("backend::before_flush=panic");
    server.until_serving().await;
    let mut known = Known::default();
    for number in 0..20 {
        let (key, value) = (format!("key-{:03}", number % 3), format!("{number}").into_bytes());
        known.put(&server, key, value).await;
    }
    known.compacted = 15;
    server.kv().compact(CompactionRequest { revision: 15, physical: false }).await.unwrap();
    server.kill();
    server.start();
    server.until_serving().await;
    known.check(&server).await;
}

/// A joiner gets a snapshot, because the log that it wants was cut, and one of the two dies at the point.
async fn a_joiner_catches_up_although(point: &str, joiner_dies: bool) {
    let dir = Workspace::create().unwrap();
    let mut leader = member(&dir, "first", None);
    leader.start();
    leader.until_serving().await;
    let mut known = Known::default();
    // More than one segment, so that the log's beginning goes with the flush.
    for number in 0..160u32 {
        let (key, value) = (format!("key-{number:03}"), vec![b'.'; 1_000_000]);
        known.put(&leader, key, value).await;
    }
    leader.maintenance().defragment(DefragmentRequest {}).await.unwrap();
    if !joiner_dies {
        leader.kill();
        leader.start_with_failpoints(&format!("{point}=panic"));
        leader.until_serving().await;
    }
    let mut joiner = member(&dir, "second", Some(&leader));
    let add = pb::MemberAddRequest { peer_ur_ls: vec![joiner.peer_url()], is_learner: true };
    let joiner_id = leader.cluster().member_add(add).await.unwrap().into_inner().member.unwrap().id;
    joiner.start_with_failpoints(&if joiner_dies { format!("{point}=panic") } else { String::new() });
    let dies = if joiner_dies { &mut joiner } else { &mut leader };
    dies.until_exit().await;
    assert!(dies.log_tail().contains(point), "the log names {point}: {}", dies.log_tail());
    dies.start();
    leader.until_serving().await;
    let expected = hash(&leader).await;
    await_revision(&joiner, expected.1).await;
    // A learner does not serve HashKV.
    promote(&leader, joiner_id).await;
    joiner.until_serving().await;
    assert_eq!(hash(&joiner).await, expected, "both hold the same");
    known.check(&leader).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joiner_that_dies_at_any_step_of_an_installation_catches_up() {
    for point in [
        "snapshot::before_marker",
        "snapshot::before_pointer",
        "snapshot::after_pointer",
        "snapshot::after_opening",
        "snapshot::before_removing_the_old",
    ] {
        a_joiner_catches_up_although(point, true).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joiner_catches_up_although_the_leader_dies_while_it_takes_the_snapshot() {
    a_joiner_catches_up_although("backend::before_checkpoint", false).await;
}
