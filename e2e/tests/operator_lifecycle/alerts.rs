//! Tests the operator's alerts with a real Prometheus that scrapes the installed operator: each fires for its cause and
//! resolves with it. The rules are on a faster clock, as in `tests/alerts/main.rs`.

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::time::Duration;

use futures::FutureExt as _;
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::rbac::v1::ClusterRoleBinding;
use kube::Api;
use kube::api::{DeleteParams, ListParams, ObjectMeta, PostParams};
use nix::sys::signal::Signal;
use quorate_e2e::crash::workspace::Workspace;
use quorate_e2e::kubernetes::Relay;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::load::Load;
use quorate_fixtures::prometheus::{Prometheus, files};
use quorate_fixtures::world::World;
use quorate_operator::crd::backup::BackupPhase;
use serde_json::json;

use crate::backups::{self, Bucket};

/// Where the operator serves its metrics.
const METRICS: u16 = 8080;
const PROMETHEUS: u16 = 9090;
/// The binding that gives the operator its permissions.
const RIGHTS: &str = "quorate-operator";
const CHANGE_EVERY: Duration = Duration::from_millis(200);
/// Prometheus keeps the series of these clusters, and those without a cluster. A scenario that failed may have left
/// others, whose alerts would not resolve.
const KEPT: &str = "metric_relabel_configs: [{source_labels: [name], regex: 'main|taken|', action: keep}]";

pub async fn of_the_operator(world: &World) -> Outcome {
    let workspace = Workspace::create()?;
    // Only the leading operator reports cluster metrics. Its watches end after five minutes, and without its
    // permissions (`failing`) it could not restart them, so a freshly started operator is used.
    world.run_operators(0).await?;
    world.run_operators(1).await?;
    let operator = Relay::start(world.cluster.dialer(), metrics_address(world).await?, 0).await?;
    let port = operator.local().port();
    let settings = format!(
        "rule_files: [alerts.yaml]\nscrape_configs:\n- job_name: quorate-operator\n  honor_labels: true\n  {KEPT}\n  \
         static_configs: [{{targets: [{}]}}]\n",
        operator.local()
    );
    let address = format!("{}:{PROMETHEUS}", workspace.host());
    let prometheus = Prometheus::start(workspace.path(), &address, &settings, &files::hurried_alerts()).await;

    stalled(world, &prometheus).await?;
    failing(world, &prometheus).await?;
    unprotected(world, &prometheus).await?;
    without_quorum(world, &prometheus).await?;
    not_backed_up(world, &prometheus).await?;

    let away = ["QuorateOperatorAway"];
    drop(operator);
    world.without_operator(prometheus.begin(&away).map(Ok)).await?;
    let _back = Relay::start(world.cluster.dialer(), metrics_address(world).await?, port).await?;
    prometheus.end(&away).await;
    Ok(())
}

/// The address of the operator's metrics, as soon as its pod has one.
async fn metrics_address(world: &World) -> Result<SocketAddr, Error> {
    let pods: Api<Pod> = Api::namespaced(world.client.clone(), "quorate-system");
    let mut address = None;
    world
        .await_until("an operator with an address", async || {
            let pods = pods.list(&ListParams::default()).await?;
            let pod = pods.iter().find(|pod| pod.metadata.deletion_timestamp.is_none());
            address = pod.and_then(|pod| pod.status.as_ref()?.pod_ip.clone());
            Ok(address.is_some())
        })
        .await?;
    Ok(SocketAddr::new(address.ok_or("the operator has no address")?.parse()?, METRICS))
}

/// An unrelated Service has the name that a cluster needs.
async fn stalled(world: &World, prometheus: &Prometheus) -> Outcome {
    let services: Api<Service> = Api::default_namespaced(world.client.clone());
    let spec = json!({"selector": {"app": "taken"}, "ports": [{"port": 80}]});
    let foreign = json!({"metadata": {"name": "taken"}, "spec": spec});
    services.create(&PostParams::default(), &serde_json::from_value(foreign)?).await?;
    world.create("taken", 1, json!({"spec": {"storage": {"retention": {"whenDeleted": "Delete"}}}})).await?;
    let stalled = ["QuorateOperatorStalled"];
    prometheus.begin(&stalled).await;
    services.delete("taken", &DeleteParams::default()).await?;
    prometheus.end(&stalled).await;
    world.delete("taken").await
}

