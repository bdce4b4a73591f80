//! Tests of a member without its database, while the cluster needs its log or its vote.

use super::*;

/// Restarts a member without its database, after so many repairs that it requests no snapshot.
async fn lose_database_at_the_limit(member: &mut Member) {
    member.kill();
    let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    for repaired_ms in now_ms - 3..now_ms {
        std::fs::create_dir_all(member.member_dir().join(format!("corrupt/{repaired_ms}"))).unwrap();
    }
    Fault::Delete.strike(member, Kind::Manifest);
    member.start();
    member.until(|state| state.repair.contains("after 3 repairs") && state.leader_id != 0).await;
}

/// Restarts a member with a corrupt WAL, at a URL that no peer dials.
async fn block_wal_recovery(member: &mut Member) {
    member.kill();
    Fault::FlipBit.strike(member, Kind::Segment);
    member.move_elsewhere();
    member.start();
    until_logged(member, "WAL has lost data").await;
}

#[tokio::test]
async fn writes_that_only_its_wal_holds_survive_the_loss_of_the_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[NO_SCRUB]).await;
    members[2].kill();
    // More than fits into one message.
    let (keys, large) = (["a", "b", "c", "d"], "v".repeat(600_000));
    for key in keys {
        members[0].put(key, &large).await;
    }
    members[1].kill();
    members.remove(0).kill();
    Fault::Delete.strike(&members[0], Kind::Manifest);
    members.iter_mut().for_each(Member::start);
    assert_equal_and_ready(&mut members).await;
    for key in keys {
        assert_eq!(value(&members[1], key).await.unwrap().len(), large.len());
    }
}

#[tokio::test]
async fn a_quarantined_database_still_proves_that_the_wal_has_lost_entries() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[NO_SCRUB]).await;
    let segment = Kind::Segment.files(&members[1]).remove(0);
    let before = std::fs::read(&segment).unwrap();
    members[1].put("flushed", "v").await;
    flush(&members[1]).await;
    members.iter_mut().for_each(Member::kill);
    std::fs::write(&segment, before).unwrap();
    std::fs::remove_file(segment.with_file_name("0.synced")).unwrap();
    std::fs::write(Kind::Table.files(&members[1])[0].with_file_name("QUARANTINED"), "").unwrap();
    members[1].start();
    until_logged(&members[1], "WAL has lost data").await;
    members[1].kill();
    members.iter_mut().for_each(Member::start);
    assert_equal_and_ready(&mut members).await;
}

#[tokio::test]
async fn a_promotion_fails_over_and_the_last_intact_voter_cannot_be_removed() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[NO_SCRUB, UNCHECKED]).await;
    lose_database_at_the_limit(&mut members[1]).await;
    let endpoints = format!("--endpoints={},{}", members[1].client_url(), members[0].client_url());
    let output = std::process::Command::new(quorate_testkit::binary("quoratectl"))
        .args([&endpoints, "promote"])
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("not a standby"), "{output:?}");
    let remove = async |at: usize| {
        let id = members[at].until(|_| true).await.member_id;
        members[0].cluster().member_remove(pb::MemberRemoveRequest { id }).await
    };
    remove(2).await.unwrap();
    assert_eq!(remove(0).await.unwrap_err().message(), quorate_api::Error::Unhealthy.message());
    remove(1).await.unwrap();
    members[0].put("alone", "v").await;
}

#[tokio::test]
async fn it_dials_the_peers_that_were_added_after_its_bootstrap() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[NO_SCRUB, UNCHECKED]).await;
    replace_last(dir.path(), &mut members).await;
    let stored = members[1].member_dir().join("repair.json");
    eventually(&members[1], || std::fs::read_to_string(&stored).unwrap().contains(&members[2].peer_url())).await;
    members[2].count().await;
    members[1].kill();
    members.remove(0).kill();
    Fault::Delete.strike(&members[0], Kind::Manifest);
    // No peer can dial it.
    members[0].move_elsewhere();
    members[0].start();
    assert_equal_and_ready(&mut members).await;
}

