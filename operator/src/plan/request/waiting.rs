//! Writes the status of `QuorateOperation`s that a reconcile does not reach, because other work takes precedence or the
//! cluster is inactive. This is not a step of the plan, because nothing depends on it.

use jiff::Timestamp;

use super::misses_a_response;
use crate::crd::operation::OperationPhase;
use crate::desired::Desired;
use crate::observed::{Observed, OperationRequest, OperationRequestStatus, Task};
use crate::plan::open_requests::is_running;
use crate::plan::{Action, Context, Decision, Step, is_hibernating};
use crate::reason::RequestReason;

/// The reasons that only this module writes. Any other reason comes from evaluating the request.
const OWN: [RequestReason; 4] =
    [RequestReason::Paused, RequestReason::Hibernated, RequestReason::Later, RequestReason::NoSuchCluster];
/// Maximum number of status writes after one reconcile. Later reconciles write the rest.
const WRITES_MAX: usize = 16;

/// The status of a request for a cluster that does not exist.
pub fn without_cluster(name: &str) -> OperationRequestStatus {
    let message = format!("QuorateCluster {name} does not exist in this namespace; the operation starts once it does");
    status(RequestReason::NoSuchCluster, message)
}

/// The status writes, with their reasons, that follow a reconcile without an action.
pub fn report(desired: &Desired, observed: &Observed, decision: &Decision, now: Timestamp) -> Vec<(Action, String)> {
    if desired.deleting || matches!(decision.step, Step::Act { .. } | Step::Gone) {
        return Vec::new();
    }
    let context = Context { desired, observed, facts: &decision.facts, now, entropy: 0 };
    let (reason, message) = waits_for(context, &decision.step);
    let wanted = status(reason, message);
    let current = |seen: &OperationRequest| match &seen.status {
        Some(known) if known.phase == OperationPhase::Running => suspended(seen, known, reason),
        Some(known) if known.phase != OperationPhase::Waiting => None,
        // Otherwise every missed response would cause a status write.
        Some(known) if reason == RequestReason::Later => {
            (OWN.iter().any(|own| known.reason == *own) && !misses_a_response(context)).then(|| wanted.clone())
        }
        _ => Some(wanted.clone()),
    };
    let write = |seen: &OperationRequest| {
        let status = Box::new(current(seen).filter(|status| seen.status.as_ref() != Some(status))?);
        let ((name, uid, resource_version), message) = (seen.key(), status.message.clone());
        Some((Action::WriteOrderStatus { name, uid, resource_version, status }, message))
    };
    observed.orders.iter().filter_map(write).take(WRITES_MAX).collect()
}

/// The status of a running request that no reconcile evaluates. Only the message changes, because the other fields are its state.
fn suspended(
    seen: &OperationRequest,
    known: &OperationRequestStatus,
    cause: RequestReason,
) -> Option<OperationRequestStatus> {
    let state = match cause {
        RequestReason::Paused => "paused",
        RequestReason::Hibernated => "hibernated",
        _ => return None,
    };
    // A restore reports a pause itself, and the message of a fence stays true.
    (!matches!(seen.task, Task::Restore(_)) && known.reason != RequestReason::Fenced).then(|| OperationRequestStatus {
        message: format!("the operation has started, and completes when the cluster is no longer {state}"),
        ..known.clone()
    })
}

fn status(reason: RequestReason, message: String) -> OperationRequestStatus {
    OperationRequestStatus {
        phase: OperationPhase::Waiting,
        reason: reason.to_string(),
        message,
        before: None,
        started_at: None,
        finished_at: None,
    }
}

