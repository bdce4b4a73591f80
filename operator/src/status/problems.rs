//! Ranks what is wrong with a cluster. The gravest problem is the reason of `Ready`, which `kubectl get qc` shows.

use crate::plan::{Shortage, Stall, Step, shortages, terminating_volumes};
use crate::reason::{ConditionReason, StallReason};

use super::View;

/// Stalls that only block a change, so that an outage outranks them. Any other stall may be the cause of the outage and name its remedy.
const BLOCKED_CHANGES: [StallReason; 6] = [
    StallReason::InvalidSpec,
    StallReason::VersionRefused,
    StallReason::BackupFailed,
    StallReason::NotSupported,
    StallReason::Overruled,
    StallReason::Refused,
];

/// All reasons why the cluster is not ready, other than work in progress, the gravest first.
pub(super) fn ranked(view: &View<'_>, is_at_rest: bool) -> Vec<Stall> {
    let stalls = view.stalls();
    let (reason, message) = decisions(&stalls);
    let stalled = (!stalls.is_empty()).then_some(Stall { reason, message });
    if is_at_rest {
        return stalled.or_else(|| lost_at_rest(view)).into_iter().collect();
    }
    let outage = rejected_writes(view, |_| true).or_else(|| no_quorum(view));
    let all = match stalled {
        Some(_) if BLOCKED_CHANGES.iter().all(|blocked| reason != *blocked) => [stalled, outage],
        _ => [outage.or_else(|| failed_members(view)), stalled],
    };
    // It comes first because the usual reaction to the other problems, deleting a pod, would lose data.
    terminating_volumes(view.desired, view.observed).into_iter().chain(all.into_iter().flatten()).collect()
}

/// Combines stalls into the reason of the first and all their messages. A stall from an earlier reconcile may already
/// include the others.
pub(super) fn decisions(stalls: &[&Stall]) -> (&'static str, String) {
    let Some((first, others)) = stalls.split_first() else {
        return (ConditionReason::Progressing.as_str(), String::new());
    };
    let others = others.iter().map(|stall| stall.summary()).filter(|message| !first.message.contains(message.as_str()));
    let messages: Vec<String> = std::iter::once(first.message.clone()).chain(others).collect();
    (first.reason, messages.join("; "))
}

/// Writes are rejected until an administrator acts. Not while the operator acts: it may be applying a higher quota, and GitOps tools would
/// fail that change. Another stall keeps `Stalled` to itself.
pub(super) fn out_of_space(view: &View<'_>) -> Option<Stall> {
    rejected_writes(view, Shortage::needs_administrator)
        .filter(|_| !matches!(view.step, Step::Act { .. } | Step::Stall(_)))
}

/// Whether the selected shortages stop all writes. The quota does; full disks do unless a majority has free space.
fn rejected_writes(view: &View<'_>, selects: fn(&Shortage) -> bool) -> Option<Stall> {
    let facts = view.facts;
    let mut all = shortages(view.desired, view.observed, facts, view.now);
    all.retain(selects);
    let has_space = |ordinal: &&u32| all.iter().all(|shortage| shortage.full_disk() != Some(**ordinal));
    let full = facts.voters.keys().filter(|ordinal| !has_space(ordinal)).count();
    let writable = facts.healthy.iter().filter(has_space).count();
    if writable + full < facts.quorum() {
        // Free space would not restore the quorum.
        return None;
    }
    all.retain(|shortage| writable < facts.quorum() || shortage.full_disk().is_none());
    let messages: Vec<String> = all.iter().map(|shortage| shortage.message(view.desired)).collect();
    Some(Stall {
        reason: all.first()?.reason(),
        message: format!("the cluster rejects writes: {}", messages.join("; ")),
    })
}

/// The planner looks for lost volumes only after the cluster resumes.
fn lost_at_rest(view: &View<'_>) -> Option<Stall> {
    let message = "too many volumes are lost for a quorum: see StorageHealthy, and resume the cluster to recover it";
    (!view.facts.lost_disks.is_empty() && view.facts.is_beyond_return())
        .then(|| Stall::new(StallReason::DisksLost, message.to_owned()))
}

fn no_quorum(view: &View<'_>) -> Option<Stall> {
    let is_lost = view.observed.configuration.is_none() && view.observed.record.record().is_some();
    let message = match view.facts.healthy.len() >= view.facts.quorum() {
        true => format!("{}, but linearizable reads fail: they may be electing a leader", view.member_count()),
        false => view.member_count(),
    };
    is_lost.then(|| Stall::new(StallReason::NoQuorum, message))
}

/// Unhealthy voters, unless the only one is the target of the current operation.
fn failed_members(view: &View<'_>) -> Option<Stall> {
    let target = view.observed.record.record()?.operation.as_ref().map(|operation| operation.ordinal);
    view.facts.voters.keys().find(|ordinal| !view.facts.healthy.contains(ordinal) && Some(**ordinal) != target)?;
    let mut parts = vec![view.member_count(), view.unhealthy()?, view.activity().1];
    parts.retain(|part| !part.is_empty());
    Some(Stall::new(StallReason::MembersUnhealthy, parts.join("; ")))
}
