//! Tests that have no etcd counterpart: Quorate's HTTP endpoints, metadata rules, resource limits, and what must never
//! be logged.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use quorate_api::admin;
use quorate_api::admin::admin_client::AdminClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{self as pb};
use quorate_testkit::{Server, free_port};
use tokio::net::TcpStream;
use tonic::codec::CompressionEncoding;
use tonic::transport::Endpoint;
use tonic::{Code, Request};

use crate::client::{Client, Op, bytes};
use crate::json;
use crate::metrics::page;

#[tokio::test]
async fn the_service_manager_is_notified_of_readiness_and_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let receive = || {
        let mut heard = [0; 64];
        let length = socket.recv(&mut heard).unwrap();
        String::from_utf8_lossy(&heard[..length]).into_owned()
    };
    let server = Server::quorate_for_manager(&path);
    assert_eq!(receive(), "READY=1\n");
    Client::connect(&server.address()).await.put("k", "v").await;
    assert_eq!(server.stop().0, Some(0));
    assert_eq!(receive(), "STOPPING=1\n");
}

#[tokio::test]
async fn status_reports_the_identity_and_state_of_the_member() {
    let server = Server::quorate(&["--quota-backend-bytes=100000000"]);
    let mut client = Client::connect(&server.address()).await;
    client.put("k", "v").await;
    let status = client.maintenance.status(pb::StatusRequest {}).await.unwrap().into_inner();
    let header = status.header.unwrap();
    assert_eq!((status.version.as_str(), status.storage_version.as_str()), ("3.7.4", "3.7.0"));
    assert_eq!((status.leader, header.revision), (header.member_id, 2));
    assert_eq!(status.raft_applied_index, status.raft_index);
    assert_eq!((status.raft_term, status.db_size_quota), (header.raft_term, 100_000_000));
    assert!(status.db_size >= status.db_size_in_use && status.db_size_in_use > 0);
    assert!(status.errors.is_empty() && !status.is_learner && status.downgrade_info.is_some());
}

#[tokio::test]
async fn the_only_member_lists_itself() {
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    for linearizable in [true, false] {
        let list = client.cluster.member_list(pb::MemberListRequest { linearizable }).await.unwrap().into_inner();
        let header = list.header.unwrap();
        assert_eq!(header.revision, 0);
        assert_eq!(list.members.len(), 1);
        assert_eq!((list.members[0].id, list.members[0].name.as_str()), (header.member_id, "a"));
        assert_eq!(list.members[0].client_ur_ls, [format!("http://{}", server.address())]);
    }
}

#[tokio::test]
async fn transparent_huge_pages_are_disabled() {
    let server = Server::quorate(&[]);
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    assert!(status.lines().any(|line| line == "THP_enabled:\t0"), "{status}");
}

#[tokio::test]
async fn threads_use_a_shorter_scheduler_slice_than_the_default() {
    let server = Server::quorate(&[]);
    // Kernels before Linux 6.12 do not support custom slices.
    let usual = quorate::sys::sched::of(std::process::id()).unwrap();
    let expected = if usual.is_zero() { usual } else { quorate::sys::sched::SLICE };
    assert_eq!(quorate::sys::sched::of(server.pid()).unwrap(), expected);
}

#[tokio::test]
async fn clients_cannot_exhaust_the_file_descriptors_that_the_member_needs() {
    const HARD: usize = 400;
    // Enough to create several WAL segments and database tables in sequence.
    const MEBIBYTES: usize = 40;
    quorate::sys::fd_limit::raise().unwrap();
    let server = Server::quorate_with_files(200, HARD as u64);
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", server.pid())).unwrap();
    let words = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    let open_files = limits.lines().find(|line| line.starts_with("Max open files")).map(words).unwrap();
    assert_eq!(open_files[3..5], ["400", "400"], "{limits}");
    let mut client = Client::connect(&server.address()).await;
    let mut others = Vec::new();
    for _ in 0..HARD {
        others.push(TcpStream::connect(server.address()).await.unwrap());
    }
    let value = "v".repeat(1 << 20);
    for number in 0..MEBIBYTES {
        client.put(&format!("k{number}"), &value).await;
    }
    client.maintenance.defragment(pb::DefragmentRequest {}).await.unwrap();
    drop(others);
    let (code, log) = server.stop();
    assert!(code == Some(0) && !log.contains("os error 24"), "{code:?} {log}");
}

