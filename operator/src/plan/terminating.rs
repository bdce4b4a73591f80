//! A PVC that was deleted while its pod runs stays `Terminating` until the pod is deleted, and then its data is lost. The deletion cannot be undone.
//! Such members are replaced one at a time, and all voluntary disruptions are blocked until then.

use crate::desired::Desired;
use crate::observed::Observed;
use crate::reason::StallReason;
use crate::record::Disk;

use super::guard::{Guard, VOTERS_MIN, is_removed};
use super::health::is_ready;
use super::{Context, Stall, facts};

/// Whether a PVC of this disk is terminating.
pub(super) fn has_claim(observed: &Observed, ordinal: u32, disk: &Disk) -> bool {
    let is_terminating =
        |(claim, uid)| observed.claim(claim, ordinal).is_some_and(|volume| volume.uid == uid && volume.deleting);
    disk.claims().any(is_terminating) && !is_removed(Guard::TerminatingVolume)
}

/// Ordinals of the members with a terminating PVC.
pub(super) fn members(observed: &Observed) -> impl Iterator<Item = u32> {
    let members = observed.record.record().into_iter().flat_map(|record| &record.members);
    members.filter(|member| has_claim(observed, member.ordinal, &member.disk)).map(|member| member.ordinal)
}

/// Whether any member has a terminating PVC.
pub(super) fn any(observed: &Observed) -> bool {
    members(observed).next().is_some()
}

/// Whether this member has a terminating PVC.
pub(super) fn includes(observed: &Observed, ordinal: u32) -> bool {
    members(observed).any(|member| member == ordinal)
}

/// Why no other member may be disrupted.
pub(super) fn hindrance(context: Context<'_>) -> Option<String> {
    let pod = context.desired.pod(members(context.observed).next()?);
    Some(format!("a PVC of {pod} is terminating, so that member must be replaced first"))
}

/// The spec to plan with while a cluster is too small to replace such a member. It scales in again afterwards.
pub(super) fn scaled_out(desired: &Desired, observed: &Observed) -> Option<Desired> {
    (desired.replicas < VOTERS_MIN && any(observed)).then(|| Desired { replicas: VOTERS_MIN, ..desired.clone() })
}

/// The voters to replace now. A ready voter stays until the previous replacement has joined.
pub(super) fn due(context: Context<'_>) -> impl Iterator<Item = u32> {
    let voters = members(context.observed).filter(move |ordinal| context.facts.voters.contains_key(ordinal));
    voters.filter(move |ordinal| !is_ready(context, *ordinal) || facts::vacancies(context).next().is_none())
}

/// The warning for the status, while a PVC is terminating.
pub(crate) fn warning(desired: &Desired, observed: &Observed) -> Option<Stall> {
    let has_pod = |ordinal: &u32| observed.pods.get(ordinal).is_some_and(|pod| !pod.deleting && !desired.deleting);
    let pods: Vec<String> = members(observed).filter(has_pod).map(|ordinal| desired.pod(ordinal)).collect();
    (!pods.is_empty()).then(|| { let message = format!(
            "the PVCs of {} are terminating: do not delete these pods, or their data is lost. Evictions, rolling updates and hibernation are blocked until the operator has replaced these members",
            pods.join(", ")
        ); Stall::new(StallReason::VolumeTerminating, message) })
}
