//! Reconciles each cluster's backups separately from the cluster, so that a slow or failing backup does not delay it.
//! Each pass reads the backups, schedules and Jobs, and performs actions one at a time until none is left.
//!
//! Watches and the cluster's reconciles report which clusters have backups and when they change. A cluster without
//! backups costs no requests, and one with idle backups costs three every ten minutes.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::DynamicObject;
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client};

use crate::backup::{self, Act, Backups, Cluster};
use crate::crd::backup::QuorateBackup;
use crate::crd::schedule::QuorateBackupSchedule;
use crate::crd::{GROUP, LABEL_CLUSTER, QuorateCluster};
use crate::desired::Desired;
use crate::kubernetes::plain;
use crate::observed::Failure;
use crate::reason::BackupReason;
use crate::{act, observe};

use super::report::publish;
use super::watches::{self, Read};
use super::{Error, Shared};

/// Most actions in one pass, before it yields to other clusters.
const ACTS_MAX: usize = 16;
/// Delay after a failure.
const RETRY: Duration = Duration::from_secs(10);
/// Delay for a cluster that has not been reconciled yet, or whose spec is invalid and may have backup settings that
/// this release cannot read. A reconcile that sees a new spec ends the delay.
const UNKNOWN: Duration = Duration::from_secs(120);
/// Delay after Kubernetes rejects a new backup or the continuous backup Deployment.
const REJECTION_BACKOFF: Duration = Duration::from_secs(60);

/// A pass reports why the next `QuorateBackup` cannot be created, because there is no object whose status could hold that.
pub(super) type WorkQueue = super::work_queue::WorkQueue<ClusterSummary, crate::observed::Failure>;

/// The cluster state that a backup may be waiting on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClusterSummary {
    /// Generation of the cluster's spec.
    pub generation: i64,
    pub has_quorum: bool,
    /// The last known good template revision, whose image continuous backup runs.
    pub template_revision: u32,
    /// Number of backups that have disappeared from the destination and are still shown as complete.
    pub missing: usize,
    pub is_stopped: bool,
    /// When the cluster was created, or last restored in place.
    pub since: Option<Timestamp>,
}

/// Watches backups, schedules, and their Jobs and Deployments. Never returns.
pub(super) async fn watch(shared: &Shared, client: &Client, scope: Option<&str>) {
    let note = |event: Event<DynamicObject>| match watches::object(&event) {
        Some(object) => {
            if let Some(cluster) = watches::cluster_of(object) {
                shared.backups.wake(&cluster);
            }
        }
        None if matches!(event, Event::InitDone) => shared.backups.wake_all(),
        None => {}
    };
    let (all, labelled) = (watcher::Config::default(), watcher::Config::default().labels(LABEL_CLUSTER));
    // Cluster reconciles read the backups, the continuous backup Deployment, and the Job that restores the first
    // member.
    futures::join!(
        watches::watch::<QuorateBackup>(shared, client, scope, all.clone(), Read::All, note),
        watches::watch::<QuorateBackupSchedule>(shared, client, scope, all, Read::Nothing, note),
        watches::watch::<Job>(shared, client, scope, labelled.clone(), Read::OfClusters, note),
        watches::watch::<Deployment>(shared, client, scope, labelled, Read::All, note),
    );
}

/// Processes due clusters indefinitely.
pub(super) async fn run_workers(shared: Arc<Shared>) {
    let pass = |cluster: String| {
        let shared = shared.clone();
        async move { look(&shared, &cluster).await }
    };
    shared.backups.run(pass).await;
}

/// Runs one pass over a cluster's backups. Returns the delay until the next, or `None` if it has no backups.
pub(super) async fn look(shared: &Shared, cluster: &str) -> Option<Duration> {
    round(shared, cluster).await.unwrap_or_else(|error| {
        tracing::warn!(%cluster, error = plain(&error), "backup reconcile failed");
        shared.metrics.failure("backups");
        Some(RETRY)
    })
}