#[tokio::test]
async fn a_learner_without_its_database_is_not_promoted() {
    let dir = tempfile::tempdir().unwrap();
    let leader = filled(dir.path(), 1, &[]).await.remove(0);
    let mut learner = Member::existing(dir.path(), "learner", &[&leader]);
    let add = pb::MemberAddRequest { peer_ur_ls: vec![learner.peer_url()], is_learner: true };
    let id = leader.cluster().member_add(add).await.unwrap().into_inner().member.unwrap().id;
    learner.start();
    until_policy_is_stored(std::slice::from_ref(&learner)).await;
    lose_database_at_the_limit(&mut learner).await;
    leader.put("key", "v").await;
    leader.until(|state| state.progress.iter().all(|one| one.match_index == state.log_index)).await;
    let error = leader.cluster().member_promote(pb::MemberPromoteRequest { id }).await.unwrap_err();
    assert_eq!(error.message(), quorate_api::Error::LearnerNotReady.message());
}

#[tokio::test]
async fn no_lease_expires_while_only_corrupt_members_run() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[SCRUB]).await;
    lose_database_at_the_limit(&mut members[1]).await;
    members[2].kill();
    members[0].count().await;
    let mut leases = pb::lease_client::LeaseClient::connect(members[0].client_url()).await.unwrap();
    let lease = leases.lease_grant(pb::LeaseGrantRequest { ttl: 4, id: 0 }).await.unwrap().into_inner().id;
    members[0].kv().put(pb::PutRequest { key: "leased".into(), lease, ..Default::default() }).await.unwrap();
    Fault::FlipBit.strike(&members[0], Kind::Table);
    let revision = members[0].until(|state| !state.repair.is_empty()).await.revision;
    // This takes five election timeouts, which is longer than the TTL.
    assert_eq!(members[0].until(|state| state.repair.contains("is blocked")).await.revision, revision);
}

/// Asserts that the strict check counts the second member as down, but allows its replacement.
async fn assert_only_the_second_can_be_removed(dir: &Path, members: &[Member]) {
    let ids = futures::future::join_all(members.iter().map(|member| member.until(|_| true))).await;
    let (mut cluster, deadline) = (members[0].cluster(), Instant::now() + TIMEOUT);
    let unstarted = ["voter", "learner"].map(|name| Member::existing(dir, name, &[&members[0]]));
    let add = |is_learner: bool| pb::MemberAddRequest {
        peer_ur_ls: vec![unstarted[usize::from(is_learner)].peer_url()],
        is_learner,
    };
    let remove = |at: usize| pb::MemberRemoveRequest { id: ids[at].member_id };
    // This succeeds once all members have been connected for five seconds.
    while cluster.member_add(add(true)).await.is_err() {
        assert!(Instant::now() < deadline, "{}", members[0].log_tail());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    for error in
        [cluster.member_add(add(false)).await.unwrap_err(), cluster.member_remove(remove(2)).await.unwrap_err()]
    {
        assert_eq!(error.message(), quorate_api::Error::Unhealthy.message());
    }
    cluster.member_remove(remove(1)).await.unwrap();
    members[0].put("with two", "v").await;
}

#[tokio::test]
async fn a_membership_change_does_not_rely_on_a_member_without_its_database() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[NO_SCRUB]).await;
    lose_database_at_the_limit(&mut members[1]).await;
    assert_only_the_second_can_be_removed(dir.path(), &members).await;
}

#[tokio::test]
async fn a_membership_change_does_not_rely_on_a_member_that_recovers_its_wal() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[NO_SCRUB]).await;
    block_wal_recovery(&mut members[1]).await;
    assert_only_the_second_can_be_removed(dir.path(), &members).await;
}

#[tokio::test]
async fn the_last_intact_database_is_not_removed_while_its_member_recovers_its_wal() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[SCRUB, UNCHECKED]).await;
    let id = members[2].until(|_| true).await.member_id;
    lose_database_at_the_limit(&mut members[1]).await;
    block_wal_recovery(&mut members[2]).await;
    members[2].until(|state| state.repair.contains("is blocked")).await;
    Fault::FlipBit.strike(&members[0], Kind::Table);
    members[0].until(|state| !state.repair.is_empty()).await;
    let error = members[0].cluster().member_remove(pb::MemberRemoveRequest { id }).await.unwrap_err();
    assert_eq!(error.message(), quorate_api::Error::Unhealthy.message());
}

#[tokio::test]
async fn a_downgrade_is_rejected_during_a_repair() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[NO_SCRUB]).await;
    lose_database_at_the_limit(&mut members[1]).await;
    let action = pb::downgrade_request::DowngradeAction::Enable.into();
    let error =
        members[0].maintenance().downgrade(pb::DowngradeRequest { action, version: "3.6".into() }).await.unwrap_err();
    assert!(error.message().contains("wait for its repair"), "{error}");
}
