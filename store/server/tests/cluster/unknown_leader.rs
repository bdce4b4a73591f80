//! Tests a member that catches up through log entries from before its leader became a member.

use quorate_api::admin::Role;
use quorate_api::etcdserverpb as pb;
use quorate_testkit::{Member, STEADY};

/// Each entry needs a separate message, and there are more than a leader keeps in flight.
const OLD_ENTRIES: usize = 200;
const VALUE_BYTES: usize = 160 << 10;

/// Allows adding a member without waiting for the others to have been connected for a while.
const NO_STRICT_CHECK: &str = "--strict-reconfig-check=false";

/// Adds a member with etcd's `MemberAdd`, and waits until it has caught up.
async fn join(dir: &std::path::Path, name: &str, members: &[&Member], is_learner: bool) -> (Member, u64) {
    let mut joiner = Member::existing(dir, name, members).with_flag(NO_STRICT_CHECK).with_flag(STEADY);
    let request = pb::MemberAddRequest { peer_ur_ls: vec![joiner.peer_url()], is_learner };
    // Read first: once the member is added as a voter, reads block until it runs.
    let (_, revision) = members[0].count().await;
    let added = members[0].cluster().member_add(request).await.unwrap().into_inner();
    joiner.start();
    joiner.until(|state| state.revision >= revision).await;
    (joiner, added.member.unwrap().id)
}

#[tokio::test]
async fn a_joiner_responds_to_a_leader_that_is_absent_from_the_configurations_that_it_replays() {
    let dir = tempfile::tempdir().unwrap();
    let mut first = Member::static_cluster(dir.path(), 1).remove(0).with_flag(NO_STRICT_CHECK).with_flag(STEADY);
    first.start();
    let value = "x".repeat(VALUE_BYTES);
    for i in 0..OLD_ENTRIES {
        first.put(&format!("k{}", i % 8), &value).await;
    }
    let (second, id) = join(dir.path(), "second", &[&first], false).await;
    second.until(|state| state.role() == Role::Follower).await;
    first.maintenance().move_leader(pb::MoveLeaderRequest { target_id: id }).await.unwrap();
    second.until(|state| state.leader_id == id).await;

    let (third, _) = join(dir.path(), "third", &[&second, &first], true).await;
    assert!(!third.log().contains("applied snapshot"), "it came by a snapshot:\n{}", third.log());
}