/// Acts until there is nothing more to do right now.
async fn round(shared: &Shared, name: &str) -> Result<Option<Duration>, Error> {
    let Some((namespace, cluster)) = name.split_once('/') else { return Ok(None) };
    let client = &shared.client;
    for _ in 0..ACTS_MAX {
        let known = shared.clusters.named(name);
        if known.is_none() && exists(client, namespace, cluster).await? {
            // The cluster has not been reconciled yet, or its own status reports why it cannot be.
            return Ok(Some(UNKNOWN));
        }
        let of_cluster = known.as_ref().map(|known| Cluster::new(&known.desired, &known.observation.observed));
        if of_cluster.as_ref().is_some_and(|cluster| cluster.desired.deleting) {
            return Ok(Some(RETRY));
        }
        let is_hidden = |desired: &Desired| desired.invalid.is_some() && desired.backup.is_none();
        if of_cluster.as_ref().is_some_and(|cluster| is_hidden(cluster.desired)) {
            return Ok(Some(UNKNOWN));
        }
        let (made, schedules, continuous) = futures::try_join!(
            observe::backups::made(client, namespace, cluster),
            observe::backups::schedules(client, namespace, cluster),
            async {
                match &of_cluster {
                    Some(cluster) => observe::continuous::deployment(client, cluster.desired).await,
                    None => Ok(None),
                }
            },
        )
        .map_err(Error::Observe)?;
        let is_asked_for = of_cluster.as_ref().is_some_and(|cluster| cluster.desired.backup.is_some());
        if made.is_empty() && schedules.is_empty() && continuous.is_none() && !is_asked_for {
            return Ok(None);
        }
        let continuous = continuous.map(|live| serde_json::json!(live));
        let mut seen = Backups { made, schedules, continuous, ..Backups::default() };
        if let Some(cluster) = of_cluster.as_ref().filter(|_| seen.under_way().is_some()) {
            seen.jobs = observe::jobs::jobs(client, cluster.desired).await.map_err(Error::Observe)?;
            seen.other_destinations = other_destinations(shared, cluster.desired);
        }
        let now = Timestamp::now();
        let Some((act, why)) = backup::next(of_cluster.as_ref(), &seen, now) else {
            shared.backups.set_report(name, None);
            let pause = backup::idle_time(of_cluster.as_ref(), &seen, now);
            return Ok(Some(pause.unsigned_abs()));
        };
        if let Some(pause) = perform(shared, name, of_cluster.as_ref(), &seen, &act, &why).await? {
            return Ok(Some(pause));
        }
    }
    Ok(Some(Duration::ZERO))
}

fn other_destinations(shared: &Shared, own: &Desired) -> Vec<String> {
    let location = |other: &Desired| {
        let destination = &other.backup.as_ref().filter(|_| other.uid != own.uid && !other.deleting)?.destination;
        // The name of a PVC is unique only in its namespace.
        (destination.volume_claim.is_none() || other.namespace == own.namespace).then(|| destination.location())
    };
    shared.clusters.all_known().iter().filter_map(|known| location(&known.desired)).collect()
}

async fn exists(client: &Client, namespace: &str, name: &str) -> Result<bool, Error> {
    let clusters: Api<QuorateCluster> = Api::namespaced(client.clone(), namespace);
    Ok(clusters.get_metadata_opt(name).await.map_err(Error::Observe)?.is_some())
}

/// Performs an action. Returns a retry delay if it was stale or rejected. `owner` is the cluster's namespace and name.
async fn perform(
    shared: &Shared,
    owner: &str,
    cluster: Option<&Cluster<'_>>,
    seen: &Backups,
    act: &Act,
    why: &str,
) -> Result<Option<Duration>, Error> {
    let namespace = owner.split('/').next().unwrap_or_default();
    let (mut act, mut why) = (act.clone(), why.to_owned());
    shared.check_lease()?;
    let mut done = act::backups::act(&shared.client, namespace, cluster, &act).await;
    // A quota or policy that rejects the Job fails only this backup.
    let rejected = match (&done, &act) {
        (Err(error), Act::Create { backup, .. } | Act::Verify { backup, .. }) if error.is_rejected() => {
            backup::rejected(backup, &error.to_string(), Timestamp::now())
        }
        _ => None,
    };
    if let Some(rejected) = rejected {
        (act, why) = rejected;
        shared.check_lease()?;
        done = act::backups::act(&shared.client, namespace, cluster, &act).await;
    }
    let name = act.name();
    if matches!(act, Act::Ask { .. } | Act::Ship { .. } | Act::StopShipping { .. }) {
        // These actions have no object whose status could report a rejection.
        let rejected = done.as_ref().err().and_then(|error| persistent_rejection(&act, error));
        match act {
            Act::Ask { .. } => shared.backups.set_report(owner, rejected.clone()),
            _ => shared.backup_lag.note(owner, rejected.clone()),
        }
        if let Some(Failure { message, .. }) = rejected {
            tracing::warn!(cluster = owner, action = name, error = message, "Kubernetes rejected the action");
            shared.metrics.action(name, "failed");
            return Ok(Some(REJECTION_BACKOFF));
        }
    }
    match done {
        Ok(()) => {
            tracing::info!(namespace, action = name, %why, "done");
            shared.metrics.action(name, "done");
            if let Some((kind, key, event)) = backup::event(cluster, seen, &act, &why) {
                let about = ObjectReference {
                    api_version: Some(format!("{GROUP}/v1alpha1")),
                    kind: Some(kind.to_owned()),
                    namespace: Some(namespace.to_owned()),
                    name: Some(key.name),
                    uid: Some(key.uid),
                    ..ObjectReference::default()
                };
                publish(shared, &about, &event, name).await;
            }
            Ok(None)
        }
        Err(error) if error.is_stale() => {
            tracing::info!(namespace, action = name, error = plain(&error), "the observed state is stale; replanning");
            shared.metrics.action(name, "stale");
            Ok(Some(RETRY))
        }
        Err(source) => {
            shared.metrics.action(name, "failed");
            Err(Error::Act { action: name, source })
        }
    }
}

