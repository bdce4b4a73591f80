//! Restores from the change log with real members: forks, exact targets, lost objects, and the backups of earlier releases.

use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use nix::sys::signal::Signal;
use serde_json::Value;

use super::destination::{TIMEOUT, TestDestination, revision};
use super::s3::S3;
use super::side::{Running, Side, quoratectl};

pub fn copy(from: &Path, to: &Path) {
    let _ = std::fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Waits for a restarted server, too.
pub fn put(server: &Side, key: &str) {
    let deadline = Instant::now() + TIMEOUT;
    while !server.command(&["endpoint", "health"]).output().unwrap().status.success() {
        assert!(Instant::now() < deadline, "the server is not ready");
    }
    server.output(&["put", key, "v"]);
}

pub fn keys(server: &Side) -> String {
    server.output(&["get", "", "--prefix", "--keys-only"]).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Starts `follow`, and waits until it has stored a new key.
pub fn follow(server: &Side, destination: &TestDestination, key: &str) -> Running {
    let follow = server.start_command(&quoratectl(), &["backup", "follow", &destination.url, "--interval=100ms"]);
    put(server, key);
    std::fs::remove_dir_all(destination.restored_soon(server, &[&format!("--to-revision={}", revision(server))]))
        .unwrap();
    follow
}

pub fn timelines(server: &Side, destination: &TestDestination) -> Vec<Value> {
    serde_json::from_str(&destination.done(server, &["list", "--timelines", "-w=json"])).unwrap()
}

/// The segments of the only timeline, in order.
pub fn segments(destination: &TestDestination) -> Vec<PathBuf> {
    let entries = |path: &Path| std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()).collect::<Vec<_>>();
    let mut segments = entries(&entries(&entries(destination.dir.path())[0].join("changes"))[0]);
    segments.sort();
    segments
}

#[test]
fn a_rolled_back_member_is_rejected_until_a_forced_new_cluster_starts_a_timeline() {
    let (mut server, destination, scratch) = (Side::quorate(), TestDestination::dir(), tempfile::tempdir().unwrap());
    let lagging = scratch.path().join("copy");
    put(&server, "base");
    // The log of the copy then has no membership change that is still to be applied.
    server.restart_after(|_| {});
    put(&server, "base");
    server.restart_after(|data| copy(data, &lagging));
    put(&server, "lost1");
    assert_eq!(follow(&server, &destination, "lost2").end(Signal::SIGTERM).0, Some(0));

    server.restart_after(|data| copy(&lagging, data));
    ["new1", "new2", "new3"].into_iter().for_each(|key| put(&server, key));
    server.output(&["compaction", "--physical", &revision(&server)]);
    assert!(destination.error_of(&server, &["create"]).contains("rolled back"));

    server.restart_with(&["--force-new-cluster"], |data| copy(&lagging, data));
    put(&server, "new1");
    destination.take_over(&server, &["--keep=2"]);
    destination.done(&server, &["verify"]);
    let [current, parent] = &timelines(&server, &destination)[..] else { panic!("not two timelines") };
    assert_eq!(
        (&current["parent"], &current["cause"], &current["forkRevision"]),
        (&parent["timeline"], &"recovery".into(), &3.into())
    );
    assert_eq!(keys(&destination.restore(&server, &[])), "base new1");
    assert!(destination.try_restore(&server, &["--to-revision=5"]).unwrap_err().contains("--timeline="));
    let abandoned = format!("--timeline={}", parent["timeline"].as_str().unwrap());
    assert_eq!(keys(&destination.restore(&server, &[&abandoned])), "base lost1 lost2");
}

#[test]
fn a_revision_has_the_users_and_leases_from_just_before_the_next_one_whichever_backups_exist() {
    let (server, destination, later) = (Side::quorate(), TestDestination::dir(), TestDestination::dir());
    destination.make(&server, &[]);
    let follow = follow(&server, &destination, "good");
    let target = format!("--to-revision={}", revision(&server));
    server.output(&["user", "add", "app:pw"]);
    let granted = server.output(&["lease", "grant", "3600"]);
    let lease = granted.split(' ').nth(1).unwrap();
    put(&server, "bad");
    server.output(&["lease", "revoke", lease]);
    server.output(&["user", "delete", "app"]);
    // The stream has not read these changes yet.
    server.output(&["compaction", &revision(&server)]);
    let state = |destination: &TestDestination| {
        let restored = destination.restore(&server, &[&target]);
        [keys(&restored), restored.output(&["user", "list"]), restored.output(&["lease", "list"])]
    };
    let expected = ["good".to_owned(), "app\n".to_owned(), format!("found 1 leases\n{lease}\n")];
    assert_eq!(follow.end(Signal::SIGTERM).0, Some(0));
    assert_eq!(state(&destination), expected, "replayed");

    let target = format!("--to-revision={}", revision(&server));
    server.output(&["user", "add", "intruder:pw"]);
    put(&server, "worse");
    server.output(&["user", "delete", "intruder"]);
    later.make(&server, &[]);
    assert_eq!(later.restore(&server, &[&target]).output(&["user", "list"]), "intruder\n", "rewound");
}

#[test]
fn a_lost_segment_with_only_user_changes_fails_restore_and_verify() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    server.output(&["user", "add", "leaver:pw"]);
    destination.make(&server, &[]);
    let follow = follow(&server, &destination, "a");
    server.output(&["user", "delete", "leaver"]);
    assert_eq!(follow.end(Signal::SIGTERM).0, Some(0));
    assert_eq!(destination.restore(&server, &[]).output(&["user", "list"]), "");
    let last = segments(&destination).pop().unwrap();
    for lose in [|path: &Path| std::fs::write(path, "corrupt"), |path: &Path| std::fs::remove_file(path)] {
        lose(&last).unwrap();
        assert!(destination.try_restore(&server, &[]).unwrap_err().contains("--allow-incomplete"));
        assert!(destination.error_of(&server, &["verify"]).contains("missing or corrupt"));
    }
    assert_eq!(destination.restore(&server, &["--allow-incomplete"]).output(&["user", "list"]), "leaver\n");
    std::fs::remove_dir_all(last.ancestors().nth(3).unwrap().join("timelines")).unwrap();
    assert!(destination.try_restore(&server, &[]).unwrap_err().contains("the head of timeline"));
    assert!(destination.error_of(&server, &["verify"]).contains("the head of timeline"));
    destination.make(&server, &[]);
    destination.done(&server, &["verify"]);
    assert_eq!(destination.restore(&server, &[]).output(&["user", "list"]), "");
}

