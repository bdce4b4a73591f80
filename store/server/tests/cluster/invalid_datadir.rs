//! Tests of data directories that a member refuses to start on. Each error names the file, the problem and the remedy.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_testkit::Member;

const TIMEOUT: Duration = Duration::from_secs(180);
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// A gracefully stopped member with a log of several segments.
async fn stopped(dir: &Path) -> Member {
    let mut member = Member::static_cluster(dir, 1).remove(0).with_flag("--snapshot-catchup-entries=1000000");
    member.start();
    let value = "x".repeat(1 << 20);
    for i in 0..14 {
        member.put(&format!("k{i}"), &value).await;
    }
    assert_eq!(member.terminate(), Some(0), "{}", member.log());
    member
}

fn segments(member: &Member) -> Vec<PathBuf> {
    let entries = fs::read_dir(member.member_dir().join("wal")).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let mut found: Vec<PathBuf> = paths.filter(|path| path.extension().is_some_and(|end| end == "wal")).collect();
    found.sort();
    assert!(found.len() >= 2, "{found:?}");
    found
}

/// Starts the member and expects it to fail, with all these texts in its last error line.
fn expect_failure(member: &mut Member, wanted: &[&str]) {
    member.start();
    assert_ne!(member.wait(), Some(0), "it started");
    let log = member.log();
    let last = log.lines().rfind(|line| line.contains("fatal") || line.contains("error")).unwrap_or_default();
    for text in wanted {
        assert!(last.contains(text), "{text:?} is missing in\n{last}");
    }
}

fn name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

#[tokio::test]
async fn a_log_that_is_corrupt_before_its_end_is_rejected_with_file_and_offset() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = stopped(dir.path()).await;
    let corruption = |segment: &Path| {
        let good = fs::read(segment).unwrap();
        let mut bytes = good.clone();
        bytes[1_500_000] ^= 1;
        fs::write(segment, bytes).unwrap();
        good
    };
    let segments = segments(&member);
    let newest = &segments[segments.len() - 1];
    let good = corruption(newest);
    expect_failure(&mut member, &[name(newest), "offset", "rebuild"]);
    fs::write(newest, good).unwrap();

    // The database already contains everything in the oldest segment.
    corruption(&segments[0]);
    member.start();
    member.put("works", "again").await;
    assert!(member.log().contains(name(&segments[0])) && !segments[0].exists(), "{}", member.log());
    assert_eq!(member.count().await.0, 15);
}

#[tokio::test]
async fn a_log_without_one_of_its_segments_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = stopped(dir.path()).await;
    let segments = segments(&member);
    // The other segments do not reveal that the newest is missing, but the database has applied more than the remaining
    // log holds.
    fs::rename(&segments[segments.len() - 1], dir.path().join("kept")).unwrap();
    expect_failure(&mut member, &["applied", "rebuild"]);
    fs::rename(dir.path().join("kept"), &segments[segments.len() - 1]).unwrap();
    fs::remove_dir_all(member.member_dir().join("wal")).unwrap();
    expect_failure(&mut member, &["wal", "--wal-dir"]);
}

#[tokio::test]
async fn the_log_of_another_member_is_rejected_by_a_new_one() {
    let dir = tempfile::tempdir().unwrap();
    let first = stopped(dir.path()).await;
    let log = first.member_dir().join("wal");
    let mut new = Member::static_cluster(&dir.path().join("new"), 1).remove(0);
    new = new.with_flag(&format!("--wal-dir={}", log.display()));
    let segment = segments(&first).remove(0);
    expect_failure(&mut new, &[name(&segment), "another data directory", "has disk id", "an empty --wal-dir"]);
}

#[tokio::test]
async fn formats_of_a_later_version_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = stopped(dir.path()).await;
    let format = member.member_dir().join("FORMAT");
    let now = fs::read(&format).unwrap();
    fs::write(&format, "quorate-data 99\n").unwrap();
    expect_failure(&mut member, &["99", "version"]);
    fs::write(&format, now).unwrap();
    let file = member.member_dir().join("member.json");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replacen("\"format\": 1", "\"format\": 99", 1)).unwrap();
    expect_failure(&mut member, &["member.json", "99", "version"]);
    fs::write(&file, text).unwrap();
    member.start();
    member.put("works", "again").await;
}

#[tokio::test]
async fn a_second_process_waits_for_the_directory_lock_and_can_be_stopped_while_waiting() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 1);
    members[0].start();
    members[0].put("k", "v").await;
    let mut other = Member::static_cluster(&dir.path().join("other"), 1).remove(0);
    std::os::unix::fs::symlink(members[0].data_dir(), other.data_dir()).unwrap();
    for started in 1..=2 {
        other.start();
        let deadline = Instant::now() + TIMEOUT;
        while other.log().matches("waiting for the other process to exit").count() < started {
            assert!(other.is_running() && Instant::now() < deadline, "{}", other.log());
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        if started == 1 {
            assert_eq!(other.terminate(), Some(0), "{}", other.log());
        }
    }
    assert!(other.log().contains("is used by another process (pid "), "{}", other.log());
    members[0].put("k", "w").await;
    assert_eq!(members[0].terminate(), Some(0), "{}", members[0].log());
    other.put("k", "x").await;
    assert_eq!(other.count().await.0, 1, "it has the data of the first");
}
