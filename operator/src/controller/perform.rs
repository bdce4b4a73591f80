//! Performs one action for a reconcile, the prober or the shutdown, and records its outcome.

use std::time::Duration;

use kube::runtime::controller::Action as Next;
use tokio::time::Instant;

use crate::act::{self, Context};
use crate::crd::QuorateCluster;
use crate::plan::Action;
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
            tracing::info!(%cluster, action = name, detail = ?Brief(action), why, "done");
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
        Err(error) if error.is_stale() && !(error.is_refused() && applies_the_spec(action)) => {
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
    matches!(action, Action::Apply(_) | Action::ProposeTemplate { .. } | Action::ResizeVolume { .. } | Action::Restore)
}

/// Formats an action for the log without the whole record.
struct Brief<'a>(&'a Action);

impl std::fmt::Debug for Brief<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Action::CreateRecord(record) | Action::RestoreRecord(record) => write!(f, "cluster {}", record.cluster_id),
            Action::WriteRecord { what, .. } => write!(f, "{what}"),
            Action::ProposeTemplate { .. } => write!(f, "new template revision"),
            other => write!(f, "{other:?}"),
        }
    }
}
