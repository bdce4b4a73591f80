//! Planted bugs in everyday operations: lost disks, address changes, restarts under load, and client timeouts.

use super::disk::BROKEN_PROMISE;
use super::*;
use crate::plan::Kind;

/// Runs seeds with these faults until the bug is found with one of these messages.
fn found_under(kinds: &'static [Kind], bug: Bug, signs: &[&str]) {
    found_only_with(bug, &Options { kinds, ..short() }, SEEDS_MAX, signs);
}

/// Disks are lost while others lag.
const LOSSES: [Kind; 5] = [Kind::LoseDisk, Kind::LoseDisk, Kind::Pause, Kind::Partition, Kind::HandOver];

#[test]
fn a_voter_accepted_with_an_empty_disk_is_found() {
    found_under(&LOSSES, Bug::AcceptOtherDisk, &BROKEN_PROMISE);
}

#[test]
fn a_member_that_votes_with_a_replaced_log_is_found() {
    const KINDS: [Kind; 4] = [Kind::DestroyFiles, Kind::DestroyFiles, Kind::Partition, Kind::Pause];
    let options = Options { kinds: &KINDS, bug: Some(Bug::VoteAfterLoss), ..short() };
    first_found(&options, 1..=500, &[&STUCK[..], &["does not run at the end", " ends: "]].concat(), &BROKEN_PROMISE);
}

/// Rollbacks to old copies, with and without leader changes.
const COPIES: [Kind; 4] = [Kind::PutBack, Kind::PutBack, Kind::RunCopy, Kind::HandOver];

#[test]
fn a_process_that_reuses_an_earlier_boot_number_is_found() {
    // Packets for the original reach a copy with the same boot number.
    let signs = [
        "and again at",
        "was answered",
        "which is not in the history",
        "has this member's acknowledgement",
        "applies an entry of term",
    ];
    // It can also stall the cluster, which says less about the cause.
    let options = Options { kinds: &COPIES, bug: Some(Bug::CountBoots), ..short() };
    let seed = first_found(&options, 1..=SEEDS_MAX, &["ms late", "was not answered", "stands at entry"], &signs);
    passing(&Options { bug: None, ..options }, 1..=seed);
}

#[test]
fn a_member_that_keeps_running_without_entries_it_acknowledged_is_found() {
    found_under(&COPIES, Bug::IgnoreLoss, &STUCK);
}

#[test]
fn responding_to_a_copy_that_runs_next_to_its_original_is_found() {
    found_under(&COPIES, Bug::AnswerCopies, &BROKEN_PROMISE);
}

const MOVES: [Kind; 3] = [Kind::Move, Kind::Move, Kind::Crash];

#[test]
fn members_that_respond_only_to_the_configured_address_are_found() {
    // A leader that gets no responses commits nothing, not even a lease expiry.
    found_under(&MOVES, Bug::OneWayLines, &[&STUCK[..], &["does not let it expire"]].concat());
}

const RESTARTS: [Kind; 3] = [Kind::Crash, Kind::Crash, Kind::Partition];

#[test]
fn a_member_that_serves_before_contacting_its_peers_is_found() {
    let signs = ["had been answered when it was started", "ends the watch of a client that wants a leader"];
    found_under(&RESTARTS, Bug::ServeEarly, &signs);
}

const LEADERLESS: [Kind; 3] = [Kind::Partition, Kind::StrandLeader, Kind::Pause];

#[test]
fn requests_that_outlive_their_clients_are_found() {
    found_under(&LEADERLESS, Bug::NeverExpire, &["after its client gave up"]);
}
