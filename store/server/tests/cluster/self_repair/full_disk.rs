//! Tests of a member that must replace a corrupt file on a full disk.

use std::os::unix::net::UnixDatagram;
use std::process::Command;

use nix::sys::signal::{SIGCONT, SIGHUP, SIGSTOP, SigHandler, signal};

use super::*;
use crate::disk_full::{LEFT_BEHIND, put_until};

const REPLACED: &str = "replaced the database's corrupt MANIFEST";
const MOVED: &str = "a directory of this member was moved";
const POSTPONED: &str = "postponing the shutdown";

/// A member with nine keys, one of them not flushed.
async fn on_small_disk(dir: &Path, has_separate_wal: bool) -> (SmallDisk, Member) {
    let member = Member::static_cluster(dir, 1).remove(0).with_flag(SCRUB);
    let disk = SmallDisk::mount(&member.data_dir(), 400);
    if has_separate_wal {
        separate_wal(dir, &member);
    }
    let member = fill(vec![member]).await.remove(0);
    member.put("not flushed", "v").await;
    // The scrub may have delayed the deletion of obsolete SST files, which would free space later.
    until_scrubbed(&member, 3.0).await;
    (disk, member)
}

/// Three members. The database of the second has no free space.
async fn with_full_follower(dir: &Path) -> (SmallDisk, Vec<Member>) {
    let mut members = Member::static_cluster(dir, 3);
    // The budget also limits the memtables.
    let follower = members.remove(1).with_flag(SCRUB).with_flag("--memory-budget-bytes=67108864");
    members.insert(1, follower);
    let disk = SmallDisk::mount(&members[1].data_dir(), 1024);
    separate_wal(dir, &members[1]);
    let members = fill(members).await;
    until_scrubbed(&members[1], 3.0).await;
    disk.fill(0);
    (disk, members)
}

fn separate_wal(dir: &Path, member: &Member) {
    for path in [dir.join("wal"), member.member_dir()] {
        std::fs::create_dir(path).unwrap();
    }
    std::os::unix::fs::symlink(dir.join("wal"), member.member_dir().join("wal")).unwrap();
}

async fn until_scrubbed(member: &Member, times: f64) {
    let passes = || member.metric("quorate_scrub_file_passes_total");
    let before = passes();
    eventually(member, || passes() >= before + times).await;
}

async fn assert_restarts_with_all_keys(member: &mut Member) {
    member.start();
    member.until_serving().await;
    assert_eq!(member.count().await.0, 9);
}

#[tokio::test]
async fn the_wal_frees_its_spare_segments_for_a_new_manifest() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, mut member) = on_small_disk(dir.path(), false).await;
    disk.fill(0);
    Fault::FlipBit.strike(&member, Kind::Manifest);
    until_logged(&member, REPLACED).await;
    member.kill();
    disk.free();
    assert_restarts_with_all_keys(&mut member).await;
}

#[tokio::test]
async fn a_single_member_serves_snapshots_instead_of_stopping_until_its_repair_has_space() {
    for kind in [Kind::Manifest, Kind::Segment] {
        let dir = tempfile::tempdir().unwrap();
        let (disk, mut member) = on_small_disk(dir.path(), true).await;
        disk.fill(0);
        Fault::FlipBit.strike(&member, kind);
        member.until(|state| state.disk_full.contains("the self-repair of a corrupt file needs free space")).await;
        member.request_stop();
        until_logged(&member, POSTPONED).await;
        member.request_stop();
        until_logged(&member, "ignoring a signal").await;
        let mut copy = Member::static_cluster(&dir.path().join("copy"), 1).remove(0);
        crate::member_dir::restore(&member, &dir.path().join("snapshot"), &copy.data_dir()).await;
        assert_restarts_with_all_keys(&mut copy).await;
        disk.free();
        assert_eq!(member.until_exit().await, Some(0));
        assert_restarts_with_all_keys(&mut member).await;
    }
}

