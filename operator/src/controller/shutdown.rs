//! The operator is told to end, and nobody may come after it for long: it may be uninstalled, or have no node. During the turn of a pod the
//! StatefulSet makes pods of what only this one shall try, and every pod that is lost would be made of that. So what is being done with a pod is
//! taken back first, as for a pause, or ends if the pod is being made already.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use tokio::time::{sleep, timeout};

use super::pulse::Known;
use super::round::perform;
use super::{Error, Shared, name_of};
use crate::act::Context;
use crate::desired::Desired;
use crate::observe::{self, Extras};
use crate::plan::{self, Step};

/// Longest time for all clusters. Kubernetes kills the operator 30 s after it was told to end, and another replica waits for the lease meanwhile.
const SHUTDOWN_MAX: Duration = Duration::from_secs(10);
/// Between two looks at a pod that is being made, or at a world that moved on.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Takes back what is being done with pods.
pub(super) async fn take_back_all(shared: &Shared) {
    let left: Vec<Arc<Known>> = shared.clusters.all_known().into_iter().filter(|known| has_begun(known)).collect();
    let all = join_all(left.iter().map(|known| take_back(shared, known)));
    if timeout(SHUTDOWN_MAX, all).await.is_err() {
        tracing::warn!("some pods may still be made of what only one was to try, until an operator runs again");
    }
}

/// Without an operator, the children of a cluster must be those of a paused one. In particular, its budget must not stay closed.
fn paused(desired: &Desired) -> Desired {
    Desired { paused: true, ..desired.clone() }
}

fn has_begun(Known { desired, observation, .. }: &Known) -> bool {
    !matches!(plan::shutdown(&paused(desired), &observation.observed, Timestamp::now()), Step::Paused)
}

async fn take_back(shared: &Shared, known: &Known) {
    if let Err(error) = act(shared, known).await {
        tracing::warn!(cluster = %name_of(&known.object), %error, "what was begun with a pod is not taken back");
    }
}

/// Acts until nothing is left to take back; whoever calls it limits the time.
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
                // What is refused because the world moved on is planned afresh, but not without a pause.
                if perform(shared, object, &context, &action, &why).await?.is_some() {
                    sleep(LOOK_EVERY).await;
                }
            }
            Step::Wait { .. } => sleep(LOOK_EVERY).await,
            _ => return Ok(()),
        }
    }
}
