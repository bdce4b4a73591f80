//! Tests of the data directory on a real file system: what is created, what is kept, and what is rejected with which
//! message.

use std::os::unix::fs::PermissionsExt;

use tempfile::TempDir;

use super::*;
use crate::storage::wal::{Options, Wal};

fn open(volume: &TempDir) -> Result<Directory, Error> {
    Directory::open(&volume.path().join("data"), None)
}

fn open_error(volume: &TempDir) -> String {
    open(volume).expect_err("it must be refused").to_string()
}

fn identity(cluster_id: u64) -> Identity {
    Identity::new(cluster_id, 0x00ff_0000_0000_0001, "m0")
}

fn admission() -> Admission {
    let seed = Seed {
        id: 0x00ff_0000_0000_0001,
        name: "m0".to_owned(),
        peer_urls: vec!["http://127.0.0.1:2380".to_owned()],
        learner: false,
        disk_id: String::new(),
    };
    Admission { origin: Origin::Founded, members: vec![seed] }
}

fn owner() -> Option<Owner> {
    Some(Owner { uid: "uid-1".to_owned(), name: "default/sample".to_owned() })
}

#[test]
fn a_new_directory_is_private_and_keeps_its_disk_id_while_boots_rise() {
    let volume = TempDir::new().unwrap();
    let first = open(&volume).unwrap().member();
    assert_eq!((first.identity.is_none(), first.disk_id.len()), (true, 32));
    let directory = open(&volume).unwrap();
    let second = directory.member();
    assert_eq!((second.boot > first.boot, &second.disk_id), (true, &first.disk_id));
    assert_eq!(hex::encode(directory.disk_id().unwrap()), first.disk_id);
    let mode = |path: PathBuf| path.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(directory.path().to_owned()), 0o700);
    assert_eq!(mode(directory.member_dir().to_owned()), 0o700);
    assert_eq!(mode(directory.databases()), 0o700);
    for file in [FORMAT_FILE, LOCK_FILE, MEMBER_FILE] {
        assert_eq!(mode(directory.member_dir().join(file)), 0o600, "{file}");
    }
    let other = TempDir::new().unwrap();
    assert_ne!(open(&other).unwrap().member().disk_id, first.disk_id);
}

#[test]
fn restoring_an_old_copy_does_not_repeat_a_boot_number() {
    let volume = TempDir::new().unwrap();
    drop(open(&volume).unwrap());
    let file = volume.path().join("data/member").join(MEMBER_FILE);
    let copy = std::fs::read(&file).unwrap();
    let since = open(&volume).unwrap().member().boot;
    std::fs::write(&file, copy).unwrap();
    assert!(open(&volume).unwrap().member().boot > since);
}

#[test]
fn a_directory_that_other_users_can_access_is_restricted() {
    let volume = TempDir::new().unwrap();
    let path = volume.path().join("data");
    std::fs::create_dir(&path).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    open(&volume).unwrap();
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o700);
}

#[test]
fn a_second_process_is_rejected_with_the_pid_of_the_lock_holder() {
    let volume = TempDir::new().unwrap();
    let directory = open(&volume).unwrap();
    let clone = directory.clone();
    drop(directory);
    let message = open_error(&volume);
    assert!(message.contains(&format!("(pid {})", std::process::id())), "{message}");
    drop(clone);
    open(&volume).unwrap();
}

#[test]
fn a_start_waits_for_the_previous_process_to_exit() {
    let volume = TempDir::new().unwrap();
    let holder = open(&volume).unwrap();
    let lock = volume.path().join("data").canonicalize().unwrap();
    let opened = || {
        let files = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        files.filter(|file| std::fs::read_link(file.path()).is_ok_and(|target| target == lock)).count()
    };
    std::thread::scope(|scope| {
        let next = scope.spawn(|| open(&volume).map(drop));
        // The second process keeps the file open while it waits.
        while opened() < 2 && !next.is_finished() {
            std::thread::yield_now();
        }
        drop(holder);
        next.join().unwrap().unwrap();
    });
}

#[test]
fn two_directories_cannot_share_a_log_directory() {
    let volume = TempDir::new().unwrap();
    let log = volume.path().join("log");
    let first = Directory::open(&volume.path().join("a"), Some(&log)).unwrap();
    assert_eq!(first.log(), log);
    let error = Directory::open(&volume.path().join("b"), Some(&log)).expect_err("the log is in use");
    assert!(matches!(&error, Error::Locked { path, .. } if *path == log), "{error}");
}

