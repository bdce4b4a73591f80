//! Tests members whose disk is full or stalled.

use super::flush::One;
use super::hand::Hand;
use super::*;

#[test]
fn a_leader_with_a_full_disk_transfers_leadership_and_leads_again_only_as_a_last_resort() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    hand.act(1, Some(Event::DiskFull));
    hand.settle();
    let leader = hand.status(1).leader;
    assert_ne!(leader, 1, "{:?}", hand.status(1));
    hand.assert_works(leader);
    // It is a follower now, and acknowledges entries while its log has space.
    let commit = hand.status(leader).commit;
    assert_eq!(hand.status(1).commit, commit);
    // If all disks are full, leadership does not keep rotating.
    for id in [2, 3] {
        hand.act(id, Some(Event::DiskFull));
    }
    hand.settle();
    let term = (1..=3).map(|id| hand.status(id).term).max();
    hand.pass(ELECTION_TICKS);
    assert!((1..=3).map(|id| hand.status(id).term).max() <= term.map(|term| term + 1), "{:?}", hand.status(1));
}

/// Otherwise a lease that outlasts each leadership would never expire.
#[test]
fn a_leader_with_a_full_disk_stays_while_no_majority_has_free_space() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    for id in [1, 2, 3] {
        hand.act(id, Some(Event::MayLead { may_lead: true }));
        hand.act(id, Some(Event::DiskFull));
    }
    let term = hand.status(1).term;
    hand.pass(25 * ELECTION_TICKS);
    assert_eq!((hand.status(2).leader, hand.status(2).term), (1, term));
    hand.act(2, Some(Event::DiskBack));
    hand.act(3, Some(Event::DiskBack));
    hand.act(1, Some(Event::MayLead { may_lead: false }));
    hand.pass(ELECTION_TICKS);
    assert_ne!(hand.status(2).leader, 1);
}

#[test]
fn a_leader_reports_the_members_it_recently_heard_from() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    hand.pass(ELECTION_TICKS);
    assert_eq!(hand.node(1).hears(), BTreeSet::from([1, 2, 3]));
    hand.cut.extend([(1, 3), (3, 1)]);
    hand.pass(3 * ELECTION_TICKS);
    assert_eq!(hand.node(1).hears(), BTreeSet::from([1, 2]), "the third one may still reach others");
}

#[test]
fn a_sole_voter_with_a_full_disk_keeps_leading() {
    let mut hand = Hand::found(&[1], 1);
    hand.elect(1);
    hand.act(1, Some(Event::DiskFull));
    hand.pass(ELECTION_TICKS);
    hand.assert_works(1);
}

#[test]
fn a_follower_with_a_full_disk_limits_its_outstanding_syncs_and_catches_up_afterwards() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    hand.act(3, Some(Event::DiskFull));
    // Its log is stuck, so everything that it has to persist waits.
    for _ in 0..200 {
        hand.propose(1);
        for (_, to, event) in std::mem::take(&mut hand.cluster.network) {
            if to == 3 {
                hand.cluster.turn(3, Some(event));
            } else {
                hand.act(to, Some(event));
            }
        }
        hand.tick(1);
    }
    let owed = hand.host(3).effects.iter().filter(|effect| matches!(effect, Effect::Persist { .. })).count();
    assert!((1..=64).contains(&owed), "{owed} syncs are outstanding");
    assert!(hand.status(1).commit > 200, "the others continued");
    hand.act(3, Some(Event::DiskBack));
    hand.pass(4);
    assert_eq!(hand.status(3).commit, hand.status(1).commit);
}

#[test]
fn a_leader_with_a_stalled_disk_transfers_leadership_within_two_election_timeouts() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    hand.stalled.insert(1);
    let before = hand.status(1).commit;
    hand.propose(1);
    hand.pass(ELECTION_TICKS - 2);
    assert_eq!(hand.status(2).leader, 1, "a slow sync is no reason yet");
    assert!(hand.status(1).commit > before, "the others are a majority");
    hand.pass(ELECTION_TICKS + 2);
    let leader = hand.status(2).leader;
    assert_ne!(leader, 1);
    assert_eq!(hand.status(3).leader, leader);
    hand.assert_works(leader);
}

