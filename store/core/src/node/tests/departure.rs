//! Tests that a removed member leaves only when the remaining members know of its removal (`replica/departure.rs`).

use super::hand::Hand;
use super::*;

/// Two voters. The leader has committed its own removal, but has not yet notified the other one.
fn leader_that_committed_its_own_removal() -> Hand {
    let mut hand = Hand::found(&[1, 2], 2);
    hand.elect(1);
    hand.change(1, Change::Remove(1));
    // The append to the other member and its response. Now only the leader knows of the commit.
    hand.deliver();
    hand.deliver();
    assert_eq!(hand.status(1).commit, hand.node(1).last_index());
    assert!(hand.status(2).commit < hand.status(1).commit);
    hand
}

#[test]
fn a_leader_of_two_stays_until_the_other_knows_of_its_removal() {
    let mut hand = leader_that_committed_its_own_removal();
    // The messages with the commit are lost for a while.
    hand.cluster.network.clear();
    for _ in 0..3 {
        hand.tick(1);
        hand.cluster.network.clear();
    }
    assert_eq!((hand.status(1).role, hand.voters(1)), (Role::Leader, vec![1, 2]), "it has not applied its removal");
    hand.tick(1);
    hand.settle();
    assert_eq!((hand.voters(1), hand.voters(2)), (vec![2], vec![2]));
    hand.isolate(1);
    hand.elect(2);
    hand.assert_works(2);
}

#[test]
fn the_remaining_voter_leads_even_after_the_other_left_and_it_lost_power() {
    let mut hand = leader_that_committed_its_own_removal();
    hand.deliver();
    assert!(hand.status(1).applied < hand.status(1).commit, "the answer that tells so is still on the way");
    hand.deliver();
    assert_eq!((hand.voters(1), hand.status(1).role), (vec![2], Role::Follower));
    hand.isolate(1);
    hand.restart(2);
    hand.elect(2);
    hand.assert_works(2);
}

#[test]
fn a_leader_that_lost_power_while_delaying_its_removal_still_lets_the_other_lead() {
    let mut hand = leader_that_committed_its_own_removal();
    hand.cluster.network.clear();
    hand.restart(1);
    assert_eq!(hand.voters(1), [1, 2], "the removal is known and durable, and held back");
    // It cannot campaign, but it votes.
    hand.elect(2);
    hand.pass(3);
    assert_eq!((hand.voters(1), hand.voters(2)), (vec![2], vec![2]));
    hand.isolate(1);
    hand.assert_works(2);
}

#[test]
fn a_removed_leader_with_a_longer_log_reports_the_commit_in_its_vote_rejection() {
    let mut hand = leader_that_committed_its_own_removal();
    hand.cluster.network.clear();
    // An entry that only the leaving member has.
    hand.propose(1);
    hand.cluster.network.clear();
    hand.restart(1);
    hand.elect(2);
    hand.isolate(1);
    hand.assert_works(2);
}

#[test]
fn a_follower_of_two_leaves_once_the_leaders_commit_is_durable() {
    let mut hand = Hand::found(&[1, 2], 2);
    hand.elect(1);
    hand.change(1, Change::Remove(2));
    hand.settle();
    assert_eq!((hand.voters(1), hand.voters(2)), (vec![1], vec![1]));
    hand.isolate(2);
    hand.restart(1);
    hand.elect(1);
    hand.assert_works(1);
}

#[test]
fn a_leader_does_not_announce_the_commit_of_a_removal_before_it_is_durable() {
    let mut hand = Hand::found(&[1, 2], 2);
    hand.elect(1);
    hand.change(1, Change::Remove(2));
    hand.deliver();
    let responses = std::mem::take(&mut hand.cluster.network);
    for (_, to, event) in responses {
        hand.cluster.turn(to, Some(event));
    }
    // The leader knows of the commit, but its disk has not synced that yet.
    let (effects, change) = (&hand.host(1).effects, hand.node(1).last_index());
    assert_eq!(hand.status(1).commit, change);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Persist { hard_state: Some(_), .. })), "{effects:?}");
    let announces = |effect: &Effect| matches!(effect, Effect::Send(message) if message.announces_commit_of(change));
    assert!(!effects.iter().any(announces), "{effects:?}");
}

#[test]
fn of_four_voters_the_leaving_one_is_notified_after_two_remaining_ones() {
    let mut hand = Hand::found(&[1, 2, 3, 4], 4);
    hand.elect(1);
    // Members 2 and 4 have the change. Together with the leader they are a majority. Member 3 gets nothing.
    hand.cut.extend([(1, 3), (3, 1)]);
    hand.change(1, Change::Remove(4));
    hand.deliver();
    hand.cut.extend([(1, 2), (2, 1)]);
    let responses = std::mem::take(&mut hand.cluster.network);
    for (_, to, event) in responses {
        hand.act(to, Some(event));
    }
    let committed = hand.node(1).last_index();
    assert_eq!(hand.status(1).commit, committed);
    hand.tick(1);
    hand.settle();
    assert!(hand.status(4).commit < committed, "the one that leaves may not know yet");
    assert_eq!(hand.voters(4), [1, 2, 3, 4]);
    // If the leader were lost permanently now, the other three would still have a majority of four.
    hand.cut.remove(&(1, 2));
    hand.cut.remove(&(2, 1));
    hand.tick(1);
    hand.settle();
    assert_eq!((hand.voters(1), hand.voters(2)), (vec![1, 2, 3], vec![1, 2, 3]));
    hand.tick(1);
    hand.settle();
    assert_eq!(hand.voters(4), [1, 2, 3]);
}

#[test]
fn a_dead_member_does_not_delay_the_removal_of_another_indefinitely() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    hand.stop(2);
    hand.change(1, Change::Remove(3));
    hand.settle();
    assert_eq!(hand.voters(1), [1, 2, 3], "one of the two that stay is dead");
    for _ in 0..2 * ELECTION_TICKS {
        hand.tick(1);
        hand.settle();
    }
    assert_eq!((hand.voters(1), hand.voters(3)), (vec![1, 2], vec![1, 2]));
}

/// A candidate may need the votes of several such members at the same time.
#[test]
fn a_voter_that_cannot_campaign_because_of_an_unapplied_change_forgets_its_dead_leader() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    hand.stuck.insert(2);
    hand.change(1, Change::Remove(2));
    hand.pass(2);
    let status = hand.status(2);
    assert!(status.leader == 1 && status.applied < status.commit, "{status:?}");
    hand.stop(1);
    hand.pass_of(&[2], 2 * ELECTION_TICKS);
    assert_eq!((hand.status(2).role, hand.status(2).leader), (Role::Follower, 0));
}