#[test]
fn one_verification_finds_all_corrupt_parts_for_the_next_backup_to_rewrite() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    put(&server, "a");
    destination.make(&server, &[]);
    destination.parts().iter().for_each(|part| std::fs::write(part, "corrupt").unwrap());
    destination.error_of(&server, &["verify"]);
    destination.make(&server, &[]);
    destination.done(&server, &["verify"]);
}

#[test]
fn a_revision_before_a_forced_new_cluster_is_not_taken_from_an_abandoned_history() {
    let (mut server, destination, scratch) = (Side::quorate(), TestDestination::dir(), tempfile::tempdir().unwrap());
    let (old, abandoned) = (scratch.path().join("old"), scratch.path().join("abandoned"));
    put(&server, "base");
    server.restart_after(|data| copy(data, &old));
    ["lost1", "lost2"].iter().for_each(|key| put(&server, key));
    destination.make(&server, &[]);
    server.restart_after(|data| {
        copy(data, &abandoned);
        copy(&old, data);
    });
    ["new1", "new2", "new3"].iter().for_each(|key| put(&server, key));
    server.restart_with(&["--force-new-cluster"], |_| {});
    put(&server, "forced");
    let forced_at = format!("--to-time={}", jiff::Timestamp::now());
    put(&server, "later");
    destination.take_over(&server, &[]);
    assert!(destination.try_restore(&server, &["--to-revision=3"]).unwrap_err().contains("the abandoned history"));

    // The first timeline becomes the current one again.
    server.restart_after(|data| copy(&abandoned, data));
    put(&server, "back");
    destination.take_over(&server, &[]);
    assert!(destination.try_restore(&server, &[&forced_at]).unwrap_err().contains("both cover that time"));
}

