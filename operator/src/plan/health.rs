//! The health of one member and its pod, as the concerns judge it before they disrupt any member.

use crate::observed::{MemberPhase, MemberState, Observed, ObservedPod};
use crate::reason::WaitReason;

use super::facts::{has_caught_up, state};
use super::{Context, Step};

/// A pod that is ready, or would be if its standby cluster had usable data. An update or a repair may be what the cluster needs to get it.
fn ready_pod(observed: &Observed, ordinal: u32) -> Option<&ObservedPod> {
    let is_withheld = |state: &MemberState| {
        state.phase == MemberPhase::Running && state.leader_id.is_some() && state.standby.is_withheld()
    };
    observed.pods.get(&ordinal).filter(|pod| pod.ready || state(observed, ordinal).is_some_and(is_withheld))
}

/// Whether a voter's pod is ready and not terminating.
pub(super) fn is_ready(context: Context<'_>, ordinal: u32) -> bool {
    ready_pod(context.observed, ordinal).is_some_and(|pod| !pod.deleting)
}

/// Whether a voter is ready, reports itself healthy, and has caught up with the leader.
pub(super) fn is_whole(context: Context<'_>, ordinal: u32) -> bool {
    let Context { observed, facts, .. } = context;
    let state = state(observed, ordinal).filter(|_| is_ready(context, ordinal) && facts.healthy.contains(&ordinal));
    facts.voters.get(&ordinal).zip(state).is_some_and(|(id, state)| has_caught_up(observed, *id, state))
}

/// Whether a pod has been ready for the soak period. Some failures take time to appear: a pod that is short of memory
/// is not killed immediately.
pub(super) fn has_soaked(context: Context<'_>, ordinal: u32) -> bool {
    let Context { desired, observed, now, .. } = context;
    let since = ready_pod(observed, ordinal).and_then(|pod| pod.readiness_since);
    since.is_some_and(|since| now.duration_since(since) >= desired.soak)
}

/// Waits for a member to serve, with the cause of the delay.
pub(super) fn await_member(context: Context<'_>, ordinal: u32) -> Step {
    let Context { desired, observed, .. } = context;
    let pod = desired.pod(ordinal);
    let why = match (observed.pods.get(&ordinal), state(observed, ordinal)) {
        (Some(pod), _) if !pod.trouble.is_empty() => pod.trouble.clone(),
        (Some(_), Some(state)) if state.disk_full => {
            "its disk is full: raise spec.storage.size, or free up space on it".to_owned()
        }
        (Some(_), Some(state)) if state.phase == MemberPhase::Fenced => {
            "it is fenced until its QuorateOperation is deleted".to_owned()
        }
        (Some(_), Some(state)) if state.lag_entries > 0 => format!("it is {}", state.behind()),
        (Some(_), Some(_)) => "it is not ready yet".to_owned(),
        (Some(pod), None) => {
            let message = "it is starting, or does not respond".to_owned();
            pod.node.iter().fold(message, |message, node| format!("{message}; its node is {node}"))
        }
        (None, _) => match observed.refused_pods.get(&ordinal) {
            Some(rejected) => rejected.why.clone(),
            None => "its pod does not exist".to_owned(),
        },
    };
    Step::wait(WaitReason::AwaitMember, format!("the rolling update waits until {pod} serves: {why}"))
}

/// Why a pod is not running, unless it is ready or merely starting.
pub(super) fn problem(observed: &Observed, ordinal: u32) -> Option<String> {
    let pod = observed.pods.get(&ordinal).filter(|pod| !pod.ready && !pod.deleting)?;
    match state(observed, ordinal) {
        Some(state) if state.phase == MemberPhase::Refused => Some(state.refusal.clone()),
        Some(_) => None,
        None => Some(pod.trouble.clone()).filter(|problem| !problem.is_empty()),
    }
}
