//! Known ways in which a read could become stale. The harness checks that the index of each confirmed read covers everything that was
//! acknowledged to any client before the read was requested (`Cluster::perform`).

use super::hand::Hand;
use super::*;

fn three() -> Hand {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    hand.assert_works(1);
    hand
}

fn waiting(hand: &Hand, id: MemberId) -> usize {
    hand.host(id).reads.len()
}

/// For an election timeout this member neither gets nor sends messages. After that it votes for others.
fn forget_leader(hand: &mut Hand, id: MemberId) {
    (0..ELECTION_TICKS).for_each(|_| hand.tick(id));
    hand.cluster.network.clear();
}

/// Member 2 becomes leader instead of 1 and acknowledges a write. Member 1 gets no message about that.
fn another_leads(hand: &mut Hand) {
    hand.isolate(1);
    forget_leader(hand, 3);
    hand.elect(2);
    hand.assert_works(2);
    assert_eq!(hand.status(1).role, Role::Leader, "it was not told");
}

#[test]
fn a_paused_old_leader_confirms_no_read_requested_after_the_pause() {
    let mut hand = three();
    another_leads(&mut hand);
    hand.read(1);
    hand.settle();
    hand.tick(1);
    hand.settle();
    assert_eq!(waiting(&hand, 1), 1);
    hand.cut.clear();
    hand.pass(3 * ELECTION_TICKS);
    assert_eq!(waiting(&hand, 1), 0, "the new leader confirmed it");
}

#[test]
fn a_follower_reads_across_a_network_that_is_slower_than_the_round_timeout() {
    let mut hand = three();
    hand.read(2);
    // Each message takes seven ticks. There are four: to the leader, to the majority, back to the leader, and back to this member.
    let mut line: VecDeque<Vec<_>> = (0..6).map(|_| Vec::new()).collect();
    for tick in 0..4 * 7 {
        assert_eq!(waiting(&hand, 2), 1, "at tick {tick}");
        line.push_back(std::mem::take(&mut hand.cluster.network));
        hand.cluster.network = line.pop_front().unwrap();
        hand.deliver();
        [1, 2, 3].iter().for_each(|id| hand.tick(*id));
    }
    assert_eq!(waiting(&hand, 2), 0, "the first round is answered, late as it is");
}

#[test]
fn late_responses_to_an_old_leader_confirm_only_earlier_reads() {
    let mut hand = three();
    hand.read(1);
    hand.deliver();
    let responses = std::mem::take(&mut hand.cluster.network);
    assert!(!responses.is_empty(), "the answers to its round");
    another_leads(&mut hand);
    hand.read(1);
    hand.cluster.network = responses;
    hand.cut.clear();
    // They are from its own term, and as far as it knows it still leads.
    hand.deliver();
    assert_eq!(waiting(&hand, 1), 1, "the second read needs a round of its own");
    hand.pass(3 * ELECTION_TICKS);
    assert_eq!(waiting(&hand, 1), 0);
}

#[test]
fn the_response_of_a_replaced_leader_confirms_nothing() {
    let mut hand = three();
    hand.read(3);
    // The request, the leader's round and its confirmations have arrived. The response to member 3 is in flight.
    for _ in 0..3 {
        hand.deliver();
    }
    let late = std::mem::take(&mut hand.cluster.network);
    assert!(late.iter().any(|(from, to, _)| (*from, *to) == (1, 3)), "{late:?}");
    another_leads(&mut hand);
    assert_eq!(hand.status(3).leader, 2);
    hand.read(3);
    hand.cluster.network.extend(late);
    hand.cut.clear();
    hand.settle();
    hand.pass(ELECTION_TICKS);
    assert_eq!(waiting(&hand, 3), 0, "a round of the new leader confirmed both");
}

#[test]
fn a_leader_that_has_committed_nothing_in_its_term_confirms_nothing() {
    let mut hand = three();
    hand.isolate(1);
    forget_leader(&mut hand, 3);
    // Member 2 gets the vote of 3. Later messages of 3 are lost.
    while hand.status(2).role != Role::Leader {
        if hand.cluster.network.is_empty() {
            hand.tick(2);
        }
        hand.deliver();
    }
    hand.cut.insert((3, 2));
    hand.settle();
    hand.read(2);
    hand.read(3);
    hand.tick(2);
    hand.settle();
    assert!(!hand.status(2).leads_with_commit);
    assert_eq!((waiting(&hand, 2), waiting(&hand, 3)), (1, 1));
    hand.cut.clear();
    hand.pass(4 * ELECTION_TICKS);
    assert_eq!((waiting(&hand, 2), waiting(&hand, 3)), (0, 0));
}

#[test]
fn round_contexts_are_never_reused() {
    let mut contexts = BTreeSet::new();
    for (member, boot) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
        let mut rounds = read::Rounds::new(member, boot);
        for _ in 0..1_000 {
            assert!(contexts.insert(rounds.next_context()), "member {member}, boot {boot}");
        }
    }
}

#[test]
fn a_sole_member_confirms_reads_locally_until_another_is_added_and_after_it_is_removed() {
    let mut hand = Hand::found(&[1], 2);
    assert_eq!(hand.status(1).alone, 0, "it does not lead yet");
    hand.elect(1);
    hand.assert_works(1);
    assert_eq!(hand.status(1).alone, hand.status(1).term);
    hand.change(1, Change::AddLearner(Member { learner: true, ..member(2) }));
    assert_eq!(hand.status(1).alone, 0, "a learner may apply what this member has not");
    hand.settle();
    hand.change(1, Change::Remove(2));
    hand.pass(3 * ELECTION_TICKS);
    assert_eq!(hand.status(1).alone, hand.status(1).term);
    hand.restart(1);
    assert_eq!(hand.status(1).alone, 0, "it has to know first what it acknowledged before");
}

#[test]
fn a_member_with_peers_or_a_fence_does_not_confirm_reads_locally() {
    let hand = three();
    assert_eq!([1, 2, 3].map(|id| hand.status(id).alone), [0; 3]);
    let mut hand = Hand::found(&[1], 1);
    hand.elect(1);
    assert!(hand.status(1).alone > 0);
    hand.act(1, Some(Event::Fence { fenced: true }));
    assert_eq!(hand.status(1).alone, 0);
}
