//! Tests of readiness and shutdown: when a started member serves clients, which errors they get when it stops, and how
//! long their requests live.

use std::time::{Duration, Instant};

use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_testkit::{Member, STEADY};
use tokio_stream::StreamExt;
use tonic::{Code, Request, Status, Streaming};

use crate::leadership::lead;
use crate::live_settings::set_timers;

/// Anything that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Three members that run with this flag and accept connections.
async fn three(dir: &std::path::Path, flag: &str) -> Vec<Member> {
    let members = Member::static_cluster(dir, 3).into_iter();
    let mut members: Vec<Member> = members.map(|member| member.with_flag(flag)).collect();
    members.iter_mut().for_each(Member::start);
    for member in &members {
        member.listens().await;
    }
    members
}

/// A short election timeout, so that a new leader is elected soon.
const QUICK: &str = "--election-timeout=1000";

fn serializable(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.as_bytes().to_vec().into(), serializable: true, ..Default::default() }
}

/// A serializable read, which does not involve the other members.
async fn read_locally(member: &Member, key: &str) -> String {
    let response = member.kv().range(serializable(key)).await.unwrap().into_inner();
    response.kvs.first().map(|kv| String::from_utf8(kv.value.to_vec()).unwrap()).unwrap_or_default()
}

/// A watch that requires a leader, as etcd's Go client asks for it.
pub async fn watch(member: &Member, key: &str, start_revision: i64) -> Result<Streaming<pb::WatchResponse>, Status> {
    let create = pb::WatchCreateRequest { key: key.as_bytes().to_vec().into(), start_revision, ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut request = Request::new(tokio_stream::once(create).chain(tokio_stream::pending()));
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    Ok(WatchClient::new(member.channel()).watch(request).await?.into_inner())
}

/// Whether this status makes etcd's Go client end a watch, or keep-alives that require a leader, instead of resuming on
/// another member.
pub fn ends_clients(status: &Status) -> bool {
    !matches!(status.code(), Code::Unavailable | Code::Internal | Code::Unknown)
        || status.message() == "etcdserver: no leader"
}

/// Resumes a watch on a member until it gets an event, as the Go client does. Panics where that client would give up.
async fn resume(member: &Member, key: &str, start_revision: i64) -> pb::WatchResponse {
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        let status = match watch(member, key, start_revision).await {
            Err(status) => status,
            Ok(mut stream) => loop {
                match stream.message().await {
                    Ok(Some(response)) if response.events.is_empty() => {}
                    Ok(Some(response)) => return response,
                    Ok(None) => break Status::unavailable("the stream ended"),
                    Err(status) => break status,
                }
            },
        };
        assert!(!ends_clients(&status), "the client's watch ends: {status}\n{}", member.log());
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("nothing was seen:\n{}", member.log());
}

#[tokio::test]
async fn a_watch_survives_the_restart_of_its_member() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path(), STEADY).await;
    let revision = members[0].put("before", "v").await.header.unwrap().revision;
    let mut stream = watch(&members[1], "k", 0).await.unwrap();
    assert!(stream.message().await.unwrap().unwrap().created);
    assert_eq!(members[1].terminate(), Some(0));
    if let Err(status) = stream.message().await {
        assert!(!ends_clients(&status), "{status}");
    }
    members[1].start();
    let (seen, _) = tokio::join!(resume(&members[1], "k", revision + 1), members[0].put("k", "new"));
    assert_eq!(seen.events.len(), 1);
}

