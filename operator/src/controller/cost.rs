//! Counts the API requests that idle clusters cause, by running the real reconcile in simulated time against an
//! in-memory API server.

use std::sync::atomic::{AtomicU32, Ordering};

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use serde_json::{Value, json};

use super::*;

const OBJECT: &str = "/apis/quorate.io/v1alpha1/namespaces/team/quorateclusters/main";
const STATUS: &str = "/apis/quorate.io/v1alpha1/namespaces/team/quorateclusters/main/status";
const REQUESTS_A_MINUTE_MAX: u32 = 10;
/// The limit when watches cover everything except the record and the Secrets.
const WATCHED_REQUESTS_A_MINUTE_MAX: u32 = 5;

/// An API server that holds one cluster and no other objects.
struct Memory {
    object: Mutex<Value>,
    requests: AtomicU32,
}

async fn respond(State(memory): State<Arc<Memory>>, method: Method, uri: Uri, body: Bytes) -> Response {
    memory.requests.fetch_add(1, Ordering::Relaxed);
    let (path, mut object) = (uri.path(), memory.object.lock().unwrap());
    let is_list = ["/pods", "/persistentvolumeclaims"].iter().any(|end| path.ends_with(end));
    if path == OBJECT {
        Json(object.clone()).into_response()
    } else if path == STATUS {
        let applied: Value = serde_json::from_slice(&body).unwrap();
        object["status"] = applied["status"].clone();
        let version: u32 = object["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap();
        object["metadata"]["resourceVersion"] = json!((version + 1).to_string());
        Json(object.clone()).into_response()
    } else if is_list {
        Json(json!({"apiVersion": "v1", "kind": "List", "metadata": {}, "items": []})).into_response()
    } else if method == Method::GET {
        let status = json!({
            "apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404,
            "message": "not found",
        });
        (StatusCode::NOT_FOUND, Json(status)).into_response()
    } else {
        // An event.
        (StatusCode::CREATED, body).into_response()
    }
}

fn operator_of(change: impl FnOnce(&mut Value)) -> (Arc<Memory>, Arc<Shared>) {
    let mut object = json!({
        "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateCluster",
        "metadata": {
            "name": "main", "namespace": "team", "uid": "uid-1", "generation": 1, "resourceVersion": "1",
            "finalizers": [crate::crd::FINALIZER],
        },
        "spec": {"version": "0.1.0", "storage": {"size": "1Gi"}},
    });
    change(&mut object);
    let memory = Arc::new(Memory { object: Mutex::new(object), requests: AtomicU32::new(0) });
    let server: Router = Router::new().fallback(respond).with_state(memory.clone());
    let (client, platform) = (Client::new(server, "team"), Platform::default());
    let shared = Shared::new(client, platform, Arc::default(), "counted", OwnLease::unlimited());
    shared.open_requests.note(None, watcher::Event::InitDone);
    (memory, shared)
}

/// Returns the number of requests in the second half of an idle hour, and the reason of the condition `kind`.
async fn of_half_an_hour(change: impl FnOnce(&mut Value), kind: &str) -> (u32, String) {
    let (memory, shared) = operator_of(change);
    let (start, mut passed, mut before) = (Instant::now(), Duration::ZERO, 0);
    while passed < Duration::from_secs(3_600) {
        if passed < Duration::from_secs(1_800) {
            before = memory.requests.load(Ordering::Relaxed);
        }
        let (object, at) = (memory.object.lock().unwrap().clone(), start + passed);
        let next = reconcile_until_idle(&serde_json::from_value(object).unwrap(), &shared, at).await.unwrap();
        for cluster in shared.backups.take(1, at) {
            let pause = backups::look(&shared, &cluster).await;
            shared.backups.end(&cluster, pause, at);
        }
        let pause = [STEADY, idle::READ_EVERY].into_iter().find(|pause| next == Next::requeue(*pause));
        passed += pause.unwrap_or_else(|| panic!("it is not at rest after {passed:?}: {next:?}"));
    }
    let conditions = memory.object.lock().unwrap()["status"]["conditions"].take();
    let reported = conditions.as_array().unwrap().iter().find(|one| one["type"] == kind);
    let reason = reported.map(|one| one["reason"].as_str().unwrap_or_default().to_owned()).unwrap_or_default();
    (memory.requests.load(Ordering::Relaxed) - before, reason)
}

#[tokio::test]
async fn cluster_for_which_nothing_can_be_done_costs_few_requests() {
    let bucket = json!({"s3": {"bucket": "b"}});
    let paused = |object: &mut Value| {
        object["metadata"]["annotations"] = json!({"quorate.io/paused": "true"});
        object["spec"]["backup"] = json!({"destination": bucket});
    };
    // The cluster has never been backed up, so a backup is always due.
    let hibernated = |object: &mut Value| {
        object["spec"]["hibernated"] = json!(true);
        object["spec"]["backup"] = json!({"destination": bucket, "schedule": "* * * * *"});
    };
    let lost = |object: &mut Value| object["status"] = json!({"clusterID": "00000000000000c1"});
    let invalid = |object: &mut Value| object["spec"]["replicas"] = json!(4);
    for ((requests, reason), expected) in [
        (of_half_an_hour(paused, "Paused").await, "Annotation"),
        (of_half_an_hour(hibernated, "Ready").await, "Hibernated"),
        (of_half_an_hour(lost, "Stalled").await, "LatchMissing"),
        (of_half_an_hour(invalid, "Stalled").await, "InvalidSpec"),
    ] {
        println!("{expected}: {requests} requests in half an hour");
        assert_eq!(reason, expected);
        assert!(requests <= 30 * REQUESTS_A_MINUTE_MAX, "{expected}: {requests} requests in half an hour");
    }
}

#[tokio::test]
async fn long_idle_cluster_is_rarely_read_in_full() {
    let paused = |object: &mut Value| object["metadata"]["annotations"] = json!({"quorate.io/paused": "true"});
    let (requests, reason) = of_half_an_hour(paused, "Paused").await;
    assert_eq!(reason, "Annotation");
    assert!(requests <= 30 * WATCHED_REQUESTS_A_MINUTE_MAX, "{requests} requests in half an hour");
}

#[tokio::test]
async fn edit_is_noticed_although_a_status_write_has_returned_its_resource_version() {
    let (memory, shared) = operator_of(|object| object["spec"]["hibernated"] = json!(true));
    let start = Instant::now();
    let requests_at = async |seconds| {
        let object = serde_json::from_value(memory.object.lock().unwrap().clone()).unwrap();
        reconcile_until_idle(&object, &shared, start + Duration::from_secs(seconds)).await.unwrap();
        memory.requests.swap(0, Ordering::Relaxed)
    };
    for (seconds, field, value) in [(600, "generation", json!(2)), (1_200, "annotations", json!({"a": "b"}))] {
        for earlier in [500, 400, 300, 0] {
            requests_at(seconds - earlier).await;
        }
        assert_eq!(requests_at(seconds).await, 0, "the cluster is idle");
        memory.object.lock().unwrap()["metadata"][field] = value;
        assert!(requests_at(seconds).await > 0, "{field}");
    }
}
