//! Direct reads and early commits: runs that must pass, and planted bugs.

use super::*;
use crate::plan::Kind;

fn distant() -> Options {
    Options { distance_micros: 30_000, clients: 12, ..short() }
}

#[test]
fn nothing_is_lost_or_stale_among_distant_members() {
    let mut counts = passing(&distant(), 1..=20);
    counts.merge(&passing(&Options { kinds: &[Kind::Partition, Kind::OneWay, Kind::FullDisk], ..distant() }, 1..=15));
    for name in [
        "responses to direct reads",
        "syncs announced",
        "reads that wait for an announced entry",
        "announcements withdrawn",
    ] {
        assert!(counts.get(name) > 0, "{name}: {counts:?}");
    }
}

#[test]
fn a_read_that_ignores_an_announced_entry_is_found() {
    let options = Options { kinds: &[Kind::Storm, Kind::SlowDisk], ..distant() };
    found_only_with(Bug::IgnoreAnnounced, &options, SEEDS_MAX, &["a linearizable read"]);
}

#[test]
fn announcing_an_unsynced_entry_is_found() {
    let options = Options { kinds: &[Kind::SlowLeader, Kind::Crash, Kind::CrashSoon], ..distant() };
    found_only_with(Bug::AnnounceUnsynced, &options, SEEDS_MAX, &["members have synced", "a linearizable read"]);
}
