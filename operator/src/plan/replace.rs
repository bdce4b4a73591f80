//! Replaces failed voters. A voter is removed if its disk is provably lost, its PVC is terminating, or it is corrupt.
//! With `spec.repair.lostNodeSeconds`, it is also removed some time after its node was deleted. `scale` then adds a new
//! member with a new id; the cleanup of the old volume may be postponed. An unhealthy voter without such evidence is
//! left alone, because Kubernetes restarts its pod.

use crate::observed::RecordSeen;
use crate::record::{Operation, RemovalReason, Work};

use super::facts::is_full;
use super::guard::{Guard, is_removed};
use super::update::{is_ready, is_whole};
use super::{Context, Step};
use super::{lost_nodes, operation, terminating};

/// The smallest cluster that has a quorum without one of its voters.
pub(super) const VOTERS_MIN: u32 = 3;

/// Why the cluster cannot do without a voter.
pub(super) enum Needed {
    /// The member with this ordinal is ready, but lags or did not respond. That may be transient.
    Until(u32),
    Because(String),
}

/// Whether the cluster can do without a voter and its data. Removing an unhealthy voter costs no vote, so it needs only a quorum of other voters
/// that are up to date. A healthy voter needs all others to be.
pub(super) fn dispensable(context: Context<'_>, ordinal: u32) -> Result<(), Needed> {
    let Context { desired, observed, facts, .. } = context;
    let (voters, is_healthy) = (facts.voters.len(), facts.healthy.contains(&ordinal));
    if voters < VOTERS_MIN as usize {
        return Err(Needed::Because(format!("a cluster of size {voters} cannot spare a voter")));
    }
    let is_safe_copy = is_ready(context, ordinal) && !terminating::includes(observed, ordinal);
    if let Some(why) = terminating::hindrance(context).filter(|_| is_safe_copy) {
        return Err(Needed::Because(why));
    }
    let tolerated = if is_healthy { 0 } else { voters - 1 - facts.quorum() };
    let others = facts.voters.keys().copied().filter(|other| *other != ordinal);
    let (up, down): (Vec<u32>, Vec<u32>) = others.partition(|one| is_ready(context, *one) && !is_full(observed, *one));
    if let Some(other) = down.get(tolerated) {
        return Err(Needed::Because(format!("{} is not ready, or its disk is full", desired.pod(*other))));
    }
    let mut lagging = up.into_iter().filter(|other| !is_whole(context, *other));
    lagging.nth(tolerated - down.len()).map_or(Ok(()), |other| Err(Needed::Until(other)))
}

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let RecordSeen::Present { record, resource_version } = &context.observed.record else { return None };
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
