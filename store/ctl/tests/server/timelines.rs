//! Restores from the change log with real members: forks, exact targets, lost objects, and the backups of earlier releases.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use nix::sys::signal::Signal;
use serde_json::Value;

use super::place::{PATIENCE, Place, revision};
use super::side::{Running, Side, quoratectl};

fn copy(from: &Path, to: &Path) {
    let _ = std::fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Waits for a restarted server, too.
fn put(server: &Side, key: &str) {
    let deadline = Instant::now() + PATIENCE;
    while !server.command(&["endpoint", "health"]).output().unwrap().status.success() {
        assert!(Instant::now() < deadline, "the server is not ready");
    }
    server.output(&["put", key, "v"]);
}

fn keys(server: &Side) -> String {
    server.output(&["get", "", "--prefix", "--keys-only"]).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Starts `follow`, and waits until it has stored a new key.
fn follow(server: &Side, place: &Place, key: &str) -> Running {
    let follow = server.start_command(&quoratectl(), &["backup", "follow", &place.url, "--interval=100ms"]);
    put(server, key);
    std::fs::remove_dir_all(place.restored_soon(server, &[&format!("--to-revision={}", revision(server))])).unwrap();
    follow
}

fn timelines(server: &Side, place: &Place) -> Vec<Value> {
    serde_json::from_str(&place.done(server, &["list", "--timelines", "-w=json"])).unwrap()
}

/// The segments of the only timeline, in order.
fn segments(place: &Place) -> Vec<PathBuf> {
    let entries = |path: &Path| std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()).collect::<Vec<_>>();
    let mut segments = entries(&entries(&entries(place.folder.path())[0].join("changes"))[0]);
    segments.sort();
    segments
}

#[test]
fn a_rolled_back_member_is_rejected_until_a_forced_new_cluster_starts_a_timeline() {
    let (mut server, place, scratch) = (Side::quorate(), Place::folder(), tempfile::tempdir().unwrap());
    let lagging = scratch.path().join("copy");
    put(&server, "base");
    // The log of the copy then has no membership change that is still to be applied.
    server.restart_after(|_| {});
    put(&server, "base");
    server.restart_after(|data| copy(data, &lagging));
    put(&server, "lost1");
    assert_eq!(follow(&server, &place, "lost2").end(Signal::SIGTERM).0, Some(0));

    server.restart_after(|data| copy(&lagging, data));
    ["new1", "new2", "new3"].into_iter().for_each(|key| put(&server, key));
    server.output(&["compaction", "--physical", &revision(&server)]);
    assert!(place.refused(&server, &["create"]).contains("rolled back"));

    server.restart_with(&["--force-new-cluster"], |data| copy(&lagging, data));
    put(&server, "new1");
    place.make(&server, &["--keep=2"]);
    place.done(&server, &["verify"]);
    let [current, parent] = &timelines(&server, &place)[..] else { panic!("not two timelines") };
    assert_eq!(
        (&current["parent"], &current["cause"], &current["forkRevision"]),
        (&parent["timeline"], &"recovery".into(), &3.into())
    );
    assert_eq!(keys(&place.restore(&server, &[])), "base new1");
    assert!(place.try_restore(&server, &["--to-revision=5"]).unwrap_err().contains("--timeline="));
    let abandoned = format!("--timeline={}", parent["timeline"].as_str().unwrap());
    assert_eq!(keys(&place.restore(&server, &[&abandoned])), "base lost1 lost2");
}

#[test]
fn a_revision_has_the_users_and_leases_from_just_before_the_next_one_whichever_backups_exist() {
    let (server, place, later) = (Side::quorate(), Place::folder(), Place::folder());
    place.make(&server, &[]);
    let follow = follow(&server, &place, "good");
    let target = format!("--to-revision={}", revision(&server));
    server.output(&["user", "add", "app:pw"]);
    let granted = server.output(&["lease", "grant", "3600"]);
    let lease = granted.split(' ').nth(1).unwrap();
    put(&server, "bad");
    server.output(&["lease", "revoke", lease]);
    server.output(&["user", "delete", "app"]);
    // The stream has not read these changes yet.
    server.output(&["compaction", &revision(&server)]);
    let state = |place: &Place| {
        let restored = place.restore(&server, &[&target]);
        [keys(&restored), restored.output(&["user", "list"]), restored.output(&["lease", "list"])]
    };
    let expected = ["good".to_owned(), "app\n".to_owned(), format!("found 1 leases\n{lease}\n")];
    assert_eq!(follow.end(Signal::SIGTERM).0, Some(0));
    assert_eq!(state(&place), expected, "replayed");

    let target = format!("--to-revision={}", revision(&server));
    server.output(&["user", "add", "intruder:pw"]);
    put(&server, "worse");
    server.output(&["user", "delete", "intruder"]);
    later.make(&server, &[]);
    assert_eq!(later.restore(&server, &[&target]).output(&["user", "list"]), "intruder\n", "rewound");
}

#[test]
fn a_lost_segment_with_only_user_changes_fails_restore_and_verify() {
    let (server, place) = (Side::quorate(), Place::folder());
    server.output(&["user", "add", "leaver:pw"]);
    place.make(&server, &[]);
    let follow = follow(&server, &place, "a");
    server.output(&["user", "delete", "leaver"]);
    assert_eq!(follow.end(Signal::SIGTERM).0, Some(0));
    assert_eq!(place.restore(&server, &[]).output(&["user", "list"]), "");
    let last = segments(&place).pop().unwrap();
    for lose in [|path: &Path| std::fs::write(path, "corrupt"), |path: &Path| std::fs::remove_file(path)] {
        lose(&last).unwrap();
        assert!(place.try_restore(&server, &[]).unwrap_err().contains("--allow-incomplete"));
        assert!(place.refused(&server, &["verify"]).contains("missing or corrupt"));
    }
    assert_eq!(place.restore(&server, &["--allow-incomplete"]).output(&["user", "list"]), "leaver\n");
    std::fs::remove_dir_all(last.ancestors().nth(3).unwrap().join("timelines")).unwrap();
    assert!(place.try_restore(&server, &[]).unwrap_err().contains("the head of timeline"));
    assert!(place.refused(&server, &["verify"]).contains("the head of timeline"));
    place.make(&server, &[]);
    place.done(&server, &["verify"]);
    assert_eq!(place.restore(&server, &[]).output(&["user", "list"]), "");
}

#[test]
fn one_verification_finds_all_corrupt_parts_for_the_next_backup_to_rewrite() {
    let (server, place) = (Side::quorate(), Place::folder());
    put(&server, "a");
    place.make(&server, &[]);
    place.parts().iter().for_each(|part| std::fs::write(part, "corrupt").unwrap());
    place.refused(&server, &["verify"]);
    place.make(&server, &[]);
    place.done(&server, &["verify"]);
}

#[test]
fn a_revision_before_a_forced_new_cluster_is_not_taken_from_an_abandoned_history() {
    let (mut server, place, scratch) = (Side::quorate(), Place::folder(), tempfile::tempdir().unwrap());
    let (old, abandoned) = (scratch.path().join("old"), scratch.path().join("abandoned"));
    put(&server, "base");
    server.restart_after(|data| copy(data, &old));
    ["lost1", "lost2"].iter().for_each(|key| put(&server, key));
    place.make(&server, &[]);
    server.restart_after(|data| {
        copy(data, &abandoned);
        copy(&old, data);
    });
    ["new1", "new2", "new3"].iter().for_each(|key| put(&server, key));
    server.restart_with(&["--force-new-cluster"], |_| {});
    put(&server, "forced");
    let forced_at = format!("--to-time={}", jiff::Timestamp::now());
    put(&server, "later");
    place.make(&server, &[]);
    assert!(place.try_restore(&server, &["--to-revision=3"]).unwrap_err().contains("the abandoned history"));

    // The first timeline becomes the current one again.
    server.restart_after(|data| copy(&abandoned, data));
    put(&server, "back");
    place.make(&server, &[]);
    assert!(place.try_restore(&server, &[&forced_at]).unwrap_err().contains("both cover that time"));
}

#[test]
fn verify_finds_any_missing_part_and_the_first_restore_avoids_it() {
    let (server, place, scratch) = (Side::quorate(), Place::folder(), tempfile::tempdir().unwrap());
    let (following, intact) = (follow(&server, &place, "a"), scratch.path().join("intact"));
    let shared = place.parts();
    put(&server, "b");
    assert_eq!(following.end(Signal::SIGTERM).0, Some(0));
    let newest = place.make(&server, &[]);
    copy(place.folder.path(), &intact);
    let own: Vec<PathBuf> = place.parts().into_iter().filter(|part| !shared.contains(part)).collect();
    assert!(own.len() >= 2, "keys and change records: {own:?}");
    for part in own {
        std::fs::remove_file(part).unwrap();
        assert_eq!(keys(&place.restore(&server, &[])), "a b");
        let verify = ["backup", "verify", &place.url, newest["name"].as_str().unwrap()];
        assert!(!server.command(&verify).output().unwrap().status.success());
        copy(&intact, place.folder.path());
    }
}

#[test]
fn a_backup_with_missing_or_empty_parts_does_not_displace_the_last_complete_one() {
    prune_keeps_both(|part| std::fs::remove_file(part).unwrap());
    prune_keeps_both(|part| std::fs::write(part, "").unwrap());
}

fn prune_keeps_both(lose: fn(&PathBuf)) {
    let (server, place) = (Side::quorate(), Place::folder());
    put(&server, "a");
    let first = place.make(&server, &[]);
    let parts = place.parts();
    put(&server, "b");
    place.make(&server, &[]);
    place.parts().iter().filter(|part| !parts.contains(part)).for_each(lose);
    place.done(&server, &["prune", "--keep=1"]);
    assert_eq!(keys(&place.restore(&server, &[first["name"].as_str().unwrap()])), "a");
    assert!(place.done(&server, &["list"]).contains("-r3"), "its parts may be put back");
    place.make(&server, &[]);
    assert_eq!(keys(&place.restore(&server, &[])), "a b");
}

#[test]
fn a_follower_without_a_user_gets_no_change_after_authentication_is_enabled() {
    let (server, place) = (Side::quorate(), Place::folder());
    place.make(&server, &[]);
    let follow = follow(&server, &place, "public");
    for arguments in [&["user", "add", "root:pw"][..], &["auth", "enable"], &["--user=root:pw", "put", "secret", "v"]] {
        server.output(arguments);
    }
    // The signal has no effect: the process exits with the error.
    assert_eq!(follow.end(Signal::SIGCONT).0, Some(1));
    assert_eq!(keys(&place.restore(&server, &[])), "public");
}

/// A destination with a backup and a log that an earlier commit has written.
fn fixture(name: &str) -> Place {
    let place = Place::folder();
    copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name), place.folder.path());
    place
}

