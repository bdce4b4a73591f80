//! Removes a member: it transfers leadership and leaves the configuration. Its volume is deleted or retained only after
//! a linearizable read has confirmed the removal.

use jiff::SignedDuration;

use crate::crd::VolumePolicy;
use crate::desired::claim::Claim;
use crate::observed::{Configuration, ObservedRecord, ObservedVolume};
use crate::reason::{StallReason, WaitReason};
use crate::record::{Disk, Record, RemovalReason, Work};

use super::facts::state;
use super::guard::{Guard, guard};
use super::stuck::{self, stays_for_others};
use super::tolerance::{self, Needed, rejection};
use super::{Action, Context, MembershipChange, Step, depart, operation, replace, scale, terminating};

/// Time for a working kubelet to kill a pod after its grace period and to report that.
const KILL_MAX: SignedDuration = SignedDuration::from_secs(10);

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    go_on(context).filter(|step| !stuck::gives_way(context, step))
}

/// The next step of the current operation if it is a removal, even if other work takes precedence.
pub(super) fn go_on(context: Context<'_>) -> Option<Step> {
    let ObservedRecord::Present { record, resource_version } = &context.observed.record else { return None };
    let configuration = context.observed.configuration.as_ref()?;
    let operation = record.operation.as_ref()?;
    let ordinal = operation.ordinal;
    match &operation.work {
        Work::Join { .. } | Work::Update { .. } | Work::Recover { .. } => None,
        Work::Remove { disk, reason } => Some(remove(context, configuration, ordinal, disk, *reason)),
        Work::Retire { disk, reason } => {
            Some(retire(context, record, resource_version, configuration, ordinal, disk, *reason))
        }
    }
}

/// `record` has turned the operation into Retire if the member is already out.
fn remove(
    context: Context<'_>,
    configuration: &Configuration,
    ordinal: u32,
    disk: &Disk,
    reason: RemovalReason,
) -> Step {
    let Context { desired, observed, facts, .. } = context;
    let pod = desired.pod(ordinal);
    if facts.voters.get(&ordinal) == Some(&disk.member_id) {
        if reason == RemovalReason::ScaleIn && ordinal < desired.replicas {
            // Nothing is removed yet, so the operation can be canceled.
            return cancel(context, "the spec was reverted");
        }
        if reason == RemovalReason::ScaleIn && scale::are_needed(context) {
            return cancel(context, "a member below spec.replicas must join first");
        }
        if reason == RemovalReason::ScaleIn && replace::candidate(context).is_some_and(|(other, _)| other != ordinal) {
            return cancel(context, "a member below spec.replicas must be replaced first");
        }
        if reason == RemovalReason::NodeLost && !context.observed.deleted_nodes.contains_key(&ordinal) {
            return cancel(context, "its node is back, or spec.repair.lostNodeSeconds is no longer set");
        }
        let rejection = rejection(observed, facts, ordinal);
        let is_needed = || matches!(tolerance::dispensable(context, ordinal), Err(Needed::Because(_)));
        if matches!(reason, RemovalReason::Asked | RemovalReason::NodeLost) && (rejection.is_some() || is_needed()) {
            return cancel(context, "the removal would now cost the quorum or the fault tolerance");
        }
        if rejection.is_some() && reason == RemovalReason::ScaleIn && scale::leaves_next(context) != Some(ordinal) {
            return cancel(context, "another member must be removed or replaced first");
        }
        if let Some(rejection) = rejection {
            return Step::stall(StallReason::MembershipGuard, format!("cannot remove {pod}: {rejection}"));
        }
        let operation = context.observed.record.record().and_then(|record| record.operation.as_ref());
        let leaving = "its member is about to leave the cluster";
        if let Some(step) = operation.and_then(|operation| depart::next(context, operation, disk.member_id, leaving)) {
            return step;
        }
    }
    let change = MembershipChange::Remove(disk.member_id);
    let why = match reason {
        RemovalReason::ScaleIn => "the spec requests fewer members",
        RemovalReason::DiskLost => "its disk is lost",
        RemovalReason::Corrupt => "it raised a CORRUPT alarm",
        RemovalReason::Asked if terminating::includes(observed, ordinal) => "its PVC is terminating",
        RemovalReason::Asked => "a new member replaces it",
        RemovalReason::NodeLost => "the node of its volume was deleted",
        RemovalReason::Recovered => "the cluster was recovered without it",
    };
    Step::act(Action::ChangeMembership { expected_index: configuration.index, change }, why)
}

