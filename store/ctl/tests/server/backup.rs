//! Tests of `backup`: from members into directories and buckets, and back into members with the same content.

use std::io::{Read, copy};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Command, Output};
use std::time::Instant;

use nix::sys::signal::Signal;
use quorate_testkit::SmallDisk;
use serde_json::Value;

use super::destination::{TIMEOUT, TestDestination, assert_same, revision};
use super::s3::S3;
use super::side::{Side, new_dir, quoratectl};

/// Text that cannot be compressed much.
fn noise(seed: u64, bytes: usize) -> String {
    let mut state = seed + 1;
    let next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        char::from(b'!' + u8::try_from((state >> 33) % 90).unwrap())
    };
    std::iter::repeat_with(next).take(bytes).collect()
}

/// The address of a single-connection proxy to a server, which breaks after this many response bytes.
fn cut_off_after(bytes: u64, server: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, server) = (listener.local_addr().unwrap().to_string(), server.to_owned());
    std::thread::spawn(move || {
        let (client, _) = listener.accept().unwrap();
        drop(listener);
        let server = TcpStream::connect(server).unwrap();
        let (mut requests, mut onward) = (client.try_clone().unwrap(), server.try_clone().unwrap());
        std::thread::spawn(move || copy(&mut requests, &mut onward));
        copy(&mut server.take(bytes), &mut &client).unwrap();
        client.shutdown(Shutdown::Both).unwrap();
    });
    address
}

#[test]
fn a_backup_fails_over_when_a_member_stops_while_sending_its_state() {
    let (mut server, destination) = (Side::quorate(), TestDestination::dir());
    for number in 0..5 {
        server.run(&["put", &format!("k{number}")], &noise(number, 1_200_000));
    }
    let broken = cut_off_after(2 << 20, &server.address);
    let endpoints = format!("--endpoints={broken},{}", server.address);
    let mut create = Command::new(quoratectl());
    let create = create.env_clear().args(["backup", "create", &destination.url, &endpoints]);
    let Output { status, stderr, .. } = create.output().unwrap();
    let output = String::from_utf8(stderr).unwrap();
    let expected = format!("Retrying with the next endpoint: {broken} did not send its whole state: ");
    assert!(status.success() && output.contains(&expected), "{status}: {output}");
    assert_eq!(destination.list(&server).len(), 1);
    destination.done(&server, &["verify"]);
}

#[test]
fn a_backup_is_verified_and_restored_with_its_history_leases_and_users() {
    let (mut server, destination) = (Side::quorate(), TestDestination::dir());
    server.run(&["lease", "grant", "1000"], "");
    server.output(&["put", "leased", "v", "--lease=LEASE"]);
    server.output(&["user", "add", "u:p"]);
    for number in 0..40 {
        server.output(&["put", &format!("k{}", number % 7), &number.to_string()]);
    }
    server.output(&["del", "k3"]);
    server.output(&["compaction", "20"]);
    let made = destination.make(&server, &[]);
    assert_eq!((made["keys"].as_u64(), made["revision"].to_string()), (Some(7), revision(&server)));
    let name = made["name"].as_str().unwrap();
    assert!(destination.list(&server)[0].ends_with(", not verified"));
    let verified = destination.done(&server, &["verify"]);
    assert!(verified.starts_with(&format!("{name} is good")), "{verified}");
    assert!(destination.list(&server)[0].contains(", verified 20"));

    let mut same = destination.restore(&server, &["--bump-revision=0"]);
    assert_same(&mut server, &mut same);
    let leases = same.output(&["lease", "list"]);
    same.output(&["lease", "revoke", leases.lines().last().unwrap()]);
    assert_eq!(same.output(&["get", "leased"]), "");

    // By default, the revision is bumped, so that no client mistakes new data for data that it has seen before.
    let later = destination.restore(&server, &[name]);
    let old: i64 = revision(&server).parse().unwrap();
    assert_eq!(revision(&later), (old + 1_000_000_000).to_string());
    let past = later.command(&["get", "k1", &format!("--rev={old}")]).output().unwrap();
    assert!(String::from_utf8(past.stderr).unwrap().contains("required revision has been compacted"));
    assert_eq!(later.output(&["get", "k1"]), server.output(&["get", "k1"]));
}

