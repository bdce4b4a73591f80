//! Tests that a member that lost its data is never accepted under its old identity, so that no acknowledged write is
//! lost, in whatever order the members come back.

use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate_api::admin;
use quorate_api::etcdserverpb as pb;
use quorate_core::feature;
use quorate_testkit::{Member, STEADY};

use crate::leadership::{follow_another, lead};

/// A short election timeout, for tests with repeated elections.
const QUICK: &str = "--election-timeout=500";
/// Several such election timeouts: two members that can elect a leader have done so by then.
const ELECTIONS: Duration = Duration::from_secs(3);

/// The order in which members come back after the write.
#[derive(Debug, Clone, Copy)]
enum Order {
    LaggingFirst,
    LostFirst,
    AllAtOnce,
}

/// Three members with this election timeout that know each other's disk ids.
async fn three(dir: &Path, election_timeout: &str) -> Vec<Member> {
    let flags = [election_timeout, "--strict-reconfig-check=false"];
    let configured = |member| flags.iter().fold(member, |member: Member, flag| member.with_flag(flag));
    let mut members: Vec<Member> = Member::static_cluster(dir, 3).into_iter().map(configured).collect();
    members.iter_mut().for_each(Member::start);
    for member in &members {
        until_disks_are_known(member, 3).await;
    }
    members
}

/// The member ids and disk ids of `count` members, once this member knows them all.
pub async fn until_disks_are_known(member: &Member, count: usize) -> Vec<(u64, String)> {
    let all_known = |configuration: &admin::Configuration| {
        configuration.members.len() == count && configuration.members.iter().all(|member| !member.disk_id.is_empty())
    };
    let state = member.until(|state| state.configuration.as_ref().is_some_and(all_known)).await;
    state.configuration.unwrap().members.into_iter().map(|member| (member.id, member.disk_id)).collect()
}

fn lose_disk(member: &mut Member) {
    member.kill();
    fs::remove_dir_all(member.data_dir()).unwrap();
}

async fn value(member: &Member, key: &str) -> Option<String> {
    let range = pb::RangeRequest { key: key.as_bytes().to_vec().into(), ..Default::default() };
    let kvs = member.kv().range(range).await.unwrap().into_inner().kvs;
    kvs.first().map(|kv| String::from_utf8(kv.value.to_vec()).unwrap())
}

/// Two members acknowledge a write that the third misses. Then one of the two is down, and the other loses its data.
async fn the_write_is_kept(leads: usize, order: Order) {
    const AWAY: usize = 0;
    const LOST: usize = 1;
    const LAGGING: usize = 2;
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path(), QUICK).await;
    lead(&members, leads).await;
    members[LAGGING].kill();
    members[AWAY].put("k", "acknowledged").await;
    members[AWAY].kill();
    lose_disk(&mut members[LOST]);
    let context = format!("{order:?}, led by {leads}");
    match order {
        Order::LaggingFirst => {
            members[LAGGING].start();
            members[LAGGING].until(|state| state.leaderless).await;
            members[LOST].start();
            assert_eq!(members[LOST].until_exit().await, Some(1), "{context}");
            assert!(
                members[LOST].log().contains("has already been bootstrapped"),
                "{context}\n{}",
                members[LOST].log()
            );
        }
        Order::LostFirst => {
            members[LOST].start();
            // No member was running to reject it, so it has bootstrapped the cluster again.
            members[LOST].until(|state| state.leaderless).await;
            members[LAGGING].start();
            members[LAGGING].until(|state| state.leaderless).await;
        }
        Order::AllAtOnce => members[LOST].start(),
    }
    if !matches!(order, Order::AllAtOnce) {
        let (mut kv, put) = (members[LAGGING].kv(), pb::PutRequest { key: "other".into(), ..Default::default() });
        let written = tokio::time::timeout(ELECTIONS, kv.put(put)).await;
        assert!(!matches!(written, Ok(Ok(_))), "{context}: a quorum knows nothing of the write");
    } else {
        members[LAGGING].start();
    }
    members[AWAY].start();
    if !matches!(order, Order::LaggingFirst) {
        assert_eq!(members[LOST].until_exit().await, Some(1), "{context}");
    }
    // The two remaining members hold or receive the acknowledged write.
    for member in [&members[LAGGING], &members[AWAY]] {
        member.put("after", "v").await;
        assert_eq!(value(member, "k").await.as_deref(), Some("acknowledged"), "{context}");
    }
}

