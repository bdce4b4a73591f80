//! The StatefulSet's replicas and scheduling rules, which derive from the membership, never from the spec alone.

use crate::desired::Desired;
use crate::observed::Observed;
use crate::record::{RecordedMember, RestoreStage, Work};

use super::is_hibernating;

/// The StatefulSet's lowest ordinal. An in-place restore first runs only the spare ordinal, and then moves its data to the highest ordinal
/// of the spec. The other pods are created afterwards, so that the spare pod does not influence where they and their volumes are placed.
pub(crate) fn first_ordinal(desired: &Desired, observed: &Observed) -> u32 {
    if let Some(set) = observed.statefulset.as_ref().filter(|_| desired.paused) {
        return set.first_ordinal;
    }
    let Some(record) = observed.record.record().filter(|_| !is_hibernating(desired, observed)) else { return 0 };
    match &record.restore {
        Some(restore) if restore.runs_alone() => restore.ordinal,
        Some(restore) if restore.stage == RestoreStage::Moving => {
            let used = record
                .members
                .iter()
                .map(|member| member.ordinal)
                .chain(record.operation.iter().map(|one| one.ordinal));
            used.fold(desired.replicas.saturating_sub(1), u32::min)
        }
        _ => 0,
    }
}

/// Replicas of the StatefulSet, counted from ordinal 0: one more than the highest ordinal in the configuration, the record and the operations,
/// or 0 during hibernation. A paused cluster keeps its current replicas.
pub fn statefulset_replicas(desired: &Desired, observed: &Observed) -> u32 {
    if let Some(set) = observed.statefulset.as_ref().filter(|_| desired.paused) {
        return set.replicas;
    }
    if is_hibernating(desired, observed) {
        return 0;
    }
    let Some(record) = observed.record.record() else { return 1 };
    if let Some(restore) = record.restore.as_ref().filter(|restore| restore.runs_alone()) {
        return restore.ordinal + 1;
    }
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

/// Whether the spec's inter-pod scheduling rules are relaxed. A member's volume may be bound to a node, and the member
/// must then run there. Relaxing starts when a member that has its volumes is unschedulable, and ends when all such
/// members are scheduled. It lasts while the pod is recreated and the scheduler has not yet evaluated it.
pub fn is_lenient(observed: &Observed) -> bool {
    let Some(record) = observed.record.record() else { return false };
    let is_already = observed.statefulset.as_ref().is_some_and(|set| set.lenient);
    let is_bound = |member: &&RecordedMember| {
        let mut claims = member.disk.claims().map(|(claim, uid)| (observed.claim(claim, member.ordinal), uid));
        claims.all(|(volume, uid)| volume.is_some_and(|volume| volume.uid == uid && !volume.deleting))
    };
    record.members.iter().filter(is_bound).any(|member| match observed.pods.get(&member.ordinal) {
        Some(pod) => pod.node.is_none() && (is_already || pod.unschedulable),
        None => is_already,
    })
}
