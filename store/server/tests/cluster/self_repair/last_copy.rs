//! Tests that a member destroys nothing that may be the last copy of a write.

use std::process::Command;

use super::*;
use crate::settings::expect_failure;

/// Restores a snapshot of a sole member into a directory, and stops the member. The new WAL lacks the restored writes.
fn restore(member: &mut Member, dir: &Path) -> PathBuf {
    let run = |args: &[&str]| {
        let output = Command::new(quorate_testkit::binary("quoratectl")).current_dir(dir).args(args).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    run(&["--endpoints", &member.client_url(), "snapshot", "save", "saved.db"]);
    member.kill();
    run(&["snapshot", "restore", "saved.db", "--data-dir=restored"]);
    dir.join("restored/member")
}

#[tokio::test]
async fn a_start_with_a_truncated_manifest_deletes_no_sst_file() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = filled(dir.path(), 1, &[]).await.remove(0);
    let restored = restore(&mut member, dir.path());
    std::fs::remove_dir_all(member.member_dir()).unwrap();
    copy(&restored, &member.member_dir());
    let (tables, manifest) = (Kind::Table.files(&member), Kind::Manifest.files(&member).remove(0));
    let intact = std::fs::read(&manifest).unwrap();
    for part in 0..8 {
        std::fs::write(&manifest, &intact[..intact.len() * part / 16]).unwrap();
        expect_failure(&mut member, &["database"]).await;
        assert_eq!(Kind::Table.files(&member), tables, "{part}/16");
    }
    std::fs::write(&manifest, intact).unwrap();
    member.start();
    member.until_serving().await;
    assert_eq!(member.count().await.0, 8);
}

#[tokio::test]
async fn a_blocked_repair_of_the_wal_and_the_manifest_deletes_no_sst_file() {
    for fault in [Fault::FlipBit, Fault::Truncate] {
        let dir = tempfile::tempdir().unwrap();
        let mut members = Member::static_cluster(dir.path(), 3);
        members.iter_mut().for_each(Member::start);
        until_policy_is_stored(&members).await;
        let manifest = Kind::Manifest.files(&members[0]).remove(0);
        let before = std::fs::read(&manifest).unwrap();
        let record = members[0].member_dir().join("wal/0.synced");
        for _ in 0..4 {
            let recorded = std::fs::read(&record).unwrap();
            members[0].put("key", &"v".repeat(50_000)).await;
            eventually(&members[0], || std::fs::read(&record).unwrap() != recorded).await;
        }
        members[0].terminate();
        members.iter_mut().skip(1).for_each(Member::kill);
        let tables = Kind::Table.files(&members[0]);
        assert!(!tables.is_empty());
        std::fs::write(manifest, before).unwrap();
        fault.strike(&members[0], Kind::Segment);
        for _ in 0..2 {
            members[0].start();
            members[0].until(|state| !state.repair.is_empty()).await;
            members[0].kill();
            assert_eq!(Kind::Table.files(&members[0]), tables, "{fault:?}");
        }
        members.iter_mut().for_each(Member::start);
        assert_equal_and_ready(&mut members).await;
    }
}

#[tokio::test]
async fn a_manifest_without_the_records_of_an_earlier_flush_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = filled(dir.path(), 1, &[SCRUB]).await.remove(0);
    let manifest = Kind::Manifest.files(&member).remove(0);
    let mut ends = Vec::new();
    for key in ["lost", "kept"] {
        ends.push(std::fs::read(&manifest).unwrap().len());
        member.put(key, "v").await;
        // The member flushes, without the RocksDB compaction of a defragmentation.
        let segment = Fault::FlipBit.strike(&member, Kind::Segment);
        eventually(&member, || !segment.exists()).await;
    }
    member.kill();
    let intact = std::fs::read(&manifest).unwrap();
    std::fs::write(&manifest, [&intact[..ends[0]], &intact[ends[1]..]].concat()).unwrap();
    expect_failure(&mut member, &["has other records than"]).await;
    std::fs::remove_file(manifest.with_file_name("RECORDS")).unwrap();
    expect_failure(&mut member, &["lacks the flush of revision 10"]).await;
    std::fs::write(&manifest, intact).unwrap();
    member.start();
    member.until_serving().await;
    assert_eq!(member.count().await.0, 10);
}

