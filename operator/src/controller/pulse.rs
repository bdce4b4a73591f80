//! Listens to the members between two rounds, and takes those that are gone with their node out of the client Service at once.
//! Kubernetes notices that after 40 s and more; until then connections of clients are led there and hang. A round comes every few seconds, and
//! waits for members that are silent.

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

use super::round::perform;
use super::{Shared, Trigger, name_of, of_label};
use crate::act::Context;
use crate::crd::{LABEL_CLUSTER, QuorateCluster, QuorateClusterStatus};
use crate::desired::Desired;
use crate::observe::question::Line;
use crate::observe::{Observation, is_ready, is_serving};
use crate::observed::PodSeen;
use crate::plan::{self, Action};
use crate::render::METRICS_PORT;

/// Between two looks at the members of a cluster.
const EVERY: Duration = Duration::from_millis(400);
/// Longest answer, and from one attempt to the next.
const ANSWER_MAX: Duration = Duration::from_millis(400);
/// Without an answer to so many in a row a member is not heard: one that is busy may miss one.
const ATTEMPTS: u32 = 2;
/// Longest time to take a member out of service. The API server answers within a second, and never if it was on the lost node: the next try goes
/// over another connection.
const TAKE_OUT_MAX: Duration = Duration::from_secs(2);
/// Any answer to this shows that the member is there.
const QUESTION: &str = "/livez?exclude=serializable_read";

/// What the last round knew of a cluster.
pub(super) struct Known {
    pub object: QuorateCluster,
    pub desired: Desired,
    pub observation: Arc<Observation>,
}

impl Known {
    /// Whether a silent member would leave others. Without any it stays in service, whatever is heard.
    fn has_others(&self) -> bool {
        self.observation.observed.pods.len() > 1
    }
}

/// The clusters, by UID, with what the last round has seen of each. Whoever looks after them between two rounds takes that from here.
#[derive(Default)]
pub(super) struct Clusters(Mutex<HashMap<String, Pulse>>);

struct Pulse {
    known: Arc<Known>,
    heard: Heard,
    watched: Watched,
    lines: Lines,
    /// A look is under way.
    is_busy: bool,
}

/// The members that were asked last, with the connections to them: new ones would cost both sides more than the question.
type Lines = BTreeMap<SocketAddr, Line>;

/// What a watch has observed last of each pod, by its ordinal. A round knows only what was so when it began, and takes seconds when members die
/// meanwhile. The watch may be late, too.
#[derive(Debug, Default)]
struct Watched(BTreeMap<u32, PodWatched>);

#[derive(Debug)]
struct PodWatched {
    uid: String,
    ready: bool,
    serving: bool,
}

