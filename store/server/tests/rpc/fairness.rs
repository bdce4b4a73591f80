//! Bursts wait for memory instead of failing, and a stalled client does not lock out the others.

use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{self as pb};
use quorate_testkit::Server;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tonic::transport::Endpoint;

use crate::alone::metric;
use crate::client::{Client, Op};
use crate::raw::Call;

const MIB: usize = 1 << 20;
const BUDGET: &str = "--memory-budget-bytes=67108864";
/// The budget, as much for RocksDB, and the fixed part.
const PEAK_BYTES_MAX: usize = 256 * MIB;
const CLOSED: &str = "quorate_memory_closed_connections_total";
const REQUESTS: &str = "quorate_memory_charged_bytes{part=\"requests\"}";
const RESPONSES: &str = "quorate_memory_charged_bytes{part=\"answers\"}";

async fn start() -> (Server, Client) {
    let server = Server::quorate(&[BUDGET]);
    let mut client = Client::connect(&server.address()).await;
    client.kv.put(large_put()).await.unwrap();
    (server, client)
}

fn large_put() -> pb::PutRequest {
    pb::PutRequest { key: "large".into(), value: vec![b'v'; MIB].into(), ..Default::default() }
}

/// A client that receives no data.
async fn frozen(server: &Server) -> Client {
    let endpoint = Endpoint::try_from(format!("http://{}", server.address())).unwrap();
    Client::over(endpoint.initial_stream_window_size(0).connect().await.unwrap())
}

async fn until_at_least(server: &Server, name: &str, value: usize) {
    let reached = async {
        while metric(server, name).await < i64::try_from(value).unwrap() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), reached).await.expect(name);
}

fn assert_bounded(server: &Server) {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()).unwrap();
    assert!(kib.parse::<usize>().unwrap() << 10 <= PEAK_BYTES_MAX, "peak RSS: {kib} KiB");
}

#[tokio::test]
async fn a_burst_of_large_gets_is_served_in_bounded_memory() {
    let (server, client) = start().await;
    let get = async |mut client: Client| client.get("large").await.kvs[0].value.len();
    assert_eq!(join_all(vec![client; 400].into_iter().map(get)).await, [MIB; 400]);
    assert_bounded(&server);
}

#[tokio::test]
async fn a_burst_of_large_puts_is_served_in_bounded_memory() {
    let ((server, client), request) = (start().await, large_put());
    let put = async |mut client: Client| client.kv.put(request.clone()).await.unwrap();
    join_all(vec![client; 200].into_iter().map(put)).await;
    assert_bounded(&server);
}

#[tokio::test]
async fn a_burst_beyond_the_budget_waits_in_a_client_that_retries_like_etcds() {
    const PUTS: usize = 1_500;
    let (server, mut client) = start().await;
    let request = pb::PutRequest { key: "k".into(), value: vec![b'v'; 70_000].into(), ..Default::default() };
    let put = async |mut client: Client| {
        for retries in 0..100 {
            let mut request = tonic::Request::new(request.clone());
            request.metadata_mut().insert("client-api-version", "3.7".parse().unwrap());
            let Err(error) = client.kv.put(request).await else { return retries };
            assert_eq!(error.message(), quorate_api::Error::NoConnection.message());
        }
        panic!("the client has used all its attempts");
    };
    let retries: usize = join_all(vec![client.clone(); PUTS].into_iter().map(put)).await.into_iter().sum();
    assert!(retries > 0, "the burst exceeds the budget");
    assert_eq!(client.get("k").await.kvs[0].version, i64::try_from(PUTS).unwrap(), "each put has taken effect once");
    assert_bounded(&server);
}

#[tokio::test]
async fn transactions_that_copy_large_values_are_applied_in_bounded_memory() {
    let (server, mut client) = start().await;
    let mut success = Vec::new();
    for key in 0..40 {
        let put = pb::PutRequest { key: format!("k{key}").into(), ..large_put() };
        client.kv.put(put.clone()).await.unwrap();
        let put = pb::PutRequest { key: put.key, ignore_value: true, ..Default::default() };
        success.push(pb::RequestOp { request: Some(Op::RequestPut(put)) });
    }
    let request = pb::TxnRequest { success, ..Default::default() };
    let txn = async |mut client: Client| client.kv.txn(request.clone()).await.unwrap();
    join_all(vec![client.clone(); 3].into_iter().map(txn)).await;
    let copied = client.get("k39").await.kvs.remove(0);
    assert!(copied.version == 4 && copied.value == large_put().value);
    assert_bounded(&server);
}

#[tokio::test]
async fn a_client_that_reads_no_response_holds_only_its_share() {
    let (server, mut client) = start().await;
    for mut frozen in vec![frozen(&server).await; 80] {
        tokio::spawn(async move { frozen.get("large").await });
    }
    until_at_least(&server, "etcd_mvcc_range_total", 80).await;
    until_at_least(&server, "quorate_memory_largest_connection_bytes", 16 * MIB).await;
    client.kv.put(large_put()).await.unwrap();
    assert_eq!(client.get("large").await.kvs[0].value.len(), MIB);
    assert!(metric(&server, RESPONSES).await < 36 << 20);
    assert_eq!(metric(&server, CLOSED).await, 0, "no other client has waited for its memory");
}