/// The operator's permissions are revoked while it tries to reconcile changes of a cluster.
async fn failing(world: &World, prometheus: &Prometheus) -> Outcome {
    let failing = ["QuorateOperatorFailing"];
    let bindings: Api<ClusterRoleBinding> = Api::all(world.client.clone());
    let taken = bindings.get(RIGHTS).await?;
    bindings.delete(RIGHTS, &DeleteParams::default()).await?;
    let begins = async {
        tokio::select! {
            () = prometheus.begin(&failing) => Ok(()),
            rejected = change(world) => rejected,
        }
    };
    let begun = AssertUnwindSafe(begins).catch_unwind().await;
    // This is also done after a failure, because the next scenarios need the operator.
    let metadata = ObjectMeta { name: taken.metadata.name.clone(), ..ObjectMeta::default() };
    bindings.create(&PostParams::default(), &ClusterRoleBinding { metadata, ..taken }).await?;
    match begun {
        Ok(begun) => begun?,
        Err(panic) => resume_unwind(panic),
    }
    prometheus.end(&failing).await;
    Ok(())
}

/// Changes a cluster repeatedly. Returns if a change is rejected.
async fn change(world: &World) -> Outcome {
    loop {
        world.hurry("main").await?;
        tokio::time::sleep(CHANGE_EVERY).await;
    }
}

/// One of three members hangs.
async fn unprotected(world: &World, prometheus: &Prometheus) -> Outcome {
    let reduced = ["QuorateProtectionReduced"];
    world.signal_server("main-2", Signal::SIGSTOP)?;
    prometheus.begin(&reduced).await;
    // The kubelet may have restarted it already.
    let _ = world.signal_server("main-2", Signal::SIGCONT);
    prometheus.end(&reduced).await;
    world.await_ready("main", 3).await
}

/// Two of three members hang. They are not scraped, as if their pods ran on no node, so only the operator can report
/// it.
async fn without_quorum(world: &World, prometheus: &Prometheus) -> Outcome {
    let (insufficient, hanging) = (["etcdInsufficientMembers"], ["main-1", "main-2"]);
    for member in hanging {
        world.signal_server(member, Signal::SIGSTOP)?;
    }
    prometheus.begin(&insufficient).await;
    for member in hanging {
        // The kubelet may have restarted it already.
        let _ = world.signal_server(member, Signal::SIGCONT);
    }
    prometheus.end(&insufficient).await;
    world.await_ready("main", 3).await
}

/// The bucket denies a cluster access, and later it hangs while the cluster is written to.
async fn not_backed_up(world: &World, prometheus: &Prometheus) -> Outcome {
    let bucket = Bucket::start(world)?;
    let shop = backups::create(world, 1, "a wrong secret", json!({})).await?;
    let unhealthy = ["QuorateBackupUnhealthy"];
    prometheus.begin(&unhealthy).await;
    backups::set_secret(&shop, backups::SECRET).await?;
    backups::ask(&shop, "good").await?;
    backups::await_phase(&shop, "good", BackupPhase::Complete).await?;
    prometheus.end(&unhealthy).await;

    let behind = ["QuorateContinuousBackupBehind"];
    let load = Load::below("late/", shop.session(backups::NAME, 0).await?);
    shop.await_until("changes in the bucket", async || Ok(load.successes() > 0 && backups::is_shipped(&shop).await?))
        .await?;
    bucket.signal(Signal::SIGSTOP)?;
    prometheus.begin(&behind).await;
    bucket.signal(Signal::SIGCONT)?;
    prometheus.end(&behind).await;
    drop(load.stop().await);
    backups::lose_everything(world).await
}
