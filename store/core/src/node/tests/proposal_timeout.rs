//! Tests that a proposal lives only as long as its client waits for it.

use super::hand::Hand;
use super::*;

/// Longer than any of these tests takes.
const LONG_MS: u64 = 60_000;

fn is_done(hand: &Hand, counter: u64) -> bool {
    hand.cluster.world.acknowledged.contains_key(&counter)
}

/// Three members with leader 1. Member 3 gets no messages and has noticed that.
fn cut_off() -> Hand {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    hand.isolate(3);
    hand.pass(3 * ELECTION_TICKS);
    assert_eq!(hand.status(3).leader, 0);
    hand
}

fn heal(hand: &mut Hand) {
    hand.cut.clear();
    hand.pass(3 * ELECTION_TICKS);
    hand.assert_works(3);
}

#[test]
fn a_proposal_that_timed_out_without_a_leader_is_not_proposed_to_a_later_one() {
    let mut hand = cut_off();
    let given_up = hand.propose_within(3, 5 * TICK_MS);
    let wanted = hand.propose_within(3, LONG_MS);
    let given_up_behind_it = hand.propose_within(3, 5 * TICK_MS);
    hand.pass(7);
    heal(&mut hand);
    assert_eq!([given_up, wanted, given_up_behind_it].map(|one| is_done(&hand, one)), [false, true, false]);
}

#[test]
fn a_withdrawn_proposal_is_not_proposed() {
    let mut hand = cut_off();
    let counters = [(); 3].map(|()| hand.propose_within(3, LONG_MS));
    let boot = hand.host(3).disk.boot;
    for counter in [counters[0], counters[2]] {
        hand.act(3, Some(Event::Withdraw(CommandId { member: 3, boot, counter })));
    }
    heal(&mut hand);
    assert_eq!(counters.map(|one| is_done(&hand, one)), [false, true, false]);
}

#[test]
fn a_pause_counts_as_time_that_the_client_waited() {
    let mut hand = cut_off();
    let given_up = hand.propose_within(3, LONG_MS);
    hand.act(3, Some(Event::Paused { ms: 2 * LONG_MS }));
    let wanted = hand.propose_within(3, LONG_MS);
    heal(&mut hand);
    assert_eq!([given_up, wanted].map(|one| is_done(&hand, one)), [false, true]);
}

#[test]
fn a_forwarded_proposal_carries_its_clients_timeout() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    // The leader proposes nothing while it transfers leadership to a member that does not respond.
    hand.cut.extend([(1, 2), (2, 1)]);
    hand.act(1, Some(Event::Transfer { to: 2 }));
    let given_up = hand.propose_within(3, 3 * TICK_MS);
    let wanted = hand.propose_within(3, LONG_MS);
    hand.pass_of(&[1, 3], 3 * ELECTION_TICKS);
    assert_eq!(hand.status(1).role, Role::Leader);
    assert_eq!([given_up, wanted].map(|one| is_done(&hand, one)), [false, true]);
}

#[test]
fn a_leader_that_was_paused_rejects_proposals_that_may_be_stale() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    let term = hand.status(1).term;
    let is_given_back = |hand: &mut Hand, counter| {
        let id = CommandId { member: 3, boot: 9, counter };
        let proposals = vec![Proposal {
            id,
            payload: Payload::Command(Bytes::from(counter.to_be_bytes().to_vec())),
            patience_ms: Some(300),
        }];
        hand.act(1, Some(Event::Forwarded { from: 3, boot: 9, sequence: counter, term, proposals }));
        hand.cluster.network.iter().any(|(_, _, event)| matches!(event, Event::Refused { .. }))
    };
    hand.act(1, Some(Event::Paused { ms: TICK_MS }));
    assert!(!is_given_back(&mut hand, 901));
    hand.act(1, Some(Event::Paused { ms: LONG_MS }));
    assert!(is_given_back(&mut hand, 902));
    hand.pass(3);
    assert!(!is_given_back(&mut hand, 903));
}

/// Seed 490149128286 of commit db82ea1d.
#[test]
fn a_former_leader_does_not_restart_the_timeout_of_a_rejected_proposal_of_another_member() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    let id = CommandId { member: 3, boot: 9, counter: 901 };
    let proposals =
        vec![Proposal { id, payload: Payload::Command(Bytes::from_static(b"put")), patience_ms: Some(300) }];
    hand.act(2, Some(Event::Refused { proposals: proposals.clone() }));
    let sent = &hand.cluster.network[..];
    assert!(matches!(sent, [(2, 3, Event::Refused { proposals: returned })] if *returned == proposals), "{sent:?}");
}
