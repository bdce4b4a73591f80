//! Sets up the kube-rs controller: the watches that trigger reconciles, and the state that all reconciles share.
//! `reconcile` has the reconcile itself.

mod backup_lag;
mod backups;
#[cfg(test)]
mod cost;
mod idle;
pub mod leader;
mod open_requests;
mod perform;
mod probe;
pub mod rbac;
mod reconcile;
mod rejections;
mod report;
mod requeue;
mod shutdown;
#[cfg(test)]
mod silence;
mod spec;
mod users;
mod watches;
mod work_queue;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::channel::mpsc;
use futures::{FutureExt, StreamExt};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::PartialObjectMeta;
use kube::runtime::controller::{Action as Next, Config as ControllerConfig, Controller, Error as ControllerError};
use kube::runtime::events::{Recorder, Reporter};
use kube::runtime::reflector::ObjectRef;
use kube::runtime::watcher;
use kube::{Api, Client, Resource, ResourceExt};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::act;
use crate::controller::leader::OwnLease;
use crate::crd::{ANNOTATION_RETRIED_AT, LABEL_CLUSTER, QuorateCluster};
use crate::desired::Desired;
use crate::kubernetes::plain;
use crate::kubernetes::platform::Platform;
use crate::kubernetes::protection;
use crate::observe::Credentials;
use crate::observed::{Observed, UsersReport};
use crate::plan::raft_profile::{self, RoundTrips};
use crate::telemetry::metrics::Metrics;
use backup_lag::BackupLag;
use idle::IdleClusters;
use open_requests::OpenRequests;
use probe::Clusters;
use reconcile::reconcile_until_idle;
use rejections::Rejections;
use requeue::Waits;

/// Number of clusters whose objects are read concurrently.
const READS_MAX: usize = 16;
/// Number of concurrent reconciles. Most wait for members to respond, which takes seconds if a member is unresponsive.
const CONCURRENCY: u16 = 1_024;
/// Initial requeue interval while waiting for something that no watch reports, such as a member catching up. `requeue`
/// increases it.
const WAITING: Duration = Duration::from_millis(500);
/// Interval at which members are polled while the cluster is steady or needs manual intervention.
const STEADY: Duration = Duration::from_secs(5);

/// The watch delivers only a cluster's metadata, which always parses. One unparsable object would break the watch for
/// all clusters.
type Trigger = PartialObjectMeta<QuorateCluster>;

