//! Helpers that control which member is the leader. On a busy machine a leader may stall for longer than the election
//! timeout and be replaced.

use std::time::Instant;

use quorate_api::etcdserverpb as pb;
use quorate_testkit::{Member, TIMEOUT};

/// Makes the member at `index` the leader, and returns the ids of all members.
pub async fn lead(members: &[Member], index: usize) -> Vec<u64> {
    let mut ids = Vec::new();
    for member in members {
        ids.push(member.until(|state| state.leader_id != 0).await.member_id);
    }
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut leaders = Vec::new();
        for member in members {
            leaders.push(member.until(|state| state.leader_id != 0).await.leader_id);
        }
        if leaders.iter().all(|leader| *leader == ids[index]) {
            return ids;
        }
        assert!(Instant::now() < deadline, "{} does not lead\n{}", members[index].name, members[index].log());
        let leading = &members[ids.iter().position(|id| *id == leaders[index]).unwrap()];
        // This fails if that member is no longer the leader.
        let _ = leading.maintenance().move_leader(pb::MoveLeaderRequest { target_id: ids[index] }).await;
    }
}

/// Waits until all these members follow a leader other than `gone`, because what they send to a dead leader is lost.
pub async fn follow_another(members: &[Member], gone: u64) {
    for member in members {
        member.until(|state| state.leader_id != 0 && state.leader_id != gone).await;
    }
}

/// Kills the last member after making sure that it is not the leader, so that the others continue immediately.
pub async fn lose_last(members: &mut [Member]) {
    lead(members, 0).await;
    members.last_mut().unwrap().kill();
}

#[tokio::test]
async fn only_the_election_after_a_lost_leader_counts_as_unplanned() {
    let dir = tempfile::tempdir().unwrap();
    let mut members: Vec<Member> = Member::static_cluster(dir.path(), 3)
        .into_iter()
        .map(|member| member.with_flag(quorate_testkit::STEADY))
        .collect();
    members.iter_mut().for_each(Member::start);
    let unplanned = |members: &[Member]| {
        members.iter().map(|member| member.metric("quorate_server_unplanned_elections_total")).sum::<f64>()
    };
    lead(&members, 0).await;
    let before = unplanned(&members[1..]);
    for leader in [1, 2, 0] {
        lead(&members, leader).await;
    }
    assert_eq!(unplanned(&members[1..]), before);
    members[0].kill();
    members[1].put("k", "v").await;
    assert!(unplanned(&members[1..]) > before);
}
