//! Tests the transport with a raft-rs node in a cluster of real etcd.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

mod node;

use std::collections::BTreeMap;
use std::path::Path;

use node::Node;
use prost::Message as _;
use quorate_api::etcdserverpb as pb;
use quorate_etcd::transport::Identity;
use quorate_testkit::{Member, TIMEOUT};
use raft::StateRole;
use tokio::net::TcpListener;

/// Members are added immediately after the start.
const FLAGS: [&str; 1] = ["--strict-reconfig-check=false"];
/// etcd then keeps only its last entries, so a new member gets a snapshot.
const SHORT_LOG: [&str; 4] = [FLAGS[0], "--max-learners=2", "--snapshot-count=1", "--snapshot-catchup-entries=1"];

/// Returns the member and its ID.
async fn etcd(dir: &Path, flags: &[&str]) -> (Member, u64) {
    let mut member = Member::static_cluster(dir, 1).remove(0);
    member.start_etcd(flags);
    let id = member.put("first", "v").await.header.unwrap().member_id;
    (member, id)
}

async fn add_learner(etcd: &Member, url: String) -> pb::MemberAddResponse {
    let request = pb::MemberAddRequest { peer_ur_ls: vec![url], is_learner: true };
    etcd.cluster().member_add(request).await.unwrap().into_inner()
}

/// Adds a node as a learner. `edit` changes what it knows. Returns it with its address.
async fn join(etcd: &Member, edit: impl FnOnce(&mut Identity, &mut BTreeMap<u64, Vec<String>>)) -> (Node, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let added = add_learner(etcd, format!("http://127.0.0.1:{port}")).await;
    let (member, status) = (added.member.unwrap(), etcd.maintenance().status(pb::StatusRequest {}).await.unwrap());
    let mut identity = Identity {
        cluster_id: added.header.unwrap().cluster_id,
        member_id: member.id,
        version: status.get_ref().version.parse().unwrap(),
        peer_urls: member.peer_ur_ls,
    };
    let mut urls = added.members.into_iter().map(|member| (member.id, member.peer_ur_ls)).collect();
    edit(&mut identity, &mut urls);
    (Node::start(identity, listener, urls), port)
}

async fn promote(etcd: &Member, node: &Node) {
    // etcd must have seen the node's acknowledgements.
    let promoted = async {
        while etcd.cluster().member_promote(pb::MemberPromoteRequest { id: node.id }).await.is_err() {
            etcd.put("unpromoted", "v").await;
        }
    };
    tokio::time::timeout(TIMEOUT, promoted).await.unwrap();
    node.until("it votes", |state| state.raft.raft.promotable()).await;
}

async fn lead(etcd: &Member, node: &Node) {
    etcd.maintenance().move_leader(pb::MoveLeaderRequest { target_id: node.id }).await.unwrap();
    node.until("it leads", |state| state.raft.raft.state == StateRole::Leader).await;
}

/// Reads linearizably.
async fn has_key(etcd: &Member, key: &'static str) -> bool {
    etcd.kv().range(pb::RangeRequest { key: key.into(), ..Default::default() }).await.unwrap().into_inner().count == 1
}