impl Watched {
    /// Adds to what a round knew of the pods. Who is ready and in service by either of them may have clients.
    fn complete(&self, pods: &mut BTreeMap<u32, PodSeen>) {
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

/// The pods that were heard at some look: the UID of each by its ordinal.
#[derive(Debug, Default)]
struct Heard(BTreeMap<u32, String>);

impl Heard {
    /// Notes who of these pods is heard now. Returns who was before, be it long ago: to take one out that falls silent may fail at first.
    fn note(&mut self, pods: &BTreeMap<u32, &str>, heard: &BTreeSet<u32>) -> BTreeSet<u32> {
        self.0.retain(|ordinal, uid| pods.get(ordinal) == Some(&uid.as_str()));
        let before = self.0.keys().copied().collect();
        let now = pods.iter().filter(|(ordinal, _)| heard.contains(ordinal));
        self.0.extend(now.map(|(ordinal, uid)| (*ordinal, (*uid).to_owned())));
        before
    }
}

impl Clusters {
    /// Takes what a round has seen.
    pub(super) fn note(&self, known: Known) {
        let (uid, known) = (known.desired.uid.clone(), Arc::new(known));
        let mut all = self.all();
        match all.get_mut(&uid) {
            Some(pulse) => pulse.known = known,
            None => {
                let (heard, watched, lines) = (Heard::default(), Watched::default(), Lines::new());
                all.insert(uid, Pulse { known, heard, watched, lines, is_busy: false });
            }
        }
    }

    /// Takes what a watch tells of a pod of the cluster with this namespace and name.
    pub(super) fn see(&self, cluster: &str, pod: &Pod) {
        let mut all = self.all();
        let pulse = all.values_mut().find(|pulse| name_of(&pulse.known.object) == cluster);
        let Some(pulse) = pulse else { return };
        if let Some((ordinal, uid)) = pulse.known.desired.ordinal(&pod.name_any()).zip(pod.uid()) {
            pulse.watched.0.insert(ordinal, PodWatched { uid, ready: is_ready(pod), serving: is_serving(pod) });
        }
    }

    /// What the last round knew of a cluster.
    pub(super) fn known(&self, uid: &str) -> Option<Arc<Known>> {
        self.all().get(uid).map(|pulse| pulse.known.clone())
    }

    /// What the last rounds knew of all clusters.
    pub(super) fn all_known(&self) -> Vec<Arc<Known>> {
        self.all().values().map(|pulse| pulse.known.clone()).collect()
    }

    /// As `known`, by namespace and name.
    pub(super) fn named(&self, cluster: &str) -> Option<Arc<Known>> {
        self.all().values().map(|pulse| &pulse.known).find(|known| name_of(&known.object) == cluster).cloned()
    }

    /// Takes a status that was written since the last round.
    pub(super) fn show(&self, uid: &str, status: &QuorateClusterStatus) {
        if let Some(pulse) = self.all().get_mut(uid) {
            let Known { object, desired, observation } = &*pulse.known;
            let object = QuorateCluster { status: Some(status.clone()), ..object.clone() };
            pulse.known = Arc::new(Known { object, desired: desired.clone(), observation: observation.clone() });
        }
    }

    /// Nothing more is done for this cluster until another round has seen it.
    pub(super) fn forget(&self, uid: &str) {
        self.all().remove(uid);
    }

    /// Those that nobody looks at right now; the caller will.
    fn idle(&self) -> Vec<(Arc<Known>, Lines)> {
        let mut all = self.all();
        let take = |pulse: &mut Pulse| {
            // They end here where nobody is asked any more.
            let lines = std::mem::take(&mut pulse.lines);
            let is_idle = pulse.known.has_others() && !std::mem::replace(&mut pulse.is_busy, true);
            is_idle.then(|| (pulse.known.clone(), lines))
        };
        all.values_mut().filter_map(take).collect()
    }

    /// As [`Heard::note`].
    fn heard(&self, uid: &str, pods: &BTreeMap<u32, &str>, heard: &BTreeSet<u32>) -> BTreeSet<u32> {
        self.all().get_mut(uid).map(|pulse| pulse.heard.note(pods, heard)).unwrap_or_default()
    }

    /// The pods of the last round, also those as ready and in service that have become so since.
    fn pods(&self, known: &Known) -> BTreeMap<u32, PodSeen> {
        let mut pods = known.observation.observed.pods.clone();
        if let Some(pulse) = self.all().get(&known.desired.uid) {
            pulse.watched.complete(&mut pods);
        }
        pods
    }

    fn end(&self, uid: &str, lines: Lines) {
        if let Some(pulse) = self.all().get_mut(uid) {
            (pulse.is_busy, pulse.lines) = (false, lines);
        }
    }

    fn all(&self) -> MutexGuard<'_, HashMap<String, Pulse>> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }
}

/// As [`of_label`]; who listens to the members learns at once whether a pod is ready and in service.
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

/// Listens for ever. Looks that are under way end with it.
pub(super) async fn listen(shared: Arc<Shared>) {
    let mut looks = JoinSet::new();
    let mut ticks = tokio::time::interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        while looks.try_join_next().is_some() {}
        for (known, lines) in shared.clusters.idle() {
            looks.spawn(look(shared.clone(), known, lines));
        }
    }
}

async fn look(shared: Arc<Shared>, known: Arc<Known>, mut lines: Lines) {
    let Known { desired, observation, .. } = &*known;
    let mut asked = Vec::new();
    for (ordinal, pod) in &observation.observed.pods {
        if let Some(address) = pod.address.as_ref().and_then(|address| address.parse::<IpAddr>().ok()) {
            let (ordinal, member) = (*ordinal, SocketAddr::new(address, METRICS_PORT));
            let mut line = lines.remove(&member).unwrap_or_else(|| Line::to(member));
            asked.push(async move { (ordinal, is_heard(&mut line, ANSWER_MAX).await, member, line) });
        }
    }
    let (mut heard, mut lines) = (BTreeSet::new(), Lines::new());
    for (ordinal, has_answered, member, line) in join_all(asked).await {
        heard.extend(has_answered.then_some(ordinal));
        lines.insert(member, line);
    }
    let uids = observation.observed.pods.iter().map(|(ordinal, pod)| (*ordinal, pod.uid.as_str())).collect();
    let before = shared.clusters.heard(&desired.uid, &uids, &heard);
    for action in plan::unheard(desired, &observation.observed, &shared.clusters.pods(&known), &heard, &before) {
        if let Err(error) = take_out(&shared, &known, &action, TAKE_OUT_MAX).await {
            tracing::warn!(cluster = %name_of(&known.object), %error, "a lost member may still be in the client Service");
        }
    }
    shared.clusters.end(&desired.uid, lines);
}

/// Performs an action of `plan::unheard`. Returns why it may not be done.
async fn take_out(shared: &Shared, known: &Known, action: &Action, limit: Duration) -> Result<(), String> {
    let Known { object, desired, observation } = known;
    let context = Context { client: &shared.client, desired, observation };
    match timeout(limit, perform(shared, object, &context, action, plan::UNHEARD)).await {
        Ok(done) => done.map(drop).map_err(|error| error.to_string()),
        Err(_) => Err(format!("the API server gave no answer within {limit:?}")),
    }
}

async fn is_heard(member: &mut Line, answer_max: Duration) -> bool {
    for _ in 0..ATTEMPTS {
        let until = Instant::now() + answer_max;
        if matches!(timeout_at(until, member.ask(QUESTION)).await, Ok(Ok(()))) {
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
    use crate::leader::OwnLease;
    use crate::plan::fixture;
    use crate::platform::Platform;

    #[test]
    fn a_pod_that_was_heard_once_stays_known_until_another_takes_its_place() {
        let (mut heard, both) = (Heard::default(), BTreeSet::from([0, 1]));
        let pods = BTreeMap::from([(0, "a"), (1, "b")]);
        assert!(heard.note(&pods, &both).is_empty());
        let silent = BTreeSet::from([1]);
        for look in 0..3 {
            assert_eq!(heard.note(&pods, &silent), both, "look {look}");
        }
        let replaced = BTreeMap::from([(0, "c"), (1, "b")]);
        assert_eq!(heard.note(&replaced, &both), silent);
    }

    fn watched(uid: &str, is_so: bool) -> PodWatched {
        PodWatched { uid: uid.to_owned(), ready: is_so, serving: is_so }
    }

    #[test]
    fn a_pod_that_became_ready_or_came_into_service_since_the_last_round_is_taken_out_when_it_is_silent() {
        let desired = fixture::desired(3);
        let observed = fixture::running(&desired, 3);
        let (all, others) = (BTreeSet::from([0, 1, 2]), BTreeSet::from([0, 1]));
        let uid = observed.pods[&2].uid.as_str();
        let changes: [fn(&mut PodSeen); 2] = [|pod| pod.ready = false, |pod| pod.serving = false];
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
    fn a_watch_that_is_late_does_not_keep_a_pod_in_service_that_the_last_round_knew_to_be_ready() {
        let mut pods = fixture::running(&fixture::desired(3), 3).pods;
        let late = pods.iter().map(|(ordinal, pod)| (*ordinal, watched(&pod.uid, false))).collect();
        Watched(late).complete(&mut pods);
        assert!(pods.len() == 3 && pods.values().all(|pod| pod.ready && pod.serving), "{pods:?}");
    }

    #[tokio::test]
    async fn api_server_that_was_lost_with_a_member_does_not_hold_up_the_next_look() {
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
        let error = take_out(&shared, &known, &action, Duration::from_millis(20)).await.unwrap_err();
        assert_eq!(error, "the API server gave no answer within 20ms");
    }

    #[tokio::test]
    async fn member_is_heard_as_long_as_it_answers() {
        for place in ["127.0.0.1:0", "[::1]:0"] {
            // A machine may have no IPv6.
            let Ok(listener) = TcpListener::bind(place).await else { continue };
            let mut member = Line::to(listener.local_addr().unwrap());
            // The kernel takes the connection, and no process answers.
            assert!(!is_heard(&mut member, Duration::from_millis(20)).await);
            let livez = Router::new().route("/livez", get(|| async { "ok" }));
            tokio::spawn(async move { axum::serve(listener, livez).await });
            for _ in 0..2 {
                assert!(is_heard(&mut member, Duration::from_secs(60)).await);
            }
        }
    }
}
