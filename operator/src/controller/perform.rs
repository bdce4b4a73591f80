//! Performs one action for a reconcile, the prober or the shutdown, and records its outcome.

use std::time::Duration;

use kube::runtime::controller::Action as Next;
use tokio::time::Instant;

use crate::act::{self, Context};
use crate::crd::QuorateCluster;
use crate::desired::Desired;
use crate::plan::{Action, MembershipChange};
use crate::status::events;

use super::report::{about, publish};
use super::{Error, Shared, name_of};

/// Delay after a history compaction. Clients that delete keys while the quota is reached add history with every delete,
/// so it is not repeated immediately.
const COMPACTED: Duration = Duration::from_secs(2);

/// Performs an action, and records it in logs, metrics and events. `None` requests another reconcile immediately.
pub(super) async fn perform(
    shared: &Shared,
    object: &QuorateCluster,
    context: &Context<'_>,
    action: &Action,
    why: &str,
) -> Result<Option<Next>, Error> {
    let name = action.name();
    let cluster = name_of(object);
    shared.check_lease()?;
    match act::act(context, action).await {
        Ok(()) => {
            tracing::info!(%cluster, action = name, detail = target(context.desired, action), why, "done");
            shared.metrics.action(name, "done");
            shared.rejections.end(&context.desired.uid);
            let event = match act::replaced(context, action) {
                Some(plane) => Some(events::of_replaced(context.desired, plane, why)),
                None => events::of_action(context.desired, &context.observation.observed.record, action, why),
            };
            if let Some(event) = event {
                publish(shared, &about(object, action), &event, name).await;
            }
            if matches!(action, Action::RemoveFinalizer) {
                shared.forget(object);
                return Ok(Some(Next::await_change()));
            }
            if matches!(action, Action::Compact { .. }) {
                return Ok(Some(Next::requeue(COMPACTED)));
            }
            Ok(None)
        }
        Err(error) if error.is_stale() && !(error.is_rejected() && applies_the_spec(action)) => {
            tracing::info!(%cluster, action = name, %error, "the observed state is stale; replanning");
            shared.metrics.action(name, "stale");
            Ok(Some(Next::requeue(shared.rejections.note(&context.desired.uid, name, &error, Instant::now()))))
        }
        Err(source) => {
            shared.metrics.action(name, "failed");
            Err(Error::Act { action: name, source })
        }
    }
}

/// Whether a rejection of this action persists until the spec changes.
fn applies_the_spec(action: &Action) -> bool {
    matches!(
        action,
        Action::Apply(_)
            | Action::ProposeTemplate { .. }
            | Action::ResizeVolume { .. }
            | Action::LabelVolume { .. }
            | Action::Restore
    )
}

/// What an action applies to, for the log. `None` means the cluster itself. No spec is included, because it may hold
/// credentials.
fn target(desired: &Desired, action: &Action) -> Option<String> {
    Some(match action {
        Action::CreateRecord(record) | Action::RestoreRecord(record) => format!("cluster {}", record.cluster_id),
        Action::WriteRecord { what, .. } => (*what).to_owned(),
        Action::Apply(child) => child.name(desired),
        Action::Found { ordinal, .. }
        | Action::Admit { ordinal, .. }
        | Action::Adopt { ordinal, .. }
        | Action::SetAside { ordinal, .. }
        | Action::Drain { ordinal, .. }
        | Action::Fence { ordinal, .. }
        | Action::Recover { ordinal, .. }
        | Action::SetTimers { ordinal, .. }
        | Action::SetLimits { ordinal, .. }
        | Action::SetLeaderPreference { ordinal, .. }
        | Action::SetLogLevel { ordinal, .. }
        | Action::Defragment { ordinal }
        | Action::DeletePod { ordinal, .. }
        | Action::ForceDeletePod { ordinal, .. } => desired.pod(*ordinal),
        Action::MarkVolume { claim, ordinal, .. }
        | Action::ResizeVolume { claim, ordinal, .. }
        | Action::LabelVolume { claim, ordinal, .. }
        | Action::DeleteVolume { claim, ordinal, .. } => desired.claim(*claim, *ordinal),
        Action::ChangeMembership { change: MembershipChange::AddLearner(member), .. } => {
            format!("member {}", member.id)
        }
        Action::ChangeMembership { change: MembershipChange::Promote(id) | MembershipChange::Remove(id), .. }
        | Action::HandOver { to: id }
        | Action::Disarm { member: id } => format!("member {id}"),
        Action::Compact { revision } => format!("revision {revision}"),
        Action::PromoteStandby { attempt, .. } => format!("attempt {attempt}"),
        Action::RaiseFeatureLevel { level } => format!("feature level {level}"),
        Action::SetServing { pod: name, .. }
        | Action::OwnOrder { name, .. }
        | Action::WriteOrderStatus { name, .. }
        | Action::DeleteOrder { name, .. }
        | Action::DeleteAuthority { name, .. }
        | Action::AskBackup { name, .. }
        | Action::DeleteRestoration { name, .. } => name.clone(),
        _ => return None,
    })
}
