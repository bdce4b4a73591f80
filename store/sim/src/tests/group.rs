//! A replication group whose administrator switches, forces, restores and rejoins its clusters.

use super::*;

fn options() -> Options {
    Options { group: true, ..Options::default() }
}

#[test]
fn a_group_has_one_primary_and_keeps_what_its_sites_have_acknowledged() {
    let counts = passing(&options(), 1..=60);
    assert_eq!(counts.missing_with(&options()), Vec::<&str>::new(), "{counts:?}");
    assert_eq!(run(7, &options()), run(7, &options()));
}

#[test]
fn each_missing_protection_of_a_group_is_found() {
    for (bug, sign) in [
        (Bug::NoFenceOnContact, "although they reach each other"),
        (Bug::FenceByAlarm, "two sites accept writes without a forced promotion"),
        (Bug::RestoredIsPrimary, "a restored site with a source accepts writes"),
        (Bug::ForceOverNewPrimary, "although it reaches a newer primary"),
        (Bug::AcknowledgeByRevision, "acknowledges a write that it lacks"),
        (Bug::FollowByRevision, "keys that no primary had"),
        (Bug::SeedOverOnlyCopy, "without an export"),
        (Bug::RenewOnFencedSource, "a replaced primary has renewed a lease"),
        (Bug::UsersByRevision, "other users than the primary"),
        (Bug::UnattachedWrites, "although they reach each other"),
        (Bug::ForgetRevocation, "a revoked lease is back"),
    ] {
        let planted = Options { bug: Some(bug), ..options() };
        let seed = (1..=2_000).find(|seed| run(*seed, &planted).violation.is_some_and(|why| why.contains(sign)));
        let seed = seed.unwrap_or_else(|| panic!("{bug:?} was not found"));
        println!("{bug:?}: seed {seed}");
        passing(&options(), seed..=seed);
    }
}

#[test]
fn rollbacks_and_promoted_restores_leave_a_group_that_can_be_repaired() {
    for seed in [81, 287, 292, 321, 528, 593, 885, 2138, 2574, 4209, 614_856_815_291, 637_548_356_162, 795_680_110_080]
    {
        passing(&options(), seed..=seed);
    }
}
