//! Tests of joint changes on real members: a voter or the leader is replaced in one step, under writes, and while
//! another member is down.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_api::admin::change_membership_request::Change;
use quorate_api::admin::member_change::Change as One;
use quorate_api::admin::{self, Role};
use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_testkit::{Member, authorized};
use tonic::transport::Channel;

use crate::admission::{add_learner, bootstrap, change_when_in_sync, configuration, join, leader};

fn replace(with: u64, gone: u64) -> Change {
    let one = |change| admin::MemberChange { change: Some(change) };
    Change::Joint(admin::JointChange { changes: vec![one(One::Promote(with)), one(One::Remove(gone))] })
}

/// Members 0 to 2 vote, 3 is a caught-up learner.
async fn three_and_a_learner(dir: &std::path::Path) -> (Vec<Member>, u64) {
    let mut members: Vec<Member> = (0..4).map(|i| Member::awaiting(dir, &format!("main-{i}"))).collect();
    members.iter_mut().for_each(Member::start);
    bootstrap(&members[0]).await;
    join(&members[0], &members[1]).await;
    join(&members[0], &members[2]).await;
    let learner = add_learner(&members[0], &members[3]).await;
    (members, learner)
}

/// Puts through these members in rotation until `stop` is set. Returns the acknowledged keys.
fn write(through: Vec<KvClient<Channel>>, stop: Arc<AtomicBool>) -> tokio::task::JoinHandle<Vec<String>> {
    tokio::spawn(async move {
        let mut acknowledged = Vec::new();
        for number in 0.. {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            let key = format!("k{number}");
            let put = pb::PutRequest { key: key.clone().into_bytes().into(), ..Default::default() };
            let mut client = through[number % through.len()].clone();
            if client.put(put).await.is_ok() {
                acknowledged.push(key);
            }
        }
        acknowledged
    })
}

/// Asserts that every acknowledged key exists, and that the members' hashes match.
async fn assert_nothing_lost(members: &[&Member], acknowledged: &[String]) {
    let revision = members[0].put("last", "v").await.header.unwrap().revision;
    let mut hashes = Vec::new();
    for member in members {
        member.until(|state| state.revision >= revision).await;
        hashes.push(member.hash_kv(revision).await.hash);
    }
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    for key in acknowledged {
        let range = pb::RangeRequest { key: key.clone().into_bytes().into(), ..Default::default() };
        let found = members[0].kv().range(range).await.unwrap().into_inner();
        assert_eq!(found.count, 1, "{key} was acknowledged and is lost");
    }
}

async fn ids(members: &[Member]) -> Vec<u64> {
    let mut ids = Vec::new();
    for member in members {
        ids.push(member.until(|state| state.member_id != 0).await.member_id);
    }
    ids
}

/// Replaces a follower or the leader by the learner, under writes through members that stay.
async fn replace_under_writes(leader_goes: bool) {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, learner) = three_and_a_learner(dir.path()).await;
    let ids = ids(&members).await;
    let leading = leader(&members.iter().collect::<Vec<_>>()).await;
    let at = members.iter().position(|member| member.name == leading.name).unwrap();
    let gone = if leader_goes { at } else { (at + 1) % 3 };
    let stop = Arc::new(AtomicBool::new(false));
    let writer = write((0..3).filter(|i| *i != gone).map(|i| members[i].kv()).collect(), stop.clone());
    let leading = &members[at];
    let response = change_when_in_sync(leading, replace(learner, ids[gone])).await;
    assert_eq!(response.member_ids, [learner, ids[gone]]);
    let after = response.configuration.unwrap();
    assert!(!after.joint && after.leaving.is_empty(), "answered when it is over: {after:?}");
    let mut voters: Vec<u64> = after.members.iter().filter(|m| !m.learner).map(|m| m.id).collect();
    let mut expected: Vec<u64> = (0..4).filter(|i| *i != gone).map(|i| ids[i]).collect();
    voters.sort_unstable();
    expected.sort_unstable();
    assert_eq!(voters, expected);
    assert_eq!(members[gone].until_exit().await, Some(0), "{}", members[gone].log());
    let staying: Vec<&Member> = (0..4).filter(|i| *i != gone).map(|i| &members[i]).collect();
    // Another member is the leader, and the new voter participates.
    for member in &staying {
        member.until(|state| state.leader_id != 0 && state.leader_id != ids[gone]).await;
    }
    members[3].until(|state| matches!(state.role(), Role::Follower | Role::Leader)).await;
    members[3].put("through the new one", "v").await;
    stop.store(true, Ordering::Relaxed);
    let acknowledged = writer.await.unwrap();
    assert!(!acknowledged.is_empty());
    assert_nothing_lost(&staying, &acknowledged).await;
}

#[tokio::test]
async fn a_live_voter_is_replaced_in_one_step_under_writes() {
    replace_under_writes(false).await;
}

#[tokio::test]
async fn the_leader_is_replaced_in_one_step_under_writes() {
    replace_under_writes(true).await;
}

#[tokio::test]
async fn a_replacement_completes_although_the_leaving_member_is_dead_and_another_is_killed_during_it() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, learner) = three_and_a_learner(dir.path()).await;
    let ids = ids(&members).await;
    let leading = leader(&members.iter().collect::<Vec<_>>()).await;
    let at = members.iter().position(|member| member.name == leading.name).unwrap();
    let (gone, killed) = ((at + 1) % 3, (at + 2) % 3);
    members[gone].kill();
    // The dead member is inactive, but the other two and the learner are active, so both majorities are alive.
    members[at]
        .until(|state| {
            state.progress.iter().any(|progress| progress.member_id == ids[gone] && !progress.recently_active)
        })
        .await;
    let expected_index = configuration(&members[at]).await.index;
    let request = admin::ChangeMembershipRequest { expected_index, change: Some(replace(learner, ids[gone])) };
    let mut admin = members[at].admin();
    let changing = tokio::spawn(async move { admin.change_membership(authorized(request)).await });
    members[at]
        .until(|state| state.configuration.as_ref().is_some_and(|configuration| configuration.index > expected_index))
        .await;
    members[killed].kill();
    members[killed].start();
    // The call may return early if the majority was down for longer than the request timeout. The change completes
    // anyway.
    let _ = changing.await.unwrap();
    let staying: Vec<&Member> = (0..4).filter(|i| *i != gone).map(|i| &members[i]).collect();
    for member in &staying {
        member
            .until(|state| {
                let configuration = state.configuration.as_ref();
                configuration
                    .is_some_and(|c| !c.joint && c.members.len() == 3 && c.members.iter().all(|m| m.id != ids[gone]))
            })
            .await;
    }
    assert_nothing_lost(&staying, &[]).await;
    // When it comes back it learns that it was removed.
    members[gone].start();
    assert_eq!(members[gone].until_exit().await, Some(0), "{}", members[gone].log());
}
