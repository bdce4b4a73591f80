//! A StatefulSet scales in by ordinal, which can leave a majority of the members on one node. Members of that node are then replaced, so that the
//! scheduler places them again. This stops as soon as a move gains no node.

use std::collections::BTreeMap;

use crate::crd::VolumePolicy;
use crate::observed::ObservedRecord;
use crate::record::{Rebalance, Record, RemovalReason, Work};

use super::guard::VOTERS_MIN;
use super::health::is_whole;
use super::tolerance::dispensable;
use super::{Context, Step, operation};

/// With this many nodes, a cluster of any size can be placed so that it survives the loss of one.
const NODES_ENOUGH: usize = 3;

/// Records on how many nodes the members ran before a scale-in.
pub(super) fn note_scale_in(context: Context<'_>, record: &mut Record) {
    if context.desired.replicas >= VOTERS_MIN && !matches!(record.rebalance, Some(Rebalance::ScaledIn { .. })) {
        record.rebalance = Some(Rebalance::ScaledIn { nodes: placement(context).len() });
    }
}

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let Context { desired, observed, facts, .. } = context;
    let ObservedRecord::Present { record, resource_version } = &observed.record else { return None };
    let rebalance = record.rebalance.filter(|_| record.operation.is_none())?;
    if facts.voters.len() != desired.replicas as usize || !facts.voters.keys().all(|voter| is_whole(context, *voter)) {
        return None;
    }
    let placement = placement(context);
    let can_improve = match rebalance {
        Rebalance::ScaledIn { nodes } => nodes > placement.len() || nodes >= NODES_ENOUGH,
        Rebalance::Moved { nodes } => placement.len() > nodes,
    };
    let crowded = placement.values().filter(|voters| can_improve && voters.len() >= facts.quorum()).flatten();
    let moved = crowded.rev().find(|ordinal| is_movable(context, **ordinal)).and_then(|one| record.member(*one));
    let removal = moved.map(|member| {
        let work = Work::Remove { disk: member.disk.clone(), reason: RemovalReason::Asked };
        operation::begin(context, member.ordinal, work)
    });
    let what = match moved {
        Some(_) => "a member is being moved, because the scale-in left a majority on its node",
        None => "the placement of the members was checked after a scale-in",
    };
    let record = Record { rebalance: moved.map(|_| Rebalance::Moved { nodes: placement.len() }), ..(**record).clone() };
    Some(Step::act(operation::write(&record, resource_version, removal, what), what))
}

/// A move deletes the member's volumes and needs new ones. With static volumes there may be none.
fn is_movable(context: Context<'_>, ordinal: u32) -> bool {
    let mut volumes = context.observed.claims().filter(|(_, of, _)| *of == ordinal);
    context.desired.storage.when_scaled == VolumePolicy::Delete
        && volumes.all(|(.., volume)| volume.dynamic)
        && !context.facts.leads(ordinal)
        && dispensable(context, ordinal).is_ok()
}

/// The healthy voters by node.
fn placement(context: Context<'_>) -> BTreeMap<&str, Vec<u32>> {
    let mut nodes = BTreeMap::<_, Vec<_>>::new();
    for ordinal in &context.facts.healthy {
        if let Some(node) = context.observed.pods.get(ordinal).and_then(|pod| pod.node.as_deref()) {
            nodes.entry(node).or_default().push(*ordinal);
        }
    }
    nodes
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::desired::Desired;
    use crate::observed::Observed;
    use crate::plan::{Action, fixture, plan};

    /// The record that is written next. Each letter is the node of a member.
    fn written(nodes: &str, rebalance: Option<Rebalance>, change: fn(&mut Desired, &mut Observed)) -> Box<Record> {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, nodes.len().try_into().unwrap());
        observed.pods.values_mut().zip(nodes.chars()).for_each(|(pod, node)| pod.node = Some(node.to_string()));
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        record.rebalance = rebalance;
        change(&mut desired, &mut observed);
        match plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).step {
            Step::Act { action: Action::WriteRecord { record, .. }, .. } => record,
            other => panic!("{nodes}: {other:?}"),
        }
    }

    #[test]
    fn members_move_after_a_scale_in_until_they_are_spread_or_a_move_gains_nothing() {
        for (placements, expected) in [
            ("aaabb aaab aaa aab acb", &[4, 3, 2, 1][..]),
            ("aabbc aabb aab acb", &[4, 3, 1]),
            ("aaabb aaab aaa aaa", &[4, 3, 2]),
            ("abcab abca abc", &[4, 3]),
            ("ababa abab aba", &[4, 3]),
            ("aaaaa aaaa aaa", &[4, 3]),
        ] {
            let (mut rebalance, mut removed) = (None, Vec::new());
            for nodes in placements.split(' ') {
                let record = Record::parse(&written(nodes, rebalance, |_, _| {}).to_text()).unwrap();
                rebalance = record.rebalance;
                removed.extend(record.operation.map(|operation| operation.ordinal));
            }
            assert_eq!((removed.as_slice(), rebalance), (expected, None), "{placements}");
        }
    }

    #[test]
    fn members_on_static_or_retained_volumes_are_not_moved() {
        let scaled_in = Some(Rebalance::ScaledIn { nodes: 3 });
        let retained = written("aaa", scaled_in, |desired, _| desired.storage.when_scaled = VolumePolicy::Retain);
        let fixed = written("aaa", scaled_in, |_, seen| seen.volumes.values_mut().for_each(|one| one.dynamic = false));
        assert_eq!((retained.operation, fixed.operation), (None, None));
    }
}
