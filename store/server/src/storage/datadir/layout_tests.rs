//! Tests of the layout: `member` holds all data of a member, flat directories are converted, and earlier versions can
//! still use them.

use std::fs;
use std::os::unix::fs::symlink;

use tempfile::TempDir;

use super::*;
use crate::storage::wal::{Options, Wal};

/// Creates a member with a log and a file in its database, without links. Returns its disk id.
fn member_with_data(data: &Path) -> String {
    let directory = Directory::open(data, None).unwrap();
    let identity = Identity::new(5, 6, "m");
    directory.bind(&identity, Admission { origin: Origin::Founded, members: Vec::new() }, None).unwrap();
    let options = Options { segment_bytes: 64 << 10, ..Options::new(directory.disk_id().unwrap()) };
    drop(Wal::open(directory.log(), options, 0).unwrap());
    directory.note_log_begun().unwrap();
    fs::write(directory.databases().join("rows"), "rows").unwrap();
    directory.set_links(false);
    directory.member().disk_id
}

/// The same in the layout of commit 3559fd1b.
fn flat_member(data: &Path) -> String {
    let other = data.with_extension("other");
    let disk_id = member_with_data(&other);
    fs::rename(other.join(MEMBER_DIR), data).unwrap();
    fs::remove_dir_all(data.join(etcd::SNAP)).unwrap();
    fs::write(data.join(MEMBER_DIR), etcd::TEXT).unwrap();
    disk_id
}

fn open_whole(data: &Path, log: Option<&Path>, disk_id: &str) -> Directory {
    let directory = Directory::open(data, log).unwrap();
    assert_eq!(directory.member().disk_id, disk_id);
    assert!(directory.databases().join("rows").exists());
    directory.check_log_is_there().unwrap();
    directory
}

fn error(data: &Path) -> Error {
    let error = Directory::open(data, None).expect_err("it must be rejected");
    assert!(error.is_permanent(), "{error}");
    error
}

fn volume() -> (TempDir, PathBuf, PathBuf) {
    let volume = TempDir::new().unwrap();
    let data = volume.path().join("data");
    let member_dir = data.join(MEMBER_DIR);
    (volume, data, member_dir)
}

#[test]
fn moving_member_moves_the_member_and_leaves_an_empty_one() {
    let (volume, data, member_dir) = volume();
    let disk_id = member_with_data(&data);
    assert_eq!(names(&data).unwrap(), [MEMBER_DIR]);
    fs::rename(&member_dir, data.join("member.old")).unwrap();
    assert_eq!(Directory::open(&data, None).unwrap().member().identity, None);
    let other = volume.path().join("other");
    fs::create_dir(&other).unwrap();
    fs::rename(data.join("member.old"), other.join(MEMBER_DIR)).unwrap();
    open_whole(&other, None, &disk_id);
}

#[test]
fn member_may_be_a_link_but_not_a_dangling_one() {
    let (volume, data, member_dir) = volume();
    let target = volume.path().join("target");
    fs::create_dir(&data).unwrap();
    symlink(&target, &member_dir).unwrap();
    assert!(matches!(error(&data), Error::MemberNotADirectory { .. }));
    fs::create_dir_all(target.join(LOST_AND_FOUND)).unwrap();
    Directory::begin_restore(&data, None).unwrap().give_up_restore();
    let disk_id = member_with_data(&data);
    assert!(member_dir.is_symlink() && target.join(MEMBER_FILE).exists());
    open_whole(&data, None, &disk_id);
}

#[test]
fn a_member_directory_in_the_wrong_position_is_rejected() {
    let (_volume, data, member_dir) = volume();
    member_with_data(&data);
    assert!(matches!(error(&member_dir), Error::MemberAsDataDirectory { .. }));
    fs::create_dir(member_dir.join(MEMBER_DIR)).unwrap();
    assert!(matches!(error(&data), Error::MemberNested { .. }));
    fs::remove_dir_all(&member_dir).unwrap();
    fs::write(&member_dir, etcd::TEXT).unwrap();
    assert!(
        matches!(error(&data), Error::MemberNotADirectory { .. }),
        "only the marker of a flat directory was copied"
    );
}

#[test]
fn the_mark_of_an_interrupted_restore_moves_with_member() {
    let (_volume, data, member_dir) = volume();
    drop(Directory::begin_restore(&data.join("restored"), None).unwrap());
    fs::rename(data.join("restored").join(MEMBER_DIR), &member_dir).unwrap();
    assert!(matches!(error(&data), Error::RestoreUnfinished { path } if path == member_dir));
}

#[test]
fn an_interrupted_restore_of_the_flat_layout_is_rejected_and_can_be_repeated() {
    let (_volume, data, _) = volume();
    flat_member(&data);
    assert!(Directory::restored(&data).unwrap().is_some());
    fs::write(data.join(restore::UNFINISHED_FILE), "").unwrap();
    assert!(matches!(error(&data), Error::RestoreUnfinished { .. }));
    Directory::begin_restore_anew(&data, None).unwrap().end_restore().unwrap();
    assert_eq!(names(&data).unwrap(), [MEMBER_DIR]);
}