#[test]
fn verify_finds_any_missing_part_and_the_first_restore_avoids_it() {
    let (server, destination, scratch) = (Side::quorate(), TestDestination::dir(), tempfile::tempdir().unwrap());
    let (following, intact) = (follow(&server, &destination, "a"), scratch.path().join("intact"));
    let shared = destination.parts();
    put(&server, "b");
    assert_eq!(following.end(Signal::SIGTERM).0, Some(0));
    let newest = destination.make(&server, &[]);
    copy(destination.dir.path(), &intact);
    let own: Vec<PathBuf> = destination.parts().into_iter().filter(|part| !shared.contains(part)).collect();
    assert!(own.len() >= 2, "keys and change records: {own:?}");
    for part in own {
        std::fs::remove_file(part).unwrap();
        assert_eq!(keys(&destination.restore(&server, &[])), "a b");
        let verify = ["backup", "verify", &destination.url, newest["name"].as_str().unwrap()];
        assert!(!server.command(&verify).output().unwrap().status.success());
        copy(&intact, destination.dir.path());
    }
}

#[test]
fn a_backup_with_missing_or_empty_parts_does_not_displace_the_last_complete_one() {
    prune_keeps_both(|part| std::fs::remove_file(part).unwrap());
    prune_keeps_both(|part| std::fs::write(part, "").unwrap());
}

fn prune_keeps_both(lose: fn(&PathBuf)) {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    put(&server, "a");
    let first = destination.make(&server, &[]);
    let parts = destination.parts();
    put(&server, "b");
    destination.make(&server, &[]);
    destination.parts().iter().filter(|part| !parts.contains(part)).for_each(lose);
    destination.done(&server, &["prune", "--keep=1"]);
    assert_eq!(keys(&destination.restore(&server, &[first["name"].as_str().unwrap()])), "a");
    assert!(destination.done(&server, &["list"]).contains("-r3"), "its parts may be put back");
    destination.make(&server, &[]);
    assert_eq!(keys(&destination.restore(&server, &[])), "a b");
}

#[test]
fn a_follower_without_a_user_gets_no_change_after_authentication_is_enabled() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    destination.make(&server, &[]);
    let follow = follow(&server, &destination, "public");
    for arguments in [&["user", "add", "root:pw"][..], &["auth", "enable"], &["--user=root:pw", "put", "secret", "v"]] {
        server.output(arguments);
    }
    // The signal has no effect: the process exits with the error.
    assert_eq!(follow.end(Signal::SIGCONT).0, Some(1));
    assert_eq!(keys(&destination.restore(&server, &[])), "public");
}

/// A destination with a backup and a log that an earlier commit has written.
fn fixture(name: &str) -> TestDestination {
    let destination = TestDestination::dir();
    copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name), destination.dir.path());
    destination
}

#[test]
fn stored_backups_of_both_formats_restore_and_the_legacy_log_says_what_it_cannot_prove() {
    let server = Side::quorate();
    for (name, is_legacy) in [("legacy-log", true), ("change-log", false)] {
        let destination = fixture(name);
        let restored = destination.restore(&server, &[]);
        assert_eq!(
            (keys(&restored), restored.output(&["user", "list"])),
            ("leased logged saved".into(), "app\n".into())
        );
        assert!(restored.output(&["lease", "list"]).starts_with("found 1 leases"));
        assert_eq!(keys(&destination.restore(&server, &["--to-revision=2"])), "saved");
        let data = format!("--data-dir={}", destination.dir.path().join("restored").display());
        for arguments in [&["backup", "verify", &destination.url][..], &["backup", "restore", &destination.url, &data]]
        {
            let output = server.command(arguments).output().unwrap();
            let warns = String::from_utf8_lossy(&output.stderr).contains("cannot be proved");
            assert_eq!((output.status.success(), warns), (true, is_legacy), "{output:?}");
        }
    }
}