/// Why a reconcile failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("this replica is no longer the leader: its lease was not renewed in time")]
    NotLeading,
    #[error("cannot observe the cluster: {0}")]
    Observe(#[source] kube::Error),
    #[error("{0}")]
    Rights(#[from] rbac::Error),
    #[error("cannot write the status: {0}")]
    Status(#[source] kube::Error),
    #[error("{action}: {source}")]
    Act { action: &'static str, source: act::Error },
}

impl Error {
    fn kind(&self) -> &'static str {
        match self {
            Self::NotLeading => "not_leading",
            Self::Observe(_) => "observe",
            Self::Rights(_) => "rights",
            Self::Status(_) => "status",
            Self::Act { source, .. } => source.kind(),
        }
    }
}

/// State shared by all reconciles.
pub struct Shared {
    client: Client,
    platform: Platform,
    metrics: Arc<Metrics>,
    credentials: Credentials,
    recorder: Recorder,
    own_lease: OwnLease,
    /// Consecutive failures by UID. An entry is removed on success or with its object.
    failures: Mutex<HashMap<String, u32>>,
    /// Round-trip times by UID, for the Raft profile `Auto`. An entry is removed with its object.
    round_trips: Mutex<HashMap<String, RoundTrips>>,
    clusters: Clusters,
    waits: Waits,
    rejections: Rejections,
    /// Permits to read a cluster's objects. They are not held while waiting for members, and are closed at shutdown to
    /// stop new reconciles.
    read_permits: Semaphore,
    open_requests: OpenRequests,
    idle: IdleClusters,
    backups: backups::WorkQueue,
    users: work_queue::WorkQueue<users::ClusterSummary, UsersReport>,
    backup_lag: BackupLag,
}

impl Shared {
    /// Creates the shared state. Nothing is written after `own_lease` has expired.
    pub fn new(
        client: Client,
        platform: Platform,
        metrics: Arc<Metrics>,
        identity: &str,
        own_lease: OwnLease,
    ) -> Arc<Self> {
        let reporter = Reporter { controller: "quorate-operator".to_owned(), instance: Some(identity.to_owned()) };
        Arc::new(Self {
            recorder: Recorder::new(client.clone(), reporter),
            client,
            platform,
            metrics,
            credentials: Credentials::default(),
            own_lease,
            failures: Mutex::default(),
            round_trips: Mutex::default(),
            clusters: Clusters::default(),
            waits: Waits::default(),
            rejections: Rejections::default(),
            read_permits: Semaphore::new(READS_MAX),
            open_requests: OpenRequests::default(),
            idle: IdleClusters::default(),
            backups: backups::WorkQueue::default(),
            users: work_queue::WorkQueue::default(),
            backup_lag: BackupLag::default(),
        })
    }

    /// Adds the inputs that are not in the spec: the timers that the profile `Auto` selects, and whether the admission
    /// policy is in force.
    fn settle(&self, desired: Desired, observed: &Observed, now: Timestamp) -> Desired {
        let restored_at =
            observed.record.record().and_then(|record| record.restored_at).filter(|at| Some(*at) > desired.created_at);
        let (created_at, is_restored_in_place) = (restored_at.or(desired.created_at), restored_at.is_some());
        let desired = Desired { has_policy: protection::holds(), created_at, is_restored_in_place, ..desired };
        let mut all = self.round_trips.lock().expect("nothing panics while it holds this lock");
        let seen = all.entry(desired.uid.clone()).or_default();
        if let Some(longest) = observed.longest_round_trip() {
            seen.note(now, longest);
        }
        raft_profile::settle(desired, observed.record.record().map(|record| &record.tuning), seen.baseline(now), now)
    }

    /// Adds the controller's in-memory backup state to an observation.
    fn recall(&self, object: &QuorateCluster, desired: &Desired, observed: &mut Observed, now: Timestamp) {
        let shown = object.status.as_ref().and_then(|status| status.continuous_backup.as_ref());
        self.backup_lag.complete(desired, observed, shown, now);
        observed.refused_backup = self.backups.report(&desired.owner_name());
        observed.users = self.users.report(&desired.owner_name());
    }

    /// Number of consecutive failed reconciles of this object.
    fn tries(&self, object: &QuorateCluster) -> u32 {
        let failures = self.failures.lock().expect("nothing panics while it holds this lock");
        object.metadata.uid.as_ref().and_then(|uid| failures.get(uid)).copied().unwrap_or(0)
    }

    /// Drops the state of an object that was deleted or is no longer managed, and stops probing its members.
    fn forget(&self, object: &impl ResourceExt) {
        let uid = &object.uid().unwrap_or_default();
        self.metrics.forget(&object.namespace().unwrap_or_default(), &object.name_any());
        self.idle.forget(&name_of(object));
        self.backup_lag.forget(&name_of(object));
        self.failures.lock().expect("nothing panics while it holds this lock").remove(uid);
        self.round_trips.lock().expect("nothing panics while it holds this lock").remove(uid);
        self.clusters.forget(uid);
        self.waits.end(uid);
        self.rejections.end(uid);
    }

    /// Like `forget`, by namespace and name. Nothing else is known of an object whose finalizer was removed manually.
    fn forget_named(&self, cluster: &str) {
        match self.clusters.named(cluster) {
            Some(known) => self.forget(&known.object),
            // Its spec was invalid.
            None => {
                let (namespace, name) = cluster.split_once('/').unwrap_or_default();
                self.metrics.forget(namespace, name);
                self.idle.forget(cluster);
            }
        }
    }

    /// Called immediately before every write, so that a process that was suspended does not act on an old observation.
    fn check_lease(&self) -> Result<(), Error> {
        if self.own_lease.holds() { Ok(()) } else { Err(Error::NotLeading) }
    }
}

/// Runs until `stop` completes. Empty `namespaces` means all namespaces.
pub async fn run(shared: Arc<Shared>, namespaces: &[String], stop: impl Future<Output = ()> + Send + Sync + 'static) {
    let others = shared.clone();
    let stop = async move {
        stop.await;
        others.read_permits.close();
    };
    let stop = Box::pin(stop).shared();
    let scopes: Vec<Option<&str>> =
        if namespaces.is_empty() { vec![None] } else { namespaces.iter().map(|one| Some(one.as_str())).collect() };
    let scopes = scopes.into_iter().map(|scope| run_scope(shared.clone(), scope, stop.clone()));
    tokio::select! {
        _ = futures::future::join_all(scopes) => {}
        () = probe::listen(shared.clone()) => {}
        () = backups::run_workers(shared.clone()) => {}
        () = users::run_workers(shared.clone(), namespaces) => {}
    }
    shutdown::revert_all(&shared).await;
}

async fn run_scope(
    shared: Arc<Shared>,
    scope: Option<&str>,
    stop: impl Future<Output = ()> + Clone + Send + Sync + 'static,
) {
    let client = shared.client.clone();
    let children = || watcher::Config::default().labels(LABEL_CLUSTER);
    let config = ControllerConfig::default().concurrency(CONCURRENCY).debounce(Duration::from_millis(50));
    let metrics = shared.metrics.clone();
    let others = shared.clone();
    let (arrivals, with_new_requests) = mpsc::channel(open_requests::ARRIVALS_MAX);
    let requests = open_requests::watch(&others, &client, scope, arrivals);
    let (mut missing, arrivals) = mpsc::channel(open_requests::ARRIVALS_MAX);
    let requests_of_missing = open_requests::report_missing_clusters(&others, &client, arrivals);
    let controller = Controller::new(api::<Trigger>(&client, scope), watcher::Config::default());
    // kube's graceful shutdown waits for the first list of clusters, although no reconcile starts before it.
    let (clusters, stopped) = (controller.store(), stop.clone());
    let is_stopped_before_listing = stopped.map(|()| clusters.wait_until_ready().now_or_never().is_none());
    let controller = controller
        .with_config(config)
        .watches(api::<StatefulSet>(&client, scope), children(), of_set(&others))
        .watches(api::<Pod>(&client, scope), children(), probe::of_pod(&others))
        .watches(api::<PersistentVolumeClaim>(&client, scope), children(), of_label::<PersistentVolumeClaim>(&others))
        .watches(api::<Service>(&client, scope), children(), of_label::<Service>(&others))
        .watches(api::<PodDisruptionBudget>(&client, scope), children(), of_label::<PodDisruptionBudget>(&others))
        .reconcile_on(with_new_requests)
        .graceful_shutdown_on(stop)
        .run(reconcile, after_failure, shared)
        .for_each(|ended| {
            match ended {
                Err(ControllerError::QueueError(error)) => {
                    tracing::warn!(error = plain(&error), "watch failed; retrying");
                    metrics.failure("watch");
                    others.idle.doubt_all(scope, Instant::now());
                }
                Err(ControllerError::ObjectNotFound(gone)) => {
                    let (namespace, name) = (gone.namespace.unwrap_or_default(), gone.name);
                    others.forget_named(&format!("{namespace}/{name}"));
                    if others.open_requests.is_due(&namespace, &name, Timestamp::now()) {
                        // Fails if the queue is full or the operator is shutting down.
                        let _ = missing.try_send((namespace, name));
                    }
                }
                // `after_failure` reports failed reconciles.
                _ => {}
            }
            std::future::ready(())
        });
    let backups = backups::watch(&others, &client, scope);
    let (users, labeled) = (users::watch(&others, &client, scope), children());
    let policies = watches::watch::<NetworkPolicy>(&others, &client, scope, labeled, watches::Read::OfClusters, drop);
    tokio::select! {
        () = users => {}
        () = policies => {}
        () = controller => {}
        true = is_stopped_before_listing => {}
        () = requests => {}
        () = requests_of_missing => {}
        () = backups => {}
    }
}

fn api<K>(client: &Client, scope: Option<&str>) -> Api<K>
where
    K: Resource<Scope = kube::core::NamespaceResourceScope, DynamicType = ()>,
{
    match scope {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    }
}

/// Maps a child to its cluster by label, because pods and PVCs belong to the StatefulSet. A change ends the cluster's
/// idle state.
fn of_label<K: ResourceExt>(shared: &Arc<Shared>) -> impl Fn(K) -> Option<ObjectRef<Trigger>> + use<K> {
    let shared = shared.clone();
    move |child| {
        let (namespace, name) = (child.namespace()?, child.labels().get(LABEL_CLUSTER)?);
        shared.idle.end(&format!("{namespace}/{name}"));
        Some(ObjectRef::new(name).within(&namespace))
    }
}

/// Like [`of_label`], but ignores the operator's own annotation that retries rejected pods.
fn of_set(shared: &Arc<Shared>) -> impl Fn(StatefulSet) -> Option<ObjectRef<Trigger>> + use<> {
    let shared = shared.clone();
    move |set| {
        let (namespace, name) = (set.namespace()?, set.labels().get(LABEL_CLUSTER)?);
        let retried_at = set.annotations().get(ANNOTATION_RETRIED_AT).map(String::as_str);
        shared.idle.end_by_set(&format!("{namespace}/{name}"), retried_at);
        Some(ObjectRef::new(name).within(&namespace))
    }
}

fn after_failure(object: Arc<Trigger>, error: &Error, shared: Arc<Shared>) -> Next {
    shared.metrics.failure(error.kind());
    let uid = object.uid().unwrap_or_default();
    let mut failures = shared.failures.lock().expect("nothing panics while it holds this lock");
    let count = failures.entry(uid).or_insert(0);
    *count = count.saturating_add(1);
    let delay = requeue::after_failures(*count);
    tracing::warn!(cluster = %name_of(&*object), error = plain(&error), retry_milliseconds = delay.as_millis(), "reconcile failed");
    Next::requeue(delay)
}

fn name_of(object: &impl ResourceExt) -> String {
    format!("{}/{}", object.namespace().unwrap_or_default(), object.name_any())
}

async fn reconcile(object: Arc<Trigger>, shared: Arc<Shared>) -> Result<Next, Error> {
    reconcile_until_idle(&object, &shared, Instant::now()).await
}