#[test]
fn a_layout_of_a_later_version_is_rejected_unread() {
    let volume = TempDir::new().unwrap();
    drop(open(&volume).unwrap());
    let file = volume.path().join("data/member").join(FORMAT_FILE);
    std::fs::write(&file, "quorate-data 2\n").unwrap();
    assert!(open_error(&volume).contains("written by a later version (format 2"));
    std::fs::write(&file, "nonsense").unwrap();
    assert!(open_error(&volume).contains("FORMAT is malformed"));
}

#[test]
fn no_member_starts_on_an_unfinished_restore() {
    let volume = TempDir::new().unwrap();
    let path = volume.path().join("data");
    let directory = Directory::begin_restore(&path, None).unwrap();
    assert!(open_error(&volume).contains("a restore into"));
    // The restore is interrupted.
    drop(directory);
    assert!(open_error(&volume).contains("did not finish: remove"));
    let again = Directory::begin_restore(&path, None).expect_err("half of another stands there");
    assert!(again.is_permanent(), "{again}");

    std::fs::remove_dir_all(&path).unwrap();
    Directory::begin_restore(&path, None).unwrap().give_up_restore();
    assert_eq!(std::fs::read_dir(&path).unwrap().count(), 0, "it may be tried again");
    Directory::begin_restore(&path, None).unwrap().end_restore().unwrap();
    open(&volume).unwrap();
    let taken = Directory::begin_restore(&path, None).expect_err("a member's directory is there").to_string();
    assert!(taken.ends_with("not empty or could not be read"), "{taken}");
    let log =
        Directory::begin_restore(&volume.path().join("other"), Some(&path)).expect_err("a folder for the log is there");
    assert!(log.to_string().starts_with("wal-dir "), "{log}");
}

#[test]
fn an_interrupted_restore_starts_over_and_a_finished_one_is_recognized() {
    let volume = TempDir::new().unwrap();
    let (path, log) = (volume.path().join("data"), volume.path().join("log"));
    let begin = || Directory::begin_restore_anew(&path, Some(&log));
    // The state after an interruption before the marker exists.
    std::fs::create_dir(&path).unwrap();
    std::fs::write(path.join("restore_unfinished.tmp"), "").unwrap();
    let first = begin().unwrap();
    std::fs::write(first.databases().join("half"), "of a database").unwrap();
    assert!(matches!(begin(), Err(Error::Locked { .. })), "it is still at it");
    // The restore is interrupted.
    let disk_id = first.member().disk_id;
    drop(first);
    assert_eq!(Directory::restored(&path).unwrap(), None);
    let second = begin().unwrap();
    assert!(!second.databases().join("half").exists() && second.member().disk_id != disk_id);
    let identity = Identity::new(7, 8, "a");
    let admission = Admission { origin: Origin::Admitted, members: Vec::new() };
    second.bind(&identity, admission, None).unwrap();
    assert_eq!(Directory::restored(&path).unwrap(), None, "the mark still stands");
    second.end_restore().unwrap();
    drop(second);
    assert_eq!(Directory::restored(&path).unwrap(), Some(identity));
    assert!(matches!(begin(), Err(Error::NotEmpty { .. })), "what is done is never removed");
}

#[test]
fn foreign_content_is_rejected_by_name_and_left_alone() {
    let volume = TempDir::new().unwrap();
    let path = volume.path().join("data");
    std::fs::create_dir_all(path.join("member/snap")).unwrap();
    std::fs::write(path.join("member/snap/db"), "").unwrap();
    // Other software, such as k3s, keeps its files next to etcd's, and a directory is listed in any order.
    for name in ["a", "config", "name", "notes.txt"] {
        std::fs::write(path.join(name), "mine").unwrap();
        assert!(open_error(&volume).contains("holds an etcd data directory"));
    }
    for name in ["a", "config", "name"] {
        std::fs::remove_file(path.join(name)).unwrap();
    }
    std::fs::remove_dir_all(path.join("member/snap")).unwrap();
    std::fs::rename(path.join("notes.txt"), path.join("member/notes.txt")).unwrap();
    let path = path.join(MEMBER_DIR);
    assert!(open_error(&volume).contains("\"notes.txt\""));
    assert_eq!(std::fs::read_dir(&path).unwrap().count(), 1);
    std::fs::remove_file(path.join("notes.txt")).unwrap();
    std::fs::create_dir(path.join(LOST_AND_FOUND)).unwrap();
    open(&volume).unwrap();
}

