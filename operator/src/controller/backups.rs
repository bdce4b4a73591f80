//! Looks after the backups of each cluster, beside its rounds: what takes hours or fails here delays nothing there. A look reads the backups,
//! their schedules and their Jobs, and does one act after the other until nothing is left to do.
//!
//! Watches and the rounds say which clusters have backups, and when something has changed. All others cost no request, and one whose backups
//! need nothing costs three in ten minutes.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::DynamicObject;
use kube::runtime::watcher;
use kube::runtime::watcher::Event;
use kube::{Api, Client};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use super::telling::publish;
use super::watches::{self, Read};
use super::{Error, Shared};
use crate::act;
use crate::backup::{self, Act, Backups, Cluster, Failure};
use crate::crd::backup::QuorateBackup;
use crate::crd::schedule::QuorateBackupSchedule;
use crate::crd::{GROUP, LABEL_CLUSTER, QuorateCluster};
use crate::desired::Desired;
use crate::observe;
use crate::status::refusal;

/// Between two looks at who is due.
const EVERY: Duration = Duration::from_millis(500);
/// Clusters that are looked after at the same time.
const CONCURRENCY: usize = 8;
/// Acts in one look; beyond, other clusters are looked after.
const ACTS_MAX: usize = 16;
/// Pause after a failure.
const RETRY: Duration = Duration::from_secs(10);
/// Pause while a cluster exists that no round has seen, or whose spec is invalid and may ask for backups in a way that this release cannot read. A
/// round that sees another spec ends it.
const UNKNOWN: Duration = Duration::from_secs(120);
/// Pause after Kubernetes has refused the next backup, or the Deployment that ships every change.
const REFUSED: Duration = Duration::from_secs(60);

/// While a cluster is looked after it is due only when something changes: this is longer than any process lives.
const NEVER: Duration = Duration::from_secs(u32::MAX as u64);

/// When each cluster is looked after next, by namespace and name.
#[derive(Default)]
pub(super) struct WorkQueue(Mutex<HashMap<String, Item>>);

struct Item {
    due: Instant,
    is_busy: bool,
    seen: Option<Seen>,
    /// Why the next backup is not there: of what does not exist no status can say so.
    refused: Option<Failure>,
}

/// What a backup may wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Seen {
    /// Of the cluster's spec.
    pub generation: i64,
    pub has_quorum: bool,
    /// Number of the template that is proven: what ships every change runs its image.
    pub edition: u32,
    /// Number of backups that have disappeared from the destination and are still shown as complete.
    pub missing: usize,
}

impl WorkQueue {
    /// Something of its backups has changed.
    fn wake(&self, cluster: &str) {
        let now = Instant::now();
        let mut all = self.all();
        let new = || Item { due: now, is_busy: false, seen: None, refused: None };
        let item = all.entry(cluster.to_owned()).or_insert_with(new);
        item.due = item.due.min(now);
    }

    /// A watch began anew: of what was deleted before nothing is reported.
    fn wake_all(&self) {
        let now = Instant::now();
        self.all().values_mut().for_each(|item| item.due = item.due.min(now));
    }

    /// A round has seen the cluster, whose spec may ask for backups.
    pub(super) fn note(&self, cluster: &str, seen: Seen, asks: bool) {
        let known = self.all().get(cluster).map(|item| item.seen);
        if known.is_none() && !asks || known == Some(Some(seen)) {
            return;
        }
        self.wake(cluster);
        if let Some(item) = self.all().get_mut(cluster) {
            item.seen = Some(seen);
        }
    }

    /// Kubernetes refuses to create the next backup for this reason, or does so no more.
    fn refuse(&self, cluster: &str, refused: Option<Failure>) {
        if let Some(item) = self.all().get_mut(cluster) {
            item.refused = refused;
        }
    }

    /// Why the next backup cannot be created.
    pub(super) fn refused(&self, cluster: &str) -> Option<Failure> {
        self.all().get(cluster).and_then(|item| item.refused.clone())
    }

    /// Those that are due and that nobody looks after right now, as far as there is room; the caller will.
    pub(super) fn take(&self, room: usize, now: Instant) -> Vec<String> {
        let mut all = self.all();
        let due = all.iter_mut().filter(|(_, item)| !item.is_busy && item.due <= now).take(room);
        due.map(|(cluster, item)| {
            (item.is_busy, item.due) = (true, now + NEVER);
            cluster.clone()
        })
        .collect()
    }

    /// It was looked after. Without a pause it has no backups; what has changed meanwhile is looked at at once.
    pub(super) fn end(&self, cluster: &str, pause: Option<Duration>, now: Instant) {
        let mut all = self.all();
        let Some(item) = all.get_mut(cluster) else { return };
        item.is_busy = false;
        match pause {
            Some(pause) => item.due = item.due.min(now + pause),
            None if item.due > now => drop(all.remove(cluster)),
            None => {}
        }
    }

    fn all(&self) -> MutexGuard<'_, HashMap<String, Item>> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }
}

/// Watches backups, schedules, and what the operator runs for them, and never returns.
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
    // The rounds read the backups, what ships every change, and the Job that restores the first member.
    futures::join!(
        watches::watch::<QuorateBackup>(shared, client, scope, all.clone(), Read::All, note),
        watches::watch::<QuorateBackupSchedule>(shared, client, scope, all, Read::Nothing, note),
        watches::watch::<Job>(shared, client, scope, labelled.clone(), Read::OfClusters, note),
        watches::watch::<Deployment>(shared, client, scope, labelled, Read::All, note),
    );
}

