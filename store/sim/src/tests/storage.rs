//! Tests of a storage thread that lags behind Raft, holds batches that its database does not accept, and writes
//! requests in parts, and of members with a full disk. Each case must occur, must lose nothing, and bugs that expose it
//! to clients must be found.

use super::*;
use crate::plan::{KINDS, Kind};

/// Some of these bugs show only when a client looks at the right moment.
const PLANTED_SEEDS: u64 = 150;

/// Clusters whose databases fall behind.
fn behind(kinds: &'static [Kind]) -> Options {
    Options { kinds, behind: true, ..short() }
}

/// Runs seeds that must pass, and asserts that each named counter was hit.
fn hold(options: &Options, seeds: u64, names: &[&str]) {
    let counts = passing(options, 1..=seeds);
    names.iter().for_each(|name| assert!(counts.get(name) > 0, "never happened: {name}; {counts:?}"));
}

#[test]
fn batches_are_applied_late_and_clients_see_nothing_of_it() {
    let names = [
        "batches applied late",
        "batches held",
        "requests written in parts",
        "leases: renewals before everything was applied",
    ];
    hold(&behind(&KINDS), 20, &names);
}

#[test]
fn a_read_that_is_served_before_what_was_committed_is_applied_is_found() {
    found_as(Bug::ReadBeforeApply, &["a linearizable read"]);
}

/// Members receive a snapshot while they apply, because their data is corrupt.
const REBUILT: [Kind; 4] = [Kind::FullDisk, Kind::Rot, Kind::Diverge, Kind::Diverge];

#[test]
fn a_held_batch_is_returned_when_a_snapshot_replaces_the_database() {
    hold(&behind(&REBUILT), 30, &["batches held", "held batches given back", "snapshots installed"]);
}

#[test]
fn a_held_batch_written_to_the_replacement_database_is_found() {
    let signs = ["stands at the snapshot's point", "cannot open an installed snapshot", "log starts at"];
    found_only_with(Bug::KeepHeld, &behind(&REBUILT), PLANTED_SEEDS, &signs);
}

/// Processes crash while requests are written in parts.
fn broken_off() -> Options {
    Options { parts_percent: 100, ..behind(&[Kind::Crash, Kind::Crash, Kind::CrashSoon]) }
}

/// Violations caused by a member that has rows of an unfinished request.
const TOO_MUCH: [&str; 11] = [
    "the history says",
    "HashKV",
    "holds",
    "bytes in use",
    "stands at",
    "watch at member",
    "the previous row of revision",
    "reports damage",
    "cannot",
    "does not start",
    "an assertion failed",
];

#[test]
fn a_request_partly_written_at_a_crash_is_applied_again() {
    let names = ["members that ended in the middle of a request", "unfinished requests taken back"];
    hold(&broken_off(), 20, &names);
}

#[test]
fn a_request_applied_on_top_of_its_own_leftover_parts_is_found() {
    found_only_with(Bug::KeepParts, &broken_off(), PLANTED_SEEDS, &TOO_MUCH);
}

#[test]
fn a_part_of_a_request_that_is_shown_before_the_last_is_found() {
    found_only_with(Bug::ShowParts, &broken_off(), PLANTED_SEEDS, &TOO_MUCH);
}

/// Disks are full one at a time, mostly.
fn full_disks() -> Options {
    const KINDS: [Kind; 12] = {
        let mut kinds = [Kind::HandOver; 12];
        kinds[0] = Kind::FullDisk;
        kinds
    };
    Options { fault_micros: 40_000_000, ..behind(&KINDS) }
}

#[test]
fn the_cluster_continues_without_a_member_whose_disk_is_full_and_it_catches_up_later() {
    hold(&full_disks(), 5, &["members left behind by a full disk"]);
}

#[test]
fn a_cluster_wide_alarm_for_one_full_disk_is_found() {
    found_only_with(
        Bug::AlarmAlone,
        &full_disks(),
        PLANTED_SEEDS,
        &["raises NOSPACE for its disk, and the others continue"],
    );
}
