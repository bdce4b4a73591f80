//! Tests that a hibernated cluster has no pods, and afterwards the same members with everything that they acknowledged.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::load::Load;
use quorate_fixtures::world::World;
use serde_json::json;

/// The cluster is hibernated under load. An acknowledged write is one that no member can lose by ending.
pub async fn under_load(world: &World) -> Outcome {
    let before = (world.member_ids("main").await?, volumes(world).await?);
    let load = Load::below("hibernated/", world.service_session("main").await?);
    world.await_until("a load", async || Ok(load.successes() > 100)).await?;
    world.patch("main", json!({"spec": {"hibernated": true}})).await?;
    world.await_until("no pod", async || Ok(world.pod_uids("main").await?.is_empty())).await?;
    let record = load.stop().await;
    world.await_until("it is said", async || is_hibernated(world).await).await?;
    world.patch("main", json!({"spec": {"hibernated": false}})).await?;
    world.await_ready("main", 3).await?;
    assert_eq!((world.member_ids("main").await?, volumes(world).await?), before, "the same members and volumes");
    for ordinal in 0..3 {
        record.check_kept(&mut world.session("main", ordinal).await?).await?;
    }
    Ok(())
}

async fn is_hibernated(world: &World) -> Result<bool, Error> {
    let (ready, lost) = (world.condition("main", "Ready").await?, world.condition("main", "QuorumLost").await?);
    let is_done = ready.is_some_and(|one| one.status == "True" && one.reason == "Hibernated");
    Ok(is_done && lost.is_some_and(|one| one.status == "False"))
}

/// UIDs of the PVCs.
async fn volumes(world: &World) -> Result<Vec<Option<String>>, Error> {
    let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(world.client.clone());
    let claims = claims.list(&ListParams::default().labels("quorate.io/cluster=main")).await?;
    Ok(claims.iter().map(ResourceExt::uid).collect())
}
