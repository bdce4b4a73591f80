//! Reports the waits for a stuck operation (`stuck`) and for a standby's data in a lane of their own, so that they block no other
//! operation.

use crate::observed::StandbyPhase;
use crate::reason::{StallReason, WaitReason};

use super::stuck::hangs;
use super::{Context, Step, access, facts, join, remove};

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    stuck_operation(context).or_else(|| standby(context)).or_else(|| access::wait(context))
}

fn standby(context: Context<'_>) -> Option<Step> {
    let standby = facts::standby(context.observed)?;
    if standby.differs {
        let remedy = match standby.is_replaced {
            true => "another cluster is the primary, so run `kubectl quorate rejoin`",
            false => "promote the standby with force, or run `kubectl quorate rejoin`",
        };
        return Some(Step::stall(StallReason::StandbyDiffers, format!("{}; {remedy}", standby.problem)));
    }
    if standby.phase == StandbyPhase::Seeding {
        return Some(Step::wait(
            WaitReason::AwaitSeeding,
            "the standby is being seeded from its source; see status.standby",
        ));
    }
    if standby.is_replaced {
        let cause = match standby.phase {
            StandbyPhase::Primary => "a standby was promoted, and has fenced this cluster",
            _ => "a promoted or restored cluster has replaced the source",
        };
        let message = format!(
            "{cause}. To follow it, name it in spec.standby, and run `kubectl quorate rejoin {} -n {}`",
            context.desired.name, context.desired.namespace
        );
        return Some(Step::wait(WaitReason::AwaitSource, message));
    }
    (!standby.problem.is_empty()).then(|| Step::wait(WaitReason::AwaitSource, standby.problem.clone()))
}

/// Reports what the current operation waits for. Its actions run in its original lane, where more urgent operations
/// come first.
fn stuck_operation(context: Context<'_>) -> Option<Step> {
    let operation = context.observed.record.record()?.operation.as_ref()?;
    let step = hangs(context, operation).then(|| join::go_on(context).or_else(|| remove::go_on(context))).flatten();
    step.filter(|step| matches!(step, Step::Wait { .. }))
}

#[cfg(test)]
mod tests {
    use jiff::{SignedDuration, Timestamp};

    use super::*;
    use crate::desired::Desired;
    use crate::observed::{Observed, ObservedPod, ObservedRecord, ObservedVolume, OperationRequest, RejectedPod, Task};
    use crate::plan::{Action, fixture, plan, statefulset_replicas};
    use crate::record::{Record, RemovalReason, Work};

