//! Runs every command against a server: `quoratectl` against Quorate prints what `etcdctl` prints against etcd, with
//! the same text, on the same streams, and with the same exit codes.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

mod auth;
mod backup;
mod backup_model;
mod check;
mod claims;
mod clouds;
mod destination;
mod doctor;
mod expiry;
mod follow;
mod help;
mod history;
mod mirror;
mod queue;
mod reader;
mod s3;
mod side;
mod snapshot;
mod timelines;
mod transfer;
mod undo;

use std::net::TcpListener;
use std::process::Command;

use side::{Side, quoratectl};

const TXN: &str = "mod(\"a\") > \"0\"\n\nput b yes\nget b\n\nput b no\n\n";

/// Commands in their order, with their input.
const CASES: &[(&[&str], &str)] = &[
    (&["put", "a", "1"], ""),
    (&["put", "a", "2", "--prev-kv"], ""),
    (&["put", "a", "3", "-w", "json"], ""),
    (&["put", "b"], "from the input"),
    (&["put", "none", "--ignore-value"], ""),
    (&["put", "", "x"], ""),
    (&["get", "a"], ""),
    (&["get", "none"], ""),
    (&["get", "a", "-w", "json"], ""),
    (&["get", "a", "-w", "fields"], ""),
    (&["get", "", "--prefix", "--keys-only"], ""),
    (&["get", "a", "c", "--limit", "1", "-w", "json"], ""),
    (&["get", "", "--prefix", "--sort-by", "MODIFY", "--order", "DESCEND", "--print-value-only"], ""),
    (&["get", "a", "--rev", "3"], ""),
    (&["get", "a", "--rev", "99"], ""),
    (&["get", "a", "--consistency", "s"], ""),
    (&["get", "a", "--count-only", "-w", "fields"], ""),
    (&["txn"], TXN),
    (&["txn", "-w", "json"], TXN),
    (&["txn"], "value(\"a\") = \"other\"\n\nput b yes\n\ndel b --prev-kv\n\n"),
    (&["del", "none"], ""),
    (&["del", "a", "--prev-kv"], ""),
    (&["del", "", "--prefix", "-w", "json"], ""),
    (&["put", "c", "1"], ""),
    (&["compaction", "5"], ""),
    (&["compaction", "5"], ""),
    (&["compaction", "99"], ""),
    (&["compaction", "8", "--physical"], ""),
    (&["get", "c", "--rev", "3"], ""),
    (&["watch", "c", "--rev", "3"], ""),
    (&["endpoint", "hashkv"], ""),
    (&["endpoint", "hashkv", "-w", "json"], ""),
    (&["lease", "grant", "100"], ""),
    (&["put", "leased", "v", "--lease=LEASE"], ""),
    (&["lease", "timetolive", "LEASE", "--keys"], ""),
    (&["lease", "keep-alive", "LEASE", "--once"], ""),
    (&["lease", "list"], ""),
    (&["lease", "revoke", "LEASE"], ""),
    (&["lease", "revoke", "LEASE"], ""),
    (&["lease", "timetolive", "LEASE"], ""),
    (&["get", "leased"], ""),
    (&["member", "list"], ""),
    (&["member", "list", "-w", "json"], ""),
    (&["member", "add", "b", "--peer-urls=http://127.0.0.1:1"], ""),
    (&["member", "remove", "1"], ""),
    (&["member", "promote", "1"], ""),
    (&["endpoint", "health"], ""),
    (&["alarm", "list"], ""),
    (&["alarm", "disarm"], ""),
    (&["defrag"], ""),
    (&["move-leader"], ""),
    (&["move-leader", "xyz"], ""),
    (&["move-leader", "1"], ""),
    (&["lock"], ""),
    (&["lock", "a", "/bin/sh", "--", "-c", "echo $ETCD_LOCK_KEY at $ETCD_LOCK_REV"], ""),
    (&["lock", "a", "--", "/bin/sh", "-c", "exit 3"], ""),
    (&["lock", "a", "--", "/bin/sh", "-c", "kill -9 $$"], ""),
    (&["lock", "a", "/nonexistent"], ""),
    (&["lock", "a", "nonexistent"], ""),
    (&["elect", "a"], ""),
    (&["elect", "a", "b", "-l"], ""),
    (&["elect", "a", "b", "c"], ""),
    (&["get", "a", "--prefix", "-w", "json"], ""),
];

#[test]
fn quoratectl_on_quorate_says_what_etcdctl_says_on_etcd() {
    let (mut ours, mut theirs) = (Side::quorate(), Side::etcd());
    for (arguments, input) in CASES {
        let (actual, expected) = (ours.run(arguments, input), theirs.run(arguments, input));
        assert_eq!(actual, expected, "{arguments:?}");
    }
    for (arguments, lines) in [
        (&["watch", "", "--prefix", "--rev=9"][..], 12),
        (&["watch", "", "--prefix", "--rev=9", "--prev-kv"], 8),
        (&["watch", "c", "--rev=10", "-w", "json"], 1),
    ] {
        let (seen, expected) = (ours.watched(arguments, lines), theirs.watched(arguments, lines));
        assert_eq!(seen, expected, "{arguments:?}");
        assert_eq!(seen.len(), lines, "{arguments:?}");
    }
}

#[test]
fn quoratectl_skips_an_endpoint_that_accepts_connections_but_does_not_respond() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    for side in [Side::quorate(), Side::etcd()] {
        let endpoints = format!("--endpoints={},{}", silent.local_addr().unwrap(), side.address);
        let mut put = Command::new(quoratectl());
        // The good endpoint must also respond within this time.
        let times = ["--dial-timeout=3s", "--command-timeout=60s"];
        let put = put.env_clear().args(["put", "a", "1", &endpoints]).args(times).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&put.stdout), "OK\n", "{}", String::from_utf8_lossy(&put.stderr));
    }
}

#[test]
fn leadership_can_be_transferred_to_the_current_leader() {
    let (mut ours, mut theirs) = (Side::quorate(), Side::etcd());
    let id = ours.output(&["member", "list"]).split(',').next().unwrap().to_owned();
    for format in ["simple", "json", "protobuf", "fields"] {
        let arguments = ["move-leader", &id, "-w", format];
        assert_eq!(ours.run(&arguments, ""), theirs.run(&arguments, ""), "{format}");
    }
}

#[test]
fn the_state_of_an_endpoint_has_etcdctls_columns() {
    let (mut ours, mut theirs) = (Side::quorate(), Side::etcd());
    let columns = |text: &str| text.lines().nth(1).unwrap().split(", ").map(str::to_owned).collect::<Vec<_>>();
    let (actual, expected) = (ours.run(&["endpoint", "status"], ""), theirs.run(&["endpoint", "status"], ""));
    let (actual, expected) = (columns(&actual), columns(&expected));
    assert_eq!(actual.len(), expected.len(), "{actual:?} and {expected:?}");
    // Compare address, id and version, and the boolean columns. The sizes between them differ.
    assert_eq!(actual[..3], expected[..3]);
    let state = |columns: &[String]| columns.iter().filter(|text| ["true", "false"].contains(&text.as_str())).count();
    assert_eq!(state(&actual), state(&expected), "{actual:?} and {expected:?}");
    for side in [&mut ours, &mut theirs] {
        let version = side.run(&["version"], "");
        assert!(version.contains("API version: 3.7"), "{version}");
    }
}
