//! Tests how long a leader keeps the snapshot that it built for a follower.

use super::flush::One;
use super::*;

/// Time passes for both members, and their messages arrive immediately.
fn pass(leader: &mut One, follower: &mut One, ticks: usize) {
    for _ in 0..ticks {
        leader.pass(1);
        while !(leader.sent.is_empty() && follower.sent.is_empty()) {
            let messages = std::mem::take(&mut leader.sent);
            follower.act(messages.into_iter().map(Event::Message));
            let messages = std::mem::take(&mut follower.sent);
            leader.act(messages.into_iter().map(Event::Message));
        }
    }
}

fn after_a_transfer() -> (One, One) {
    let (mut leader, mut follower) = (One::start(1, &[1, 2], 5, 5), One::start(2, &[1, 2], 0, 3));
    for _ in 0..4 * ELECTION_TICKS {
        if follower.node.status().applied >= 5 {
            break;
        }
        pass(&mut leader, &mut follower, 1);
    }
    assert!(follower.node.status().applied >= 5, "it was sent a snapshot: {:?}", follower.node.status());
    (leader, follower)
}

#[test]
fn a_defragmentation_drops_an_idle_snapshot() {
    let (mut leader, mut follower) = after_a_transfer();
    pass(&mut leader, &mut follower, 2);
    leader.act([Event::Defragmented]);
    assert_eq!(leader.dropped, 1);
}

#[test]
fn a_snapshot_is_dropped_once_after_ten_election_timeouts_without_being_sent() {
    let (mut leader, mut follower) = after_a_transfer();
    pass(&mut leader, &mut follower, 10 * ELECTION_TICKS - 2);
    assert_eq!(leader.dropped, 0, "another follower may want it");
    pass(&mut leader, &mut follower, 4);
    assert_eq!(leader.dropped, 1);
    pass(&mut leader, &mut follower, 20 * ELECTION_TICKS);
    assert_eq!((leader.dropped, follower.dropped), (1, 0));
    assert!(!leader.node.replica.has_snapshot(), "whoever comes later is built another one");
}
