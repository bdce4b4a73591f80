//! A backup command that succeeds has done what it says, also next to a copy of the cluster, and after objects were lost.

use std::io::{BufRead, BufReader};

use nix::sys::signal::Signal;

use super::destination::{TestDestination, revision};
use super::history::{fails, run, until};
use super::s3::S3;
use super::side::{Side, new_dir};
use super::timelines::{copy, follow, keys, put, segments, timelines};

/// A server with the key `a`, and a function that starts a forced copy of it.
pub fn with_copy() -> (Side, impl FnOnce() -> Side) {
    let (mut server, dir) = (Side::quorate(), new_dir("copy"));
    put(&server, "a");
    server.restart_after(|data| copy(data, &dir));
    put(&server, "live");
    (server, move || {
        let copy = Side::quorate_with(dir, &["--force-new-cluster"]);
        put(&copy, "junk");
        copy
    })
}

#[test]
fn a_copy_takes_the_destination_only_on_request_and_keeps_the_originals_last_backup() {
    let ((server, start_copy), destination) = (with_copy(), TestDestination::dir());
    destination.make(&server, &[]);
    let original = timelines(&server, &destination)[0]["timeline"].as_str().unwrap().to_owned();
    let (copy, restored) = (start_copy(), destination.restore(&server, &[]));
    for other in [&copy, &restored] {
        for command in ["create", "follow"] {
            assert!(destination.error_of(other, &[command]).contains("may still be running"));
        }
    }
    run(&restored, &["downgrade enable 3.6"]);
    assert!(destination.error_of(&restored, &["create"]).contains("may still be running"));
    destination.take_over(&copy, &["--keep=1"]);
    assert!(destination.error_of(&server, &["create"]).contains("has taken it over"));
    assert_eq!(keys(&destination.restore(&server, &[&format!("--timeline={original}")])), "a live");
    destination.done(&server, &["prune", "--keep=1", &format!("--release-timeline={original}")]);
    assert_eq!(timelines(&server, &destination).len(), 1);
}

#[test]
fn a_copy_is_rejected_while_the_original_is_followed_and_after_that_has_stopped() {
    let ((server, start_copy), destination) = (with_copy(), TestDestination::dir());
    destination.make(&server, &[]);
    let (following, copy) = (follow(&server, &destination, "b"), start_copy());
    let mut create = copy
        .command(&["backup", "create", &destination.url])
        .env(quorate_api::backup::MANAGED_VARIABLE, "true")
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(create.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().contains("waiting"));
    put(&server, "c");
    assert!(lines.next().unwrap().contains("is still running") && !create.wait().unwrap().success());
    assert_eq!(following.end(Signal::SIGTERM).0, Some(0));
    assert!(destination.error_of(&copy, &["create"]).contains("after this cluster had started"));
}

fn await_downgrade(server: &Side, destination: &TestDestination) {
    run(server, &["downgrade enable 3.6"]);
    until("a backup has no timeline", || {
        let output = server.command(&["backup", "create", &destination.url]).output().unwrap();
        String::from_utf8_lossy(&output.stderr).contains("below feature level 6")
    });
}

#[test]
fn the_log_of_a_downgraded_cluster_has_its_v2_writes() {
    let (server, destination) = (Side::quorate_with(new_dir("v2"), &["--enable-v2"]), TestDestination::dir());
    await_downgrade(&server, &destination);
    let _following = follow(&server, &destination, "a");
    let port = server.address.rsplit(':').next().unwrap().parse().unwrap();
    assert_eq!(quorate_testkit::http(port, "PUT /v2/keys/written?value=v", &[], "").status, 201);
    put(&server, "b");
    let restored = destination.restored_soon(&server, &[&format!("--to-revision={}", revision(&server))]);
    let restored = Side::quorate_with(restored, &["--enable-v2"]);
    assert_eq!(quorate_testkit::http_get(&restored.address, "/v2/keys/written").unwrap().0, 200);
}

#[test]
fn a_forced_copy_of_a_downgraded_cluster_is_rejected() {
    let (mut server, dir) = (Side::quorate(), new_dir("copy"));
    let (with_timeline, without) = (TestDestination::dir(), TestDestination::dir());
    put(&server, "a");
    with_timeline.make(&server, &[]);
    await_downgrade(&server, &with_timeline);
    without.make(&server, &[]);
    server.restart_after(|data| copy(data, &dir));
    let copy = Side::quorate_with(dir, &["--force-new-cluster"]);
    put(&copy, "junk");
    put(&server, "live");
    for destination in [with_timeline, without] {
        for command in ["create", "follow"] {
            assert!(destination.error_of(&copy, &[command]).contains("belongs to another cluster"));
        }
        destination.make(&server, &[]);
        assert_eq!(keys(&destination.restore(&server, &[])), "a live");
    }
}