#[test]
fn following_continues_through_a_downgrade_and_back_with_the_log_that_each_level_has() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    let follow = server.start_command(&quoratectl(), &["backup", "follow", &destination.url, "--interval=100ms"]);
    let stored = |key: &str| {
        put(&server, key);
        let target = format!("--to-revision={}", revision(&server));
        std::fs::remove_dir_all(destination.restored_soon(&server, &[&target])).unwrap();
        keys(&destination.restore(&server, &[]))
    };
    assert_eq!(stored("a"), "a");
    server.output(&["downgrade", "enable", "3.6"]);
    assert_eq!([stored("b"), stored("c")], ["a b", "a b c"]);
    assert_eq!(timelines(&server, &destination).len(), 1);
    server.output(&["downgrade", "cancel"]);
    let deadline = Instant::now() + TIMEOUT;
    while timelines(&server, &destination).len() < 2 {
        assert!(Instant::now() < deadline, "the feature level does not rise");
    }
    assert_eq!(stored("d"), "a b c d");
    assert_eq!(keys(&destination.restore(&server, &["--to-revision=4"])), "a b c");
    // The destination has a legacy log already, which a newer timeline must not hide.
    server.output(&["downgrade", "enable", "3.6"]);
    assert_eq!([stored("e"), stored("f")], ["a b c d e", "a b c d e f"]);
    drop(follow);
}

/// Forwards a connection to this address, in both directions.
fn relay(client: TcpStream, address: &str) {
    let server = TcpStream::connect(address).unwrap();
    for (mut from, mut to) in [(client.try_clone().unwrap(), server.try_clone().unwrap()), (server, client)] {
        std::thread::spawn(move || {
            std::io::copy(&mut from, &mut to).and_then(|_| to.shutdown(std::net::Shutdown::Write))
        });
    }
}

#[test]
fn a_log_gets_another_backup_if_the_feature_level_changes_before_its_first() {
    let (server, s3, other) = (Side::quorate(), S3::start(), TestDestination::dir());
    let (destination, gate) = (TestDestination::bucket(&s3), TcpListener::bind("127.0.0.1:0").unwrap());
    let deadline = Instant::now() + TIMEOUT;
    put(&server, "a");
    server.output(&["downgrade", "enable", "3.6"]);
    let mut variables = destination.variables.clone();
    variables.push(("AWS_ENDPOINT_URL", format!("http://{}", gate.local_addr().unwrap())));
    let arguments = ["backup", "follow", &destination.url, "--interval=100ms"];
    let _follow = server.start_command_with(&quoratectl(), &arguments, &variables);
    // `follow` has chosen the legacy log before it connects to the destination.
    let (first, _) = gate.accept().unwrap();
    server.output(&["downgrade", "cancel"]);
    other.make(&server, &[]);
    while timelines(&server, &other).is_empty() {
        assert!(Instant::now() < deadline, "the feature level does not rise");
        other.make(&server, &[]);
    }
    relay(first, &s3.address);
    let address = s3.address.clone();
    std::thread::spawn(move || gate.incoming().flatten().for_each(|client| relay(client, &address)));
    std::fs::remove_dir_all(destination.restored_soon(&server, &[])).unwrap();
    server.output(&["downgrade", "enable", "3.6"]);
    put(&server, "b");
    let target = format!("--to-revision={}", revision(&server));
    assert_eq!(keys(&destination.restore_soon(&server, &[&target])), "a b");
}
