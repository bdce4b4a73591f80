//! One reconcile: observe, plan, write the status, act. It repeats immediately while there is work, so that bootstrap
//! takes no longer than its requests.

use std::sync::Arc;

use jiff::Timestamp;
use kube::api::{ApiResource, DynamicObject};
use kube::runtime::controller::Action as Next;
use kube::{Api, Resource as _, ResourceExt as _};
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;
use tracing::{Instrument as _, Span};

use crate::act::{self, Context};
use crate::controller::rbac::{self, Obtained};
use crate::crd::{QuorateCluster, Stored};
use crate::desired::Desired;
use crate::kubernetes::plain;
use crate::observe::{self, Extras, Observation};
use crate::plan::{self, Decision, Stall, Step};
use crate::status::{events, rejection};
use crate::telemetry::traces;

use super::perform::perform;
use super::probe::Known;
use super::report::{Decided, announce, publish, status_of, write_status};
use super::{Error, STEADY, Shared, Trigger, WAITING, backups, idle, name_of, spec, users};

/// Most reconciles in one run, before it yields to other clusters. Bootstrap and joining need about ten.
const RECONCILES_MAX: usize = 32;
/// Reconciles until there is nothing more to do right now. `at` is the current time.
pub(super) async fn reconcile_until_idle(object: &Trigger, shared: &Shared, at: Instant) -> Result<Next, Error> {
    let (namespace, name) = (object.namespace().unwrap_or_default(), object.name_any());
    let cluster = name_of(object);
    if let Some(pause) = idle::poll_idle(shared, object, &cluster, at).await {
        return Ok(Next::requeue(pause));
    }
    let resource = ApiResource::erase::<QuorateCluster>(&());
    let clusters: Api<DynamicObject> = Api::namespaced_with(shared.client.clone(), &namespace, &resource);
    for _ in 0..RECONCILES_MAX {
        // The operator is shutting down, and the next leader continues.
        let Ok(permit) = shared.read_permits.acquire().await else { return Ok(Next::await_change()) };
        let timer = shared.metrics.round(&namespace, &name);
        let span = traces::reconcile(&namespace, &name);
        // The trigger's copy comes from a cache, but decisions need live reads.
        let unread = |error: kube::Error| {
            span.record("otel.status_code", "ERROR");
            rbac::lost(object, &error).map_or(Error::Observe(error), Error::Rights)
        };
        let Some(live) = clusters.get_opt(&name).instrument(span.clone()).await.map_err(unread)? else {
            shared.forget(object);
            return Ok(Next::await_change());
        };
        let stored = Stored::read(live);
        let next = match reconcile_once(shared, &stored, at, permit).instrument(span.clone()).await {
            Ok(next) => next,
            Err(error) => {
                span.record("otel.status_code", "ERROR");
                show_failure(shared, &stored.object, &error).instrument(span).await;
                return Err(error);
            }
        };
        drop(timer);
        if let Some(uid) = stored.object.uid() {
            shared.failures.lock().expect("nothing panics while it holds this lock").remove(&uid);
        }
        if let Some(next) = next {
            return Ok(next);
        }
    }
    Ok(Next::requeue(WAITING))
}

/// Shows a repeated failure to observe the cluster in its status. The reconcile itself shows an action's error.
async fn show_failure(shared: &Shared, object: &QuorateCluster, error: &Error) {
    if !matches!(error, Error::Observe(_) | Error::Rights(_)) || !shared.own_lease.holds() {
        return;
    }
    let Some(status) = rejection::unobserved(object, &error.to_string(), shared.tries(object), Timestamp::now()) else {
        return;
    };
    if let Err(error) = write_status(shared, object, object.status.as_ref(), &status).await {
        tracing::warn!(cluster = %name_of(object), error = plain(&error), "cannot report the failure in the status");
    }
}

