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
    let rejected = requests::ended(world, "too-early", task.clone()).await?;
    assert_eq!((rejected.phase, rejected.reason.as_str()), (OperationPhase::Failed, "QuorumHeld"));

    // The operator would replace the first before the second is lost.
    world.without_operator(lose_two(world, "vital")).await?;
    world.await_condition("vital", "Stalled", "DisksLost").await?;
    let message = world.condition("vital", "Stalled").await?.map(|condition| condition.message).unwrap_or_default();
    println!("       {message}");
    requests::done(world, "recover", task).await?;
    world.await_ready("vital", 3).await?;
    assert_ne!(world.status("vital").await?.cluster_id, cluster_id, "the lost members would be let in again");
    check_keys(world).await
}

async fn lose_two(world: &World, name: &str) -> Outcome {
    let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(world.client.clone());
    for ordinal in [1, 2] {
        let (claim, pod) = (format!("data-{name}-{ordinal}"), format!("{name}-{ordinal}"));
        let uid = claims.get(&claim).await?.uid();
        claims.delete(&claim, &DeleteParams::default()).await?;
        world.pods().delete(&pod, &DeleteParams::default()).await?;
        world
            .await_until("a lost volume", async || Ok(claims.get_opt(&claim).await?.is_none_or(|one| one.uid() != uid)))
            .await?;
    }
    Ok(())
}

/// Two of three members lose their PVCs, whose volumes are retained. The manual's procedure brings back a majority
/// of the same members. The operator may replace the third, if the quorum returns before its volume does.
pub async fn rebound_volumes(world: &World) -> Outcome {
    world.create("rebound", 3, json!({"spec": {"storage": {"retention": {"whenDeleted": "Delete"}}}})).await?;
    world.await_ready("rebound", 3).await?;
    world.session("rebound", 0).await?.put("kept/key", "1").await?;
    let ids = world.member_ids("rebound").await?;
    let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(world.client.clone());
    let volumes: Api<PersistentVolume> = Api::all(world.client.clone());
    let mut retained = Vec::new();
    for claim in ["data-rebound-1", "data-rebound-2"] {
        retained.push(claims.get(claim).await?.spec.and_then(|spec| spec.volume_name).ok_or("the PVC is not bound")?);
    }
    let patch_all = async |spec: Value| -> Outcome {
        for volume in &retained {
            volumes.patch(volume, &PatchParams::default(), &Patch::Merge(json!({"spec": spec}))).await?;
        }
        Ok(())
    };
    patch_all(json!({"persistentVolumeReclaimPolicy": "Retain"})).await?;
    world.without_operator(lose_two(world, "rebound")).await?;
    world.await_condition("rebound", "Stalled", "DisksLost").await?;
    let both_bound = async || {
        let mut bound = claims.list(&Default::default()).await?.items;
        bound.retain(|claim| {
            claim.name_any().contains("rebound") && claim.status.iter().any(|it| it.capacity.is_some())
        });
        Ok(bound.len() == 3)
    };
    world.await_until("empty volumes", both_bound).await?;
    patch_all(json!({"claimRef": {"uid": null, "resourceVersion": null}})).await?;
    world.without_operator(lose_two(world, "rebound")).await?;
    world.await_ready("rebound", 3).await?;
    let now = world.member_ids("rebound").await?;
    assert!(now.iter().filter(|id| ids.iter().any(|before| before == *id)).count() >= 2, "{ids:?} became {now:?}");
    for ordinal in 0..3 {
        assert_eq!(world.session("rebound", ordinal).await?.keys_below("kept/").await?.len(), 1, "member {ordinal}");
    }
    patch_all(json!({"persistentVolumeReclaimPolicy": "Delete"})).await?;
    world.delete("rebound").await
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