#[tokio::test]
async fn a_shutdown_that_finds_a_corrupt_manifest_itself_keeps_systemd_waiting() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, mut member) = on_small_disk(dir.path(), true).await;
    member.kill();
    let socket = dir.path().join("systemd");
    let systemd = UnixDatagram::bind(&socket).unwrap();
    systemd.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut member = member.without_flag(SCRUB).with_flag(NO_SCRUB).with_environment("NOTIFY_SOCKET", &socket);
    assert_restarts_with_all_keys(&mut member).await;
    disk.fill(0);
    Fault::FlipBit.strike(&member, Kind::Manifest);
    member.request_stop();
    let mut message = [0; 64];
    while !message.starts_with(b"EXTEND_TIMEOUT_USEC=30000000") {
        systemd.recv(&mut message).unwrap();
    }
    member.until(|state| state.disk_full.contains("the self-repair of a corrupt file needs free space")).await;
    disk.free();
    assert_eq!(member.until_exit().await, Some(0));
    assert_restarts_with_all_keys(&mut member).await;
}

#[tokio::test]
async fn one_of_three_members_also_finishes_its_repair_before_it_stops() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, mut members) = with_full_follower(dir.path()).await;
    Fault::FlipBit.strike(&members[1], Kind::Manifest);
    until_logged(&members[1], "free some space before you stop").await;
    members[1].request_stop();
    until_logged(&members[1], POSTPONED).await;
    disk.free();
    assert_eq!(members[1].until_exit().await, Some(0));
    members[1].start();
    assert_equal_and_ready(&mut members).await;
    assert_eq!(members[1].metric("quorate_self_repairs_recent"), 0.0);
}

#[tokio::test]
async fn a_disk_stays_full_although_nothing_retries_the_failed_write() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, member) = on_small_disk(dir.path(), true).await;
    let intact = std::fs::read(&Kind::Manifest.files(&member)[0]).unwrap();
    disk.fill(0);
    let manifest = Fault::FlipBit.strike(&member, Kind::Manifest);
    member.until(|state| state.disk_full.contains("the MANIFEST is corrupt")).await;
    std::io::Write::write_all(&mut std::fs::File::options().write(true).open(manifest).unwrap(), &intact).unwrap();
    // These passes take longer than a background error lasts.
    until_scrubbed(&member, 13.0).await;
    assert!(!member.log().contains("the disk has free space again"), "{}", member.log_tail());
    disk.free();
    member.until(|state| state.disk_full.is_empty() && state.alarms.is_empty()).await;
}

#[tokio::test]
async fn a_member_that_was_left_behind_with_a_failed_flush_is_repaired() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, mut members) = with_full_follower(dir.path()).await;
    put_until(&members[0], &members[1], 0, || members[1].log().contains(LEFT_BEHIND)).await;
    Fault::FlipBit.strike(&members[1], Kind::Table);
    members[1].until(|state| state.repair.contains("expand the volume")).await;
    disk.free();
    members[1].until(|state| state.last_repair_unix_seconds > 0).await;
    assert_equal_and_ready(&mut members).await;
}

#[tokio::test]
async fn sighup_terminates_a_member_only_after_its_repair() {
    // SAFETY: installs no handler. The member would inherit the disposition of `nohup`.
    unsafe { signal(SIGHUP, SigHandler::SigDfl) }.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let (disk, mut member) = on_small_disk(dir.path(), true).await;
    disk.fill(0);
    Fault::FlipBit.strike(&member, Kind::Manifest);
    until_logged(&member, "free some space before you stop").await;
    member.signal(SIGHUP);
    until_logged(&member, "ignoring SIGHUP").await;
    disk.free();
    until_scrubbed(&member, 1.0).await;
    member.signal(SIGHUP);
    assert_eq!(member.until_exit().await, None);
    assert_restarts_with_all_keys(&mut member).await;
}

/// Corrupts a file on a full disk, and renames `path`. Returns the new path when the member has noticed both.
async fn corrupt_and_move(disk: &SmallDisk, member: &Member, kind: Kind, path: &Path) -> PathBuf {
    disk.fill(0);
    Fault::FlipBit.strike(member, kind);
    member.until(|state| state.disk_full.contains("the self-repair of a corrupt file needs free space")).await;
    let moved = path.with_extension("old");
    std::fs::rename(path, &moved).unwrap();
    until_logged(member, MOVED).await;
    moved
}