/// The commit of a membership change must be durable before it is announced.
#[test]
fn heartbeats_and_entries_do_not_wait_for_the_sync_of_a_membership_change() {
    let mut hand = Hand::found(&[1, 2, 3], 4);
    hand.elect(1);
    hand.change(1, Change::AddLearner(Member { learner: true, ..member(4) }));
    hand.deliver();
    hand.stalled.insert(1);
    hand.deliver();
    let change = hand.node(1).last_index();
    assert_eq!(hand.status(1).commit, change, "the others have it");
    hand.cluster.network.clear();
    hand.tick(1);
    hand.propose(1);
    let sent = |hand: &Hand, to: MemberId| {
        let messages = hand.cluster.network.iter().filter(|(_, receiver, _)| *receiver == to);
        let messages = messages.filter_map(|(_, _, event)| match event {
            Event::Message(message) => Some((message.has_entries(), message.announces_commit_of(change))),
            _ => None,
        });
        messages.collect::<BTreeSet<_>>()
    };
    let expected = BTreeSet::from([(false, false), (true, false)]);
    assert_eq!((sent(&hand, 2), sent(&hand, 3)), (expected.clone(), expected));
    // A leader whose disk is completely stalled is also replaced.
    hand.pass(3 * ELECTION_TICKS);
    let leader = hand.status(2).leader;
    assert_ne!(leader, 1);
    hand.assert_works(leader);
}

/// The leader needs their responses to stay leader.
#[test]
fn a_follower_responds_to_heartbeats_while_it_syncs_a_membership_change() {
    let mut hand = Hand::found(&[1, 2, 3], 4);
    hand.elect(1);
    let term = hand.status(1).term;
    hand.change(1, Change::AddLearner(Member { learner: true, ..member(4) }));
    let change = hand.node(1).last_index();
    hand.deliver();
    hand.deliver();
    // They have the change, and now learn of its commit.
    hand.stalled.extend([2, 3]);
    hand.pass(5 * ELECTION_TICKS);
    assert_eq!((hand.status(2).commit, hand.status(3).commit), (change, change));
    assert_eq!((hand.status(1).role, hand.status(1).term), (Role::Leader, term));
}

#[test]
fn a_leader_keeps_its_followers_while_their_disks_are_stalled() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    let term = hand.status(1).term;
    hand.stalled.extend([2, 3]);
    hand.propose(1);
    hand.pass(5 * ELECTION_TICKS);
    assert_eq!((hand.status(1).role, hand.status(1).term), (Role::Leader, term));
    assert_eq!((hand.status(2).leader, hand.status(3).leader), (1, 1));
}

#[test]
fn a_leader_whose_database_is_behind_proposes_nothing_more() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    hand.stuck.insert(1);
    for _ in 0..2_200 {
        hand.propose(1);
        hand.settle();
    }
    let Status { commit, applied, .. } = hand.status(1);
    assert_eq!(commit - applied, 2_048, "the rest waits, until clients give up or the queue is full");
}

/// With large values, a follower's queue may exceed the space that a busy leader ever has free.
#[test]
fn a_leader_accepts_as_many_forwarded_proposals_as_fit_in_its_queue() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    let (term, data) = (hand.status(1).term, Bytes::from(vec![0; 1 << 20]));
    let proposal = |counter| Proposal {
        id: CommandId { member: 2, boot: 9, counter },
        payload: Payload::Command(data.clone()),
        patience_ms: None,
    };
    let proposals = (1..=130).map(proposal).collect();
    hand.cluster.turn(1, Some(Event::Forwarded { from: 2, boot: 9, sequence: 1, term, proposals }));
    let rejected = hand.host(1).effects.iter().find_map(|effect| match effect {
        Effect::Refuse { to: 2, proposals } => Some(proposals),
        _ => None,
    });
    let rejected: Vec<u64> = rejected.unwrap().iter().map(|proposal| proposal.id.counter).collect();
    assert_eq!(rejected, [129, 130], "128 MiB may wait");
}

#[test]
fn a_leader_whose_database_stays_stalled_transfers_leadership() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    hand.stuck.insert(1);
    hand.propose(1);
    hand.pass(25 * ELECTION_TICKS);
    assert_eq!(hand.status(2).leader, 1, "flushes and compactions take their time");
    hand.pass(7 * ELECTION_TICKS);
    let leader = hand.status(2).leader;
    assert_ne!(leader, 1);
    assert_eq!(hand.status(3).leader, leader);
    hand.assert_works(leader);
}

#[test]
fn a_leader_keeps_leading_while_it_applies_a_large_request() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    hand.stuck.insert(1);
    hand.propose(1);
    for _ in 0..4 {
        hand.pass(20 * ELECTION_TICKS);
        hand.act(1, Some(Event::Applying));
    }
    assert_eq!((hand.status(2).leader, hand.status(3).leader), (1, 1));
}

/// A leader, a follower that keeps up, and a slow one whose log stops writing at some time.
struct Stalling {
    leader: One,
    follower: One,
    slow: Node,
    is_stalled: bool,
    /// The follower that keeps up is stopped.
    is_alone: bool,
    /// Bytes that the slow follower's log has received since it stopped writing.
    owed: usize,
    /// Number of messages with entries that the slow follower was sent.
    sent: usize,
}