#[tokio::test]
async fn keep_alives_can_resume_elsewhere_and_leases_are_served_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path(), STEADY).await;
    members[0].put("k", "v").await;
    let granted = members[1].lease().lease_grant(pb::LeaseGrantRequest { ttl: 60, id: 0 }).await.unwrap().into_inner();
    let keep_alive = || tokio_stream::once(pb::LeaseKeepAliveRequest { id: granted.id }).chain(tokio_stream::pending());
    let mut stream = members[1].lease().lease_keep_alive(keep_alive()).await.unwrap().into_inner();
    assert_eq!(stream.message().await.unwrap().unwrap().ttl, 60);
    assert_eq!(members[1].terminate(), Some(0));
    if let Err(status) = stream.message().await {
        assert!(!ends_clients(&status), "{status}");
    }
    members[1].start();
    // The very first responses after the restart must be correct.
    members[1].listens().await;
    let renewed = Instant::now();
    let mut stream = members[1].lease().lease_keep_alive(keep_alive()).await.unwrap().into_inner();
    assert_eq!(stream.message().await.unwrap().unwrap().ttl, 60);
    let asked = pb::LeaseTimeToLiveRequest { id: granted.id, keys: false };
    let left = members[1].lease().lease_time_to_live(asked).await.unwrap().into_inner().ttl;
    let passed = i64::try_from(renewed.elapsed().as_secs()).unwrap();
    // The TTL is rounded down to whole seconds.
    assert!(left >= 59 - passed, "{left} s are left after {passed} s");
}

#[tokio::test]
async fn leases_outlive_a_leader_that_is_killed_while_it_is_asked_for_them() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path(), STEADY).await;
    members[0].put("k", "v").await;
    let leader_id = members[0].until(|state| state.leader_id != 0).await.leader_id;
    let mut ids = Vec::new();
    for member in &members {
        ids.push(member.until(|state| state.leader_id == leader_id).await.member_id);
    }
    let leader = ids.iter().position(|id| *id == leader_id).unwrap();
    let follower = (leader + 1) % 3;
    let mut lease = members[follower].lease();
    let id = lease.lease_grant(pb::LeaseGrantRequest { ttl: 60, id: 0 }).await.unwrap().into_inner().id;
    // The next leader must be elected before the request times out.
    for member in &members {
        set_timers(member, 1, 100, 1_000).await.unwrap();
    }
    members[leader].kill();
    // Sent before the others notice that the leader is dead, and served by the next leader.
    let requests = tokio_stream::once(pb::LeaseKeepAliveRequest { id }).chain(tokio_stream::pending());
    let mut renewals = lease.lease_keep_alive(requests).await.unwrap().into_inner();
    assert_eq!(renewals.message().await.unwrap().unwrap().ttl, 60);
}

#[tokio::test]
async fn a_restarted_member_serves_no_data_older_than_its_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path(), STEADY).await;
    members[0].put("k", "old").await;
    // This avoids an election when the third member is killed.
    lead(&members, 0).await;
    for round in 0..3 {
        members[2].kill();
        let value = format!("new{round}");
        members[0].put("k", &value).await;
        members[2].start();
        members[2].listens().await;
        assert_eq!(read_locally(&members[2], "k").await, value);
        let status = members[2].maintenance().status(pb::StatusRequest {}).await.unwrap().into_inner();
        assert_ne!(status.leader, 0, "{status:?}");
    }
}

#[tokio::test]
async fn without_a_quorum_local_requests_are_served_after_the_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let mut members: Vec<Member> = Member::static_cluster(dir.path(), 3)
        .into_iter()
        .map(|member| member.with_flag("--wait-cluster-ready-timeout=1s"))
        .collect();
    members.iter_mut().for_each(Member::start);
    members[0].put("k", "v").await;
    members[1].until(|state| state.revision >= 2).await;
    // Stop it gracefully, so that it knows locally that the write was committed.
    assert_eq!(members[1].terminate(), Some(0));
    members.iter_mut().for_each(Member::kill);
    let began = Instant::now();
    members[1].start();
    members[1].listens().await;
    assert_eq!(read_locally(&members[1], "k").await, "v");
    assert!(began.elapsed() >= Duration::from_secs(1), "it did not wait for the others: {:?}", began.elapsed());
    members[2].start();
    members[1].put("k", "again").await;
}