/// Reason and message. Neither contains details that change during one wait.
fn waits_for(context: Context<'_>, step: &Step) -> (RequestReason, String) {
    let Context { desired, observed, .. } = context;
    if desired.paused {
        return (RequestReason::Paused, "the operation starts when the cluster is no longer paused".to_owned());
    }
    if is_hibernating(desired, observed) {
        return (RequestReason::Hibernated, "the operation starts when the cluster is no longer hibernated".to_owned());
    }
    // An active fence blocks nothing.
    let is_active_fence =
        |seen: &OperationRequest| seen.status.as_ref().is_some_and(|status| status.reason == RequestReason::Fenced);
    // Most operations run concurrently with a CA rotation.
    let running = observed.orders.iter().filter(|seen| is_running(seen) && !is_active_fence(seen));
    let running = running.min_by_key(|seen| matches!(seen.task, Task::RotateCa { .. }));
    let operation = observed.record.record().and_then(|record| record.operation.as_ref());
    let message = match (running, operation, step) {
        (Some(running), ..) => format!("waiting for {}", running.name),
        (None, Some(operation), _) => {
            format!("waiting for {} of {}", operation.kind(), desired.pod(operation.ordinal))
        }
        (None, None, Step::Stall(stall)) => {
            format!("the cluster is stalled and needs an administrator: see {} in its conditions", stall.reason)
        }
        (None, None, Step::Wait { reason, .. }) => {
            format!("the cluster is not ready for this operation: see {reason} in its conditions")
        }
        (None, None, _) => "the cluster is not ready for this operation: see its conditions".to_owned(),
    };
    (RequestReason::Later, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::ObservedRecord;
    use crate::plan::{fixture, plan};
    use crate::record::Work;

    fn request(name: &str, status: Option<OperationRequestStatus>) -> OperationRequest {
        OperationRequest {
            name: name.to_owned(),
            uid: name.to_owned(),
            resource_version: "1".to_owned(),
            created_at: Some(Timestamp::UNIX_EPOCH),
            is_owned: true,
            task: Task::Compact { revision: None },
            kept: None,
            status,
        }
    }

    /// Applies the status writes, and returns the names of the affected requests.
    fn write_statuses(desired: &Desired, observed: &mut Observed) -> Vec<String> {
        let decision = plan(desired, observed, Timestamp::UNIX_EPOCH, 7);
        let mut names = Vec::new();
        for (action, _) in report(desired, observed, &decision, Timestamp::UNIX_EPOCH) {
            let Action::WriteOrderStatus { name, status, .. } = action else { panic!("{action:?}") };
            observed.orders.iter_mut().find(|request| request.name == name).unwrap().status = Some(*status);
            names.push(name);
        }
        names
    }

    fn reason(observed: &Observed) -> &str {
        &observed.orders[0].status.as_ref().unwrap().reason
    }

    #[test]
    fn request_for_a_paused_or_hibernated_cluster_reports_that_once_and_starts_later() {
        let awake = fixture::desired(3);
        let paused = Desired { paused: true, ..awake.clone() };
        let hibernated = Desired { hibernated: true, ..awake.clone() };
        let mut asleep = fixture::running(&awake, 3);
        (asleep.pods, asleep.members, asleep.configuration) = Default::default();
        for (desired, mut observed, expected) in
            [(paused, fixture::running(&awake, 3), "Paused"), (hibernated, asleep, "Hibernated")]
        {
            let asked = OperationRequestStatus { reason: "Waiting".to_owned(), ..without_cluster("main") };
            let begun = OperationRequestStatus { phase: OperationPhase::Running, ..asked.clone() };
            observed.orders = vec![request("new", None), request("asked", Some(asked)), request("begun", Some(begun))];
            assert_eq!(write_statuses(&desired, &mut observed), ["new", "asked", "begun"]);
            let begun = observed.orders[2].status.as_ref().unwrap();
            assert_eq!((begun.phase, begun.reason.as_str()), (OperationPhase::Running, "Waiting"));
            assert!(begun.message.ends_with(&expected.to_lowercase()), "{}", begun.message);
            assert_eq!(reason(&observed), expected);
            assert_eq!(write_statuses(&desired, &mut observed), [""; 0], "once");
            let served = Observed { orders: vec![observed.orders.remove(0)], ..fixture::running(&awake, 3) };
            let Step::Act { action: Action::WriteOrderStatus { status, .. }, .. } =
                plan(&awake, &served, Timestamp::UNIX_EPOCH, 7).step
            else {
                panic!("it begins")
            };
            assert_eq!(status.phase, OperationPhase::Running);
        }
    }

    #[test]
    fn blocked_request_reports_what_it_waits_for() {
        let desired = fixture::desired(5);
        let mut observed = fixture::running(&desired, 3);
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        record.operation = Some(fixture::operation(3, Work::Join { disk: None }));
        observed.orders = vec![request("new", Some(without_cluster("main")))];
        assert_eq!(write_statuses(&desired, &mut observed), ["new"], "there is a cluster now");
        let status = observed.orders[0].status.clone().unwrap();
        assert_eq!((status.reason.as_str(), status.message.as_str()), ("Later", "waiting for ScaleOut of main-3"));
        assert_eq!(write_statuses(&desired, &mut observed), [""; 0]);
    }
}
