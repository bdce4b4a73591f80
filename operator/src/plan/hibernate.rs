//! Hibernation. A hibernated cluster has no pods, but keeps its volumes, record and certificates, so that its members
//! resume when `spec.hibernated` is false again.

use crate::desired::Desired;
use crate::observed::{Child, Observed, ObservedRecord};
use crate::reason::WaitReason;

use super::facts::is_switching;
use super::{Action, Context, Step, backup_first, children, identity, operation, request, resize, terminating};

/// Whether the pods must be stopped now. Until then, a cluster with `spec.hibernated` is reconciled like any other.
pub fn is_hibernating(desired: &Desired, observed: &Observed) -> bool {
    let would_lose_data =
        || terminating::any(observed) && observed.statefulset.as_ref().is_some_and(|set| set.replicas > 0);
    desired.hibernated
        && !is_switching(observed)
        && !would_lose_data()
        && !backup_first::delays_hibernation(desired, observed)
}

pub(super) fn next(context: Context<'_>) -> Step {
    // A cluster that was never bootstrapped has no StatefulSet, and needs none now.
    let set = || context.observed.statefulset.as_ref().and_then(|_| children::pods(context));
    let next = children::renewal(context).or_else(|| identity::owner(context));
    let next = next.or_else(|| children::differing(context, |child| *child == Child::AwaitUsers));
    let next = next.or_else(|| end_replacement(context)).or_else(set).or_else(|| await_termination(context));
    let next = next.or_else(|| operation::without_deadline(context, "the cluster is hibernated"));
    let next = next.or_else(|| request::ended(context));
    // Some volumes support only offline expansion.
    next.or_else(|| resize::next(context)).unwrap_or(Step::Hibernated)
}

/// Ends a pod replacement before the pods stop. During a replacement the StatefulSet has the untested template, which
/// all pods would get when the cluster wakes up. The rolling update resumes afterwards.
fn end_replacement(context: Context<'_>) -> Option<Step> {
    let ObservedRecord::Present { record, resource_version } = &context.observed.record else { return None };
    record.editions.turn?;
    let mut record = record.clone();
    record.editions.turn = None;
    let action = Action::write_record(record, resource_version, "the pod replacement ends");
    Some(Step::act(action, "the cluster is hibernated"))
}

fn await_termination(context: Context<'_>) -> Option<Step> {
    let pods = context.observed.pods.len();
    (pods > 0).then(|| Step::wait(WaitReason::AwaitPods, format!("{pods} pods are terminating")))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::observed::{Child, Drift};
    use crate::plan::{fixture, in_force, plan, statefulset_replicas};
    use crate::record::{PodReplacement, Work};

    fn step(desired: &Desired, observed: &Observed) -> Step {
        plan(desired, observed, Timestamp::UNIX_EPOCH, 7).step
    }

    #[test]
    fn pods_stop_before_volumes_grow_and_a_running_operation_loses_its_deadline() {
        let mut desired = Desired { hibernated: true, ..fixture::desired(3) };
        let mut observed = fixture::running(&desired, 3);
        assert_eq!(statefulset_replicas(&desired, &observed), 0);
        observed.drift = vec![Drift { child: Child::StatefulSet, reason: "replicas".to_owned(), conflict: None }];
        let Step::Act { action: Action::Apply(Child::StatefulSet), .. } = step(&desired, &observed) else { panic!() };
        observed.drift.clear();
        let Step::Wait { reason: "AwaitPods", .. } = step(&desired, &observed) else { panic!("they are ending") };
        (observed.pods, observed.members, observed.configuration) = Default::default();
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        record.operation = Some(fixture::operation(2, Work::Update { edition: 0 }));
        let Step::Act { action: Action::WriteRecord { record, resource_version, .. }, .. } = step(&desired, &observed)
        else {
            panic!("it must not be overdue afterwards")
        };
        assert_eq!(record.operation.as_ref().map(|operation| operation.deadline), Some(None));
        observed.record = ObservedRecord::Present { record, resource_version };
        assert!(matches!(step(&desired, &observed), Step::Hibernated));
        desired.storage.size = "2Gi".to_owned();
        for ordinal in 0..3 {
            let Step::Act { action: Action::ResizeVolume { ordinal: asked, size, .. }, .. } = step(&desired, &observed)
            else {
                panic!("all grow at once")
            };
            assert_eq!(asked, ordinal);
            observed.volumes.get_mut(&ordinal).unwrap().request = size;
        }
        assert!(matches!(step(&desired, &observed), Step::Hibernated));
    }

    #[test]
    fn pods_do_not_get_the_untested_template_after_hibernation() {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        desired.template.version = "0.2.0".to_owned();
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        let revision = record.add_template_revision(desired.template.clone());
        let (since, until) = (Timestamp::UNIX_EPOCH, Timestamp::MAX);
        record.editions.turn = Some(PodReplacement { ordinal: 2, edition: revision, since, until });
        observed.pods.remove(&2);
        assert_eq!(in_force(&desired, &observed).1.version, "0.2.0");
        desired.hibernated = true;
        let Step::Act { action: Action::WriteRecord { record, resource_version, .. }, .. } = step(&desired, &observed)
        else {
            panic!("the turn ends before the pods go")
        };
        observed.record = ObservedRecord::Present { record, resource_version };
        desired.hibernated = false;
        assert_eq!(in_force(&desired, &observed).1.version, "0.1.0");
    }
}