#[test]
fn stored_backups_of_both_formats_restore_and_the_legacy_log_says_what_it_cannot_prove() {
    let server = Side::quorate();
    for (name, is_legacy) in [("legacy-log", true), ("change-log", false)] {
        let place = fixture(name);
        let restored = place.restore(&server, &[]);
        assert_eq!(
            (keys(&restored), restored.output(&["user", "list"])),
            ("leased logged saved".into(), "app\n".into())
        );
        assert!(restored.output(&["lease", "list"]).starts_with("found 1 leases"));
        assert_eq!(keys(&place.restore(&server, &["--to-revision=2"])), "saved");
        let data = format!("--data-dir={}", place.folder.path().join("restored").display());
        for arguments in [&["backup", "verify", &place.url][..], &["backup", "restore", &place.url, &data]] {
            let output = server.command(arguments).output().unwrap();
            let warns = String::from_utf8_lossy(&output.stderr).contains("cannot be proved");
            assert_eq!((output.status.success(), warns), (true, is_legacy), "{output:?}");
        }
    }
}

#[test]
fn following_continues_through_a_downgrade_and_back_with_the_log_that_each_level_has() {
    let (server, place) = (Side::quorate(), Place::folder());
    let follow = server.start_command(&quoratectl(), &["backup", "follow", &place.url, "--interval=100ms"]);
    let stored = |key: &str| {
        put(&server, key);
        let target = format!("--to-revision={}", revision(&server));
        std::fs::remove_dir_all(place.restored_soon(&server, &[&target])).unwrap();
        keys(&place.restore(&server, &[]))
    };
    assert_eq!(stored("a"), "a");
    server.output(&["downgrade", "enable", "3.6"]);
    assert_eq!([stored("b"), stored("c")], ["a b", "a b c"]);
    assert_eq!(timelines(&server, &place).len(), 1);
    server.output(&["downgrade", "cancel"]);
    let deadline = Instant::now() + PATIENCE;
    while timelines(&server, &place).len() < 2 {
        assert!(Instant::now() < deadline, "the feature level does not rise");
    }
    assert_eq!(stored("d"), "a b c d");
    assert_eq!(keys(&place.restore(&server, &["--to-revision=4"])), "a b c");
    // The destination has a legacy log already, which a newer timeline must not hide.
    server.output(&["downgrade", "enable", "3.6"]);
    assert_eq!([stored("e"), stored("f")], ["a b c d e", "a b c d e f"]);
    drop(follow);
}
