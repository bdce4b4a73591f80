//! Tracks, from a watch, which clusters have open `QuorateOperation`s, so that reconciles of other clusters need not
//! list them. Decisions still use direct reads. When an operation is created, or an open one is deleted, its cluster is
//! reconciled immediately.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, MutexGuard};

use futures::StreamExt as _;
use futures::channel::mpsc::{Receiver, Sender};
use jiff::{SignedDuration, Timestamp};
use kube::api::{ApiResource, DynamicObject};
use kube::runtime::reflector::ObjectRef;
use kube::runtime::watcher;
use kube::runtime::watcher::Event;
use kube::{Api, Client};

use super::watches::{self, Read};
use super::{Shared, Trigger};
use crate::crd::QuorateCluster;
use crate::crd::operation::QuorateOperation;
use crate::kubernetes::plain;
use crate::{act, observe};

/// Capacity of the queue of clusters with a new operation. On overflow, the periodic reconcile finds the operation a
/// few seconds later. The queue of nonexistent clusters has the same capacity.
pub(super) const ARRIVALS_MAX: usize = 1_024;

/// Unfinished operations, and finished ones with a TTL.
#[derive(Default)]
pub(super) struct OpenRequests(Mutex<Known>);

#[derive(Default)]
struct Known {
    /// Namespaces whose operations have all been listed; `None` stands for all namespaces.
    complete: HashSet<Option<String>>,
    /// By UID.
    open: HashMap<String, Open>,
}

struct Open {
    namespace: String,
    cluster: String,
    /// When the operation next needs attention.
    due: Timestamp,
    /// Whether it was known before the watch restarted and has not been listed since.
    is_doubtful: bool,
}

impl OpenRequests {
    /// Whether an operation of this cluster may need attention. True for every cluster until the watch's first list is
    /// complete.
    pub(super) fn is_due(&self, namespace: &str, cluster: &str, now: Timestamp) -> bool {
        let is_due = |one: &Open| one.namespace == namespace && one.cluster == cluster && one.due <= now;
        !self.is_complete(namespace) || self.known().open.values().any(is_due)
    }

    /// Whether the watch has listed all operations in this namespace.
    pub(super) fn is_complete(&self, namespace: &str) -> bool {
        let known = self.known();
        known.complete.contains(&None) || known.complete.contains(&Some(namespace.to_owned()))
    }

    /// Handles a watch event. Returns the cluster of an operation that is new, or that was deleted before it finished.
    pub(super) fn note(&self, scope: Option<&str>, event: Event<DynamicObject>) -> Option<ObjectRef<Trigger>> {
        let mut known = self.known();
        let is_watched = |one: &Open| scope.is_none_or(|scope| one.namespace == scope);
        match event {
            // Keep the known state until the relist completes. Otherwise every cluster would be read repeatedly while
            // the API server is overloaded.
            Event::Init => {
                let all = known.open.values_mut().filter(|one| is_watched(one));
                all.for_each(|one| one.is_doubtful = true);
            }
            Event::InitDone => {
                known.open.retain(|_, one| !(one.is_doubtful && is_watched(one)));
                known.complete.insert(scope.map(str::to_owned));
            }
            Event::Delete(object) => {
                let open = known.open.remove(&object.metadata.uid.unwrap_or_default())?;
                return Some(ObjectRef::new(&open.cluster).within(&open.namespace));
            }
            Event::Apply(object) | Event::InitApply(object) => {
                let seen = seen(&object);
                let uid = object.metadata.uid.unwrap_or_default();
                let Some(open) = seen else {
                    known.open.remove(&uid);
                    return None;
                };
                let cluster = ObjectRef::new(&open.cluster).within(&open.namespace);
                return known.open.insert(uid, open).is_none().then_some(cluster);
            }
        }
        None
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }
}

/// `None` for a finished operation without a TTL.
fn seen(object: &DynamicObject) -> Option<Open> {
    let DynamicObject { metadata, data, .. } = object;
    let due = match data["status"]["finishedAt"].as_str() {
        None => Timestamp::UNIX_EPOCH,
        Some(at) => {
            let kept = SignedDuration::from_secs(data["spec"]["ttlSecondsAfterFinished"].as_i64()?);
            at.parse::<Timestamp>().ok()?.saturating_add(kept).ok()?
        }
    };
    let (namespace, cluster) = (metadata.namespace.clone()?, data["spec"]["cluster"].as_str()?.to_owned());
    Some(Open { namespace, cluster, due, is_doubtful: false })
}

