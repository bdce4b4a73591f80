//! Tests of bootstrapping and joining by flags, as in etcd: mismatches are rejected with etcd's messages, and settings
//! that a restart may change are applied.

use std::time::{Duration, Instant};

use quorate_api::admin::Role;
use quorate_api::etcdserverpb as pb;
use quorate_testkit::Member;

use crate::leadership::follow_another;

/// Starts the member and expects it to fail, with all these texts in its log.
pub async fn expect_failure(member: &mut Member, wanted: &[&str]) {
    let before = member.log().len();
    member.start();
    assert_eq!(member.until_exit().await, Some(1), "{}", member.log());
    for text in wanted {
        assert!(member.log()[before..].contains(text), "{text:?} is missing in\n{}", member.log());
    }
}

async fn names(member: &Member) -> Vec<String> {
    let list = member.cluster().member_list(pb::MemberListRequest { linearizable: true }).await.unwrap().into_inner();
    list.members.into_iter().map(|member| member.name).collect()
}

#[tokio::test]
async fn a_removed_member_exits_with_the_reason_at_every_start() {
    let dir = tempfile::tempdir().unwrap();
    let members = Member::static_cluster(dir.path(), 2).into_iter();
    // Do not require members to have been connected for a while.
    let mut members: Vec<Member> = members.map(|member| member.with_flag("--strict-reconfig-check=false")).collect();
    members.iter_mut().for_each(Member::start);
    members[0].put("k", "v").await;
    let id = members[1].until(|state| state.role() != Role::Unspecified).await.member_id;
    members[0].cluster().member_remove(pb::MemberRemoveRequest { id }).await.unwrap();
    assert_eq!(members[1].until_exit().await, Some(0), "{}", members[1].log());
    for _ in 0..2 {
        expect_failure(&mut members[1], &[&format!("member {id:x} was removed from cluster"), "add the member again"])
            .await;
    }
    members[0].put("k", "w").await;
}

#[tokio::test]
async fn two_members_with_one_url_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::static_cluster(dir.path(), 1).remove(0);
    let list = format!("m1={url},other={url}", url = member.peer_url());
    let mut member = member.with_flag(&format!("--initial-cluster={list}"));
    expect_failure(&mut member, &[&format!("initial cluster {list} has duplicate url")]).await;
}

#[tokio::test]
async fn a_wrong_flag_at_the_first_start_spoils_no_directory() {
    const TYPO: &str = "--initial-cluster-token=typo";
    let dir = tempfile::tempdir().unwrap();
    let members = Member::static_cluster(dir.path(), 3).into_iter();
    // Do not require members to have been connected for a while.
    let mut members: Vec<Member> = members.map(|member| member.with_flag("--strict-reconfig-check=false")).collect();
    members[..2].iter_mut().for_each(Member::start);
    members[0].put("k", "v").await;
    let mut third = members.remove(2).with_flag(TYPO);
    expect_failure(
        &mut third,
        &["is running and has a member with the peer URLs", "--initial-cluster-token of the other members"],
    )
    .await;
    let mut third = third.without_flag(TYPO);
    third.start();
    third.put("k", "w").await;

    // The most common mistake: a member was added, but is started with bootstrap flags. This one lost its data and
    // still has its old flags.
    let id = third.until(|state| state.member_id != 0).await.member_id;
    third.kill();
    std::fs::remove_dir_all(third.data_dir()).unwrap();
    follow_another(&members, id).await;
    members[0].cluster().member_remove(pb::MemberRemoveRequest { id }).await.unwrap();
    let add = pb::MemberAddRequest { peer_ur_ls: vec![third.peer_url()], is_learner: false };
    members[0].cluster().member_add(add).await.unwrap();
    expect_failure(&mut third, &["--initial-cluster-state=existing"]).await;
    let mut third = third.with_flag("--initial-cluster-state=existing");
    third.start();
    third.put("k", "x").await;

    // And this one is new.
    let new = Member::with_flags(dir.path(), "fourth", &[]);
    let add = pb::MemberAddRequest { peer_ur_ls: vec![new.peer_url()], is_learner: true };
    members[0].cluster().member_add(add).await.unwrap();
    let all = [&members[0], &members[1], &third, &new].map(|member| format!("{}={}", member.name, member.peer_url()));
    let mut new = new.with_flag(&format!("--initial-cluster={}", all.join(",")));
    expect_failure(&mut new, &["--initial-cluster-state=existing"]).await;
    let mut new = new.with_flag("--initial-cluster-state=existing");
    new.start();
    new.until(|state| state.role() == Role::Learner).await;
}