#[tokio::test]
async fn a_write_behind_unread_responses_waits_until_its_deadline_on_an_idle_cluster() {
    let (server, _client) = start().await;
    let mut frozen = frozen(&server).await;
    for mut frozen in vec![frozen.clone(); 80] {
        tokio::spawn(async move { frozen.get("large").await });
    }
    until_at_least(&server, "quorate_memory_largest_connection_bytes", 16 * MIB).await;
    let put = frozen.kv.put(pb::PutRequest { key: "large".into(), prev_kv: true, ..Default::default() });
    // The member's request timeout is at most 7 s.
    let response = tokio::time::timeout(Duration::from_secs(9), put).await;
    assert!(response.is_err(), "{:?}", response.map(|response| response.err()));
}

#[tokio::test]
async fn many_clients_that_read_no_response_are_closed_when_others_need_the_memory() {
    let (server, mut client) = start().await;
    for _ in 0..60 {
        let mut frozen = frozen(&server).await;
        tokio::spawn(
            async move { frozen.kv.range(pb::RangeRequest { key: "large".into(), ..Default::default() }).await },
        );
    }
    until_at_least(&server, "etcd_mvcc_range_total", 60).await;
    client.put("small", "v").await;
    assert_eq!(client.get("large").await.kvs[0].value.len(), MIB);
    until_at_least(&server, CLOSED, 1).await;
    assert!(server.stop().1.contains("closed a stalled connection"));
}

#[tokio::test]
async fn unfinished_requests_give_way_to_others_in_every_protocol() {
    let (server, mut client) = start().await;
    let (mut calls, mut streams) = (Vec::new(), Vec::new());
    for path in ["kv/put", "watch"] {
        let mut stream = TcpStream::connect(server.address()).await.unwrap();
        let request =
            format!("POST /v3/{path} HTTP/1.1\r\nHost: x\r\nContent-Length: 2000000\r\n\r\n{{\"{}", "A".repeat(MIB));
        stream.write_all(request.as_bytes()).await.unwrap();
        streams.push(stream);
    }
    until_at_least(&server, REQUESTS, 2 * MIB).await;
    for path in ["/etcdserverpb.KV/Put", "/etcdserverpb.Watch/Watch"].repeat(12) {
        let mut call = Call::open(&server.address(), path).await;
        call.send(&[0, 0, 0x1f, 0, 0]).await;
        calls.push(call);
    }
    client.put("small", "v").await;
    client.kv.put(large_put()).await.unwrap();
    until_at_least(&server, CLOSED, 4).await;
}

