//! Planted bugs that show in the aftermath phase: members that trust or follow a peer that is wrong.

use super::*;
use crate::plan::Kind;

/// Runs seeds until the bug is found with this message. There are few faults, so that most clusters still have three
/// voters.
fn found_after(bug: Bug, sign: &str) {
    const KINDS: [Kind; 1] = [Kind::HandOver];
    let options = Options { fault_micros: 3_000_000, kinds: &KINDS, ..Options::default() };
    found_only_with(bug, &options, SEEDS_MAX, &[sign]);
}

#[test]
fn a_quorum_that_exits_on_one_members_removal_claim_is_found() {
    found_after(Bug::BelieveAnybody, "says that they were removed");
}

#[test]
fn a_member_that_follows_a_leader_lacking_committed_entries_is_found() {
    found_after(Bug::IgnoreForgotten, "has committed entries that its leader lacks");
}
