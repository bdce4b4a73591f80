//! Tests with three nodes: the placement of pods, and a node that loses its power or its network.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use kube::api::DeleteParams;
use quorate_api::etcdserverpb::StatusRequest;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_e2e::kubernetes::node_name;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::load::Load;
use quorate_fixtures::world::World;
use quorate_operator::observe::is_serving;
use serde_json::json;

use crate::serving::backends;
use crate::tuning::while_timed;
use crate::{ELECTION, five};

/// The number of puts that must succeed while a node is missing. After this many, the new leader has served for a
/// while.
const PUTS_WITHOUT_THE_NODE: u32 = 200;
/// Longest time that the client Service leads to a member whose node is gone.
const IN_SERVICE_MAX: Duration = Duration::from_secs(2);

/// Each node has one member, and the status shows which.
pub async fn spread(world: &World) -> Outcome {
    let members = world.status("main").await?.members;
    let nodes: BTreeSet<String> = members.iter().filter_map(|member| member.node.clone()).collect();
    assert_eq!(nodes, (1..=3).map(node_name).collect(), "{members:?}");
    // A member that was silent for a moment on a busy machine is no margin until the next look.
    world
        .await_until("a margin in the status", async || {
            let protection = world.condition("main", "ProtectionReduced").await?;
            Ok(protection.is_some_and(|one| one.status == "False" && one.reason == "Margin"))
        })
        .await
}

/// The leader's node loses its power. The other members continue to serve, no member is replaced, and this one returns on its disk.
pub async fn killed_node(world: &World) -> Outcome {
    let away = Away::choose(world).await?;
    let gone = away.be_gone(world, || world.cluster.kill_node(away.node)).await;
    // This is also done after a failure, because the next scenarios need the node.
    world.cluster.restart_node(away.node)?;
    let whole = away.await_whole(world).await;
    gone.and(whole)
}

/// The node of the leader loses its network: the leader still runs, but cannot reach any other member.
pub async fn partitioned_node(world: &World) -> Outcome {
    let away = Away::choose(world).await?;
    let restarts = world.restarts(&away.pod).await?;
    let gone = away.be_gone(world, || world.cluster.partition(away.node)).await;
    world.cluster.heal(away.node)?;
    let whole = away.await_whole(world).await;
    gone.and(whole)?;
    assert_eq!(world.restarts(&away.pod).await?, restarts, "a member that was cut off is not restarted");
    Ok(())
}

/// A node fails and is then deleted from Kubernetes. Its member is not replaced before that, and soon afterwards it is,
/// on another node. When the node is back, an administrator moves a member there.
pub async fn deleted_node(world: &World) -> Outcome {
    let away = Away::choose(world).await?;
    let replaced = away.be_replaced(world).await;
    // This is also done after a failure, because the next scenarios need the node.
    world.cluster.restart_node(away.node)?;
    replaced?;
    world.cluster.await_node(away.node, true).await?;
    world.patch("main", json!({"spec": {"repair": null}})).await?;
    world.await_ready("main", 3).await?;
    // One of the other nodes has two of the three members since then.
    five::moved(world, "main", 3).await?;
    spread(world).await
}

/// The member that fails together with its node, and a connection to one that sees the other members.
struct Away {
    pod: String,
    node: u32,
    observer: u32,
    /// The ids of the members before the fault.
    ids: Vec<Option<String>>,
}

impl Away {
    /// Chooses a leader on a node without the operator.
    async fn choose(world: &World) -> Result<Self, Error> {
        let operator = world.operator_node().await?;
        let members = world.status("main").await?.members;
        let candidate = members.iter().find(|member| member.node.as_ref().is_some_and(|node| *node != operator));
        let member = candidate.ok_or("every member runs beside the operator")?;
        let pod = member.name.clone();
        let node = (1..=3).find(|node| Some(node_name(*node)) == member.node).ok_or("a node of another cluster")?;
        let observer = (0..3).find(|ordinal| format!("main-{ordinal}") != pod).ok_or("there is no other member")?;
        world.lead("main", &pod).await?;
        println!("       {pod} on {} goes away; the operator is on {operator}", node_name(node));
        Ok(Self { pod, node, observer, ids: world.member_ids("main").await? })
    }

    /// The node fails, and the other members continue to serve.
    async fn be_gone(&self, world: &World, go: impl FnOnce() -> quorate_e2e::kubernetes::Result<()>) -> Outcome {
        let load = Load::start(world.session("main", self.observer).await?);
        world.await_until("the first puts", async || Ok(load.successes() > 10)).await?;
        // On a busy machine there may have been an election since, and a member that misses probes is out of service
        // until it responds.
        world.lead("main", &self.pod).await?;
        self.await_in_service(world).await?;
        let observer = world.session("main", self.observer).await?;
        let led = u64::from_str_radix(self.ids[self.ordinal()?].as_ref().ok_or("the leader has no id")?, 16)?;
        let since = Timestamp::now();
        go()?;
        self.await_out_of_service(world, since).await?;
        world
            .await_until("another leader", async || {
                let status = MaintenanceClient::new(observer.channel()).status(StatusRequest {}).await;
                Ok(status.is_ok_and(|status| ![0, led].contains(&status.get_ref().leader)))
            })
            .await?;
        let enough = load.successes() + PUTS_WITHOUT_THE_NODE;
        world.await_until("puts under the new leader", async || Ok(load.successes() >= enough)).await?;
        world.cluster.await_node(self.node, false).await?;
        world.await_condition("main", "Degraded", "VotersUnhealthy").await?;
        self.assert_nobody_replaced(world).await?;
        load.stop().await.check(ELECTION)?;
        Ok(())
    }

