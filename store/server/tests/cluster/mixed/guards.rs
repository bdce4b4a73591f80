//! A Quorate member never harms the cluster of etcd that it joins.

use http::Request;
use prost::Message as _;
use quorate_etcd::formats::Entry;
use quorate_etcd::message::Message;
use quorate_etcd::transport::body;
use quorate_testkit::SmallDisk;

use super::*;
use crate::from_etcd::fingerprint;

pub async fn peer_request(to: &Member, request: http::request::Builder, content: Vec<u8>) -> u16 {
    let stream = tokio::net::TcpStream::connect(("127.0.0.1", to.peer)).await.unwrap();
    let (mut requests, connection) =
        hyper::client::conn::http1::handshake(hyper_util::rt::TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    requests
        .send_request(request.header("host", "localhost").body(body(content)).unwrap())
        .await
        .unwrap()
        .status()
        .as_u16()
}

/// Replaces bytes in the database of a stopped etcd.
fn corrupt(member: &Member, old: &[u8], new: &[u8]) {
    let path = member.member_dir().join("snap/db");
    let mut file = std::fs::read(&path).unwrap();
    let found: Vec<usize> = (0..file.len()).filter(|at| file[*at..].starts_with(old)).collect();
    found.into_iter().for_each(|at| file[at..][..new.len()].copy_from_slice(new));
    std::fs::write(&path, file).unwrap();
}

pub fn from_member(request: http::request::Builder, cluster: u64, sender: u64) -> http::request::Builder {
    let request = request.header("X-Server-Version", "3.7.4").header("X-Min-Cluster-Version", "3.0.0");
    request.header("X-Etcd-Cluster-ID", format!("{cluster:x}")).header("X-Server-From", format!("{sender:x}"))
}

/// Forwards an entry to `to`, as the member `from` would.
pub async fn propose(from: &Member, to: &Member, request: pb::InternalRaftRequest) {
    let sender = status(from).await.unwrap().header.unwrap();
    let entries = vec![Entry { data: request.encode_to_vec().into(), ..Default::default() }];
    let message = Message { kind: 2, from: sender.member_id, to: id_of(to).await, entries, ..Default::default() };
    let request = from_member(Request::post("/raft"), sender.cluster_id, sender.member_id);
    assert_eq!(peer_request(to, request, message.encode_to_vec()).await, 204);
}

#[tokio::test]
async fn only_a_removed_member_of_the_same_cluster_gets_a_status_that_stops_etcd() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 2, &[]).await;
    let (_, removed) = add(dir.path(), "absent", &[&cluster[0], &cluster[1]], true).await;
    cluster[0].cluster().member_remove(pb::MemberRemoveRequest { id: removed }).await.unwrap();
    convert(&mut cluster[1]).await;
    lead(&cluster, 0).await;
    let pb::ResponseHeader { cluster_id, member_id: etcd, .. } = status(&cluster[0]).await.unwrap().header.unwrap();
    for (request, of_cluster, sender, expected) in [
        (Request::get("/raft/stream/message/1"), cluster_id, removed, 410),
        (Request::post("/raft"), cluster_id, removed, 403),
        (Request::post("/raft/snapshot"), cluster_id, removed, 403),
        (Request::get("/raft/stream/message/1"), cluster_id ^ 1, removed, 412),
        (Request::post("/raft"), cluster_id ^ 1, removed, 412),
        (Request::get("/raft/stream/other/1"), cluster_id, removed, 404),
        (Request::post("/raft"), cluster_id, etcd, 400),
        (Request::post("/raft/snapshot"), cluster_id, etcd, 400),
        (Request::get("/raft/probing"), 0, 0, 200),
        // A follower must not claim that the lease is gone.
        (Request::post("/leases"), cluster_id, etcd, 503),
        (Request::post("/quorate/promise"), cluster_id, etcd, 400),
    ] {
        let uri = request.uri_ref().cloned();
        assert_eq!(
            peer_request(&cluster[1], from_member(request, of_cluster, sender), Vec::new()).await,
            expected,
            "{uri:?}"
        );
    }
    assert_equal(&cluster).await;
}

#[tokio::test]
async fn a_member_whose_data_differs_exits_and_raises_no_alarm() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 3, &["--backend-batch-limit=1"]).await;
    cluster[2].put("key", "original value").await;
    cluster[2].terminate();
    corrupt(&cluster[2], b"original value", b"Original value");
    for reason in ["differs from the majority's", "is quarantined"] {
        cluster[2].start();
        assert_eq!(cluster[2].until_exit().await, Some(1));
        assert!(cluster[2].log().contains(reason), "{}", cluster[2].log());
    }
    assert!(String::from_utf8_lossy(&revert(&cluster[2], "").stderr).contains("quarantined"));
    cluster[0].put("after", "v").await;
    assert_eq!(status(&cluster[0]).await.unwrap().errors, Vec::<String>::new());
}

