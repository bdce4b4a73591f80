//! Reads and writes at a follower in one round trip. The harness checks that no confirmed read misses an entry that any member has applied.

use super::hand::Hand;
use super::*;
use crate::feature::ONE_ROUND_TRIP;

/// Members that have measured this round trip, led by member 1. Further members up to `last` are new.
fn measured(voters: &[MemberId], last: MemberId, round_trip_ms: u64) -> Hand {
    let mut hand = Hand::found(voters, last);
    hand.cluster.level = ONE_ROUND_TRIP;
    hand.elect(1);
    for _ in 0..4 * ELECTION_TICKS {
        let now_us = hand.cluster.now_us.unwrap_or(0) + TICK_MS * 1_000;
        hand.cluster.now_us = Some(now_us / (TICK_MS * 1_000) * TICK_MS * 1_000);
        voters.iter().for_each(|id| hand.tick(*id));
        hand.cluster.now_us = hand.cluster.now_us.map(|now_us| now_us + round_trip_ms * 500);
        hand.settle();
    }
    hand.assert_works(1);
    hand
}

fn distant() -> Hand {
    measured(&[1, 2, 3], 3, 50)
}

/// How many one-way trips a read takes.
fn read_trips(hand: &mut Hand, id: MemberId) -> Option<usize> {
    hand.read(id);
    let trips = (1..10).find(|_| {
        hand.deliver();
        hand.host(id).reads.is_empty()
    });
    hand.settle();
    trips
}

/// How many one-way trips pass until a member has applied its own write. Later messages stay in flight.
fn write_trips(hand: &mut Hand, id: MemberId) -> Option<usize> {
    let applied = hand.status(id).applied;
    hand.propose(id);
    (1..10).find(|_| {
        hand.deliver();
        hand.status(id).applied > applied
    })
}

/// Member 2 acknowledges a write, of whose commit the leader does not learn. Member 3 lacks it.
fn commit_unnoticed(hand: &mut Hand) {
    hand.cut.insert((1, 3));
    assert_eq!(write_trips(hand, 2), Some(2));
    hand.cluster.network.clear();
    hand.cut.clear();
    assert!(hand.status(1).commit < hand.status(2).applied);
}

#[test]
fn a_follower_reads_in_one_round_trip_from_the_feature_level() {
    for voters in [&[1, 2][..], &[1, 2, 3], &[1, 2, 3, 4], &[1, 2, 3, 4, 5]] {
        let mut hand = measured(voters, 5, 0);
        assert_eq!(read_trips(&mut hand, 2), Some(2), "{voters:?}");
        hand.cluster.level = ONE_ROUND_TRIP - 1;
        assert_eq!(read_trips(&mut hand, 2), Some(4), "{voters:?}");
    }
}

#[test]
fn a_replaced_leader_and_one_follower_of_five_confirm_no_read() {
    let mut hand = measured(&[1, 2, 3, 4, 5], 5, 0);
    hand.cut.extend([1, 2].into_iter().flat_map(|id| (3..=5).flat_map(move |other| [(id, other), (other, id)])));
    hand.pass_of(&[3, 4, 5], 4 * ELECTION_TICKS);
    hand.assert_works(3);
    assert_eq!(read_trips(&mut hand, 2), None);
    // Now the other voters get the request, in a later term.
    hand.cut.retain(|(from, to)| *from == 1 || *to == 1);
    (0..6).for_each(|_| hand.tick(2));
    hand.settle();
    assert_eq!((hand.status(1).role, hand.host(2).reads.len()), (Role::Leader, 1));
}

#[test]
fn a_follower_of_five_that_reaches_only_the_leader_reads_through_it() {
    let mut hand = measured(&[1, 2, 3, 4, 5], 5, 0);
    hand.cut.extend((3..=5).flat_map(|other| [(2, other), (other, 2)]));
    assert_eq!(read_trips(&mut hand, 2), None);
    hand.pass(5);
    assert!(hand.host(2).reads.is_empty(), "the next round asks the leader for a quorum");
    hand.cluster.now_us = hand.cluster.now_us.map(|now_us| now_us + 2_000_000);
    hand.tick(2);
    hand.settle();
    assert_eq!(read_trips(&mut hand, 2), Some(4), "it no longer waits for silent members");
}

