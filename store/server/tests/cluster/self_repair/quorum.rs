//! Tests of a member without its database, while the cluster needs its log or its vote.

use super::*;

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
    members[1].kill();
    let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    for repaired_ms in now_ms - 3..now_ms {
        std::fs::create_dir_all(members[1].member_dir().join(format!("corrupt/{repaired_ms}"))).unwrap();
    }
    Fault::Delete.strike(&members[1], Kind::Manifest);
    members[1].start();
    members[1].until(|state| state.repair.contains("after 3 repairs") && state.leader_id != 0).await;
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