/// Cancels a downgrade, and waits until the cluster has a timeline again.
fn cancel_downgrade(server: &Side) {
    run(server, &["downgrade cancel"]);
    until("the cluster has a timeline again", || {
        let output = server.command(&["backup", "create", &TestDestination::dir().url]).output().unwrap();
        output.status.success() && !String::from_utf8_lossy(&output.stderr).contains("below feature level 6")
    });
}

#[test]
fn a_stale_copy_does_not_take_the_destination_by_rehearsing_a_downgrade() {
    let (mut server, dir, destination) = (Side::quorate(), new_dir("copy"), TestDestination::dir());
    destination.make(&server, &[]);
    server.restart_after(|data| copy(data, &dir));
    put(&server, "live");
    destination.make(&server, &[]);
    let copy = Side::quorate_on(dir);
    run(&copy, &["put x 1", "put y 1"]);
    await_downgrade(&copy, &TestDestination::dir());
    assert!(destination.error_of(&copy, &["create"]).contains("may still be running"));
    cancel_downgrade(&copy);
    assert!(destination.error_of(&copy, &["create"]).contains("may still be running"));

    // The original needs no takeover, although its Raft term has changed since its last backup.
    server.restart();
    await_downgrade(&server, &TestDestination::dir());
    cancel_downgrade(&server);
    destination.make(&server, &[]);
}

#[test]
fn an_empty_key_file_or_timeline_is_rejected() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    for command in [["create", "--encryption-key-file="], ["verify", "--timeline="]] {
        assert!(destination.error_of(&server, &command).contains("is empty"));
    }
}

#[test]
fn a_repeated_restore_reports_the_state_that_its_directory_holds() {
    let (server, destination, dir) = (Side::quorate(), TestDestination::dir(), tempfile::tempdir().unwrap());
    let reports = ["a", "b"].map(|key| {
        put(&server, key);
        destination.make(&server, &[]);
        let [data, report] = ["data-dir", "report"].map(|flag| format!("--{flag}={}/{flag}", dir.path().display()));
        let output = destination.run(&server, &["restore", "--idempotent", &data, &report]);
        assert!(output.status.success());
        assert_eq!(String::from_utf8(output.stderr).unwrap().contains("is unchanged"), key == "b");
        std::fs::read_to_string(dir.path().join("report")).unwrap()
    });
    assert_eq!(reports[0], reports[1]);
}

#[test]
fn verify_fails_if_the_newest_backup_without_a_timeline_is_lost() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    await_downgrade(&server, &destination);
    let earlier = destination.objects("full");
    put(&server, "lost");
    destination.make(&server, &[]);
    let new = destination.objects("full").into_iter().filter(|path| !earlier.contains(path));
    new.for_each(|manifest| std::fs::remove_file(manifest).unwrap());
    let error = destination.error_of(&server, &["verify"]);
    assert!(error.contains(&format!("revision {} was stored", revision(&server))), "{error}");
}

#[test]
fn a_rolled_back_cluster_without_a_timeline_is_rejected_before_and_after_it_reuses_the_stored_revisions() {
    let (mut server, dir, destination) = (Side::quorate(), new_dir("copy"), TestDestination::dir());
    await_downgrade(&server, &destination);
    server.restart_after(|data| copy(data, &dir));
    assert_eq!(follow(&server, &destination, "a").end(Signal::SIGTERM).0, Some(0));
    let rolled_back = Side::quorate_on(dir);
    assert!(destination.error_of(&rolled_back, &["create"]).contains("but the cluster is at revision"));
    run(&rolled_back, &["put x 1", "put y 1"]);
    assert!(destination.error_of(&rolled_back, &["create"]).contains("have different changes"));
    let listed = String::from_utf8(destination.run(&server, &["list"]).stderr).unwrap();
    assert!(listed.contains(&format!("(legacy log): stored up to revision {}", revision(&server))), "{listed}");
    destination.make(&server, &[]);
}