/// Observes the cluster and its object. `None` if RBAC permissions were just granted and need a moment to take effect.
async fn observe_cluster(
    shared: &Shared,
    object: &QuorateCluster,
    desired: Desired,
    now: Timestamp,
    permit: SemaphorePermit<'_>,
) -> Result<Option<(Desired, Observation)>, Error> {
    let extras = Extras { orders: shared.open_requests.is_due(&desired.namespace, &desired.name, now), secrets: true };
    let look = |extras| observe::read(&shared.client, &desired, &shared.credentials, extras);
    let mut read = look(extras).await;
    if read.as_ref().is_err_and(rbac::is_missing) {
        shared.check_lease()?;
        match rbac::obtain(&shared.client, &desired).await? {
            Obtained::Now => return Ok(None),
            Obtained::Never if desired.deleting => read = look(Extras { secrets: false, ..extras }).await,
            Obtained::Before | Obtained::Never => {}
        }
    }
    let objects = read.map_err(Error::Observe)?;
    drop(permit);
    let desired = desired.kept(objects.observed());
    let mut observation = objects.ask(&shared.client, &desired).await.map_err(Error::Observe)?;
    observation.observed.finalizer = object.finalizers().iter().any(|one| one == crate::crd::FINALIZER);
    let shown = object.status.as_ref().and_then(|status| status.cluster_id.as_deref());
    observation.observed.status_cluster_id = shown.and_then(|id| id.parse().ok());
    shared.recall(object, &desired, &mut observation.observed, now);
    Ok(Some((desired, observation)))
}

/// One reconcile. `None` requests another immediately. The permit is held only while objects are read.
async fn reconcile_once(
    shared: &Shared,
    stored: &Stored,
    at: Instant,
    permit: SemaphorePermit<'_>,
) -> Result<Option<Next>, Error> {
    let (object, now) = (&stored.object, Timestamp::now());
    let desired = match spec::of(stored) {
        Ok(desired) => Desired { platform: shared.platform.clone(), ..desired },
        Err(error) => {
            drop(permit);
            return spec::show_invalid(shared, object, &error, now).await.map(Some);
        }
    };
    let changes = shared.idle.begin(&name_of(object));
    let Some((desired, observation)) = observe_cluster(shared, object, desired, now, permit).await? else {
        return Ok(Some(Next::requeue(WAITING)));
    };
    let observation = Arc::new(observation);
    let desired = shared.settle(desired, &observation.observed, now);
    share_observation(shared, object, &desired, &observation);
    let decision = plan::plan(&desired, &observation.observed, now, rand::random());
    if let Step::Act { action, .. } = &decision.step {
        Span::current().record("action", action.name());
    } else {
        shared.rejections.end(&desired.uid);
    }
    let lasting = shared.rejections.lasting(&desired.uid);
    let show = |step: &Step| {
        let decided = Decided { decision: &decision, step, rejection: lasting.as_ref() };
        status_of(&desired, &observation.observed, &observation.secrets, &decided, object, now)
    };
    let rejected =
        rejection::previous_stall(object.status.as_ref(), desired.generation, &decision.step).map(Step::Stall);
    let status = show(rejected.as_ref().unwrap_or(&decision.step));
    shared.check_lease()?;
    let written = write_status(shared, object, object.status.as_ref(), &status).await;
    idle::conclude(shared, object, (&decision, &status), written.map_err(Error::Status)?, changes, at);
    let waits = idle::waits(&decision);
    if let Some(stall) = decision.stalled() {
        announce(shared, object, stall).await;
    }
    let unused_zones = events::of_unused_zones(&desired, &observation.observed.zones, object.status.as_ref(), &status);
    // Losing members is expected during a deletion.
    for event in events::of_transitions(object.status.as_ref(), &status)
        .into_iter()
        .chain(unused_zones)
        .filter(|_| desired.deleted_at.is_none())
    {
        publish(shared, &object.object_ref(&()), &event, "Observe").await;
    }
    if !waits {
        shared.waits.end(&desired.uid);
    }
    let pause = || shared.waits.pause(&desired.uid, at);
    let context = Context { client: &shared.client, desired: &desired, observation: &observation };
    perform_extras(shared, object, &context, &decision, now).await;
    match &decision.step {
        Step::Act { action, why } => match perform(shared, object, &context, action, why).await {
            Err(Error::Act { source, action }) => {
                if let Some(stall) = act::rejection::stall(action, &source, shared.tries(object)) {
                    let (is_one_done, others) = act_on_other_lanes(shared, object, &context, &decision).await;
                    let stall = rejection::together(stall, &others);
                    let rejected = show(&Step::Stall(stall.clone()));
                    shared.check_lease()?;
                    write_status(shared, object, Some(&status), &rejected).await.map_err(Error::Status)?;
                    announce(shared, object, &stall).await;
                    shared.metrics.stall(stall.reason);
                    if is_one_done {
                        return Ok(Some(Next::requeue(WAITING)));
                    }
                }
                Err(Error::Act { source, action })
            }
            // A member keeps rejecting this action, and another lane's may be the remedy.
            Ok(next) if shared.rejections.lasting(&desired.uid).is_some() => {
                act_on_other_lanes(shared, object, &context, &decision).await;
                Ok(next)
            }
            result => result,
        },
        Step::Wait { .. } => Ok(Some(Next::requeue(pause()))),
        Step::Stall(stall) => {
            shared.metrics.stall(stall.reason);
            Ok(Some(Next::requeue(if waits { pause() } else { STEADY })))
        }
        Step::Paused | Step::Hibernated | Step::Steady => Ok(Some(Next::requeue(STEADY))),
        Step::Gone => {
            shared.forget(object);
            Ok(Some(Next::await_change()))
        }
    }
}

