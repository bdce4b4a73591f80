//! Planted bugs of disk, startup and forwarding: the right checker must find each within a given number of seeds.

use super::{found_only_with, found_within, short};
use crate::Bug;

/// Messages that show that a member lost or changed something it had acknowledged.
pub const BROKEN_PROMISE: [&str; 7] = [
    "does not start",
    "applies an entry of term",
    "is lost",
    "both lead term",
    "applies entry",
    "has this member's acknowledgement",
    "out of range",
];

#[test]
fn trusting_the_page_cache_at_start_is_found() {
    found_within(60, Bug::TrustCache, &BROKEN_PROMISE);
}

#[test]
fn dropping_a_corrupt_last_group_that_was_synced_is_found() {
    found_within(400, Bug::DropSynced, &["starts although the last group of its log", "does not start"]);
}

#[test]
fn a_voter_that_comes_back_on_an_empty_disk_is_found() {
    // A leader that lost a grant lets nothing expire.
    let signs = [&BROKEN_PROMISE[..], &["does not let it expire"]].concat();
    found_within(40, Bug::EmptyDisk, &signs);
}

#[test]
fn proposing_a_forwarded_write_again_is_found() {
    found_within(5, Bug::ForwardTwice, &["and again at"]);
}

#[test]
fn sweeping_above_the_watermark_is_found() {
    let signs = ["bytes in use", "the history says", "HashKV", "watch at member", "cannot serve a watch"];
    found_within(10, Bug::SweepAbove, &signs);
}

#[test]
fn flushing_the_applied_index_before_its_rows_is_found() {
    found_only_with(
        Bug::FlushApart,
        &short(),
        20,
        &["column families have different applied indexes", "the history says"],
    );
}

#[test]
fn flushing_entries_before_the_log_has_synced_them_is_found() {
    found_only_with(Bug::FlushUnsynced, &short(), 200, &["before its log has synced it"]);
}
