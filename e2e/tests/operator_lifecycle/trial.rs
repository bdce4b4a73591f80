//! A dedicated cluster under a ledger of writes and a quorum monitor, with the disruptions that scenarios apply to it.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, EvictParams, PostParams};
use kube::{Api, ResourceExt};
use quorate_e2e::kubernetes::{NodeState, node_name};
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::world::World;
use quorate_operator::crd::operation::QuorateOperation;
use quorate_operator::observe::RECORD_KEY;
use quorate_operator::record::Record;
use serde_json::json;
use tokio::time::{Interval, MissedTickBehavior, interval, timeout};

use crate::five::cordon;

/// Time between two writes, and between two checks of the quorum. Replacing a pod takes several times as long.
const TICK: Duration = Duration::from_millis(200);
/// After this time a write is abandoned with its connection, which may lead to a dead node.
const WRITE_MAX: Duration = Duration::from_secs(3);

pub struct Trial<'a> {
    pub world: &'a World,
    pub name: &'a str,
    /// Its client does not retry denied evictions.
    evictions: Api<Pod>,
    /// The acknowledged keys, with the time of each response.
    ledger: RefCell<Vec<(String, Instant)>>,
}

impl<'a> Trial<'a> {
    /// Creates a cluster and runs `work`. Fails if a majority of the voters is ever down, or if an acknowledged write is lost.
    pub async fn run(
        world: &'a World,
        name: &'a str,
        replicas: u32,
        work: impl AsyncFnOnce(&Self) -> Outcome,
    ) -> Outcome {
        let spec = json!({
            "storage": {"retention": {"whenDeleted": "Delete"}}, "raft": {"profile": "LowLatency"},
            "update": {"soakSeconds": 0}, "pods": {"terminationGracePeriodSeconds": 10},
        });
        world.create(name, replicas, json!({"spec": spec})).await?;
        let mut config = world.config().await?;
        config.default_retry = false;
        let trial =
            Self { world, name, evictions: Api::default_namespaced(config.try_into()?), ledger: RefCell::default() };
        let outcome = trial.monitored(replicas, work).await;
        if outcome.is_err() {
            println!("{}", world.describe().await?);
        }
        trial.restore_nodes().await?;
        outcome.and(world.delete(name).await)
    }

    async fn monitored(&self, replicas: u32, work: impl AsyncFnOnce(&Self) -> Outcome) -> Outcome {
        self.world.await_ready(self.name, replicas).await?;
        let work = async {
            self.await_writes(1).await?;
            work(self).await?;
            self.await_writes(1).await
        };
        tokio::select! {
            outcome = work => outcome?,
            failure = self.watch_quorum() => failure?,
            () = self.write() => {}
        }
        self.check_ledger().await?;
        let ledger = self.ledger.borrow();
        let pause = ledger.windows(2).map(|pair| pair[1].1 - pair[0].1).max().unwrap_or_default();
        println!("       {} acknowledged writes, none lost; longest pause {pause:.1?}", ledger.len());
        Ok(())
    }

    /// Writes through the client Service until it is dropped.
    async fn write(&self) {
        let (mut ticks, mut kept) = (ticks(), None);
        for number in 0..u64::MAX {
            ticks.tick().await;
            let key = format!("ledger/{number}");
            let put = async {
                let mut session = match kept.take() {
                    Some(session) => session,
                    None => self.world.service_session(self.name).await?,
                };
                session.put_once(&key, "x").await.map(|_| session)
            };
            if let Ok(Ok(session)) = timeout(WRITE_MAX, put).await {
                kept = Some(session);
                self.ledger.borrow_mut().push((key, Instant::now()));
            }
        }
    }

    pub fn writes(&self) -> usize {
        self.ledger.borrow().len()
    }

    pub async fn await_writes(&self, more: usize) -> Outcome {
        let enough = self.writes() + more;
        self.world.await_until("further writes", async || Ok(self.writes() >= enough)).await
    }

    pub async fn check_ledger(&self) -> Outcome {
        let acknowledged: BTreeSet<String> = self.ledger.borrow().iter().map(|(key, _)| key.clone()).collect();
        let stored = self.world.session(self.name, 0).await?.keys_below("ledger/").await?;
        let lost: Vec<_> = acknowledged.difference(&stored).collect();
        if lost.is_empty() { Ok(()) } else { Err(format!("acknowledged and lost: {lost:?}").into()) }
    }

    /// Returns only with an error. It counts pods, because pauses between writes also depend on the load of the machine.
    async fn watch_quorum(&self) -> Outcome {
        let (mut ticks, mut before) = (ticks(), Vec::new());
        loop {
            ticks.tick().await;
            let (pods, voters) = (self.world.pods_of(self.name).await?, self.voters().await?);
            let up = pods.iter().filter(|pod| self.is_up(pod)).map(ResourceExt::name_any);
            let up: Vec<String> = up.filter(|pod| voters.contains(pod)).collect();
            if voters == before && voters.len() > 1 && up.len() <= voters.len() / 2 {
                return Err(format!("quorum lost: of {voters:?} only {up:?} run").into());
            }
            before = voters;
        }
    }