/// Watches operations, and triggers a reconcile of the cluster when one is created or deleted. Never returns.
pub(super) async fn watch(
    shared: &Shared,
    client: &Client,
    scope: Option<&str>,
    mut arrivals: Sender<ObjectRef<Trigger>>,
) {
    let note = |event: Event<DynamicObject>| {
        if let Some(cluster) = shared.open_requests.note(scope, event) {
            // Fails if the queue is full or the operator is shutting down.
            let _ = arrivals.try_send(cluster);
        }
    };
    watches::watch::<QuorateOperation>(shared, client, scope, watcher::Config::default(), Read::All, note).await;
}

/// Reports in the status of operations that their cluster does not exist. `missing` yields the namespace and name of
/// such clusters.
pub(super) async fn report_missing_clusters(shared: &Shared, client: &Client, mut missing: Receiver<(String, String)>) {
    while let Some((namespace, cluster)) = missing.next().await {
        if let Err(error) = report_missing_cluster(shared, client, &namespace, &cluster).await {
            tracing::warn!(
                error = plain(&error),
                namespace,
                cluster,
                "cannot report the missing cluster in the status of its QuorateOperations"
            );
        }
    }
}

async fn report_missing_cluster(
    shared: &Shared,
    client: &Client,
    namespace: &str,
    cluster: &str,
) -> Result<(), kube::Error> {
    let resource = ApiResource::erase::<QuorateCluster>(&());
    let clusters: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &resource);
    // If the cluster has been created since, its reconciles handle its operations.
    if clusters.get_opt(cluster).await?.is_some() {
        return Ok(());
    }
    let requests = observe::backups::list::<QuorateOperation>(client, namespace, cluster).await?;
    for request in &requests {
        let is_of_it = request.data["spec"]["cluster"] == cluster && request.metadata.deletion_timestamp.is_none();
        if !is_of_it
            || request.data["status"]["reason"].as_str().is_some_and(|reason| !reason.is_empty())
            || !shared.own_lease.holds()
        {
            continue;
        }
        act::requests::report_no_cluster(client, namespace, request).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::body::Bytes;
    use axum::http::{Method, StatusCode, Uri};
    use axum::response::IntoResponse as _;
    use axum::{Json, Router};
    use serde_json::{Value, json};

    use super::*;
    use crate::controller::leader::OwnLease;
    use crate::kubernetes::platform::Platform;

    fn request(name: &str, spec: Value, status: Value) -> DynamicObject {
        let object = json!({
            "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateOperation", "spec": spec, "status": status,
            "metadata": {"name": name, "namespace": "team", "uid": name},
        });
        serde_json::from_value(object).unwrap()
    }

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

    #[test]
    fn operations_are_read_for_clusters_with_open_ones_and_for_all_until_the_first_list() {
        let requests = OpenRequests::default();
        let is_due = |cluster: &str, seconds| requests.is_due("team", cluster, at(seconds));
        assert!(is_due("idle", 1), "nobody knows yet");
        let finished = json!({"finishedAt": "1970-01-01T00:01:00Z"});
        requests.note(None, Event::Init);
        requests.note(None, Event::InitApply(request("new", json!({"cluster": "main"}), Value::Null)));
        let goes = json!({"cluster": "goes", "ttlSecondsAfterFinished": 60});
        requests.note(None, Event::InitApply(request("old", goes, finished.clone())));
        assert!(is_due("idle", 1), "there may be more");
        requests.note(None, Event::InitDone);
        assert!(is_due("main", 1) && !is_due("idle", 1));
        assert!(!requests.is_due("other", "main", at(1)), "in another namespace");
        assert!(!is_due("goes", 119) && is_due("goes", 120), "it is deleted then");
        requests.note(None, Event::Apply(request("new", json!({"cluster": "main"}), finished)));
        assert!(!is_due("main", 9_999), "it is over and stays");
        let old = request("old", json!({"cluster": "goes"}), Value::Null);
        requests.note(None, Event::Delete(old));
        assert!(!is_due("goes", 9_999));
    }

    #[test]
    fn known_operations_are_kept_until_a_restarted_watch_has_relisted() {
        let requests = OpenRequests::default();
        let open = |name: &str| request(name, json!({"cluster": name}), Value::Null);
        let is_due = |cluster: &str| requests.is_due("team", cluster, at(1));
        requests.note(None, Event::InitDone);
        for name in ["stays", "goes"] {
            requests.note(None, Event::Apply(open(name)));
        }
        requests.note(None, Event::Init);
        assert!(is_due("stays") && is_due("goes") && !is_due("idle"));
        assert_eq!(requests.note(None, Event::InitApply(open("stays"))), None, "it is not new");
        requests.note(None, Event::InitDone);
        assert!(is_due("stays") && !is_due("goes"), "it was deleted meanwhile");
    }

    #[test]
    fn cluster_is_triggered_when_an_operation_is_created_or_deleted_but_not_changed() {
        let requests = OpenRequests::default();
        let reported = |name: &str, status: Value| {
            let request = request(name, json!({"cluster": "main"}), status);
            requests.note(None, Event::Apply(request))
        };
        for name in ["first", "second"] {
            assert_eq!(reported(name, Value::Null), Some(ObjectRef::new("main").within("team")), "{name}");
            assert_eq!(reported(name, json!({"phase": "Running"})), None, "{name} is known");
            assert_eq!(reported(name, json!({"finishedAt": "1970-01-01T00:01:00Z"})), None, "{name} is over");
        }
        let deleted = |status: Value| {
            requests.note(None, Event::Apply(request("fence", json!({"cluster": "main"}), status)));
            requests.note(None, Event::Delete(request("fence", json!({"cluster": "main"}), Value::Null)))
        };
        assert_eq!(deleted(Value::Null), Some(ObjectRef::new("main").within("team")), "its member serves again");
        assert_eq!(deleted(json!({"finishedAt": "1970-01-01T00:01:00Z"})), None, "it was over");
    }

    #[test]
    fn namespaces_are_tracked_independently() {
        let requests = OpenRequests::default();
        for scope in ["team", "other"] {
            requests.note(Some(scope), Event::Init);
        }
        requests.note(Some("team"), Event::InitApply(request("new", json!({"cluster": "main"}), Value::Null)));
        requests.note(Some("team"), Event::InitDone);
        assert!(!requests.is_due("team", "idle", at(1)) && requests.is_due("other", "idle", at(1)));
        requests.note(Some("other"), Event::Init);
        assert!(requests.is_due("team", "main", at(1)), "that of one leaves the others");
    }
    #[tokio::test]
    async fn operation_reports_that_its_cluster_does_not_exist() {
        let written: Arc<Mutex<Vec<(String, Value)>>> = Arc::default();
        let writes = written.clone();
        let respond = move |method: Method, uri: Uri, body: Bytes| async move {
            let reported = json!({"phase": "Waiting", "reason": "Paused", "message": ""});
            let requests = [
                request("new", json!({"cluster": "gone"}), Value::Null),
                request("told", json!({"cluster": "gone"}), reported),
            ];
            if method == Method::PATCH {
                let body: Value = serde_json::from_slice(&body).unwrap();
                writes.lock().unwrap().push((uri.path().to_owned(), body["status"].clone()));
                return Json(json!(requests[0])).into_response();
            }
            if uri.path().ends_with("/quorateoperations") {
                let list = json!({"apiVersion": "v1", "kind": "List", "metadata": {}, "items": requests});
                return Json(list).into_response();
            }
            if uri.path().ends_with("/quorateclusters/main") {
                return Json(json!(request("main", json!({}), Value::Null))).into_response();
            }
            let missing = json!({
                "apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404, "message": "",
            });
            (StatusCode::NOT_FOUND, Json(missing)).into_response()
        };
        let client = Client::new(Router::<()>::new().fallback(respond), "team");
        let (platform, lease) = (Platform::default(), OwnLease::unlimited());
        let shared = Shared::new(client.clone(), platform, Arc::default(), "orders", lease);
        for cluster in ["main", "gone"] {
            report_missing_cluster(&shared, &client, "team", cluster).await.unwrap();
        }
        let written = written.lock().unwrap();
        assert_eq!(written.len(), 1, "{written:?}");
        let (path, status) = &written[0];
        assert!(path.ends_with("/quorateoperations/new/status"), "{path}");
        assert_eq!((&status["phase"], &status["reason"]), (&json!("Waiting"), &json!("NoSuchCluster")));
    }
}
