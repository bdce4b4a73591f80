//! Tests of requests that touch more data than a member may hold in memory: they are applied in parts, or rejected with
//! the limit in the message. `make test-long` does the same with two million keys.

use std::time::{Duration, Instant};

use quorate_api::etcdserverpb::range_request::SortOrder;
use quorate_api::etcdserverpb::{self as pb, request_op::Request as Op};
use quorate_testkit::Member;

/// More keys than fit in one part of an apply batch, and the number for the long run.
const KEYS: usize = 60_000;
const KEYS_LONG: usize = 2_000_000;
const PUTS_TOGETHER: usize = 2_000;
const LEASE: i64 = 7;
/// Far more than the longer run takes.
const TIMEOUT: Duration = Duration::from_secs(1_200);
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// The maximum memory use of a member whose budget is a quarter of this.
const MEMORY_BYTES: u64 = 1 << 30;

fn keys() -> usize {
    if quorate_testkit::is_long_run() { KEYS_LONG } else { KEYS }
}

/// Puts so many keys, attached to this lease.
async fn fill(member: &Member, keys: usize, lease: i64) {
    for first in (0..keys).step_by(PUTS_TOGETHER) {
        let puts = (first..first + PUTS_TOGETHER).map(|number| {
            let key = format!("registry/events/default/{number:08}").into_bytes();
            let put = pb::PutRequest { key: key.into(), value: "v".into(), lease, ..Default::default() };
            pb::RequestOp { request: Some(Op::RequestPut(put)) }
        });
        member.kv().txn(pb::TxnRequest { success: puts.collect(), ..Default::default() }).await.unwrap();
    }
}

fn all() -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: "registry/".into(), range_end: "registry0".into(), prev_kv: false }
}

/// The key count and newest revision of the applied state; `None` while the member is not serving.
async fn count(member: &Member) -> Option<(i64, i64)> {
    let (key, range_end) = (all().key, all().range_end);
    let request = pb::RangeRequest { key, range_end, count_only: true, serializable: true, ..Default::default() };
    let response = member.kv().range(request).await.ok()?.into_inner();
    Some((response.count, response.header?.revision))
}

