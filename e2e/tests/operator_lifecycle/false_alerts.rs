//! Tests that no alert fires for planned work or for an idle cluster. A real Prometheus scrapes the members and the operators, and evaluates
//! the shipped rules every 15 s. `QUORATE_IDLE_SECONDS` sets the idle time.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use quorate_e2e::crash::workspace::Workspace;
use quorate_e2e::kubernetes::Relay;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::prometheus::{Prometheus, files};
use quorate_fixtures::world::World;
use serde_json::{Value, json};
use tokio::time::{Instant, interval, sleep_until};

use crate::chaos::setting;
use crate::team;

const NAME: &str = "steady";
/// Longer than the alerts on leader changes, members and protection take to fire.
const IDLE_SECONDS: u64 = 20 * 60;
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(5);
const IS_SCRAPED: &str = "count(etcd_server_has_leader == 1) == 3 and count(quorate_operator_voters) > 0";
const SETTINGS: &str = "rule_files: [alerts.yaml]
scrape_configs:
- {job_name: pods, honor_labels: true, scrape_interval: 15s, scrape_timeout: 10s, file_sd_configs: [{files: [targets.json]}]}
";

pub async fn none(world: &World) -> Outcome {
    let (workspace, idle) = (Workspace::create()?, setting("QUORATE_IDLE_SECONDS", IDLE_SECONDS)?);
    team::create(world, NAME, 3, json!({"auth": {}})).await?;
    let rules = fs::read_to_string(files::ALERTS.path())?.replace("\n  rules:", "\n  interval: 15s\n  rules:");
    let address = format!("{}:9090", workspace.host());
    let prometheus = Prometheus::start(workspace.path(), &address, SETTINGS, &rules).await;
    let planned = async {
        for update in ["first", "second"] {
            world.await_until("scraped pods", async || Ok(prometheus.has_values(IS_SCRAPED))).await?;
            world.patch(NAME, json!({"spec": {"pods": {"env": [{"name": "UPDATE", "value": update}]}}})).await?;
            world.await_ready(NAME, 3).await?;
        }
        world.cluster.kubectl(["rollout", "restart", "--namespace=quorate-system", "deployment/quorate-operator"])?;
        // The passing of time is what this tests.
        sleep_until(Instant::now() + Duration::from_secs(idle)).await;
        assert!(prometheus.has_values(IS_SCRAPED));
        Ok(())
    };
    let outcome = tokio::select! {
        outcome = planned => outcome,
        failure = watch(world, &prometheus, workspace.path()) => failure,
    };
    outcome.and(world.delete(NAME).await)
}

/// Keeps the targets current, with the labels of `config/monitoring/podmonitors.yaml`. Returns when an alert fires.
async fn watch(world: &World, prometheus: &Prometheus, dir: &Path) -> Outcome {
    let (mut relays, mut ticks) = (BTreeMap::<SocketAddr, Relay>::new(), interval(DISCOVERY_INTERVAL));
    let operators: Api<Pod> = Api::namespaced(world.client.clone(), "quorate-system");
    loop {
        ticks.tick().await;
        let member = json!({"job": "quorate", "namespace": "default", "cluster": NAME});
        let jobs = [
            (world.pods_of(NAME).await?, 2381, member),
            (operators.list(&ListParams::default()).await?.items, 8080, json!({"job": "quorate-operator"})),
        ];
        let mut targets: Vec<Value> = Vec::new();
        for (pods, port, mut labels) in jobs {
            for pod in pods {
                labels["instance"] = json!(pod.name_any());
                let Some(ip) = pod.status.and_then(|status| status.pod_ip) else { continue };
                let address = SocketAddr::new(ip.parse()?, port);
                let relay = match relays.remove(&address) {
                    Some(relay) => relay,
                    None => world.cluster.forward(address, 0).await?,
                };
                targets.push(json!({"targets": [relay.local()], "labels": labels}));
                relays.insert(address, relay);
            }
        }
        fs::write(dir.join("targets.new"), json!(targets).to_string())?;
        fs::rename(dir.join("targets.new"), dir.join("targets.json"))?;
        let firing = prometheus.alerts();
        if !firing.is_empty() {
            return Err(format!("false alerts: {firing:?}").into());
        }
    }
}
