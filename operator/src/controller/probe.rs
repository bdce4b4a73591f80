//! Probes the members between reconciles, and immediately removes those on a failed node from the client Service.
//! Kubernetes takes 40 s or more to notice, and until then routes client connections to them, where they hang.
//! Reconciles are too slow for this: they run every few seconds and wait for unresponsive members.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::runtime::reflector::ObjectRef;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, sleep_until, timeout, timeout_at};

use super::perform::perform;
use super::{Shared, Trigger, name_of, of_label};
use crate::act::Context;
use crate::crd::{LABEL_CLUSTER, QuorateCluster, QuorateClusterStatus};
use crate::desired::Desired;
use crate::kubernetes::plain;
use crate::observe::http::PodConnection;
use crate::observe::{Observation, is_ready, is_serving};
use crate::observed::ObservedPod;
use crate::plan::{self, Action};
use crate::render::METRICS_PORT;

/// Interval between probes of a cluster's members.
const EVERY: Duration = Duration::from_millis(400);
/// Timeout of one attempt, and the interval between attempts.
const PROBE_TIMEOUT: Duration = Duration::from_millis(400);
/// Consecutive failed attempts after which a member is unresponsive. A busy member may miss one.
const ATTEMPTS: u32 = 2;
/// Timeout for removing a member from the Service. The API server responds within a second, or never if it was on the
/// failed node. The retry uses another connection.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Any response to this request shows that the member is alive.
const PROBE_PATH: &str = "/livez?exclude=serializable_read";

/// The state of a cluster at its last reconcile.
pub(super) struct Known {
    pub object: QuorateCluster,
    pub desired: Desired,
    pub observation: Arc<Observation>,
}

impl Known {
    /// Whether the cluster has more than one pod. A sole member is never removed from the Service.
    fn has_others(&self) -> bool {
        self.observation.observed.pods.len() > 1
    }
}

/// The state of each cluster at its last reconcile, by UID, for tasks that run between reconciles.
#[derive(Default)]
pub(super) struct Clusters(Mutex<HashMap<String, ProbeState>>);

struct ProbeState {
    known: Arc<Known>,
    heard: Heard,
    watched: Watched,
    lines: Lines,
    /// Whether a probe is running.
    is_busy: bool,
}

/// Connections to the members that were last probed. They are reused, because connecting costs more than the probe.
type Lines = BTreeMap<SocketAddr, PodConnection>;

/// The latest watched state of each pod, by ordinal. A reconcile only knows the state at its start, and takes seconds
/// if members fail during it. The watch can lag too.
#[derive(Debug, Default)]
struct Watched(BTreeMap<u32, PodWatched>);

#[derive(Debug)]
struct PodWatched {
    uid: String,
    ready: bool,
    serving: bool,
}

impl Watched {
    /// Merges the watched state into a reconcile's. A pod that either shows as ready and serving may have clients.
    fn complete(&self, pods: &mut BTreeMap<u32, ObservedPod>) {
        for (ordinal, pod) in pods {
            if let Some(watched) = self.0.get(ordinal)
                && watched.uid == pod.uid
            {
                pod.ready |= watched.ready;
                pod.serving |= watched.serving;
            }
        }
    }
}

/// UIDs of the pods that have responded to any probe, by ordinal.
#[derive(Debug, Default)]
struct Heard(BTreeMap<u32, String>);

impl Heard {
    /// Records which pods responded. Returns those that responded at any earlier time, because removing an unresponsive
    /// pod may need retries.
    fn note(&mut self, pods: &BTreeMap<u32, &str>, heard: &BTreeSet<u32>) -> BTreeSet<u32> {
        self.0.retain(|ordinal, uid| pods.get(ordinal) == Some(&uid.as_str()));
        let before = self.0.keys().copied().collect();
        let now = pods.iter().filter(|(ordinal, _)| heard.contains(ordinal));
        self.0.extend(now.map(|(ordinal, uid)| (*ordinal, (*uid).to_owned())));
        before
    }
}

