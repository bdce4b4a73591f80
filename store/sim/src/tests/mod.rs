//! Tests of the simulator: seeds that must pass, planted bugs that must be found, and replay.

mod aftermath;
mod days;
mod disk;
mod membership;
mod regressions;
mod standby;
mod storage;

use super::*;
use crate::world::World;

/// Short runs, so that many fit into the time that unit tests have.
fn short() -> Options {
    Options { fault_micros: 12_000_000, ..Options::default() }
}

#[test]
fn nothing_acknowledged_is_lost_under_any_fault() {
    let mut counts = Counts::default();
    // Together these seeds trigger every fault, including the rare ones.
    for seed in 141..=250 {
        let report = run(seed, &short());
        assert_eq!(report.violation, None, "seed {seed}\n{}", trace::text());
        counts.merge(&report.counts);
    }
    assert_eq!(counts.missing(), Vec::<&str>::new(), "faults and checks that never happened: {counts:?}");
}

#[test]
fn nothing_acknowledged_is_lost_with_fast_failover() {
    for (members, seed) in (1..=20).flat_map(|seed| [(3, seed), (5, seed)]) {
        let report = run(seed, &Options { members, fast_failover: true, ..short() });
        assert_eq!(report.violation, None, "seed {seed} with {members} members\n{}", trace::text());
    }
}

/// A corrupt majority accuses the healthy member in the tick in which the run is abandoned, as in seed 1827.
#[test]
fn only_violations_before_a_run_is_abandoned_count() {
    let (mut before, mut after) = (World::default(), World::default());
    before.accused(3);
    before.give_up();
    after.give_up();
    after.accused(3);
    assert!(before.violation.is_some());
    assert_eq!(after.violation, None);
}

#[test]
fn a_seed_replays_bit_by_bit() {
    let (first, second) = (run(7, &short()), run(7, &short()));
    assert_eq!(first, second);
    assert_ne!(first.trace_hash, run(8, &short()).trace_hash);
}

/// Seeds within which a planted bug must be found.
const SEEDS_MAX: u64 = 40;

/// Runs seeds until one fails. Returns the seed and the violation.
fn find(bug: Bug, seeds_max: u64) -> (u64, String) {
    let options = Options { bug: Some(bug), ..short() };
    for seed in 1..=seeds_max {
        if let Some(violation) = run(seed, &options).violation {
            return (seed, violation);
        }
    }
    panic!("{bug:?} was not found in {seeds_max} seeds");
}

fn found_as(bug: Bug, signs: &[&str]) {
    found_within(SEEDS_MAX, bug, signs);
}

/// Asserts that the bug is found, with a checker message or core assertion that contains one of these texts.
fn found_within(seeds_max: u64, bug: Bug, signs: &[&str]) {
    let (seed, why) = find(bug, seeds_max);
    println!("{bug:?}: seed {seed}: {why}");
    assert!(signs.iter().any(|sign| why.contains(sign)), "{bug:?} at seed {seed} was found as something else: {why}");
}

#[test]
fn reporting_entries_durable_before_the_sync_is_found() {
    found_as(
        Bug::SkipSync,
        &[
            "has this member's acknowledgement",
            "applies an entry of term",
            "is lost",
            "does not start",
            "applies entry",
            "beyond",
            "does not follow",
        ],
    );
}

#[test]
fn forgetting_a_term_or_a_vote_is_found() {
    found_as(
        Bug::LoseTerm,
        &["both lead term", "applies an entry of term", "term", "a linearizable read sees revision"],
    );
}

#[test]
fn responding_before_commit_is_found() {
    found_as(Bug::AnswerAtPropose, &["was answered", "is lost"]);
}

#[test]
fn applying_a_command_twice_is_found() {
    found_as(Bug::ApplyTwice, &["stands at revision", "HashKV", "was answered", "the history says"]);
}

#[test]
fn proposing_a_command_twice_is_found() {
    found_as(Bug::ProposeTwice, &["and again at"]);
}

#[test]
fn a_linearizable_read_from_local_state_is_found() {
    found_as(Bug::LocalRead, &["a linearizable read sees revision"]);
}

#[test]
fn a_member_started_on_a_stale_disk_is_found() {
    found_as(
        Bug::StaleDisk,
        &[
            "applies an entry of term",
            "is lost",
            "both lead term",
            "does not start",
            "has this member's acknowledgement",
            "beyond",
            "out of range",
        ],
    );
}