/// Shares the observation with the member prober and the backup worker, which run between reconciles.
fn share_observation(shared: &Shared, object: &QuorateCluster, desired: &Desired, observation: &Arc<Observation>) {
    shared.clusters.note(Known { object: object.clone(), desired: desired.clone(), observation: observation.clone() });
    let observed = &observation.observed;
    let seen = backups::ClusterSummary {
        generation: desired.generation,
        has_quorum: observed.configuration.is_some(),
        template_revision: observed.record.record().map_or(0, |record| record.editions.proven),
        missing: crate::backup::missing(observed).len(),
        is_stopped: crate::backup::is_stopped(desired, observed),
        since: desired.created_at,
    };
    shared.backups.note(&name_of(object), seen, desired.backup.is_some());
    users::note(shared, object, desired, observation);
}

/// Performs the actions that no step of the plan depends on: reports what operations are waiting for, and retries
/// rejected pods. A later reconcile repeats any that fail.
async fn perform_extras(
    shared: &Shared,
    object: &QuorateCluster,
    context: &Context<'_>,
    decision: &Decision,
    now: Timestamp,
) {
    let (desired, observed) = (context.desired, &context.observation.observed);
    let retried = plan::retry_pods(desired, observed, decision, now);
    for (action, why) in plan::report_requests(desired, observed, decision, now).into_iter().chain(retried) {
        if let Err(error) = perform(shared, object, context, &action, &why).await {
            tracing::warn!(cluster = %name_of(object), error = plain(&error), "action failed; a later reconcile retries it");
        }
    }
}

/// Performs the first action of another lane that succeeds, so that a rejection in one lane blocks no other. Returns
/// whether one succeeded, and the rejections before it.
async fn act_on_other_lanes(
    shared: &Shared,
    object: &QuorateCluster,
    context: &Context<'_>,
    decision: &Decision,
) -> (bool, Vec<Stall>) {
    let mut rejected = Vec::new();
    for (action, why) in decision.beside() {
        match perform(shared, object, context, action, why).await {
            Ok(_) => return (true, rejected),
            Err(error) => {
                tracing::warn!(cluster = %name_of(object), error = plain(&error), "the action of another lane also failed");
                if let Error::Act { action, source } = &error {
                    rejected.extend(act::rejection::stall(action, source, shared.tries(object)));
                }
            }
        }
    }
    (false, rejected)
}