impl Clusters {
    /// Stores the state that a reconcile observed.
    pub(super) fn note(&self, known: Known) {
        let (uid, known) = (known.desired.uid.clone(), Arc::new(known));
        let mut all = self.all();
        match all.get_mut(&uid) {
            Some(probe_state) => probe_state.known = known,
            None => {
                let (heard, watched, lines) = (Heard::default(), Watched::default(), Lines::new());
                all.insert(uid, ProbeState { known, heard, watched, lines, is_busy: false });
            }
        }
    }

    /// Stores a watch event for a pod of the cluster with this namespace and name.
    pub(super) fn see(&self, cluster: &str, pod: &Pod) {
        let mut all = self.all();
        let probe_state = all.values_mut().find(|probe_state| name_of(&probe_state.known.object) == cluster);
        let Some(probe_state) = probe_state else { return };
        if let Some((ordinal, uid)) = probe_state.known.desired.ordinal(&pod.name_any()).zip(pod.uid()) {
            probe_state.watched.0.insert(ordinal, PodWatched { uid, ready: is_ready(pod), serving: is_serving(pod) });
        }
    }

    /// The state of a cluster at its last reconcile.
    pub(super) fn known(&self, uid: &str) -> Option<Arc<Known>> {
        self.all().get(uid).map(|probe_state| probe_state.known.clone())
    }

    /// The state of every cluster at its last reconcile.
    pub(super) fn all_known(&self) -> Vec<Arc<Known>> {
        self.all().values().map(|probe_state| probe_state.known.clone()).collect()
    }

    /// Like `known`, by namespace and name.
    pub(super) fn named(&self, cluster: &str) -> Option<Arc<Known>> {
        self.all()
            .values()
            .map(|probe_state| &probe_state.known)
            .find(|known| name_of(&known.object) == cluster)
            .cloned()
    }

    /// Stores a status that was written since the last reconcile.
    pub(super) fn show(&self, uid: &str, status: &QuorateClusterStatus) {
        if let Some(probe_state) = self.all().get_mut(uid) {
            let Known { object, desired, observation } = &*probe_state.known;
            let object = QuorateCluster { status: Some(status.clone()), ..object.clone() };
            probe_state.known = Arc::new(Known { object, desired: desired.clone(), observation: observation.clone() });
        }
    }

    /// Stops all work between reconciles for this cluster, until it is reconciled again.
    pub(super) fn forget(&self, uid: &str) {
        self.all().remove(uid);
    }

    /// Claims the clusters that are not being probed.
    fn idle(&self) -> Vec<(Arc<Known>, Lines)> {
        let mut all = self.all();
        let take = |probe_state: &mut ProbeState| {
            // This closes the connections of a cluster that is no longer probed.
            let lines = std::mem::take(&mut probe_state.lines);
            let is_idle = probe_state.known.has_others() && !std::mem::replace(&mut probe_state.is_busy, true);
            is_idle.then(|| (probe_state.known.clone(), lines))
        };
        all.values_mut().filter_map(take).collect()
    }

    /// As [`Heard::note`].
    fn heard(&self, uid: &str, pods: &BTreeMap<u32, &str>, heard: &BTreeSet<u32>) -> BTreeSet<u32> {
        self.all().get_mut(uid).map(|probe_state| probe_state.heard.note(pods, heard)).unwrap_or_default()
    }

    /// The pods of the last reconcile, updated with those that have since become ready or serving.
    fn pods(&self, known: &Known) -> BTreeMap<u32, ObservedPod> {
        let mut pods = known.observation.observed.pods.clone();
        if let Some(probe_state) = self.all().get(&known.desired.uid) {
            probe_state.watched.complete(&mut pods);
        }
        pods
    }

    fn end(&self, uid: &str, lines: Lines) {
        if let Some(probe_state) = self.all().get_mut(uid) {
            (probe_state.is_busy, probe_state.lines) = (false, lines);
        }
    }