/// Looks after all that are due, for ever. Looks that are under way end with it; whoever leads next finds what they have begun.
pub(super) async fn look_after(shared: Arc<Shared>) {
    let mut looks = JoinSet::new();
    let mut ticks = tokio::time::interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        while looks.try_join_next().is_some() {}
        for cluster in shared.backups.take(CONCURRENCY.saturating_sub(looks.len()), Instant::now()) {
            let shared = shared.clone();
            looks.spawn(async move {
                let pause = look(&shared, &cluster).await;
                shared.backups.end(&cluster, pause, Instant::now());
            });
        }
    }
}

/// Looks after the backups of a cluster. Returns the pause until the next look, or `None` if it has no backups.
pub(super) async fn look(shared: &Shared, cluster: &str) -> Option<Duration> {
    round(shared, cluster).await.unwrap_or_else(|error| {
        tracing::warn!(%cluster, %error, "looking after its backups failed");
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
            // No round has seen it yet, or it says itself why nothing can be done for it.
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
        }
        let now = Timestamp::now();
        let Some((act, why)) = backup::next(of_cluster.as_ref(), &seen, now) else {
            shared.backups.refuse(name, None);
            let pause = backup::rests(of_cluster.as_ref(), &seen, now);
            return Ok(Some(pause.unsigned_abs()));
        };
        if let Some(pause) = perform(shared, name, of_cluster.as_ref(), &seen, &act, &why).await? {
            return Ok(Some(pause));
        }
    }
    Ok(Some(Duration::ZERO))
}

async fn exists(client: &Client, namespace: &str, name: &str) -> Result<bool, Error> {
    let clusters: Api<QuorateCluster> = Api::namespaced(client.clone(), namespace);
    Ok(clusters.get_metadata_opt(name).await.map_err(Error::Observe)?.is_some())
}

/// Returns the pause until another look if it was not done, because the world moved on or Kubernetes refuses it. `owner` is the cluster's
/// namespace and name.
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
    // A quota or a policy that refuses the Job is the end of this backup, and of nothing else.
    let refused = match (&done, &act) {
        (Err(error), Act::Create { backup, .. } | Act::Verify { backup, .. }) if error.is_refused() => {
            backup::refused(backup, &error.to_string(), Timestamp::now())
        }
        _ => None,
    };
    if let Some(refused) = refused {
        (act, why) = refused;
        shared.check_lease()?;
        done = act::backups::act(&shared.client, namespace, cluster, &act).await;
    }
    let name = act.name();
    if matches!(act, Act::Ask { .. } | Act::Ship { .. } | Act::StopShipping { .. }) {
        // There is no object of its own whose status could say so.
        let refused = done.as_ref().err().and_then(|error| lasting(&act, error));
        match act {
            Act::Ask { .. } => shared.backups.refuse(owner, refused.clone()),
            _ => shared.shipping.note(owner, refused.clone()),
        }
        if let Some(Failure { message, .. }) = refused {
            tracing::warn!(cluster = owner, action = name, error = message, "Kubernetes refuses it");
            shared.metrics.action(name, "failed");
            return Ok(Some(REFUSED));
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
            tracing::info!(namespace, action = name, %error, "the world moved on; planning afresh");
            shared.metrics.action(name, "stale");
            Ok(Some(RETRY))
        }
        Err(source) => {
            shared.metrics.action(name, "failed");
            Err(Error::Act { action: name, source })
        }
    }
}

/// Why Kubernetes refuses an act, if it will do so again. A backup that is due has another name each minute. That is left out, because each change
/// of the status begins a round.
fn lasting(act: &Act, error: &act::Error) -> Option<Failure> {
    let said = (error.is_refused() || error.is_overruled()).then(|| refusal::said(error))?;
    let message = match act {
        Act::Ask { name, .. } => said.replace(&format!(" \"{name}\""), ""),
        _ => said,
    };
    Some(Failure { reason: "Refused".to_owned(), message })
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;
    use crate::backup::fixture;

    #[test]
    fn backup_that_is_refused_again_and_again_is_refused_in_the_same_words() {
        let said = |name: &str| {
            let ask = Act::Ask { name: name.to_owned(), spec: Box::new(fixture::backup(name).spec) };
            let words = format!("quoratebackups.quorate.io \"{name}\" is forbidden: exceeded quota");
            let status = Status::failure(&words, "Forbidden").with_code(403);
            lasting(&ask, &act::Error::Kubernetes(kube::Error::Api(Box::new(status)))).unwrap().message
        };
        let words = "quoratebackups.quorate.io is forbidden: exceeded quota";
        assert_eq!([said("main-202601010000"), said("main-202601010001")], [words, words]);
    }

    #[test]
    fn clusters_are_looked_after_when_something_changed_or_is_due() {
        let (queue, start) = (WorkQueue::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let seen = |generation, has_quorum| Seen { generation, has_quorum, edition: 0, missing: 0 };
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
        let refused = Some(Failure { reason: "Refused".to_owned(), message: "it is forbidden".to_owned() });
        queue.refuse("team/main", refused.clone());
        assert_eq!((queue.refused("team/main"), queue.refused("team/other")), (refused, None));
        queue.end("team/main", None, at(64));
        assert!(queue.all().is_empty());
        queue.wake("team/a");
        queue.wake("team/b");
        assert_eq!(queue.take(1, at(64)).len(), 1, "there is room for one");
    }
}
