//! Tests that a start with `--force-new-cluster` does not create a second writer next to members that it can reach.

use std::path::{Path, PathBuf};

use quorate_api::etcdserverpb as pb;
use quorate_testkit::Member;

use crate::admission::configuration;
use crate::self_repair::eventually;

const FLAG: &str = "--force-new-cluster";
pub const RUNNING: &str = "other members are running at";

pub async fn assert_start_rejected(member: &mut Member, reason: &str) {
    let message = format!("--force-new-cluster is rejected, because {reason}");
    let before = member.log().matches(&message).count();
    member.start();
    assert_eq!(member.until_exit().await, Some(1), "{}", member.log());
    assert!(member.log().matches(&message).count() > before, "{}", member.log());
}

fn marker(member: &Member) -> PathBuf {
    member.member_dir().join("force_new_cluster_rejected")
}

pub fn delete_rejection(member: &Member) {
    let marker = marker(member);
    assert!(member.log().contains(&format!("delete {}", marker.display())), "{}", member.log());
    std::fs::remove_file(marker).unwrap();
}

async fn three(dir: &Path) -> Vec<Member> {
    started(Member::static_cluster(dir, 3)).await
}

async fn started(mut members: Vec<Member>) -> Vec<Member> {
    members.iter_mut().for_each(Member::start);
    for member in &members {
        member.put("first", "v").await;
    }
    members
}

#[tokio::test]
async fn it_is_rejected_next_to_a_quorum_until_a_start_without_the_flag() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path()).await;
    members[2].kill();
    let mut stray = members.remove(2).with_flag(FLAG);
    assert_start_rejected(&mut stray, RUNNING).await;
    assert!(members.iter().all(|member| stray.log().contains(&member.peer_url())));

    // A supervisor repeats the start while another member restarts.
    members[0].kill();
    assert_start_rejected(&mut stray, "an earlier start").await;
    members[0].start();

    let mut rejoined = stray.without_flag(FLAG);
    rejoined.start();
    rejoined.put("rejoined", "v").await;
    assert_eq!(configuration(&rejoined).await.members.len(), 3);
    eventually(&rejoined, || !marker(&rejoined).exists()).await;

    // The running member may reach the third one, although this machine does not.
    rejoined.kill();
    members[0].kill();
    let mut survivor = rejoined.with_flag(FLAG);
    assert_start_rejected(&mut survivor, RUNNING).await;
    members[1].kill();
    delete_rejection(&survivor);
    survivor.start();
    survivor.put("alone", "v").await;
    assert_start_rejected(&mut members.remove(0).with_flag(FLAG), RUNNING).await;
}

#[tokio::test]
async fn a_second_member_is_rejected_while_the_first_still_waits_for_a_frozen_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path()).await;
    members[..2].iter_mut().for_each(Member::kill);
    members[2].pause();
    let mut forced: Vec<Member> = members.drain(..2).map(|member| member.with_flag(FLAG)).collect();
    forced.iter_mut().for_each(Member::start);
    let is_rejected = |member: &Member| member.log().contains("is also starting with it");
    eventually(&forced[1], || forced.iter().any(is_rejected)).await;
}

#[tokio::test]
async fn it_is_rejected_next_to_frozen_members_and_to_members_that_reject_its_tls_settings() {
    for is_frozen in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let mut members = started(Member::static_cluster_with_peer_auto_tls(dir.path(), 3)).await;
        members[2].kill();
        let mut stray = members.remove(2).with_flag(FLAG);
        if is_frozen {
            members.iter().for_each(Member::pause);
        } else {
            let plain = format!("--listen-peer-urls={}", stray.peer_url().replace("https", "http"));
            stray = stray.without_flag("--peer-auto-tls").with_flag(&plain);
        }
        assert_start_rejected(&mut stray, "a member may be running at https://").await;
        members.iter_mut().for_each(Member::kill);
        delete_rejection(&stray);
        stray.start();
        stray.put("alone", "v").await;
    }
}

