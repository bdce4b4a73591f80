//! A seeded mix of spec edits, drains, evictions, node losses and deletions under a ledger of writes.
//!
//! Each step combines one edit with one fault and ends with a healthy cluster. Faults that no budget can deny hit only a minority and come before
//! the edit, so every quorum loss is the operator's. `QUORATE_CHAOS_SEED` repeats the steps of a run, and `QUORATE_CHAOS_SECONDS` sets its length.

use std::time::Instant;

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{DeleteParams, ListParams};
use quorate_e2e::kubernetes::node_name;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::world::World;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use crate::disruptions::delete_node;
use crate::five::cordon;
use crate::requests;
use crate::trial::Trial;

/// `make test-long` has two such runs.
pub const SECONDS: u64 = 15 * 60;
/// A drain, or a series of evictions, lasts for this many writes: long enough to overlap with the update of several members.
const EVICTING_WRITES: usize = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Edit {
    Update,
    Scale,
    Restart,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Evictions,
    Drain,
    PodDeleted,
    ClaimsDeleted,
    OperatorDeleted,
    NodeRebooted,
    NodeDead,
    NodeDeleted,
}

const EDITS: [Edit; 3] = [Edit::Update, Edit::Scale, Edit::Restart];
const FAULTS: [Fault; 8] = {
    use Fault::*;
    [Evictions, Drain, PodDeleted, ClaimsDeleted, OperatorDeleted, NodeRebooted, NodeDead, NodeDeleted]
};

#[derive(Debug)]
struct Step {
    edit: Edit,
    fault: Fault,
    /// The size of the cluster afterwards.
    replicas: u32,
    ordinal: u32,
    node: u32,
    /// Writes between the edit and the rest of the fault.
    delay: usize,
}

pub fn setting(name: &str, default: u64) -> Result<u64, Error> {
    std::env::var(name).map_or(Ok(default), |text| text.parse().map_err(|error| format!("{name}: {error}").into()))
}

pub async fn run(world: &World) -> Outcome {
    let (seed, seconds) = (setting("QUORATE_CHAOS_SEED", rand::random())?, setting("QUORATE_CHAOS_SECONDS", SECONDS)?);
    println!("       QUORATE_CHAOS_SEED={seed}");
    let (mut rng, mut replicas) = (ChaCha8Rng::seed_from_u64(seed), 3);
    let mut pairs: Vec<_> = FAULTS.into_iter().flat_map(|fault| EDITS.map(|edit| (edit, fault))).collect();
    pairs.shuffle(&mut rng);
    Trial::run(world, "chaos", replicas, async |trial| {
        let start = Instant::now();
        for (edit, fault) in pairs.into_iter().cycle().take_while(|_| start.elapsed().as_secs() < seconds) {
            let (ordinal, node) = (rng.random_range(0..replicas), rng.random_range(1..=world.cluster.nodes()));
            if edit == Edit::Scale {
                replicas = if replicas == 3 { 5 } else { 3 };
            }
            let step = Step { edit, fault, replicas, ordinal, node, delay: rng.random_range(0..15) };
            println!("       {:4} s: {step:?}", start.elapsed().as_secs());
            step.fault_before_edit(trial).await?;
            tokio::try_join!(step.edit(trial), step.fault_during_edit(trial))?;
            trial.follow_advice(replicas).await?;
            trial.restore_nodes().await?;
            trial.check_ledger().await?;
        }
        Ok(())
    })
    .await
}

impl Step {
    async fn edit(&self, trial: &Trial<'_>) -> Outcome {
        match self.edit {
            Edit::Update => trial.update().await,
            Edit::Scale => trial.world.scale(trial.name, self.replicas).await,
            // The operator may reject it because of the fault.
            Edit::Restart => {
                let task = json!({"cluster": trial.name, "restart": {"member": trial.pod(0)}});
                requests::ended(trial.world, "chaos", task).await.map(drop)
            }
        }
    }

    async fn fault_before_edit(&self, trial: &Trial<'_>) -> Outcome {
        match self.fault {
            Fault::PodDeleted => {
                trial.world.pods().delete(&trial.pod(self.ordinal), &DeleteParams::default()).await?;
                Ok(())
            }
            Fault::ClaimsDeleted => trial.delete_claims(0..=self.ordinal).await,
            Fault::NodeRebooted => self.kill_minority(trial).await.map(drop),
            Fault::NodeDead => trial.abandon(self.kill_minority(trial).await?).await,
            Fault::NodeDeleted => delete_node(trial, self.kill_minority(trial).await?).await,
            Fault::Evictions | Fault::Drain | Fault::OperatorDeleted => Ok(()),
        }
    }

    async fn fault_during_edit(&self, trial: &Trial<'_>) -> Outcome {
        trial.await_writes(self.delay).await?;
        match self.fault {
            Fault::Evictions => evict_from(trial, |attempt| 1 + attempt % trial.world.cluster.nodes()).await?,
            Fault::Drain => {
                cordon(trial.world, &[node_name(self.node)], true).await?;
                evict_from(trial, |_| self.node).await?;
                trial.restore_nodes().await?;
            }
            Fault::OperatorDeleted => {
                let operators: Api<Pod> = Api::namespaced(trial.world.client.clone(), "quorate-system");
                operators.delete_collection(&DeleteParams::default(), &ListParams::default()).await?;
            }
            Fault::NodeRebooted => trial.restore_nodes().await?,
            Fault::PodDeleted | Fault::ClaimsDeleted | Fault::NodeDead | Fault::NodeDeleted => {}
        }
        trial.follow_advice(self.replicas).await.map(drop)
    }

    /// Kills a node that runs a minority of the members; if possible one that runs any, and the one of this step.
    async fn kill_minority(&self, trial: &Trial<'_>) -> Result<u32, Error> {
        let (members, mut nodes) = (trial.world.pods_of(trial.name).await?.len(), Vec::new());
        for node in 1..=trial.world.cluster.nodes() {
            let count = trial.pods_on(node).await?.len();
            nodes.extend((2 * count < members).then_some((count == 0, node != self.node, node)));
        }
        let (.., node) = nodes.into_iter().min().ok_or("every node runs a majority")?;
        trial.kill(node).await.map(|()| node)
    }
}

/// Keeps evicting the members of the node that is chosen for each attempt.
async fn evict_from(trial: &Trial<'_>, node: impl Fn(u32) -> u32) -> Outcome {
    let (enough, mut attempt) = (trial.writes() + EVICTING_WRITES, 0);
    let evicted = trial.world.await_until("writes during evictions", async || {
        attempt += 1;
        let pods = trial.pods_on(node(attempt)).await?;
        // Like `kubectl drain`, it evicts no pod that was just recreated.
        for pod in trial.world.ready_pods(trial.name).await?.into_iter().filter_map(|pod| pod.metadata.name) {
            if pods.contains(&pod) {
                trial.evict(&pod).await?;
            }
        }
        Ok(trial.writes() >= enough)
    });
    evicted.await
}
