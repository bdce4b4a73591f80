//! A PVC that was deleted while its pod runs stays `Terminating` until the pod is deleted, and then its data is lost. The deletion cannot be undone.
//! Such members are replaced one at a time, and all voluntary disruptions are blocked until then.

use crate::desired::Desired;
use crate::observed::Observed;
use crate::record::Disk;

use super::guard::{Guard, is_removed};
use super::replace::{self, VOTERS_MIN};
use super::update::is_ready;
use super::{Context, Stall, pending, scale};

/// Leaves space in the condition for the command of another stall.
const CAUSE_CHARS_MAX: usize = 160;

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
    voters.filter(move |ordinal| !is_ready(context, *ordinal) || scale::vacancies(context).next().is_none())
}

/// The warning for the status, while a PVC is terminating.
pub(crate) fn warning(desired: &Desired, observed: &Observed) -> Option<Stall> {
    let has_pod = |ordinal: &u32| observed.pods.get(ordinal).is_some_and(|pod| !pod.deleting && !desired.deleting);
    let pods: Vec<String> = members(observed).filter(has_pod).map(|ordinal| desired.pod(ordinal)).collect();
    (!pods.is_empty()).then(|| Stall {
        reason: "VolumeTerminating",
        message: format!(
            "the PVCs of {} are terminating: do not delete these pods, or their data is lost. Evictions, rolling updates and hibernation are blocked until the operator has replaced these members",
            pods.join(", ")
        ),
    })
}

/// The same warning with a remedy, when the operator cannot continue.
pub(super) fn blocked(context: Context<'_>) -> Option<Stall> {
    let Context { desired, observed, facts, .. } = context;
    let Stall { reason, message } = warning(desired, observed)?;
    let operation = observed.record.record()?.operation.as_ref();
    let remedy = if desired.paused {
        format!("Resume it: `kubectl annotate -n {} qc {} quorate.io/paused-`", desired.namespace, desired.name)
    } else {
        let awaited: Vec<u32> = match operation.filter(|_| observed.configuration.is_some()) {
            Some(operation) => vec![pending::hangs(context, operation).then_some(operation.ordinal)?],
            None if replace::candidate(context).is_some() => return None,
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
