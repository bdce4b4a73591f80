//! `quorate gateway` and `quorate grpc-proxy` in front of real members.

use std::process::{Command, Stdio};

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{self as pb};
use quorate_api::v3lockpb::{self as lock, lock_client::LockClient};
use quorate_testkit::{Member, Process, TIMEOUT, free_port, http, quorate_path};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

use crate::users::{log_in, make_users, with};
use crate::v2::cluster;

struct Proxy {
    port: u16,
    channel: Channel,
    _process: Process,
}

impl Proxy {
    fn start(kind: &str, members: &[Member], flags: &[&str]) -> Proxy {
        let endpoints: Vec<String> = members.iter().map(|member| format!("127.0.0.1:{}", member.client)).collect();
        let (port, mut command) = (free_port(), Command::new(quorate_path()));
        let address = format!("127.0.0.1:{port}");
        command
            .args([kind, "start", "--listen-addr", &address, "--endpoints", &endpoints.join(",")])
            .args(flags)
            .stderr(Stdio::null());
        let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().timeout(TIMEOUT).connect_lazy();
        Proxy { port, channel, _process: Process::listening(&mut command, &address) }
    }

    fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel.clone())
    }

    fn metric(&self, name: &str) -> u64 {
        let page = http(self.port, "GET /proxy/metrics", &[], "").text();
        page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap()
    }

    /// Retries while the cluster has no leader.
    async fn put(&self, key: &str, value: &str) -> i64 {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let request =
                pb::PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..Default::default() };
            match self.kv().put(request).await {
                Ok(response) => return response.into_inner().header.unwrap().revision,
                Err(status) => assert!(Instant::now() < deadline, "{status}"),
            }
        }
    }

    async fn watch(&self, token: &str, create: pb::WatchCreateRequest) -> Watch {
        let (requests, receiver) = mpsc::channel(1);
        requests.send(pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }).await.unwrap();
        let mut client = WatchClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        let mut responses = client.watch(with(token, ReceiverStream::new(receiver))).await.unwrap().into_inner();
        Watch { created: responses.message().await.unwrap().unwrap(), requests, responses }
    }
}

struct Watch {
    created: pb::WatchResponse,
    requests: mpsc::Sender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
}

impl Watch {
    async fn next(&mut self) -> pb::WatchResponse {
        tokio::time::timeout(TIMEOUT, self.responses.message()).await.unwrap().unwrap().unwrap()
    }

    async fn revisions_until(&mut self, last: i64) -> Vec<i64> {
        let mut revisions = Vec::new();
        while revisions.last() != Some(&last) {
            revisions.extend(self.next().await.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision));
        }
        revisions
    }
}

fn prefix_watch() -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }
}

#[tokio::test]
async fn watchers_share_one_watch_and_miss_no_event_while_each_member_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = cluster(dir.path(), 3).await;
    let (proxy, gateway) = (Proxy::start("grpc-proxy", &members, &[]), Proxy::start("gateway", &members, &[]));
    let first = proxy.put("k", "v").await;
    let mut watches = Vec::new();
    for _ in 0..20 {
        watches.push(proxy.watch("", prefix_watch()).await);
    }
    assert_eq!(
        (
            proxy.metric("quorate_grpc_proxy_upstream_watches"),
            proxy.metric("etcd_grpc_proxy_watchers_coalescing_total")
        ),
        (1, 19)
    );

    for member in &mut members {
        member.kill();
        gateway.put("k", "through the gateway").await;
        member.start();
        member.put("k", "direct").await;
    }
    let last = proxy.put("k", "last").await;

    for watch in &mut watches {
        assert_eq!(watch.revisions_until(last).await, (first + 1..=last).collect::<Vec<_>>());
    }
    let mut late = proxy.watch("", pb::WatchCreateRequest { start_revision: first, ..prefix_watch() }).await;
    assert_eq!(late.revisions_until(last).await, (first..=last).collect::<Vec<_>>());
    assert_eq!(proxy.metric("quorate_grpc_proxy_upstream_watches"), 1);
}