#[test]
fn a_cluster_that_is_restored_with_users_has_a_change_log_without_an_upgrade() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    server.output(&["user", "add", "u:p"]);
    destination.make(&server, &[]);
    let dir = destination.try_restore(&server, &[]).unwrap();
    let (restored, next) = (Side::quorate_with(dir, &["--raise-feature-level=false"]), TestDestination::dir());
    next.make(&restored, &[]);
    assert_eq!(next.done(&restored, &["list", "--timelines", "-w=json"]).matches(r#""timeline""#).count(), 1);
}

#[test]
fn stored_parts_are_not_rewritten_and_corrupt_ones_are_repaired() {
    let (mut server, destination) = (Side::quorate(), TestDestination::dir());
    for number in 0..20 {
        server.run(&["put", &format!("k{number}")], &noise(number, 1_200_000));
    }
    let first = destination.make(&server, &[]);
    assert!(first["partsWritten"].as_u64() > Some(5), "{first}");
    server.output(&["put", "one", "more"]);
    let second = destination.make(&server, &[]);
    assert!(second["partsWritten"].as_u64() < Some(4) && second["parts"].as_u64() > Some(5), "{second}");

    // Both backups use this part.
    let part = &destination.first_keys(first["name"].as_str().unwrap());
    let whole = std::fs::read(part).unwrap();
    let mut changed = whole.clone();
    changed[whole.len() / 2] ^= 1;
    std::fs::write(part, changed).unwrap();
    let corruption = destination.error_of(&server, &["verify"]);
    assert!(corruption.contains("is corrupt: its checksum does not match"), "{corruption}");
    assert!(destination.list(&server)[1].contains(", damaged: "));
    std::fs::remove_file(part).unwrap();
    let missing = destination.error_of(&server, &["verify", first["name"].as_str().unwrap()]);
    assert!(missing.contains("is missing in file://"), "{missing}");
    let none = destination.try_restore(&server, &[]).unwrap_err();
    assert!(none.contains("there is no good backup"), "{none}");

    server.output(&["put", "one", "again"]);
    destination.make(&server, &[]);
    assert_eq!(std::fs::read(part).unwrap(), whole);
    assert!(
        destination.list(&server).iter().all(|line| !line.contains("damaged") && !line.contains("corrupt")),
        "all are repaired"
    );
    for name in [&first, &second].map(|made| made["name"].as_str().unwrap()) {
        destination.done(&server, &["verify", name]);
    }
    destination.done(&server, &["verify"]);
}

#[test]
fn an_older_revision_is_restored_with_keys_whose_leases_were_revoked_since() {
    let (mut server, destination) = (Side::quorate(), TestDestination::dir());
    server.run(&["lease", "grant", "1000"], "");
    server.output(&["put", "leased", "v", "--lease=LEASE"]);
    server.output(&["put", "a", "then"]);
    let then = revision(&server);
    server.output(&["lease", "revoke", "LEASE"]);
    server.output(&["put", "a", "now"]);
    destination.make(&server, &[]);
    let restored = destination.restore(&server, &[&format!("--to-revision={then}"), "--bump-revision=0"]);
    assert_eq!((restored.output(&["get", "", "--prefix"]), revision(&restored)), ("a\nthen\nleased\nv\n".into(), then));
    assert!(
        restored.output(&["lease", "list"]).starts_with("found 1 leases"),
        "without a lease the key would never expire"
    );
    for (target, expected) in [
        ("--to-revision=99", "revision 99 cannot be restored on timeline "),
        ("--to-time=2020-01-01T00:00:00Z", "2020-01-01T00:00:00Z cannot be restored. These can be restored:"),
        ("--to-time=yesterday", "--to-time takes a time such as "),
        ("nonexistent", "there is no backup \"nonexistent\""),
    ] {
        let error = destination.try_restore(&server, &[target]).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_time_after_the_last_backup_is_rejected_with_the_latest_restorable_time() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    server.output(&["put", "a", "stored"]);
    destination.make(&server, &[]);
    server.output(&["put", "a", "lost"]);
    let error = |time: &str| destination.try_restore(&server, &[&format!("--to-time={time}")]).unwrap_err();
    let future = error("2999-01-01T00:00:00Z");
    assert!(future.contains("is in the future") && future.contains("another time zone"), "{future}");
    let unknown = error(&jiff::Timestamp::now().to_string());
    let window = unknown.lines().find(|line| line.contains("--timeline=")).unwrap();
    let (_, newest) = window.rsplit_once(" to ").unwrap();
    let restored = destination.restore(&server, &[&format!("--to-time={newest}")]);
    assert_eq!(restored.output(&["get", "a"]), "a\nstored\n");
}

#[test]
fn old_backups_are_pruned_and_the_last_verified_one_is_kept() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    let mut names = Vec::new();
    for number in 0..4 {
        server.output(&["put", "k", &number.to_string()]);
        names.push(destination.make(&server, &[])["name"].as_str().unwrap().to_owned());
        if number == 1 {
            destination.done(&server, &["verify"]);
        }
    }
    assert!(destination.error_of(&server, &["prune"]).contains("missing a retention policy"));
    assert_eq!(destination.done(&server, &["prune", "--keep-for=1h"]), "");
    let report = tempfile::NamedTempFile::new().unwrap();
    let gone = destination.done(&server, &["prune", "--keep=1", &format!("--report={}", report.path().display())]);
    assert_eq!(gone, format!("Deleted {}\nDeleted {}\n", names[2], names[0]));
    let reported: Value = serde_json::from_reader(report).unwrap();
    assert_eq!(reported["deleted"], serde_json::json!([names[2], names[0]]));
    let left: Vec<String> =
        destination.list(&server).iter().map(|line| line.split(',').next().unwrap().to_owned()).collect();
    assert_eq!(left, [names[1].clone(), names[3].clone()]);
    assert_eq!(destination.restore(&server, &[]).output(&["get", "k"]), "k\n3\n");
}

#[test]
fn a_new_cluster_takes_over_a_destination_only_on_request() {
    let (lost, destination) = (Side::quorate(), TestDestination::dir());
    for number in 0..5 {
        lost.output(&["put", "k", &number.to_string()]);
    }
    let before = destination.make(&lost, &[]);
    drop(lost);
    // It has the same flags, and so the same id.
    let empty = Side::quorate();
    empty.output(&["put", "k", "new"]);
    for arguments in [&["create"][..], &["create", "--unless-taken"], &["follow"]] {
        let taken = destination.error_of(&empty, arguments);
        assert!(taken.contains("belongs to another cluster") && taken.contains("use a separate prefix"), "{taken}");
    }
    let replaced = format!("--take-over={}", before["cluster"].as_str().unwrap());
    let after = destination.make(&empty, &["--keep=1", &replaced]);
    destination.make(&empty, &["--fail-if-in-use"]);
    let clusters = [&before, &after].map(|made| made["cluster"].as_str().unwrap());
    assert!(clusters[0] != clusters[1] && clusters[0][..16] == clusters[1][..16], "{clusters:?}");
    assert_eq!(destination.restore(&empty, &[]).output(&["get", "k"]), "k\nnew\n");
    assert_eq!(destination.restore(&empty, &[before["name"].as_str().unwrap()]).output(&["get", "k"]), "k\n4\n");
}

#[test]
fn only_one_live_cluster_backs_up_to_a_destination() {
    let (before, destination) = (Side::quorate(), TestDestination::dir());
    before.output(&["put", "k", "v"]);
    destination.make(&before, &[]);
    // Only their disks distinguish them.
    let (first, second) = (destination.restore(&before, &[]), destination.restore(&before, &[]));
    let owner = destination.take_over(&first, &[])["cluster"].as_str().unwrap().to_owned();
    let expected = format!("belongs to another cluster ({owner}): use a separate prefix for this cluster");
    for other in [&second, &before] {
        let error = destination.error_of(other, &["create"]);
        assert!(error.contains(&expected), "{error}");
    }
    destination.make(&second, &[&format!("--take-over={owner}")]);
    destination.error_of(&first, &["create"]);
    destination.make(&second, &[]);
}

#[test]
fn a_cluster_that_ships_its_changes_keeps_its_destination_against_a_restored_one() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    server.output(&["put", "k", "v"]);
    let _follow = server.start_command(&quoratectl(), &["backup", "follow", &destination.url, "--interval=100ms"]);
    std::fs::remove_dir_all(destination.restored_soon(&server, &[])).unwrap();
    // This change comes after the backup, so it is in the log.
    server.output(&["put", "k", "w"]);
    let restored = destination.restore_soon(&server, &[&format!("--to-revision={}", revision(&server))]);
    let url = destination.url.as_str();
    let commands = [&["backup", "create", url][..], &["backup", "follow", url, "--interval=100ms"]];
    for mut rejected in commands.map(|words| restored.command(words).spawn().unwrap()) {
        while rejected.try_wait().unwrap().is_none() {
            server.output(&["put", "k", "x"]);
            restored.output(&["put", "k", "y"]);
        }
        let Output { status, stderr, .. } = rejected.wait_with_output().unwrap();
        let output = String::from_utf8(stderr).unwrap();
        assert!(status.code() == Some(65) && output.contains("belongs to another cluster"), "{status}: {output}");
    }
    let clusters = std::fs::read_dir(destination.dir.path()).unwrap().map(|cluster| cluster.unwrap().path());
    assert_eq!(clusters.filter(|cluster| cluster.join("changes").exists()).count(), 1, "nothing else is shipped there");
    destination.make(&server, &[]);
}

