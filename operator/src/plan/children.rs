//! Corrects child objects that differ from the desired state. Operations never block this.

use jiff::{SignedDuration, Timestamp};

use crate::desired::claim::Claim;
use crate::desired::{Desired, is_same_quantity};
use crate::observed::{Child, Drift, Observed, ObservedPod, ObservedRecord, ObservedVolume};
use crate::reason::{StallReason, WaitReason};
use crate::tls::SecretKind;

use super::{Action, Context, Decision, Step, delete, is_hibernating, template};

/// Minimum interval between attempts to create a rejected pod. It is below the two-minute requeue interval of such a
/// cluster, so every reconcile can retry.
const RETRY_EVERY: SignedDuration = SignedDuration::from_mins(1);

/// Certificate and CA Secrets.
pub(super) fn secrets(context: Context<'_>) -> Option<Step> {
    differing(context, |child| matches!(child, Child::Secret(_)))
}

/// The other children that must exist before the pods.
pub(super) fn services(context: Context<'_>) -> Option<Step> {
    differing(context, |child| !matches!(child, Child::Secret(_) | Child::Certificate(_) | Child::StatefulSet))
}

/// The StatefulSet, and pods that cannot run with the template that they were created from.
pub(super) fn pods(context: Context<'_>) -> Option<Step> {
    template::pass_over(context)
        .or_else(|| unprovisioned(context))
        .or_else(|| differing(context, |child| *child == Child::StatefulSet))
        .or_else(|| unscheduled(context))
}

/// Corrects the first matching child that has drifted.
pub(super) fn differing(context: Context<'_>, is: impl Fn(&Child) -> bool) -> Option<Step> {
    let drift = context.observed.drift.iter().find(|drift| is(&drift.child))?;
    Some(match &drift.conflict {
        Some(conflict) => Step::stall(StallReason::NameConflict, conflict.clone()),
        None => apply(context, drift),
    })
}

/// Handles a new cluster whose first PVC was never provisioned and whose spec now requests different storage. PVCs and
/// volume claim templates are immutable, so both the PVC and the StatefulSet are recreated.
fn unprovisioned(context: Context<'_>) -> Option<Step> {
    let Context { desired, observed, .. } = context;
    // The record may merely be lost. In that case the PVC annotations and the status still identify the cluster.
    let is_unknown = matches!(observed.record, ObservedRecord::Absent) && observed.status_cluster_id.is_none();
    let is_unmarked = || observed.claims().all(|(.., volume)| volume.marked.is_none());
    if !is_unknown || !observed.members.is_empty() || observed.restoration.is_some() || !is_unmarked() {
        return None;
    }
    let is_other = |claim: Claim, volume: &ObservedVolume| {
        desired.storage.of(claim).is_none_or(|(size, class)| {
            !is_same_quantity(&volume.request, size) || class.is_some() && class != volume.class.as_ref()
        })
    };
    let found = observed.claims().find(|(claim, _, volume)| volume.is_empty() && is_other(*claim, volume))?;
    let (claim, ordinal, volume) = found;
    let why = "the PVC was never provisioned, and the spec now requests different storage";
    if let Some(set) = observed.statefulset.as_ref().filter(|set| set.ours && !set.deleting) {
        return Some(Step::act(Action::DeleteStatefulSet { uid: set.uid.clone() }, why));
    }
    if volume.deleting {
        let message = format!("PVC {} is being deleted", desired.claim(claim, ordinal));
        return Some(Step::wait(WaitReason::AwaitVolume, message));
    }
    Some(delete::delete_claim(found, why))
}

/// Recreates an unscheduled pod that has an outdated template, because the current template may be schedulable. This is
/// safe because the pod runs nothing, and necessary because a template change never restarts pods.
fn unscheduled(context: Context<'_>) -> Option<Step> {
    let set = context.observed.statefulset.as_ref().filter(|set| set.ours && !set.update_revision.is_empty())?;
    let record = context.observed.record.record();
    let (last_good, turn) = record.map_or((0, None), |record| (record.editions.proven, record.editions.turn));
    let wanted = record.and_then(|record| record.template_revision(&context.desired.template));
    // `template` handles pods that are not on the last known good revision. The exception is a pod that has yet to join
    // and whose revision is no longer desired: it would join with an earlier version.
    let is_left = |ordinal: u32, pod: &ObservedPod| {
        record.is_some() && wanted != Some(pod.edition) && !context.facts.voters.contains_key(&ordinal)
    };
    let is_outdated = |ordinal: u32, pod: &ObservedPod| {
        let is_ours = turn.is_none() && (pod.edition == last_good || is_left(ordinal, pod));
        is_ours && pod.node.is_none() && !pod.deleting && pod.revision != set.update_revision
    };
    let (ordinal, pod) = context.observed.pods.iter().find(|(ordinal, pod)| is_outdated(**ordinal, pod))?;
    Some(Step::act(Action::delete_pod(*ordinal, pod), "the pod is unscheduled and has an outdated template"))
}

