//! A paused cluster is left alone, for as long as a person wants. What was begun with a member is taken back first: a pod that is made anew
//! meanwhile must run without help, and clients and evictions count on every member.

use jiff::Timestamp;

use crate::desired::Desired;
use crate::observed::{Observed, RecordSeen};
use crate::record::{Record, Work};
use crate::render::Child;

use super::{Action, Context, Facts, Step, children, disruption, operation, serving};

pub(super) fn next(context: Context<'_>) -> Step {
    let next = children::renewal(context).or_else(|| without_update(context)).or_else(|| with_proven(context));
    let next = next.or_else(|| serving::bring_back(context)).or_else(|| disruption::while_paused(context));
    let waits = || own_record(context).and_then(|_| operation::without_deadline(context, "the cluster is paused"));
    next.or_else(waits).unwrap_or(Step::Paused)
}

/// What an operator that is told to end still does of a cluster, because nobody may come after it for long: it takes back what was begun with a
/// member, too. Only a pod that is being made already is waited for, because it would have to be made once more.
pub fn shutdown(desired: &Desired, observed: &Observed, now: Timestamp) -> Step {
    let facts = Facts::new(desired, observed);
    let context = Context { desired, observed, facts: &facts, now, entropy: 0 };
    let Some((record, _)) = own_record(context).filter(|_| !desired.deleting) else { return Step::Paused };
    let is_made_anew = |ordinal: u32| observed.pods.get(&ordinal).is_none_or(|pod| pod.deleting);
    if let Some(turn) = record.editions.turn.filter(|turn| is_made_anew(turn.ordinal)) {
        return Step::wait("AwaitPod", format!("{} is being made anew", desired.pod(turn.ordinal)));
    }
    let next = without_update(context).or_else(|| with_proven(context));
    next.or_else(|| serving::bring_back(context)).or_else(|| disruption::while_paused(context)).unwrap_or(Step::Paused)
}

/// The record of this very object.
fn own_record(context: Context<'_>) -> Option<(&Record, &str)> {
    match &context.observed.record {
        RecordSeen::Present { record, resource_version } if record.owner_uid == context.desired.uid => {
            Some((record, resource_version))
        }
        _ => None,
    }
}

/// The update begins anew afterwards.
fn without_update(context: Context<'_>) -> Option<Step> {
    let (record, resource_version) = own_record(context)?;
    let mut changed = record.clone();
    changed.editions.turn = None;
    changed.operation.take_if(|operation| matches!(operation.work, Work::Update { .. }));
    (changed != *record).then(|| {
        let action = Action::write_record(changed, resource_version, "the update of a member is called off");
        Step::act(action, "nobody may look after it for long")
    })
}

/// During the turn of a pod the StatefulSet makes pods of what only this one shall try. Every pod that is lost would be made of that.
fn with_proven(context: Context<'_>) -> Option<Step> {
    let (record, _) = own_record(context)?;
    let set = context.observed.statefulset.as_ref().filter(|set| set.ours && !set.deleting)?;
    let (edition, _) = set.made_of.as_ref()?;
    let why = "pods that are lost meanwhile come back as they ran";
    (*edition != record.editions.proven).then(|| Step::act(Action::Apply(Child::StatefulSet), why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture::state_of;
    use crate::plan::{fixture, in_force, plan, statefulset_replicas};
    use crate::record::Turn;

    /// Three members, the last of which is about to be made anew from another version.
    fn in_turn() -> (Desired, Observed) {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        desired.template.version = "0.2.0".to_owned();
        let RecordSeen::Present { record, .. } = &mut observed.record else { panic!("no record") };
        let edition = record.add_edition(desired.template.clone());
        let (since, until) = (Timestamp::UNIX_EPOCH, Timestamp::MAX);
        record.editions.turn = Some(Turn { ordinal: 2, edition, since, until });
        record.operation = Some(fixture::operation(2, Work::Update { edition }));
        observed.statefulset.as_mut().unwrap().made_of = Some((edition, String::new()));
        observed.pods.get_mut(&2).unwrap().serving = false;
        state_of(&mut observed, 2).draining = true;
        assert_eq!(in_force(&desired, &observed).1.version, "0.2.0");
        (desired, observed)
    }

    #[test]
    fn operator_that_ends_in_the_turn_of_a_pod_leaves_what_ran_once_that_pod_is_there() {
        let (desired, mut observed) = in_turn();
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
                    observed.record = RecordSeen::Present { record, resource_version };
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
    fn pause_in_the_turn_of_a_pod_leaves_what_ran_and_every_member_in_service() {
        let (mut desired, mut observed) = in_turn();
        desired.paused = true;
        let step = |desired: &Desired, observed: &Observed| plan(desired, observed, Timestamp::UNIX_EPOCH, 7).step;
        let Step::Act { action: Action::WriteRecord { record, resource_version, .. }, .. } = step(&desired, &observed)
        else {
            panic!("{:?}", step(&desired, &observed))
        };
        assert!(record.editions.turn.is_none() && record.operation.is_none());
        observed.record = RecordSeen::Present { record, resource_version };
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
        // Nobody is taken out of service.
        state_of(&mut observed, 1).cluster_id = Some(crate::id::Id(9));
        assert!(matches!(step(&desired, &observed), Step::Paused));
    }

    #[test]
    fn paused_cluster_keeps_the_pods_that_it_has_whatever_is_asked_for() {
        let mut desired = Desired { paused: true, hibernated: true, ..fixture::desired(3) };
        let mut observed = fixture::running(&desired, 3);
        assert_eq!(statefulset_replicas(&desired, &observed), 3);
        desired.hibernated = false;
        observed.statefulset.as_mut().unwrap().replicas = 0;
        assert_eq!(statefulset_replicas(&desired, &observed), 0);
    }
}
