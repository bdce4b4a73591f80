//! The StatefulSet's replicas and the disruption budget's `minAvailable`. Both derive from the membership, never from
//! the spec alone.

use crate::desired::Desired;
use crate::observed::{MemberPhase, Observed};
use crate::record::Work;

use super::{CLOSED_BUDGET, disruption, facts, guard, sleeps, terminating};

/// Replicas of the StatefulSet: one more than the highest ordinal in the configuration, the record and the operations,
/// or 0 during hibernation. A paused cluster keeps its current replicas.
pub fn statefulset_replicas(desired: &Desired, observed: &Observed) -> u32 {
    if let Some(set) = observed.statefulset.as_ref().filter(|_| desired.paused) {
        return set.replicas;
    }
    if sleeps(desired, observed) {
        return 0;
    }
    let Some(record) = observed.record.record() else { return 1 };
    let configured = observed.configuration.iter().flat_map(|configuration| &configuration.members);
    let target = record.operation.as_ref().and_then(|operation| match operation.work {
        Work::Join { .. } | Work::Remove { .. } => Some(operation.ordinal),
        Work::Retire { .. } | Work::Update { .. } | Work::Recover { .. } => None,
    });
    // The pod of a postponed join keeps waiting for a node.
    let joins = record.postponed.iter().filter(|operation| matches!(operation.work, Work::Join { .. }));
    configured
        .filter_map(|member| desired.ordinal(&member.name))
        .chain(record.members.iter().map(|member| member.ordinal))
        .chain(target)
        .chain(joins.map(|operation| operation.ordinal))
        .chain([0])
        .max()
        .map_or(1, |highest| highest + 1)
}

/// The budget's `minAvailable`: the quorum now, or after the upcoming promotion. It exceeds the number of pods while
/// all evictions are blocked. `None` means no budget, because a single member could otherwise never be evicted.
pub fn budget(desired: &Desired, observed: &Observed) -> Option<u32> {
    let record = observed.record.record()?;
    if terminating::any(observed) {
        return Some(CLOSED_BUDGET);
    }
    let voters = match &observed.configuration {
        Some(configuration) => configuration.voters().count(),
        None => record.members.iter().filter(|member| member.voter).count(),
    };
    let promotion =
        observed.configuration.as_ref().and_then(|configuration| configuration.learner()).is_some_and(|learner| {
            desired
                .ordinal(&learner.name)
                .and_then(|ordinal| facts::state(observed, ordinal))
                .is_some_and(|state| state.phase == MemberPhase::Running && state.member_id == Some(learner.id))
        });
    let voters = voters + usize::from(promotion);
    match voters {
        0 | 1 => None,
        _ if disruption::is_under_way(desired, observed) => Some(CLOSED_BUDGET),
        _ => u32::try_from(guard::quorum(voters)).ok(),
    }
}
