//! Keeps evictions and the operator's own disruptions from adding up to a quorum loss.
//!
//! The status of a PodDisruptionBudget lags behind pod deletions and label changes, and knows nothing of membership changes. A change of its spec
//! takes effect immediately: the API server denies evictions until the disruption controller has seen it. So the operator closes the budget, waits
//! for evictions that were already granted, checks the other members again, and only then disrupts a member.

use crate::desired::Desired;
use crate::observed::{Child, MemberPhase, Observed, ObservedPod};
use crate::reason::WaitReason;
use crate::record::Work;

use super::guard::{self, Guard, is_removed};
use super::{Action, Context, Facts, Step, facts, open_requests, terminating, tolerance};

/// `minAvailable` of a closed budget: more pods than any cluster has.
pub(crate) const CLOSED_BUDGET: u32 = 100;

/// Whether the disruption controller may count a ready pod that the operator takes out of service. Reopening the budget makes it count again.
pub(super) fn is_under_way(desired: &Desired, observed: &Observed) -> bool {
    let mut ready = observed.pods.iter().filter(|(_, pod)| pod.ready);
    !desired.paused
        && !is_removed(Guard::ClosedBudget)
        && ready.any(|(ordinal, pod)| !pod.serving || is_target(desired, observed, *ordinal, pod))
}

/// Whether this pod is about to be deleted, or its member to be fenced or removed.
fn is_target(desired: &Desired, observed: &Observed, ordinal: u32, pod: &ObservedPod) -> bool {
    let Some(record) = observed.record.record() else { return false };
    let operation = record.operation.as_ref().filter(|operation| operation.ordinal == ordinal);
    let has_operation = operation.is_some_and(|operation| match operation.work {
        Work::Update { edition: revision } => pod.edition != revision,
        // A rejected removal can wait indefinitely.
        Work::Remove { .. } => tolerance::rejection(observed, &Facts::new(desired, observed), ordinal).is_none(),
        Work::Join { .. } | Work::Retire { .. } | Work::Recover { .. } => false,
    });
    record.editions.turn.is_some_and(|turn| turn.ordinal == ordinal && turn.edition != pod.edition)
        || desired.invalid.is_none() && (has_operation || open_requests::disrupts(desired, observed, ordinal, pod))
}

/// Waits until the budget is closed, if it counts this pod.
pub(super) fn await_closed(context: Context<'_>, ordinal: u32) -> Option<Step> {
    context.observed.pods.get(&ordinal).filter(|pod| pod.ready)?;
    is_outdated(context.observed).then(|| wait(context)).or_else(|| await_settled(context))
}

/// Waits until the budget is in effect and every granted eviction is visible on its pod.
pub(super) fn await_settled(context: Context<'_>) -> Option<Step> {
    (context.observed.budget.unsettled && !is_removed(Guard::SettledBudget)).then(|| wait(context))
}

/// Opens or closes the budget of a paused cluster, whose children are otherwise not updated.
pub(super) fn while_paused(context: Context<'_>) -> Option<Step> {
    let Context { desired, observed, .. } = context;
    let differs = observed.budget.closed != (budget(desired, observed) == Some(CLOSED_BUDGET));
    let why = "the budget of a paused cluster is closed only while a PVC is terminating";
    (differs && is_outdated(observed)).then(|| Step::act(Action::Apply(Child::Budget), why))
}

fn is_outdated(observed: &Observed) -> bool {
    observed.drift.iter().any(|drift| drift.child == Child::Budget && drift.conflict.is_none())
}

fn wait(context: Context<'_>) -> Step {
    let name = &context.desired.name;
    Step::wait(
        WaitReason::AwaitBudget,
        format!("Kubernetes is processing a change or an eviction of PodDisruptionBudget {name}"),
    )
}

/// The budget's `minAvailable`: the quorum now, or after the upcoming promotion. It exceeds the number of pods while
/// all evictions are blocked. `None` means no budget, because a single member could otherwise never be evicted.
pub fn budget(desired: &Desired, observed: &Observed) -> Option<u32> {
    let record = observed.record.record()?;
    if terminating::any(observed) {
        return Some(CLOSED_BUDGET);
    }
    let voters = match &observed.configuration {
        Some(configuration) => configuration.voters().count(),
        None => record.members.iter().filter(|member| member.voter).count(),
    };
    let promotion =
        observed.configuration.as_ref().and_then(|configuration| configuration.learner()).is_some_and(|learner| {
            desired
                .ordinal(&learner.name)
                .and_then(|ordinal| facts::state(observed, ordinal))
                .is_some_and(|state| state.phase == MemberPhase::Running && state.member_id == Some(learner.id))
        });
    let voters = voters + usize::from(promotion);
    match voters {
        0 | 1 => None,
        _ if is_under_way(desired, observed) => Some(CLOSED_BUDGET),
        _ => u32::try_from(guard::quorum(voters)).ok(),
    }
}