#[test]
fn the_log_continues_when_authentication_is_enabled_and_when_a_member_forgets_its_tokens() {
    let (mut server, destination) = (Side::quorate(), TestDestination::dir());
    let user = "--user=root:pw";
    let arguments = ["backup", "follow", &destination.url, "--interval=100ms", user];
    let _follow = server.start_command_with(&quoratectl(), &arguments, &destination.variables);
    std::fs::remove_dir_all(destination.restored_soon(&server, &[])).unwrap();
    for arguments in [&["user", "add", "root:pw"][..], &["user", "grant-role", "root", "root"], &["auth", "enable"]] {
        server.output(arguments);
    }
    let put = |server: &Side, value: &str| {
        let deadline = Instant::now() + TIMEOUT;
        while !server.command(&["endpoint", "health", user]).output().unwrap().status.success() {
            assert!(Instant::now() < deadline, "the server is not ready");
        }
        let put: Value = serde_json::from_str(&server.output(&["put", "k", value, user, "-w=json"])).unwrap();
        format!("--to-revision={}", put["header"]["revision"])
    };
    for value in ["before", "after"] {
        let revision = put(&server, value);
        std::fs::remove_dir_all(destination.restored_soon(&server, &[&revision])).unwrap();
        server.restart();
    }
}

#[test]
fn an_encrypted_backup_reveals_nothing_and_opens_only_with_its_key() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    server.output(&["put", "password", "correct horse"]);
    let key = destination.dir.path().join("key");
    std::fs::write(&key, "0123456789abcdef".repeat(4)).unwrap();
    let key = format!("--encryption-key-file={}", key.display());
    destination.make(&server, &[&key]);
    for part in destination.parts() {
        let bytes = std::fs::read(&part).unwrap();
        assert!(!bytes.windows(7).any(|window| window == b"correct"), "{}", part.display());
    }
    let forgotten = destination.error_of(&server, &["create"]);
    assert!(forgotten.contains("holds encrypted backups: pass their key"), "{forgotten}");
    let locked = destination.error_of(&server, &["list"]);
    assert!(locked.contains("holds no backups with this encryption, only with these keys"), "{locked}");
    let plain = TestDestination::dir();
    plain.make(&server, &[]);
    let mixed = plain.error_of(&server, &["create", &key]);
    assert!(mixed.contains("use another prefix for encrypted backups"), "{mixed}");
    destination.done(&server, &["verify", &key]);
    assert_eq!(destination.restore(&server, &[&key]).output(&["get", "password"]), "password\ncorrect horse\n");
}