#[tokio::test]
async fn a_running_single_member_rewrites_its_corrupt_manifest() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = filled(dir.path(), 1, &[SCRUB]).await.remove(0);
    for fault in Fault::ALL {
        let current = Kind::Table.files(&member)[0].with_file_name("CURRENT");
        let manifest = current.with_file_name(std::fs::read_to_string(&current).unwrap().trim());
        fault.inject(&manifest, 0.5, &[]).unwrap();
        eventually(&member, || member.metric("quorate_corrupt_files_total") == 1.0).await;
        member.put(&format!("{fault:?}"), "v").await;
        member.kill();
        member.start();
        member.until_serving().await;
    }
    assert_eq!(member.count().await.0, 14);
}

#[tokio::test]
async fn a_single_member_rewrites_its_manifest_at_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = filled(dir.path(), 1, &[NO_SCRUB]).await.remove(0);
    Fault::Delete.strike(&member, Kind::Manifest);
    member.terminate();
    member.start();
    member.until_serving().await;
    assert_eq!(member.count().await.0, 8);
}

#[tokio::test]
async fn a_restored_database_that_is_copied_over_another_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = filled(dir.path(), 1, &[]).await.remove(0);
    copy(&restore(&mut member, dir.path()).join("db"), &member.member_dir().join("db"));
    expect_failure(&mut member, &["belongs to another data directory"]).await;
}

#[tokio::test]
async fn a_database_that_an_administrator_has_renamed_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[]).await;
    members[1].kill();
    let database = Kind::Manifest.files(&members[1])[0].parent().unwrap().to_owned();
    std::fs::rename(&database, database.with_extension("old")).unwrap();
    members[1].start();
    assert_equal_and_ready(&mut members).await;
    assert!(database.with_extension("old").join("CURRENT").exists());
}

#[tokio::test]
async fn a_recovery_fails_on_corruption_that_was_not_detected_before() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[NO_SCRUB]).await;
    members.iter_mut().for_each(Member::kill);
    Fault::FlipBit.strike(&members[0], Kind::Table);
    let mut survivor = members.remove(0).with_flag("--force-new-cluster");
    expect_failure(&mut survivor, &["its database is corrupt"]).await;
    let mut survivor = survivor.with_flag("--unsafe-skip-recovery-verification");
    survivor.start();
    survivor.until(|state| state.configuration.as_ref().is_some_and(|all| all.members.len() == 1)).await;
}

#[tokio::test]
async fn a_killed_leader_keeps_the_writes_that_a_rolled_back_majority_has_lost() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[]).await;
    let old = |at: usize| dir.path().join(format!("old-{at}"));
    for at in [1, 2] {
        members[at].kill();
        copy(&members[at].member_dir(), &old(at));
        members[at].start();
        members[at].until_serving().await;
    }
    for key in 0..30 {
        members[0].put(&format!("later-{key}"), "v").await;
    }
    members.iter_mut().for_each(Member::kill);
    for at in [1, 2] {
        std::fs::remove_dir_all(members[at].member_dir()).unwrap();
        copy(&old(at), &members[at].member_dir());
        members[at].start();
    }
    members[1].until_serving().await;
    assert_eq!(members[1].count().await.0, 8);
    expect_failure(&mut members[0], &["which this member knows to be committed"]).await;
    members.iter_mut().skip(1).for_each(Member::kill);
    let mut survivor = members.remove(0).with_flag("--force-new-cluster");
    survivor.start();
    survivor.until_serving().await;
    assert_eq!(survivor.count().await.0, 38);
}

#[tokio::test]
async fn empty_directories_do_not_bootstrap_next_to_a_member_without_its_database() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[]).await;
    let (disk_id, stored) = (members[2].until(|_| true).await.disk_id, members[1].member_dir().join("repair.json"));
    eventually(&members[1], || std::fs::read_to_string(&stored).unwrap().contains(&disk_id)).await;
    members.iter_mut().for_each(Member::kill);
    // The WAL also has the disk IDs, until it is truncated.
    Fault::FlipBit.strike(&members[1], Kind::Segment);
    Fault::Delete.strike(&members[1], Kind::Manifest);
    members[1].start();
    members[1].until(|state| !state.repair.is_empty()).await;
    std::fs::remove_dir_all(members[2].member_dir().parent().unwrap()).unwrap();
    expect_failure(&mut members[2], &["has already been bootstrapped"]).await;
}

#[tokio::test]
async fn a_single_member_finds_and_deletes_a_corrupt_segment_at_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = filled(dir.path(), 1, &[NO_SCRUB]).await.remove(0);
    member.put("not flushed", "v").await;
    let segment = Fault::FlipBit.strike(&member, Kind::Segment);
    member.request_stop();
    assert_eq!(member.until_exit().await, Some(0));
    assert!(!segment.exists(), "{}", member.log_tail());
    member.start();
    member.until_serving().await;
    assert_eq!(member.count().await.0, 9);
}