#[test]
fn a_directory_takes_the_name_of_the_database_that_etcd_needs() {
    let volume = TempDir::new().unwrap();
    let snap = volume.path().join("data/member").join(etcd::SNAP);
    std::fs::create_dir_all(snap.join("db")).unwrap();
    assert!(open_error(&volume).contains("partial copy"));
    std::fs::remove_dir(snap.join("db")).unwrap();
    for _ in 0..2 {
        drop(open(&volume).unwrap());
        std::fs::write(snap.join("db/snapshot.db"), "").unwrap();
        assert!(open_error(&volume).contains("restores nothing"));
        std::fs::remove_dir_all(&snap).unwrap();
    }
    std::fs::create_dir(&snap).unwrap();
    std::fs::write(snap.join("db"), "").unwrap();
    assert!(open_error(&volume).contains("holds an etcd data directory"));
}

#[test]
fn a_lost_or_corrupt_member_file_is_never_replaced_by_a_new_identity() {
    let volume = TempDir::new().unwrap();
    drop(open(&volume).unwrap());
    let file = volume.path().join("data/member").join(MEMBER_FILE);
    let good = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, good.replace("\"format\": 1", "\"format\": 7")).unwrap();
    assert!(open_error(&volume).contains("later version (format 7"));
    std::fs::write(&file, &good[..good.len() / 2]).unwrap();
    assert!(open_error(&volume).contains("member.json is malformed"));
    std::fs::remove_file(&file).unwrap();
    assert!(open_error(&volume).contains("no member.json"));
}

#[test]
fn an_interrupted_creation_is_resumed() {
    let volume = TempDir::new().unwrap();
    let path = volume.path().join("data/member");
    std::fs::create_dir_all(&path).unwrap();
    std::fs::write(path.join(LOCK_FILE), "").unwrap();
    std::fs::write(path.join("FORMAT.tmp"), "quor").unwrap();
    let first = open(&volume).unwrap().member();
    // A later interruption: the member file was partially written, and nothing else existed.
    std::fs::remove_dir(path.join(DATABASES)).unwrap();
    std::fs::rename(path.join(MEMBER_FILE), path.join("member.json.tmp")).unwrap();
    assert_ne!(open(&volume).unwrap().member().disk_id, first.disk_id, "it is recreated");
}

#[test]
fn the_directory_of_another_cluster_or_member_is_rejected_by_name() {
    let volume = TempDir::new().unwrap();
    let directory = open(&volume).unwrap();
    directory.check_cluster(5).unwrap();
    directory.bind(&identity(5), admission(), owner()).unwrap();
    directory.bind(&identity(5), admission(), owner()).unwrap();
    drop(directory);
    let directory = open(&volume).unwrap();
    let member = directory.member();
    assert_eq!((member.identity, member.admission, member.owner), (Some(identity(5)), Some(admission()), owner()));
    directory.check_cluster(5).unwrap();
    let message = directory.check_cluster(0xab).expect_err("another cluster").to_string();
    assert!(message.contains("belongs to cluster 5, not to ab"), "{message}");
    let other = Identity { member_id: 9, ..identity(5) };
    assert!(matches!(directory.bind(&other, admission(), None), Err(Error::OtherMember { expected: 9, .. })));
}