#[test]
fn results_are_reported_as_json_and_an_etcd_snapshot_is_restored_idempotently() {
    let (server, destination, dir) = (Side::quorate(), TestDestination::dir(), tempfile::tempdir().unwrap());
    server.output(&["put", "a", "1"]);
    let (file, data) = (dir.path().join("report"), dir.path().join("data"));
    let (report, data) = (format!("--report={}", file.display()), format!("--data-dir={}", data.display()));
    let reported = || -> Value { serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap() };
    let made = destination.make(&server, &["--etcd-snapshot", &report]);
    let mut result = reported();
    assert_eq!(result.as_object_mut().unwrap().remove("inventory").unwrap()["oldest"], made["name"]);
    assert_eq!(result, made);
    destination.done(&server, &["verify", &report]);
    assert_eq!((&reported()["name"], &reported()["revision"]), (&made["name"], &made["revision"]));
    destination.error_of(&server, &["verify", "nonexistent", &report]);
    assert_eq!(reported()["reason"], "NoSuchBackup");

    let text = |name: &str| made[name].as_str().unwrap().to_owned();
    assert_eq!(text("etcdSnapshot"), format!("{}/etcd/{}.db", text("cluster"), text("name")));
    let url = format!("{}/{}", destination.url, text("etcdSnapshot"));
    let snapshot = TestDestination { url, ..TestDestination::dir() };
    let restored = Side::quorate_on(snapshot.try_restore(&server, &["--etcd-snapshot"]).unwrap());
    assert_eq!(restored.output(&["get", "a"]), "a\n1\n");
    let restore = ["restore", "--etcd-snapshot", &data, &report];
    for flag in ["--once", "--idempotent"] {
        snapshot.done(&server, &[&restore[..], &[flag]].concat());
    }
    let again = snapshot.error_of(&server, &restore);
    assert!(again.contains("not empty or could not be read"), "{again}");
    assert_eq!(reported()["reason"], "NotRestored");
    server.output(&["put", "a", "2"]);
    destination.make(&server, &[]);
    destination.done(&server, &["verify"]);
    server.output(&["put", "a", "3"]);
    destination.done(&server, &["create", "--keep=1", &report]);
    assert_eq!(reported()["deleted"], serde_json::json!([made["name"]]), "the last verified one stays");
    let inventory = &reported()["inventory"];
    assert_eq!(inventory["newest"], serde_json::json!([inventory["oldest"], reported()["name"]]));
    assert!(snapshot.error_of(&server, &restore).contains("is missing in file://"), "it went with its backup");
}

