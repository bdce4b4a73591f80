//! Tests of the simulator: seeds that must pass, planted bugs that must be found, and replay.

mod aftermath;
mod days;
mod disk;
mod group;
mod membership;
mod planted;
mod regressions;
mod shortcuts;
mod slow_members;
mod standby;
mod storage;

use std::ops::RangeInclusive;

use super::*;
use crate::world::World;

/// Short runs, so that many fit into the time that unit tests have.
fn short() -> Options {
    Options { fault_micros: 12_000_000, ..Options::default() }
}

/// Runs seeds that must pass, and returns the sum of their counts.
fn passing(options: &Options, seeds: RangeInclusive<u64>) -> Counts {
    let mut counts = Counts::default();
    for seed in seeds {
        let report = run(seed, options);
        assert_eq!(report.violation, None, "seed {seed} with {} members\n{}", options.members, trace::text());
        counts.merge(&report.counts);
    }
    counts
}

/// Asserts that the first violation that has none of the `ignored` texts has one of the `signs`. Returns its seed.
fn first_found(options: &Options, mut seeds: RangeInclusive<u64>, ignored: &[&str], signs: &[&str]) -> u64 {
    let (bug, has_any) = (options.bug, |why: &str, texts: &[&str]| texts.iter().any(|text| why.contains(text)));
    let found = seeds.find_map(|seed| Some((seed, run(seed, options).violation.filter(|why| !has_any(why, ignored))?)));
    let Some((seed, why)) = found else { panic!("{bug:?} was not found up to seed {}", seeds.end()) };
    println!("{bug:?}: seed {seed}: {why}");
    assert!(has_any(&why, signs), "{bug:?} at seed {seed} was found as something else: {why}");
    seed
}

/// Asserts that the bug is found with one of these messages, and that the same seed passes without it.
fn found_only_with(bug: Bug, options: &Options, seeds_max: u64, signs: &[&str]) {
    let seed = first_found(&Options { bug: Some(bug), ..options.clone() }, 1..=seeds_max, &[], signs);
    passing(options, seed..=seed);
}

#[test]
fn nothing_acknowledged_is_lost_under_any_fault() {
    // Together these seeds trigger every fault, including the rare ones.
    let counts = passing(&short(), 161..=314);
    assert_eq!(counts.missing(), Vec::<&str>::new(), "faults and checks that never happened: {counts:?}");
}

#[test]
fn nothing_acknowledged_is_lost_with_fast_failover() {
    for members in [3, 5] {
        passing(&Options { members, fast_failover: true, ..short() }, 1..=20);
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

/// Messages that show that a cluster or a member makes no progress.
const STUCK: [&str; 5] =
    ["at the end, not at", "nobody leads", "was not answered", "was led long after", "has not ended"];

/// Seeds within which a planted bug must be found. The search stops at the first.
const SEEDS_MAX: u64 = 400;

fn found_as(bug: Bug, signs: &[&str]) {
    found_within(SEEDS_MAX, bug, signs);
}

/// Asserts that the bug is found, with a checker message or core assertion that contains one of these texts.
fn found_within(seeds_max: u64, bug: Bug, signs: &[&str]) {
    first_found(&Options { bug: Some(bug), ..short() }, 1..=seeds_max, &[], signs);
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
        &["both lead term", "applies an entry of term", "term", "a linearizable read", "members have synced"],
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
    found_as(Bug::LocalRead, &["a linearizable read"]);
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
            "a linearizable read",
        ],
    );
}