#[test]
fn the_legacy_log_stays_restorable_if_the_first_backup_of_a_timeline_is_missing() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    destination.make(&server, &[]);
    await_downgrade(&server, &destination);
    let following = follow(&server, &destination, "a");
    let earlier = destination.objects("full");
    cancel_downgrade(&server);
    put(&server, "b");
    // The running `follow` is moving to the new timeline, and is no rival.
    destination.make(&server, &[]);
    following.end(Signal::SIGKILL);
    let new = destination.objects("full").into_iter().filter(|path| !earlier.contains(path));
    new.for_each(|manifest| std::fs::remove_file(manifest).unwrap());

    let error = destination.try_restore(&server, &[]).unwrap_err();
    assert!(error.contains("--timeline=0000000000000000"), "{error}");
    assert!(keys(&destination.restore(&server, &["--timeline=0000000000000000"])).starts_with('a'));
}

#[test]
fn follow_fails_at_its_exit_unless_a_member_reports_the_newest_revision() {
    let (mut server, destination) = (Side::quorate(), TestDestination::dir());
    let following = follow(&server, &destination, "a");
    server.restart_after(|_| assert_eq!(following.end(Signal::SIGTERM).0, Some(1)));

    await_downgrade(&server, &destination);
    let following = follow(&server, &destination, "b");
    server.restart_after(|_| assert_eq!(following.end(Signal::SIGTERM).0, Some(1)));
}

#[test]
fn an_undo_reads_only_the_clusters_own_history_and_its_ancestors() {
    let ((server, start_copy), destination) = (with_copy(), TestDestination::dir());
    destination.make(&server, &[]);
    let (copy, undo) = (start_copy(), format!("undo a z --yes --from-backup={}", destination.url));
    assert!(fails(&copy, &format!("{undo} --to=3"), 1).contains("forked"));
    destination.take_over(&copy, &[]);
    run(&server, &["del a z", &format!("{undo} --to=3")]);
    run(&copy, &["del a z", &format!("{undo} --to=2")]);
    assert_eq!([keys(&server), keys(&copy)], ["a live", "a"]);
    // Revision 3 of the backups created `junk`. That of this cluster created `live`.
    run(&server, &[&format!("{undo} --revision=3 --allow-other-cluster")]);
    assert_eq!(keys(&server), "a live");
}

#[test]
fn corrupt_parts_are_neither_listed_as_restorable_nor_reused() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    put(&server, "a");
    let part = destination.first_keys(destination.make(&server, &[])["name"].as_str().unwrap());
    let mut content = std::fs::read(&part).unwrap();
    std::fs::write(&part, &content[..20]).unwrap();
    assert!(destination.list(&server)[0].contains("damaged"), "{:?}", destination.list(&server));
    assert!(!destination.done(&server, &["list", "--timelines"]).contains(" to "));
    content[50] ^= 1;
    std::fs::write(&part, content).unwrap();
    destination.make(&server, &[]);
    assert_eq!(keys(&destination.restore(&server, &[])), "a");
}

#[test]
fn a_running_follow_replaces_lost_parts_and_segments() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    destination.make(&server, &[]);
    let _following = follow(&server, &destination, "a");
    std::fs::write(segments(&destination).pop().unwrap(), "truncated").unwrap();
    until("the segment is replaced", || destination.list(&server).len() > 1);
    destination.parts().iter().for_each(|part| std::fs::write(part, "truncated").unwrap());
    until("the parts are replaced", || destination.list(&server).iter().any(|line| !line.contains("damaged")));
    assert_eq!(keys(&destination.restore_soon(&server, &[])), "a");
}

#[test]
fn an_idempotent_restore_rejects_a_directory_with_another_target() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    ["a", "b"].iter().for_each(|key| put(&server, key));
    destination.make(&server, &[]);
    let data = format!("--data-dir={}/restored", destination.dir.path().display());
    for _ in 0..2 {
        destination.done(&server, &["restore", "--idempotent", &data, "--to-revision=2"]);
    }
    assert!(
        destination
            .error_of(&server, &["restore", "--idempotent", &data, "--to-revision=2", "--bump-revision=5"])
            .contains("bumped by 5")
    );
    let other = format!("--to-revision={}", revision(&server));
    assert!(
        destination.error_of(&server, &["restore", "--idempotent", &data, &other]).contains("restored from revision 2")
    );
    for (directory, name) in [("wal", "WAL"), ("db", "database")] {
        std::fs::remove_dir_all(destination.dir.path().join("restored/member").join(directory)).unwrap();
        let error = destination.error_of(&server, &["restore", "--idempotent", &data, "--to-revision=2"]);
        assert!(error.contains(&format!("its {name} is missing")), "{error}");
    }
}

