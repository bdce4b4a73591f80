//! Tests members that cannot apply committed entries, or whose log has lost acknowledged entries.

use super::hand::Hand;
use super::*;

fn normal(index: Index) -> Entry {
    Entry { index, term: 1, kind: EntryKind::Normal, data: Bytes::from_static(b"entry") }
}

/// The entries that a node has to apply.
fn handed(effects: &[Effect]) -> Vec<Index> {
    let applied = effects.iter().filter_map(|effect| match effect {
        Effect::Apply(entries) => Some(entries.iter().map(|entry| entry.index).collect::<Vec<_>>()),
        _ => None,
    });
    applied.flatten().collect()
}

/// A member that starts with entries 1 to 3 committed but not applied, and that has to apply them.
fn replaying() -> (Node, Vec<Entry>) {
    let entries: Vec<Entry> = (1..=3).map(normal).collect();
    let log = Arc::new(Mutex::new(entries.clone()));
    let start = Start {
        id: 1,
        hard_state: HardState { term: 1, vote: 0, commit: 3 },
        conf_state: ConfState { voters: vec![1, 2], ..Default::default() },
        applied: 0,
        truncated: (0, 0),
        last_index: 3,
        memory_bytes_max: 16,
        seed: 1,
        timing: Timing { election_ticks: ELECTION_TICKS, pre_vote: true },
        window: Window::default(),
    };
    let mut node = Node::new(start, 1, Box::new(Reader(log)), NEVER);
    assert_eq!(handed(&node.turn(None)), [1, 2, 3]);
    (node, entries)
}

#[test]
fn nothing_more_is_dispatched_after_entries_could_not_be_applied() {
    let (mut node, entries) = replaying();
    assert!(handed(&node.turn([Event::CannotApply { entries }])).is_empty());
    for _ in 0..3 * ELECTION_TICKS {
        assert!(handed(&node.turn([Event::Tick])).is_empty());
    }
    assert_eq!((node.status().applied, node.status().commit), (0, 3));
}

#[test]
fn a_snapshot_ends_the_halt_and_later_entries_are_dispatched() {
    let (mut node, entries) = replaying();
    node.turn([Event::CannotApply { entries }]);
    node.apply.go_on_behind(7);
    node.apply.restart_at(7);
    node.apply.push(vec![normal(8)]);
    let mut effects = Vec::new();
    node.hand_to_apply(&mut effects);
    assert_eq!(handed(&effects), [8]);
}

#[test]
#[should_panic(expected = "the whole dispatched batch must be returned")]
fn returning_only_part_of_a_dispatched_batch_panics() {
    let (mut node, mut entries) = replaying();
    entries.pop();
    node.turn([Event::CannotApply { entries }]);
}

#[test]
fn a_corrupt_member_whose_log_the_others_need_leads_until_another_has_it() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    hand.pass(1);
    hand.cluster.flush(2);
    // Members 1 and 2 commit an entry that 3 does not get.
    hand.cut.extend([(1, 3), (2, 3)]);
    hand.assert_works(1);
    hand.pass(1);
    let commit = hand.status(2).commit;
    assert!(hand.status(3).commit < commit);
    // Then member 1 is stopped. Member 2, whose log shows that the entry is committed, detects corruption during its
    // replay.
    hand.stop(1);
    hand.cluster.hosts.get_mut(&2).unwrap().disk.hard_state.commit = commit;
    hand.corrupt.insert(2);
    hand.restart(2);
    hand.cut.clear();
    hand.pass_of(&[2, 3], 6 * ELECTION_TICKS);
    assert_eq!(hand.status(3).leader, 3, "{:?}", hand.status(2));
    assert!(hand.status(3).applied >= commit && hand.status(2).applied < commit);
    hand.assert_works(3);
}

#[test]
fn a_corrupt_member_does_not_lead_past_a_membership_change_that_it_cannot_apply() {
    let mut hand = Hand::found(&[1, 2, 3], 4);
    hand.elect(1);
    hand.pass(1);
    hand.cluster.flush(2);
    hand.cut.extend([(1, 3), (2, 3)]);
    hand.change(1, Change::AddLearner(member(4)));
    hand.settle();
    hand.pass(1);
    hand.stop(1);
    hand.cluster.hosts.get_mut(&2).unwrap().disk.hard_state.commit = hand.status(2).commit;
    hand.corrupt.insert(2);
    hand.restart(2);
    hand.cut.clear();
    let term = hand.status(2).term;
    hand.pass_of(&[2, 3], 6 * ELECTION_TICKS);
    // Its configuration is the one before the change, so it must not rely on a majority of it.
    assert_eq!((hand.status(2).role, hand.status(2).term), (Role::Follower, term));
}

/// A cluster whose member 3 restarted after losing the last entry that it acknowledged to leader 1. Also returns that
/// entry's index.
fn with_a_loss() -> (Hand, Index) {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    hand.assert_works(1);
    hand.pass(1);
    let last = hand.node(3).last_index();
    assert_eq!(hand.status(1).commit, last);
    hand.stop(3);
    let disk = &mut hand.cluster.hosts.get_mut(&3).unwrap().disk;
    disk.log.lock().unwrap().pop();
    disk.hard_state.commit = last - 1;
    hand.restart(3);
    hand.cluster.network.clear();
    (hand, last)
}

#[test]
fn a_member_that_lost_acknowledged_entries_learns_of_it_from_its_leader_and_exits() {
    let (mut hand, last) = with_a_loss();
    hand.tick(1);
    for (_, to, event) in std::mem::take(&mut hand.cluster.network) {
        if to == 3 {
            hand.cluster.turn(3, Some(event));
        }
    }
    let ends = hand.host(3).effects.iter().filter_map(|effect| match effect {
        Effect::End(loss) => Some(loss.clone()),
        _ => None,
    });
    let ends: Vec<Loss> = ends.collect();
    assert_eq!(ends, [Loss::Own { leader: 1, acknowledged: last, last: last - 1 }]);
    assert!(ends[0].to_string().contains("rebuild this member"), "{}", ends[0]);
}

#[test]
fn a_new_leader_resends_the_entries_that_a_member_lost() {
    let (mut hand, last) = with_a_loss();
    hand.stop(1);
    hand.elect(2);
    hand.pass_of(&[2, 3], 2);
    assert!(hand.status(3).applied >= last, "{:?}", hand.status(3));
    hand.assert_works(2);
}
