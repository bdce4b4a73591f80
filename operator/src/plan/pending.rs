//! Operations that wait for Kubernetes, and nobody knows for how long: for a pod that no node takes, or for a volume that does not go. No voter
//! depends on them. So everything else that is to be done with the members comes first, and they go on as soon as they can.

use jiff::{SignedDuration, Timestamp};

use crate::record::{Operation, Record, Work};

use super::facts::state;
use super::{Context, Step, join, remove};

/// By then a pod has its node, its volumes and its image, and what is left of a member is gone, unless something is in the way.
const PATIENCE: SignedDuration = SignedDuration::from_mins(1);

/// Says what the present operation waits for. What can be done for it is done in its own lane, where more urgent operations come first.
pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let operation = context.observed.record.record()?.operation.as_ref()?;
    let step = hangs(context, operation).then(|| join::go_on(context).or_else(|| remove::go_on(context))).flatten();
    step.filter(|step| matches!(step, Step::Wait { .. }))
}

/// Whether this step of the present operation is a wait that holds up nobody else. A learner does, because there is never a second one.
pub(super) fn gives_way(context: Context<'_>, step: &Step) -> bool {
    let observed = context.observed;
    let has_learner = observed.configuration.as_ref().is_some_and(|configuration| configuration.learner().is_some());
    let operation = observed.record.record().and_then(|record| record.operation.as_ref());
    matches!(step, Step::Wait { .. }) && !has_learner && operation.is_some_and(|operation| hangs(context, operation))
}

/// Whether an operation waits for what may never come.
pub(super) fn hangs(context: Context<'_>, operation: &Operation) -> bool {
    let Context { desired, observed, now, .. } = context;
    let ordinal = operation.ordinal;
    let is_long_ago = |since: Timestamp| now.duration_since(since) >= PATIENCE;
    match &operation.work {
        // It is given up at once.
        Work::Join { .. } if ordinal >= desired.replicas => false,
        Work::Join { .. } => match observed.pods.get(&ordinal) {
            Some(pod) => {
                let is_kept = pod.unschedulable || !pod.trouble.is_empty();
                is_kept && state(observed, ordinal).is_none() && pod.readiness_since.is_some_and(is_long_ago)
            }
            None => observed.refused_pods.get(&ordinal).is_some_and(|refused| is_long_ago(refused.since)),
        },
        Work::Retire { .. } if remove::stays_for_others(context, ordinal) => true,
        Work::Retire { .. } => {
            let goes = observed.pods.get(&ordinal).is_some_and(|pod| pod.deleting)
                || observed.claims().any(|(_, of, volume)| of == ordinal && volume.deleting);
            goes && is_long_ago(operation.started_at)
        }
        Work::Remove { .. } | Work::Update { .. } | Work::Recover { .. } => false,
    }
}

