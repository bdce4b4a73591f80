//! Members that are lost, that lead in turn, or that are far apart.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_e2e::crash::workspace::Workspace;
use quorate_fixtures::prometheus::LOOK_EVERY;
use quorate_testkit::{Member, free_address};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

use crate::member::{Writer, cluster, put};
use crate::watch;

/// Each of them has one write under way, which fails after seven seconds without a quorum.
const WRITERS: usize = 10;
/// How long bytes take from one member to the other, in each direction.
const FAR_MS: u64 = 100;

#[tokio::test]
async fn repeated_elections_and_lost_members_alert_until_the_cluster_recovers() {
    let workspace = Workspace::create().unwrap();
    let mut members = cluster(workspace.path(), 3, &["--election-timeout=1000"]);
    members.iter_mut().for_each(Member::start);
    put(&members[0], "first", Vec::new()).await;
    let prometheus = watch(&workspace, &members).await;

    let restless = ["etcdHighNumberOfLeaderChanges"];
    tokio::select! {
        () = prometheus.begin(&restless) => {}
        () = lead_in_turn(&members) => unreachable!("it has no end"),
    }
    members.iter().for_each(Member::resume);
    prometheus.end(&restless).await;

    let writers: Vec<Writer> = (0..WRITERS).map(|_| Writer::start(&members[0], 1, LOOK_EVERY)).collect();
    members[2].kill();
    prometheus.begin(&["etcdMembersDown"]).await;
    members[1].kill();
    let without_quorum = ["etcdInsufficientMembers", "etcdNoLeader", "etcdHighNumberOfFailedProposals"];
    prometheus.begin(&without_quorum).await;
    drop(writers);
    members[1..].iter_mut().for_each(Member::start);
    prometheus.end(&without_quorum).await;
    prometheus.end(&["etcdMembersDown"]).await;
}

/// Freezes each leader until another member is elected, without end.
async fn lead_in_turn(members: &[Member]) {
    loop {
        for (index, member) in members.iter().enumerate() {
            let state = member.until(|state| state.leader_id != 0).await;
            if state.leader_id == state.member_id {
                member.pause();
                members[(index + 1) % members.len()]
                    .until(|other| ![0, state.member_id].contains(&other.leader_id))
                    .await;
                member.resume();
            }
        }
    }
}

#[tokio::test]
async fn members_that_are_far_apart_alert_until_they_are_near_again() {
    let workspace = Workspace::create().unwrap();
    let mut members = cluster(workspace.path(), 2, &[]);
    // The relay listens at the second member's advertised peer URL.
    let (far, target) = (members.remove(1), free_address());
    let listener = TcpListener::bind(("127.0.0.1", far.peer)).await.unwrap();
    members.push(far.with_flag(&format!("--listen-peer-urls=http://{target}")));
    let way = Arc::new(AtomicU64::new(FAR_MS));
    let relay = tokio::spawn(relay(listener, target, way.clone()));
    members.iter_mut().for_each(Member::start);
    put(&members[0], "first", Vec::new()).await;
    let prometheus = watch(&workspace, &members).await;

    let far = ["etcdMemberCommunicationSlow"];
    prometheus.begin(&far).await;
    way.store(0, Ordering::Relaxed);
    prometheus.end(&far).await;
    relay.abort();
}

/// Forwards every connection to `target`, delaying all bytes by `way` milliseconds.
async fn relay(listener: TcpListener, target: String, way: Arc<AtomicU64>) {
    while let Ok((near, _)) = listener.accept().await {
        // The member may not listen yet; the other one tries again.
        let Ok(far) = TcpStream::connect(&target).await else { continue };
        let ((near_reader, near_writer), (far_reader, far_writer)) = (near.into_split(), far.into_split());
        tokio::spawn(carry(near_reader, far_writer, way.clone()));
        tokio::spawn(carry(far_reader, near_writer, way.clone()));
    }
}

async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, way: Arc<AtomicU64>) -> io::Result<()> {
    let mut bytes = vec![0; 64 << 10];
    loop {
        let count = from.read(&mut bytes).await?;
        if count == 0 {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(way.load(Ordering::Relaxed))).await;
        to.write_all(&bytes[..count]).await?;
    }
}
