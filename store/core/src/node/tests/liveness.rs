//! Tests leadership stability: no repeated elections, tolerance of a failed minority, and learners.

use super::hand::Hand;
use super::*;

#[test]
fn five_members_continue_with_two_down() {
    let mut hand = Hand::found(&[1, 2, 3, 4, 5], 5);
    hand.elect(1);
    // The leader is one of them.
    hand.stop(1);
    hand.stop(2);
    hand.pass_of(&[3, 4, 5], 6 * ELECTION_TICKS);
    let leader = hand.cluster.leader().unwrap();
    let term = hand.status(leader).term;
    for _ in 0..20 {
        hand.assert_works(leader);
        hand.pass_of(&[3, 4, 5], ELECTION_TICKS);
    }
    assert_eq!((hand.status(leader).role, hand.status(leader).term), (Role::Leader, term), "nobody campaigned again");
}

#[test]
fn a_member_that_returns_from_a_long_partition_does_not_disrupt_the_cluster() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    let term = hand.status(1).term;
    for id in [2, 3] {
        hand.isolate(id);
        // Its clock runs, so it asks for votes many times.
        hand.pass(30 * ELECTION_TICKS);
        hand.cut.clear();
        hand.pass(3 * ELECTION_TICKS);
        assert_eq!((hand.status(1).role, hand.status(1).term), (Role::Leader, term), "member {id} came back");
        hand.assert_works(1);
    }
}

#[test]
fn at_most_two_terms_pass_after_all_members_were_paused() {
    let mut hand = Hand::found(&[1, 2, 3, 4, 5], 5);
    hand.elect(1);
    let term = hand.status(1).term;
    // All clocks advance without any message, as after a host was suspended. Then all sent messages arrive together.
    for _ in 0..3 * ELECTION_TICKS {
        for id in 1..=5 {
            hand.tick(id);
        }
    }
    hand.settle();
    hand.pass(6 * ELECTION_TICKS);
    let leader = hand.cluster.leader().unwrap();
    assert!(hand.status(leader).term <= term + 2, "term {term}, then {}", hand.status(leader).term);
    hand.assert_works(leader);
}

#[test]
fn a_learner_never_campaigns_and_its_vote_is_never_asked() {
    let mut hand = Hand::found(&[1, 2], 4);
    hand.elect(1);
    for id in [3, 4] {
        hand.change(1, Change::AddLearner(Member { learner: true, ..member(id) }));
        hand.settle();
        hand.pass(2);
    }
    let term = hand.status(3).term;
    hand.stop(1);
    hand.pass_of(&[2, 3, 4], 20 * ELECTION_TICKS);
    // Two learners and one of two voters are not a majority, and the learners do not even campaign.
    for id in [3, 4] {
        assert_eq!((hand.status(id).role, hand.status(id).term), (Role::Follower, term));
    }
    assert_ne!(hand.status(2).role, Role::Leader);
}

#[test]
fn a_rejected_proposal_is_forwarded_to_the_same_leader_again_only_at_the_next_tick() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    let counter = hand.propose(2);
    let Some((2, 1, Event::Forwarded { proposals, .. })) = hand.cluster.network.pop() else {
        panic!("{:?}", hand.cluster.network)
    };
    hand.act(2, Some(Event::Refused { proposals }));
    assert!(hand.cluster.network.is_empty(), "it would be given back again, without end: {:?}", hand.cluster.network);
    hand.tick(2);
    hand.settle();
    assert!(hand.cluster.world.acknowledged.contains_key(&counter));
}

#[test]
fn a_leader_accepts_proposals_from_a_member_that_runs_on_an_old_copy_of_its_data() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    hand.restart(3);
    hand.pass(1);
    hand.assert_works(3);
    // The copy was made before the last start, so it has a lower boot number.
    hand.stop(3);
    hand.cluster.hosts.get_mut(&3).unwrap().disk.boot = 0;
    hand.restart(3);
    hand.pass(1);
    hand.assert_works(3);
}

#[test]
fn a_transfer_request_that_reaches_a_follower_is_not_forwarded() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    hand.act(2, Some(Event::Transfer { to: 3 }));
    assert!(hand.cluster.network.is_empty(), "{:?}", hand.cluster.network);
}