#[tokio::test]
async fn a_moved_directory_is_repaired_before_the_member_exits() {
    for (kind, name) in [
        (Kind::Manifest, "member"),
        (Kind::Segment, "member"),
        (Kind::Manifest, "member/wal"),
        (Kind::Segment, "member/db"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let (disk, mut member) = on_small_disk(dir.path(), true).await;
        let path = member.data_dir().join(name);
        let moved = corrupt_and_move(&disk, &member, kind, &path).await;
        std::fs::create_dir(&path).unwrap();
        disk.free();
        assert_eq!(member.until_exit().await, Some(1), "{}", member.log_tail());
        // This fails unless the replacement is still empty.
        std::fs::remove_dir(&path).unwrap();
        std::fs::rename(moved, path).unwrap();
        assert_restarts_with_all_keys(&mut member).await;
    }
}

#[tokio::test]
async fn a_member_that_awaits_a_repair_exits_when_its_database_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, mut member) = on_small_disk(dir.path(), true).await;
    let moved = corrupt_and_move(&disk, &member, Kind::Segment, &member.member_dir()).await;
    // The links keep the disk full.
    run_while_paused(&member, &moved, "cp -al db links && find db -type f -delete");
    assert_eq!(member.until_exit().await, Some(1), "{}", member.log_tail());
}

fn run_while_paused(member: &Member, directory: &Path, script: &str) {
    member.signal(SIGSTOP);
    assert!(Command::new("sh").args(["-c", script]).current_dir(directory).status().unwrap().success());
    member.signal(SIGCONT);
}

#[tokio::test]
async fn the_database_is_repaired_although_the_wal_was_moved_to_another_volume() {
    for kind in [Kind::Manifest, Kind::Segment] {
        let dir = tempfile::tempdir().unwrap();
        let (disk, mut member) = on_small_disk(dir.path(), true).await;
        disk.fill(0);
        Fault::FlipBit.strike(&member, kind);
        member.until(|state| state.disk_full.contains("the self-repair of a corrupt file needs free space")).await;
        // The copy must have every entry that the database applies.
        member.until(|state| !state.alarms.is_empty()).await;
        run_while_paused(&member, dir.path(), "cp -a wal copy && rm -r wal");
        until_logged(&member, "must flush its database").await;
        disk.free();
        assert_eq!(member.until_exit().await, Some(1), "{}", member.log_tail());
        std::fs::rename(dir.path().join("copy"), dir.path().join("wal")).unwrap();
        assert_restarts_with_all_keys(&mut member).await;
    }
}

#[tokio::test]
async fn a_follower_takes_no_part_in_raft_until_its_directory_is_back() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, mut members) = with_full_follower(dir.path()).await;
    let moved = corrupt_and_move(&disk, &members[1], Kind::Manifest, &members[1].member_dir()).await;
    members[1].until(|state| state.leader_id == 0).await;
    members[0].put("while moved", "v").await;
    let read = pb::RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
    let rejection = members[1].kv().range(read).await.unwrap_err();
    assert!(rejection.message().contains(MOVED), "{rejection}");
    std::fs::rename(moved, members[1].member_dir()).unwrap();
    until_logged(&members[1], "back in place").await;
    disk.free();
    until_logged(&members[1], REPLACED).await;
    assert_equal_and_ready(&mut members).await;
}

#[tokio::test]
async fn corruption_during_a_postponed_shutdown_is_repaired_too() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, mut member) = on_small_disk(dir.path(), true).await;
    member.kill();
    let mut member = member.without_flag(SCRUB).with_flag(NO_SCRUB);
    assert_restarts_with_all_keys(&mut member).await;
    disk.fill(0);
    Fault::FlipBit.strike(&member, Kind::Manifest);
    member.request_stop();
    until_logged(&member, POSTPONED).await;
    Fault::FlipBit.strike(&member, Kind::Segment);
    disk.free();
    assert_eq!(member.until_exit().await, Some(0));
    assert!(member.log().contains("a WAL segment is corrupt"), "{}", member.log_tail());
    assert_restarts_with_all_keys(&mut member).await;
}