#[test]
fn a_process_whose_member_is_removed_keeps_the_lock_and_writes_nothing() {
    let (_volume, data, member_dir) = volume();
    let directory = Directory::open(&data, None).unwrap();
    directory.check_in_place().unwrap();
    fs::remove_dir_all(&member_dir).unwrap();
    assert!(matches!(Directory::begin_restore(&data, None), Err(Error::Locked { .. })));
    fs::create_dir(&member_dir).unwrap();
    fs::write(member_dir.join(LOCK_FILE), "").unwrap();
    assert!(matches!(directory.note_log_begun(), Err(Error::Replaced { .. })));
    let policy = quorate_core::integrity::RepairPolicy { metadata: true, ..Default::default() };
    let stored = directory.set_repair_policy(policy, &quorate_core::membership::Membership::default());
    assert!(matches!(stored, Err(Error::Replaced { .. })));
    assert_eq!(names(&member_dir).unwrap(), [LOCK_FILE]);
    drop(directory);
    fs::remove_dir_all(&member_dir).unwrap();
    Directory::begin_restore(&data, None).expect("dangling links count as nothing");
}

#[test]
fn a_conversion_continues_after_a_crash_at_any_step() {
    for steps in 0..=flat::MOVED.len() + 1 {
        let (_volume, data, member_dir) = volume();
        let disk_id = flat_member(&data);
        let staging = data.join(flat::STAGING);
        fs::create_dir(&staging).unwrap();
        for name in flat::MOVED.into_iter().take(steps).filter(|name| data.join(name).exists()) {
            fs::rename(data.join(name), staging.join(name)).unwrap();
        }
        if steps > flat::MOVED.len() {
            fs::remove_file(&member_dir).unwrap();
        }
        assert!(Directory::restored(&data).unwrap().is_some(), "after {steps} steps");
        let directory = open_whole(&data, None, &disk_id);
        assert!(directory.is_readable_as_flat() && data.join("db/rows").exists());
        directory.set_links(false);
        assert_eq!(names(&data).unwrap(), [MEMBER_DIR], "after {steps} steps");
    }
}

#[test]
fn a_flat_directory_with_a_missing_or_replaced_marker_is_rejected_until_the_user_decides() {
    let (volume, data, member_dir) = volume();
    let disk_id = flat_member(&data);
    fs::remove_file(&member_dir).unwrap();
    assert!(matches!(error(&data), Error::MarkerMissing { .. }));
    let restored = volume.path().join("restored");
    member_with_data(&restored);
    fs::rename(restored.join(MEMBER_DIR), &member_dir).unwrap();
    assert!(matches!(error(&data), Error::MarkerReplaced { .. }));
    fs::remove_dir_all(&member_dir).unwrap();
    fs::write(&member_dir, "something else").unwrap();
    assert!(matches!(error(&data), Error::MarkerReplaced { .. }));
    fs::write(&member_dir, "").unwrap();
    open_whole(&data, None, &disk_id);
}

#[test]
fn a_flat_directory_that_cannot_be_converted_stays_in_use() {
    let (volume, data, member_dir) = volume();
    let disk_id = flat_member(&data);
    fs::rename(data.join(DATABASES), volume.path().join("elsewhere")).unwrap();
    symlink("../elsewhere", data.join(DATABASES)).unwrap();
    for _ in 0..2 {
        assert!(open_whole(&data, None, &disk_id).is_readable_as_flat());
        assert!(member_dir.is_file() && !data.join(flat::STAGING).exists());
    }
}

#[test]
fn a_log_that_the_user_has_placed_is_not_moved() {
    for by_flag in [true, false] {
        let (volume, data, member_dir) = volume();
        let (disk_id, log) = (flat_member(&data), data.join(LOG));
        if !by_flag {
            fs::rename(&log, volume.path().join("elsewhere")).unwrap();
            symlink("../elsewhere", &log).unwrap();
        }
        for _ in 0..2 {
            let directory = open_whole(&data, by_flag.then_some(&log), &disk_id);
            directory.set_links(false);
            assert_eq!(directory.log(), log);
        }
        fs::remove_dir_all(&member_dir).unwrap();
        assert!(matches!(error(&data), Error::ForeignLog { .. }));
    }
}

/// Does what a version with the flat layout does when it runs through the links and installs a snapshot.
fn run_earlier_version(data: &Path) {
    let mut member = read_member(data).unwrap().unwrap();
    member.log_level = Some(Setting { generation: 1, value: "debug".to_owned() });
    let locked = LockedDir { path: data.to_owned(), lock: Lock::take_directory(data).unwrap() };
    write_member(&locked, &member).unwrap();
    write_pointer(&locked, "0000000000000002").unwrap();
    fs::remove_file(data.join(FORCED_FILE)).unwrap();
    fs::write(data.join(FULL_FILE), "").unwrap();
}

#[test]
fn changes_of_an_earlier_version_are_kept_unless_member_was_removed_or_replaced() {
    for case in ["kept", "removed", "replaced"] {
        let (volume, data, member_dir) = volume();
        let disk_id = member_with_data(&data);
        let directory = open_whole(&data, None, &disk_id);
        directory.mark_forced(true).unwrap();
        directory.set_links(true);
        drop(directory);
        run_earlier_version(&data);
        let is_kept = case == "kept";
        if !is_kept {
            fs::remove_dir_all(&member_dir).unwrap();
        }
        if case == "replaced" {
            member_with_data(&volume.path().join("restored"));
            fs::rename(volume.path().join("restored/member"), &member_dir).unwrap();
        }
        let directory = Directory::open(&data, None).unwrap();
        let member = directory.member();
        let changes = [member.log_level.is_some(), directory.database().unwrap() != FIRST_DATABASE];
        assert_eq!((changes, member.disk_id == disk_id), ([is_kept; 2], is_kept), "{case}");
        assert_eq!((directory.is_marked_full(), directory.is_marked_forced()), (is_kept, false), "{case}");
        directory.set_links(false);
        assert_eq!(names(&data).unwrap(), [MEMBER_DIR], "{case}");
    }
}