#[tokio::test]
async fn memory_is_locked_if_configured() {
    // The memory lock limit of other users may be too low.
    if !nix::unistd::geteuid().is_root() {
        return;
    }
    let server = Server::quorate(&["--memory-mlock"]);
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let locked = status.lines().find_map(|line| line.strip_prefix("VmLck:")).unwrap();
    let kilobytes: u64 = locked.trim().trim_end_matches(" kB").parse().unwrap();
    assert!(kilobytes > 10_000, "{locked}");
}

#[tokio::test]
async fn a_token_may_be_as_long_as_etcd_accepts() {
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    let mut request = Request::new(pb::RangeRequest { key: bytes("k"), ..Default::default() });
    request.metadata_mut().insert("token", "t".repeat(1 << 20).parse().unwrap());
    client.kv.range(request).await.unwrap();
}

#[tokio::test]
async fn http_endpoints_report_a_healthy_member_and_its_activity() {
    let server = Server::quorate(&["--metrics=extensive"]);
    let mut client = Client::connect(&server.address()).await;
    client.put("k", "v").await;
    client.get("k").await;
    for (path, expected) in [
        ("/health", r#"{"health":"true","reason":""}"#),
        ("/readyz", "ok\n"),
        ("/livez", "ok\n"),
        ("/version", r#"{"etcdserver":"3.7.4","etcdcluster":"3.7.0","storage":"3.7.0"}"#),
    ] {
        let text = page(&server.address(), path).await;
        assert_eq!(text, expected, "{path}");
    }
    let text = page(&server.address(), "/metrics").await;
    for line in [
        "etcd_server_has_leader 1",
        "etcd_server_is_leader 1",
        "etcd_mvcc_put_total 1",
        "etcd_mvcc_range_total 1",
        "etcd_debugging_mvcc_current_revision 2",
        r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1"#,
        r#"grpc_server_handling_seconds_count{grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1"#,
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
    }
    let positive = |name: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok());
        assert!(value.is_some_and(|value| value > 0.0), "{name} {value:?}");
    };
    for name in [
        "etcd_disk_wal_fsync_duration_seconds_count ",
        "etcd_disk_backend_commit_duration_seconds_count ",
        r#"etcd_server_apply_duration_seconds_count{op="Put",success="true",version="v3"} "#,
        "etcd_server_proposals_applied_total ",
        "etcd_server_leader_changes_seen_total ",
        "etcd_mvcc_db_total_size_in_bytes ",
        "etcd_network_client_grpc_received_bytes_total ",
        "etcd_network_client_grpc_sent_bytes_total ",
        "process_resident_memory_bytes ",
    ] {
        positive(name);
    }
}

#[tokio::test]
async fn metadata_is_checked_before_the_call() {
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    let mut request = Request::new(pb::RangeRequest { key: bytes("k"), ..Default::default() });
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    request.metadata_mut().insert("client-api-version", "3.7".parse().unwrap());
    client.kv.range(request).await.unwrap();
}

#[tokio::test]
async fn the_hash_of_all_rows_changes_only_when_they_do() {
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    let mut hash = async || client.maintenance.hash(pb::HashRequest {}).await.unwrap().into_inner().hash;
    let empty = hash().await;
    assert_eq!(hash().await, empty);
    Client::connect(&server.address()).await.put("k", "v").await;
    assert_ne!(hash().await, empty);
}

