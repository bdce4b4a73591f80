//! Tests a member that has lost acknowledged entries, and knows it.

use super::hand::Hand;
use super::*;

const LONG: usize = 5 * ELECTION_TICKS;

fn led_by_first() -> Hand {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    (1..=3).for_each(|id| hand.act(id, None));
    hand.elect(1);
    hand
}

/// Restarts a member with nothing but the bootstrap entries.
fn lose_log(hand: &mut Hand, id: MemberId) {
    let disk = &mut hand.cluster.hosts.get_mut(&id).unwrap().disk;
    *disk = Disk { boot: disk.boot, recovering: true, ..Disk::bootstrapped(&[1, 2, 3]) };
    hand.restart(id);
}

#[test]
fn it_elects_no_member_that_lacks_what_it_acknowledged_and_recovers_when_the_leader_returns() {
    let mut hand = led_by_first();
    hand.isolate(3);
    hand.assert_works(1);
    hand.stop(1);
    lose_log(&mut hand, 2);
    hand.cut.clear();
    hand.pass(LONG);
    assert_eq!([2, 3].map(|id| hand.status(id).leader), [0, 0]);

    hand.restart(1);
    hand.pass(LONG);
    assert!(!hand.node(2).is_recovering_log());
    hand.stop(1);
    hand.pass(LONG);
    hand.assert_works(2);
}

#[test]
fn it_counts_for_no_commit_and_no_read_until_the_others_have_committed_the_barrier() {
    let mut hand = led_by_first();
    hand.assert_works(1);
    lose_log(&mut hand, 2);
    hand.isolate(3);
    let commit = hand.status(1).commit;
    hand.propose(1);
    hand.read(1);
    hand.pass(ELECTION_TICKS / 2);
    assert_eq!((hand.status(1).commit, hand.cluster.world.confirmed_reads), (commit, 0));
    assert!(hand.node(2).is_recovering_log());
}

#[test]
fn it_recovers_only_when_the_barrier_is_durable() {
    let mut hand = led_by_first();
    lose_log(&mut hand, 2);
    hand.pass(1);
    hand.stalled.insert(2);
    hand.pass(LONG);
    assert_eq!(hand.node(2).last_index(), hand.node(1).last_index());
    assert!(hand.node(2).is_recovering_log());
}

#[test]
fn a_late_acknowledgement_of_lost_entries_is_ignored() {
    let mut hand = led_by_first();
    hand.propose(1);
    hand.deliver();
    let late: Vec<_> = hand.cluster.network.extract_if(.., |(from, ..)| *from == 2).collect();
    assert!(!late.is_empty());
    lose_log(&mut hand, 2);
    hand.pass(1);
    hand.cluster.network.extend(late);
    hand.settle();
    hand.pass(LONG);
    hand.isolate(3);
    hand.assert_works(1);
}