#[tokio::test]
async fn streams_that_send_without_reading_do_not_block_their_connection() {
    let (server, mut client) = start().await;
    let endpoint = Endpoint::try_from(format!("http://{}", server.address())).unwrap();
    let mut shared = Client::over(endpoint.initial_stream_window_size(1_000).connect().await.unwrap());
    let create = pb::WatchCreateRequest {
        key: "large".into(),
        range_end: vec![b'z'; 2_000].into(),
        start_revision: 1,
        ..Default::default()
    };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut streams = Vec::new();
    for _ in 0..30 {
        streams.push(shared.watch.watch(futures::stream::repeat(create.clone()).take(1_000)).await.unwrap());
    }
    client.put("other", "v").await;
    for _ in 0..20 {
        tokio::time::timeout(Duration::from_secs(120), shared.kv.put(large_put())).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn a_burst_of_writes_with_large_responses_gets_every_response() {
    let (server, client) = start().await;
    let op = |request| vec![pb::RequestOp { request: Some(request) }];
    let request = pb::TxnRequest {
        success: op(Op::RequestRange(pb::RangeRequest { key: "large".into(), ..Default::default() })),
        failure: op(Op::RequestPut(pb::PutRequest { key: "large".into(), ..Default::default() })),
        compare: Vec::new(),
    };
    let txn =
        async |mut client: Client| prost::Message::encoded_len(client.kv.txn(request.clone()).await.unwrap().get_ref());
    assert!(join_all(vec![client; 300].into_iter().map(txn)).await.into_iter().all(|bytes| bytes > MIB));
    assert_bounded(&server);
}

#[tokio::test]
async fn a_burst_of_compressed_puts_is_served() {
    let ((server, client), request) = (start().await, large_put());
    let put = async |client: Client| {
        client.kv.send_compressed(tonic::codec::CompressionEncoding::Gzip).put(request.clone()).await.unwrap()
    };
    join_all(vec![client; 80].into_iter().map(put)).await;
    assert_bounded(&server);
}

#[tokio::test]
async fn unread_watch_streams_share_the_events_that_they_have_read_from_the_history() {
    let (server, mut client) = start().await;
    // The first event leaves the ring of recent ones.
    for _ in 0..20 {
        client.kv.put(pb::PutRequest { key: "other".into(), ..large_put() }).await.unwrap();
    }
    let create = pb::WatchCreateRequest { key: "large".into(), start_revision: 1, ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let endpoint = Endpoint::try_from(format!("http://{}", server.address())).unwrap();
    let (mut slow, mut streams) =
        (Client::over(endpoint.initial_stream_window_size(1_000).connect().await.unwrap()), Vec::new());
    for _ in 0..300 {
        streams.push(slow.watch.watch(futures::stream::iter([create.clone()])).await.unwrap());
    }
    until_at_least(&server, "etcd_debugging_mvcc_events_total", 300).await;
    assert_bounded(&server);
}

#[tokio::test]
async fn unread_watch_streams_at_different_revisions_end_when_they_fill_the_budget() {
    const STREAMS: i64 = 100;
    let (server, mut client) = start().await;
    // The last ones fill the ring of recent events.
    for key in 0..STREAMS + 20 {
        client.kv.put(pb::PutRequest { key: key.to_string().into(), ..large_put() }).await.unwrap();
    }
    let endpoint = Endpoint::try_from(format!("http://{}", server.address())).unwrap();
    let (mut slow, mut streams) =
        (Client::over(endpoint.initial_stream_window_size(1_000).connect().await.unwrap()), Vec::new());
    for key in 0..STREAMS {
        let create = pb::WatchCreateRequest { key: key.to_string().into(), start_revision: 1, ..Default::default() };
        let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        streams.push(slow.watch.watch(futures::stream::iter([create])).await.unwrap());
    }
    let ended = r#"grpc_server_handled_total{grpc_code="Unavailable",grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"}"#;
    until_at_least(&server, ended, 20).await;
    drop(streams);
    assert!(server.stop().1.contains("bytes of unread watch events"));
}

#[tokio::test]
async fn unread_responses_of_small_reads_are_charged_and_hold_back_further_ones() {
    let (server, mut client) = start().await;
    client.put("medium", &"v".repeat(30_000)).await;
    for mut frozen in vec![frozen(&server).await; 1_500] {
        tokio::spawn(async move { frozen.get("medium").await });
    }
    until_at_least(&server, REQUESTS, 1_500 << 12).await;
    until_at_least(&server, RESPONSES, 15 * MIB).await;
    assert!(metric(&server, RESPONSES).await < 20 << 20);
    assert_eq!(client.get("large").await.kvs[0].value.len(), MIB);
}

/// Writes this many keys of 1 MiB, and returns the request for all of them.
async fn large_keys(client: &mut Client, count: usize) -> pb::RangeRequest {
    for key in 0..count {
        client.kv.put(pb::PutRequest { key: format!("k{key:03}").into(), ..large_put() }).await.unwrap();
    }
    pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }
}

#[tokio::test]
async fn a_list_above_the_budget_is_served_from_one_snapshot_and_blocks_no_other() {
    let (server, mut client) = start().await;
    let all = large_keys(&mut client, 70).await;
    let endpoint = Endpoint::try_from(format!("http://{}", server.address())).unwrap();
    // As a stream, the response is read only when the test asks for it.
    let mut paused = tonic::client::Grpc::new(endpoint.connect().await.unwrap()).max_decoding_message_size(usize::MAX);
    paused.ready().await.unwrap();
    let (path, codec) = ("/etcdserverpb.KV/Range".parse().unwrap(), tonic_prost::ProstCodec::default());
    let mut paused = paused.server_streaming(tonic::Request::new(all.clone()), path, codec).await.unwrap().into_inner();

    let mut kv = client.kv.clone().max_decoding_message_size(usize::MAX);
    let page = kv.range(pb::RangeRequest { limit: 69, ..all.clone() }).await.unwrap().into_inner();
    assert_eq!((page.kvs.len(), page.more, page.count), (69, true, 70));
    assert!(metric(&server, RESPONSES).await < 8 << 20);
    let delete = pb::DeleteRangeRequest { key: all.key, range_end: all.range_end, prev_kv: false };
    let revision = kv.delete_range(delete).await.unwrap().into_inner().header.unwrap().revision;
    kv.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    client.maintenance.defragment(pb::DefragmentRequest {}).await.unwrap();

    let list: pb::RangeResponse = paused.message().await.unwrap().unwrap();
    assert!(list.kvs.len() == 70 && list.kvs[..69] == page.kvs && list.kvs[69].value == large_put().value);
    assert_bounded(&server);
}

#[tokio::test]
async fn a_burst_of_range_streams_is_served_in_bounded_memory() {
    let (server, mut client) = start().await;
    let all = large_keys(&mut client, 12).await;
    let keys = async |number: usize| {
        let kv = Client::connect(&server.address()).await.kv;
        let mut kv = if number < 20 { kv.send_compressed(tonic::codec::CompressionEncoding::Gzip) } else { kv };
        let messages = kv.range_stream(all.clone()).await.unwrap().into_inner();
        messages.fold(0, async |keys, message| keys + message.unwrap().range_response.unwrap().kvs.len()).await
    };
    assert_eq!(join_all((0..40).map(keys)).await, [12; 40]);
    assert_bounded(&server);
}