    fn at(seconds: i64) -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_secs(seconds)
    }

    fn step(desired: &Desired, observed: &Observed, seconds: i64) -> Step {
        plan(desired, observed, at(seconds), 7).step
    }

    fn record(observed: &mut Observed) -> &mut Record {
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        record
    }

    /// A pod that has been unschedulable since the epoch.
    fn unscheduled(ordinal: u32) -> ObservedPod {
        let (pod, readiness_since) = (fixture::pod(ordinal), Some(at(0)));
        ObservedPod { ready: false, unschedulable: true, node: None, address: None, readiness_since, ..pod }
    }

    /// Three members of a spec that requests five, while the fourth pod is joining.
    fn growing() -> (Desired, Observed) {
        let desired = fixture::desired(5);
        let mut observed = fixture::running(&desired, 3);
        record(&mut observed).operation = Some(fixture::operation(3, Work::Join { disk: None }));
        (desired, observed)
    }

    /// The same cluster with a new version, which is already recorded.
    fn edited() -> (Desired, Observed) {
        let (mut desired, mut observed) = growing();
        desired.template.version = "0.2.0".to_owned();
        record(&mut observed).add_template_revision(desired.template.clone());
        (desired, observed)
    }

    /// The member whose update starts in this reconcile.
    fn updated(desired: &Desired, observed: &mut Observed, seconds: i64) -> Option<u32> {
        match step(desired, observed, seconds) {
            Step::Act { action: Action::WriteRecord { record, resource_version, .. }, .. } => {
                let begun = record.operation.clone().filter(|one| matches!(one.work, Work::Update { .. }));
                observed.record = ObservedRecord::Present { record, resource_version };
                begun.map(|operation| operation.ordinal)
            }
            _ => None,
        }
    }

    #[test]
    fn members_are_updated_while_a_joining_pod_is_unschedulable_or_rejected() {
        let (desired, observed) = edited();
        let mut placed = observed.clone();
        placed.pods.insert(3, unscheduled(3));
        let mut made = observed.clone();
        made.refused_pods.insert(3, RejectedPod { why: "exceeded quota".to_owned(), since: at(0), at: at(59) });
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
    fn postponed_join_resumes_when_its_pod_is_scheduled_or_no_longer_wanted() {
        let (desired, mut observed) = edited();
        observed.pods.insert(3, unscheduled(3));
        assert_eq!(updated(&desired, &mut observed, 60), Some(2));
        for (replicas, pod) in [(5, ObservedPod { ready: false, ..fixture::pod(3) }), (3, unscheduled(3))] {
            let (desired, mut observed) = (Desired { replicas, ..desired.clone() }, observed.clone());
            observed.pods.insert(3, pod);
            assert_eq!(updated(&desired, &mut observed, 61), None);
            let record = record(&mut observed);
            let work = record.operation.as_ref().map(|operation| &operation.work);
            assert!(record.postponed.is_empty() && matches!(work, Some(Work::Join { .. })), "{replicas}: {work:?}");
        }
    }

    #[test]
    fn members_are_updated_while_a_removed_members_volume_is_stuck_terminating() {
        let (mut desired, mut observed) = edited();
        desired.replicas = 3;
        let work = Work::Retire { disk: fixture::disk(3), reason: RemovalReason::ScaleIn };
        record(&mut observed).operation = Some(fixture::operation(3, work));
        observed.volumes.insert(3, ObservedVolume { deleting: true, ..fixture::volume(3) });
        observed.pods.insert(3, ObservedPod { deleting: true, ..unscheduled(3) });
        assert_eq!(updated(&desired, &mut observed, 59), None);
        assert_eq!(updated(&desired, &mut observed, 60), Some(2));
        assert_eq!(record(&mut observed).postponed.len(), 1);
    }

    #[test]
    fn unschedulable_learner_is_removed_when_an_update_is_due() {
        let mut desired = fixture::desired(5);
        let mut observed = fixture::running(&desired, 4);
        observed.configuration.as_mut().unwrap().members[3].learner = true;
        record(&mut observed).members[3].voter = false;
        let work = Work::Join { disk: Some(fixture::disk(3)) };
        record(&mut observed).operation = Some(fixture::operation(3, work));
        observed.pods.insert(3, unscheduled(3));
        observed.members.remove(&3);
        let waits = step(&desired, &observed, 60);
        assert!(matches!(waits, Step::Wait { reason: "AwaitPod", .. }), "{waits:?}");
        desired.template.version = "0.2.0".to_owned();
        record(&mut observed).add_template_revision(desired.template.clone());
        match step(&desired, &observed, 60) {
            Step::Act { action: Action::WriteRecord { record, .. }, .. } => {
                let work = record.operation.map(|operation| operation.work);
                assert!(matches!(work, Some(Work::Remove { .. })), "{work:?}");
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn request_runs_while_a_joining_pod_is_unschedulable() {
        let (desired, mut observed) = growing();
        observed.pods.insert(3, unscheduled(3));
        observed.orders.push(OperationRequest {
            name: "restart".to_owned(),
            uid: "order".to_owned(),
            resource_version: "1".to_owned(),
            created_at: Some(at(0)),
            is_owned: true,
            task: Task::Restart { member: "main-1".to_owned() },
            kept: None,
            status: None,
        });
        let reported = |observed: &Observed, seconds| match step(&desired, observed, seconds) {
            Step::Act { action: Action::WriteOrderStatus { status, .. }, .. } => Some(*status),
            _ => None,
        };
        assert_eq!(reported(&observed, 59), None);
        let begun = reported(&observed, 60);
        assert_eq!(begun.as_ref().map(|status| status.reason.as_str()), Some("Begun"));
        observed.orders[0].status = begun;
        let leaves = step(&desired, &observed, 60);
        assert!(matches!(leaves, Step::Act { action: Action::SetServing { serving: false, .. }, .. }), "{leaves:?}");
        observed.pods.get_mut(&1).unwrap().serving = false;
        let goes_on = step(&desired, &observed, 60);
        assert!(matches!(goes_on, Step::Act { action: Action::Drain { draining: true, .. }, .. }), "{goes_on:?}");
    }

    #[test]
    fn cause_of_a_stuck_join_is_reported_despite_other_waits() {
        let (mut desired, mut observed) = growing();
        observed.pods.insert(3, ObservedPod { trouble: "not scheduled: 0/3 nodes".to_owned(), ..unscheduled(3) });
        let reported = step(&desired, &observed, 3_600);
        assert!(
            matches!(&reported, Step::Wait { reason: "AwaitPod", message } if message.contains("0/3")),
            "{reported:?}"
        );
        desired.update_paused = true;
        desired.template.version = "0.2.0".to_owned();
        record(&mut observed).add_template_revision(desired.template.clone());
        let overdue = plan(&desired, &observed, at(3_600), 7).overdue.unwrap();
        assert!(overdue.message.contains("0/3 nodes"), "whatever else is waited for: {}", overdue.message);
    }
}
