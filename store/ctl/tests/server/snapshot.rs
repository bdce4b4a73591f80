//! Tests that `snapshot` saves and describes the same files as etcd's tools.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::process::{Command, Output};

use nix::pty::openpty;
use quorate_testkit::tool_path;

use super::side::{Side, etcdctl, quoratectl};

/// The exit code, standard output and standard error of a command.
fn output_of(program: &Path, arguments: &[&str]) -> (Option<i32>, String, String) {
    let Output { status, stdout, stderr } = Command::new(program).args(arguments).env_clear().output().unwrap();
    (status.code(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
}

#[test]
fn snapshots_are_saved_and_described_as_etcds_tools_do_it() {
    let (mut ours, mut theirs) = (Side::quorate(), Side::etcd());
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    for side in [&mut ours, &mut theirs] {
        for key in ["a", "b", "a", "c"] {
            side.run(&["put", key, "value"], "");
        }
        side.run(&["del", "b"], "");
    }
    for side in [&mut ours, &mut theirs] {
        side.run(&["compaction", "4", "--physical"], "");
    }
    let saved = file("saved");
    for arguments in [&["snapshot", "save", &saved][..], &["snapshot", "save"]] {
        assert_eq!(ours.run(arguments, ""), theirs.run(arguments, ""), "{arguments:?}");
    }
    let from_many = ["snapshot", "save", "--endpoints=a:1,b:2", "x"];
    assert_eq!(output_of(&quoratectl(), &from_many), output_of(&etcdctl(), &from_many));
    let (ours_file, theirs_file) = (file("ours"), file("theirs"));
    ours.run(&["snapshot", "save", &ours_file], "");
    theirs.run(&["snapshot", "save", &theirs_file], "");
    let (corrupt, missing) = (file("damaged"), file("missing"));
    std::fs::write(&corrupt, "no database").unwrap();
    let etcdutl = tool_path("etcdutl");
    for file in [&ours_file, &theirs_file, &corrupt, &missing] {
        for format in ["simple", "table", "json", "fields", "protobuf"] {
            let arguments = ["snapshot", "status", file, "-w", format];
            assert_eq!(output_of(&quoratectl(), &arguments), output_of(&etcdutl, &arguments), "{arguments:?}");
        }
    }
    for file in [&ours_file, &theirs_file, &missing] {
        for arguments in [
            &["hashkv", file][..],
            &["hashkv", file, "--rev=5", "-w", "table"],
            &["hashkv", file, "--rev=4", "-w", "json"],
            &["hashkv", file, "--rev=3"],
            &["hashkv", file, "--rev=99"],
            &["hashkv", file, "-w", "fields"],
        ] {
            assert_eq!(output_of(&quoratectl(), arguments), output_of(&etcdutl, arguments), "{arguments:?}");
        }
    }
}

#[test]
fn a_terminal_shows_the_progress_of_a_snapshot() {
    let side = Side::quorate();
    let dir = tempfile::tempdir().unwrap();
    let pty = openpty(None, None).unwrap();
    let file = dir.path().join("saved");
    let mut save = side.command(&["snapshot", "save", file.to_str().unwrap()]);
    let status = save.stderr(pty.slave).status().unwrap();
    // Close the command's copy of the terminal.
    drop(save);
    let mut shown = Vec::new();
    // Reading fails once all other ends of the terminal are closed.
    let _ = File::from(pty.master).read_to_end(&mut shown);
    let shown = String::from_utf8(shown).unwrap();
    assert!(status.success() && shown.contains("saving: "), "{shown:?}");
}

#[test]
fn a_database_that_is_in_use_is_waited_for_and_not_read() {
    let side = Side::etcd();
    let database = side.dir().join("member/snap/db");
    for command in [&["hashkv"][..], &["snapshot", "status"]] {
        let arguments = [command, &[database.to_str().unwrap(), "--timeout=100ms"]].concat();
        let (code, out, error) = output_of(&quoratectl(), &arguments);
        assert_eq!((code, out.as_str()), (Some(1), ""), "{error}");
        assert!(error.contains("db is in use"), "{error}");
    }
}

#[test]
fn offline_commands_explain_what_to_do_instead() {
    for (arguments, expected) in [
        (&["defrag", "--data-dir=x"][..], "start it, and omit --data-dir"),
        (&["migrate", "--data-dir=x", "--target-version=3.6"], "quoratectl downgrade enable"),
    ] {
        let (code, out, error) = output_of(&quoratectl(), arguments);
        assert_eq!((code, out.as_str()), (Some(1), ""), "{error}");
        assert!(error.contains(expected), "{error}");
    }
}
