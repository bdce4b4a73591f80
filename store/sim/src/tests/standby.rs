//! A standby and its source, with faults on both sides.

use super::*;

fn options() -> Options {
    Options { standby: true, fault_micros: 20_000_000, ..Options::default() }
}

#[test]
fn a_standby_equals_its_source_and_only_one_of_them_accepts_writes() {
    let counts = passing(&options(), 1..=30);
    assert_eq!(counts.missing_with(&options()), Vec::<&str>::new(), "{counts:?}");
}

#[test]
fn an_expiry_that_is_in_flight_when_a_fence_is_disarmed_does_not_end_a_renewed_lease() {
    assert_eq!(run(385, &options()).violation, None, "{}", trace::text());
}

#[test]
fn a_resumed_seeding_uses_no_snapshot_that_predates_the_compaction_of_the_first() {
    assert_eq!(run(93, &Options { standby: true, ..Options::default() }).violation, None, "{}", trace::text());
}

#[test]
fn no_disk_is_lost_before_the_other_voters_have_applied_the_third_promotion() {
    assert_eq!(run(185, &Options { standby: true, ..Options::default() }).violation, None, "{}", trace::text());
}

#[test]
fn a_seed_with_a_standby_replays_bit_by_bit() {
    assert_eq!(run(7, &options()), run(7, &options()));
}

fn is_found(bug: Bug, sign: &str) {
    first_found(&Options { bug: Some(bug), ..options() }, 1..=300, &[], &[sign]);
}

#[test]
fn disarming_a_fence_before_the_abort_is_committed_is_found() {
    is_found(Bug::DisarmBeforeAbort, "the source is not fenced");
}

#[test]
fn promoting_without_the_last_leases_is_found() {
    is_found(Bug::SkipLastLeases, "is promoted with the leases");
}

#[test]
fn keeping_keys_that_were_deleted_in_compacted_revisions_is_found() {
    is_found(Bug::KeepDeletedKeys, "but the source has");
}
