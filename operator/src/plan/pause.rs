//! Planning for a paused cluster and for operator shutdown. A member update in progress is reverted first, because a
//! pod that is recreated later must run without the operator's help, and clients and evictions rely on every member.
//! After that, the cluster is left alone.

use jiff::Timestamp;

use crate::desired::Desired;
use crate::observed::{Child, Observed, ObservedRecord};
use crate::reason::WaitReason;
use crate::record::{Record, Work};

use super::{Action, Context, Facts, Step, children, disruption, operation, serving};

pub(super) fn next(context: Context<'_>) -> Step {
    let next = children::renewal(context).or_else(|| cancel_update(context)).or_else(|| revert_template(context));
    let next = next.or_else(|| serving::bring_back(context)).or_else(|| disruption::while_paused(context));
    let waits = || own_record(context).and_then(|_| operation::without_deadline(context, "the cluster is paused"));
    next.or_else(waits).unwrap_or(Step::Paused)
}

/// The next step while the operator shuts down. The next operator may not start for a long time, so a member update in
/// progress is reverted. Only a pod that is already being recreated is awaited, because it would otherwise have to be
/// recreated twice.
pub fn shutdown(desired: &Desired, observed: &Observed, now: Timestamp) -> Step {
    let facts = Facts::new(desired, observed);
    let context = Context { desired, observed, facts: &facts, now, entropy: 0 };
    let Some((record, _)) = own_record(context).filter(|_| !desired.deleting) else { return Step::Paused };
    let is_being_recreated = |ordinal: u32| observed.pods.get(&ordinal).is_none_or(|pod| pod.deleting);
    if let Some(turn) = record.editions.turn.filter(|turn| is_being_recreated(turn.ordinal)) {
        return Step::wait(WaitReason::AwaitPod, format!("{} is being recreated", desired.pod(turn.ordinal)));
    }
    let next = cancel_update(context).or_else(|| revert_template(context));
    next.or_else(|| serving::bring_back(context)).or_else(|| disruption::while_paused(context)).unwrap_or(Step::Paused)
}

/// The record, if it belongs to this `QuorateCluster`.
fn own_record(context: Context<'_>) -> Option<(&Record, &str)> {
    match &context.observed.record {
        ObservedRecord::Present { record, resource_version } if record.owner_uid == context.desired.uid => {
            Some((record, resource_version))
        }
        _ => None,
    }
}

/// Cancels the current member's update. It starts again later.
fn cancel_update(context: Context<'_>) -> Option<Step> {
    let (record, resource_version) = own_record(context)?;
    let mut changed = record.clone();
    changed.editions.turn = None;
    changed.operation.take_if(|operation| matches!(operation.work, Work::Update { .. }));
    (changed != *record).then(|| {
        let action = Action::write_record(changed, resource_version, "the member update is cancelled");
        Step::act(action, "the operator may not manage the cluster for a long time")
    })
}

