//! Operations that wait indefinitely for Kubernetes, such as for an unschedulable pod or for a volume that is stuck
//! terminating. No voter depends on them, so they yield to all other membership work and resume as soon as they can.

use jiff::{SignedDuration, Timestamp};

use crate::record::{Operation, Record, Work};

use super::facts::state;
use super::{Context, Step};

/// Normally a pod has its node, volumes and image by then, and a removed member's pod and volumes are gone.
const STUCK_AFTER: SignedDuration = SignedDuration::from_mins(1);

/// Whether this step of the current operation is a wait that blocks nothing. A learner does block, because there is
/// never a second one.
pub(super) fn gives_way(context: Context<'_>, step: &Step) -> bool {
    let observed = context.observed;
    let has_learner = observed.configuration.as_ref().is_some_and(|configuration| configuration.learner().is_some());
    let operation = observed.record.record().and_then(|record| record.operation.as_ref());
    matches!(step, Step::Wait { .. }) && !has_learner && operation.is_some_and(|operation| hangs(context, operation))
}

/// Whether an operation waits for something that may never happen.
pub(super) fn hangs(context: Context<'_>, operation: &Operation) -> bool {
    let Context { desired, observed, now, .. } = context;
    let ordinal = operation.ordinal;
    let is_long_ago = |since: Timestamp| now.duration_since(since) >= STUCK_AFTER;
    match &operation.work {
        // The join is aborted immediately.
        Work::Join { .. } if ordinal >= desired.replicas => false,
        Work::Join { .. } => match observed.pods.get(&ordinal) {
            Some(pod) => {
                let is_blocked = pod.unschedulable || !pod.trouble.is_empty();
                is_blocked && state(observed, ordinal).is_none() && pod.readiness_since.is_some_and(is_long_ago)
            }
            None => observed.refused_pods.get(&ordinal).is_some_and(|rejected| is_long_ago(rejected.since)),
        },
        Work::Retire { .. } if stays_for_others(context, ordinal) => true,
        Work::Retire { .. } => {
            let goes = observed.pods.get(&ordinal).is_some_and(|pod| pod.deleting)
                || observed.claims().any(|(_, of, volume)| of == ordinal && volume.deleting);
            goes && is_long_ago(operation.started_at)
        }
        Work::Remove { .. } | Work::Update { .. } | Work::Recover { .. } => false,
    }
}

/// Postpones the current operation if it is stuck, so that another one can run. It resumes afterwards.
pub(super) fn postpone(context: Context<'_>, record: &mut Record) {
    let hanging = record.operation.take_if(|operation| hangs(context, operation));
    record.postponed.extend(hanging);
}

/// Whether a removed member's pod must stay until the higher ordinals are gone. A StatefulSet keeps all lower ordinals,
/// and would recreate the pod on an empty volume. This does not apply while there is a learner, which would have to
/// wait for this operation (`stuck::gives_way`).
pub(super) fn stays_for_others(context: Context<'_>, ordinal: u32) -> bool {
    let Context { desired, observed, .. } = context;
    let has_learner = observed.configuration.as_ref().is_none_or(|configuration| configuration.learner().is_some());
    let is_unwanted = ordinal >= desired.replicas;
    is_unwanted && !has_learner && ordinal + 1 < super::statefulset_replicas(desired, observed)
}