#[test]
fn a_removed_member_stays_removed_and_can_be_set_aside_by_its_owner() {
    let volume = TempDir::new().unwrap();
    let log = volume.path().join("log");
    let path = volume.path().join("data");
    let directory = Directory::open(&path, Some(&log)).unwrap();
    directory.bind(&identity(5), admission(), owner()).unwrap();
    assert!(matches!(directory.set_aside("uid-1"), Err(Error::NotRemoved { .. })));
    let tombstone = Tombstone { cluster_id: 5, member_id: 1, index: 77, unix_seconds: 3 };
    directory.bury(tombstone.clone()).unwrap();
    directory.bury(Tombstone { index: 99, ..tombstone.clone() }).unwrap();
    drop(directory);
    let directory = Directory::open(&path, Some(&log)).unwrap();
    assert_eq!(directory.member().tombstone, Some(tombstone), "the first tombstone counts");
    assert!(matches!(directory.check_cluster(5), Err(Error::Removed { .. })));
    assert!(matches!(directory.set_aside("uid-2"), Err(Error::OtherOwner { .. })));
    let disk_id = directory.member().disk_id;
    let aside = directory.set_aside("uid-1").unwrap();
    assert_eq!(aside, PathBuf::from(format!("data.set-aside-{disk_id}")));
    assert!(volume.path().join(aside).join(MEMBER_DIR).join(MEMBER_FILE).exists());
    assert!(volume.path().join(format!("log.set-aside-{disk_id}")).exists());
    assert_ne!(Directory::open(&path, Some(&log)).unwrap().member().disk_id, disk_id);
}

#[test]
fn pushed_settings_persist_and_older_generations_are_rejected() {
    let volume = TempDir::new().unwrap();
    let directory = open(&volume).unwrap();
    let push = |generation, value| directory.update(|member| Setting::push(&mut member.fence, generation, value));
    push(3, true).unwrap();
    push(3, true).unwrap();
    assert!(matches!(push(3, false), Err(Error::Stale { given: 3, current: 3 })));
    assert!(matches!(push(2, true), Err(Error::Stale { given: 2, current: 3 })));
    let timers = Timers { heartbeat_milliseconds: 50, election_milliseconds: 500 };
    directory.update(|member| Setting::push(&mut member.timers, 1, timers)).unwrap();
    drop(directory);
    let member = open(&volume).unwrap().member();
    assert!(member.is_fenced());
    assert_eq!(member.timers, Some(Setting { generation: 1, value: timers }));
}

#[test]
fn a_failed_change_leaves_the_file_as_it_was() {
    let volume = TempDir::new().unwrap();
    let directory = open(&volume).unwrap();
    let before = directory.member();
    let failed = directory.update(|member| {
        member.log_begun = true;
        Err(Error::Stale { given: 0, current: 0 })
    });
    assert!(failed.is_err());
    assert_eq!(directory.member(), before);
}

#[test]
fn an_empty_log_is_rejected_once_one_was_written() {
    let volume = TempDir::new().unwrap();
    let directory = open(&volume).unwrap();
    directory.check_log(0).unwrap();
    directory.check_log_is_there().unwrap();
    directory.note_log_begun().unwrap();
    directory.check_log(1).unwrap();
    for rejected in [directory.check_log(0), directory.check_log_is_there()] {
        let message = rejected.expect_err("the log is gone").to_string();
        assert!(
            message.contains("holds no write-ahead log although this member has written one: check --wal-dir"),
            "{message}"
        );
    }
    assert!(names(directory.log()).unwrap().is_empty(), "nothing is made in its place");
    begin_log(directory.log(), directory.disk_id().unwrap());
    directory.check_log_is_there().unwrap();
}

/// Creates a log for this disk id, as a member does once it is in a cluster.
fn begin_log(dir: &Path, disk_id: [u8; 16]) {
    drop(Wal::open(dir, Options { segment_bytes: 64 << 10, ..Options::new(disk_id) }, 0).unwrap());
}

#[test]
fn the_log_of_another_directory_is_rejected_by_one_that_has_written_none() {
    let volume = TempDir::new().unwrap();
    let (path, log, kept) = (volume.path().join("data"), volume.path().join("log"), volume.path().join("kept"));
    let rejection = || {
        let error = Directory::open(&path, Some(&log)).expect_err("it must be refused");
        assert!(matches!(error, Error::ForeignLog { .. }) && error.is_permanent(), "{error}");
        error.to_string()
    };
    begin_log(&log, [0xab; 16]);
    for _ in 0..2 {
        let message = rejection();
        let segment = format!("(0000000000000001-0000000000000001.wal has disk id {})", "ab".repeat(16));
        for wanted in [log.to_str().unwrap(), &segment, "(which is new)", "give this member an empty --wal-dir"] {
            assert!(message.contains(wanted), "{wanted:?} is missing in {message}");
        }
        assert_eq!(names(&path.join(MEMBER_DIR)).unwrap(), [LOCK_FILE], "nothing is made of it");
    }
    std::fs::rename(&log, &kept).unwrap();
    let disk_id = Directory::open(&path, Some(&log)).unwrap().member().disk_id;
    // The member is waiting for its cluster, and its WAL directory is replaced by another member's.
    std::fs::remove_dir_all(&log).unwrap();
    std::fs::rename(&kept, &log).unwrap();
    assert!(rejection().contains(&format!("(disk id {disk_id}) has not written one")));
    // etcd's WAL has segments with the same names.
    std::fs::write(log.join("0000000000000001-0000000000000001.wal"), "etcd").unwrap();
    assert!(rejection().contains("has no segment header that this version knows"));
}