#[test]
fn a_follower_of_five_reads_through_the_leader_if_the_other_voters_are_farther_away() {
    let mut hand = measured(&[1, 2, 3, 4, 5], 5, 10);
    for _ in 0..2 * ELECTION_TICKS {
        let start_us = hand.cluster.now_us.unwrap().next_multiple_of(TICK_MS * 1_000);
        hand.cluster.now_us = Some(start_us);
        (1..=5).for_each(|id| hand.tick(id));
        let is_slow =
            |(from, to, _): &mut (MemberId, MemberId, Event)| [*from, *to].contains(&2) && *from != 1 && *to != 1;
        let slow = hand.cluster.network.extract_if(.., is_slow).collect();
        hand.cluster.now_us = Some(start_us + 5_000);
        hand.settle();
        (hand.cluster.now_us, hand.cluster.network) = (Some(start_us + 40_000), slow);
        hand.settle();
    }
    assert_eq!([2, 3].map(|id| read_trips(&mut hand, id)), [Some(4), Some(2)]);
}

#[test]
fn a_learner_does_not_count_itself() {
    let mut hand = measured(&[1, 2, 3], 4, 0);
    hand.change(1, Change::AddLearner(Member { learner: true, ..member(4) }));
    hand.pass(ELECTION_TICKS);
    assert!(read_trips(&mut hand, 4).is_some());
    hand.cut.extend([1, 4].into_iter().flat_map(|id| [(id, 2), (id, 3)]));
    assert_eq!(read_trips(&mut hand, 4), None);
}

#[test]
fn the_leader_confirms_its_term_for_a_follower_that_counts_other_voters() {
    let mut hand = measured(&[1, 2, 3], 4, 0);
    hand.stuck.insert(2);
    hand.change(1, Change::AddVoter(member(4)));
    hand.pass(ELECTION_TICKS);
    assert_eq!((hand.voters(1).len(), hand.voters(2).len()), (4, 3));
    assert_eq!(read_trips(&mut hand, 2), Some(4));
}

#[test]
fn a_follower_writes_in_one_round_trip_only_if_it_is_distant_and_two_voters_are_a_quorum() {
    assert_eq!(write_trips(&mut distant(), 2), Some(2));
    assert_eq!(write_trips(&mut measured(&[1, 2, 3], 3, 1), 2), Some(4));
    assert_eq!(write_trips(&mut measured(&[1, 2, 3, 4], 4, 50), 2), Some(4));
    let mut hand = distant();
    hand.cluster.level = ONE_ROUND_TRIP - 1;
    assert_eq!(write_trips(&mut hand, 2), Some(4));
}

#[test]
fn a_follower_commits_nothing_that_it_or_the_leader_has_not_synced() {
    for unsynced in [1, 2] {
        let mut hand = distant();
        hand.isolate(3);
        hand.stalled.insert(unsynced);
        assert_eq!(write_trips(&mut hand, 2), None, "member {unsynced}");
    }
}

#[test]
fn nothing_is_committed_early_during_a_membership_change() {
    let mut hand = distant();
    let commit = hand.status(2).commit;
    hand.change(1, Change::Remove(2));
    hand.propose(1);
    hand.deliver();
    assert_eq!((hand.status(2).commit, hand.node(2).last_index()), (commit, commit + 2));
}

#[test]
fn reads_wait_for_a_write_that_only_a_follower_knows_to_be_committed() {
    // A member below the level stands for an earlier version, whose request the leader drops.
    for (reader, is_earlier) in [(1, false), (3, false), (3, true)] {
        let mut hand = distant();
        commit_unnoticed(&mut hand);
        hand.isolate(2);
        hand.cluster.level -= u32::from(is_earlier);
        hand.read(reader);
        hand.cluster.level = ONE_ROUND_TRIP;
        hand.settle();
        hand.pass(ELECTION_TICKS);
        assert!(hand.host(reader).reads.is_empty(), "member {reader}");
    }
}

