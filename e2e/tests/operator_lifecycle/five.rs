//! Tests a cluster of five members. It is bootstrapped on a single node, restarts on its volumes although its
//! scheduling rules forbid sharing that node, moves to other nodes, and serves while two members are down.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use kube::Api;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use nix::sys::signal::Signal;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::world::World;
use serde_json::{Value, json};

/// Founds the cluster while two of three nodes accept no pods, so all volumes are on one node.
pub async fn on_one_node(world: &World) -> Outcome {
    let cordoned = world.node_names().await?.split_off(1);
    cordon(world, &cordoned, true).await?;
    let bootstrapped = async {
        let storage = json!({"retention": {"whenDeleted": "Delete"}});
        let pods = json!({"topologySpreadConstraints": [strict()]});
        world.create("five", 5, json!({"spec": {"pods": pods, "storage": storage}})).await?;
        world.await_ready("five", 5).await
    };
    let bootstrapped = bootstrapped.await;
    cordon(world, &cordoned, false).await?;
    bootstrapped?;
    world
        .await_until("a quorum of three with two to spare", async || {
            let quorum = world.status("five").await?.quorum.ok_or("no quorum is shown")?;
            Ok((quorum.needed, quorum.healthy, quorum.margin) == (3, 5, 2))
        })
        .await?;
    world.session("five", 0).await?.put("all", "there").await?;
    world.await_condition("five", "ProtectionReduced", "NodeHoldsQuorum").await?;
    world.pause("five").await?;
    // Each pod must run on the node of its volume, together with the others, and the rule forbids that.
    let (pods, before) = (ListParams::default().labels("quorate.io/cluster=five"), world.pod_uids("five").await?);
    world.pods().delete_collection(&DeleteParams::default(), &pods).await?;
    world
        .await_until("pods that find no node", async || {
            let pods = world.pods().list(&pods).await?;
            let is_rejected = |pod: &&Pod| {
                let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
                conditions.any(|one| one.type_ == "PodScheduled" && one.status == "False")
            };
            Ok(pods.iter().all(|pod| !before.contains(&pod.metadata.uid))
                && pods.iter().filter(is_rejected).count() >= 3)
        })
        .await?;
    world.resume("five").await?;
    // The status is old until the operator has updated it.
    world
        .await_until("five other ready pods", async || {
            let pods = world.ready_pods("five").await?;
            Ok(pods.len() == 5 && pods.iter().all(|pod| !before.contains(&pod.metadata.uid)))
        })
        .await?;
    world.await_ready("five", 5).await?;
    let sets: Api<StatefulSet> = Api::default_namespaced(world.client.clone());
    let template = serde_json::to_value(sets.get("five").await?.spec.map(|spec| spec.template))?;
    assert_eq!(template["spec"]["topologySpreadConstraints"][0], strict(), "the rule holds for new members");
    assert_eq!(world.session("five", 4).await?.get("all").await?.as_deref(), Some("there"));
    moved(world, "five", 5).await
}

/// A rule for pods: the numbers of members on two nodes may differ by at most one. It also counts for members whose volume is bound to a
/// node.
fn strict() -> Value {
    json!({
        "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule",
        "nodeTaintsPolicy": "Honor", "labelSelector": {"matchLabels": {"quorate.io/cluster": "five"}},
    })
}

/// Follows the message of `ProtectionReduced`, which must move a member to a node without one. `name` is a cluster with
/// `members` members.
pub async fn moved(world: &World, name: &str, members: usize) -> Outcome {
    // It names a pod as soon as the operator has seen that all are back.
    let mut named = None;
    world
        .await_until("a message that names a PVC to delete", async || {
            let message = world.condition(name, "ProtectionReduced").await?.map(|one| one.message).unwrap_or_default();
            named =
                (0..members).find(|ordinal| message.contains(&format!("`kubectl delete pvc data-{name}-{ordinal} ")));
            Ok(named.is_some())
        })
        .await?;
    let ordinal = named.ok_or("a pod was named")?;
    let (node, before) = (world.status(name).await?.members[ordinal].node.clone(), world.member_ids(name).await?);
    let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(world.client.clone());
    claims.delete(&format!("data-{name}-{ordinal}"), &DeleteParams::default()).await?;
    world
        .await_until("another member in its place", async || {
            let ids = world.member_ids(name).await?;
            Ok(ids.get(ordinal).is_some_and(|id| id.is_some() && *id != before[ordinal]))
        })
        .await?;
    world.await_ready(name, u32::try_from(members)?).await?;
    assert_ne!(world.status(name).await?.members[ordinal].node, node, "a new member goes where there is none");
    Ok(())
}

pub async fn cordon(world: &World, names: &[String], cordoned: bool) -> Result<(), Error> {
    let nodes: Api<Node> = Api::all(world.client.clone());
    for name in names {
        let patch = Patch::Merge(json!({"spec": {"unschedulable": cordoned}}));
        nodes.patch(name, &PatchParams::default(), &patch).await?;
    }
    Ok(())
}

pub async fn two_of_five(world: &World) -> Outcome {
    let mut session = world.session("five", 0).await?;
    // Two members neither respond nor exit. One of them is the leader.
    world.lead("five", "five-4").await?;
    let hanging = ["five-3", "five-4"];
    let before = [world.restarts(hanging[0]).await?, world.restarts(hanging[1]).await?];
    for pod in hanging {
        world.signal_server(pod, Signal::SIGSTOP)?;
    }
    world.await_until("a put without two of five", async || Ok(session.put("three", "left").await.is_ok())).await?;
    assert_eq!(session.get("three").await?.as_deref(), Some("left"));
    for (pod, before) in hanging.into_iter().zip(before) {
        // The kubelet may have killed it already.
        let _ = world.signal_server(pod, Signal::SIGKILL);
        world.await_until(&format!("a restart of {pod}"), async || Ok(world.restarts(pod).await? > before)).await?;
    }
    // The cluster's status may still be that from before.
    world.await_until("five ready pods", async || Ok(world.ready_pods("five").await?.len() == 5)).await?;
    world.await_ready("five", 5).await?;
    assert_eq!(world.session("five", 4).await?.get("three").await?.as_deref(), Some("left"));
    world.delete("five").await
}
