//! Tests proposals as etcd's entries, and the switch to Quorate's.

use super::hand::Hand;
use super::*;
use crate::command::Expiry;
use crate::feature;

#[test]
fn no_command_is_applied_twice_while_members_crash_and_finalize_one_at_a_time() {
    for seed in 0..12 {
        let steps = std::cell::Cell::new(0);
        let (world, _) = run_at(feature::BASE_LEVEL, seed, |cluster| {
            let step = steps.replace(steps.get() + 1);
            cluster.hosts.iter_mut().for_each(|(id, host)| host.is_mixed = step < 6_000 + 500 * id);
        });
        let is_etcds = |(_, data): &&(Term, Bytes)| command::etcd::is_entry(data);
        assert!(world.applied.values().filter(is_etcds).count() > 10, "seed {seed}");
    }
}

#[test]
fn a_former_leader_does_not_forward_its_expiry_of_a_lease() {
    let mut hand = Hand::found(&[1, 2, 3], 3);
    hand.cluster.hosts.values_mut().for_each(|host| host.is_mixed = true);
    hand.elect(1);
    let (term, id) = (hand.status(1).term, CommandId { member: 1, boot: 1, counter: 77 });
    hand.act(1, Some(Event::Transfer { to: 2 }));
    let request = Request::LeaseRevoke { id: 7, expiry: Some(Expiry { grant_index: 0, term }) };
    let payload = Payload::Command(command::encode(&Command::anonymous(id, request)));
    hand.act(1, Some(Event::Propose(Proposal { id, payload, patience_ms: None })));
    hand.settle();
    assert_eq!((hand.cluster.leader(), &hand.cluster.world.unknown[..]), (Some(2), &[77][..]));
    assert!(hand.cluster.world.acknowledged.is_empty());
}
