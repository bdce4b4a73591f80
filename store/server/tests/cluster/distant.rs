//! Tests members behind delaying relays, whose followers commit before their leader.

use std::time::Duration;

use quorate_api::etcdserverpb as pb;
use quorate_testkit::Member;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::leadership::lead;
use crate::users::{NOBODY, add_users};

/// In each direction. It is long, so that it exceeds the members' own delays on a busy machine too.
const DELAY: Duration = Duration::from_millis(250);

async fn delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let (sender, mut pieces) = mpsc::channel(4_096);
    tokio::spawn(async move {
        let mut piece = Vec::with_capacity(1 << 14);
        while let Ok(1..) = from.read_buf(&mut piece).await {
            let _ = sender.send((Instant::now() + DELAY, piece.split_off(0))).await;
        }
    });
    while let Some((due, piece)) = pieces.recv().await {
        sleep_until(due).await;
        if to.write_all(&piece).await.is_err() {
            return;
        }
    }
}

async fn relay(listener: TcpListener, port: u16) {
    while let Ok((client, _)) = listener.accept().await {
        let Ok(server) = TcpStream::connect(("127.0.0.1", port)).await else { continue };
        let ((from_client, to_client), (from_server, to_server)) = (client.into_split(), server.into_split());
        tokio::spawn(delay(from_client, to_server));
        tokio::spawn(delay(from_server, to_client));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_shows_a_write_that_a_distant_follower_has_just_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let (members, mut urls) = (Member::static_cluster(dir.path(), 2), Vec::new());
    for member in &members {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        urls.push(format!("http://{}", listener.local_addr().unwrap()));
        tokio::spawn(relay(listener, member.peer));
    }
    let behind_relay = |(member, url): (Member, &String)| {
        let member = member.with_flag(&format!("--initial-advertise-peer-urls={url}"));
        member
            .with_flag(&format!("--initial-cluster=m1={},m2={}", urls[0], urls[1]))
            .with_flag("--election-timeout=3000")
            .with_flag("--bcrypt-cost=4")
    };
    let mut members: Vec<Member> = members.into_iter().zip(&urls).map(behind_relay).collect();
    members.iter_mut().for_each(Member::start);
    members[0].put("first", "v").await;
    lead(&members, 0).await;
    let [leader, follower] = &members[..] else { unreachable!() };
    // Without the announcements, the leader would be current anyway.
    leader.until(|_| leader.metric("quorate_server_early_commit_followers") > 0.0).await;
    assert!(follower.metric("quorate_server_early_commit_followers") < 1.0);

    let revision = follower.put("key", "v").await.header.unwrap().revision;
    let (count, hashed) =
        tokio::join!(leader.count(), async { leader.maintenance().hash_kv(pb::HashKvRequest { revision }).await });
    assert_eq!((count, hashed.unwrap().get_ref().hash_revision), ((2, revision), revision));

    let revision = follower.put("key", "u").await.header.unwrap().revision;
    let target_union = Some(pb::compare::TargetUnion::ModRevision(revision));
    let is_current = pb::Compare {
        key: "key".into(),
        target: pb::compare::CompareTarget::Mod.into(),
        target_union,
        ..Default::default()
    };
    assert!(
        leader
            .kv()
            .txn(pb::TxnRequest { compare: vec![is_current], ..Default::default() })
            .await
            .unwrap()
            .get_ref()
            .succeeded
    );

    let grant = pb::LeaseGrantRequest { id: 7, ttl: 600 };
    follower.lease().lease_grant(grant).await.unwrap();
    assert_eq!(leader.lease().lease_leases(pb::LeaseLeasesRequest {}).await.unwrap().get_ref().leases.len(), 1);

    let revision = follower.put("key", "w").await.header.unwrap().revision;
    let mut snapshot = leader.maintenance().snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner();
    snapshot.message().await.unwrap();
    let range = pb::RangeRequest { key: "key".into(), serializable: true, ..Default::default() };
    assert_eq!(leader.kv().range(range).await.unwrap().get_ref().kvs[0].mod_revision, revision);

    add_users(follower).await;
    let denied = leader.cluster().member_update(pb::MemberUpdateRequest { id: 1, peer_ur_ls: urls }).await.unwrap_err();
    assert_eq!(denied.message(), NOBODY, "the follower has acknowledged that authentication is enabled");
}