/// Makes room in the record for another operation, if the present one hangs. That goes on afterwards.
pub(super) fn postpone(context: Context<'_>, record: &mut Record) {
    let hanging = record.operation.take_if(|operation| hangs(context, operation));
    record.postponed.extend(hanging);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::desired::Desired;
    use crate::observed::{Observed, OrderSeen, PodSeen, RecordSeen, RefusedPod, Task, VolumeSeen};
    use crate::plan::{Action, fixture, plan, statefulset_replicas};
    use crate::record::RemovalReason;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_secs(seconds)
    }

    fn step(desired: &Desired, observed: &Observed, seconds: i64) -> Step {
        plan(desired, observed, at(seconds), 7).step
    }

    fn record(observed: &mut Observed) -> &mut Record {
        let RecordSeen::Present { record, .. } = &mut observed.record else { panic!("no record") };
        record
    }

    /// A pod that no node takes since the epoch.
    fn unplaced(ordinal: u32) -> PodSeen {
        let (pod, readiness_since) = (fixture::pod(ordinal), Some(at(0)));
        PodSeen { ready: false, unschedulable: true, node: None, address: None, readiness_since, ..pod }
    }

    /// Three members of a spec that asks for five, while the fourth pod is to join.
    fn growing() -> (Desired, Observed) {
        let desired = fixture::desired(5);
        let mut observed = fixture::running(&desired, 3);
        record(&mut observed).operation = Some(fixture::operation(3, Work::Join { disk: None }));
        (desired, observed)
    }

    /// The same with another version, which is recorded already.
    fn edited() -> (Desired, Observed) {
        let (mut desired, mut observed) = growing();
        desired.template.version = "0.2.0".to_owned();
        record(&mut observed).add_edition(desired.template.clone());
        (desired, observed)
    }

    /// Whose update begins in this round.
    fn updated(desired: &Desired, observed: &mut Observed, seconds: i64) -> Option<u32> {
        match step(desired, observed, seconds) {
            Step::Act { action: Action::WriteRecord { record, resource_version, .. }, .. } => {
                let begun = record.operation.clone().filter(|one| matches!(one.work, Work::Update { .. }));
                observed.record = RecordSeen::Present { record, resource_version };
                begun.map(|operation| operation.ordinal)
            }
            _ => None,
        }
    }

    #[test]
    fn members_are_updated_while_a_pod_that_shall_join_finds_no_node_or_cannot_be_made() {
        let (desired, observed) = edited();
        let mut placed = observed.clone();
        placed.pods.insert(3, unplaced(3));
        let mut made = observed.clone();
        made.refused_pods.insert(3, RefusedPod { why: "exceeded quota".to_owned(), since: at(0), at: at(59) });
        for mut observed in [placed, made] {
            assert_eq!(updated(&desired, &mut observed, 59), None, "it may be there in a moment");
            assert_eq!(updated(&desired, &mut observed, 60), Some(2));
            assert_eq!(record(&mut observed).postponed[0].ordinal, 3);
            assert_eq!(statefulset_replicas(&desired, &observed), 4, "the pod stays and waits");
            let next = step(&desired, &observed, 61);
            assert!(matches!(next, Step::Act { action: Action::SetServing { .. }, .. }), "{next:?}");
        }
    }

    #[test]
    fn pod_that_shall_join_goes_on_when_it_has_a_node_or_when_nobody_wants_it_any_more() {
        let (desired, mut observed) = edited();
        observed.pods.insert(3, unplaced(3));
        assert_eq!(updated(&desired, &mut observed, 60), Some(2));
        for (replicas, pod) in [(5, PodSeen { ready: false, ..fixture::pod(3) }), (3, unplaced(3))] {
            let (desired, mut observed) = (Desired { replicas, ..desired.clone() }, observed.clone());
            observed.pods.insert(3, pod);
            assert_eq!(updated(&desired, &mut observed, 61), None);
            let record = record(&mut observed);
            let work = record.operation.as_ref().map(|operation| &operation.work);
            assert!(record.postponed.is_empty() && matches!(work, Some(Work::Join { .. })), "{replicas}: {work:?}");
        }
    }

    #[test]
    fn members_are_updated_while_the_volume_of_one_that_has_left_does_not_go() {
        let (mut desired, mut observed) = edited();
        desired.replicas = 3;
        let work = Work::Retire { disk: fixture::disk(3), reason: RemovalReason::ScaleIn };
        record(&mut observed).operation = Some(fixture::operation(3, work));
        observed.volumes.insert(3, VolumeSeen { deleting: true, ..fixture::volume(3) });
        observed.pods.insert(3, PodSeen { deleting: true, ..unplaced(3) });
        assert_eq!(updated(&desired, &mut observed, 59), None);
        assert_eq!(updated(&desired, &mut observed, 60), Some(2));
        assert_eq!(record(&mut observed).postponed.len(), 1);
    }

    #[test]
    fn learner_whose_pod_finds_no_node_leaves_when_members_have_to_be_updated() {
        let mut desired = fixture::desired(5);
        let mut observed = fixture::running(&desired, 4);
        observed.configuration.as_mut().unwrap().members[3].learner = true;
        record(&mut observed).members[3].voter = false;
        let work = Work::Join { disk: Some(fixture::disk(3)) };
        record(&mut observed).operation = Some(fixture::operation(3, work));
        observed.pods.insert(3, unplaced(3));
        observed.members.remove(&3);
        let waits = step(&desired, &observed, 60);
        assert!(matches!(waits, Step::Wait { reason: "AwaitPod", .. }), "{waits:?}");
        desired.template.version = "0.2.0".to_owned();
        record(&mut observed).add_edition(desired.template.clone());
        match step(&desired, &observed, 60) {
            Step::Act { action: Action::WriteRecord { record, .. }, .. } => {
                let work = record.operation.map(|operation| operation.work);
                assert!(matches!(work, Some(Work::Remove { .. })), "{work:?}");
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn what_a_person_asks_for_is_done_while_a_pod_that_shall_join_finds_no_node() {
        let (desired, mut observed) = growing();
        observed.pods.insert(3, unplaced(3));
        observed.orders.push(OrderSeen {
            name: "restart".to_owned(),
            uid: "order".to_owned(),
            resource_version: "1".to_owned(),
            created_at: Some(at(0)),
            is_owned: true,
            task: Task::Restart { member: "main-1".to_owned() },
            kept: None,
            status: None,
        });
        let told = |observed: &Observed, seconds| match step(&desired, observed, seconds) {
            Step::Act { action: Action::WriteOrderStatus { status, .. }, .. } => Some(*status),
            _ => None,
        };
        assert_eq!(told(&observed, 59), None);
        let begun = told(&observed, 60);
        assert_eq!(begun.as_ref().map(|status| status.reason.as_str()), Some("Begun"));
        observed.orders[0].status = begun;
        let leaves = step(&desired, &observed, 60);
        assert!(matches!(leaves, Step::Act { action: Action::SetServing { serving: false, .. }, .. }), "{leaves:?}");
        observed.pods.get_mut(&1).unwrap().serving = false;
        let goes_on = step(&desired, &observed, 60);
        assert!(matches!(goes_on, Step::Act { action: Action::Drain { draining: true, .. }, .. }), "{goes_on:?}");
    }

    #[test]
    fn what_keeps_a_pod_from_joining_is_said_whatever_else_is_waited_for() {
        let (mut desired, mut observed) = growing();
        observed.pods.insert(3, PodSeen { trouble: "not scheduled: 0/3 nodes".to_owned(), ..unplaced(3) });
        let said = step(&desired, &observed, 3_600);
        assert!(matches!(&said, Step::Wait { reason: "AwaitPod", message } if message.contains("0/3")), "{said:?}");
        desired.update_paused = true;
        desired.template.version = "0.2.0".to_owned();
        record(&mut observed).add_edition(desired.template.clone());
        let overdue = plan(&desired, &observed, at(3_600), 7).overdue.unwrap();
        assert!(overdue.message.contains("0/3 nodes"), "whatever else is waited for: {}", overdue.message);
    }
}