#[tokio::test]
async fn a_write_survives_when_an_empty_disk_comes_back_to_a_member_that_missed_it() {
    the_write_is_kept(0, Order::LaggingFirst).await;
    the_write_is_kept(1, Order::LaggingFirst).await;
}

#[tokio::test]
async fn a_write_survives_when_an_empty_disk_comes_back_before_a_member_that_missed_it() {
    the_write_is_kept(0, Order::LostFirst).await;
    the_write_is_kept(1, Order::LostFirst).await;
}

#[tokio::test]
async fn a_write_survives_when_all_members_come_back_at_once_and_one_of_them_empty() {
    for leads in 0..3 {
        the_write_is_kept(leads, Order::AllAtOnce).await;
    }
}

/// kubeadm's first member lists only itself in `--initial-cluster`.
#[tokio::test]
async fn a_wiped_first_member_exits_instead_of_serving_an_empty_cluster_with_the_same_id() {
    let dir = tempfile::tempdir().unwrap();
    let mut first = Member::static_cluster(dir.path(), 1).remove(0);
    first.start();
    first.put("k", "v").await;
    let mut second = Member::existing(dir.path(), "second", &[&first]);
    let add = pb::MemberAddRequest { peer_ur_ls: vec![second.peer_url()], is_learner: false };
    first.cluster().member_add(add).await.unwrap();
    second.start();
    second.put("k", "w").await;
    first.kill();
    fs::remove_dir_all(first.data_dir()).unwrap();
    first.start();
    assert_eq!(first.until_exit().await, Some(1), "{}", first.log());
    assert!(first.log().contains("never had another member"), "{}", first.log());
}

#[tokio::test]
async fn a_wiped_member_does_not_bootstrap_while_a_member_that_its_flags_lack_is_running() {
    let dir = tempfile::tempdir().unwrap();
    let unchecked = |member: Member| member.with_flag("--strict-reconfig-check=false");
    let mut members: Vec<Member> = Member::static_cluster(dir.path(), 2).into_iter().map(unchecked).collect();
    members.iter_mut().for_each(Member::start);
    members[1].put("k", "v").await;
    let mut added = Member::existing(dir.path(), "added", &[&members[0], &members[1]]);
    let add = pb::MemberAddRequest { peer_ur_ls: vec![added.peer_url()], is_learner: true };
    members[0].cluster().member_add(add).await.unwrap();
    added.start();
    until_disks_are_known(&added, 3).await;
    members.iter_mut().for_each(lose_disk);
    members[0].start();
    assert_eq!(members[0].until_exit().await, Some(1), "{}", members[0].log());
    assert!(members[0].log().contains("bootstrap a new cluster instead of joining it"), "{}", members[0].log());
}

const STATES: [&str; 2] = ["--initial-cluster-state=new", "--initial-cluster-state=existing"];
const WAIT_FOR_ALL: &str = "--initial-cluster-wait-for-all";

async fn until_it_waits_for_all(member: &mut Member) {
    member.start();
    member.until_logged("waiting for all members of --initial-cluster").await;
}

#[tokio::test]
async fn a_wiped_majority_that_waits_for_all_members_bootstraps_no_empty_cluster() {
    for state in STATES {
        let dir = tempfile::tempdir().unwrap();
        let members = three(dir.path(), QUICK).await.into_iter();
        let mut members: Vec<Member> = members.map(|member| member.with_flag(WAIT_FOR_ALL).with_flag(state)).collect();
        members[2].put("k", "v").await;
        members[2].kill();
        members[..2].iter_mut().for_each(lose_disk);
        for member in &mut members[..2] {
            until_it_waits_for_all(member).await;
        }
        members[2].start();
        for member in &mut members[..2] {
            assert_eq!(member.until_exit().await, Some(1), "{}", member.log());
            assert!(member.log().contains("has already been bootstrapped"), "{}", member.log());
        }
    }
}

#[tokio::test]
async fn a_member_that_waits_for_all_does_not_bootstrap_next_to_a_listed_member_of_another_cluster() {
    let dir = tempfile::tempdir().unwrap();
    // The third member never starts.
    let mut members = Member::static_cluster(dir.path(), 3);
    let first = members.remove(0);
    let alone = format!("--initial-cluster={}={}", first.name, first.peer_url());
    let mut first = first.with_flag(&alone);
    first.start();
    first.put("k", "v").await;
    let mut second = members.remove(0).with_flag(WAIT_FOR_ALL);
    second.start();
    assert_eq!(second.until_exit().await, Some(1), "{}", second.log());
    assert!(second.log().contains("belongs to another cluster"), "{}", second.log());
}

