//! Bugs planted into watches, leases and alarms: the checker of that part must find each.

use super::*;

use crate::plan::{KINDS, Kind};

/// Seeds within which each must be found. The search stops at the first, and a change to the protocol reshuffles them.
const SEEDS_MAX: u64 = 200;
/// Faults that disturb the leader, for bugs that only a leader can have.
const LEADERS: [Kind; 4] = [Kind::StrandLeader, Kind::SlowLeader, Kind::HandOver, Kind::Pause];

fn found_by(bug: Bug, signs: &[&str]) {
    found_under(&KINDS, bug, signs);
}

fn found_under(kinds: &'static [Kind], bug: Bug, signs: &[&str]) {
    found_with(&planted(kinds, bug), signs);
}

fn planted(kinds: &'static [Kind], bug: Bug) -> Options {
    Options { fault_micros: 12_000_000, kinds, bug: Some(bug), ..Options::default() }
}

fn found_with(options: &Options, signs: &[&str]) {
    first_found(options, 1..=SEEDS_MAX, &[], signs);
}

#[test]
fn a_watch_event_that_is_left_out_is_found() {
    found_by(Bug::DropEvent, &["is split", "is skipped", "never gets revision", "is ahead"]);
}

#[test]
fn a_watch_event_that_is_repeated_is_found() {
    found_by(Bug::RepeatEvent, &["is repeated", "is followed by something else", "is skipped"]);
}

#[test]
fn a_revision_over_two_messages_is_found() {
    found_by(Bug::SplitRevision, &["is split", "is ahead"]);
}

#[test]
fn watch_events_in_another_order_are_found() {
    found_by(Bug::ReorderEvents, &["is skipped", "is followed by something else"]);
}

#[test]
fn progress_before_the_events_it_speaks_of_is_found() {
    found_by(Bug::HasteProgress, &["is ahead", "a header shows revision"]);
}

#[test]
fn a_wrong_previous_row_is_found() {
    found_by(Bug::WrongPrevious, &["the previous row of revision"]);
}

#[test]
fn a_header_above_events_that_still_wait_is_found() {
    found_by(Bug::HighHeader, &["is ahead", "a header shows revision"]);
}

#[test]
fn a_quiet_watcher_canceled_by_a_compaction_when_its_progress_is_due_is_found() {
    found_by(Bug::SearchIdle, &["nothing that it wants is gone"]);
}

#[test]
fn renewing_a_lease_whose_end_is_committed_but_not_applied_is_found() {
    // Only a new leader whose database is behind can be wrong about it, and many clients revoke more.
    let options = planted(&LEADERS, Bug::RenewUnapplied);
    let options = Options { fault_micros: 24_000_000, clients: 12, behind: true, ..options };
    first_found(&options, 1..=SEEDS_MAX, &["at the end, not at"], &["is renewed in term"]);
}

#[test]
fn a_keep_alive_answered_by_a_stale_leader_is_found() {
    // Without a confirmation it also misreports leases that newer leaders granted or revoked. Another checker covers
    // that.
    first_found(
        &planted(&LEADERS, Bug::StaleKeepAlive),
        1..=SEEDS_MAX,
        &["was said to be"],
        &["answered by the stale leader"],
    );
}

#[test]
fn a_lease_question_answered_before_a_committed_revocation_is_applied_is_found() {
    found_under(&LEADERS, Bug::LeaseBeforeApply, &["was said to be known", "was said to be gone"]);
}

#[test]
fn a_lease_that_expires_early_is_found() {
    found_by(Bug::ExpireEarly, &["before the time it was promised"]);
}

#[test]
fn an_expiry_that_ends_another_grant_is_found() {
    // Many clients, so that the id is granted again while the expiry is in flight. The expiry then deletes the new
    // grant's keys.
    let options = Options { fault_micros: 24_000_000, clients: 12, ..planted(&LEADERS, Bug::IgnoreGrant) };
    found_with(&options, &["answers CommandId", "has leases", "stands at revision"]);
}

#[test]
fn a_lease_granted_under_an_id_that_is_taken_is_found() {
    found_by(
        Bug::ReuseLease,
        &["has leases", "answers CommandId", "which is not in the history", "stands at revision"],
    );
}

#[test]
fn a_write_left_out_by_the_size_of_one_member_is_found() {
    found_by(Bug::QuotaBySize, &["stands at revision"]);
}

/// A late ReadIndex response only matters to a member that has not applied the entries committed since, which is rare.
const LATE: [Kind; 2] = [Kind::Storm, Kind::SlowDisk];

#[test]
fn a_reused_read_index_context_is_found() {
    let options = Options { fault_micros: 24_000_000, clients: 24, ..planted(&LATE, Bug::ReuseContext) };
    // With this many writers, a member that was added late may still be catching up at the end.
    first_found(&options, 1..=SEEDS_MAX, &["at the end, not at"], &["a linearizable read"]);
}

/// Faults that cut a sole voter's power while its term is being synced. Often a learner is waiting to replace it.
const CUT_SHORT: [Kind; 3] = [Kind::SlowLeader, Kind::Crash, Kind::CrashSoon];

#[test]
fn appends_of_a_sole_voter_before_its_term_is_synced_are_found() {
    // There are many clients, so that something is written exactly at that moment.
    let options = Options { members: 1, clients: 24, fault_micros: 24_000_000, ..planted(&CUT_SHORT, Bug::EarlyTerm) };
    // The term's first entry is reported as durable too, so Raft may fail to find it, or only the database may have it.
    // Or the member leads the same term again after its restart, with an entry that differs from the learner's.
    let signs =
        ["not in the log", "does not start", "applies an entry of term", "was answered before", "members have synced"];
    found_only_with(Bug::EarlyTerm, &Options { bug: None, ..options }, SEEDS_MAX, &signs);
}

/// Faults that corrupt a member and let the corruption be detected.
const CORRUPTING: [Kind; 4] = [Kind::Rot, Kind::Diverge, Kind::HandOver, Kind::Crash];

#[test]
fn serving_data_that_is_known_to_be_corrupt_is_found() {
    found_under(
        &CORRUPTING,
        Bug::ServeWrong,
        &["the history says", "the previous row of revision", "is followed by something else"],
    );
}

#[test]
fn a_scrub_that_rereads_nothing_is_found() {
    found_under(&CORRUPTING, Bug::SkipScrub, &["its scrub has not found it"]);
}

#[test]
fn a_leader_that_compares_no_hashes_is_found() {
    found_under(&CORRUPTING, Bug::SkipCompare, &["the comparison has not found it"]);
}