    fn all(&self) -> MutexGuard<'_, HashMap<String, ProbeState>> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }
}

/// Like [`of_label`], and also passes the pod's ready and serving state to the prober.
pub(super) fn of_pod(shared: &Arc<Shared>) -> impl Fn(Pod) -> Option<ObjectRef<Trigger>> + use<> {
    let (shared, of_label) = (shared.clone(), of_label::<Pod>(shared));
    move |pod| {
        let cluster = pod.labels().get(LABEL_CLUSTER).zip(pod.namespace());
        if let Some((name, namespace)) = cluster {
            shared.clusters.see(&format!("{namespace}/{name}"), &pod);
        }
        of_label(pod)
    }
}

/// Probes indefinitely. Dropping it cancels the running probes.
pub(super) async fn listen(shared: Arc<Shared>) {
    let mut probes = JoinSet::new();
    let mut ticks = tokio::time::interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        while probes.try_join_next().is_some() {}
        for (known, lines) in shared.clusters.idle() {
            probes.spawn(probe(shared.clone(), known, lines));
        }
    }
}

async fn probe(shared: Arc<Shared>, known: Arc<Known>, mut lines: Lines) {
    let Known { desired, observation, .. } = &*known;
    let mut asked = Vec::new();
    for (ordinal, pod) in &observation.observed.pods {
        if let Some(address) = pod.address.as_ref().and_then(|address| address.parse::<IpAddr>().ok()) {
            let (ordinal, member) = (*ordinal, SocketAddr::new(address, METRICS_PORT));
            let mut line = lines.remove(&member).unwrap_or_else(|| PodConnection::to(member));
            asked.push(async move { (ordinal, responds(&mut line, PROBE_TIMEOUT).await, member, line) });
        }
    }
    let (mut heard, mut lines) = (BTreeSet::new(), Lines::new());
    for (ordinal, has_responded, member, line) in join_all(asked).await {
        heard.extend(has_responded.then_some(ordinal));
        lines.insert(member, line);
    }
    let uids = observation.observed.pods.iter().map(|(ordinal, pod)| (*ordinal, pod.uid.as_str())).collect();
    let before = shared.clusters.heard(&desired.uid, &uids, &heard);
    for action in plan::unheard(desired, &observation.observed, &shared.clusters.pods(&known), &heard, &before) {
        if let Err(error) = remove_from_service(&shared, &known, &action, REMOVAL_TIMEOUT).await {
            tracing::warn!(cluster = %name_of(&known.object), error = plain(&error), "cannot remove an unresponsive member from the client Service");
        }
    }
    shared.clusters.end(&desired.uid, lines);
}

/// Performs an action from `plan::unheard`. After an error, it may or may not have been applied.
async fn remove_from_service(shared: &Shared, known: &Known, action: &Action, limit: Duration) -> Result<(), String> {
    let Known { object, desired, observation } = known;
    let context = Context { client: &shared.client, desired, observation };
    match timeout(limit, perform(shared, object, &context, action, plan::UNHEARD)).await {
        Ok(done) => done.map(drop).map_err(|error| error.to_string()),
        Err(_) => Err(format!("the API server did not respond within {limit:?}")),
    }
}

