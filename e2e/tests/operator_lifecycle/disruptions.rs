//! Tests deleted PVCs, evictions that race with the operator, lost nodes, and the placement after a scale-in. Each scenario has a dedicated cluster.

use futures::FutureExt;
use k8s_openapi::api::core::v1::Node;
use kube::api::DeleteParams;
use kube::{Api, ResourceExt};
use quorate_e2e::kubernetes::node_name;
use quorate_e2e::scenario::{Lane, Outcome};
use quorate_fixtures::Error;
use quorate_fixtures::world::World;
use quorate_operator::observe::is_serving;
use serde_json::json;

use crate::five::cordon;
use crate::trial::Trial;

/// They kill and cordon nodes, so nothing else may run concurrently.
pub fn scenarios(world: &World) -> Lane<'_> {
    vec![
        ("a_deleted_pvc_of_the_only_member_loses_no_data", deleted_claims(world, "pvc-one", 1).boxed_local()),
        ("deleted_pvcs_of_all_members_lose_no_data", deleted_claims(world, "pvc-all", 3).boxed_local()),
        ("evictions_during_an_update_and_a_scale_in_keep_the_quorum", racing_evictions(world).boxed_local()),
        ("two_of_five_on_a_dead_node_are_replaced_as_the_status_advises", dead_node(world).boxed_local()),
        ("two_of_five_on_a_deleted_node_are_replaced_automatically", deleted_node(world).boxed_local()),
        ("a_scale_in_finishes_on_a_dead_node", scale_in_on_dead_node(world).boxed_local()),
        ("members_are_moved_apart_after_a_scale_in", rebalanced(world).boxed_local()),
    ]
}

async fn deleted_claims(world: &World, name: &str, replicas: u32) -> Outcome {
    Trial::run(world, name, replicas, async |trial| {
        let before = world.member_ids(name).await?;
        trial.delete_claims(0..replicas).await?;
        trial.update().await?;
        world.await_until("an operation", async || Ok(world.status(name).await?.operation.is_some())).await?;
        // The leader is replaced last.
        assert!(!trial.evict(&world.leader(name).await?).await?, "evictions are blocked");
        assert_eq!(trial.follow_advice(replicas).await?, 0);
        assert!(world.member_ids(name).await?.iter().all(|id| !before.contains(id)), "all members were replaced");
        Ok(())
    })
    .await
}

/// Tries to evict the other members as soon as the operator takes one out of service.
async fn racing_evictions(world: &World) -> Outcome {
    Trial::run(world, "evicted", 3, async |trial| {
        let mut denied = 0;
        trial.update().await?;
        for replicas in [3, 1] {
            world.scale(trial.name, replicas).await?;
            let raced = world.await_until("the end of the change", async || {
                let pods = world.pods_of(trial.name).await?;
                if pods.iter().any(|pod| !is_serving(pod)) && pods.iter().filter(|pod| is_serving(pod)).count() > 1 {
                    for pod in pods.iter().filter(|pod| is_serving(pod)) {
                        denied += usize::from(!trial.evict(&pod.name_any()).await?);
                    }
                }
                trial.is_healthy(replicas).await
            });
            raced.await?;
            world.await_until("an open budget", async || trial.evict(&trial.pod(0)).await).await?;
            trial.follow_advice(replicas).await?;
        }
        println!("       {denied} evictions were denied");
        assert!(denied > 0, "no eviction raced with the operator");
        Ok(())
    })
    .await
}

/// Scales from three members to five, with both new members on one node.
async fn scale_out_onto(trial: &Trial<'_>, node: u32) -> Outcome {
    trial.restore_nodes().await?;
    cordon_all_but(trial.world, &[node]).await?;
    trial.world.scale(trial.name, 5).await?;
    trial.world.await_ready(trial.name, 5).await?;
    trial.restore_nodes().await
}

async fn cordon_all_but(world: &World, open: &[u32]) -> Outcome {
    let others: Vec<String> = (1..=world.cluster.nodes()).filter(|node| !open.contains(node)).map(node_name).collect();
    cordon(world, &others, true).await
}

/// Kills a node with two members.
async fn kill_two(trial: &Trial<'_>) -> Result<u32, Error> {
    for node in 1..=trial.world.cluster.nodes() {
        if trial.pods_on(node).await?.len() == 2 {
            return trial.kill(node).await.map(|()| node);
        }
    }
    Err("no node runs two members".into())
}

async fn dead_node(world: &World) -> Outcome {
    Trial::run(world, "dead", 5, async |trial| {
        trial.abandon(kill_two(trial).await?).await?;
        world.await_condition(trial.name, "Stalled", "MemberUnavailable").await?;
        assert_eq!(trial.follow_advice(5).await?, 2);
        Ok(())
    })
    .await
}

async fn deleted_node(world: &World) -> Outcome {
    Trial::run(world, "deleted", 5, async |trial| {
        delete_node(trial, kill_two(trial).await?).await?;
        assert_eq!(trial.follow_advice(5).await?, 0);
        Ok(())
    })
    .await
}

/// Deletes the Node object of a dead node, and enables the automatic replacement of its members.
pub async fn delete_node(trial: &Trial<'_>, node: u32) -> Outcome {
    Api::<Node>::all(trial.world.client.clone()).delete(&node_name(node), &DeleteParams::default()).await?;
    trial.world.patch(trial.name, json!({"spec": {"repair": {"lostNodeSeconds": 10}}})).await
}

async fn scale_in_on_dead_node(world: &World) -> Outcome {
    cordon_all_but(world, &[1, 2]).await?;
    Trial::run(world, "shrunk", 3, async |trial| {
        scale_out_onto(trial, 3).await?;
        trial.kill(3).await?;
        world.scale(trial.name, 3).await?;
        assert_eq!(trial.follow_advice(3).await?, 0);
        assert_eq!(trial.pods_on(3).await?, [""; 0]);
        Ok(())
    })
    .await
}

async fn rebalanced(world: &World) -> Outcome {
    cordon_all_but(world, &[1]).await?;
    Trial::run(world, "crowded", 3, async |trial| {
        scale_out_onto(trial, 2).await?;
        world.scale(trial.name, 3).await?;
        assert_eq!(trial.follow_advice(3).await?, 0);
        for node in 1..=3 {
            assert_eq!(trial.pods_on(node).await?.len(), 1, "members on node {node}");
        }
        Ok(())
    })
    .await
}
