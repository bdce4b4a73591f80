//! What the unfinished `QuorateOperation`s are about to do, for the concerns that must allow for it.

use crate::crd::id::Id;
use crate::crd::operation::OperationPhase;
use crate::desired::Desired;
use crate::observed::{Observed, ObservedPod, OperationRequest, OperationRequestStatus, Task};

/// Whether a request has started and not finished.
pub(super) fn is_running(seen: &OperationRequest) -> bool {
    seen.status.as_ref().is_some_and(|status| status.phase == OperationPhase::Running)
}

/// Members whose replacement is requested and not finished. A request fails within a minute if it cannot start.
pub(super) fn open_replacements(observed: &Observed) -> impl Iterator<Item = Id> {
    let is_over =
        |status: &OperationRequestStatus| matches!(status.phase, OperationPhase::Complete | OperationPhase::Failed);
    observed.orders.iter().filter_map(move |seen| match seen.task {
        Task::Replace { id, .. } if !seen.status.as_ref().is_some_and(is_over) => Some(id),
        _ => None,
    })
}

/// Whether a running `QuorateOperation` restarts or fences this pod.
pub(super) fn disrupts(desired: &Desired, observed: &Observed, ordinal: u32, pod: &ObservedPod) -> bool {
    observed.orders.iter().any(|seen| match &seen.task {
        Task::Restart { member } | Task::Fence { member } => {
            let before = seen.status.as_ref().and_then(|status| status.before.as_ref());
            let is_to_go = matches!(seen.task, Task::Fence { .. }) || before == Some(&pod.uid);
            is_running(seen) && is_to_go && desired.ordinal(member) == Some(ordinal)
        }
        _ => false,
    })
}
