//! Replaces failed voters. A voter is removed if its disk is provably lost, its PVC is terminating, or it is corrupt.
//! With `spec.repair.lostNodeSeconds`, it is also removed some time after its node was deleted. `scale` then adds a new
//! member with a new id; the cleanup of the old volume may be postponed. An unhealthy voter without such evidence is
//! left alone, because Kubernetes restarts its pod.

use crate::observed::ObservedRecord;
use crate::record::{Operation, RemovalReason, Work};

use super::guard::{Guard, is_removed};
use super::tolerance::{Needed, dispensable};
use super::{Context, Stall, Step, lost_nodes, operation, stuck, terminating};

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let ObservedRecord::Present { record, resource_version } = &context.observed.record else { return None };
    let (ordinal, reason) = candidate(context)?;
    let mut record = record.clone();
    match record.operation.take() {
        // A member that is being updated is a voter like any other.
        None | Some(Operation { work: Work::Update { .. }, .. }) => {}
        // The cleanup of a removed member may take as long as its node is down.
        Some(other) if matches!(other.work, Work::Retire { .. }) && other.ordinal != ordinal => {
            record.postponed.push(other);
        }
        // A join or a removal cancels itself when that is safe.
        Some(_) => return None,
    }
    let disk = record.member(ordinal)?.disk.clone();
    let removal = operation::begin(context, ordinal, Work::Remove { disk, reason });
    let what = match reason {
        RemovalReason::Corrupt => "a corrupt member is being replaced",
        RemovalReason::NodeLost => "a member whose node was deleted is being replaced",
        RemovalReason::Asked => "a member whose PVC is terminating is being replaced",
        _ => "a member that lost its disk is being replaced",
    };
    Some(Step::act(operation::write(&record, resource_version, Some(removal), what), what))
}

/// Voters that still have their data, and are replaced as soon as the cluster can do without them.
fn due(context: Context<'_>) -> impl Iterator<Item = (u32, RemovalReason)> {
    let without_a_node = lost_nodes::due(context).map(|ordinal| (ordinal, RemovalReason::NodeLost));
    without_a_node.chain(terminating::due(context).map(|ordinal| (ordinal, RemovalReason::Asked)))
}

/// Whether a replacement waits only for a response of a ready member. A learner that is added now might have to make way for it.
pub(super) fn is_imminent(context: Context<'_>) -> bool {
    due(context).any(|(ordinal, _)| matches!(dispensable(context, ordinal), Err(Needed::Until(_))))
}

/// The voter to replace next, the leader last, and why.
pub(super) fn candidate(context: Context<'_>) -> Option<(u32, RemovalReason)> {
    let facts = context.facts;
    let possible = due(context).filter(|(ordinal, _)| dispensable(context, *ordinal).is_ok());
    facts.replaceable().or_else(|| possible.min_by_key(|(ordinal, _)| facts.leads(*ordinal))).or_else(|| {
        let silent = facts.voters.keys().find(|ordinal| !facts.healthy.contains(ordinal))?;
        is_removed(Guard::Evidence).then_some((*silent, RemovalReason::DiskLost))
    })
}

/// Leaves space in the condition for the command of another stall.
const CAUSE_CHARS_MAX: usize = 160;

/// The warning about terminating PVCs with a remedy, when the operator cannot continue.
pub(super) fn blocked(context: Context<'_>) -> Option<Stall> {
    let Context { desired, observed, facts, .. } = context;
    let Stall { reason, message } = terminating::warning(desired, observed)?;
    let operation = observed.record.record()?.operation.as_ref();
    let remedy = if desired.paused {
        format!("Resume it: `kubectl annotate -n {} qc {} quorate.io/paused-`", desired.namespace, desired.name)
    } else {
        let awaited: Vec<u32> = match operation.filter(|_| observed.configuration.is_some()) {
            Some(operation) => vec![stuck::hangs(context, operation).then_some(operation.ordinal)?],
            None if candidate(context).is_some() => return None,
            None => facts.voters.keys().copied().filter(|ordinal| !facts.healthy.contains(ordinal)).collect(),
        };
        let first = observed.pods.get(awaited.first()?).filter(|pod| !pod.trouble.is_empty());
        let cause = first.map(|pod| format!(" ({:.CAUSE_CHARS_MAX$})", pod.trouble)).unwrap_or_default();
        format!(
            "It is waiting for {}{cause}. To keep the data in any case, set persistentVolumeReclaimPolicy to Retain on the PersistentVolumes",
            awaited.iter().map(|ordinal| desired.pod(*ordinal)).collect::<Vec<_>>().join(", ")
        )
    };
    Some(Stall { reason, message: format!("{message}. {remedy}") })
}
