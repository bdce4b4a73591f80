//! Tests the election that starts when followers find the leader's process gone.

use super::hand::Hand;
use super::*;

fn led_by_first(size: MemberId) -> Hand {
    let mut hand = Hand::found(&(1..=size).collect::<Vec<_>>(), size);
    hand.elect(1);
    hand.pass(1);
    hand
}

#[test]
fn followers_elect_a_leader_without_a_tick_in_whatever_order_they_notice() {
    for order in [&[2, 3][..], &[3, 2], &[2, 3, 4, 5], &[5, 4, 3, 2], &[4, 2, 5, 3]] {
        for is_simultaneous in [true, false] {
            let mut hand = led_by_first(order.len() as MemberId + 1);
            let term = hand.status(1).term;
            hand.stop(1);
            for id in order {
                hand.act(*id, Some(Event::PeerDown { id: 1 }));
                if !is_simultaneous {
                    hand.settle();
                }
            }
            hand.settle();
            let leader = hand.cluster.leader().unwrap_or_else(|| panic!("{order:?}, {is_simultaneous}"));
            assert_eq!(hand.status(leader).term, term + 1);
        }
    }
}

#[test]
fn the_newest_log_wins_over_the_lowest_id() {
    let mut hand = led_by_first(3);
    hand.cut.insert((1, 2));
    hand.propose(1);
    hand.settle();
    hand.stop(1);
    [2, 3].into_iter().for_each(|id| hand.act(id, Some(Event::PeerDown { id: 1 })));
    hand.settle();
    assert_eq!(hand.cluster.leader(), Some(3));
}

#[test]
fn a_minority_that_loses_a_healthy_leader_does_not_depose_it() {
    for (size, minority) in [(3, &[2][..]), (5, &[2, 3])] {
        let mut hand = led_by_first(size);
        let term = hand.status(1).term;
        for _ in 0..3 * ELECTION_TICKS {
            minority.iter().for_each(|id| hand.act(*id, Some(Event::PeerDown { id: 1 })));
            hand.settle();
            hand.pass(1);
        }
        assert_eq!((hand.status(1).role, hand.status(1).term), (Role::Leader, term));
        hand.assert_works(2);
    }
}

#[test]
fn the_election_timeout_takes_over_if_the_best_candidate_dies_too() {
    let mut hand = led_by_first(5);
    hand.stop(1);
    (2..=5).for_each(|id| hand.act(id, Some(Event::PeerDown { id: 1 })));
    hand.deliver();
    hand.stop(2);
    hand.pass_of(&[3, 4, 5], 6 * ELECTION_TICKS);
    hand.assert_works(hand.cluster.leader().unwrap());
}

#[test]
fn a_member_with_a_full_disk_votes_but_does_not_campaign() {
    let mut hand = led_by_first(3);
    hand.act(2, Some(Event::DiskFull));
    hand.stop(1);
    [2, 3].into_iter().for_each(|id| hand.act(id, Some(Event::PeerDown { id: 1 })));
    hand.settle();
    assert_eq!(hand.cluster.leader(), Some(3));
}

#[test]
fn reads_on_all_members_resume_without_a_tick() {
    for size in [3, 5] {
        let mut hand = led_by_first(size);
        hand.stop(1);
        for id in 2..=size {
            hand.read(id);
            hand.act(id, Some(Event::PeerDown { id: 1 }));
        }
        // A follower's request overtakes its acknowledgment of the new leader's first entry, which waits for a sync.
        for _ in 0..10 {
            hand.cluster
                .network
                .sort_by_key(|(_, _, event)| matches!(event, Event::Message(sent) if !sent.promises_nothing()));
            hand.deliver();
        }
        hand.settle();
        for id in 2..=size {
            assert!(hand.host(id).reads.is_empty(), "member {id} of {size}");
        }
    }
}

#[test]
fn a_transfer_succeeds_although_its_target_has_missed_the_first_request_to_campaign() {
    let mut hand = led_by_first(3);
    hand.cut.insert((1, 2));
    hand.act(1, Some(Event::Transfer { to: 2 }));
    hand.settle();
    hand.cut.clear();
    hand.pass(1);
    assert_eq!(hand.cluster.leader(), Some(2));
}