/// The action, with its reason, that retries the creation of rejected pods after an otherwise idle reconcile. The
/// StatefulSet controller backs off exponentially, up to 15 minutes, but the quota or the webhook may recover much
/// sooner.
///
/// This is not a step of the plan, because every retry would briefly change the status and the cluster would never
/// become idle.
pub fn retry(desired: &Desired, observed: &Observed, decision: &Decision, now: Timestamp) -> Option<(Action, String)> {
    let is_left_alone = desired.deleting || desired.paused || is_hibernating(desired, observed);
    if is_left_alone || matches!(decision.step, Step::Act { .. } | Step::Gone) {
        return None;
    }
    let set = observed.statefulset.as_ref().filter(|set| set.ours && !set.deleting)?;
    let is_due = |at: Timestamp| now.duration_since(at) >= RETRY_EVERY;
    let is_missing =
        |ordinal: u32| (set.first_ordinal..set.replicas).contains(&ordinal) && !observed.pods.contains_key(&ordinal);
    let mut rejected = observed.refused_pods.iter().filter(|(_, rejected)| is_due(rejected.at));
    let (ordinal, _) = rejected.find(|(ordinal, _)| is_missing(**ordinal) && set.retried_at.is_none_or(is_due))?;
    let (uid, resource_version) = (set.uid.clone(), set.resource_version.clone());
    let why = format!("retrying the rejected creation of pod {}", desired.pod(*ordinal));
    Some((Action::RetryPods { uid, resource_version }, why))
}

/// Renews this cluster's CAs and the certificates that they signed, even while the cluster is paused or stalled.
/// Otherwise the members could lose the ability to talk to each other.
pub(super) fn renewal(context: Context<'_>) -> Option<Step> {
    let Context { desired, observed, .. } = context;
    let has_an_authority = || observed.authorities.iter().any(|one| one.owner_uid.as_ref() == Some(&desired.uid));
    let is_ours = match observed.record.record() {
        Some(record) => record.owner_uid == desired.uid,
        None => observed.status_cluster_id.is_some() && has_an_authority(),
    };
    let is_sound = |plane| {
        let authority = Child::Secret(SecretKind::Authority(plane));
        observed.drift.iter().all(|drift| drift.child != authority)
    };
    let is_own = |kind: SecretKind| {
        let name = kind.name(desired);
        observed.authorities.iter().any(|one| one.name == name && one.owner_uid.as_ref() == Some(&desired.uid))
    };
    let can_be_renewed = |child: &Child| match child {
        Child::Secret(SecretKind::Leaf(leaf)) => is_sound(leaf.plane()),
        // Recreating a deleted CA is not a renewal.
        Child::Secret(authority) => is_own(*authority),
        _ => false,
    };
    let drift = observed.drift.iter().find(|drift| can_be_renewed(&drift.child) && drift.conflict.is_none())?;
    is_ours.then(|| apply(context, drift))
}

