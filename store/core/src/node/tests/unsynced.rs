//! Tests that a member applies what the others have committed, while its own log is stalled.

use super::hand::Hand;
use super::*;
use crate::feature::{KNOWN, SELF_REPAIR};

fn with_stalled_log(level: u32, id: MemberId) -> Hand {
    let mut hand = Hand::found(&[1, 2, 3], 4);
    hand.cluster.level = level;
    hand.elect(1);
    hand.stalled.insert(id);
    hand
}

fn write(hand: &mut Hand, id: MemberId) {
    hand.propose(id);
    hand.settle();
}

#[test]
fn a_leader_or_follower_with_a_stalled_log_applies_what_the_others_have_synced() {
    for (stalled, level, is_current) in [(1, KNOWN, true), (2, KNOWN, true), (2, SELF_REPAIR - 1, false)] {
        let mut hand = with_stalled_log(level, stalled);
        let before = hand.status(3).applied;
        (0..10).for_each(|_| write(&mut hand, stalled));
        assert_eq!(hand.status(3).applied, before + 10);
        assert_eq!(hand.status(stalled).applied, if is_current { before + 10 } else { before });
    }
}

#[test]
fn an_applied_entry_is_not_acknowledged_before_its_sync() {
    let mut hand = with_stalled_log(KNOWN, 2);
    write(&mut hand, 1);
    let committed = hand.status(1).commit;
    hand.isolate(3);
    write(&mut hand, 1);
    assert_eq!((hand.status(1).commit, hand.status(2).applied), (committed, committed));
    assert!(hand.node(1).progress().iter().any(|one| one.id == 2 && one.match_index < committed));
}

#[test]
fn a_membership_change_and_a_new_term_wait_for_the_sync() {
    let faults: [fn(&mut Hand); 2] =
        [|hand| hand.change(1, Change::AddLearner(member(4))), |hand| hand.act(1, Some(Event::Transfer { to: 3 }))];
    for fault in faults {
        let mut hand = with_stalled_log(KNOWN, 2);
        let before = hand.status(2).applied;
        fault(&mut hand);
        hand.settle();
        write(&mut hand, 1);
        assert_eq!((hand.status(2).applied, hand.status(1).applied), (before, before + 2));
    }
}

#[test]
fn a_member_that_crashes_with_unsynced_entries_gets_them_again() {
    let mut hand = with_stalled_log(KNOWN, 2);
    (0..3).for_each(|_| write(&mut hand, 2));
    let applied = hand.status(2).applied;
    hand.stalled.clear();
    hand.restart(2);
    assert!(hand.status(2).applied < applied);
    hand.pass(3);
    assert_eq!(hand.status(2).applied, applied);
}

#[test]
fn a_leader_with_a_stalled_log_proposes_only_a_bounded_number_of_entries() {
    let mut hand = with_stalled_log(KNOWN, 1);
    let before = hand.node(1).last_index();
    (0..600).for_each(|_| write(&mut hand, 1));
    assert_eq!(hand.node(1).last_index(), before + 512);
}
