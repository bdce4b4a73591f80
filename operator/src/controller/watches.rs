//! Watches kinds that may be unavailable, because the CRDs or RBAC permissions may be those of an earlier release.
//! These are separate from the controller's own watches, where one failing watch delays the events of all others.

use std::time::Duration;

use futures::StreamExt as _;
use kube::api::{ApiResource, DynamicObject};
use kube::runtime::watcher;
use kube::runtime::watcher::{Error, Event};
use kube::{Api, Client, Resource, ResourceExt as _};
use tokio::time::Instant;

use super::{Shared, requeue};
use crate::crd::LABEL_CLUSTER;
use crate::kubernetes::plain;

/// A watch that fails after this long is assumed to have worked, even without events. A request times out sooner.
const WORKS_MIN: Duration = Duration::from_secs(120);

/// Which objects of a kind reconciles read. A change to one of them ends its cluster's idle state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Read {
    All,
    /// Objects that are owned directly by a `QuorateCluster`.
    OfClusters,
    Nothing,
}

impl Read {
    fn holds(self, object: &DynamicObject) -> bool {
        match self {
            Self::All => true,
            Self::OfClusters => object.owner_references().iter().any(|owner| owner.kind == "QuorateCluster"),
            Self::Nothing => false,
        }
    }
}

/// Watches a kind, and never returns. `note` receives every event, and a single `InitDone` if the kind is unavailable.
pub(super) async fn watch<K: Resource<DynamicType = ()>>(
    shared: &Shared,
    client: &Client,
    scope: Option<&str>,
    config: watcher::Config,
    read: Read,
    note: impl FnMut(Event<DynamicObject>),
) {
    let resource = ApiResource::erase::<K>(&());
    let api: Api<DynamicObject> = match scope {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
        None => Api::all_with(client.clone(), &resource),
    };
    let mut watch = Watch::new(shared, scope, &resource.kind, read, note);
    let mut events = std::pin::pin!(watcher(api, config));
    while let Some(event) = events.next().await {
        match event {
            Ok(event) => watch.handle(event),
            // `default_backoff` would never grow here: every event resets it, and every list attempt starts with an
            // event.
            Err(error) => tokio::time::sleep(watch.fail(&error, Instant::now())).await,
        }
    }
}

/// The object that an event is about; `None` if it is about all of them.
pub(super) fn object(event: &Event<DynamicObject>) -> Option<&DynamicObject> {
    match event {
        Event::Apply(object) | Event::InitApply(object) | Event::Delete(object) => Some(object),
        Event::Init | Event::InitDone => None,
    }
}

/// Namespace and name of the cluster that an object is about.
pub(super) fn cluster_of(object: &DynamicObject) -> Option<String> {
    let label = || object.labels().get(LABEL_CLUSTER).map(String::as_str);
    let cluster = object.data["spec"]["cluster"].as_str().or_else(label)?;
    Some(format!("{}/{cluster}", object.metadata.namespace.as_ref()?))
}

/// The state of one watch.
struct Watch<'a, F> {
    shared: &'a Shared,
    scope: Option<&'a str>,
    kind: &'a str,
    read: Read,
    note: F,
    /// Number of consecutive failures, and the time of the last.
    failures: u32,
    failed_at: Option<Instant>,
    /// Whether the kind has been reported as unavailable.
    is_missing: bool,
}

impl<'a, F: FnMut(Event<DynamicObject>)> Watch<'a, F> {
    fn new(shared: &'a Shared, scope: Option<&'a str>, kind: &'a str, read: Read, note: F) -> Self {
        Self { shared, scope, kind, read, note, failures: 0, failed_at: None, is_missing: false }
    }

    fn handle(&mut self, event: Event<DynamicObject>) {
        // `Init` precedes every list attempt, and does not mean that it succeeds.
        if !matches!(event, Event::Init) {
            (self.failures, self.is_missing) = (0, false);
        }
        self.dispatch(event);
    }

    /// Records a failure, and returns the backoff before the next attempt.
    fn fail(&mut self, error: &Error, now: Instant) -> Duration {
        let is_missing =
            matches!(error, Error::InitialListFailed(kube::Error::Api(status)) if matches!(status.code, 403 | 404));
        if !is_missing {
            tracing::warn!(error = plain(&error), kind = self.kind, "watch failed; retrying");
            self.shared.metrics.failure("watch");
            if self.read != Read::Nothing {
                self.shared.idle.doubt_all(self.scope, now);
            }
        } else if !std::mem::replace(&mut self.is_missing, true) {
            self.dispatch(Event::InitDone);
        }
        let has_worked = self.failed_at.replace(now).is_some_and(|before| now.duration_since(before) >= WORKS_MIN);
        self.failures = if has_worked { 1 } else { self.failures.saturating_add(1) };
        requeue::after_failures(self.failures)
    }

