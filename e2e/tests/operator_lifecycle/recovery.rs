//! Tests that a cluster continues with one member after the volumes of a majority were lost permanently, or after all
//! were restored from copies.

use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeClaim};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt};
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::world::World;
use quorate_operator::crd::operation::OperationPhase;
use serde_json::{Value, json};

use crate::requests;

const KEYS: usize = 100;

/// While a majority serves, a request to abandon it is rejected. Later the survivor has every write that it
/// acknowledged, and two new members receive them from it.
pub async fn lost_majority(world: &World) -> Outcome {
    world.create("vital", 3, json!({})).await?;
    world.await_ready("vital", 3).await?;
    let mut session = world.session("vital", 0).await?;
    for number in 0..KEYS {
        session.put(&format!("vital/{number}"), "1").await?;
    }
    let (cluster_id, ids) = (world.status("vital").await?.cluster_id, world.member_ids("vital").await?);
    let lost = |ordinal: usize| json!({"member": format!("vital-{ordinal}"), "memberID": ids[ordinal]});
    let task: Value = json!({"cluster": "vital", "recoverQuorum": {"lost": [lost(1), lost(2)]}});
    let refused = requests::ended(world, "too-early", task.clone()).await?;
    assert_eq!((refused.phase, refused.reason.as_str()), (OperationPhase::Failed, "QuorumHeld"));

    // The operator would replace the first before the second is lost.
    world.without_operator(lose_two(world)).await?;
    world.await_condition("vital", "Stalled", "DisksLost").await?;
    let said = world.condition("vital", "Stalled").await?.map(|condition| condition.message).unwrap_or_default();
    println!("       {said}");
    requests::done(world, "recover", task).await?;
    world.await_ready("vital", 3).await?;
    assert_ne!(world.status("vital").await?.cluster_id, cluster_id, "the lost members would be let in again");
    check_keys(world).await
}

async fn lose_two(world: &World) -> Outcome {
    let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(world.client.clone());
    for ordinal in [1, 2] {
        let (claim, pod) = (format!("data-vital-{ordinal}"), format!("vital-{ordinal}"));
        let uid = claims.get(&claim).await?.uid();
        claims.delete(&claim, &DeleteParams::default()).await?;
        world.pods().delete(&pod, &DeleteParams::default()).await?;
        world
            .await_until("a lost volume", async || Ok(claims.get_opt(&claim).await?.is_none_or(|one| one.uid() != uid)))
            .await?;
    }
    Ok(())
}

async fn check_keys(world: &World) -> Outcome {
    for ordinal in 0..3 {
        let kept = world.session("vital", ordinal).await?.keys_below("vital/").await?;
        assert_eq!(kept.len(), KEYS, "member {ordinal}");
    }
    Ok(())
}

/// The volumes of the same cluster reappear under new PVCs, as a tool restores them, and without the record. A new
/// object adopts them.
pub async fn restored_copies(world: &World) -> Outcome {
    let cluster_id = world.status("vital").await?.cluster_id.ok_or("no cluster id")?;
    world.delete("vital").await?;
    for ordinal in 0..3 {
        restore(world, &format!("data-vital-{ordinal}")).await?;
    }
    let maps: Api<ConfigMap> = Api::default_namespaced(world.client.clone());
    maps.delete("vital-latch", &DeleteParams::default()).await?;
    world.create("vital", 3, json!({})).await?;
    world.await_condition("vital", "Stalled", "DisksOfAnotherCluster").await?;
    world.patch("vital", json!({"metadata": {"annotations": {"quorate.io/adopt": cluster_id}}})).await?;
    world.await_ready("vital", 3).await?;
    assert_ne!(world.status("vital").await?.cluster_id, Some(cluster_id), "members of the original would be let in");
    check_keys(world).await?;
    world.patch("vital", json!({"spec": {"storage": {"retention": {"whenDeleted": "Delete"}}}})).await?;
    world.delete("vital").await?;
    world.await_no_trace("vital").await
}

/// Binds the volume of a PVC to a new PVC of the same name, with the metadata that the operator had written on the old
/// one.
async fn restore(world: &World, name: &str) -> Outcome {
    let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(world.client.clone());
    let volumes: Api<PersistentVolume> = Api::all(world.client.clone());
    let old = claims.get(name).await?;
    let spec = old.spec.clone().ok_or("a claim has a spec")?;
    let volume = spec.volume_name.clone().ok_or("the claim is bound")?;
    let change = async |spec: Value| {
        let patch = Patch::Merge(json!({"spec": spec}));
        volumes.patch(&volume, &PatchParams::default(), &patch).await
    };
    change(json!({"persistentVolumeReclaimPolicy": "Retain"})).await?;
    claims.delete(name, &DeleteParams::default()).await?;
    world.await_until("the old claim gone", async || Ok(claims.get_opt(name).await?.is_none())).await?;
    change(json!({"claimRef": null})).await?;
    let mut annotations = old.annotations().clone();
    annotations.retain(|key, _| key.starts_with("quorate.io/"));
    let metadata = json!({"name": name, "labels": old.labels(), "annotations": annotations});
    let new = json!({"metadata": metadata, "spec": spec});
    claims.create(&PostParams::default(), &serde_json::from_value(new)?).await?;
    Ok(())
}