#[tokio::test]
async fn it_finds_the_quorum_although_this_machine_lacks_the_configured_source_address() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path()).await;
    members[2].kill();
    let urls = format!("{},http://192.0.2.1:2380", members[2].peer_url());
    let mut stray = members
        .remove(2)
        .with_flag(FLAG)
        .with_flag("--feature-gates=SetMemberLocalAddr=true")
        .with_flag(&format!("--initial-advertise-peer-urls={urls}"))
        .with_flag("--initial-cluster-state=existing");
    assert_start_rejected(&mut stray, RUNNING).await;
}

#[tokio::test]
async fn the_rejection_outlasts_a_kill_during_the_check_and_a_start_that_finds_no_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path()).await;
    members[2].kill();
    let mut stray = members.remove(2).with_flag(FLAG);
    members.iter().for_each(Member::pause);
    stray.start();
    eventually(&stray, || marker(&stray).exists()).await;
    stray.kill();
    members.iter_mut().for_each(Member::kill);

    stray = stray.without_flag(FLAG).with_flag("--wait-cluster-ready-timeout=1ms");
    stray.start();
    stray.listens().await;
    assert_eq!(stray.terminate(), Some(0), "{}", stray.log());
    assert_start_rejected(&mut stray.with_flag(FLAG), "an earlier start").await;
}

#[tokio::test]
async fn it_is_rejected_next_to_another_cluster_at_the_url_of_a_peer() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path()).await;
    members.iter_mut().for_each(Member::kill);
    let other = members.remove(2);
    std::fs::remove_dir_all(other.data_dir()).unwrap();
    let alone = format!("--initial-cluster={}={}", other.name, other.peer_url());
    let _other = started(vec![other.with_flag(&alone)]).await;
    assert_start_rejected(&mut members.remove(0).with_flag(FLAG), "a member may be running at").await;
}

#[tokio::test]
async fn it_is_rejected_next_to_a_member_that_connects_although_its_url_refuses_connections() {
    for is_etcd in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mut members = Member::static_cluster(dir.path(), 2);
        let start = |member: &mut Member| if is_etcd { member.start_etcd(&[]) } else { member.start() };
        members.iter_mut().for_each(start);
        members[0].put("first", "v").await;
        members.iter_mut().for_each(Member::kill);
        let mut hidden = members.remove(1);
        hidden.move_elsewhere();
        start(&mut hidden);
        if is_etcd {
            // Each start opens two streams.
            eventually(&hidden, || hidden.log().matches("started stream reader with remote peer").count() > 2).await;
        } else {
            hidden.until(|state| state.leaderless).await;
        }
        let mut stray = members.remove(0).with_flag(FLAG);
        assert_start_rejected(&mut stray, "the member ").await;
        assert!(stray.log().contains("it has connected to this one"), "{}", stray.log());
    }
}

#[tokio::test]
async fn a_copy_at_other_urls_starts_next_to_the_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path()).await;
    members[2].kill();
    let mut copy = members.remove(2).with_flag(FLAG);
    copy.move_elsewhere();
    copy.start();
    copy.put("copy", "v").await;
    assert!(copy.log().contains("this data directory is a copy at other URLs"), "{}", copy.log());
    assert_eq!(members[0].count().await.0, 1);
}

#[tokio::test]
async fn it_finds_a_quorum_of_members_that_have_joined_later() {
    let dir = tempfile::tempdir().unwrap();
    let first = Member::static_cluster(dir.path(), 1).remove(0);
    let mut members = vec![first.with_flag("--self-repair=false").with_flag("--strict-reconfig-check=false")];
    members[0].start();
    members[0].put("k", "v").await;
    for name in ["second", "third"] {
        let mut added = Member::existing(dir.path(), name, &members.iter().collect::<Vec<_>>());
        let add = pb::MemberAddRequest { peer_ur_ls: vec![added.peer_url()], is_learner: false };
        members[0].cluster().member_add(add).await.unwrap();
        added.start();
        added.put("k", name).await;
        members.push(added);
    }
    let policy = members[0].member_dir().join("repair.json");
    let is_stored = || std::fs::read_to_string(&policy).is_ok_and(|text| text.contains(&members[1].peer_url()));
    eventually(&members[0], is_stored).await;
    members[0].kill();
    assert_start_rejected(&mut members.remove(0).with_flag(FLAG), RUNNING).await;
}
