//! Manages the serving label, which the client Service and the disruption budget select. Pods are created with the
//! label, so that members return to service while no operator runs. This module removes it from pods that must not
//! serve, before any other decision about them, and restores it when they may serve again.

use std::collections::{BTreeMap, BTreeSet};

use crate::desired::Desired;
use crate::observed::{MemberPhase, MemberState, Observed, ObservedPod, ObservedRecord};
use crate::record::{Phase, Record, Work};

use super::identity::is_copy;
use super::tolerance::{Obstacle, may_go};
use super::{Action, Context, Facts, Step, is_hibernating, request};

/// The reason for the actions of `unheard`.
pub const UNHEARD: &str = "its member does not respond, and the other members have a quorum";

/// Takes unresponsive pods out of service between reconciles, based on the last observation, the current pods, and the
/// members that respond to probes. A pod stays `ready` until Kubernetes notices that its node is gone. The responding
/// members must be a quorum; otherwise the operator itself may be partitioned.
pub fn unheard(
    desired: &Desired,
    observed: &Observed,
    pods: &BTreeMap<u32, ObservedPod>,
    heard: &BTreeSet<u32>,
    heard_before: &BTreeSet<u32>,
) -> Vec<Action> {
    let is_ours = |record: &&Record| record.owner_uid == desired.uid && record.phase == Phase::Founded;
    let is_left_alone =
        desired.deleting || desired.paused || is_hibernating(desired, observed) || super::facts::is_switching(observed);
    if is_left_alone || observed.record.record().filter(is_ours).is_none() {
        return Vec::new();
    }
    let facts = Facts::new(desired, observed);
    // A member that did not respond in the last reconcile, for example after a restart, counts again as soon as it
    // responds.
    let decides = |ordinal: &&u32| {
        heard.contains(*ordinal) && !facts.lost_disks.contains(*ordinal) && !facts.corrupt.contains(*ordinal)
    };
    if facts.voters.keys().filter(decides).count() < facts.quorum() {
        return Vec::new();
    }
    // A member that never responded to a probe, but did respond in the last reconcile, is reachable by others.
    let is_lost = |ordinal: &u32| {
        !heard.contains(ordinal)
            && (heard_before.contains(ordinal) || super::facts::state(observed, *ordinal).is_none())
    };
    let lost = pods.iter().filter(|(ordinal, pod)| {
        pod.serving && pod.ready && !pod.deleting && pod.address.is_some() && is_lost(ordinal)
    });
    lost.map(|(ordinal, pod)| Action::SetServing { pod: desired.pod(*ordinal), uid: pod.uid.clone(), serving: false })
        .collect()
}

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let ObservedRecord::Present { record, .. } = &context.observed.record else { return None };
    if record.owner_uid != context.desired.uid {
        return None;
    }
    stranger(context).or_else(|| member(context, record))
}

/// Takes a pod out of service that has our labels but does not belong to the StatefulSet.
fn stranger(context: Context<'_>) -> Option<Step> {
    let stranger = context.observed.strangers.iter().find(|pod| pod.serving)?;
    let action = Action::SetServing { pod: stranger.name.clone(), uid: stranger.uid.clone(), serving: false };
    Some(Step::act(action, "it carries the labels of this cluster and is not a pod of its StatefulSet"))
}

/// Returns members to service while the cluster is not being managed, as during a pause. That may last long, so members
/// that were about to leave are included. No member is taken out of service.
pub(super) fn bring_back(context: Context<'_>) -> Option<Step> {
    let record = context.observed.record.record().filter(|record| record.owner_uid == context.desired.uid)?;
    let mut pods = context.observed.pods.iter().filter(|(_, pod)| !pod.deleting);
    pods.find_map(|(ordinal, pod)| {
        let step = update_label(context, record, *ordinal, pod)?;
        let is_taken_out = matches!(step, Step::Act { action: Action::SetServing { serving: false, .. }, .. });
        (!is_taken_out).then_some(step)
    })
}

fn member(context: Context<'_>, record: &Record) -> Option<Step> {
    let mut pods = context.observed.pods.iter().filter(|(_, pod)| !pod.deleting);
    pods.find_map(|(ordinal, pod)| {
        if leaves(context, record, *ordinal, pod) { None } else { update_label(context, record, *ordinal, pod) }
    })
}