/// Even at debug level, the log must not contain values, passwords, user or admin tokens, or the content of failed
/// requests.
#[tokio::test]
async fn no_value_reaches_the_log() {
    const SECRET: &str = "hunter2-hunter2";
    const TOKEN: &str = "admin-token-0d4c9e";
    const WRONG_TOKEN: &str = "wrong-token-7b1f20";
    let (dir, admin_port) = (tempfile::tempdir().unwrap(), free_port());
    let token_file = dir.path().join("token");
    std::fs::write(&token_file, format!("{TOKEN}\n")).unwrap();
    let admin_url = format!("http://127.0.0.1:{admin_port}");
    let server = Server::quorate(&[
        "--log-level=debug",
        "--bcrypt-cost=4",
        "--warning-unary-request-duration=1ns",
        "--listen-admin-urls",
        &admin_url,
        "--admin-token-file",
        token_file.to_str().unwrap(),
    ]);
    // Send the valid admin token and an invalid one, in calls that succeed and calls that fail.
    let channel = Endpoint::from_shared(admin_url).unwrap().connect().await.unwrap();
    for (token, is_right) in [(TOKEN, true), (WRONG_TOKEN, false)] {
        let mut operator = AdminClient::with_interceptor(channel.clone(), move |mut request: tonic::Request<()>| {
            request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
            Ok(request)
        });
        assert_eq!(operator.member_state(admin::MemberStateRequest {}).await.is_ok(), is_right);
        operator.set_log_level(admin::SetLogLevelRequest { generation: 1, level: "loud".into() }).await.unwrap_err();
        operator.found(admin::FoundRequest { owner_uid: "other".into(), ..Default::default() }).await.unwrap_err();
    }
    let mut client = Client::connect(&server.address()).await;
    client.put("k", SECRET).await;
    client.get("k").await;
    let rejected = pb::PutRequest { key: bytes("k"), value: bytes(SECRET), ignore_value: true, ..Default::default() };
    client.kv.put(rejected).await.unwrap_err();
    let login = pb::AuthenticateRequest { name: "root".to_owned(), password: SECRET.to_owned() };
    client.auth.authenticate(login.clone()).await.unwrap_err();
    for path in ["/v3/kv/put", "/v3/watch", "/v3/lease/keepalive"] {
        let body = format!(r#"{{"value":7,"create_request":"{SECRET}","ID":"{SECRET}"}}"#);
        assert_eq!(json::ask(&server.address(), &json::post(path, body)).await.status, "400", "{path}");
    }
    let root = || "root".to_owned();
    let user = pb::AuthUserAddRequest { name: root(), password: SECRET.to_owned(), ..Default::default() };
    client.auth.user_add(user).await.unwrap();
    client.auth.user_grant_role(pb::AuthUserGrantRoleRequest { user: root(), role: root() }).await.unwrap();
    client.auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    let user_token = client.auth.authenticate(login).await.unwrap().into_inner().token;
    for (token, is_known) in [(user_token.clone(), true), (format!("{user_token}0"), false)] {
        let mut request = Request::new(pb::AuthUserListRequest {});
        request.metadata_mut().insert("token", token.parse().unwrap());
        assert_eq!(client.auth.user_list(request).await.is_ok(), is_known);
    }
    let (code, log) = server.stop();
    assert_eq!(code, Some(0), "{log}");
    assert!(log.contains("request took too long"), "slow requests are logged\n{log}");
    let has = |parts: &[&str]| log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
    assert!(has(&["KV/Put", r#"key:\"k\" size:"#, r#""remote":"127.0.0.1:"#]), "with their key and client\n{log}");
    assert!(log.contains("users or roles changed"), "auth changes are logged\n{log}");
    for secret in [SECRET, TOKEN, WRONG_TOKEN, &user_token] {
        assert!(!log.contains(secret), "{secret}\n{log}");
    }
}

/// A long list does not delay single reads on the same connection.
#[tokio::test]
async fn many_calls_run_concurrently_on_one_connection() {
    let server = Server::quorate(&[]);
    let client = Client::connect(&server.address()).await;
    let calls = (0..500).map(|number| {
        let mut client = client.clone();
        async move {
            let key = format!("k{number}");
            let put = client.put(&key, "v").await.header.unwrap().revision;
            let got = client.get(&key).await;
            assert_eq!(got.kvs[0].mod_revision, put);
        }
    });
    tokio::time::timeout(Duration::from_secs(120), futures::future::join_all(calls)).await.unwrap();
}

/// The value of a metric without labels.
pub async fn metric(server: &Server, name: &str) -> i64 {
    let text = page(&server.address(), "/metrics").await;
    let line = text.lines().find(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(' ')));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or_else(|| panic!("no {name} in {text}"))
}

#[tokio::test]
async fn a_physical_compaction_responds_after_its_rows_are_deleted() {
    const SWEPT: &str = "quorate_mvcc_swept_revision";
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    let put = |i: usize| pb::RequestOp {
        request: Some(Op::RequestPut(pb::PutRequest { key: bytes(&i.to_string()), ..Default::default() })),
    };
    let txn = pb::TxnRequest { success: (0..128).map(put).collect(), ..Default::default() };
    // 204 800 rows: the throttled sweep of the first half takes several seconds; the second half is swept while its
    // caller waits.
    let mut last = 0;
    for _ in 0..50 {
        let together = (0..32).map(|_| {
            let (mut kv, txn) = (client.kv.clone(), txn.clone());
            async move { kv.txn(txn).await.unwrap().into_inner().header.unwrap().revision }
        });
        last = futures::future::join_all(together).await.into_iter().max().unwrap();
    }
    let half = last - 800;
    let compact = |revision, physical| pb::CompactionRequest { revision, physical };
    client.kv.compact(compact(half, false)).await.unwrap();
    assert!(metric(&server, SWEPT).await < half, "a logical compaction does not wait");
    let responded = client.kv.compact(compact(last, true)).await.unwrap().into_inner();
    assert_eq!(metric(&server, SWEPT).await, last);
    assert_eq!(responded.header.unwrap().revision, last);
    let status = client.kv.compact(compact(last, true)).await.unwrap_err();
    assert_eq!(status.code(), Code::OutOfRange);
}

#[tokio::test]
async fn with_a_full_memory_budget_only_the_connection_that_holds_it_is_rejected() {
    const REQUESTS: &str = "quorate_memory_charged_bytes{part=\"requests\"}";
    let server = Server::quorate(&["--memory-budget-bytes=300000"]);
    let (mut client, mut other) = (Client::connect(&server.address()).await, Client::connect(&server.address()).await);
    let value = "x".repeat(100_000);
    for i in 0..9 {
        client.put(&format!("k{i}"), &value).await;
    }
    let all = pb::RangeRequest { key: bytes("k"), range_end: bytes("l"), ..Default::default() };
    // A request that waits for a lock holds its memory, and its connection is not stalled.
    let lock = quorate_api::v3lockpb::LockRequest { name: vec![b'l'; 300_000].into(), lease: 0 };
    other.lock.lock(lock.clone()).await.unwrap();
    let mut waiting = client.clone();
    let held = tokio::spawn(async move { waiting.lock.lock(lock).await });
    while metric(&server, "etcd_debugging_mvcc_keys_total").await < 11 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    other.put("k", "v").await;
    client.maintenance.status(pb::StatusRequest {}).await.unwrap();
    client.maintenance.alarm(pb::AlarmRequest::default()).await.unwrap();
    client.cluster.member_list(pb::MemberListRequest::default()).await.unwrap();
    let error = client.kv.range(all.clone()).await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::Unknown, "etcdserver: too many requests"));
    let error = client.kv.put(pb::PutRequest { key: bytes("k"), ..Default::default() }).await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: too many requests");
    // A Go client closes its watch channels if these calls are rejected.
    let create = pb::WatchCreateRequest { key: bytes("k"), ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut watch = client.watch.watch(futures::stream::iter([create])).await.unwrap().into_inner();
    assert!(watch.message().await.unwrap().unwrap().created);
    let no_users = client.auth.authenticate(pb::AuthenticateRequest::default()).await.unwrap_err();
    assert_eq!(no_users.message(), "etcdserver: authentication is not enabled");
    assert_eq!(metric(&server, "quorate_memory_refused_total").await, 2);
    assert_eq!(metric(&server, "quorate_memory_budget_bytes").await, 300_000);
    held.abort();
    while metric(&server, REQUESTS).await > 0 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    client.put("k", "v").await;
    assert_eq!(client.kv.range(all).await.unwrap().into_inner().count, 10, "one answer may be larger than the budget");
}

#[tokio::test]
async fn a_list_gets_the_memory_that_a_stalled_client_holds() {
    const RESPONSES: &str = "quorate_memory_charged_bytes{part=\"answers\"}";
    const MIB: i64 = 1 << 20;
    let server = Server::quorate(&["--memory-budget-bytes=16777216"]);
    let endpoint = Endpoint::try_from(format!("http://{}", server.address())).unwrap();
    let slow = endpoint.initial_stream_window_size(0).connect().await.unwrap();
    let mut client = Client::connect(&server.address()).await;
    let value = "x".repeat(1 << 20);
    for i in 0..7 {
        client.put(&format!("k{i}"), &value).await;
    }
    // A list in this order is held in memory completely.
    let sort_order = pb::range_request::SortOrder::Descend.into();
    let all = pb::RangeRequest { key: bytes("k"), range_end: bytes("l"), sort_order, ..Default::default() };
    let request = all.clone();
    let held = tokio::spawn(async move { Client::over(slow).kv.range(request).await });
    // While the response is being read it is charged twice, which is an even number of MiB.
    while !(7 * MIB..8 * MIB).contains(&metric(&server, RESPONSES).await) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(client.kv.range(all).await.unwrap().into_inner().kvs.len(), 7);
    assert!(held.await.unwrap().is_err(), "its connection is closed");
}

/// Models a Kubernetes API server that lists Secrets: those of Helm releases are a thousand times larger than others.
#[tokio::test]
async fn a_range_stream_delivers_any_number_of_large_values_after_small_ones() {
    /// The keys in messages of 10, 20, 40 … 320 keys. The next message could have 640.
    const SMALL: usize = 630;
    const LARGE: usize = 24;
    const MIB: usize = 1 << 20;
    let server = Server::quorate(&["--memory-budget-bytes=16777216"]);
    let mut client = Client::connect(&server.address()).await;
    let put = |key: String, bytes: usize| pb::PutRequest {
        key: key.into(),
        value: vec![b'x'; bytes].into(),
        ..Default::default()
    };
    for first in (0..SMALL).step_by(105) {
        let puts = (first..first + 105).map(|i| put(format!("a{i:03}"), 10));
        let success = puts.map(|put| pb::RequestOp { request: Some(Op::RequestPut(put)) }).collect();
        client.kv.txn(pb::TxnRequest { success, ..Default::default() }).await.unwrap();
    }
    for i in 0..LARGE {
        client.kv.put(put(format!("b{i:03}"), MIB)).await.unwrap();
    }
    for limit in [0, 640] {
        let all = pb::RangeRequest { key: bytes("a"), range_end: bytes("c"), limit, ..Default::default() };
        let mut messages = client.kv.range_stream(all).await.unwrap().into_inner();
        let (mut keys, mut total) = (0, 0);
        while let Some(message) = messages.message().await.unwrap() {
            let part = message.range_response.unwrap();
            assert!(
                part.kvs.iter().map(|kv| kv.value.len()).sum::<usize>() <= 8 * MIB,
                "it is held twice for a moment"
            );
            (keys, total) = (keys + part.kvs.len(), part.count);
        }
        assert_eq!((keys, total), (if limit == 0 { SMALL + LARGE } else { 640 }, 654));
    }
}

#[tokio::test]
async fn clients_may_compress_what_they_send() {
    let server = Server::quorate(&[]);
    let channel = Endpoint::try_from(format!("http://{}", server.address())).unwrap().connect().await.unwrap();
    let mut kv = KvClient::new(channel.clone()).send_compressed(CompressionEncoding::Gzip);
    let put = pb::PutRequest { key: "k".into(), value: vec![b'v'; 100_000].into(), ..Default::default() };
    kv.put(put).await.unwrap();
    let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
    assert_eq!(kv.range(range).await.unwrap().into_inner().kvs[0].value.len(), 100_000);
    let mut watch = WatchClient::new(channel).send_compressed(CompressionEncoding::Gzip);
    let create = pb::WatchCreateRequest { key: "k".into(), start_revision: 2, ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut responses = watch.watch(futures::stream::iter([create])).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);
}

#[tokio::test]
async fn a_client_that_compresses_requests_gets_compressed_responses_as_from_etcd() {
    for server in [Server::quorate(&[]), Server::etcd(&[])] {
        let channel = Endpoint::try_from(format!("http://{}", server.address())).unwrap().connect().await.unwrap();
        let taking = KvClient::new(channel).accept_compressed(CompressionEncoding::Gzip);
        let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
        for (mut client, expected) in
            [(taking.clone().send_compressed(CompressionEncoding::Gzip), Some("gzip")), (taking, None)]
        {
            let response = client.range(range.clone()).await.unwrap();
            let encoding = response.metadata().get("grpc-encoding").map(|encoding| encoding.to_str().unwrap());
            assert_eq!(encoding, expected);
            assert_eq!(response.get_ref().count, 0);
        }
    }
}

#[tokio::test]
async fn leases_that_expire_during_an_alarm_wait_for_the_disarm_without_flooding_the_log() {
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    // Both live until the alarm is raised.
    for (id, ttl) in [(1, 10), (2, 12)] {
        client.lease.lease_grant(pb::LeaseGrantRequest { ttl, id }).await.unwrap();
    }
    // The alarm names another member, so that this one keeps serving.
    let alarm = |action: pb::alarm_request::AlarmAction| pb::AlarmRequest {
        action: action.into(),
        member_id: 77,
        alarm: pb::AlarmType::Corrupt.into(),
    };
    client.maintenance.alarm(alarm(pb::alarm_request::AlarmAction::Activate)).await.unwrap();
    let mut lease = client.lease.clone();
    let mut seconds_left = async |id| {
        tokio::time::sleep(Duration::from_millis(5)).await;
        lease.lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: false }).await.unwrap().into_inner().ttl
    };
    // TTLs are whole seconds: by then, the first lease has been expired for a second.
    while seconds_left(2).await > 0 {}
    assert_eq!(seconds_left(1).await, 0, "it cannot be revoked");
    client.maintenance.alarm(alarm(pb::alarm_request::AlarmAction::Deactivate)).await.unwrap();
    while seconds_left(1).await >= 0 {}
    let (_, log) = server.stop();
    assert!(!log.contains("cannot propose a lease expiry"), "{log}");
}

#[tokio::test]
async fn a_defragmentation_continues_after_its_client_times_out() {
    let server = Server::quorate(&[]);
    let mut client = Client::connect(&server.address()).await;
    let value = "v".repeat(1_000_000);
    for _ in 0..5 {
        client.put("k", &value).await;
    }
    let compact = pb::CompactionRequest { revision: 6, physical: true };
    client.kv.compact(compact).await.unwrap();
    let before = client.maintenance.status(pb::StatusRequest {}).await.unwrap().into_inner().db_size;
    let shrinks = async {
        while client.maintenance.status(pb::StatusRequest {}).await.unwrap().into_inner().db_size >= before {
            // On a busy machine, a call may time out before it starts the defragmentation.
            let mut request = Request::new(pb::DefragmentRequest {});
            request.set_timeout(Duration::from_millis(1));
            let _ = client.maintenance.defragment(request).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), shrinks).await.unwrap();
}