    fn ordinal(&self) -> Result<usize, Error> {
        Ok(self.pod.rsplit('-').next().unwrap_or_default().parse()?)
    }

    async fn await_in_service(&self, world: &World) -> Outcome {
        let what = format!("{} in the client Service", self.pod);
        world.await_until(&what, async || Ok(backends(world).await?.contains(&self.pod))).await
    }

    /// Waits until the client Service does not route to the member any more. If that takes too long, the error says
    /// what the operator has logged `since` the node failed, and when it removed the label from the pod. Time during
    /// which the machine is stalled does not count.
    async fn await_out_of_service(&self, world: &World, since: Timestamp) -> Outcome {
        let gone = Instant::now();
        let mut unlabelled = None;
        let leaving = world.await_until("a client Service without the member", async || {
            let is_out = !backends(world).await?.contains(&self.pod);
            // The label goes first, so it is read last.
            if unlabelled.is_none() && !is_serving(&world.pods().get(&self.pod).await?) {
                unlabelled = Some(gone.elapsed());
            }
            Ok(is_out)
        });
        let (left, halts) = while_timed(leaving).await;
        let halted: Duration = halts.iter().map(|halt| halt.before - halt.after).sum();
        let took = gone.elapsed().saturating_sub(halted);
        println!(
            "       the client Service led to {} for {} ms, and the machine stood still for {} ms",
            self.pod,
            took.as_millis(),
            halted.as_millis()
        );
        let late = match left {
            Ok(()) if took < IN_SERVICE_MAX => return Ok(()),
            Ok(()) => format!("the client Service led to {} for {took:?}", self.pod),
            Err(error) => error.to_string(),
        };
        let label = unlabelled
            .map_or_else(|| "it still has its label".to_owned(), |after| format!("its label went after {after:?}"));
        let log = world.operator_log(since).await.unwrap_or_else(|error| error.to_string());
        // This returns an error instead of panicking, because the node must come back for the next scenarios.
        Err(format!("{late}; {label}; the node failed at {since}, and the operator logged:\n{log}").into())
    }

    /// The node fails and is deleted, and its member is replaced.
    async fn be_replaced(&self, world: &World) -> Outcome {
        let ordinal = self.ordinal()?;
        world.patch("main", json!({"spec": {"repair": {"lostNodeSeconds": 10}}})).await?;
        world.cluster.kill_node(self.node)?;
        world.cluster.await_node(self.node, false).await?;
        self.assert_nobody_replaced(world).await?;
        let nodes: Api<Node> = Api::all(world.client.clone());
        nodes.delete(&node_name(self.node), &DeleteParams::default()).await?;
        // Kubernetes deletes the pods of such a node after 40 s.
        world
            .await_until("another pod without a node", async || {
                let pod = world.pods().get_opt(&self.pod).await?;
                Ok(pod.is_some_and(|pod| pod.spec.is_some_and(|spec| spec.node_name.is_none())))
            })
            .await?;
        world
            .await_until("another member in its place", async || {
                let now = world.member_ids("main").await?;
                Ok(now.get(ordinal).is_some_and(|id| id.is_some() && *id != self.ids[ordinal]))
            })
            .await?;
        world.await_ready("main", 3).await
    }

    async fn assert_nobody_replaced(&self, world: &World) -> Outcome {
        let status = world.status("main").await?;
        assert_eq!((status.voters, &status.operation), (3, &None), "silence is no evidence");
        assert_eq!(world.member_ids("main").await?, self.ids);
        let away = status.members.iter().find(|member| member.name == self.pod);
        let message = away.and_then(|member| member.message.clone()).unwrap_or_default();
        assert!(!message.is_empty(), "the status does not say what is wrong with {}", self.pod);
        println!("       {}: {message}", self.pod);
        Ok(())
    }

    /// Waits until the node and the member are back, and checks that the member is the same.
    async fn await_whole(&self, world: &World) -> Outcome {
        world.cluster.await_node(self.node, true).await?;
        world
            .await_until("the member back in status", async || {
                let degraded = world.condition("main", "Degraded").await?;
                Ok(degraded.is_some_and(|one| one.status == "False"))
            })
            .await?;
        world.await_ready("main", 3).await?;
        self.await_in_service(world).await?;
        assert_eq!(world.member_ids("main").await?, self.ids, "the same members on the same disks");
        let ordinal = self.pod.rsplit('-').next().unwrap_or_default().parse()?;
        assert_eq!(world.session("main", ordinal).await?.get("first").await?.as_deref(), Some("1"));
        Ok(())
    }
}
