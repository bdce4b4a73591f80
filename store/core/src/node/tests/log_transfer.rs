//! Tests an election in which a member without its database has the newest log.

use super::hand::Hand;
use super::*;

/// Commits an entry on members 1 and 2. Then 1 is lost, 2 loses its database, and 3 must lead with that entry.
fn assert_third_takes_over(hand: &mut Hand) {
    hand.assert_works(1);
    let committed = hand.host(1).disk.log.lock().unwrap().clone();
    hand.stop(1);
    hand.cluster.hosts.get_mut(&2).unwrap().disk.without_database = true;
    hand.restart(2);
    hand.cut.clear();
    hand.pass(5 * ELECTION_TICKS);
    hand.assert_works(3);
    assert!(hand.host(3).disk.log.lock().unwrap().starts_with(&committed));
}

fn led_by(leader: MemberId) -> Hand {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    (1..=3).for_each(|id| hand.act(id, None));
    hand.elect(leader);
    hand.isolate(3);
    hand
}

#[test]
fn the_candidate_appends_the_entries_that_it_lacks() {
    assert_third_takes_over(&mut led_by(1));
}

#[test]
fn the_candidate_replaces_its_uncommitted_entries_of_an_earlier_term() {
    let mut hand = led_by(3);
    (0..5).for_each(|_| _ = hand.propose(3));
    hand.restart(3);
    hand.restart(2);
    hand.elect(1);
    let term = hand.status(1).term;
    assert_third_takes_over(&mut hand);
    assert_eq!(hand.status(3).term, term + 2, "it leaves the term before it campaigns");
}

/// Simulator seeds 563115579755 and 386458179169 of commit 3b065b4b.
#[test]
fn a_requested_rebuild_does_not_prevent_the_election() {
    let mut hand = led_by(1);
    hand.act(3, Some(Event::Database(DatabaseState::AwaitingSnapshot)));
    assert_third_takes_over(&mut hand);
}

#[test]
fn a_learner_gets_the_entries_of_the_last_voter_without_changing_the_term() {
    let mut hand = Hand::found(&[1, 2, 3], 4);
    hand.elect(1);
    hand.change(1, Change::AddLearner(Member { learner: true, ..member(4) }));
    hand.pass(3);
    hand.isolate(4);
    hand.assert_works(1);
    let (committed, term) = (hand.host(1).disk.log.lock().unwrap().clone(), hand.status(1).term);
    assert_ne!(*hand.host(4).disk.log.lock().unwrap(), committed);
    hand.stop(1);
    hand.stop(3);
    hand.cluster.hosts.get_mut(&2).unwrap().disk.without_database = true;
    hand.restart(2);
    hand.cut.clear();
    hand.pass(3 * ELECTION_TICKS);
    assert_eq!(*hand.host(4).disk.log.lock().unwrap(), committed);
    assert_eq!([hand.status(2).term, hand.status(4).term], [term; 2]);
}
