//! Tests that a member destroys nothing that may be the last copy of a write.

use std::process::Command;

use super::*;

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-aT").args([from, to]).status().unwrap().success());
}

async fn assert_start_fails(member: &mut Member, message: &str) {
    let before = member.log().len();
    member.start();
    assert_eq!(member.until_exit().await, Some(1));
    assert!(member.log()[before..].contains(message), "{}", member.log_tail());
}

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
        assert_start_fails(&mut member, "database").await;
        assert_eq!(Kind::Table.files(&member), tables, "{part}/16");
    }
    std::fs::write(&manifest, intact).unwrap();
    member.start();
    member.until_serving().await;
    assert_eq!(member.count().await.0, 8);
}

#[tokio::test]
async fn a_restored_database_that_is_copied_over_another_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = filled(dir.path(), 1, &[]).await.remove(0);
    copy(&restore(&mut member, dir.path()).join("db"), &member.member_dir().join("db"));
    assert_start_fails(&mut member, "belongs to another data directory").await;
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
    let mut members = filled(dir.path(), 3, &[]).await;
    members.iter_mut().for_each(Member::kill);
    Fault::FlipBit.strike(&members[0], Kind::Table);
    assert_start_fails(&mut members.remove(0).with_flag("--force-new-cluster"), "its database is corrupt").await;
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
    assert_start_fails(&mut members[0], "which this member knows to be committed").await;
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
    assert_start_fails(&mut members[2], "has already been bootstrapped").await;
}