    fn is_up(&self, pod: &Pod) -> bool {
        let mut nodes = self.world.cluster.node_states().into_iter();
        pod.metadata.deletion_timestamp.is_none()
            && pod.status.as_ref().is_some_and(|status| status.pod_ip.is_some())
            && nodes.any(|(node, state)| state == NodeState::Running && is_on(pod, node))
    }

    async fn voters(&self) -> Result<Vec<String>, Error> {
        let maps: Api<ConfigMap> = Api::default_namespaced(self.world.client.clone());
        let data = maps.get(&format!("{}-latch", self.name)).await?.data.unwrap_or_default();
        let members = Record::parse(data.get(RECORD_KEY).ok_or("the record is empty")?)?.members;
        Ok(members.iter().filter(|member| member.voter).map(|member| self.pod(member.ordinal)).collect())
    }

    pub fn pod(&self, ordinal: u32) -> String {
        format!("{}-{ordinal}", self.name)
    }

    pub async fn pods_on(&self, node: u32) -> Result<Vec<String>, Error> {
        let pods = self.world.pods_of(self.name).await?;
        Ok(pods.iter().filter(|pod| is_on(pod, node)).map(ResourceExt::name_any).collect())
    }

    /// Starts a rolling update.
    pub async fn update(&self) -> Outcome {
        let annotations = json!({"example.org/restarted-at": jiff::Timestamp::now().to_string()});
        self.world.patch(self.name, json!({"spec": {"pods": {"metadata": {"annotations": annotations}}}})).await
    }

    /// Whether the eviction was granted.
    pub async fn evict(&self, pod: &str) -> Result<bool, Error> {
        match self.evictions.evict(pod, &EvictParams::default()).await {
            Ok(_) => Ok(true),
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409 | 429) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn claims(&self) -> Api<PersistentVolumeClaim> {
        Api::default_namespaced(self.world.client.clone())
    }

    /// Deletes the PVCs of these members, and waits until the operator reports that.
    pub async fn delete_claims(&self, ordinals: impl IntoIterator<Item = u32>) -> Outcome {
        for ordinal in ordinals {
            self.claims().delete(&format!("data-{}", self.pod(ordinal)), &DeleteParams::default()).await?;
        }
        self.world.await_said(self.name, "Ready", &["do not delete these pods"]).await
    }

    /// Cuts the power of a node, and waits until Kubernetes has noticed. The Node object remains.
    pub async fn kill(&self, node: u32) -> Outcome {
        self.world.cluster.kill_node(node)?;
        Ok(self.world.cluster.await_node(node, false).await?)
    }

    /// Deletes the pods of a dead node, as Kubernetes does after five minutes.
    pub async fn abandon(&self, node: u32) -> Outcome {
        for pod in self.pods_on(node).await? {
            self.world.pods().delete(&pod, &DeleteParams::default()).await?;
        }
        Ok(())
    }

    /// Boots and uncordons all nodes.
    pub async fn restore_nodes(&self) -> Outcome {
        for node in 1..=self.world.cluster.nodes() {
            self.world.cluster.restart_node(node)?;
            self.world.cluster.await_node(node, true).await?;
        }
        cordon(self.world, &self.world.node_names().await?, false).await
    }

    async fn request(&self, operation: &QuorateOperation) -> Outcome {
        Api::default_namespaced(self.world.client.clone()).create(&PostParams::default(), operation).await?;
        Ok(())
    }

    /// Whether the status, which may be outdated, and the pods both show a healthy cluster of this size.
    pub async fn is_healthy(&self, replicas: u32) -> Result<bool, Error> {
        let pods = self.world.ready_pods(self.name).await?;
        let up = pods.iter().filter(|pod| self.is_up(pod)).count();
        Ok(up == replicas as usize && self.world.is_ready(self.name, replicas).await?)
    }

    /// Waits for a healthy cluster, and creates each `QuorateOperation` that `Stalled` advises. Returns their number.
    pub async fn follow_advice(&self, replicas: u32) -> Result<usize, Error> {
        let mut followed = BTreeSet::new();
        let healthy = self.world.await_until("a healthy cluster", async || {
            let message = self.world.condition(self.name, "Stalled").await?.map(|one| one.message).unwrap_or_default();
            let manifest = message.split_once("`echo '").and_then(|(_, rest)| rest.split_once("' | kubectl create"));
            if let Some((manifest, _)) = manifest.filter(|(manifest, _)| followed.insert((*manifest).to_owned())) {
                self.request(&serde_json::from_str(manifest)?).await?;
            }
            self.is_healthy(replicas).await
        });
        healthy.await.map(|()| followed.len())
    }
}

fn is_on(pod: &Pod, node: u32) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.node_name == Some(node_name(node)))
}

pub fn ticks() -> Interval {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