#[tokio::test]
async fn a_namespace_confines_keys_watches_leases_and_locks_with_progress_and_fragments() {
    let dir = tempfile::tempdir().unwrap();
    let members = cluster(dir.path(), 1).await;
    let proxy = Proxy::start(
        "grpc-proxy",
        &members,
        &[
            "--namespace=ns/",
            "--max-send-bytes=100000",
            "--insecure-discovery=0",
            "--cert=",
            "--max-concurrent-streams=0",
        ],
    );
    let all = || pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), keys_only: true, ..Default::default() };
    let mut watch = proxy
        .watch(
            "",
            pb::WatchCreateRequest { fragment: true, prev_kv: true, range_end: "\0".into(), ..Default::default() },
        )
        .await;
    for key in ["k1", "k2"] {
        proxy.put(key, &"v".repeat(60_000)).await;
        assert_eq!(watch.next().await.events[0].kv.as_ref().unwrap().key, key);
    }
    let part = proxy.kv().range_stream(all()).await.unwrap().into_inner().message().await.unwrap().unwrap();
    assert_eq!(part.range_response.unwrap().kvs[0].key, "k1");

    let delete = pb::DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: false };
    assert_eq!(proxy.kv().delete_range(delete).await.unwrap().into_inner().deleted, 2);
    let fragments = [watch.next().await, watch.next().await];
    assert_eq!(fragments.map(|response| (response.fragment, response.events.len())), [(true, 1), (false, 1)]);

    let outside = members[0].put("outside", "v").await.header.unwrap().revision;
    watch
        .requests
        .send(pb::WatchRequest { request_union: Some(RequestUnion::ProgressRequest(Default::default())) })
        .await
        .unwrap();
    let progress = watch.next().await;
    assert_eq!((progress.watch_id, progress.header.unwrap().revision), (-1, outside));

    let mut leases = LeaseClient::new(proxy.channel.clone());
    let lease = leases.lease_grant(pb::LeaseGrantRequest { ttl: 100, id: 0 }).await.unwrap().into_inner().id;
    let held = LockClient::new(proxy.channel.clone())
        .lock(lock::LockRequest { name: "lock".into(), lease })
        .await
        .unwrap()
        .into_inner()
        .key;
    members[0].kv().put(pb::PutRequest { key: "outside".into(), lease, ..Default::default() }).await.unwrap();
    assert_eq!(
        leases
            .lease_time_to_live(pb::LeaseTimeToLiveRequest { id: lease, keys: true })
            .await
            .unwrap()
            .into_inner()
            .keys,
        [held]
    );
    let stored: Vec<_> =
        members[0].kv().range(all()).await.unwrap().into_inner().kvs.into_iter().map(|kv| kv.key).collect();
    assert_eq!(stored, [&format!("ns/lock/{lease:x}"), "outside", "v3"]);
}