#[tokio::test]
async fn a_member_that_waits_for_all_warns_of_voters_that_its_flags_lack() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 2);
    members.iter_mut().for_each(Member::start);
    until_disks_are_known(&members[0], 2).await;
    let mut first = members.remove(0);
    first.kill();
    let alone = format!("--initial-cluster={}={}", first.name, first.peer_url());
    let mut first = first.with_flag(&alone).with_flag(WAIT_FOR_ALL);
    first.start();
    first.until_logged("--initial-cluster lacks some voters").await;
}

#[tokio::test]
async fn a_wiped_member_that_waits_for_all_forms_no_majority_with_one_that_never_knew_its_disk() {
    for state in STATES {
        let dir = tempfile::tempdir().unwrap();
        let mut members = Member::static_cluster(dir.path(), 3);
        members[..2].iter_mut().for_each(Member::start);
        members[1].put("k", "acknowledged").await;
        members[0].kill();
        lose_disk(&mut members[1]);
        members[2].start();
        members[2].until(|state| state.leaderless).await;
        let mut lost = members.remove(1).with_flag(WAIT_FOR_ALL).with_flag(state);
        until_it_waits_for_all(&mut lost).await;
        members[0].start();
        assert_eq!(lost.until_exit().await, Some(1), "{state}: {}", lost.log());
        members[1].put("after", "v").await;
        assert_eq!(value(&members[1], "k").await.as_deref(), Some("acknowledged"), "{state}");
    }
}

#[tokio::test]
async fn members_that_wait_for_all_bootstrap_when_the_last_one_starts() {
    let dir = tempfile::tempdir().unwrap();
    let members = Member::static_cluster(dir.path(), 3).into_iter();
    let mut members: Vec<Member> = members.map(|member| member.with_flag(WAIT_FOR_ALL)).collect();
    for member in &mut members[..2] {
        until_it_waits_for_all(member).await;
    }
    members[2].start();
    for member in &members {
        until_disks_are_known(member, 3).await;
    }
    // A member with data does not wait.
    members.iter_mut().for_each(Member::kill);
    members[..2].iter_mut().for_each(Member::start);
    members[0].put("k", "v").await;
}

#[tokio::test]
async fn a_lost_member_is_replaced_as_the_error_advises() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path(), STEADY).await;
    members[0].put("k", "v").await;
    let lost = members[2].until(|_| true).await.member_id;
    let [url, other_urls] =
        [members[2].peer_url(), format!("m1={},m2={}", members[0].peer_url(), members[1].peer_url())];
    lose_disk(&mut members[2]);
    members[2].start();
    assert_eq!(members[2].until_exit().await, Some(1));
    let log = members[2].log();
    for text in [
        format!("member {lost:x} has already been bootstrapped"),
        format!("quoratectl member remove {lost:x}"),
        format!("quoratectl member add m3 --peer-urls={url}"),
        "--initial-cluster-state=existing".to_owned(),
    ] {
        assert!(log.contains(&text), "{text:?} is missing in\n{log}");
    }
    // While it is in the configuration, joining is rejected for the same reason.
    let list = format!("--initial-cluster={other_urls},m3={url}");
    let mut again = members.pop().unwrap().with_flag("--initial-cluster-state=existing").with_flag(&list);
    again.start();
    assert_eq!(again.until_exit().await, Some(1));
    assert_eq!(again.log().matches("has already been bootstrapped").count(), 2, "{}", again.log());

    follow_another(&members, lost).await;
    let mut cluster = members[0].cluster();
    cluster.member_remove(pb::MemberRemoveRequest { id: lost }).await.unwrap();
    let add = pb::MemberAddRequest { peer_ur_ls: vec![url], is_learner: false };
    let added = cluster.member_add(add).await.unwrap().into_inner().member.unwrap().id;
    again.start();
    let disk_id = again.until(|state| state.member_id == added).await.disk_id;
    let disks = until_disks_are_known(&members[0], 3).await;
    assert!(disks.contains(&(added, disk_id)), "it registered its new disk: {disks:?}");
    assert_eq!(value(&again, "k").await.as_deref(), Some("v"));
}

