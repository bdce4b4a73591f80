//! Starts operations, advances them to their next stage, and reports those that miss their deadline. A missed deadline
//! aborts nothing: the operator keeps retrying, and the operation is no longer overdue once it reaches its next stage.

use jiff::{SignedDuration, Timestamp};
use ulid::Ulid;

use crate::crd::whole_seconds;
use crate::desired::Desired;
use crate::observed::ObservedRecord;
use crate::reason::{StallReason, WaitReason};
use crate::record::{Operation, Record, Work};

use super::bootstrap::FIRST_MEMBER;
use super::facts::responding;
use super::{Action, Context, Lane, LaneStep, Stall, Step};

/// Time to schedule a pod, attach its volume, pull its image and start its server. Kubernetes allows the same for a
/// Deployment rollout.
const POD_MAX: SignedDuration = SignedDuration::from_mins(10);
/// Time to add and promote a learner, excluding the data transfer.
const CATCH_UP_MAX: SignedDuration = SignedDuration::from_mins(10);
/// Minimum expected rate of a snapshot transfer, in bytes per second. It is a tenth of a slow network or disk, so
/// anything slower needs attention.
const CATCH_UP_RATE_MIN: u64 = 8 << 20;
/// Time to remove a member: up to 10 s of draining, two elections and one log entry.
const REMOVE_MAX: SignedDuration = SignedDuration::from_mins(5);
/// Time to unmount and delete a volume, excluding the pod's grace period.
const RETIRE_MAX: SignedDuration = SignedDuration::from_mins(10);

/// A new operation. Its id consists of the current time and the caller's randomness, so that planning stays pure.
pub(super) fn begin(context: Context<'_>, ordinal: u32, work: Work) -> Operation {
    let deadline = Some(deadline(context, &work));
    Operation { id: Some(id(context)), ordinal, started_at: context.now, deadline, attempt: 1, work }
}

/// The same operation at its next stage.
pub(super) fn advance(context: Context<'_>, operation: &Operation, work: Work) -> Operation {
    Operation { deadline: Some(deadline(context, &work)), work, ..operation.clone() }
}

/// The same join on a different disk. That is not progress, so the deadline is unchanged.
pub(super) fn try_again(operation: &Operation, work: Work) -> Operation {
    Operation { attempt: operation.attempt.saturating_add(1), work, ..operation.clone() }
}

/// Adds the id and the deadline if they are missing, for example because an earlier operator version started the
/// operation.
pub(super) fn complete(context: Context<'_>, operation: &Operation) -> Operation {
    Operation {
        id: operation.id.or_else(|| Some(id(context))),
        deadline: operation.deadline.or_else(|| Some(deadline(context, &operation.work))),
        ..operation.clone()
    }
}

/// Clears the current operation's deadline while the operation is suspended. `complete` later sets a new deadline, so
/// that the operation is not overdue as soon as it resumes.
pub(super) fn without_deadline(context: Context<'_>, why: &'static str) -> Option<Step> {
    let ObservedRecord::Present { record, resource_version } = &context.observed.record else { return None };
    let operation = record.operation.as_ref().filter(|operation| operation.deadline.is_some())?;
    let waiting = Operation { deadline: None, ..operation.clone() };
    Some(Step::act(write(record, resource_version, Some(waiting), "an operation is suspended"), why))
}

/// Resumes an operation that yielded to a more urgent one, at the same stage.
pub(super) fn resume(context: Context<'_>, operation: &Operation) -> Operation {
    advance(context, operation, operation.work.clone())
}

/// Sets the record's current operation; `None` ends it.
pub(super) fn write(
    record: &Record,
    resource_version: &str,
    operation: Option<Operation>,
    what: &'static str,
) -> Action {
    Action::write_record(Record { operation, ..record.clone() }, resource_version, what)
}

fn id(context: Context<'_>) -> Ulid {
    Ulid::from_parts(u64::try_from(context.now.as_millisecond()).unwrap_or(0), context.entropy)
}

fn deadline(context: Context<'_>, work: &Work) -> Timestamp {
    let limit = match work {
        Work::Join { disk: None } => POD_MAX,
        Work::Join { disk: Some(_) } => CATCH_UP_MAX + data(context),
        Work::Remove { .. } => REMOVE_MAX,
        Work::Retire { .. } => RETIRE_MAX + grace(context.desired),
        Work::Update { .. } | Work::Recover { .. } => POD_MAX + grace(context.desired) + data(context),
    };
    context.now.saturating_add(limit).unwrap_or(Timestamp::MAX)
}

