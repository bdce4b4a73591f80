//! Checks that a count equals the number of listed keys, at the current and at old revisions, while keys are written,
//! deleted and compacted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_api::etcdserverpb as pb;
use quorate_testkit::Server;

use crate::client::{Client, Op, bytes};
use crate::metrics::page;

/// The memory of the index for counts.
const INDEX: &str = "quorate_memory_charged_bytes{part=\"counts\"} ";
const RANGES: [(&str, &str); 4] = [("k", "l"), ("k1", "k2"), ("k0500", "\0"), ("k0123", "k0999")];
const PAGE_KEYS: i64 = 100;
/// How far a compaction stays behind the newest revision.
const KEPT_REVISIONS: i64 = 100;

async fn index_bytes(server: &Server) -> u64 {
    let metrics = page(&server.address(), "/metrics").await;
    metrics.lines().find_map(|line| line.strip_prefix(INDEX)?.parse().ok()).unwrap()
}

/// Runs counts until the count index has been built.
async fn count_until_indexed(client: &mut Client, server: &Server) {
    while index_bytes(server).await == 0 {
        check(client, 0).await;
    }
}

/// Puts a hundred keys, starting at `first`, in one revision.
async fn put_hundred(client: &mut Client, first: usize) {
    let put = |number: usize| pb::PutRequest { key: bytes(&format!("k{:04}", number % 3_000)), ..Default::default() };
    let puts = (first..first + 100).map(|number| pb::RequestOp { request: Some(Op::RequestPut(put(number))) });
    client.kv.txn(pb::TxnRequest { success: puts.collect(), ..Default::default() }).await.unwrap();
}

/// Writes until `stops` is set.
async fn write(mut client: Client, stops: Arc<AtomicBool>) {
    for round in 0.. {
        if stops.load(Ordering::Relaxed) {
            return;
        }
        put_hundred(&mut client, round * 370).await;
        let (key, range_end) = (format!("k{:04}", round * 130 % 3_000), format!("k{:04}", (round * 130 + 90) % 3_000));
        let delete = pb::DeleteRangeRequest { key: bytes(&key), range_end: bytes(&range_end), prev_kv: false };
        client.kv.delete_range(delete).await.unwrap();
        client.put(&format!("k{:04}", round * 7 % 3_000), "v").await;
    }
}

/// Compares counts with lists at this revision, or at the newest one (0). Returns the newest one.
async fn check(client: &mut Client, revision: i64) -> i64 {
    let mut newest = 0;
    for (key, range_end) in RANGES {
        let range = pb::RangeRequest { key: bytes(key), range_end: bytes(range_end), revision, ..Default::default() };
        let count = pb::RangeRequest { count_only: true, ..range.clone() };
        let counted = client.kv.range(count).await.unwrap().into_inner();
        newest = counted.header.unwrap().revision;
        let range = pb::RangeRequest { revision: if revision == 0 { newest } else { revision }, ..range };
        let all = pb::RangeRequest { keys_only: true, ..range.clone() };
        let all = i64::try_from(client.kv.range(all).await.unwrap().into_inner().kvs.len()).unwrap();
        let first = pb::RangeRequest { limit: PAGE_KEYS, ..range.clone() };
        let first = client.kv.range(first).await.unwrap().into_inner();
        assert_eq!((counted.count, first.count, first.more), (all, all, all > PAGE_KEYS), "{range:?}");
        assert_eq!(i64::try_from(first.kvs.len()).unwrap(), all.min(PAGE_KEYS), "{range:?}");
    }
    newest
}

#[tokio::test]
async fn a_count_is_the_number_of_keys_that_are_listed_at_the_same_revision() {
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    for hundred in 0..20 {
        put_hundred(&mut client, hundred * 100).await;
    }
    assert_eq!(index_bytes(&server).await, 0, "there is no index before the first count");
    count_until_indexed(&mut client, &server).await;
    let stops = Arc::new(AtomicBool::new(false));
    let writer = tokio::spawn(write(Client::connect(&server.address()).await, stops.clone()));
    let mut compacted = 0;
    for round in 0..8 {
        let newest = check(&mut client, 0).await;
        for back in [1, 10, KEPT_REVISIONS / 2] {
            check(&mut client, (newest - back).max(compacted).max(1)).await;
        }
        if round % 4 == 3 && newest - KEPT_REVISIONS > compacted {
            compacted = newest - KEPT_REVISIONS;
            let compaction = pb::CompactionRequest { revision: compacted, physical: round % 8 == 3 };
            client.kv.compact(compaction).await.unwrap();
            check(&mut client, compacted).await;
        }
    }
    stops.store(true, Ordering::Relaxed);
    writer.await.unwrap();
    let newest = check(&mut client, 0).await;
    // All changes are about to be swept, also those that the index does not have.
    client.kv.compact(pb::CompactionRequest { revision: newest, physical: true }).await.unwrap();
    check(&mut client, newest).await;

    let server = Server::quorate_on(server.stop_and_keep());
    let mut client = Client::connect(&server.address()).await;
    check(&mut client, 0).await;
    count_until_indexed(&mut client, &server).await;
    put_hundred(&mut client, 2_950).await;
    let newest = check(&mut client, 0).await;
    check(&mut client, newest - 1).await;
}

#[tokio::test]
async fn the_index_is_extended_to_an_earlier_revision_that_is_counted_repeatedly() {
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    for hundred in 0..20 {
        put_hundred(&mut client, hundred * 100).await;
    }
    let earlier = client.kv.range(pb::RangeRequest { key: bytes("k"), ..Default::default() }).await.unwrap();
    let earlier = earlier.into_inner().header.unwrap().revision;
    // More changes than keys.
    for hundred in 0..40 {
        put_hundred(&mut client, hundred * 100).await;
    }
    count_until_indexed(&mut client, &server).await;
    let before = index_bytes(&server).await;
    for round in 0.. {
        check(&mut client, earlier).await;
        if index_bytes(&server).await > before {
            break;
        }
        assert!(round < 1_000, "its keys are still visited");
    }
    check(&mut client, earlier).await;
}

#[tokio::test]
async fn a_large_database_has_its_index_without_a_count_after_writes_and_after_a_restart() {
    const KEYS: usize = 270_000;
    let server = Server::quorate(&["--max-txn-ops=10000"]);
    let mut client = Client::connect(&server.address()).await;
    for first in (0..KEYS).step_by(10_000) {
        let put = |number: usize| pb::PutRequest { key: bytes(&format!("k{number:06}")), ..Default::default() };
        let puts = (first..first + 10_000).map(|number| pb::RequestOp { request: Some(Op::RequestPut(put(number))) });
        client.kv.txn(pb::TxnRequest { success: puts.collect(), ..Default::default() }).await.unwrap();
    }
    let counts_with_index = async |server: &Server| {
        let indexed = async { while index_bytes(server).await == 0 {} };
        tokio::time::timeout(quorate_testkit::TIMEOUT, indexed).await.unwrap();
        let count =
            pb::RangeRequest { key: bytes("k000007"), range_end: bytes("l"), count_only: true, ..Default::default() };
        let counted = Client::connect(&server.address()).await.kv.range(count).await.unwrap().into_inner();
        assert_eq!(usize::try_from(counted.count), Ok(KEYS - 7));
    };
    counts_with_index(&server).await;
    counts_with_index(&Server::quorate_on(server.stop_and_keep())).await;
}
