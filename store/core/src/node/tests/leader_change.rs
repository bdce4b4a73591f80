//! Tests what becomes of the proposals that are in flight when the leader changes.

use super::hand::Hand;
use super::*;
use crate::feature::BOUND_PROPOSALS;

const LONG_MS: u64 = 60_000;

fn led_by_1(level: u32) -> Hand {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.cluster.level = level;
    hand.elect(1);
    hand
}

/// Members 2 and 3 elect member 2.
fn replace_leader(hand: &mut Hand) {
    hand.isolate(1);
    hand.pass_of(&[3], 2 * ELECTION_TICKS);
    hand.elect(2);
}

fn is_done(hand: &Hand, counter: u64) -> bool {
    hand.cluster.world.acknowledged.contains_key(&counter)
}

#[test]
fn lost_proposals_of_a_follower_and_of_the_former_leader_are_proposed_again() {
    let mut hand = led_by_1(BOUND_PROPOSALS);
    hand.isolate(1);
    let [of_leader, of_follower, withdrawn] = [1, 2, 2].map(|id| hand.propose_within(id, LONG_MS));
    let timed_out = hand.propose_within(2, 2 * TICK_MS);
    hand.act(2, Some(Event::Withdraw(CommandId { member: 2, boot: 1, counter: withdrawn })));
    replace_leader(&mut hand);
    assert!(is_done(&hand, of_follower));
    hand.cut.clear();
    hand.pass(ELECTION_TICKS);
    assert_eq!([of_leader, withdrawn, timed_out].map(|counter| is_done(&hand, counter)), [true, false, false]);
}

/// The cluster fails the test if a proposal is applied twice.
#[test]
fn a_proposal_that_the_next_leader_commits_is_not_proposed_again() {
    let mut hand = led_by_1(BOUND_PROPOSALS);
    let counter = hand.propose_within(2, LONG_MS);
    hand.deliver();
    hand.deliver();
    assert!(!is_done(&hand, counter));
    replace_leader(&mut hand);
    assert!(is_done(&hand, counter));
}

#[test]
fn a_former_leader_returns_queued_proposals_and_a_late_rejection_does_not_duplicate_one() {
    let mut hand = led_by_1(BOUND_PROPOSALS);
    hand.cut.insert((1, 3));
    hand.act(1, Some(Event::Transfer { to: 2 }));
    let counter = hand.propose_within(3, LONG_MS);
    let mut rejection = None;
    let is_repeated = |(from, to, event): &(MemberId, MemberId, Event)| {
        (*from, *to) == (3, 2) && matches!(event, Event::Forwarded { .. })
    };
    for _ in 0..20 {
        let network = &mut hand.cluster.network;
        if let Some(at) = network.iter().position(|(.., event)| matches!(event, Event::Refused { .. })) {
            rejection = Some(network.remove(at).2);
        }
        if network.iter().any(is_repeated) {
            break;
        }
        hand.deliver();
    }
    assert!(rejection.is_some() && hand.cluster.network.iter().any(is_repeated) && !is_done(&hand, counter));
    hand.act(3, rejection);
    hand.pass(3);
    assert!(is_done(&hand, counter));
}

#[test]
fn below_the_feature_level_a_proposal_fails_only_once_its_leader_is_down() {
    let mut hand = led_by_1(BOUND_PROPOSALS - 1);
    hand.isolate(1);
    let counter = hand.propose_within(2, LONG_MS);
    replace_leader(&mut hand);
    assert_eq!(hand.cluster.world.unknown, [0; 0], "an earlier version may still pass it on");
    hand.act(2, Some(Event::PeerDown { id: 1 }));
    hand.settle();
    assert_eq!((&hand.cluster.world.unknown[..], is_done(&hand, counter)), (&[counter][..], false));
}

#[test]
fn no_proposal_is_applied_twice_under_any_crash() {
    for seed in 41..=60 {
        run_at(BOUND_PROPOSALS, seed, |_| {});
    }
}
