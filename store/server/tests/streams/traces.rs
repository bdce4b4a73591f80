//! Tests of the spans that the members of a cluster export for a write.

use std::collections::BTreeMap;

use quorate_api::etcdserverpb::PutRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::otlp;
use quorate_testkit::{Cluster, Collector, PATIENCE};
use tokio::net::TcpListener;
use tonic::Request;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

const TRACE: u128 = 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736;
const CALLER: u64 = 0x00f0_67aa_0ba9_02b7;
const PUT: &str = "etcdserverpb.KV/Put";

#[tokio::test(flavor = "multi_thread")]
async fn a_put_at_a_follower_joins_the_callers_trace_with_spans_from_all_three_members() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("--distributed-tracing-address={}", listener.local_addr().unwrap());
    let (service, mut exported) = Collector::service();
    let collector = Server::builder().add_service(service);
    tokio::spawn(collector.serve_with_incoming(TcpIncoming::from(listener)));
    let cluster = Cluster::start(3, &["--enable-distributed-tracing", &address]);
    let put = || Request::new(PutRequest { key: "key".into(), value: "hunter2".into(), ..PutRequest::default() });
    // These puts are not sampled. After them, every member is connected to the leader and has caught up.
    for member in 0..3 {
        KvClient::new(cluster.channel(member).await).put(put()).await.unwrap();
    }
    let follower = (cluster.leader(0, None).await + 1) % 3;

    let mut request = put();
    request.metadata_mut().insert("traceparent", format!("00-{TRACE:032x}-{CALLER:016x}-01").parse().unwrap());
    KvClient::new(cluster.channel(follower).await).put(request).await.unwrap();

    let expected = BTreeMap::from([
        (PUT, 1),
        ("propose", 1),
        ("queue", 1),
        ("forward", 1),
        ("wal_sync", 3),
        ("replicate", 2),
        ("apply", 3),
        ("respond", 1),
    ]);
    let mut spans: Vec<otlp::Span> = Vec::new();
    while spans.len() < expected.values().sum() {
        let span = tokio::time::timeout(PATIENCE, exported.recv()).await;
        spans.extend(span.unwrap_or_else(|_| panic!("spans are missing: {spans:#?}")));
    }
    let id_of = |name: &str| spans.iter().find(|span| span.name == name).unwrap().span_id.to_vec();
    let mut counts = BTreeMap::new();
    for span in &spans {
        *counts.entry(span.name.as_str()).or_insert(0) += 1;
        let parent = match span.name.as_str() {
            PUT => CALLER.to_be_bytes().to_vec(),
            "propose" | "respond" => id_of(PUT),
            _ => id_of("propose"),
        };
        assert_eq!((&span.trace_id[..], &span.parent_span_id[..]), (&TRACE.to_be_bytes()[..], &parent[..]), "{span:?}");
    }
    assert_eq!(counts, expected);
    assert!(!format!("{spans:?}").contains("hunter2"), "{spans:?}");
}