/// Puts a pod into or out of service, according to its member's state.
fn update_label(context: Context<'_>, record: &Record, ordinal: u32, pod: &ObservedPod) -> Option<Step> {
    let state = super::facts::state(context.observed, ordinal)?;
    // Its pod stays ready for some seconds after the removal, and must not return to service.
    if state.phase == MemberPhase::Removed {
        return None;
    }
    let (serving, why) = match fitness(context, record, ordinal, state) {
        Fitness::Fit if state.draining => {
            let action = Action::Drain { ordinal, draining: false };
            return Some(Step::act(action, "its member stays in the cluster"));
        }
        Fitness::Fit => (true, "its member belongs to the cluster"),
        Fitness::Unfit(why) => (false, why),
    };
    (pod.serving != serving).then(|| {
        let action = Action::SetServing { pod: context.desired.pod(ordinal), uid: pod.uid.clone(), serving };
        Step::act(action, why)
    })
}

/// Whether a responding member may serve clients and count for the disruption budget.
enum Fitness {
    Fit,
    /// The value is the reason.
    Unfit(&'static str),
}

fn fitness(context: Context<'_>, record: &Record, ordinal: u32, state: &MemberState) -> Fitness {
    if is_copy(context, record, ordinal, state) {
        Fitness::Unfit("its member runs on a copy of its disk")
    } else if state.cluster_id.is_some_and(|cluster| cluster != record.cluster_id) {
        Fitness::Unfit("its member belongs to another cluster")
    } else if state.phase == MemberPhase::Running && !is_configured(context, state) {
        Fitness::Unfit("its member is not in the configuration")
    } else if state.phase == MemberPhase::Fenced {
        Fitness::Unfit("its member is fenced")
    } else {
        Fitness::Fit
    }
}

/// Whether this member is being removed or its pod recreated. `depart` then decides when it stops serving.
fn leaves(context: Context<'_>, record: &Record, ordinal: u32, pod: &ObservedPod) -> bool {
    let operation = record.operation.as_ref().filter(|operation| operation.ordinal == ordinal);
    let is_under_way = operation.is_some_and(|one| match one.work {
        // The server decides for itself whether a survivor can serve.
        Work::Remove { .. } | Work::Recover { .. } => true,
        // While another member is down, this one must keep serving.
        Work::Update { edition: revision } => {
            let is_asked_for =
                pod.edition != revision && record.template_revision(&context.desired.template) == Some(revision);
            is_asked_for && !matches!(may_go(context, ordinal, pod), Err(Obstacle::Lasting(_)))
        }
        Work::Join { .. } | Work::Retire { .. } => false,
    });
    is_under_way || request::sends_away(context, ordinal, pod)
}

fn is_configured(context: Context<'_>, state: &MemberState) -> bool {
    // Without a configuration, no member is treated as unknown.
    context
        .observed
        .configuration
        .as_ref()
        .is_none_or(|configuration| configuration.members.iter().any(|member| Some(member.id) == state.member_id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::ObservedMember;
    use crate::plan::fixture;

    #[test]
    fn unresponsive_member_is_taken_out_of_service_while_the_others_have_a_quorum() {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        let (all, two, one) = (BTreeSet::from([0, 1, 2]), BTreeSet::from([0, 1]), BTreeSet::from([0]));
        let leave = |desired: &Desired, observed: &Observed, heard, before| -> Vec<String> {
            let name = |action| match action {
                Action::SetServing { pod, serving: false, .. } => pod,
                other => panic!("{other:?}"),
            };
            unheard(desired, observed, &observed.pods, heard, before).into_iter().map(name).collect()
        };
        assert!(leave(&desired, &observed, &all, &all).is_empty());
        assert_eq!(leave(&desired, &observed, &two, &all), ["main-2"]);
        assert!(leave(&desired, &observed, &one, &all).is_empty(), "the operator may be cut off");
        assert!(
            leave(&desired, &observed, &two, &two).is_empty(),
            "it answered the round, and only this way is closed"
        );
        let mut restarted = observed.clone();
        restarted.members.insert(1, ObservedMember::Silent { reason: "it starts".to_owned() });
        assert_eq!(leave(&desired, &restarted, &two, &all), ["main-2"], "the other is back since the last round");
        observed.members.insert(2, ObservedMember::Silent { reason: "no connection".to_owned() });
        assert_eq!(leave(&desired, &observed, &two, &two), ["main-2"], "it was lost before this operator began");
        observed.pods.get_mut(&2).unwrap().ready = false;
        assert!(leave(&desired, &observed, &two, &all).is_empty(), "Kubernetes knows");
        observed.pods.get_mut(&2).unwrap().ready = true;
        desired.paused = true;
        assert!(leave(&desired, &observed, &two, &all).is_empty());
    }
}