/// Waits until no key is left, which may take longer than the delete's request timeout. Returns the revision.
async fn until_empty(member: &Member) -> i64 {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match count(member).await {
            Some((0, revision)) => return revision,
            Some((count, _)) => assert_eq!(count, i64::try_from(keys()).unwrap(), "nobody sees a part of it"),
            None => {}
        }
        assert!(Instant::now() < deadline, "keys are left\n{}", member.log());
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

#[tokio::test]
async fn a_lease_and_a_range_of_any_number_of_keys_are_deleted_in_one_revision_and_in_bounded_memory() {
    let dir = tempfile::tempdir().unwrap();
    let budget = format!("--memory-budget-bytes={}", MEMORY_BYTES / 4);
    let member = Member::static_cluster(dir.path(), 1).remove(0);
    let mut member = member.with_flag(&budget).with_flag("--max-txn-ops=4096");
    member.start();
    member.put("first", "v").await;
    member.kv().delete_range(pb::DeleteRangeRequest { key: "first".into(), ..Default::default() }).await.unwrap();
    member.lease().lease_grant(pb::LeaseGrantRequest { ttl: 36_000, id: LEASE }).await.unwrap();
    for lease in [LEASE, 0] {
        fill(&member, keys(), lease).await;
        let before = count(&member).await.unwrap().1;
        // With many keys it takes longer than a request may.
        if lease == 0 {
            let _ = member.kv().delete_range(all()).await;
        } else {
            let _ = member.lease().lease_revoke(pb::LeaseRevokeRequest { id: lease }).await;
        }
        assert_eq!(until_empty(&member).await, before + 1, "lease {lease}");
    }
    let peak = member.peak_memory_bytes();
    assert!(peak < MEMORY_BYTES, "{} MiB were resident", peak >> 20);
    let revision = until_empty(&member).await;
    let hash = member.hash_kv(revision).await.hash;
    member.kill();
    member.start();
    assert_eq!((until_empty(&member).await, member.hash_kv(revision).await.hash), (revision, hash));
    assert!(member.peak_memory_bytes() < MEMORY_BYTES, "{} MiB for the restart", member.peak_memory_bytes() >> 20);
}

/// Runs `act` on a member with many keys in its memtables, and asserts that they are then flushed.
async fn is_flushed_after(act: impl AsyncFnOnce(&Member)) {
    /// Far less than the age at which everything is flushed.
    const SOON: Duration = Duration::from_secs(60);
    /// The member may write a few rows by itself. The deleted keys take megabytes.
    const LEFT_BYTES_MAX: f64 = 10_000.0;
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0).with_flag("--max-txn-ops=4096");
    member.start();
    member.put("first", "v").await;
    fill(&member, 34_000, 0).await;
    let unflushed = || member.metric("quorate_rocksdb_unflushed_bytes");
    assert!(unflushed() > LEFT_BYTES_MAX, "the puts alone caused a flush");
    act(&member).await;
    let deadline = Instant::now() + SOON;
    while unflushed() > LEFT_BYTES_MAX {
        assert!(Instant::now() < deadline, "each list still passes over them\n{}", member.log());
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

#[tokio::test]
async fn many_deleted_keys_leave_the_memory_without_a_further_write() {
    is_flushed_after(async |member| drop(member.kv().delete_range(all()).await.unwrap())).await;
}

#[tokio::test]
async fn many_compacted_versions_leave_the_memory_without_a_further_write() {
    is_flushed_after(async |member| {
        // Neither request deletes enough for a flush.
        for range_end in ["registry/events/default/00017000", "registry0"] {
            member.kv().delete_range(pb::DeleteRangeRequest { range_end: range_end.into(), ..all() }).await.unwrap();
        }
        let revision = count(member).await.unwrap().1;
        member.kv().compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn an_oversized_response_is_rejected_with_advice_before_anything_is_changed() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::static_cluster(dir.path(), 1).remove(0);
    let mut member = member.with_flag(&format!("--memory-budget-bytes={}", 16 << 20));
    member.start();
    for number in 0..12 {
        member.put(&format!("registry/{number:02}"), &"v".repeat(1 << 20)).await;
    }
    let range = pb::RangeRequest { key: "registry/".into(), range_end: "registry0".into(), ..Default::default() };
    let op = |request| pb::RequestOp { request: Some(request) };
    let put = op(Op::RequestPut(pb::PutRequest { key: "other".into(), ..Default::default() }));
    let ranges = (0..100).map(|_| op(Op::RequestRange(range.clone())));
    let reads = pb::TxnRequest { success: ranges.clone().collect(), ..Default::default() };
    let writes = pb::TxnRequest { success: ranges.chain([put]).collect(), ..Default::default() };
    let previous = pb::DeleteRangeRequest { prev_kv: true, ..all() };
    for rejected in [
        member.kv().range(pb::RangeRequest { sort_order: SortOrder::Descend.into(), ..range.clone() }).await.map(drop),
        member.kv().txn(reads).await.map(drop),
        member.kv().txn(writes).await.map(drop),
        member.kv().delete_range(previous).await.map(drop),
    ] {
        let status = rejected.unwrap_err();
        let text = status.message();
        assert!(
            text.contains("memory budget of 16 MiB (--memory-budget-bytes)") && text.contains("a limit"),
            "{status}"
        );
    }
    assert_eq!(member.count().await.0, 12, "nothing was changed");
    let last = pb::RangeRequest { limit: 1, sort_order: SortOrder::Descend.into(), ..range.clone() };
    let last = member.kv().range(last).await.unwrap().into_inner();
    assert_eq!((&last.kvs[0].key[..], last.count), (&b"registry/11"[..], 12), "what is passed needs no room");
    let page = member.kv().range(pb::RangeRequest { limit: 2, ..range }).await.unwrap().into_inner();
    assert_eq!((page.kvs.len(), page.count, page.more), (2, 12, true));
    // A response just within the limit succeeds: almost half of the budget, because it is held twice.
    let some = pb::DeleteRangeRequest { range_end: "registry/07".into(), prev_kv: true, ..all() };
    assert_eq!(
        member.kv().max_decoding_message_size(usize::MAX).delete_range(some).await.unwrap().into_inner().prev_kvs.len(),
        7
    );
    assert_eq!(member.kv().delete_range(all()).await.unwrap().into_inner().deleted, 5);
}
