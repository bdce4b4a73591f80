//! `status.phase`: one word for the state of a cluster, derived from its conditions.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::{View, type_};
use crate::observed::StandbyPhase;
use crate::plan::{Step, is_hibernating};
use crate::reason::{ConditionReason, WaitReason};
use crate::record::Work;

pub(super) const STALLED: &str = "Stalled";
const CREATING: &str = "Creating";

pub(super) fn of(view: &View<'_>, conditions: &[Condition]) -> &'static str {
    let View { desired, observed, facts, .. } = *view;
    let holds = |kind: &str| conditions.iter().any(|one| one.type_ == kind && one.status == "True");
    let record = observed.record.record();
    let is_new =
        view.previous.is_none_or(|status| status.cluster_id.is_none() || status.phase.as_deref() == Some(CREATING));
    let is_restarting =
        record.and_then(|record| record.operation.as_ref()).is_some_and(|one| matches!(one.work, Work::Update { .. }))
            || matches!(view.step, Step::Wait { reason, .. } if *reason == WaitReason::AwaitOrder.as_str());
    let is_planned = (is_restarting && facts.healthy.len() + 1 >= facts.voters.len())
        || conditions.iter().any(|one| one.reason == ConditionReason::Resuming)
        || matches!(view.step, Step::Wait { reason, .. } if *reason == WaitReason::AwaitUsers);
    let is_standby = observed.leader().is_some_and(|leader| leader.standby.phase != StandbyPhase::Primary);
    let phases = [
        (desired.deleting, "Deleting"),
        (holds(type_::STALLED), STALLED),
        (is_hibernating(desired, observed) && (observed.pods.is_empty() || !desired.paused), "Hibernated"),
        (desired.paused && (holds(type_::AVAILABLE) || is_new), "Paused"),
        (record.is_some_and(|record| record.restore.is_some()), "Restoring"),
        (is_new && !holds(type_::READY), CREATING),
        (is_planned && !desired.paused, "Updating"),
        (!holds(type_::AVAILABLE), "Unavailable"),
        (holds(type_::DEGRADED) || (!holds(type_::READY) && !holds(type_::RECONCILING)), "Degraded"),
        (!holds(type_::READY), "Updating"),
        (is_standby, "Standby"),
    ];
    phases.into_iter().find(|(applies, _)| *applies).map_or("Ready", |(_, phase)| phase)
}