#[tokio::test]
async fn disks_outlive_a_recovery_and_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path(), QUICK).await;
    let before = until_disks_are_known(&members[0], 3).await;
    members.iter_mut().for_each(Member::kill);
    members.iter_mut().for_each(Member::start);
    members[0].put("k", "v").await;
    assert_eq!(until_disks_are_known(&members[0], 3).await, before);
    members.iter_mut().for_each(Member::kill);
    let mut alone = members.remove(0).with_flag("--force-new-cluster");
    alone.start();
    let disk_id = alone.until(|state| state.feature_level == feature::KNOWN).await.disk_id;
    assert_eq!(until_disks_are_known(&alone, 1).await[0].1, disk_id);
    alone.put("k", "w").await;
}

#[tokio::test]
async fn a_directory_from_before_a_new_bootstrap_keeps_its_data_and_stops_none_of_the_new_members() {
    the_earlier_data_survives_a_new_bootstrap(false).await;
}

#[tokio::test]
async fn a_directory_from_before_a_new_bootstrap_stays_usable_when_the_new_members_remove_its_member() {
    the_earlier_data_survives_a_new_bootstrap(true).await;
}

async fn the_earlier_data_survives_a_new_bootstrap(is_removed: bool) {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path(), QUICK).await;
    let id = members[2].put("k", "old").await.header.unwrap().member_id;
    // A member may apply an entry before its WAL has it.
    members[2].terminate();
    members.iter_mut().for_each(Member::kill);
    let (fresh, old) = members.split_at_mut(2);
    for member in &mut *fresh {
        fs::remove_dir_all(member.data_dir()).unwrap();
        member.start();
    }
    fresh[0].put("k", "new").await;
    if is_removed {
        fresh[0].cluster().member_remove(pb::MemberRemoveRequest { id }).await.unwrap();
        fresh[1].put("removed", "v").await;
    }
    old[0].start();
    // The old member rejects the disk ids of the others, and tells them so.
    old[0].until(|state| state.leaderless).await;
    for member in fresh {
        member.put("after", "v").await;
        assert_eq!(value(member, "k").await.as_deref(), Some("new"));
        assert!(member.is_running());
    }
    old[0].until_logged("from before the cluster was bootstrapped again, and may be the only copy").await;

    // The advice in that message restores the earlier data.
    members.iter_mut().for_each(Member::kill);
    let mut survivor = members.remove(2).with_flag("--force-new-cluster");
    survivor.start();
    survivor.until_serving().await;
    assert_eq!(value(&survivor, "k").await.as_deref(), Some("old"));
}

#[tokio::test]
async fn a_member_without_data_replaces_itself_from_any_step_of_the_replacement() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path(), STEADY).await;
    lead(&members, 0).await;
    members[0].put("k", "v").await;
    let flag = format!("--replace-lost-member={}", quorate_testkit::binary("quoratectl").display());
    let endpoints = members[0].client_url();
    let mut lost = members.remove(2).with_environment("ETCDCTL_ENDPOINTS", endpoints.as_ref());
    lost = lost.with_environment("ETCDCTL_WRITE_OUT", "table".as_ref());
    for done in [1, 0, 2] {
        let id = lost.until(|_| true).await.member_id;
        lose_disk(&mut lost);
        if done > 0 {
            members[0].cluster().member_remove(pb::MemberRemoveRequest { id }).await.unwrap();
        }
        if done == 1 {
            // Without the flag, it leaves the directory usable.
            lost.start();
            assert_eq!(lost.until_exit().await, Some(1));
            lost = lost.with_flag(&flag);
        }
        if done == 2 {
            members[0]
                .cluster()
                .member_add(pb::MemberAddRequest { peer_ur_ls: vec![lost.peer_url()], is_learner: false })
                .await
                .unwrap();
        }
        lost.start();
        lost.until_serving().await;
        assert_eq!(value(&lost, "k").await.as_deref(), Some("v"));
        assert!(until_disks_are_known(&members[0], 3).await.iter().all(|(known, _)| *known != id));
    }
}

#[tokio::test]
async fn a_replacement_that_fails_logs_the_error_instead_of_the_settings() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path(), STEADY).await;
    let flag = format!("--replace-lost-member={}", quorate_testkit::binary("quoratectl").display());
    let lost = members.remove(2).with_flag(&flag).with_environment("ETCDCTL_DEBUG", "true".as_ref());
    let mut lost = lost.with_environment("ETCDCTL_CACERT", dir.path().join("missing.crt").as_ref());
    lose_disk(&mut lost);
    lost.start();
    lost.until_logged(r#""output":"Error: "#).await;
}
