//! Tests of the spans that the members of a cluster export. With QUORATE_TEST_LONG=1 (`make test-long`), the spans pass
//! through the real OpenTelemetry Collector.

use std::collections::BTreeMap;

use quorate_api::admin::RebuildRequest;
use quorate_api::admin::recovery_client::RecoveryClient;
use quorate_api::etcdserverpb::PutRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::otlp;
use quorate_testkit::{Cluster, Collector, OtelCollector, TIMEOUT};
use tokio::net::TcpListener;
use tokio::sync::mpsc::Receiver;
use tonic::Request;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

const TRACE: u128 = 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736;
const CALLER: u64 = 0x00f0_67aa_0ba9_02b7;
const STATE: &str = "vendor=abc,ot=th:8";
const PUT: &str = "etcdserverpb.KV/Put";

/// A cluster with tracing enabled, and the spans that it exports.
async fn traced_cluster(members: usize) -> (Cluster, Receiver<otlp::Span>, Option<OtelCollector>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own = listener.local_addr().unwrap().to_string();
    let (service, exported) = Collector::service();
    tokio::spawn(Server::builder().add_service(service).serve_with_incoming(TcpIncoming::from(listener)));
    let real = quorate_testkit::is_long_run().then(|| OtelCollector::forwarding_to(&own));
    let address = format!("--distributed-tracing-address={}", real.as_ref().map_or(&own, |real| &real.address));
    (Cluster::start(members, &["--enable-distributed-tracing", &address]), exported, real)
}

fn sampled<T>(mut request: Request<T>) -> Request<T> {
    request.metadata_mut().insert("traceparent", format!("00-{TRACE:032x}-{CALLER:016x}-01").parse().unwrap());
    request.metadata_mut().insert("tracestate", STATE.parse().unwrap());
    request
}

#[tokio::test(flavor = "multi_thread")]
async fn a_put_at_a_follower_joins_the_callers_trace_with_spans_from_all_three_members() {
    let (cluster, mut exported, _collector) = traced_cluster(3).await;
    let put = || Request::new(PutRequest { key: "key".into(), value: "hunter2".into(), ..PutRequest::default() });
    // These puts are not sampled. After them, every member is connected to the leader and has caught up.
    for member in 0..3 {
        KvClient::new(cluster.channel(member).await).put(put()).await.unwrap();
    }
    let follower = (cluster.leader(0, None).await + 1) % 3;

    KvClient::new(cluster.channel(follower).await).put(sampled(put())).await.unwrap();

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
        let span = tokio::time::timeout(TIMEOUT, exported.recv()).await;
        let span = span.unwrap_or_else(|_| panic!("spans are missing: {spans:#?}"));
        // A member may still be applying one of the earlier puts.
        spans.extend(span.filter(|span| span.name != "await_apply"));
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
    assert_eq!(spans.iter().find(|span| span.name == "propose").unwrap().trace_state, STATE);
    assert!(!format!("{spans:?}").contains("hunter2"), "{spans:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_has_no_metrics_reports_its_status_in_its_span() {
    let (cluster, mut exported, _collector) = traced_cluster(1).await;

    // The only member has no peer to rebuild its data from.
    let mut client = RecoveryClient::new(cluster.channel(0).await);
    let status = client.rebuild(sampled(Request::new(RebuildRequest::default()))).await.unwrap_err();

    let span = tokio::time::timeout(TIMEOUT, exported.recv()).await.unwrap().unwrap();
    let code = span.attributes.iter().find(|attribute| attribute.key == "rpc.grpc.status_code");
    let code = code.and_then(|code| code.value.clone()?.value);
    assert_eq!(code, Some(otlp::any_value::Value::IntValue(status.code() as i64)), "{span:?}");
}