#[test]
fn the_next_leader_has_a_write_that_only_a_follower_knew_to_be_committed() {
    for lost in [1, 2] {
        let mut hand = distant();
        commit_unnoticed(&mut hand);
        let applied = hand.status(2).applied;
        hand.restart(1);
        hand.stop(lost);
        hand.pass(6 * ELECTION_TICKS);
        assert!(hand.status(3).applied > applied, "the harness compares the entries");
    }
}

#[test]
fn reads_resume_if_no_follower_can_sync_an_announced_entry() {
    let mut hand = distant();
    hand.stalled.extend([2, 3]);
    assert_eq!(write_trips(&mut hand, 2), None);
    assert_eq!([1, 2].map(|id| read_trips(&mut hand, id)), [None; 2]);
    for _ in 0..2 * ELECTION_TICKS {
        hand.propose(1);
        hand.pass(1);
    }
    assert!([1, 2].iter().all(|id| hand.host(*id).reads.is_empty()));
    assert_eq!([1, 2].map(|id| read_trips(&mut hand, id)), [Some(2); 2]);
}

#[test]
fn a_withdrawal_does_not_hide_an_acknowledged_write_even_if_its_follower_has_lost_it() {
    // With a later write, the restarted follower first gets an announcement, and otherwise the withdrawal.
    for (has_lost_it, has_later_write) in [(false, false), (true, false), (true, true)] {
        let mut hand = distant();
        commit_unnoticed(&mut hand);
        if has_lost_it {
            hand.host(2).disk.log.lock().unwrap().pop();
            hand.restart(2);
        }
        hand.stalled.insert(3);
        let commit = hand.status(1).commit;
        if has_later_write {
            hand.propose(1);
            hand.cluster
                .network
                .retain(|(_, _, event)| !matches!(event, Event::Message(message) if message.is_append()));
        }
        // Only heartbeats and their responses arrive.
        for _ in 0..2 * ELECTION_TICKS {
            hand.read(1);
            hand.tick(1);
            hand.deliver();
            hand.deliver();
            hand.cluster.network.clear();
        }
        assert_eq!((hand.status(1).commit, hand.host(1).reads.len()), (commit, 2 * ELECTION_TICKS));
    }
}

#[test]
fn a_follower_commits_nothing_by_a_withdrawn_announcement() {
    let mut hand = distant();
    hand.stalled.insert(3);
    hand.propose(1);
    let late = std::mem::take(&mut hand.cluster.network);
    for _ in 0..2 * ELECTION_TICKS {
        hand.tick(1);
        hand.deliver();
        hand.deliver();
        hand.cluster.network.clear();
    }
    let commit = hand.status(2).commit;
    hand.cluster.network = late;
    hand.deliver();
    assert_eq!((hand.status(2).commit, hand.node(2).last_index()), (commit, commit + 1));
}

#[test]
fn followers_do_not_acknowledge_a_commit_index_but_still_recover_from_a_lost_message() {
    let mut hand = measured(&[1, 2, 3], 3, 0);
    hand.propose(1);
    let mut messages = 0;
    while !hand.cluster.network.is_empty() {
        messages += hand.cluster.network.len();
        hand.deliver();
    }
    assert_eq!(messages, 2 * 3, "the entry, its acknowledgement, and the commit index");
    for lost in [(1, 3), (3, 1)] {
        hand.cut.insert(lost);
        hand.propose(1);
        hand.deliver();
        hand.deliver();
        hand.cut.clear();
        hand.pass(1);
        let last = hand.node(1).last_index();
        assert!(hand.node(1).progress().iter().all(|peer| peer.match_index == last), "{lost:?}");
        assert_eq!(hand.status(3).applied, last, "{lost:?}");
    }
}

#[test]
fn members_agree_and_no_read_is_stale_with_direct_reads() {
    for seed in 1..=10 {
        assert!(run_at(ONE_ROUND_TRIP, seed, |_| {}).0.confirmed_reads > 0);
    }
}
