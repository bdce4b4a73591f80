//! Tests clusters of three and five real members under all default faults, and compares what their clients saw with the true history.
//! QUORATE_CHAOS_SEED repeats the random choices of a run. There are also small versions of the measurements of `quorate-chaos catch-up`
//! and `quorate-chaos liveness`. They have no limits on time, which a busy machine would exceed.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_e2e::chaos::{Kind, Plan, catch_up, cut_off, hours, liveness, refused, rolling, run, slow_member};
use quorate_harness::Interrupt;

/// Two clusters with load at the same time would be too slow on two cores.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Duration of fault injection. The whole run takes three quarters of a minute, with bootstrap, the recovery of all
/// members, and the expiry of all leases.
const STRIKE_FOR: Duration = Duration::from_secs(30);

/// Most machines restart each of three members several times in this time. With QUORATE_TEST_LONG=1 (`make test-long`)
/// it runs for five minutes.
fn restart_for() -> Duration {
    Duration::from_secs(if quorate_testkit::is_long_run() { 300 } else { 30 })
}

/// Far below the memory of a member that kept everything that a follower lacks.
const MEMORY_MIB_MAX: u64 = 1_024;

fn seed() -> u64 {
    match std::env::var("QUORATE_CHAOS_SEED") {
        Ok(seed) => seed.parse().expect("QUORATE_CHAOS_SEED is a number"),
        Err(_) => SystemTime::now().duration_since(UNIX_EPOCH).unwrap().subsec_nanos().into(),
    }
}

fn alone() -> MutexGuard<'static, ()> {
    ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner)
}

fn nothing_is_violated(members: usize) {
    let _one = alone();
    let plan =
        Plan { members, duration: STRIKE_FOR, seed: seed(), tls: true, kinds: Kind::default_mix(), go_clients: true };
    println!("{plan:?}");
    let report = run(plan, &Interrupt::never(), |line| println!("{line}"))
        .unwrap_or_else(|error| panic!("the harness failed: {error}"));
    hours::append(&hours::log_path(), &report).unwrap();
    println!("{report}");
    assert!(report.violations.is_empty(), "{report}");
    assert!(report.fault_count() > 0);
    let go_clients = report.go_clients.as_ref().expect("they ended");
    assert!(go_clients.counts["events"] > 0 && go_clients.counts["locks"] > 0, "{go_clients}");
    // Every run has records of these kinds. Zero would mean that a checker had nothing to judge.
    let judged = report.judged;
    for (name, count) in [
        ("acknowledged", judged.acknowledged),
        ("refused", judged.refused),
        ("conditions", judged.conditions),
        ("linearizable reads", judged.linearizable_reads),
        ("serializable reads", judged.serializable_reads),
        ("reads of the past", judged.past_reads),
        ("placed in real time", judged.ordered),
        ("watched events", judged.watched_events),
        ("leases", judged.leases),
        ("expiries", judged.expiries),
    ] {
        assert!(count > 0, "{name}: none was judged");
    }
}

#[test]
fn three_members_keep_every_promise_under_faults() {
    nothing_is_violated(3);
}

#[test]
fn five_members_keep_every_promise_under_faults() {
    nothing_is_violated(5);
}

#[test]
fn members_restarted_one_after_the_other_end_no_watch_lock_or_session_of_etcds_go_client() {
    let _one = alone();
    let report = rolling::run(3, restart_for(), &Interrupt::never(), |line| println!("{line}")).unwrap();
    println!("{report}");
    assert!(report.violations.is_empty(), "{report}");
    assert!(report.terminated >= 3 && report.killed >= 3, "{report}");
    for what in ["writes", "events", "locks", "terms", "leaders observed"] {
        assert!(report.clients.counts.get(what).is_some_and(|count| *count > 0), "{what}: there were none");
    }
}

#[test]
fn a_follower_that_was_away_and_one_that_lost_its_disk_catch_up_under_load() {
    let _one = alone();
    let scenario = catch_up::Scenario {
        revisions: 6_000,
        rate: 50,
        phase: Duration::from_secs(2),
        seed: 1,
        wal_keep_bytes: None,
        catch_up_bytes_per_second: None,
        apart: false,
        rounds: 1,
    };
    let report = catch_up::run(scenario, &Interrupt::never(), |line| println!("{line}")).unwrap();
    println!("{report}");
    assert_eq!(report.returns.len(), 2);
    for back in &report.returns {
        assert!(back.during.count() > 0, "{}: nobody was answered", back.how);
        assert_eq!(back.during.failed, 0, "{}", back.how);
        let memory = [back.leader_memory.peak, back.follower_memory.peak];
        assert!(memory.iter().all(|peak| (1..MEMORY_MIB_MAX).contains(peak)), "{}: {memory:?} MiB", back.how);
    }
}

/// Peers close connections on which nothing is acknowledged: the next retransmission would come three quarters of a
/// minute after this cut. The cluster has no load and mostly waits, so another one may run concurrently.
#[test]
fn a_follower_that_was_cut_off_serves_soon_after_the_network_is_back() {
    let after = cut_off::run(Duration::from_secs(55), 1).unwrap();
    println!("served {after:?} after the cut");
    assert!(after < Duration::from_secs(40), "{after:?}");
}

#[test]
fn a_follower_whose_connections_to_a_healthy_leader_are_refused_does_not_depose_it() {
    let report = refused::run(1).unwrap();
    assert!(report.campaigned_early && report.terms[0] == report.terms[1], "{report:?}");
}

#[test]
fn leadership_leaves_a_stalled_disk_and_five_members_serve_with_two_dead() {
    let _one = alone();
    let scenario = liveness::Scenario { stalls: 1, rate: 50, phase: Duration::from_secs(2), seed: 1 };
    let report = liveness::run(scenario, &Interrupt::never(), |line| println!("{line}")).unwrap();
    println!("{report}");
    assert!(report.kills.iter().chain(&report.stalls).all(|stall| stall.moved.is_some()), "{report}");
    assert!(report.two_dead.count() > 0, "{report}");
    assert_eq!(report.two_dead.failed, 0, "{report}");
}

#[test]
fn a_leader_that_reaches_only_one_follower_is_replaced() {
    let _one = alone();
    let (servers, rows) = (vec![quorate_testkit::quorate_path()], vec![slow_member::Row::LeaderLinkBroken]);
    let scenario = slow_member::Scenario { servers, rows, rounds: 1, duration: Duration::from_secs(15) };
    let measured = slow_member::run(&scenario, &Interrupt::never(), |round| println!("{round}")).unwrap();
    assert!(measured[0].new_terms >= 1.0, "{}", measured[0]);
}