impl Stalling {
    fn slow_hears(&mut self, event: Event) {
        let mut events = vec![event];
        while !events.is_empty() {
            for effect in self.slow.turn(std::mem::take(&mut events)) {
                match effect {
                    Effect::Persist { entries, .. } if self.is_stalled => {
                        self.owed += entries.iter().map(|entry| entry.data.len()).sum::<usize>();
                    }
                    Effect::Persist { number, .. } => events.push(Event::Persisted { number }),
                    Effect::Apply(entries) => events.push(Event::Applied { index: entries.last().unwrap().index }),
                    Effect::Send(message) => self.leader.act([Event::Message(message)]),
                    _ => {}
                }
            }
        }
    }

    fn settle(&mut self) {
        loop {
            let mut messages = std::mem::take(&mut self.leader.sent);
            messages.append(&mut self.follower.sent);
            if messages.is_empty() {
                return;
            }
            for message in messages {
                match message.to() {
                    1 => self.leader.act([Event::Message(message)]),
                    2 if self.is_alone => {}
                    2 => self.follower.act([Event::Message(message)]),
                    _ => {
                        self.sent += usize::from(message.has_entries());
                        self.slow_hears(Event::Message(message));
                    }
                }
            }
        }
    }
}

impl Stalling {
    /// The first member leads. From now on the slow follower's log writes nothing.
    fn begin() -> Stalling {
        let voters = [1, 2, 3];
        let (leader, follower) = (One::start(1, &voters, 5, 5), One::start(2, &voters, 5, 5));
        let slow = One::new(3, &voters, 5, 5).node;
        let mut members = Stalling { leader, follower, slow, is_stalled: false, is_alone: false, owed: 0, sent: 0 };
        while !members.leader.node.status().leads_with_commit {
            members.pass(1);
        }
        members.write(1_000);
        members.is_stalled = true;
        members
    }

    fn write(&mut self, bytes: usize) {
        self.leader.write_bytes(bytes);
        self.settle();
    }

    /// Time passes for the leader.
    fn pass(&mut self, ticks: usize) {
        for _ in 0..ticks {
            self.leader.pass(1);
            self.settle();
        }
    }
}

#[test]
fn a_follower_left_behind_with_a_full_disk_is_sent_nothing_until_it_has_free_space() {
    let mut members = Stalling::begin();
    members.slow_hears(Event::DiskFull);
    (0..100).for_each(|_| members.write(1_000));
    // Its connection broke for a moment, so the leader checks which entries it has.
    members.leader.act([Event::Unreachable { id: 3 }]);
    let sent_meanwhile = |members: &mut Stalling| {
        let before = members.sent;
        members.pass(2 * ELECTION_TICKS);
        members.sent - before
    };
    assert!(sent_meanwhile(&mut members) > ELECTION_TICKS, "the entries that it drops are resent repeatedly");
    members.slow_hears(Event::LeftBehind { left_behind: true });
    assert_eq!(sent_meanwhile(&mut members), 0);
    let before = members.leader.node.status();
    members.write(1_000);
    let now = members.leader.node.status();
    assert_eq!((now.role, now.term, now.commit), (Role::Leader, before.term, before.commit + 1), "the others continue");
    members.is_alone = true;
    assert_eq!(sent_meanwhile(&mut members), 0);
    let now = members.leader.node.status();
    assert_eq!((now.role, now.term), (Role::Leader, before.term), "a majority is still there");
    members.slow_hears(Event::LeftBehind { left_behind: false });
    assert!(sent_meanwhile(&mut members) > 0);
}

#[test]
fn a_follower_with_a_stalled_disk_buffers_a_bounded_number_of_bytes() {
    const MIB: usize = 1 << 20;
    let mut members = Stalling::begin();
    (0..100).for_each(|_| members.write(MIB));
    assert!(members.leader.node.status().applied > 100, "the others continue");
    let owed = members.owed / MIB;
    assert!((32..=65).contains(&owed), "{owed} MiB wait for its disk");
}

#[test]
fn a_member_awaits_the_applied_event_only_when_more_entries_are_committed() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    hand.settle();
    hand.stuck.extend([1, 2]);
    for is_awaited in [false, true] {
        hand.propose(1);
        hand.settle();
        assert_eq!([1, 2, 3].map(|id| hand.node(id).awaits_applied()), [is_awaited, is_awaited, false]);
    }
}

#[test]
fn a_leader_awaits_the_applied_event_while_it_holds_proposals_back() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.elect(1);
    hand.settle();
    hand.stalled.insert(1);
    for _ in 0..5 {
        hand.propose(1);
    }
    assert_eq!(hand.status(1).commit, hand.status(1).applied);
    assert!(hand.node(1).awaits_applied());
}