/// Reverts the StatefulSet to the last known good template. During a pod replacement it has the untested one, which
/// every lost pod would get.
fn revert_template(context: Context<'_>) -> Option<Step> {
    let (record, _) = own_record(context)?;
    let set = context.observed.statefulset.as_ref().filter(|set| set.ours && !set.deleting)?;
    let (revision, _) = set.made_of.as_ref()?;
    let why = "lost pods must be recreated from the last known good template";
    (*revision != record.editions.proven).then(|| Step::act(Action::Apply(Child::StatefulSet), why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture::state_of;
    use crate::plan::{fixture, in_force, plan, statefulset_replicas};
    use crate::record::PodReplacement;

    /// Three members, the last of which is about to be recreated with another version.
    fn in_replacement() -> (Desired, Observed) {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        desired.template.version = "0.2.0".to_owned();
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        let revision = record.add_template_revision(desired.template.clone());
        let (since, until) = (Timestamp::UNIX_EPOCH, Timestamp::MAX);
        record.editions.turn = Some(PodReplacement { ordinal: 2, edition: revision, since, until });
        record.operation = Some(fixture::operation(2, Work::Update { edition: revision }));
        observed.statefulset.as_mut().unwrap().made_of = Some((revision, String::new()));
        observed.pods.get_mut(&2).unwrap().serving = false;
        state_of(&mut observed, 2).draining = true;
        assert_eq!(in_force(&desired, &observed).1.version, "0.2.0");
        (desired, observed)
    }

    #[test]
    fn shutdown_during_a_pod_replacement_reverts_the_template_once_the_pod_exists() {
        let (desired, mut observed) = in_replacement();
        let mut done = Vec::new();
        let gone = observed.pods.remove(&2).unwrap();
        let step = |observed: &Observed| shutdown(&desired, observed, Timestamp::UNIX_EPOCH);
        let waits = step(&observed);
        assert!(matches!(waits, Step::Wait { reason: "AwaitPod", .. }), "it would be made twice: {waits:?}");
        observed.pods.insert(2, gone);
        while let Step::Act { action, .. } = step(&observed) {
            done.push(action.name());
            match action {
                Action::WriteRecord { record, resource_version, .. } => {
                    assert!(record.editions.turn.is_none() && record.operation.is_none());
                    observed.record = ObservedRecord::Present { record, resource_version };
                }
                Action::Apply(Child::StatefulSet) => {
                    assert_eq!(in_force(&desired, &observed).1.version, "0.1.0");
                    observed.statefulset.as_mut().unwrap().made_of = Some((0, String::new()));
                }
                Action::Drain { ordinal, draining } => state_of(&mut observed, ordinal).draining = draining,
                Action::SetServing { serving, .. } => observed.pods.get_mut(&2).unwrap().serving = serving,
                other => panic!("{other:?} after {done:?}"),
            }
        }
        assert_eq!(done, ["WriteLatch", "Apply", "Drain", "SetServing"]);
        assert!(matches!(step(&observed), Step::Paused));
    }

    #[test]
    fn pause_during_a_pod_replacement_reverts_the_template_and_keeps_all_members_in_service() {
        let (mut desired, mut observed) = in_replacement();
        desired.paused = true;
        let step = |desired: &Desired, observed: &Observed| plan(desired, observed, Timestamp::UNIX_EPOCH, 7).step;
        let Step::Act { action: Action::WriteRecord { record, resource_version, .. }, .. } = step(&desired, &observed)
        else {
            panic!("{:?}", step(&desired, &observed))
        };
        assert!(record.editions.turn.is_none() && record.operation.is_none());
        observed.record = ObservedRecord::Present { record, resource_version };
        assert_eq!(in_force(&desired, &observed).1.version, "0.1.0");
        let Step::Act { action: Action::Apply(Child::StatefulSet), .. } = step(&desired, &observed) else {
            panic!("{:?}", step(&desired, &observed))
        };
        observed.statefulset.as_mut().unwrap().made_of = Some((0, String::new()));
        let Step::Act { action: Action::Drain { ordinal: 2, draining: false }, .. } = step(&desired, &observed) else {
            panic!("{:?}", step(&desired, &observed))
        };
        state_of(&mut observed, 2).draining = false;
        let Step::Act { action: Action::SetServing { serving: true, .. }, .. } = step(&desired, &observed) else {
            panic!("{:?}", step(&desired, &observed))
        };
        observed.pods.get_mut(&2).unwrap().serving = true;
        assert!(matches!(step(&desired, &observed), Step::Paused));
        // No member is taken out of service.
        state_of(&mut observed, 1).cluster_id = Some(crate::crd::id::Id(9));
        assert!(matches!(step(&desired, &observed), Step::Paused));
    }

    #[test]
    fn paused_cluster_keeps_its_pods_regardless_of_the_spec() {
        let mut desired = Desired { paused: true, hibernated: true, ..fixture::desired(3) };
        let mut observed = fixture::running(&desired, 3);
        assert_eq!(statefulset_replicas(&desired, &observed), 3);
        desired.hibernated = false;
        observed.statefulset.as_mut().unwrap().replicas = 0;
        assert_eq!(statefulset_replicas(&desired, &observed), 0);
    }
}