#[tokio::test]
async fn a_cluster_is_replaced_in_place_once_all_its_members_have_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let mut old = Member::static_cluster(dir.path(), 2);
    old.iter_mut().for_each(Member::start);
    for member in &old {
        member.put("old", "v").await;
    }
    let replace = |mut member: Member| {
        member.kill();
        std::fs::remove_dir_all(member.data_dir()).unwrap();
        let mut member = member.with_flag("--initial-cluster-token=new");
        member.start();
        member
    };
    let first = replace(old.remove(0));
    old[0].until(|_| first.log().contains("waiting to bootstrap a new cluster")).await;
    let _second = replace(old.remove(0));
    assert_eq!(first.put("new", "v").await.header.unwrap().revision, 2);
}

#[tokio::test]
async fn a_joining_member_must_list_the_members_of_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let mut first = Member::static_cluster(dir.path(), 1).remove(0);
    first.start();
    first.put("k", "v").await;
    let joiner = Member::existing(dir.path(), "joiner", &[&first]);
    let (own, other) = (joiner.peer_url(), first.peer_url());
    let add =
        |urls: [&String; 1]| pb::MemberAddRequest { peer_ur_ls: urls.map(Clone::clone).to_vec(), is_learner: true };
    let taken = first.cluster().member_add(add([&other])).await.unwrap_err();
    assert_eq!(taken.message(), "etcdserver: Peer URLs already exists");
    first.cluster().member_add(add([&own])).await.unwrap();

    let more = format!("--initial-cluster=joiner={own},m1={other},m2=http://127.0.0.1:1");
    let mut joiner = joiner.with_flag(&more);
    expect_failure(
        &mut joiner,
        &["member count is unequal: the flag lists 3, the cluster has 2", "quoratectl member list"],
    )
    .await;
    // The first list was correct, and the other member may be listed by host name or by address. The list also has this
    // member's URL, so the advertised one may keep its default.
    let named = other.replace("127.0.0.1", "localhost");
    let joiner = joiner.without_flag(&more).with_flag(&format!("--initial-cluster=joiner={own},m1={named}"));
    let mut joiner = joiner.with_flag("--initial-advertise-peer-urls=http://localhost:2380");
    joiner.start();
    joiner.until(|state| state.role() == Role::Learner).await;
}

#[tokio::test]
async fn a_member_that_is_started_with_another_name_has_that_name() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    member.start();
    member.put("k", "v").await;
    assert_eq!(names(&member).await, ["m1"]);
    member.kill();
    let mut member = member.with_flag("--name=renamed");
    member.start();
    // It serves only after it has published its name.
    member.put("k", "w").await;
    assert_eq!(names(&member).await, ["renamed"]);
}

#[tokio::test]
async fn a_member_with_existing_data_warns_that_it_is_not_in_the_listed_cluster() {
    const WARNING: &str =
        "--initial-cluster lists 2 members, but according to its data directory this member is a single-member cluster";
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    member.start();
    member.put("k", "v").await;
    member.kill();
    assert!(!member.log().contains("is a single-member cluster"), "{}", member.log());
    let list = format!("--initial-cluster=m1={},m2=http://127.0.0.1:1", member.peer_url());
    let mut member = member.with_flag(&list);
    member.start();
    member.until(|_| member.log().contains(WARNING)).await;
}

#[tokio::test]
async fn a_single_member_serves_before_its_first_heartbeat_interval_has_passed() {
    /// The longest that the flags allow, and far longer than a start takes.
    const HEARTBEAT: Duration = Duration::from_secs(10);
    let dir = tempfile::tempdir().unwrap();
    let member = Member::static_cluster(dir.path(), 1).remove(0).with_flag("--election-timeout=50000");
    let mut member = member.with_flag(&format!("--heartbeat-interval={}", HEARTBEAT.as_millis()));
    for start in ["the first start", "a start that replays the log"] {
        let began = Instant::now();
        member.start();
        member.put("k", "v").await;
        assert!(began.elapsed() < HEARTBEAT, "{start}\n{}", member.log());
        member.kill();
    }
}
