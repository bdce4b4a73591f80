//! Membership changes and upgrades in clusters of every size, and their planted bugs.

use super::*;

/// Counted over clusters of 1, 5 and 7 members; 3 is what the other suites have.
#[test]
fn clusters_of_one_five_and_seven_lose_nothing_under_any_fault() {
    let mut counts = Counts::default();
    for members in [1, 5, 7] {
        counts.merge(&passing(&Options { members, fault_micros: 10_000_000, ..Options::default() }, 1..=16));
    }
    let names = [
        "linearizable reads without a round",
        "leaders removed",
        "joint changes begun",
        "joint changes ended",
        "members upgraded",
    ];
    for happened in names {
        assert!(counts.get(happened) > 0, "never happened: {happened}; {counts:?}");
    }
}

/// A member that does not respond to a leader missing from its old configuration falls behind, or blocks a candidate
/// that needs its vote.
#[test]
fn a_member_that_forgets_its_visitors_is_found() {
    found_as(Bug::ForgetVisitors, &[&STUCK[..], &["does not let it expire"]].concat());
}

#[test]
fn a_feature_level_that_is_raised_before_all_members_know_it_is_found() {
    found_as(Bug::RaiseEarly, &["must apply"]);
}