#[tokio::test]
async fn a_member_that_was_killed_while_idle_serves_alone_after_the_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let configured = |member: Member| member.with_flag("--wait-cluster-ready-timeout=1s");
    let mut members: Vec<Member> = Member::static_cluster(dir.path(), 3).into_iter().map(configured).collect();
    members.iter_mut().for_each(Member::start);
    for key in ["k", "last"] {
        members[0].put(key, "v").await;
    }
    // After some ticks, only a hint in the WAL shows that the last write is committed.
    members[1].until(|state| state.revision >= 3).await;
    members[0].pause();
    members[2].pause();
    members[1].until(|state| state.leader_id == 0).await;
    members.iter_mut().for_each(Member::kill);
    members[1].start();
    members[1].listens().await;
    members[1].until(|_| members[1].log().contains("serving only requests that do not need one")).await;
    let status = members[1].maintenance().status(pb::StatusRequest {}).await.unwrap().into_inner();
    assert!(status.leader == 0 && status.raft_index > 0, "{status:?}");
}

#[tokio::test]
async fn a_put_that_timed_out_without_a_leader_is_never_applied() {
    let dir = tempfile::tempdir().unwrap();
    let members = three(dir.path(), QUICK).await;
    // A member that has not served yet does not start to serve without a quorum.
    members[2].put("other", "v").await;
    // Only the third member and its client keep running.
    members[..2].iter().for_each(Member::pause);
    members[2].until(|state| state.leader_id == 0).await;
    let mut put = Request::new(pb::PutRequest { key: "k".into(), value: "old".into(), ..Default::default() });
    put.set_timeout(Duration::from_millis(300));
    let failed = || members[2].metric("etcd_server_proposals_failed_total");
    let (before, deadline) = (failed(), Instant::now() + TIMEOUT);
    members[2].kv().put(put).await.unwrap_err();
    // The member's timeout starts when the request arrives, so it expires after the client's.
    while failed() <= before {
        assert!(Instant::now() < deadline, "{}", members[2].log());
        tokio::task::yield_now().await;
    }
    members[..2].iter().for_each(Member::resume);
    members[0].put("k", "new").await;
    members[2].put("last", "v").await;
    let at = |revision| pb::RangeRequest { key: "k".into(), revision, ..Default::default() };
    let now = members[2].kv().range(at(0)).await.unwrap().into_inner().kvs.remove(0);
    let first = members[2].kv().range(at(now.create_revision)).await.unwrap().into_inner().kvs.remove(0);
    assert_eq!([&first.value[..], &now.value[..]], [b"new", b"new"], "the first value and the last");
}

#[tokio::test]
async fn writes_that_queue_without_a_quorum_time_out_without_waiting_for_their_turn() {
    const WRITES: u32 = 700;
    let dir = tempfile::tempdir().unwrap();
    // With this budget, about a quarter of the writes are proposed concurrently.
    let mut members = three(dir.path(), "--memory-budget-bytes=67108864").await;
    members[2].put("k", "v").await;
    members[..2].iter_mut().for_each(Member::kill);
    members[2].until(|state| state.leader_id == 0).await;
    let failed = || members[2].metric("etcd_server_proposals_failed_total");
    let (kv, before) = (members[2].kv(), failed());
    let put = pb::PutRequest { key: "k".into(), value: vec![0; 50_000].into(), ..Default::default() };
    let puts = (0..WRITES).map(async |_| kv.clone().put(put.clone()).await.unwrap_err().code());
    let codes = futures::future::join_all(puts).await;
    let timeouts = codes.iter().filter(|code| **code != Code::ResourceExhausted).count();
    assert!(failed() - before < timeouts as f64, "all {timeouts} writes were proposed");
}

#[tokio::test]
async fn a_stopping_leader_does_not_transfer_leadership_to_a_member_that_has_just_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path(), STEADY).await;
    let ids = lead(&members, 0).await;
    members[1].kill();
    let deadline = Instant::now() + TIMEOUT;
    while !members[0].log().contains("lost connection to peer") {
        assert!(Instant::now() < deadline, "{}", members[0].log());
        tokio::task::yield_now().await;
    }
    // A linearizable read needs the other follower's response, so the leader counts it as active.
    members[0].count().await;

    members[0].terminate();

    let log = members[0].log();
    let transfer = log.lines().find(|line| line.contains("transferring leadership before shutdown"));
    assert!(transfer.is_some_and(|line| line.contains(&format!("{:x}", ids[2]))), "{log}");
}