fn apply(context: Context<'_>, drift: &Drift) -> Step {
    let (_, kind, _) = drift.child.kind();
    let why = format!("{kind} {}: {}", drift.child.name(context.desired), drift.reason);
    Step::act(Action::Apply(drift.child.clone()), why)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::{ObservedCa, RejectedPod};
    use crate::plan::size::is_lenient;
    use crate::plan::{fixture, plan};
    use crate::record::Work;
    use crate::tls::{LeafKind, Plane};

    #[test]
    fn expiring_ca_is_renewed_before_its_certificates_even_while_paused() {
        let desired = Desired { paused: true, ..fixture::desired(3) };
        let mut observed = fixture::running(&desired, 3);
        let (authority, leaf) = (SecretKind::Authority(Plane::Peers), SecretKind::Leaf(LeafKind::Peer));
        let drift = |kind| Drift { child: Child::Secret(kind), reason: "it ends".to_owned(), conflict: None };
        observed.drift = [authority, leaf].map(drift).into();
        let applied = |observed: &Observed| match plan(&desired, observed, Timestamp::UNIX_EPOCH, 7).step {
            Step::Act { action: Action::Apply(Child::Secret(kind)), .. } => Some(kind),
            _ => None,
        };
        assert_eq!(applied(&observed), None, "it is gone, and the cluster is left alone");
        observed.authorities = vec![ObservedCa {
            name: authority.name(&desired),
            uid: "secret".to_owned(),
            resource_version: "1".to_owned(),
            owner_uid: Some(desired.uid.clone()),
        }];
        assert_eq!(applied(&observed), Some(authority));
        observed.drift.remove(0);
        assert_eq!(applied(&observed), Some(leaf));
    }

    #[test]
    fn unprovisioned_first_pvc_is_recreated_when_the_spec_requests_other_storage() {
        let mut desired = fixture::desired(1);
        let running = fixture::running(&desired, 1);
        let pending = ObservedVolume { marked: None, capacity: None, ..fixture::volume(0) };
        let mut observed = Observed {
            record: ObservedRecord::Absent,
            configuration: None,
            members: [].into(),
            volumes: [(0, pending.clone())].into(),
            ..running
        };
        let step = |desired: &Desired, observed: &Observed| plan(desired, observed, Timestamp::UNIX_EPOCH, 7).step;
        assert!(matches!(step(&desired, &observed), Step::Wait { .. }), "it may be on its way");
        desired.storage.class = Some("fast".to_owned());
        let asked = step(&desired, &observed);
        assert!(matches!(asked, Step::Act { action: Action::DeleteStatefulSet { .. }, .. }), "{asked:?}");
        let bound = Observed { volumes: [(0, fixture::volume(0))].into(), ..observed.clone() };
        assert!(!matches!(step(&desired, &bound), Step::Act { action: Action::DeleteStatefulSet { .. }, .. }));
        observed.statefulset = None;
        let asked = step(&desired, &observed);
        assert!(matches!(asked, Step::Act { action: Action::DeleteVolume { ordinal: 0, .. }, .. }), "{asked:?}");
        observed.volumes = [(0, ObservedVolume { deleting: true, ..pending })].into();
        assert!(matches!(step(&desired, &observed), Step::Wait { reason: "AwaitVolume", .. }));
    }

    #[test]
    fn scheduling_rules_are_relaxed_until_all_members_with_volumes_are_scheduled() {
        let mut observed = fixture::running(&fixture::desired(3), 3);
        assert!(!is_lenient(&observed));
        let pod = observed.pods.get_mut(&1).unwrap();
        (pod.node, pod.unschedulable) = (None, true);
        assert!(is_lenient(&observed));
        observed.volumes.get_mut(&1).unwrap().uid = "pvc-new".to_owned();
        assert!(!is_lenient(&observed), "a new disk goes where the rules let it");
        observed.volumes.insert(1, fixture::volume(1));
        // The pod is deleted and recreated, and the scheduler has not evaluated the new one yet.
        observed.statefulset.as_mut().unwrap().lenient = true;
        let mut pod = observed.pods.remove(&1).unwrap();
        assert!(is_lenient(&observed));
        pod.unschedulable = false;
        observed.pods.insert(1, pod);
        assert!(is_lenient(&observed));
        observed.pods.insert(1, fixture::pod(1));
        assert!(!is_lenient(&observed));
    }

    #[test]
    fn only_an_unscheduled_pod_is_recreated_from_the_current_template() {
        let desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        let deleted = |observed: &Observed| match plan(&desired, observed, Timestamp::UNIX_EPOCH, 7).step {
            Step::Act { action: Action::DeletePod { ordinal, .. }, .. } => Some(ordinal),
            _ => None,
        };
        observed.statefulset.as_mut().unwrap().update_revision = "r2".to_owned();
        assert_eq!(deleted(&observed), None, "a template restarts nobody");
        // This also happens without a quorum, which it may restore.
        observed.pods.get_mut(&1).unwrap().node = None;
        observed.configuration = None;
        assert_eq!(deleted(&observed), Some(1));
        observed.pods.get_mut(&1).unwrap().revision = "r2".to_owned();
        assert_eq!(deleted(&observed), None, "the present template is not tried again and again");
    }

    #[test]
    fn pod_that_waits_for_a_node_to_join_does_not_stay_behind_an_update() {
        let mut desired = fixture::desired(5);
        let mut observed = fixture::running(&desired, 3);
        desired.template.version = "0.2.0".to_owned();
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        let revision = record.add_template_revision(desired.template.clone());
        record.prove(revision);
        record.operation = Some(fixture::operation(3, Work::Join { disk: None }));
        observed.pods.values_mut().for_each(|pod| pod.edition = revision);
        observed.statefulset.as_mut().unwrap().update_revision = "r2".to_owned();
        observed.pods.insert(3, ObservedPod { node: None, ready: false, unschedulable: true, ..fixture::pod(3) });
        let step = plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).step;
        assert!(matches!(step, Step::Act { action: Action::DeletePod { ordinal: 3, .. }, .. }), "{step:?}");
    }

    #[test]
    fn rejected_pod_is_retried_every_minute_without_a_plan_step() {
        let desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        let at = |seconds| Timestamp::UNIX_EPOCH + SignedDuration::from_secs(seconds);
        observed.refused_pods.insert(1, RejectedPod { why: "exceeded quota".to_owned(), since: at(0), at: at(0) });
        observed.refused_pods.insert(3, RejectedPod { why: "exceeded quota".to_owned(), since: at(0), at: at(0) });
        let is_tried = |observed: &Observed, seconds| {
            let decision = plan(&desired, observed, at(seconds), 7);
            assert!(!matches!(decision.step, Step::Act { .. }), "{:?}", decision.step);
            retry(&desired, observed, &decision, at(seconds)).is_some()
        };
        assert!(!is_tried(&observed, 300), "it is there, and nobody wants another one");
        observed.pods.remove(&1);
        observed.members.remove(&1);
        assert_eq!([59, 60].map(|seconds| is_tried(&observed, seconds)), [false, true]);
        // Kubernetes does not emit an event for every rejection.
        observed.statefulset.as_mut().unwrap().retried_at = Some(at(60));
        assert_eq!([119, 120].map(|seconds| is_tried(&observed, seconds)), [false, true]);
    }
}
