//! Tests a slow snapshot installation while the state that it will replace is still changing.

use super::flush::One;
use super::*;

/// The follower's committed entries: more than fit in one apply batch. The snapshot is at twice this index.
const LAST: Index = 2_000;

/// A follower that accepted a snapshot of its leader while it applied its own log.
struct Installing {
    leader: One,
    node: Node,
    /// The entries that it had to apply before that.
    handed: Vec<Entry>,
    /// The number of the persist with the snapshot.
    number: u64,
}

impl Installing {
    fn begin() -> Installing {
        let mut leader = One::start(1, &[1, 2], 2 * LAST, 2 * LAST);
        let mut node = One::new(2, &[1, 2], 0, LAST).node;
        let mut effects = node.turn(None);
        let handed = effects.iter().find_map(|effect| match effect {
            Effect::Apply(entries) => Some(entries.clone()),
            _ => None,
        });
        let handed = handed.expect("it replays its log");
        assert!(handed.len() < LAST as usize, "more of them wait");
        for _ in 0..4 * ELECTION_TICKS {
            leader.pass(1);
            for _ in 0..10 {
                let messages = std::mem::take(&mut leader.sent).into_iter().map(Event::Message);
                effects.extend(node.turn(messages));
                let mut events = Vec::new();
                for effect in std::mem::take(&mut effects) {
                    match effect {
                        Effect::Persist { number, snapshot: Some(_), .. } => {
                            return Installing { leader, node, handed, number };
                        }
                        Effect::Persist { number, .. } => events.push(Event::Persisted { number }),
                        Effect::Send(message) => leader.act([Event::Message(message)]),
                        _ => {}
                    }
                }
                effects = node.turn(events);
            }
        }
        panic!("no snapshot came: {:?}", leader.node.status());
    }

    /// Gives the follower an event, and exchanges its messages with the leader. Returns the entries that it has to apply.
    fn hear(&mut self, event: Event) -> Vec<Entry> {
        let (mut events, mut applies) = (vec![event], Vec::new());
        for _ in 0..10 {
            for effect in self.node.turn(std::mem::take(&mut events)) {
                match effect {
                    Effect::Persist { number, .. } => events.push(Event::Persisted { number }),
                    Effect::Send(message) => self.leader.act([Event::Message(message)]),
                    Effect::Apply(entries) => applies.extend(entries),
                    _ => {}
                }
            }
            events.extend(std::mem::take(&mut self.leader.sent).into_iter().map(Event::Message));
        }
        applies
    }

    fn applied(&mut self) -> Vec<Entry> {
        let index = self.handed.last().unwrap().index;
        self.hear(Event::Applied { index })
    }
}

#[test]
fn entries_committed_before_a_snapshot_are_not_applied_on_top_of_it() {
    let mut member = Installing::begin();
    let number = member.number;
    assert_eq!(member.applied(), []);
    assert_eq!(member.hear(Event::Persisted { number }), []);
    assert_eq!(member.node.status().applied, member.handed.last().unwrap().index);
    let next = member.hear(Event::Installed { number });
    assert_eq!(next.first().map(|entry| entry.index), Some(2 * LAST + 1), "what its leader has written since");
    assert_eq!(member.node.status().applied, 2 * LAST);
}

#[test]
fn a_member_acknowledges_a_snapshot_and_follows_its_leader_before_it_is_installed() {
    let mut member = Installing::begin();
    let acknowledged = |member: &Installing| {
        let progress = member.leader.node.progress();
        progress.iter().find(|one| one.id == 2).map_or(0, |one| one.match_index)
    };
    member.applied();
    assert!(acknowledged(&member) < 2 * LAST, "the marker is not durable");
    let number = member.number;
    member.hear(Event::Persisted { number });
    assert_eq!(acknowledged(&member), member.leader.node.last_index());
    assert!(member.leader.node.status().commit > 2 * LAST, "the two of them commit");
}

#[test]
fn a_snapshot_replaces_entries_that_could_not_be_applied() {
    let mut member = Installing::begin();
    let (number, entries) = (member.number, member.handed.clone());
    assert_eq!(member.hear(Event::CannotApply { entries }), []);
    member.hear(Event::Persisted { number });
    member.hear(Event::Installed { number });
    assert_eq!(member.node.status().applied, 2 * LAST);
    assert!(!member.node.apply.is_halted());
}

#[test]
fn a_member_does_not_campaign_while_it_installs_a_snapshot() {
    let Installing { mut node, handed, number, .. } = Installing::begin();
    node.turn([Event::Applied { index: handed.last().unwrap().index }, Event::Persisted { number }]);
    let campaigns = |node: &mut Node| {
        let effects: Vec<Effect> = (0..3 * ELECTION_TICKS).flat_map(|_| node.turn([Event::Tick])).collect();
        effects.iter().any(|effect| matches!(effect, Effect::Send(_)))
    };
    assert!(!campaigns(&mut node));
    node.turn([Event::Installed { number }]);
    assert!(campaigns(&mut node), "its leader is silent");
}