/// Time to transfer the data at the minimum rate.
fn data(context: Context<'_>) -> SignedDuration {
    let bytes = responding(context.observed).map(|(_, state)| state.db_size_bytes).max().unwrap_or(0);
    let seconds = u64::try_from(bytes).unwrap_or(0) / CATCH_UP_RATE_MIN;
    SignedDuration::from_secs(i64::try_from(seconds).unwrap_or(i64::MAX))
}

/// The pods' termination grace period.
pub(super) fn grace(desired: &Desired) -> SignedDuration {
    SignedDuration::from_secs(desired.template.pods.termination_grace_period_seconds)
}

/// The stall for an operation that missed its deadline. A step that is itself a stall takes precedence, because it is
/// more specific.
pub(super) fn overdue(context: Context<'_>, lane_steps: &[LaneStep]) -> Option<Stall> {
    // While a pod is recreated, the wait is in the `Children` lane.
    let step = |lane| lane_steps.iter().find(|lane_step| lane_step.lane == lane).map(|lane_step| &lane_step.step);
    let step = [Lane::Pending, Lane::Membership, Lane::Children].into_iter().find_map(step)?;
    if matches!(context.observed.record, ObservedRecord::Absent) {
        return first_pod_overdue(context, step);
    }
    let record = context.observed.record.record().filter(|record| record.owner_uid == context.desired.uid)?;
    let operation = record.operation.as_ref()?;
    let deadline = operation.deadline.filter(|deadline| *deadline <= context.now)?;
    let pod = context.desired.pod(operation.ordinal);
    let (awaited, remedy) = match step {
        Step::Act { action, why } => (format!("{} ({why})", action.name()), remedy_of_action(action, &pod)),
        Step::Wait { reason, message } => (message.clone(), remedy_of_wait(reason, context, operation.ordinal)),
        Step::Stall(_) | Step::Paused | Step::Hibernated | Step::Steady | Step::Gone => return None,
    };
    let (kind, id) = (operation.kind(), operation.id.map(|id| format!(" ({id})")).unwrap_or_default());
    let deadline = whole_seconds(deadline).0;
    let message =
        format!("{kind} of {pod}{id} missed its deadline {deadline}: {awaited}; {remedy}. The operator keeps retrying");
    Some(Stall::new(StallReason::OperationOverdue, message))
}

/// Like `overdue`, for the first pod, which has no operation.
fn first_pod_overdue(context: Context<'_>, step: &Step) -> Option<Stall> {
    let Context { desired, observed, now, .. } = context;
    let Step::Wait { reason, message } = step else { return None };
    if *reason != WaitReason::AwaitPod {
        return None;
    }
    let since = match observed.pods.get(&FIRST_MEMBER) {
        Some(pod) => pod.readiness_since,
        None => observed.refused_pods.get(&FIRST_MEMBER).map(|rejected| rejected.since),
    };
    let deadline = since?.saturating_add(POD_MAX).ok().filter(|deadline| *deadline <= now)?;
    let (pod, remedy) = (desired.pod(FIRST_MEMBER), remedy_of_wait(reason, context, FIRST_MEMBER));
    let deadline = whole_seconds(deadline).0;
    let message = format!("{pod} missed its startup deadline {deadline}: {message}; {remedy}, or correct the spec");
    Some(Stall::new(StallReason::OperationOverdue, message))
}

fn remedy_of_action(action: &Action, pod: &str) -> String {
    match action {
        Action::Apply(_) | Action::WriteRecord { .. } | Action::DeleteVolume { .. } | Action::DeletePod { .. } => {
            "see the operator's log for the API server's response".to_owned()
        }
        _ => format!("see the operator's log for the members' responses, and the log of {pod}"),
    }
}

