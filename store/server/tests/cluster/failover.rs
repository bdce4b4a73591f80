//! Tests the fast failover with real processes.

use std::time::{Duration, Instant};

use quorate_api::etcdserverpb as pb;
use quorate_testkit::Member;

use crate::leadership::{follow_another, lead};
use crate::live_settings::set_timers;

#[tokio::test]
async fn a_killed_leader_is_replaced_without_an_election_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    members.iter_mut().for_each(Member::start);
    members[0].put("before", "v").await;
    let ids = lead(&members, 0).await;
    for member in &members {
        set_timers(member, 1, 1_000, 50_000).await.unwrap();
    }
    let killed = Instant::now();
    members[0].kill();
    follow_another(&members[1..], ids[0]).await;
    members[1].put("after", "v").await;
    assert!(killed.elapsed() < Duration::from_secs(40), "the election timeout expired\n{}", members[1].log());
}

#[tokio::test]
async fn a_write_that_was_forwarded_to_a_killed_leader_is_proposed_again() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    members.iter_mut().for_each(Member::start);
    members[1].put("before", "v").await;
    members[1].until(|state| state.feature_level == quorate_core::feature::KNOWN).await;
    lead(&members, 0).await;
    for member in &members {
        set_timers(member, 1, 1_000, 50_000).await.unwrap();
    }
    members[0].pause();
    let (mut kv, began) = (members[1].kv(), Instant::now());
    let put = tokio::spawn(async move { kv.put(pb::PutRequest { key: "lost".into(), ..Default::default() }).await });
    members[1].until(|_| members[1].metric("etcd_server_proposals_pending") > 0.0).await;
    // The driver serves this call after it has forwarded the put.
    members[1].until(|_| true).await;
    members[0].kill();
    put.await.unwrap().unwrap();
    assert!(began.elapsed() < Duration::from_secs(40), "the election timeout expired\n{}", members[1].log());
    assert_eq!(members[1].put("after", "v").await.header.unwrap().revision, 4, "the put took effect once");
}

#[tokio::test]
async fn a_starting_member_listens_before_it_dials_so_that_its_peers_can_dial_back() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    members.iter_mut().for_each(Member::start);
    for member in &members {
        member.put("key", "v").await;
        let log = member.log();
        let (before, _) = log.split_once("listening for peers").unwrap();
        assert!(!before.contains("established TCP") && !before.contains("cannot connect to peer"), "{log}");
    }
}
