//! Tests a first volume that cannot be provisioned: another one is requested when the spec changes, and its PVC is
//! deleted with the cluster, although volumes are retained by default.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Api;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::world::World;
use serde_json::json;

pub async fn corrected(world: &World) -> Outcome {
    let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(world.client.clone());
    let is_asked_for = async || Ok(claims.get_opt("data-first-0").await?.is_some());
    // The provisioner of the test rejects this size.
    world.create("first", 1, json!({"spec": {"storage": {"size": "1Mi"}}})).await?;
    world.await_until("a claim that gets no volume", is_asked_for).await?;
    world
        .patch("first", json!({"spec": {"storage": {"size": "512Mi", "retention": {"whenDeleted": "Delete"}}}}))
        .await?;
    world.await_ready("first", 1).await?;
    world.delete("first").await?;
    world.await_no_trace("first").await?;

    // A cluster's storage class is immutable, so a user who mistyped it must recreate the cluster.
    world.create("first", 1, json!({"spec": {"storage": {"storageClassName": "nonexistent"}}})).await?;
    world.await_until("a claim of a class that does not exist", is_asked_for).await?;
    world.delete("first").await?;
    world.await_no_trace("first").await
}
