//! The effect of large events with many watchers on a member's memory and on its other clients.

use std::time::Duration;

use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{self as pb};
use quorate_testkit::Server;
use tonic::Streaming;
use tonic::codec::CompressionEncoding;
use tonic::transport::{Channel, Endpoint};

use crate::alone::metric;
use crate::client::{Client, bytes};

const WATCHES: &str = "quorate_memory_charged_bytes{part=\"watches\"}";
const MEGABYTE: usize = 1_000_000;

/// A client that buffers only 64 KiB of each stream until it reads.
async fn slow(server: &Server) -> WatchClient<Channel> {
    let endpoint = Endpoint::try_from(format!("http://{}", server.address())).unwrap();
    let endpoint = endpoint.initial_stream_window_size(65_535).initial_connection_window_size(1 << 30);
    WatchClient::new(endpoint.connect().await.unwrap())
}

/// A stream with this many watchers on the key `k`, all with `prev_kv`.
async fn stream(client: &mut WatchClient<Channel>, watchers: usize) -> Streaming<pb::WatchResponse> {
    let create = pb::WatchCreateRequest { key: bytes("k"), prev_kv: true, ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut responses = client.watch(futures::stream::iter(vec![create; watchers])).await.unwrap().into_inner();
    for _ in 0..watchers {
        assert!(responses.message().await.unwrap().unwrap().created);
    }
    responses
}

async fn until(server: &Server, name: &str, is_reached: impl Fn(i64) -> bool) {
    let reached = async {
        while !is_reached(metric(server, name).await) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), reached).await.expect(name);
}

async fn next_value(responses: &mut Streaming<pb::WatchResponse>) -> bytes::Bytes {
    responses.message().await.unwrap().unwrap().events.remove(0).kv.unwrap().value
}

#[tokio::test]
async fn a_large_event_for_many_watchers_is_held_once_and_blocked_watchers_count_as_slow() {
    let server = Server::quorate(&["--memory-budget-bytes=67108864"]);
    let (mut client, mut slow) = (Client::connect(&server.address()).await, slow(&server).await);
    let mut streams = vec![stream(&mut slow, 300).await];
    for _ in 0..100 {
        streams.push(stream(&mut slow, 1).await);
    }
    let value = "v".repeat(MEGABYTE);
    // One is being sent, one is queued, and the watchers wait for the third.
    for pending in [299, 399] {
        client.put("k", &value).await;
        until(&server, "etcd_debugging_mvcc_pending_events_total", |events| events == pending).await;
    }
    client.put("k", "v").await;
    until(&server, "etcd_debugging_mvcc_slow_watcher_total", |watchers| watchers == 400).await;
    let charged = metric(&server, WATCHES).await;
    assert!((2_000_000..10_000_000).contains(&charged), "{charged}");
    assert_eq!(metric(&server, "quorate_memory_charged_bytes{part=\"answers\"}").await, 0);
    assert!(next_value(&mut streams[100]).await == value);
    drop(streams);
    until(&server, WATCHES, |bytes| bytes == 0).await;
}

#[tokio::test]
async fn unread_streams_that_fill_the_budget_do_not_block_requests() {
    const BUDGET: i64 = 1 << 20;
    let server = Server::quorate(&[&format!("--memory-budget-bytes={BUDGET}")]);
    let (mut client, mut slow) = (Client::connect(&server.address()).await, slow(&server).await);
    let mut responses = stream(&mut slow, 2).await;
    let value = "v".repeat(1_200_000);
    client.put("k", &value).await;
    until(&server, WATCHES, |bytes| bytes > BUDGET).await;
    client.put("other", "v").await;
    let all = pb::RangeRequest { key: bytes("a"), range_end: bytes("z"), keys_only: true, ..Default::default() };
    assert_eq!(client.kv.range(all).await.unwrap().into_inner().count, 2);
    assert!(next_value(&mut responses).await == value && next_value(&mut responses).await == value);
}

#[tokio::test]
async fn a_client_that_compresses_requests_gets_compressed_events_unless_they_are_long() {
    const SENT: &str = "etcd_network_client_grpc_sent_bytes_total";
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    let gzip = CompressionEncoding::Gzip;
    let mut responses = stream(&mut slow(&server).await.send_compressed(gzip).accept_compressed(gzip), 1).await;
    for (length, sent) in [(100_000, 0..20_000), (MEGABYTE, 1_000_000..1_200_000)] {
        let value = "v".repeat(length);
        client.put("k", &value).await;
        assert!(next_value(&mut responses).await == value);
        assert!(sent.contains(&metric(&server, SENT).await), "{length}");
    }
}
