//! Tests of `backup follow` under a supervisor: it reports its lag, exits when the destination rejects the credentials,
//! and catches up on missed changes.

use std::path::Path;
use std::process::{Command, Output};
use std::time::Instant;

use nix::sys::signal::Signal;
use quorate_testkit::free_address;
use serde_json::Value;

use super::destination::{TIMEOUT, TestDestination, revision};
use super::s3::S3;
use super::side::{Running, Side, quoratectl};

/// The status and the JSON body of a response; `None` while the endpoint is not listening.
fn fetch(address: &str, path: &str) -> Option<(u16, Value)> {
    let (status, body) = quorate_testkit::http_get(address, path).ok()?;
    Some((status, serde_json::from_str(&body).ok()?))
}

fn await_response(address: &str, path: &str, holds: impl Fn(u16, &Value) -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let response = fetch(address, path);
        if response.as_ref().is_some_and(|(status, body)| holds(*status, body)) {
            return;
        }
        assert!(Instant::now() < deadline, "{path}: {response:?}");
        std::thread::yield_now();
    }
}

fn start(server: &Side, destination: &TestDestination, address: &str) -> Running {
    let status = format!("--status-address={address}");
    let arguments =
        ["backup", "follow", &destination.url, "--interval=100ms", "--patience=10s", "--supervised", &status];
    server.start_command_with(&quoratectl(), &arguments, &destination.variables)
}

#[test]
fn following_reports_its_lag_and_exits_when_its_credentials_are_rejected() {
    let (server, mut s3) = (Side::quorate(), S3::start());
    let mut destination = TestDestination::bucket(&s3);
    server.output(&["put", "a", "before"]);
    destination.make(&server, &[]);
    let address = free_address();
    let follow = start(&server, &destination, &address);
    await_response(&address, "/readyz", |status, _| status == 200);
    server.output(&["put", "a", "shipped"]);
    let newest: i64 = revision(&server).parse().unwrap();
    await_response(&address, "/status", |_, body| body["revision"] == newest && body["behindRevisions"] == 0);
    await_response(&address, "/status", |_, body| body["inventory"]["oldest"].is_string());

    s3.restart("another");
    server.output(&["put", "a", "refused"]);
    // The signal has no effect: the process exits on its own.
    assert_eq!(follow.end(Signal::SIGCONT).0, Some(1));
    destination.variables = s3.variables("another");
    let _follow = start(&server, &destination, &address);
    await_response(&address, "/status", |_, body| body["revision"] == newest + 1);
    assert_eq!(destination.restore(&server, &[]).output(&["get", "a"]), "a\nrefused\n");
}

#[test]
fn following_reports_that_a_clone_took_the_destination_over() {
    let (original, destination) = (Side::quorate(), TestDestination::dir());
    original.output(&["put", "k", "v"]);
    destination.make(&original, &[]);
    let clone = destination.restore(&original, &[]);
    let owner = destination.take_over(&clone, &[])["cluster"].take();
    let address = free_address();
    let _follow = start(&original, &destination, &address);
    await_response(&address, "/status", |_, status| owner.is_string() && status["inventory"]["takenBy"] == owner);
}

#[test]
fn a_time_when_follow_was_not_running_is_restored_unless_it_was_compacted() {
    for is_compacted in [false, true] {
        let (server, destination) = (Side::quorate(), TestDestination::dir());
        server.output(&["put", "a", "before"]);
        let follow =
            || server.start_command(&quoratectl(), &["backup", "follow", &destination.url, "--interval=100ms"]);
        let first = follow();
        std::fs::remove_dir_all(destination.restored_soon(&server, &[])).unwrap();
        assert_eq!(first.end(Signal::SIGTERM).0, Some(0));
        server.output(&["put", "a", "unheard"]);
        let time = format!("--to-time={}", jiff::Timestamp::now());
        server.output(&["put", "a", "after"]);
        let last = revision(&server);
        if is_compacted {
            server.output(&["compaction", "--physical", &last]);
        }
        let _second = follow();
        std::fs::remove_dir_all(destination.restored_soon(&server, &[&format!("--to-revision={last}")])).unwrap();
        if is_compacted {
            let error = destination.try_restore(&server, &[&time]).unwrap_err();
            assert!(error.contains("cannot be restored on timeline"), "{error}");
        } else {
            assert_eq!(destination.restore(&server, &[&time]).output(&["get", "a"]), "a\nunheard\n");
        }
    }
}