async fn put_through(node: &Node, key: &'static str) {
    let header = Some(pb::RequestHeader { id: 1, ..Default::default() });
    let put = Some(pb::PutRequest { key: key.into(), ..Default::default() });
    let entry = pb::InternalRaftRequest { header, put, ..Default::default() }.encode_to_vec();
    node.with(|state| state.raft.propose(Vec::new(), entry)).unwrap();
    node.until_applied(key).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_follows_etcd_as_a_learner_and_as_a_voter() {
    let dir = tempfile::tempdir().unwrap();
    let (etcd, _) = etcd(dir.path(), &FLAGS).await;
    let (node, _) = join(&etcd, |_, _| {}).await;
    node.until_applied("first").await;
    promote(&etcd, &node).await;
    // Each of these needs the node's acknowledgement.
    for value in ["", &"v".repeat(1_400_000), "v"] {
        etcd.put("key", value).await;
    }
    put_through(&node, "forwarded").await;
    assert!(has_key(&etcd, "forwarded").await);
    node.with(|state| state.raft.read_index(b"context!".to_vec()));
    node.until("a read index", |state| state.read_indexes == [state.applied.last().unwrap().index]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_leads_etcd_and_transfers_leadership_back() {
    let dir = tempfile::tempdir().unwrap();
    let (etcd, etcd_id) = etcd(dir.path(), &FLAGS).await;
    let (node, _) = join(&etcd, |_, _| {}).await;
    promote(&etcd, &node).await;
    lead(&etcd, &node).await;
    etcd.put("forwarded", "v").await;
    put_through(&node, "own").await;
    assert!(has_key(&etcd, "own").await);
    // raft-rs has no type of membership change with the number of this one.
    let absent = Member::existing(dir.path(), "absent", &[]);
    let id = add_learner(&etcd, absent.peer_url()).await.member.unwrap().id;
    node.until("a learner", |state| state.raft.raft.prs().conf().learners().contains(&id)).await;

    node.with(|state| state.raft.transfer_leader(etcd_id));
    node.until("etcd leads", |state| state.raft.raft.leader_id == etcd_id).await;
    etcd.put("last", "v").await;
    node.until_applied("last").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_receives_a_snapshot_and_sends_it_to_an_etcd_that_does_not_know_it() {
    let dir = tempfile::tempdir().unwrap();
    let (etcd, _) = etcd(dir.path(), &SHORT_LOG).await;
    let mut behind = Member::existing(dir.path(), "behind", &[&etcd]);
    add_learner(&etcd, behind.peer_url()).await;
    behind.start_etcd(&SHORT_LOG);
    behind.until_logged("published local member").await;
    behind.kill();
    // etcd compacts its log in memory only every 100 entries.
    for _ in 0..250 {
        etcd.put("missed", "v").await;
    }
    let (node, _) = join(&etcd, |_, _| {}).await;
    node.until("a snapshot", |state| state.snapshot.is_some()).await;
    promote(&etcd, &node).await;
    lead(&etcd, &node).await;

    behind.start_etcd(&SHORT_LOG);
    behind.until_logged("applied snapshot").await;
    let revision = etcd.put("last", "v").await.header.unwrap().revision;
    let all = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        revision,
        serializable: true,
        ..Default::default()
    };
    let read = async {
        loop {
            if let Ok(response) = behind.kv().range(all.clone()).await {
                break response.into_inner().kvs;
            }
        }
    };
    assert_eq!(
        tokio::time::timeout(TIMEOUT, read).await.unwrap(),
        etcd.kv().range(all).await.unwrap().into_inner().kvs
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_responds_to_a_leader_that_it_does_not_know() {
    let dir = tempfile::tempdir().unwrap();
    let (etcd, _) = etcd(dir.path(), &FLAGS).await;
    let (node, _) = join(&etcd, |_, urls| urls.clear()).await;
    node.until_applied("first").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_learns_of_its_removal() {
    let dir = tempfile::tempdir().unwrap();
    let (etcd, _) = etcd(dir.path(), &FLAGS).await;
    let (node, _) = join(&etcd, |_, _| {}).await;
    node.until_applied("first").await;
    assert!(!node.with(|state| state.is_reported_removed));
    etcd.cluster().member_remove(pb::MemberRemoveRequest { id: node.id }).await.unwrap();
    node.until("the removal", |state| state.is_reported_removed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_removed_member_of_the_same_cluster_gets_a_status_that_stops_etcd() {
    let dir = tempfile::tempdir().unwrap();
    let (etcd, etcd_id) = etcd(dir.path(), &["--max-learners=2", FLAGS[0]]).await;
    let absent = Member::existing(dir.path(), "absent", &[]);
    let removed = add_learner(&etcd, absent.peer_url()).await.member.unwrap().id;
    etcd.cluster().member_remove(pb::MemberRemoveRequest { id: removed }).await.unwrap();
    let mut cluster = 0;
    let (node, port) = join(&etcd, |identity, _| cluster = identity.cluster_id).await;
    etcd.put("last", "v").await;
    node.until_applied("last").await;
    for (request, cluster, sender, expected) in [
        ("GET /raft/stream/message/1", cluster, removed, 410),
        ("POST /raft", cluster, removed, 403),
        ("POST /raft/snapshot", cluster, removed, 403),
        ("GET /raft/stream/message/1", cluster ^ 1, removed, 412),
        ("POST /raft", cluster ^ 1, removed, 412),
        ("GET /raft/stream/other/1", cluster, removed, 404),
        ("POST /raft", cluster, etcd_id, 400),
        ("POST /raft/snapshot", cluster, etcd_id, 400),
        ("GET /raft/probing", 0, 0, 200),
    ] {
        let (cluster, sender) = (format!("X-Etcd-Cluster-ID: {cluster:x}"), format!("X-Server-From: {sender:x}"));
        assert_eq!(
            quorate_testkit::http(port, request, &[&cluster, &sender], "").status,
            expected,
            "{request}, {sender}"
        );
    }
}
