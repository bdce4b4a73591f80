//! Reports rejected actions in the status. A rejected action is retried, because the rule that forbids it may be
//! removed, and the status keeps the reason until it succeeds. If each retry cleared the condition first, the status
//! would briefly look healthy, and each status change would trigger the next retry immediately.

pub use crate::compat::in_status_rejection::*;

use crate::crd::{QuorateCluster, QuorateClusterStatus};
use crate::plan::{Stall, Step};
use crate::reason::StallReason;

use super::conditions::stalled_unseen;
use super::type_;

/// The stalls that a failed action causes, as opposed to those that the planner finds.
const REASONS: [StallReason; 5] = [
    StallReason::Refused,
    StallReason::NotSupported,
    StallReason::Overruled,
    StallReason::NoAnswer,
    StallReason::Failing,
];
/// Consecutive failures after which any error is shown, because it is not transient.
pub(crate) const TRIES_MIN: u32 = 3;

/// An action that keeps failing its preconditions, although it is replanned each time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PersistentRejection {
    /// Name of the action.
    pub action: &'static str,
    pub said: String,
}

/// Combines all rejections of a reconcile into one stall, so that an administrator sees them together.
pub fn together(first: Stall, others: &[Stall]) -> Stall {
    let others = others.iter().map(Stall::summary);
    let messages: Vec<String> = std::iter::once(first.message).chain(others).collect();
    Stall { reason: first.reason, message: messages.join("; ") }
}

/// The status of a cluster that repeatedly could not be observed. An existing stall of the current spec takes
/// precedence.
pub fn unobserved(
    object: &QuorateCluster,
    error: &str,
    tries: u32,
    now: jiff::Timestamp,
) -> Option<QuorateClusterStatus> {
    let (previous, generation) = (object.status.as_ref(), object.metadata.generation.unwrap_or(0));
    let is_urgent = |status: &&QuorateClusterStatus| {
        let mut stalled = status.conditions.iter().filter(|one| one.type_ == type_::STALLED && one.status == "True");
        stalled.any(|one| one.reason != StallReason::Failing && one.observed_generation == Some(generation))
    };
    let unseen = || stalled_unseen(previous, generation, StallReason::Failing, error, now);
    (tries >= TRIES_MIN).then(|| previous.filter(is_urgent).cloned().unwrap_or_else(unseen))
}

/// The previous status's stall for the same kind of action as this step's, if the spec still has this `generation`.
pub fn previous_stall(previous: Option<&QuorateClusterStatus>, generation: i64, step: &Step) -> Option<Stall> {
    let Step::Act { action, .. } = step else { return None };
    let stalled = previous?.conditions.iter().find(|one| one.type_ == type_::STALLED && one.status == "True")?;
    let reason = REASONS.into_iter().find(|reason| stalled.reason == *reason)?;
    let is_of_it = stalled.message.strip_prefix(action.name()).is_some_and(|rest| rest.starts_with(": "));
    let stands = is_of_it && stalled.observed_generation == Some(generation);
    stands.then(|| Stall::new(reason, stalled.message.clone()))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::act;
    use crate::act::rejection::stall;
    use crate::desired::claim::Claim;
    use crate::observed::{Child, Observed};
    use crate::plan::{Action, Lane, LaneStep, fixture, plan};
    use crate::status::{View, view};

    fn status(generation: i64, step: &Step, previous: Option<&QuorateClusterStatus>) -> QuorateClusterStatus {
        let mut desired = fixture::desired(1);
        desired.generation = generation;
        let observed: Observed = fixture::running(&desired, 1);
        let now = Timestamp::from_second(generation).unwrap();
        let facts = plan(&desired, &observed, now, 7).facts;
        let certificates = Vec::new();
        let overdue = None;
        view(&View {
            desired: &desired,
            observed: &observed,
            facts: &facts,
            step,
            answers: &[],
            overdue,
            refusal: None,
            certificates,
            previous,
            now,
        })
    }

    fn apply() -> Step {
        Step::Act { action: Action::Apply(Child::StatefulSet), why: "it is missing".to_owned() }
    }

    fn rejected(generation: i64) -> QuorateClusterStatus {
        let error =
            kube::Error::Api(Box::new(kube::core::Status::failure("no such operator", "Invalid").with_code(422)));
        let stall = stall("Apply", &act::Error::Kubernetes(error), 0).expect("it is a refusal");
        assert_eq!((stall.reason, stall.message.as_str()), ("Refused", "Apply: no such operator"));
        status(generation, &Step::Stall(stall), None)
    }

    #[test]
    fn rejection_stays_in_the_status_while_the_action_is_retried() {
        let before = rejected(4);
        let stands = previous_stall(Some(&before), 4, &apply()).expect("the same action, the same spec");
        assert_eq!(status(4, &Step::Stall(stands), Some(&before)), before, "and nothing is written for the try");
    }

    #[test]
    fn rejection_is_cleared_for_another_spec_another_action_or_no_action() {
        let before = rejected(4);
        assert_eq!(previous_stall(Some(&before), 5, &apply()), None, "another spec");
        let other = Step::Act { action: Action::AddFinalizer, why: "it is missing".to_owned() };
        assert_eq!(previous_stall(Some(&before), 4, &other), None, "another action");
        assert_eq!(previous_stall(Some(&before), 4, &Step::Steady), None, "nothing is left to do");
        assert_eq!(previous_stall(None, 4, &apply()), None, "the first round");
        let conflict = Stall { reason: "NameConflict", message: "Apply: somebody else's".to_owned() };
        let before = status(4, &Step::Stall(conflict), None);
        assert_eq!(previous_stall(Some(&before), 4, &apply()), None, "planned afresh at every round");
    }
    #[test]
    fn all_rejections_are_shown_together_with_the_stalls_of_other_lanes() {
        let rejected = |message: &str| Stall { reason: "Refused", message: message.to_owned() };
        let both = together(rejected("ResizeVolume: it cannot grow"), &[rejected("Apply: more than the limit")]);
        assert_eq!(both.message, "ResizeVolume: it cannot grow; Refused: Apply: more than the limit");
        let desired = fixture::desired(1);
        let observed: Observed = fixture::running(&desired, 1);
        let (now, entropy) = (Timestamp::UNIX_EPOCH, 7);
        let facts = plan(&desired, &observed, now, entropy).facts;
        let lane = Stall { reason: "UpdateStopped", message: "main-0 does not run".to_owned() };
        let lane_steps = [LaneStep { lane: Lane::Children, step: Step::Stall(lane) }];
        let shown = |stall: Stall, previous: Option<&QuorateClusterStatus>| {
            view(&View {
                desired: &desired,
                observed: &observed,
                facts: &facts,
                step: &Step::Stall(stall),
                answers: &lane_steps,
                overdue: None,
                refusal: None,
                certificates: Vec::new(),
                previous,
                now,
            })
        };
        let before = shown(both, None);
        let action = Action::ResizeVolume {
            claim: Claim::Data,
            ordinal: 0,
            uid: String::new(),
            resource_version: String::new(),
            size: "2Gi".to_owned(),
        };
        let again = Step::Act { action, why: "it shall grow".to_owned() };
        let stands = previous_stall(Some(&before), desired.generation, &again).expect("the same action, the same spec");
        assert_eq!(shown(stands, Some(&before)), before, "nothing is said twice, and nothing is written for the try");
    }
}
