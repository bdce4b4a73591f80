//! Tests of wrong data whose files have valid checksums.

use super::*;
use crate::corruption::{corrupt_hash, corrupt_row, corrupt_value, put_an_interval, until_corrupt};

#[tokio::test]
async fn an_outvoted_member_repairs_itself_without_an_alarm() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[NO_SCRUB]).await;
    put_an_interval(&members[2]).await;
    members[2].terminate();
    corrupt_value(&members[2], "key");
    members[2].start();
    members[2].until(|state| state.last_repair_unix_seconds > 0).await;
    assert_equal_and_ready(&mut members).await;
    assert_eq!(value(&members[2], "key").await.unwrap(), b"sound");
    assert!(!members[0].log().contains("alarm raised"));
}

/// Stops the third member. The first then diverges, and the second gets its data.
async fn diverge_and_copy(members: &mut [Member]) {
    put_an_interval(&members[0]).await;
    for stopped in [2, 0] {
        members[stopped].count().await;
        members[stopped].terminate();
    }
    corrupt_hash(&members[0]);
    members[0].start();
    until_corrupt(&members[1], &[0]).await;
    rebuild(&members[1]).await.unwrap();
    until_corrupt(&members[0], &[]).await;
}

#[tokio::test]
async fn a_diverged_member_and_its_copy_do_not_outvote_the_intact_one_even_if_the_source_of_the_copy_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[NO_SCRUB]).await;
    diverge_and_copy(&mut members).await;
    members[1].terminate();
    let label = Kind::Table.files(&members[1])[0].with_file_name("SOURCE");
    std::fs::write(&label, std::fs::read_to_string(&label).unwrap().replacen(' ', " -", 1)).unwrap();
    members[1].start();
    members[1].until_serving().await;
    members[2].start();
    until_corrupt(&members[0], &[0]).await;
    assert!(!members[2].log().contains("this member's data is corrupt"));
}

#[tokio::test]
async fn a_leader_does_not_send_a_row_that_differs_from_its_checksum() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[NO_SCRUB]).await;
    members[0].put("key", "sound").await;
    members[0].terminate();
    corrupt_row(&members[0], "key");
    members[0].start();
    members[0].until_serving().await;
    leadership::lead(&members, 0).await;
    rebuild(&members[1]).await.unwrap();
    assert_eq!(value(&members[1], "key").await.unwrap(), b"sound");
    assert_equal_and_ready(&mut members).await;
    assert_eq!(value(&members[0], "key").await.unwrap(), b"sound");
}

#[tokio::test]
async fn a_diverged_member_is_repaired_without_further_writes() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[NO_SCRUB]).await;
    members[0].put("key", "sound").await;
    members[0].terminate();
    corrupt_value(&members[0], "key");
    members[0].start();
    members[0].until(|state| state.last_repair_unix_seconds > 0).await;
    assert_equal_and_ready(&mut members).await;
    assert_eq!(value(&members[0], "key").await.unwrap(), b"sound");
}

const DISPUTED: &str = "this member's data is disputed";

/// The first member has diverged, and the third waits for a database.
async fn disputed_repair(dir: &Path, diverge: fn(&Member), leader: usize) -> Vec<Member> {
    let mut members = filled(dir, 3, &[NO_SCRUB]).await;
    members[0].put("key", "sound").await;
    members.iter_mut().for_each(|member| _ = member.terminate());
    diverge(&members[0]);
    Fault::Delete.strike(&members[2], Kind::Manifest);
    members[0].start();
    members[1].start();
    leadership::lead(&members[..2], leader).await;
    members[2].start();
    until_logged(&members[leader], DISPUTED).await;
    members
}

#[tokio::test]
async fn a_leader_repairs_no_member_while_another_voter_disputes_its_data() {
    let dir = tempfile::tempdir().unwrap();
    // As the leader, the first member would find the wrong value when it builds the snapshot.
    let mut members = disputed_repair(dir.path(), |member| corrupt_value(member, "key"), 1).await;
    until_corrupt(&members[0], &[0]).await;
    assert!(!members[2].log().contains("this member's data was replaced"));
    rebuild(&members[0]).await.unwrap();
    until_corrupt(&members[0], &[]).await;
    assert_equal_and_ready(&mut members).await;
    assert_eq!(value(&members[2], "key").await.unwrap(), b"sound");
}

#[tokio::test]
async fn a_dispute_outlasts_the_other_voter_until_an_administrator_disarms_the_alarm() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = disputed_repair(dir.path(), corrupt_hash, 0).await;
    members[1].kill();
    until_corrupt(&members[0], &[0]).await;
    assert!(!members[2].log().contains("this member's data was replaced"));
    members[0].maintenance().alarm(quorate_core::integrity::corrupt(0, false)).await.unwrap();
    members[2].until_serving().await;
}

#[tokio::test]
async fn a_snapshot_does_not_overwrite_a_lagging_member_that_disputes_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut members =
        filled(dir.path(), 3, &[NO_SCRUB, UNCHECKED, "--snapshot-catchup-entries=1", "--wal-keep-bytes=1"]).await;
    diverge_and_copy(&mut members).await;
    // This truncates the logs.
    let large = "v".repeat(1 << 20);
    for _ in 0..150 {
        members[0].put("large", &large).await;
    }
    members[2].start();
    until_corrupt(&members[0], &[0]).await;
    eventually(&members[2], || members.iter().any(|member| member.log().contains(DISPUTED))).await;
    assert!(!members[2].log().contains("applied snapshot"));

    // The administrator chooses the majority's data.
    let id = members[2].until(|state| state.member_id != 0).await.member_id;
    members[0].cluster().member_remove(pb::MemberRemoveRequest { id }).await.unwrap();
    until_corrupt(&members[0], &[]).await;
}

#[tokio::test]
async fn a_member_that_finds_corruption_during_a_dispute_is_rebuilt_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 2, &[SCRUB]).await;
    put_an_interval(&members[1]).await;
    members[1].terminate();
    corrupt_hash(&members[1]);
    members[1].start();
    until_corrupt(&members[1], &[0]).await;
    Fault::FlipBit.strike(&members[1], Kind::Table);
    until_logged(&members[1], "this member's data is corrupt").await;
    rebuild(&members[1]).await.unwrap();
    until_corrupt(&members[1], &[]).await;
    assert_eq!(value(&members[1], "key").await.unwrap(), b"sound");
}