#[tokio::test]
async fn a_quorate_leader_raises_the_alarm_of_an_etcd_that_differs_only_if_etcds_check_is_enabled() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 3, &["--backend-batch-limit=1"]).await;
    cluster[2].put("key", "original value").await;
    cluster[2].terminate();
    corrupt(&cluster[2], b"original value", b"Original value");
    start_etcd(&mut cluster[2], &[]);
    let member_id = id_of(&cluster[2]).await;
    convert(&mut cluster[0]).await;
    lead(&cluster, 0).await;
    cluster[0].until_logged("differs from this member's").await;
    cluster[0].put("accepted", "v").await;
    let (succeeded, output) = ctl(&cluster[..1], "doctor");
    assert!(!succeeded && output.contains("the hashes of m3 differed from those of"), "{output}");
    // The member that differs must not win an election, because it is not called again.
    lead(&cluster, 1).await;
    cluster[0].kill();
    cluster[0].start_binary(&quorate_path(), &["--corrupt-check-time=1s"]);
    lead(&cluster[..2], 0).await;
    let alarms = retry(&cluster[0], async || {
        let alarms = cluster[1].maintenance().alarm(pb::AlarmRequest::default()).await?.into_inner().alarms;
        Some(alarms).filter(|alarms| !alarms.is_empty()).ok_or(Status::unavailable("no alarm"))
    });
    assert_eq!(alarms.await, [pb::AlarmMember { member_id, alarm: pb::AlarmType::Corrupt.into() }]);
    let status = MigrationClient::new(cluster[0].channel()).status(MigrationStatusRequest::default()).await.unwrap();
    assert!(status.get_ref().has_corrupt_alarm, "{status:?}");
    let (succeeded, output) = ctl(&cluster[..1], "migrate check");
    assert!(!succeeded && output.contains("a CORRUPT alarm is raised"), "{output}");
}

#[tokio::test]
async fn etcds_periodic_check_raises_no_alarm_after_a_compaction_at_revision_0() {
    // etcd 3.5 asks for the current revision, and so raises the alarm for its own followers too.
    if is_3_5() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 2, &["--corrupt-check-time=1s"]).await;
    convert(&mut cluster[1]).await;
    lead(&cluster, 0).await;
    cluster[0].kv().compact(pb::CompactionRequest { revision: 0, physical: true }).await.unwrap();
    let checks = || cluster[0].log().matches("finished peer corruption check").count();
    let before = checks();
    retry(&cluster[0], async || (checks() > before + 2).then_some(()).ok_or(Status::unavailable("no check"))).await;
    cluster[0].put("accepted", "v").await;
}

#[tokio::test]
async fn a_member_that_missed_a_comparison_is_compared_when_it_returns_even_after_a_compaction_at_revision_0() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 3, &["--backend-batch-limit=1"]).await;
    cluster[2].kv().compact(pb::CompactionRequest { revision: 0, physical: true }).await.unwrap();
    cluster[2].put("key", "original value").await;
    convert(&mut cluster[0]).await;
    cluster[2].terminate();
    corrupt(&cluster[2], b"original value", b"Original value");
    let compared = |member: &Member| member.log().matches("equal this member's").count();
    cluster[0].kill();
    let before = compared(&cluster[0]);
    cluster[0].start();
    retry(&cluster[0], async || {
        (compared(&cluster[0]) > before).then_some(()).ok_or(Status::unavailable("no comparison"))
    })
    .await;
    start_etcd(&mut cluster[2], &[]);
    cluster[0].until_logged("differs from this member's").await;

    cluster[2].kill();
    let (succeeded, output) = ctl(&cluster[..1], "migrate check");
    assert!(!succeeded && output.contains("the hash of m3 differs"), "the difference is kept: {output}");

    cluster[1].kill();
    let (succeeded, output) = ctl(&cluster[..1], "migrate check");
    assert!(!succeeded && output.contains("start a majority of the members"), "{output}");
}

#[tokio::test]
async fn a_member_that_cannot_be_compared_at_a_compacted_revision_is_compared_after_the_next_write() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 3, &["--backend-batch-limit=1"]).await;
    let revision = cluster[2].put("key", "original value").await.header.unwrap().revision;
    cluster[2].kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    cluster[2].terminate();
    corrupt(&cluster[2], b"original value", b"Original value");
    cluster[2].start();
    cluster[2].until_logged("equal this member's").await;
    let (_, output) = ctl(&cluster[2..], "migrate check");
    assert!(output.contains("the hash of m1 could not be compared: the current revision is compacted"), "{output}");
    cluster[0].put("next", "v").await;
    assert_eq!(cluster[2].until_exit().await, Some(1));
    assert!(cluster[2].log().contains("differs from the majority's"), "{}", cluster[2].log());
}