#[test]
fn a_restore_rejects_an_empty_target_time() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    let data = format!("--data-dir={}", destination.dir.path().join("data").display());
    let error = destination.error_of(&server, &["restore", &data, "--to-time="]);
    assert!(error.contains("--to-time takes a time"), "{error}");
}

#[test]
fn a_backup_fails_on_a_full_disk_and_the_next_one_reuses_its_parts() {
    let (mut server, destination) = (Side::quorate(), TestDestination::dir());
    for number in 0..15 {
        server.run(&["put", &format!("k{number}")], &noise(number, 1_200_000));
    }
    let disk = SmallDisk::mount(destination.dir.path(), 64);
    disk.fill(8 << 20);
    let full = destination.error_of(&server, &["create"]);
    assert!(full.contains("No space left on device"), "{full}");
    disk.free();
    let made = destination.make(&server, &[]);
    assert!(made["partsWritten"].as_u64() < made["parts"].as_u64(), "{made}");
    assert_eq!(destination.list(&server).len(), 1);
}

#[test]
fn pruning_a_full_destination_frees_space_for_the_next_backup() {
    let (mut server, destination) = (Side::quorate(), TestDestination::dir());
    let disk = SmallDisk::mount(destination.dir.path(), 64);
    let write = |server: &mut Side, times: u64| {
        for number in 0..15 {
            server.run(&["put", &format!("k{number}")], &noise(100 * times + number, 1_200_000));
        }
        server.output(&["compaction", &revision(server)]);
    };
    write(&mut server, 0);
    destination.make(&server, &[]);
    write(&mut server, 1);
    let second = destination.make(&server, &[]);
    write(&mut server, 2);
    disk.fill(8 << 20);
    let full = destination.error_of(&server, &["create", "--keep=1"]);
    assert!(full.contains("No space left on device"), "{full}");
    let left = destination.list(&server);
    assert!(left.len() == 1 && left[0].starts_with(second["name"].as_str().unwrap()), "{left:?}");
    destination.done(&server, &["create", "--keep=1"]);
}