#[test]
fn there_is_no_database_file_to_copy_and_the_whole_directory_can_be_copied() {
    let (server, start_copy) = with_copy();
    for member in [server, start_copy()] {
        let snap = member.dir().join("member/snap");
        until("the previous version cannot take over", || snap.is_dir() && snap.join("db").symlink_metadata().is_err());
    }
}

#[test]
fn follow_succeeds_only_if_the_newest_state_is_restorable_when_it_exits() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    destination.make(&server, &[]);
    let following = follow(&server, &destination, "a");
    std::fs::write(segments(&destination).pop().unwrap(), "truncated").unwrap();
    assert!(following.end(Signal::SIGTERM).0 != Some(0) || keys(&destination.restore(&server, &[])) == "a");
}

#[test]
fn follow_fails_at_its_exit_after_the_loss_of_its_directory_or_of_the_parts_of_a_legacy_backup() {
    for is_legacy in [false, true] {
        let (server, destination) = (Side::quorate(), TestDestination::dir());
        if is_legacy {
            run(&server, &["downgrade enable 3.6"]);
        }
        put(&server, "first");
        destination.make(&server, &[]);
        let following = follow(&server, &destination, "a");
        match is_legacy {
            true => destination.parts().iter().try_for_each(std::fs::remove_file).unwrap(),
            false => std::fs::remove_dir_all(destination.dir.path()).unwrap(),
        }
        assert_eq!(following.end(Signal::SIGTERM).0, Some(1), "{is_legacy}");
    }
}

#[test]
fn a_segment_that_was_stored_before_its_commit_time_shows_a_fast_clock() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    destination.make(&server, &[]);
    let time = format!("--to-time={}", jiff::Timestamp::now());
    follow(&server, &destination, "a").end(Signal::SIGTERM);
    let earlier = std::time::SystemTime::now() - std::time::Duration::from_hours(1);
    std::fs::File::open(segments(&destination).pop().unwrap()).unwrap().set_modified(earlier).unwrap();
    let data = format!("--data-dir={}/restored", destination.dir.path().display());
    let output = destination.run(&server, &["restore", &data, &time]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("clock was ahead"), "{output:?}");
}

#[test]
fn verify_checks_the_snapshot_in_etcds_format() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    let path =
        destination.dir.path().join(destination.make(&server, &["--etcd-snapshot"])["etcdSnapshot"].as_str().unwrap());
    assert!(destination.done(&server, &["verify"]).contains("matches its checksum"));
    let mut content = std::fs::read(&path).unwrap();
    content[5_000] ^= 1;
    for content in [&content[..], &[]] {
        std::fs::write(&path, content).unwrap();
        assert!(destination.error_of(&server, &["verify"]).contains("does not match"));
    }
    std::fs::remove_dir_all(path.parent().unwrap()).unwrap();
    assert!(destination.error_of(&server, &["verify"]).contains("was stored, but is missing"));

    put(&server, "a");
    let made = destination.make(&server, &["--etcd-snapshot"]);
    content[5_000] ^= 1;
    std::fs::write(destination.dir.path().join(made["etcdSnapshot"].as_str().unwrap()), content).unwrap();
    assert!(destination.error_of(&server, &["verify"]).contains("does not match"), "it is another snapshot");
    assert!(destination.list(&server)[1].contains("not verified"), "so pruning keeps the last verified one");
}

#[test]
fn a_segment_that_was_overwritten_in_a_bucket_is_not_listed_as_restorable() {
    let (server, s3, directory) = (Side::quorate(), S3::start(), TestDestination::dir());
    directory.make(&server, &[]);
    follow(&server, &directory, "a").end(Signal::SIGTERM);
    let intact = timelines(&server, &directory);
    std::fs::write(segments(&directory).pop().unwrap(), "truncated").unwrap();
    std::fs::create_dir(s3.objects().join("some")).unwrap();
    copy(directory.dir.path(), &s3.objects().join("some/prefix"));
    let listed = timelines(&server, &TestDestination::bucket(&s3));
    assert!(listed != intact && listed == timelines(&server, &directory), "{listed:?}");
}