    fn dispatch(&mut self, event: Event<DynamicObject>) {
        let read = object(&event).filter(|object| self.read.holds(object));
        let (cluster, are_listed) = (read.and_then(cluster_of), matches!(event, Event::InitDone));
        (self.note)(event);
        if let Some(cluster) = cluster {
            self.shared.idle.end(&cluster);
        } else if are_listed && self.read != Read::Nothing {
            self.shared.idle.end_all(self.scope);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::Router;
    use kube::core::Status;
    use serde_json::json;

    use super::*;
    use crate::controller::leader::OwnLease;
    use crate::kubernetes::platform::Platform;

    /// State with a cluster `team/main`, and an API server that is never called.
    fn shared() -> Arc<Shared> {
        let client = Client::new(Router::<()>::new(), "team");
        let shared = Shared::new(client, Platform::default(), Arc::default(), "watching", OwnLease::unlimited());
        shared.idle.begin("team/main");
        shared
    }

    fn owned_by(kind: &str) -> DynamicObject {
        let owner = json!({"apiVersion": "quorate.io/v1alpha1", "kind": kind, "name": "main", "uid": "uid-1"});
        let metadata = json!({
            "name": "job", "namespace": "team", "labels": {LABEL_CLUSTER: "main"}, "ownerReferences": [owner],
        });
        serde_json::from_value(json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata})).unwrap()
    }

    #[tokio::test]
    async fn idle_state_ends_only_with_a_change_that_reconciles_read() {
        let shared = shared();
        for (read, owner, ends) in [
            (Read::All, "QuorateBackup", [1, 1]),
            (Read::OfClusters, "QuorateBackup", [0, 1]),
            (Read::OfClusters, "QuorateCluster", [1, 1]),
            (Read::Nothing, "QuorateCluster", [0, 0]),
        ] {
            let mut heard = 0;
            let mut watch = Watch::new(&shared, None, "Job", read, |_| heard += 1);
            let ended = [Event::Apply(owned_by(owner)), Event::InitDone].map(|event| {
                let before = shared.idle.begin("team/main");
                watch.handle(event);
                shared.idle.begin("team/main") - before
            });
            assert_eq!((ended, heard), (ends, 2), "{read:?} of a {owner}");
        }
    }

    fn rejection(code: u16) -> Error {
        let status = Status::failure("there is no such kind", "NotFound").with_code(code);
        Error::InitialListFailed(kube::Error::Api(Box::new(status)))
    }

    /// Simulates a list attempt that fails with `code`, and returns the backoff.
    fn attempt(watch: &mut Watch<'_, impl FnMut(Event<DynamicObject>)>, code: u16) -> Duration {
        watch.handle(Event::Init);
        watch.fail(&rejection(code), Instant::now())
    }

    #[tokio::test]
    async fn backoff_resets_between_occasional_watch_failures() {
        let (shared, start) = (shared(), Instant::now());
        let mut watch = Watch::new(&shared, None, "QuorateOperation", Read::All, |_| {});
        let mut pause = |second| watch.fail(&rejection(500), start + Duration::from_secs(second)).as_millis();
        assert_eq!([pause(0), pause(1), pause(100)], [500, 1_000, 2_000]);
        assert_eq!([pause(220), pause(400), pause(401)], [500, 500, 1_000], "nothing happened in between");
    }

    #[tokio::test]
    async fn missing_kind_is_polled_with_backoff_and_nothing_is_missed_when_it_appears() {
        let shared = shared();
        let mut watch = Watch::new(&shared, None, "QuorateBackup", Read::All, |_| {});
        let pauses: Vec<Duration> = (0..8).map(|_| attempt(&mut watch, 404)).collect();
        assert!(pauses.is_sorted() && pauses[0] < Duration::from_secs(1) && pauses[7] >= Duration::from_secs(30));
        let ends = || shared.idle.begin("team/main");
        assert_eq!(ends(), 1, "what there was is gone, and that is told once");
        watch.handle(Event::Init);
        watch.handle(Event::InitDone);
        assert_eq!(ends(), 2, "what has changed since is reported by nothing else");
        assert_eq!([attempt(&mut watch, 500), attempt(&mut watch, 500)], [pauses[0], pauses[1]]);
    }
}