#[test]
fn a_restore_without_enough_space_fails_with_the_needed_size_and_leaves_nothing() {
    let (mut server, destination) = (Side::quorate(), TestDestination::dir());
    for number in 0..30 {
        server.run(&["put", &format!("k{number}")], &noise(number, 1_200_000));
    }
    destination.make(&server, &[]);
    let dir = new_dir("small");
    let disk = SmallDisk::mount(&dir, 64);
    disk.fill(24 << 20);
    let free = disk.free_bytes();
    let data = dir.join("data");
    for arguments in [
        ["restore", &format!("--data-dir={}", data.display())],
        ["verify", &format!("--scratch-dir={}", dir.display())],
    ] {
        let full = destination.error_of(&server, &arguments);
        assert!(full.contains("no space for the restored state in ") && full.contains(" are free"), "{full}");
        assert!(free - disk.free_bytes() < 64 << 10, "{} of {free} bytes are free", disk.free_bytes());
    }
    assert_eq!(std::fs::read_dir(&data).unwrap().count(), 0);
    assert!(destination.list(&server)[0].ends_with(", not verified"), "it is not the backup that is wrong");
    disk.free();
    destination.done(&server, &["verify", &format!("--scratch-dir={}", dir.display())]);
}

#[test]
fn an_interrupted_restore_stops_its_child_process_and_removes_its_files() {
    let (mut server, destination) = (Side::quorate(), TestDestination::dir());
    for number in 0..4 {
        server.run(&["put", &format!("k{number}")], &noise(number, 1_200_000));
    }
    // The lease row precedes the key rows, so the restore starts.
    server.run(&["lease", "grant", "1000"], "");
    let made = destination.make(&server, &[]);
    // As with a hanging disk, reading this part blocks.
    let part = destination.first_keys(made["name"].as_str().unwrap());
    std::fs::remove_file(&part).unwrap();
    nix::unistd::mkfifo(&part, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let data = new_dir("interrupted");
    let arguments = ["backup", "restore", &destination.url, &format!("--data-dir={}", data.display())];
    let restore = server.start_command(&quoratectl(), &arguments);
    let deadline = Instant::now() + TIMEOUT;
    while !data.join("member/restore_unfinished").exists() {
        assert!(Instant::now() < deadline, "nothing is restored");
        std::thread::yield_now();
    }
    // Both processes write to the same output, which closes when both have exited.
    assert_eq!(restore.end(Signal::SIGTERM), (Some(130), String::new()));
    assert_eq!(std::fs::read_dir(&data).unwrap().count(), 0);
    std::fs::remove_dir(&data).unwrap();
}

#[test]
fn pending_changes_are_shipped_before_follow_exits() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    server.output(&["put", "a", "before"]);
    // With this interval, changes would wait for an hour.
    let follow = server.start_command(&quoratectl(), &["backup", "follow", &destination.url, "--interval=1h"]);
    std::fs::remove_dir_all(destination.restored_soon(&server, &[])).unwrap();
    server.output(&["put", "a", "last"]);
    server.output(&["user", "add", "u:p"]);
    assert_eq!(follow.end(Signal::SIGTERM).0, Some(0));
    let restored = destination.restore(&server, &[]);
    assert_eq!(
        (restored.output(&["get", "a"]), restored.output(&["user", "list"])),
        ("a\nlast\n".into(), "u\n".into())
    );
    let verified = destination.done(&server, &["verify"]);
    let expected = format!("A restore with the log after it goes up to revision {}, at ", revision(&server));
    assert!(verified.contains(&expected), "{verified}");
}

