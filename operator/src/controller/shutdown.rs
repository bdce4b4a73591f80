//! Reverts unfinished pod replacements at shutdown, because no operator may run for a long time: it may have been
//! uninstalled, or be unschedulable. While a pod is being replaced, the StatefulSet has a template that only this pod
//! should try, and any pod that is lost would be recreated from it. So the replacement is reverted, as for a pause, or
//! completed if the new pod is already being created.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use tokio::time::{sleep, timeout};

use super::perform::perform;
use super::probe::Known;
use super::{Error, Shared, name_of};
use crate::act::Context;
use crate::desired::Desired;
use crate::kubernetes::plain;
use crate::observe::{self, Extras};
use crate::plan::{self, Step};

/// Timeout for all clusters together. Kubernetes kills the operator 30 s after SIGTERM, and another replica is waiting
/// for the lease.
const SHUTDOWN_MAX: Duration = Duration::from_secs(10);
/// Polling interval while a pod is being created, or after a stale action.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Reverts the unfinished pod replacements of all clusters.
pub(super) async fn revert_all(shared: &Shared) {
    let left: Vec<Arc<Known>> = shared.clusters.all_known().into_iter().filter(|known| has_begun(known)).collect();
    let all = join_all(left.iter().map(|known| revert(shared, known)));
    if timeout(SHUTDOWN_MAX, all).await.is_err() {
        tracing::warn!(
            "shutdown timed out before the StatefulSet template was reverted; recreated pods may use the untested \
            template until the operator restarts"
        );
    }
}

/// Without an operator, the children of a cluster must be those of a paused one. In particular, its PodDisruptionBudget
/// must not keep blocking evictions.
fn paused(desired: &Desired) -> Desired {
    Desired { paused: true, ..desired.clone() }
}

fn has_begun(Known { desired, observation, .. }: &Known) -> bool {
    !matches!(plan::shutdown(&paused(desired), &observation.observed, Timestamp::now()), Step::Paused)
}

async fn revert(shared: &Shared, known: &Known) {
    if let Err(error) = act(shared, known).await {
        tracing::warn!(cluster = %name_of(&known.object), error = plain(&error), "cannot revert an unfinished pod replacement");
    }
}

/// Acts until nothing is left to revert. The caller enforces the timeout.
async fn act(shared: &Shared, Known { object, desired, .. }: &Known) -> Result<(), Error> {
    let desired = &paused(desired);
    loop {
        let extras = Extras { orders: false, secrets: true };
        let objects =
            observe::read(&shared.client, desired, &shared.credentials, extras).await.map_err(Error::Observe)?;
        let observation = objects.ask(&shared.client, desired).await.map_err(Error::Observe)?;
        match plan::shutdown(desired, &observation.observed, Timestamp::now()) {
            Step::Act { action, why } => {
                let context = Context { client: &shared.client, desired, observation: &observation };
                // A stale action is replanned after a delay.
                if perform(shared, object, &context, &action, &why).await?.is_some() {
                    sleep(POLL_INTERVAL).await;
                }
            }
            Step::Wait { .. } => sleep(POLL_INTERVAL).await,
            _ => return Ok(()),
        }
    }
}
