//! Tests that a start with `--force-new-cluster` does not create a second writer next to members that it can reach.

use std::path::Path;

use quorate_api::etcdserverpb as pb;
use quorate_testkit::Member;

use crate::admission::configuration;
use crate::self_repair::eventually;

const FLAG: &str = "--force-new-cluster";
const QUORUM: &str = "a quorum of the cluster is running";

pub async fn assert_start_rejected(member: &mut Member, reason: &str) {
    let message = format!("--force-new-cluster is rejected, because {reason}");
    let before = member.log().matches(&message).count();
    member.start();
    assert_eq!(member.until_exit().await, Some(1), "{}", member.log());
    assert!(member.log().matches(&message).count() > before, "{}", member.log());
}

pub fn delete_rejection(member: &Member) {
    let marker = member.member_dir().join("force_new_cluster_rejected");
    assert!(member.log().contains(&format!("delete {}", marker.display())), "{}", member.log());
    std::fs::remove_file(marker).unwrap();
}

async fn three(dir: &Path) -> Vec<Member> {
    let mut members = Member::static_cluster(dir, 3);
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
    assert_start_rejected(&mut stray, QUORUM).await;
    assert!(members.iter().all(|member| stray.log().contains(&format!("{} ({})", member.name, member.peer_url()))));

    // A supervisor repeats the start while another member restarts.
    members[0].kill();
    assert_start_rejected(&mut stray, "an earlier start").await;
    members[0].start();

    let mut rejoined = stray.without_flag(FLAG);
    rejoined.start();
    rejoined.put("rejoined", "v").await;
    assert_eq!(configuration(&rejoined).await.members.len(), 3);

    // One running member of three is no quorum, but the new cluster is one.
    rejoined.kill();
    members[0].kill();
    let mut survivor = rejoined.with_flag(FLAG);
    survivor.start();
    survivor.put("alone", "v").await;
    assert_start_rejected(&mut members.remove(0).with_flag(FLAG), QUORUM).await;
}

#[tokio::test]
async fn a_second_member_is_rejected_while_the_first_still_waits_for_a_frozen_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path()).await;
    members[..2].iter_mut().for_each(Member::kill);
    members[2].pause();
    let mut forced: Vec<Member> = members.drain(..2).map(|member| member.with_flag(FLAG)).collect();
    forced.iter_mut().for_each(Member::start);
    let is_rejected = |member: &Member| member.log().contains("--force-new-cluster is rejected");
    eventually(&forced[1], || forced.iter().any(is_rejected)).await;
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
    assert_start_rejected(&mut members.remove(0).with_flag(FLAG), QUORUM).await;
}