#[test]
fn each_restore_continues_above_the_previous_ones() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    server.output(&["put", "a", "1"]);
    let made = destination.make(&server, &[]);
    let (name, old) = (made["name"].as_str().unwrap(), made["revision"].as_i64().unwrap());
    for times in 1..=2 {
        let restored = destination.restore(&server, &[name]);
        assert_eq!(revision(&restored), (old + times * 1_000_000_000).to_string());
        destination.take_over(&restored, &[]);
    }
}

#[test]
fn invalid_arguments_are_rejected() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    for (arguments, expected) in [
        (&["create", "more"][..], "this command takes exactly one argument: a destination URL"),
        (&["list", "more"], "this command takes exactly one argument: a destination URL"),
        (&["verify", "one", "more"], "at most one backup name"),
        (&["create", "--keep=0"], "--keep takes the number of backups to keep: 1 or more"),
        (&["prune", "--keep=-1"], "--keep takes the number of backups to keep: 1 or more"),
        (&["prune", "--keep-for=0"], "--keep-for takes a duration, such as 7d, 12h or 1h30m"),
        (&["create", "--keep-for=7"], "--keep-for takes a duration, such as 7d, 12h or 1h30m"),
    ] {
        let error = destination.error_of(&server, arguments);
        assert!(error.contains(expected), "{arguments:?}: {error}");
    }
    assert_eq!(std::fs::read_dir(destination.dir.path()).unwrap().count(), 0);
    destination.make(&server, &["--keep-for=7d"]);
}

#[test]
fn an_unresponsive_bucket_is_retried_and_reported() {
    let (server, s3) = (Side::quorate(), S3::start());
    let destination = TestDestination::bucket(&s3);
    server.output(&["put", "a", "1"]);
    s3.signal(Signal::SIGSTOP);
    let silent = destination.error_of(&server, &["create", "--retry-timeout=1s"]);
    assert!(
        silent.contains("each request is tried for up to 1 s")
            && silent.contains(&format!("a request to {} failed", destination.url)),
        "{silent}"
    );
    s3.signal(Signal::SIGCONT);
    destination.make(&server, &[]);
    assert_eq!(destination.list(&server).len(), 1);
}

#[test]
fn any_time_is_restored_from_a_shipped_log_and_a_slow_bucket_blocks_no_write() {
    let (mut server, s3) = (Side::quorate(), S3::start());
    let destination = TestDestination::bucket(&s3);
    server.output(&["put", "a", "before"]);
    let arguments = ["backup", "follow", &destination.url, "--interval=100ms", "--patience=60s"];
    let _follow = server.start_command_with(&quoratectl(), &arguments, &destination.variables);
    destination.restore_soon(&server, &[]);
    server.run(&["lease", "grant", "1000"], "");
    server.output(&["put", "leased", "v", "--lease=LEASE"]);
    server.output(&["put", "a", "first"]);
    let first = revision(&server);
    let at_first = format!("--to-revision={first}");
    assert_eq!(destination.restore_soon(&server, &[&at_first]).output(&["get", "a"]), "a\nfirst\n");
    let time = format!("--to-time={}", jiff::Timestamp::now());

    server.output(&["user", "add", "u:p"]);
    s3.signal(Signal::SIGSTOP);
    for number in 0..20 {
        server.output(&["put", "a", &number.to_string()]);
    }
    server.output(&["del", "a"]);
    let last = revision(&server);
    s3.signal(Signal::SIGCONT);
    let mut newest = destination.restore_soon(&server, &[&format!("--to-revision={last}"), "--bump-revision=0"]);
    assert_same(&mut server, &mut newest);
    assert_eq!(destination.restore(&server, &[&time]).output(&["get", "a"]), "a\nfirst\n");
    assert_eq!(destination.restore(&server, &[&at_first]).output(&["get", "a"]), "a\nfirst\n");
}
