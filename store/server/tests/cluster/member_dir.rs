//! etcd's runbooks work: removing `member` wipes a member, and moving or copying a `member` into place restores one.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_api::etcdserverpb as pb;
use quorate_testkit::Member;

pub async fn restore(member: &Member, file: &Path, into: &Path) {
    let mut stream = member.maintenance().snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner();
    let mut bytes = Vec::new();
    while let Some(part) = stream.message().await.unwrap() {
        bytes.extend_from_slice(&part.blob);
    }
    fs::write(file, bytes).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    let output = command.args(["snapshot", "restore"]).arg(file).arg("--data-dir").arg(into).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Starts the member, writes the key `probe`, and counts the other keys.
async fn keys_after_start(member: &mut Member) -> i64 {
    member.start();
    member.until_serving().await;
    member.put("probe", "v").await;
    member.count().await.0 - 1
}

#[tokio::test]
async fn member_is_wiped_by_removing_it_and_restored_by_moving_or_copying_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    let (restored, member_dir) = (member.data_dir().join("restored"), member.member_dir());
    member.start();
    member.put("saved", "v").await;
    restore(&member, &dir.path().join("snapshot"), &restored).await;
    member.put("later", "v").await;
    member.kill();

    let mut copy = Member::static_cluster(&dir.path().join("copy"), 1).remove(0);
    fs::create_dir(copy.data_dir()).unwrap();
    assert!(Command::new("cp").arg("-r").arg(&member_dir).arg(copy.data_dir()).status().unwrap().success());
    assert_eq!(keys_after_start(&mut copy).await, 2);

    fs::remove_dir_all(&member_dir).unwrap();
    assert_eq!(keys_after_start(&mut member).await, 0);
    member.kill();

    fs::remove_dir_all(&member_dir).unwrap();
    fs::rename(restored.join("member"), &member_dir).unwrap();
    assert_eq!(keys_after_start(&mut member).await, 1);
}

#[tokio::test]
async fn a_member_that_is_replaced_while_it_runs_exits_and_leaves_the_replacement_intact() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0).with_flag("--scrub-interval=100ms");
    let restored = dir.path().join("restored");
    member.start();
    member.put("saved", "v").await;
    restore(&member, &dir.path().join("snapshot"), &restored).await;
    member.put("later", "v").await;
    fs::rename(member.member_dir(), member.data_dir().join("member.old")).unwrap();
    fs::rename(restored.join("member"), member.member_dir()).unwrap();
    assert_eq!(member.until_exit().await, Some(1), "{}", member.log());
    assert!(!member.log().contains("check the disk"), "{}", member.log());
    assert!(member.log().contains("was removed or replaced while this member was running"), "{}", member.log());
    assert_eq!(keys_after_start(&mut member).await, 1);
}

#[tokio::test]
async fn the_scrub_does_not_recreate_a_member_directory_that_was_moved_away() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0).with_flag("--scrub-interval=200ms");
    member.start();
    member.put("k", "v").await;
    let passes = || member.metric("quorate_scrub_file_passes_total");
    let before = passes();
    member.until(|_| passes() > before).await;
    fs::rename(member.member_dir(), dir.path().join("moved")).unwrap();
    assert_eq!(member.until_exit().await, Some(1), "{}", member.log());
    assert!(!member.member_dir().exists());
}

#[tokio::test]
async fn a_member_exits_without_losing_a_write_if_its_database_or_wal_is_moved_away() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    member.start();
    for (keys, name) in [(1, "db"), (2, "wal")] {
        member.put(name, "v").await;
        let (path, moved) = (member.member_dir().join(name), dir.path().join(name));
        fs::rename(&path, &moved).unwrap();
        assert_eq!(member.until_exit().await, Some(1), "{}", member.log());
        assert!(member.log().contains(&format!("{} was removed or replaced", path.display())), "{}", member.log());
        fs::rename(moved, path).unwrap();
        assert_eq!(keys_after_start(&mut member).await, keys);
    }
}

#[test]
fn a_member_does_not_start_without_proc() {
    let dir = tempfile::tempdir().unwrap();
    let hide_proc = ["--mount", "--net", "sh", "-c", r#"mount -t tmpfs none /proc && exec timeout 60 "$@""#, "sh"];
    let quorate = [env!("CARGO_BIN_EXE_quorate"), "--data-dir"];
    let output = Command::new("unshare").args(hide_proc).args(quorate).arg(dir.path()).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("mount /proc for this process"), "{output:?}");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}