fn remedy_of_wait(reason: &str, context: Context<'_>, ordinal: u32) -> String {
    let (pod, claims) = (context.desired.pod(ordinal), context.desired.claims(ordinal).join(" "));
    match WaitReason::parse(reason) {
        Some(WaitReason::AwaitPod) => format!("see `kubectl describe pod {pod}` and the pod's log for the cause"),
        Some(WaitReason::AwaitVolume) => {
            format!("see `kubectl describe pvc {claims}` for its finalizers and its provisioner")
        }
        Some(WaitReason::AwaitCatchUp) => format!(
            "see the logs of {pod} and of the leader: the volume may be too small for a snapshot, or the network \
             or a disk may be slow"
        ),
        Some(WaitReason::AwaitBudget) => {
            format!("see `kubectl describe pdb {}` and kube-controller-manager", context.desired.name)
        }
        Some(WaitReason::AwaitMember) => "see the member's pod and its log for the cause".to_owned(),
        Some(WaitReason::AwaitQuorum | WaitReason::AwaitVoters | WaitReason::AwaitMembers) => {
            "bring back the members that do not respond".to_owned()
        }
        _ => format!("see the logs of {pod} and of the operator"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::{MemberPhase, MemberState, Observed, ObservedVolume, VolumeAnnotations};
    use crate::plan::fixture::{self, awaiting, desired, disk, running, volume};
    use crate::plan::{Decision, plan};
    use crate::record::{Disk, RemovalReason};

    fn at(minutes: i64) -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_mins(minutes)
    }

    /// The operation after this reconcile, which must write the record.
    fn written(desired: &Desired, observed: &mut Observed, now: Timestamp) -> Option<Operation> {
        let Step::Act { action: Action::WriteRecord { record, resource_version, .. }, .. } =
            plan(desired, observed, now, 7).step
        else {
            panic!("the record was to be written")
        };
        let operation = record.operation.clone();
        observed.record = ObservedRecord::Present { record, resource_version };
        operation
    }

    fn with(observed: &mut Observed, operation: Operation) {
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        record.operation = Some(operation);
    }

    #[test]
    fn first_pod_that_misses_its_deadline_is_reported_with_the_cause() {
        let desired = desired(1);
        let volumes = [(0, ObservedVolume { marked: None, ..volume(0) })].into();
        let mut observed = Observed {
            record: ObservedRecord::Absent,
            configuration: None,
            members: [].into(),
            volumes,
            ..running(&desired, 1)
        };
        let pod = observed.pods.get_mut(&0).unwrap();
        (pod.ready, pod.readiness_since) = (false, Some(at(0)));
        pod.trouble = "not scheduled: 0/3 nodes are available".to_owned();
        let overdue = |minutes| plan(&desired, &observed, at(minutes), 7).overdue;
        assert_eq!(overdue(9), None);
        let message = overdue(10).unwrap().message;
        assert!(
            message.contains("main-0: not scheduled: 0/3 nodes are available; see `kubectl describe pod"),
            "{message}"
        );
    }

    /// Two of three members, and the pod of the third on an empty disk.
    fn joining(desired: &Desired, disk_id: &str) -> Observed {
        let mut observed = running(desired, 2);
        observed.pods.insert(2, fixture::pod(2));
        observed.volumes.insert(2, ObservedVolume { marked: None, ..volume(2) });
        observed.members.insert(2, awaiting(desired, 2, disk_id));
        observed
    }

    #[test]
    fn joining_keeps_its_id_and_has_a_deadline_for_each_stage() {
        let desired = desired(3);
        let mut observed = joining(&desired, "disk-2");
        let begun = written(&desired, &mut observed, at(1)).unwrap();
        assert_eq!(begun.id, Some(Ulid::from_parts(60_000, 7)));
        assert_eq!((begun.started_at, begun.deadline, begun.attempt), (at(1), Some(at(11)), 1));
        let recorded = written(&desired, &mut observed, at(5)).unwrap();
        assert_eq!((recorded.id, recorded.started_at, recorded.deadline), (begun.id, at(1), Some(at(15))));
        // The learner is in the configuration.
        let added = recorded.disk().unwrap().member_id;
        let mut configuration = running(&desired, 3).configuration.unwrap();
        (configuration.members[2].id, configuration.members[2].learner) = (added, true);
        observed.configuration = Some(configuration);
        let mark = VolumeAnnotations { cluster_id: fixture::CLUSTER, member_id: added, disk_id: "disk-2".to_owned() };
        observed.volumes.get_mut(&2).unwrap().marked = Some(mark);
        let added = written(&desired, &mut observed, at(9)).unwrap();
        assert_eq!((added.id, added.deadline, added.attempt), (begun.id, Some(at(19)), 1));
        observed.configuration.as_mut().unwrap().members[2].learner = false;
        assert_eq!(written(&desired, &mut observed, at(12)), None);
    }

    #[test]
    fn joining_on_another_disk_is_another_attempt_and_no_progress() {
        let desired = desired(3);
        let mut observed = joining(&desired, "disk-2");
        written(&desired, &mut observed, at(0));
        let first = written(&desired, &mut observed, at(1)).unwrap();
        observed.members.insert(2, awaiting(&desired, 2, "disk-other"));
        let second = written(&desired, &mut observed, at(2)).unwrap();
        assert_eq!(second.disk().map(|disk| disk.disk_id.as_str()), Some("disk-other"));
        assert_eq!((second.id, second.deadline, second.attempt), (first.id, first.deadline, 2));
    }

    #[test]
    fn catch_up_deadline_grows_with_the_database_size() {
        let desired = desired(3);
        let mut observed = joining(&desired, "disk-2");
        written(&desired, &mut observed, at(0));
        let crate::observed::ObservedMember::Answered(leader) = observed.members.get_mut(&0).unwrap() else { panic!() };
        leader.db_size_bytes = 8 << 30;
        let recorded = written(&desired, &mut observed, at(0)).unwrap();
        assert_eq!(recorded.deadline, Some(at(10) + SignedDuration::from_secs(1_024)));
    }

    #[test]
    fn removal_keeps_its_id_during_volume_cleanup() {
        let desired = desired(1);
        let mut observed = running(&desired, 2);
        let removal = written(&desired, &mut observed, at(1)).unwrap();
        assert_eq!(removal.deadline, Some(at(6)));
        observed.configuration.as_mut().unwrap().members.pop();
        let retiring = written(&desired, &mut observed, at(2)).unwrap();
        assert!(matches!(retiring.work, Work::Retire { reason: RemovalReason::ScaleIn, .. }));
        assert_eq!((retiring.id, retiring.started_at), (removal.id, at(1)));
        assert_eq!(retiring.deadline, Some(at(13)), "ten minutes, and one for the pod to end");
    }

    #[test]
    fn operation_without_an_id_gets_one_before_any_other_step() {
        let desired = desired(1);
        let mut observed = running(&desired, 2);
        let disk: Disk = disk(1);
        let work = Work::Remove { disk, reason: RemovalReason::ScaleIn };
        let old = Operation { id: None, deadline: None, ..fixture::operation(1, work) };
        with(&mut observed, old.clone());
        let completed = written(&desired, &mut observed, at(3)).unwrap();
        assert_eq!((completed.id, completed.deadline), (Some(Ulid::from_parts(180_000, 7)), Some(at(8))));
        assert!(old.is(&completed) && completed.started_at == old.started_at);
    }

    #[test]
    fn pause_does_not_count_against_an_operations_deadline() {
        let mut desired = desired(3);
        let mut observed = running(&desired, 2);
        with(&mut observed, fixture::operation(2, Work::Join { disk: None }));
        desired.paused = true;
        assert_eq!(written(&desired, &mut observed, at(30)).map(|operation| operation.deadline), Some(None));
        assert!(matches!(plan(&desired, &observed, at(30), 7).step, Step::Paused));
        desired.paused = false;
        assert_eq!(plan(&desired, &observed, at(10_000), 7).overdue, None);
        let resumed = written(&desired, &mut observed, at(10_000)).unwrap();
        assert_eq!(resumed.deadline, Some(at(10_010)));
    }

    #[test]
    fn overdue_operation_is_reported_and_still_retried() {
        let desired = desired(3);
        let mut observed = running(&desired, 2);
        with(&mut observed, fixture::operation(2, Work::Join { disk: None }));
        let decide = |observed: &Observed, minutes| plan(&desired, observed, at(minutes), 7);
        let Decision { overdue: None, step: Step::Wait { reason: "AwaitPod", .. }, .. } = decide(&observed, 59) else {
            panic!("it is in time")
        };
        let Decision { overdue: Some(stall), step: Step::Wait { .. }, .. } = decide(&observed, 60) else {
            panic!("it is overdue")
        };
        assert_eq!(stall.reason, "OperationOverdue");
        for message in
            ["main-2 does not exist yet", "missed its deadline 1970-01-01T01:00:00Z", "kubectl describe pod main-2"]
        {
            assert!(stall.message.contains(message), "{}", stall.message);
        }
        // The pod exists, and the next stage has a new deadline.
        let pod = joining(&desired, "disk-2");
        observed = Observed { record: observed.record, ..pod };
        assert!(decide(&observed, 90).overdue.is_some(), "it acts, and has not yet got on");
        written(&desired, &mut observed, at(90));
        assert_eq!(decide(&observed, 99).overdue, None);
        // A stall with a more specific reason takes precedence.
        let rejected = fixture::state(&desired, 2, 3);
        let rejected = MemberState { phase: MemberPhase::Refused, refusal: "damaged".to_owned(), ..rejected };
        observed.members.insert(2, fixture::responding(rejected));
        let Decision { overdue: None, step: Step::Stall(stall), .. } = decide(&observed, 200) else {
            panic!("stalled")
        };
        assert_eq!(stall.reason, "DirectoryRefused");
    }
}
