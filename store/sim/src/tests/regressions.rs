//! Schedules that random seeds once failed on. Any change of timing gives a seed another schedule, so these tests script
//! the steps, and assert that they reach the critical state.

use quorate_core::command::Request;
use quorate_core::feature;
use quorate_core::log::{Entry, EntryKind, MemberId};
use quorate_core::membership::{Change, Member};
use quorate_core::node::{Effect, Event, FlushPolicy};
use quorate_core::wal_format;

use crate::chance::Chance;
use crate::cluster::Cluster;
use crate::event::What;
use crate::host::{Process, member, peer_url};
use crate::leases::propose;
use crate::log::Log;
use crate::{Options, trace};

/// Time for one step of a script: several election timeouts.
const STEP_MICROS: u64 = 4_000_000;

/// Members 1, 2 and 3 with registered disk ids, without faults, clients, an operator or flushes.
pub(super) fn three_voters() -> Cluster {
    let default = Options::default();
    let flush = FlushPolicy { bytes_max: 1 << 30, age_ms_max: 3_600_000, ..default.flush };
    let options = Options { fault_micros: 600_000_000, flush, ..default };
    trace::begin(options.keep);
    let mut clusters = (1..).map(|seed| Cluster::new(seed, options.clone()));
    let mut cluster = clusters.find(|cluster| cluster.hosts.values().count() == 3).unwrap();
    cluster.env.faults = false;
    cluster.hosts.values_mut().for_each(|host| host.knows = feature::KNOWN);
    step(&mut cluster);
    propose(process(&mut cluster, 1), Request::FeatureLevel(feature::KNOWN));
    step(&mut cluster);
    assert!(process(&mut cluster, 1).machine.membership().members().all(|member| !member.disk_id.is_empty()));
    cluster
}

fn step(cluster: &mut Cluster) {
    cluster.run_until(cluster.env.now + STEP_MICROS);
    assert!(!cluster.env.world.is_over(), "{:?}\n{}", cluster.env.world.violation, trace::text());
}

pub(super) fn process(cluster: &mut Cluster, id: MemberId) -> &mut Process {
    cluster.hosts.process_mut(id).unwrap()
}

fn stop(cluster: &mut Cluster, id: MemberId) {
    cluster.with(id, |cluster, host| {
        host.crash(cluster, false);
        host.broken = Some("stopped".to_owned());
    });
}

fn start(cluster: &mut Cluster, id: MemberId) {
    cluster.with(id, |cluster, host| {
        host.broken = None;
        host.start(cluster);
    });
}

fn change(cluster: &mut Cluster, change: Change) {
    let observed = cluster.hosts.see().unwrap();
    cluster.propose_change(&observed, change);
    step(cluster);
}

/// Seed 881204567 of commit de479461.
#[test]
fn a_member_that_replays_configurations_without_disk_ids_rejects_an_empty_disk() {
    let mut cluster = three_voters();
    (1..=3).for_each(|id| stop(&mut cluster, id));
    cluster.with(3, |_, host| host.dir.lose_disk(1));
    start(&mut cluster, 3);
    step(&mut cluster);
    start(&mut cluster, 1);
    while process(&mut cluster, 1).machine.membership().voters() < 3 {
        cluster.with(1, |cluster, host| host.worked(cluster));
    }
    assert_eq!(process(&mut cluster, 1).lines.known.get(3).unwrap().disk_id, "", "the id is not applied yet");
    for (from, to, is_accepted) in [(3, 1, false), (1, 3, false), (1, 2, true)] {
        start(&mut cluster, to);
        cluster.with(from, |cluster, host| {
            assert_eq!(host.process.as_mut().unwrap().lines.call(cluster, to), is_accepted, "{from} dials {to}");
        });
    }
}

/// Seed 881203433 of commit de479461, and seed 881203322 with five members.
#[test]
fn a_commit_hint_in_an_old_copy_proves_that_its_last_group_was_synced() {
    let mut log = Log::new(1, 1);
    log.open(0).unwrap();
    let [copy, _] = [1, 2].map(|index| {
        log.write(None, &[Entry { index, term: 1, kind: EntryKind::Normal, data: "data".into() }], None);
        log.adopt(true);
        log.hint(index);
        log.backup()
    });
    log.restore(copy);
    log.open(0).unwrap();
    let group = log.last_group_on_disk(0).unwrap();
    log.corrupt_last_group(&group, &mut Chance::new(1));
    assert!(matches!(log.open(0), Err(wal_format::Error::Synced { .. })));
    assert!(group.is_proven, "the checker expects that rejection");
}

/// Seed 881206397 of commit de479461.
#[test]
fn a_voter_with_a_wrong_url_whose_peers_were_all_replaced_returns_at_that_url() {
    assert_returns_at_wrong_url(&[3, 4], |cluster| change(cluster, Change::Remove(2)));
}

/// Seed 81231042165 of commit db82ea1d.
#[test]
fn a_voter_with_a_wrong_url_whose_last_known_peer_lost_its_disk_returns_at_that_url() {
    assert_returns_at_wrong_url(&[2, 3, 4], |cluster| {
        stop(cluster, 2);
        cluster.with(2, |_, host| host.dir.lose_disk(1));
    });
}

