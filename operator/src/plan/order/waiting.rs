//! What orders wait for that are not asked in a round, because something else comes first or nothing is done at all. Their status says it. That
//! is no step of the plan: nothing depends on it.

use jiff::Timestamp;

use super::{fence, is_running, misses_an_answer};
use crate::crd::operation::OperationPhase;
use crate::desired::Desired;
use crate::observed::{Observed, OrderSeen, OrderStatus};
use crate::plan::{Action, Context, Decision, Step, sleeps};

const PAUSED: &str = "Paused";
const HIBERNATED: &str = "Hibernated";
const LATER: &str = "Later";
const NO_SUCH_CLUSTER: &str = "NoSuchCluster";
/// What is said here alone. Any other reason is the answer to an order that was asked.
const OWN: [&str; 4] = [PAUSED, HIBERNATED, LATER, NO_SUCH_CLUSTER];
/// Orders whose status is written after one round; the others follow after the next ones.
const WRITES_MAX: usize = 16;

/// The status of an order that names a cluster that does not exist.
pub fn without_cluster(name: &str) -> OrderStatus {
    let message = format!("there is no QuorateCluster {name} in this namespace; it begins when there is one");
    status(NO_SUCH_CLUSTER, message)
}

/// What is to be written after a round that does nothing, and why.
pub fn tell(desired: &Desired, observed: &Observed, decision: &Decision, now: Timestamp) -> Vec<(Action, String)> {
    if desired.deleting || matches!(decision.step, Step::Act { .. } | Step::Gone) {
        return Vec::new();
    }
    let context = Context { desired, observed, facts: &decision.facts, now, entropy: 0 };
    let (reason, message) = waits_for(context, &decision.step);
    let wanted = status(reason, message.clone());
    let is_outdated = |seen: &&OrderSeen| match &seen.status {
        None => true,
        Some(known) if known.phase != OperationPhase::Waiting || *known == wanted => false,
        // Else it would be written with every answer that is missing.
        Some(known) if reason == LATER => OWN.contains(&known.reason.as_str()) && !misses_an_answer(context),
        Some(_) => true,
    };
    let write = |seen: &OrderSeen| {
        let ((name, uid, resource_version), status) = (seen.key(), Box::new(wanted.clone()));
        (Action::WriteOrderStatus { name, uid, resource_version, status }, message.clone())
    };
    observed.orders.iter().filter(is_outdated).take(WRITES_MAX).map(write).collect()
}

fn status(reason: &str, message: String) -> OrderStatus {
    OrderStatus {
        phase: OperationPhase::Waiting,
        reason: reason.to_owned(),
        message,
        before: None,
        started_at: None,
        finished_at: None,
    }
}

/// Reason and message. They name nothing that changes while one thing is waited for.
fn waits_for(context: Context<'_>, step: &Step) -> (&'static str, String) {
    let Context { desired, observed, .. } = context;
    if desired.paused {
        return (PAUSED, "it begins when the cluster is not paused any more".to_owned());
    }
    if sleeps(desired, observed) {
        return (HIBERNATED, "it begins when the cluster is not hibernated any more".to_owned());
    }
    // A fence that stands holds up nobody.
    let stands = |seen: &OrderSeen| seen.status.as_ref().is_some_and(|status| status.reason == fence::FENCED);
    let running = observed.orders.iter().find(|seen| is_running(seen) && !stands(seen));
    let operation = observed.record.record().and_then(|record| record.operation.as_ref());
    let message = match (running, operation, step) {
        (Some(running), ..) => format!("{} comes first", running.name),
        (None, Some(operation), _) => {
            format!("{} of {} comes first", operation.kind(), desired.pod(operation.ordinal))
        }
        (None, None, Step::Stall(stall)) => {
            format!("the cluster is stalled, and a person has to decide first: see {} in its conditions", stall.reason)
        }
        (None, None, Step::Wait { reason, .. }) => {
            format!("the cluster is not ready for it: see {reason} in its conditions")
        }
        (None, None, _) => "the cluster is not ready for it: see its conditions".to_owned(),
    };
    (LATER, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::{RecordSeen, Task};
    use crate::plan::{fixture, plan};
    use crate::record::Work;

    fn order(name: &str, status: Option<OrderStatus>) -> OrderSeen {
        OrderSeen {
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

    /// Has the orders told what they wait for, and returns whom.
    fn told(desired: &Desired, observed: &mut Observed) -> Vec<String> {
        let decision = plan(desired, observed, Timestamp::UNIX_EPOCH, 7);
        let mut names = Vec::new();
        for (action, _) in tell(desired, observed, &decision, Timestamp::UNIX_EPOCH) {
            let Action::WriteOrderStatus { name, status, .. } = action else { panic!("{action:?}") };
            observed.orders.iter_mut().find(|order| order.name == name).unwrap().status = Some(*status);
            names.push(name);
        }
        names
    }

    fn reason(observed: &Observed) -> &str {
        &observed.orders[0].status.as_ref().unwrap().reason
    }

    #[test]
    fn order_for_a_cluster_that_is_paused_or_hibernated_is_told_so_once_and_goes_on_afterwards() {
        let awake = fixture::desired(3);
        let paused = Desired { paused: true, ..awake.clone() };
        let hibernated = Desired { hibernated: true, ..awake.clone() };
        let mut asleep = fixture::running(&awake, 3);
        (asleep.pods, asleep.members, asleep.configuration) = Default::default();
        for (desired, mut observed, expected) in
            [(paused, fixture::running(&awake, 3), PAUSED), (hibernated, asleep, HIBERNATED)]
        {
            let asked = OrderStatus { reason: "Waiting".to_owned(), ..without_cluster("main") };
            let begun = OrderStatus { phase: OperationPhase::Running, ..asked.clone() };
            observed.orders = vec![order("new", None), order("asked", Some(asked)), order("begun", Some(begun))];
            assert_eq!(told(&desired, &mut observed), ["new", "asked"]);
            assert_eq!(reason(&observed), expected);
            assert_eq!(told(&desired, &mut observed), [""; 0], "once");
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
    fn order_that_something_else_holds_up_says_what() {
        let desired = fixture::desired(5);
        let mut observed = fixture::running(&desired, 3);
        let RecordSeen::Present { record, .. } = &mut observed.record else { panic!("no record") };
        record.operation = Some(fixture::operation(3, Work::Join { disk: None }));
        observed.orders = vec![order("new", Some(without_cluster("main")))];
        assert_eq!(told(&desired, &mut observed), ["new"], "there is a cluster now");
        let status = observed.orders[0].status.clone().unwrap();
        assert_eq!((status.reason.as_str(), status.message.as_str()), (LATER, "ScaleOut of main-3 comes first"));
        assert_eq!(told(&desired, &mut observed), [""; 0]);
    }
}
