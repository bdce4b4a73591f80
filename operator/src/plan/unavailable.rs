//! Reports members that stay unavailable, with the command that replaces them. The operator cannot know whether a node will return, so an
//! administrator decides.

use jiff::SignedDuration;

use serde_json::json;

use crate::crd::GROUP;
use crate::observed::MemberPhase;
use crate::reason::StallReason;
use crate::record::Work;

use super::facts::state;
use super::tolerance::dispensable;
use super::{Context, Stall, open_requests, remove, terminating};

/// Kubernetes waits as long for an unreachable node before it evicts the pods. A reboot takes less.
const UNAVAILABLE_MAX: SignedDuration = SignedDuration::from_mins(5);

/// A joining member is reported first, because it can delay the replacement of voters.
pub(super) fn stall(context: Context<'_>) -> Option<Stall> {
    context.observed.configuration.as_ref()?;
    let message = joining(context).or_else(|| voters(context))?;
    Some(Stall::new(StallReason::MemberUnavailable, message))
}

fn is_unavailable(context: Context<'_>, ordinal: u32) -> bool {
    let Context { observed, now, .. } = context;
    let since = observed.pods.get(&ordinal).filter(|pod| !pod.ready).and_then(|pod| pod.readiness_since);
    let is_down = state(observed, ordinal).is_none_or(|state| state.phase == MemberPhase::Refused);
    is_down && since.is_some_and(|since| now.duration_since(since) >= UNAVAILABLE_MAX)
        || remove::is_stuck_terminating(context, ordinal)
}

/// A new member whose pod or volume is on a failed node. Other problems of its pod would recur with a new volume.
fn joining(context: Context<'_>) -> Option<String> {
    let Context { desired, observed, .. } = context;
    let operation = observed.record.record()?.operation.as_ref();
    let ordinal = operation.filter(|operation| matches!(operation.work, Work::Join { .. }))?.ordinal;
    let pod = observed.pods.get(&ordinal).filter(|_| state(observed, ordinal).is_none())?;
    let is_stranded = pod.deleting || pod.lacks_its_volume() || pod.node.is_some() && pod.trouble.is_empty();
    let has_volume = observed.volumes.get(&ordinal).is_some_and(|volume| !volume.deleting);
    (is_stranded && has_volume && is_unavailable(context, ordinal)).then(|| {
        format!(
            "{} cannot join because it does not respond. If its node will not return, discard its volumes, which the voters do not need: `kubectl delete pvc -n {} {} --wait=false`",
            desired.pod(ordinal),
            desired.namespace,
            desired.claims(ordinal).join(" ")
        )
    })
}

fn voters(context: Context<'_>) -> Option<String> {
    let Context { desired, observed, facts, .. } = context;
    let operation = observed.record.record()?.operation.as_ref();
    let work = |ordinal: u32| operation.filter(|operation| operation.ordinal == ordinal).map(|one| &one.work);
    let is_handled = |ordinal: u32| {
        matches!(work(ordinal), Some(Work::Remove { .. }))
            || facts.lost_disks.contains(&ordinal)
            || terminating::includes(observed, ordinal)
            || open_requests::open_replacements(observed).any(|id| id == facts.voters[&ordinal])
    };
    let down = facts.voters.keys().copied().filter(|one| is_unavailable(context, *one) && !is_handled(*one));
    let down: Vec<u32> = down.filter(|ordinal| dispensable(context, *ordinal).is_ok()).collect();
    // The update of an unavailable member delays every replacement except its own.
    let first = down.iter().copied().min_by_key(|ordinal| work(*ordinal).is_none())?;
    let (pod, id) = (desired.pod(first), facts.voters[&first].to_string());
    let request = json!({
        "apiVersion": format!("{GROUP}/v1alpha1"),
        "kind": "QuorateOperation",
        "metadata": {"generateName": "replace-"},
        "spec": {"cluster": desired.name, "replaceMember": {"member": pod, "memberID": id}},
    });
    Some(format!(
        "unavailable members: {}; see the Degraded condition for the cause. The other members have all data. If \
         {pod} will not return, replace it: `echo '{request}' | kubectl create -n {} -f -`",
        down.iter().map(|ordinal| desired.pod(*ordinal)).collect::<Vec<_>>().join(", "),
        desired.namespace
    ))
}