/// Deletes the pod that keeps the terminating PVCs of this ordinal in use. The ordinal must have no member.
pub(super) fn release_volumes(context: Context<'_>, ordinal: u32) -> Step {
    match context.observed.pods.get(&ordinal) {
        Some(pod) if !pod.deleting => Step::act(Action::delete_pod(ordinal, pod), "its PVC is being deleted"),
        Some(_) => await_termination(context, ordinal),
        None => {
            Step::wait(WaitReason::AwaitVolume, format!("the PVC of {} is being deleted", context.desired.pod(ordinal)))
        }
    }
}

/// Whether a pod has outlived its grace period without responding. On a dead node it stays until the Node object is deleted.
pub(super) fn is_stuck_terminating(context: Context<'_>, ordinal: u32) -> bool {
    let ends_at = context.observed.pods.get(&ordinal).and_then(|pod| pod.grace_ends_at);
    ends_at.is_some_and(|at| context.now.duration_since(at) >= KILL_MAX) && state(context.observed, ordinal).is_none()
}

/// Invariant: only pods without a member are force-deleted. If the process still runs on a partitioned node, the cluster rejects its id.
fn await_termination(context: Context<'_>, ordinal: u32) -> Step {
    match context.observed.pods.get(&ordinal).filter(|_| is_stuck_terminating(context, ordinal)) {
        Some(pod) => Step::act(
            Action::ForceDeletePod { ordinal, uid: pod.uid.clone() },
            "it is not a member, and its node did not confirm the deletion within the grace period",
        ),
        None => Step::wait(WaitReason::AwaitPod, format!("{} is terminating", context.desired.pod(ordinal))),
    }
}

fn cancel(context: Context<'_>, why: &'static str) -> Step {
    let ObservedRecord::Present { record, resource_version } = &context.observed.record else { return Step::Steady };
    Step::act(operation::write(record, resource_version, None, "the removal is cancelled"), why)
}

fn retire(
    context: Context<'_>,
    record: &Record,
    resource_version: &str,
    configuration: &Configuration,
    ordinal: u32,
    disk: &Disk,
    reason: RemovalReason,
) -> Step {
    let observed = context.observed;
    if stays_for_others(context, ordinal) {
        let message = format!(
            "{} is deleted after the members with higher ordinals have been removed",
            context.desired.pod(ordinal)
        );
        return Step::wait(WaitReason::AwaitMembers, message);
    }
    let pod = observed.pods.get(&ordinal);
    let is_spare = record.restore.as_ref().is_some_and(|restore| restore.ordinal == ordinal);
    let deletes =
        reason != RemovalReason::ScaleIn || is_spare || context.desired.storage.when_scaled == VolumePolicy::Delete;
    let gone = configuration.members.iter().all(|member| member.id != disk.member_id);
    // A pod within the StatefulSet's replica count is not deleted; it waits on an empty disk.
    let goes = ordinal >= super::statefulset_replicas(context.desired, observed);
    let is_unwanted = goes && ordinal >= context.desired.replicas;
    let is_to_go = |(claim, volume): &(Claim, &ObservedVolume)| {
        let is_own = disk.claims().any(|own| own == (*claim, volume.uid.as_str()));
        // A PVC without annotations never held a member: its join was aborted.
        if is_own { deletes } else { is_unwanted && volume.marked.is_none() }
    };
    let left = Claim::ALL.into_iter().filter_map(|claim| Some((claim, observed.claim(claim, ordinal)?)));
    let left: Vec<(Claim, &ObservedVolume)> = left.filter(is_to_go).collect();
    if !left.is_empty() {
        // Invariant: the volumes of a current member are never deleted.
        if !guard(Guard::MemberGone, gone) {
            return Step::stall(
                StallReason::MembershipGuard,
                format!("member {} is still in the configuration", disk.member_id),
            );
        }
        if let Some((claim, volume)) = left.into_iter().find(|(_, volume)| !volume.deleting) {
            let (uid, resource_version) = (volume.uid.clone(), volume.resource_version.clone());
            let action = Action::DeleteVolume { claim, ordinal, uid, resource_version };
            let is_unused = volume.marked.is_none();
            return Step::act(action, if is_unused { "it never held a member" } else { "its member left the cluster" });
        }
        return release_volumes(context, ordinal);
    }
    if pod.is_some() && goes {
        return await_termination(context, ordinal);
    }
    // Until the StatefulSet controller has seen the scale-in, it may still create the pod and its PVCs.
    if is_unwanted && observed.statefulset.as_ref().is_some_and(|set| !set.settled) {
        let message =
            format!("the StatefulSet controller has not yet seen that {} is scaled in", context.desired.pod(ordinal));
        return Step::wait(WaitReason::AwaitPod, message);
    }
    let action = operation::write(record, resource_version, None, "the operation is done");
    Step::act(action, "the member, its pod and its volumes are cleaned up")
}