#[tokio::test]
async fn a_client_learns_only_the_proxies_of_its_namespace() {
    let dir = tempfile::tempdir().unwrap();
    let members = cluster(dir.path(), 1).await;
    let create = pb::WatchCreateRequest { key: "a/".into(), range_end: "b0".into(), ..Default::default() };
    let request = tokio_stream::once(pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
    let mut events =
        pb::watch_client::WatchClient::new(members[0].channel()).watch(request).await.unwrap().into_inner();
    assert!(events.message().await.unwrap().unwrap().created);
    let mut proxies = Vec::new();
    for name in ["a", "b"] {
        let (namespace, url) = (format!("--namespace={name}/"), format!("--advertise-client-url={name}:1"));
        let flags = [&namespace, &url, "--resolver-prefix=proxies", "--resolver-ttl=600"];
        proxies.push(Proxy::start("grpc-proxy", &members, &flags));
        let registered = tokio::time::timeout(TIMEOUT, events.message()).await.unwrap().unwrap().unwrap();
        assert_eq!(registered.events[0].kv.as_ref().unwrap().key, format!("{name}/proxies/{name}:1"));
    }

    let mut cluster = pb::cluster_client::ClusterClient::new(proxies[0].channel.clone());
    let listed = cluster.member_list(pb::MemberListRequest::default()).await.unwrap().into_inner().members;
    assert_eq!(listed.iter().flat_map(|member| &member.client_ur_ls).collect::<Vec<_>>(), ["a:1"]);
}

#[tokio::test]
async fn the_cache_follows_writes_at_the_members_and_renewals_are_coalesced() {
    let dir = tempfile::tempdir().unwrap();
    let members = cluster(dir.path(), 1).await;
    let proxy = Proxy::start("grpc-proxy", &members, &[]);
    let read = async || {
        let request = pb::RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
        proxy.kv().range(request).await.unwrap().into_inner().kvs[0].value.clone()
    };
    for value in ["1", "2"] {
        proxy.put("k", value).await;
        assert_eq!([read().await, read().await], [value; 2]);
    }
    assert_eq!(proxy.metric("etcd_grpc_proxy_cache_hits_total"), 2);
    members[0].put("k", "3").await;
    let deadline = Instant::now() + TIMEOUT;
    while read().await != "3" {
        assert!(Instant::now() < deadline);
    }

    let mut leases = LeaseClient::new(proxy.channel.clone());
    let id = leases.lease_grant(pb::LeaseGrantRequest { ttl: 100, id: 0 }).await.unwrap().into_inner().id;
    let requests = tokio_stream::iter(
        [pb::LeaseKeepAliveRequest { id }; 200].into_iter().chain([pb::LeaseKeepAliveRequest { id: 1 }]),
    );
    let mut responses = leases.lease_keep_alive(requests).await.unwrap().into_inner();
    for expected in [100; 200].into_iter().chain([0]) {
        assert_eq!(responses.message().await.unwrap().unwrap().ttl, expected);
    }
    assert!(members[0].metric("etcd_debugging_lease_renewed_total") < 20.0);
}

#[tokio::test]
async fn neither_the_cache_nor_a_shared_watch_serves_a_client_without_permission() {
    let dir = tempfile::tempdir().unwrap();
    let members = cluster(dir.path(), 1).await;
    make_users(&members[0]).await;
    let (proxy, root) = (Proxy::start("grpc-proxy", &members, &[]), log_in(&members[0], "root").await);
    let read = || pb::RangeRequest { key: "v3".into(), serializable: true, ..Default::default() };
    let create = || pb::WatchCreateRequest { key: "v3".into(), ..Default::default() };
    let permitted = proxy.watch(&root, create()).await;
    assert!(!permitted.created.canceled);
    proxy.kv().range(with(&root, read())).await.unwrap();

    assert_eq!(proxy.kv().range(read()).await.unwrap_err().message(), "etcdserver: user name is empty");
    let denied = proxy.watch("", create()).await.created;
    assert!(denied.canceled && denied.cancel_reason.contains("user name is empty"), "{denied:?}");
    assert_eq!(http(proxy.port, "GET /health", &[], "").status, 200);
}

#[tokio::test]
async fn a_call_that_waits_on_a_hung_member_ends_with_a_status_that_clients_retry() {
    use quorate_api::v3electionpb::election_client::ElectionClient;
    use quorate_api::v3electionpb::{CampaignRequest, LeaderRequest};
    let dir = tempfile::tempdir().unwrap();
    let members = cluster(dir.path(), 1).await;
    let proxy = Proxy::start("grpc-proxy", &members, &[]);
    let mut elections = ElectionClient::new(proxy.channel.clone());
    let lease =
        members[0].lease().lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 0 }).await.unwrap().into_inner().id;
    elections.campaign(CampaignRequest { name: "e".into(), lease, value: "v".into() }).await.unwrap();
    let mut observed = elections.observe(LeaderRequest { name: "e".into() }).await.unwrap().into_inner();
    observed.message().await.unwrap();

    members[0].pause();

    let (observed, leader) = tokio::join!(observed.message(), elections.leader(LeaderRequest { name: "e".into() }));
    for status in [observed.unwrap_err(), leader.unwrap_err()] {
        assert_eq!(
            (status.code(), status.message()),
            (tonic::Code::Unavailable, "the member behind the proxy does not respond, or has no leader")
        );
    }
}

#[tokio::test]
async fn more_different_watches_than_a_member_allows_streams_are_served() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = [Member::static_cluster(dir.path(), 1).remove(0).with_flag("--max-concurrent-streams=100")];
    members[0].start();
    let (proxy, mut watches) = (Proxy::start("grpc-proxy", &members, &[]), Vec::new());
    proxy.put("first", "v").await;
    for number in 0..120 {
        watches.push(
            proxy.watch("", pb::WatchCreateRequest { key: number.to_string().into(), ..Default::default() }).await,
        );
    }

    let revision = proxy.put("119", "v").await;

    assert_eq!(watches[119].revisions_until(revision).await, [revision]);
}

#[tokio::test]
async fn the_http_proxy_finds_the_members_of_etcd() {
    let dir = tempfile::tempdir().unwrap();
    let mut etcd = Member::static_cluster(dir.path(), 1).remove(0);
    etcd.start_etcd(&[]);
    etcd.put("key", "v").await;
    let mut proxy = Member::with_flags(
        dir.path(),
        "proxy",
        &["--proxy=on".to_owned(), format!("--initial-cluster=m1={}", etcd.peer_url())],
    );

    proxy.start();
    proxy.listens().await;

    assert!(http(proxy.client, "POST /v3/kv/range", &[], r#"{"key":"a2V5"}"#).text().contains(r#""value":"dg==""#));
}