#[test]
fn a_leftover_log_is_never_used_by_a_new_directory() {
    let volume = TempDir::new().unwrap();
    begin_log(&volume.path().join("data/member").join(LOG), [0xab; 16]);
    assert!(open_error(&volume).contains(&format!("has disk id {}", "ab".repeat(16))));
}

/// A data directory with a separate, non-empty WAL directory, and both paths.
fn with_a_log_begun(volume: &TempDir) -> (PathBuf, PathBuf, Directory) {
    let (path, log) = (volume.path().join("data"), volume.path().join("log"));
    let directory = Directory::open(&path, Some(&log)).unwrap();
    directory.bind(&identity(5), admission(), owner()).unwrap();
    begin_log(&log, directory.disk_id().unwrap());
    (path, log, directory)
}

#[test]
fn a_directory_reopens_with_its_own_log() {
    let volume = TempDir::new().unwrap();
    let (path, log, directory) = with_a_log_begun(&volume);
    drop(directory);
    // This also works before `log_begun` is recorded.
    let directory = Directory::open(&path, Some(&log)).unwrap();
    directory.note_log_begun().unwrap();
    drop(directory);
    Directory::open(&path, Some(&log)).unwrap();
}

#[test]
fn setting_aside_resumes_after_a_crash_between_the_two_renames() {
    let volume = TempDir::new().unwrap();
    let (path, log, directory) = with_a_log_begun(&volume);
    directory.bury(Tombstone { cluster_id: 5, member_id: 1, index: 77, unix_seconds: 3 }).unwrap();
    let disk_id = directory.member().disk_id;
    drop(directory);
    let log_aside = volume.path().join(format!("log.set-aside-{disk_id}"));
    std::fs::rename(&log, &log_aside).unwrap();
    let directory = Directory::open(&path, Some(&log)).unwrap();
    directory.set_aside("uid-1").unwrap();
    drop(directory);
    assert!(!path.exists());
    assert!(log_aside.join("0000000000000001-0000000000000001.wal").exists(), "the removed member's log is kept");
    Directory::open(&path, Some(&log)).unwrap();
}

#[test]
fn the_database_pointer_is_replaced_durably_and_never_leads_elsewhere() {
    let volume = TempDir::new().unwrap();
    let directory = open(&volume).unwrap();
    assert_eq!(directory.database().unwrap(), FIRST_DATABASE);
    directory.set_database("00000000000000af").unwrap();
    drop(directory);
    let directory = open(&volume).unwrap();
    assert_eq!(directory.database().unwrap(), "00000000000000af");
    std::fs::write(directory.member_dir().join(POINTER_FILE), "{\"directory\":\"../../../../etc\"}").unwrap();
    assert!(matches!(read_pointer(directory.member_dir()), Err(Error::Malformed { .. })));
    std::fs::remove_file(directory.member_dir().join(POINTER_FILE)).unwrap();
    assert!(matches!(read_pointer(directory.member_dir()), Err(Error::Malformed { .. })));
}

#[test]
fn a_path_that_cannot_be_a_directory_is_named() {
    let volume = TempDir::new().unwrap();
    std::fs::write(volume.path().join("data"), "file").unwrap();
    assert!(open_error(&volume).contains("is not a directory"));
}

#[test]
fn a_missing_permission_names_the_uid_and_the_remedy() {
    let denied = io::Error::from(io::ErrorKind::PermissionDenied);
    let message = Error::writing("creation", Path::new("/volume/data"))(denied).to_string();
    let uid = nix::unistd::geteuid();
    assert!(message.contains(&format!("of /volume/data is not permitted for uid {uid}")), "{message}");
    assert!(message.contains("fsGroup"), "{message}");
}