/// Why Kubernetes rejects an action, if the rejection will persist. The backup's name is omitted: it changes every
/// minute, and every status change triggers a reconcile.
fn persistent_rejection(act: &Act, error: &act::Error) -> Option<Failure> {
    let reported = (error.is_rejected() || error.is_overruled()).then(|| act::rejection::message(error))?;
    let message = match act {
        Act::Ask { name, .. } => reported.replace(&format!(" \"{name}\""), ""),
        _ => reported,
    };
    Some(Failure::new(BackupReason::Refused, message))
}

#[cfg(test)]
mod tests {
    use kube::core::Status;
    use tokio::time::Instant;

    use super::*;
    use crate::backup::fixture;

    #[test]
    fn repeatedly_rejected_backup_has_a_stable_message() {
        let reported = |name: &str| {
            let ask = Act::Ask { name: name.to_owned(), spec: Box::new(fixture::backup(name).spec) };
            let words = format!("quoratebackups.quorate.io \"{name}\" is forbidden: exceeded quota");
            let status = Status::failure(&words, "Forbidden").with_code(403);
            persistent_rejection(&ask, &act::Error::Kubernetes(kube::Error::Api(Box::new(status)))).unwrap().message
        };
        let words = "quoratebackups.quorate.io is forbidden: exceeded quota";
        assert_eq!([reported("main-202601010000"), reported("main-202601010001")], [words, words]);
    }

    #[test]
    fn clusters_are_processed_when_they_change_or_are_due() {
        let (queue, start) = (WorkQueue::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let seen = |generation, has_quorum| ClusterSummary {
            generation,
            has_quorum,
            template_revision: 0,
            missing: 0,
            is_stopped: false,
            since: None,
        };
        queue.note("team/main", seen(1, true), false);
        assert!(queue.take(8, at(1)).is_empty(), "nobody asks for backups");
        queue.note("team/main", seen(1, true), true);
        assert_eq!(queue.take(8, at(1)), ["team/main"]);
        assert!(queue.take(8, at(1)).is_empty(), "somebody does");
        queue.end("team/main", Some(Duration::from_secs(60)), at(1));
        queue.note("team/main", seen(1, true), true);
        assert!(queue.take(8, at(60)).is_empty());
        assert_eq!(queue.take(8, at(61)), ["team/main"]);
        queue.wake("team/main");
        queue.end("team/main", Some(Duration::from_secs(60)), at(61));
        assert_eq!(queue.take(8, at(62)), ["team/main"], "it changed meanwhile");
        queue.end("team/main", Some(Duration::from_secs(60)), at(62));
        queue.note("team/main", seen(1, false), true);
        assert_eq!(queue.take(8, at(63)), ["team/main"], "a backup may begin, or has to wait");
        queue.end("team/main", Some(Duration::from_secs(60)), at(63));
        queue.wake_all();
        assert_eq!(queue.take(8, at(64)), ["team/main"], "something of it may be gone");
        let rejection = Some(Failure { reason: "Refused".to_owned(), message: "it is forbidden".to_owned() });
        queue.set_report("team/main", rejection.clone());
        assert_eq!((queue.report("team/main"), queue.report("team/other")), (rejection, None));
        queue.end("team/main", None, at(64));
        queue.wake_all();
        assert!(queue.take(8, at(65)).is_empty(), "it is forgotten");
        queue.wake("team/a");
        queue.wake("team/b");
        assert_eq!(queue.take(1, at(64)).len(), 1, "there is room for one");
    }
}