async fn responds(member: &mut PodConnection, probe_timeout: Duration) -> bool {
    for _ in 0..ATTEMPTS {
        let until = Instant::now() + probe_timeout;
        if matches!(timeout_at(until, member.ask(PROBE_PATH)).await, Ok(Ok(()))) {
            return true;
        }
        sleep_until(until).await;
    }
    false
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::routing::get;
    use kube::Client;
    use serde_json::json;
    use tokio::net::TcpListener;

    use super::*;
    use crate::controller::leader::OwnLease;
    use crate::kubernetes::platform::Platform;
    use crate::plan::fixture;

    #[test]
    fn pod_that_responded_once_stays_known_until_it_is_replaced() {
        let (mut heard, both) = (Heard::default(), BTreeSet::from([0, 1]));
        let pods = BTreeMap::from([(0, "a"), (1, "b")]);
        assert!(heard.note(&pods, &both).is_empty());
        let silent = BTreeSet::from([1]);
        for probe in 0..3 {
            assert_eq!(heard.note(&pods, &silent), both, "probe {probe}");
        }
        let replaced = BTreeMap::from([(0, "c"), (1, "b")]);
        assert_eq!(heard.note(&replaced, &both), silent);
    }

    fn watched(uid: &str, is_so: bool) -> PodWatched {
        PodWatched { uid: uid.to_owned(), ready: is_so, serving: is_so }
    }

    #[test]
    fn unresponsive_pod_is_removed_even_if_it_became_ready_or_serving_since_the_last_reconcile() {
        let desired = fixture::desired(3);
        let observed = fixture::running(&desired, 3);
        let (all, others) = (BTreeSet::from([0, 1, 2]), BTreeSet::from([0, 1]));
        let uid = observed.pods[&2].uid.as_str();
        let changes: [fn(&mut ObservedPod); 2] = [|pod| pod.ready = false, |pod| pod.serving = false];
        for change in changes {
            let leave = |watched: &Watched| {
                let mut pods = observed.pods.clone();
                pods.values_mut().for_each(change);
                watched.complete(&mut pods);
                plan::unheard(&desired, &observed, &pods, &others, &all).len()
            };
            assert_eq!(leave(&Watched::default()), 0);
            assert_eq!(leave(&Watched(BTreeMap::from([(2, watched(uid, true))]))), 1);
            assert_eq!(leave(&Watched(BTreeMap::from([(2, watched("another", true))]))), 0);
        }
    }

    #[test]
    fn lagging_watch_does_not_keep_a_pod_in_service_that_the_last_reconcile_saw_ready() {
        let mut pods = fixture::running(&fixture::desired(3), 3).pods;
        let late = pods.iter().map(|(ordinal, pod)| (*ordinal, watched(&pod.uid, false))).collect();
        Watched(late).complete(&mut pods);
        assert!(pods.len() == 3 && pods.values().all(|pod| pod.ready && pod.serving), "{pods:?}");
    }

    #[tokio::test]
    async fn api_server_lost_with_a_member_does_not_block_the_next_probe() {
        let silent = Router::<()>::new().fallback(std::future::pending::<()>);
        let client = Client::new(silent, "team");
        let shared = Shared::new(client, Platform::default(), Arc::default(), "listening", OwnLease::unlimited());
        let object = json!({
            "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateCluster",
            "metadata": {"name": "main", "namespace": "team", "uid": "uid-1"},
            "spec": {"replicas": 3, "version": "0.1.0", "storage": {"size": "1Gi"}},
        });
        let desired = fixture::desired(3);
        let observation = Arc::new(Observation::of(fixture::running(&desired, 3)));
        let known = Known { object: serde_json::from_value(object).unwrap(), desired, observation };
        let action = Action::SetServing { pod: "main-2".to_owned(), uid: "pod-2".to_owned(), serving: false };
        let error = remove_from_service(&shared, &known, &action, Duration::from_millis(20)).await.unwrap_err();
        assert_eq!(error, "the API server did not respond within 20ms");
    }

    #[tokio::test]
    async fn probe_succeeds_only_while_the_member_responds() {
        for address in ["127.0.0.1:0", "[::1]:0"] {
            // A machine may have no IPv6.
            let Ok(listener) = TcpListener::bind(address).await else { continue };
            let mut member = PodConnection::to(listener.local_addr().unwrap());
            // The kernel accepts the connection, but no process responds.
            assert!(!responds(&mut member, Duration::from_millis(20)).await);
            let livez = Router::new().route("/livez", get(|| async { "ok" }));
            tokio::spawn(async move { axum::serve(listener, livez).await });
            for _ in 0..2 {
                assert!(responds(&mut member, Duration::from_secs(60)).await);
            }
        }
    }
}
