//! Tests that a reconcile that waits for an unresponsive member blocks no others. The member is a socket that accepts
//! connections and never responds.

use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::*;
use crate::member_client::PORT;

/// A loopback address that no other test uses.
const SILENT: &str = "127.23.82.2";

fn object() -> Value {
    json!({
        "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateCluster",
        "metadata": {"name": "main", "namespace": "team", "uid": "uid-1", "generation": 1, "resourceVersion": "1"},
        "spec": {"version": "0.1.0", "storage": {"size": "1Gi"}, "tls": {"client": {"mode": "Disabled"}}},
    })
}

/// A mock API server with a cluster, its only pod, and its admin token.
async fn respond(uri: Uri) -> Response {
    let (collection, name) = uri.path().rsplit_once('/').unwrap_or_default();
    let owner =
        json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "main", "uid": "set", "controller": true});
    let pod = json!({"metadata": {"name": "main-0", "ownerReferences": [owner]}, "status": {"podIP": SILENT}});
    let list = |items: Value| json!({"apiVersion": "v1", "kind": "List", "metadata": {}, "items": items});
    let found = match name {
        "main" if collection.ends_with("/quorateclusters") => object(),
        "pods" => list(json!([pod])),
        "persistentvolumeclaims" => list(json!([])),
        "main-admin-token" => json!({"metadata": {"name": name}, "data": {"token": "dG9rZW4="}}),
        _ => {
            let status = json!({
                "apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404, "message": "",
            });
            return (StatusCode::NOT_FOUND, Json(status)).into_response();
        }
    };
    Json(found).into_response()
}

#[tokio::test]
async fn reconcile_waiting_for_an_unresponsive_member_releases_its_read_permit() {
    let member = TcpListener::bind((SILENT, PORT)).await.unwrap();
    let client = Client::new(Router::<()>::new().fallback(respond), "team");
    let shared = Shared::new(client, Platform::default(), Arc::default(), "waiting", OwnLease::unlimited());
    let (trigger, others) = (serde_json::from_value::<Trigger>(object()).unwrap(), shared.clone());
    let waiting = tokio::spawn(async move { reconcile_until_idle(&trigger, &others, Instant::now()).await });
    let _connection = member.accept().await.unwrap();
    assert_eq!(shared.read_permits.available_permits(), READS_MAX);
    waiting.abort();
}