#[tokio::test]
async fn a_frozen_member_is_reported_without_waiting_for_its_hash() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 3, &[]).await;
    convert(&mut cluster[0]).await;
    lead(&cluster, 0).await;
    cluster[2].pause();
    let status = tokio::time::timeout(TIMEOUT, migration(&cluster[0])).await.unwrap();
    assert!(status.remaining.iter().any(|step| step.contains("m3 does not respond")), "{status:?}");
    cluster[2].resume();
}

#[tokio::test]
async fn a_member_with_a_full_disk_raises_no_alarm_and_catches_up_later() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = etcd_cluster(dir.path(), 1, &[]).await;
    let (mut learner, _) = add(dir.path(), "learner", &[&cluster[0]], true).await;
    let disk = SmallDisk::mount(&learner.data_dir(), 200);
    learner.start();
    learner.until(|state| state.revision == 2).await;
    let value = "x".repeat(1 << 20);
    disk.fill(0);
    while learner.until(|_| true).await.disk_full.is_empty() {
        cluster[0].put("large", &value).await;
    }
    let revision = cluster[0].put("last", "v").await.header.unwrap().revision;
    assert_eq!(status(&cluster[0]).await.unwrap().errors, Vec::<String>::new());
    let reported = MigrationClient::new(learner.channel()).status(MigrationStatusRequest::default()).await.unwrap();
    assert!(reported.get_ref().remaining.iter().any(|step| step.contains("disk of")), "{reported:?}");
    disk.free();
    learner.until(|state| state.revision == revision).await;
    learner.kill();
}

#[tokio::test]
async fn an_etcd_that_was_restored_with_a_bumped_revision_is_left_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = etcd_cluster(&dir.path().join("source"), 1, &[]).await.remove(0);
    source.terminate();
    let cluster = Member::static_cluster(dir.path(), 2);
    let list =
        cluster.iter().map(|member| format!("{}={}", member.name, member.peer_url())).collect::<Vec<_>>().join(",");
    for member in &cluster {
        let mut restore = Command::new(tool_path("etcdutl"));
        restore.args(["snapshot", "restore", "--skip-hash-check", "--bump-revision=1000", "--mark-compacted"]);
        restore.arg(source.member_dir().join("snap/db")).arg("--data-dir").arg(member.data_dir());
        restore.args([
            "--name",
            &member.name,
            "--initial-cluster",
            &list,
            "--initial-advertise-peer-urls",
            &member.peer_url(),
        ]);
        assert!(restore.output().unwrap().status.success());
    }
    let mut cluster = bootstrap(cluster, &[]).await;
    cluster[1].kill();
    let before = fingerprint(&cluster[1].data_dir());
    cluster[1].start();
    assert_eq!(cluster[1].until_exit().await, Some(1));
    assert!(cluster[1].log().contains("--bump-revision"), "{}", cluster[1].log());
    assert_eq!(fingerprint(&cluster[1].data_dir()), before);
}

#[tokio::test]
async fn a_member_that_lacks_only_the_newest_write_does_not_report_equal_hashes() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 3, &["--backend-batch-limit=1"]).await;
    let lease = i64::from_be_bytes(*b"lease ID");
    cluster[2].lease().lease_grant(pb::LeaseGrantRequest { id: lease, ttl: 900 }).await.unwrap();
    cluster[2].terminate();
    let encoded = |id| prost::Message::encode_to_vec(&pb::LeaseRevokeRequest { id });
    corrupt(&cluster[2], &encoded(lease), &encoded(lease + 1));
    corrupt(&cluster[2], b"lease ID", b"lease IE");
    cluster[2].start();
    cluster[2].until_logged("equal this member's").await;
    cluster[2].kv().put(pb::PutRequest { key: "k".into(), lease, ..Default::default() }).await.unwrap_err();
    until_current(&cluster[0]).await;
    assert!(migration(&cluster[2]).await.remaining[0].contains("differs from that of m3"));
}

#[tokio::test]
async fn a_peer_url_on_which_etcd_would_panic_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 2, &[]).await;
    convert(&mut cluster[1]).await;
    let request = pb::MemberAddRequest { peer_ur_ls: vec!["http://127.0.0.1:+1".into()], is_learner: true };
    assert!(cluster[1].cluster().member_add(request).await.unwrap_err().message().contains("URLs are invalid"));
    assert_equal(&cluster).await;
}