/// Format 2 is format 1 plus the recovery fields, and is written only if they are set.
#[test]
fn format_2_of_the_member_file_is_read_and_written_as_it_was_released_and_only_when_it_is_needed() {
    const RELEASED: &str = include_str!("../../../tests/fixtures/v2/member.json");
    let member: Member = serde_json::from_str(RELEASED).unwrap();
    assert_eq!(serde_json::to_string_pretty(&member).unwrap() + "\n", RELEASED);
    let recovery = member.recovery.clone().unwrap();
    assert_eq!((recovery.incident.as_str(), recovery.from_cluster_id, recovery.done), ("lost-1", 0x7, false));
    assert!(member.fenced_leaderless);

    let volume = TempDir::new().unwrap();
    let path = volume.path().join("data");
    drop(Directory::open(&path, None).unwrap());
    let format = || read_member(&path.join(MEMBER_DIR)).unwrap().unwrap().format;
    assert_eq!(format(), 1);
    let directory = Directory::open(&path, None).unwrap();
    directory
        .update(|member| {
            member.recovery = Some(recovery);
            Ok(())
        })
        .unwrap();
    assert_eq!(format(), 2);
    drop(directory);
    let later = std::fs::read_to_string(path.join(MEMBER_DIR).join(MEMBER_FILE)).unwrap();
    let later = later.replace("\"format\": 2", "\"format\": 5").replace("\"incident\"", "\"reason\"");
    std::fs::write(path.join(MEMBER_DIR).join(MEMBER_FILE), later).unwrap();
    let error = Directory::open(&path, None).unwrap_err().to_string();
    assert!(error.contains("by a later version (format 5, this one reads up to 4)"), "{error}");
}

#[test]
fn format_4_of_the_member_file_is_read_and_written_as_it_was_released() {
    let mut released: serde_json::Value =
        serde_json::from_str(include_str!("../../../tests/fixtures/v1/member.json")).unwrap();
    released["format"] = 4.into();
    released["mixed"] = serde_json::json!({"release": "3.6.14", "has_promised": true});
    let member: Member = serde_json::from_value(released.clone()).unwrap();
    assert_eq!(member.mixed, Some(Mixed { has_promised: true, ..Mixed::new(semver::Version::new(3, 6, 14)) }));
    assert_eq!(serde_json::to_value(&member).unwrap(), released);
}

/// A member file of format 1 with every field set. A change of its shape needs a new format version.
#[test]
fn format_1_of_the_member_file_is_read_and_written_as_it_was_released() {
    const RELEASED: &str = include_str!("../../../tests/fixtures/v1/member.json");
    let member: Member = serde_json::from_str(RELEASED).unwrap();
    assert_eq!(serde_json::to_string_pretty(&member).unwrap() + "\n", RELEASED);
    assert_eq!(member.identity, Some(identity(0xcdf8_181e_3277_8e00)));
    assert_eq!(member.admission, Some(admission()));
    assert_eq!(member.owner, owner());
    assert!(member.is_fenced());
    assert_eq!(member.tombstone.unwrap().index, 77);
    assert_eq!(member.limits.unwrap().value.quota_bytes, -1);
    let unknown = RELEASED.replace("\"boot\"", "\"shoe\"");
    assert!(
        serde_json::from_str::<Member>(&unknown).is_err(),
        "a field that this version does not know is not lost silently"
    );
}

#[test]
fn a_wal_inside_the_database_directory_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join(MEMBER_DIR).join(DATABASES);
    assert!(matches!(Directory::open(dir.path(), Some(&log)), Err(Error::LogInDatabase { .. })));
}

#[test]
fn an_idempotent_restore_does_not_accept_a_member_that_bootstrapped_its_cluster() {
    for (origin, is_accepted) in [(Origin::Founded, false), (Origin::Admitted, true)] {
        let dir = tempfile::tempdir().unwrap();
        let identity = Identity::new(1, 2, "a");
        let directory = Directory::open(dir.path(), None).unwrap();
        directory.bind(&identity, Admission { origin, members: Vec::new() }, None).unwrap();
        assert_eq!(Directory::admitted(dir.path()).unwrap().is_some(), is_accepted);
    }
}