#[test]
fn following_exits_when_the_data_directory_was_rolled_back_to_a_copy() {
    let copy = |from: &Path, to: &Path| {
        let _ = std::fs::remove_dir_all(to);
        assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
    };
    let put = |server: &Side, value: &str| {
        let deadline = Instant::now() + TIMEOUT;
        while !server.command(&["put", "a", value]).output().unwrap().status.success() {
            assert!(Instant::now() < deadline, "the server is not ready");
        }
    };
    let (mut server, destination, before) = (Side::quorate(), TestDestination::dir(), tempfile::tempdir().unwrap());
    let before = before.path().join("copy");
    put(&server, "before");
    server.restart_after(|data| copy(data, &before));
    put(&server, "after the copy");
    let follow = server.start_command(&quoratectl(), &["backup", "follow", &destination.url, "--interval=100ms"]);
    std::fs::remove_dir_all(destination.restored_soon(&server, &[])).unwrap();
    put(&server, "shipped");
    let shipped = revision(&server);
    std::fs::remove_dir_all(destination.restored_soon(&server, &[&format!("--to-revision={shipped}")])).unwrap();
    server.restart_after(|data| copy(&before, data));
    for value in ["other", "changes", "with", "these", "revisions"] {
        put(&server, value);
    }
    // The signal has no effect: the process exits on its own.
    assert_eq!(follow.end(Signal::SIGCONT).0, Some(65));
}

#[test]
fn changes_wait_while_the_destination_volume_is_not_mounted() {
    let (server, mut destination) = (Side::quorate(), TestDestination::dir());
    let (volume, unmounted) = (destination.dir.path().join("volume"), destination.dir.path().join("unmounted"));
    std::fs::create_dir(&volume).unwrap();
    destination.url = format!("file://{}", volume.display());
    server.output(&["put", "a", "before"]);
    destination.make(&server, &[]);
    let only = |directory: &Path| std::fs::read_dir(directory).unwrap().next().unwrap().unwrap().path();
    let head = only(&only(&volume).join("timelines"));
    let (address, before) = (free_address(), std::fs::read(&head).unwrap());
    let _follow = start(&server, &destination, &address);
    server.output(&["put", "a", "stored"]);
    let newest: i64 = revision(&server).parse().unwrap();
    // The head is written after the segment. After that, no write to the directory is in flight.
    await_response(&address, "/status", |_, body| {
        body["revision"] == newest && std::fs::read(&head).unwrap() != before
    });
    std::fs::rename(&volume, &unmounted).unwrap();
    std::fs::create_dir(&volume).unwrap();
    server.output(&["put", "a", "unmounted"]);
    await_response(&address, "/status", |_, body| body["reason"] == "PlaceMissing" && body["behindRevisions"] == 1);
    std::fs::remove_dir(&volume).expect("nothing was written there");
    std::fs::rename(&unmounted, &volume).unwrap();
    await_response(&address, "/status", |_, body| body["behindRevisions"] == 0 && body["reason"].is_null());
    assert_eq!(destination.restore(&server, &[]).output(&["get", "a"]), "a\nunmounted\n");
}

#[test]
fn a_backup_without_a_user_fails_with_advice_once_authentication_is_enabled() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    let follow = server.command(&["backup", "follow", &destination.url, "--interval=100ms"]).spawn().unwrap();
    std::fs::remove_dir_all(destination.restored_soon(&server, &[])).unwrap();
    let (root, user) = ("root:pw", "--user=root:pw");
    for arguments in [&["user", "add", root][..], &["user", "grant-role", "root", "root"], &["auth", "enable"]] {
        server.output(arguments);
    }
    // `follow` receives this change, and then requests the users.
    server.output(&["put", "k", "v", user]);
    let Output { status, stderr, .. } = follow.wait_with_output().unwrap();
    let ended = String::from_utf8(stderr).unwrap();
    assert_eq!(status.code(), Some(1), "{ended}");
    for output in [ended, destination.error_of(&server, &["create"])] {
        let remedy =
            "user name is empty. The cluster has authentication enabled, and backups need a user with the role";
        assert!(output.contains(remedy) && output.contains("--user=NAME:PASSWORD"), "{output}");
    }
    server.output(&["user", "add", "guest:pw", user]);
    let error = destination.error_of(&server, &["create", "--user=guest:pw"]);
    assert!(error.contains("permission denied. The cluster has authentication enabled"), "{error}");
    destination.make(&server, &[user]);
}