/// While member 3 is down with a wrong URL, member 4 replaces member 1, and member 2 is lost.
fn assert_returns_at_wrong_url(voters: &[MemberId], lose_second: fn(&mut Cluster)) {
    let mut cluster = three_voters();
    cluster.mistype_url(3, peer_url(3, 1));
    step(&mut cluster);
    stop(&mut cluster, 3);
    step(&mut cluster);
    let add = Change::AddLearner(Member { learner: true, ..member(4) });
    for next in [add, Change::Promote(4), Change::Remove(1)] {
        change(&mut cluster, next);
    }
    lose_second(&mut cluster);
    start(&mut cluster, 3);
    step(&mut cluster);
    assert_eq!(process(&mut cluster, 4).machine.conf_state().voters, voters);
    assert!(cluster.hosts.leader().is_none(), "neither voter has the other's address");
    cluster.look_for_moved();
    step(&mut cluster);
    assert!(cluster.hosts.leader().is_some());
}

/// Seed 753602533489 of commit 14d01fc6.
#[test]
fn a_mistyped_url_is_corrected_although_the_leader_has_not_applied_it_at_the_first_check() {
    let mut cluster = three_voters();
    let leader = cluster.hosts.leader().unwrap().id;
    let follower = leader % 3 + 1;
    let url_at =
        |cluster: &mut Cluster, id| process(cluster, id).machine.membership().get(follower).unwrap().peer_urls.clone();
    let (actual, mistyped) = ([peer_url(follower, 0)], [peer_url(follower, 1)]);
    cluster.mistype_url(follower, mistyped[0].clone());
    let (end, mut delayed) = (cluster.env.now + STEP_MICROS, Vec::new());
    while url_at(&mut cluster, follower) != mistyped {
        match cluster.env.next_before(end).unwrap() {
            event @ What::Worked { id, .. } if id == leader => delayed.push(event),
            event => cluster.happen(event),
        }
    }
    assert_eq!(url_at(&mut cluster, leader), actual, "the leader has not applied the update");
    cluster.look_for_moved();
    delayed.into_iter().for_each(|event| cluster.happen(event));
    step(&mut cluster);
    assert_eq!(url_at(&mut cluster, leader), actual);
}

#[test]
fn members_with_adjacent_ids_that_start_together_draw_different_election_timeouts() {
    let mut cluster = three_voters();
    (1..=3).for_each(|id| stop(&mut cluster, id));
    (2..=3).for_each(|id| start(&mut cluster, id));
    // Enough to replay the logs, and less than an election timeout.
    cluster.run_until(cluster.env.now + 300_000);
    let [second, third] = [2, 3].map(|id| {
        let node = &mut process(&mut cluster, id).node;
        let campaigns = |_: &u32| node.turn([Event::Tick]).iter().any(|effect| matches!(effect, Effect::Send(_)));
        let ticks: Vec<u32> = (0..200).filter(campaigns).take(8).collect();
        ticks.windows(2).map(|pair| pair[1] - pair[0]).collect::<Vec<_>>()
    });
    assert_ne!(second, third);
}

/// Seed 939469195392 with a distance of 30 ms, and seed 936745750741, of commit 5c68d1f0.
#[test]
fn an_entry_that_is_applied_but_not_synced_does_not_count_as_durable() {
    let mut cluster = three_voters();
    let leader = cluster.hosts.leader().unwrap().id;
    let slow = leader % 3 + 1;
    let has_synced = |cluster: &mut Cluster| {
        let host = &cluster.hosts[&slow];
        (host.process.as_ref().unwrap().has_synced_applied(&host.dir), host.has_heard_of_disk(leader))
    };
    assert_eq!(has_synced(&mut cluster), (true, true));
    cluster.with(slow, |_, host| host.fsync_micros = 4 * STEP_MICROS);
    propose(process(&mut cluster, leader), Request::FeatureLevel(feature::KNOWN));
    cluster.run_until(cluster.env.now + 400_000);
    assert_eq!(has_synced(&mut cluster), (false, false));
}

/// Seed 709280648723 of commit 417b2a77. A sole voter has no peer to repair it from.
#[test]
fn a_member_that_missed_its_removal_does_not_count_for_an_intact_majority() {
    let mut cluster = three_voters();
    stop(&mut cluster, 1);
    step(&mut cluster);
    [1, 3].into_iter().for_each(|id| change(&mut cluster, Change::Remove(id)));
    assert_eq!(cluster.newest_configuration.1.voters, [2]);
    stop(&mut cluster, 2);
    cluster.with(2, |_, host| host.dir.repair.quarantined = true);
    cluster.with(1, |_, host| host.removed = false);
    [1, 2].into_iter().for_each(|id| start(&mut cluster, id));
    step(&mut cluster);
    assert_eq!(process(&mut cluster, 1).machine.conf_state().voters, [1, 2, 3]);
    cluster.give_up_without_intact_majority();
    assert!(cluster.env.world.is_over());
}
