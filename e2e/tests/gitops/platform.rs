//! Tests the directory `config/samples/platform`: Flux applies it, the cluster's namespace is deleted, and the same commit brings back the
//! cluster, its data and its users.

use std::path::Path;

use quorate_e2e::scenario::Outcome;
use quorate_fixtures::bucket::{ACCESS, Bucket, SECRET};
use quorate_fixtures::load::Load;
use quorate_fixtures::world::World;
use quorate_fixtures::{Error, cert_manager};
use serde_json::json;

use crate::Story;
use crate::flux::SOONER;

/// Flux's installation gives its controller this role. The CRD stands in for that of the Prometheus Operator, which does not run here.
const PREREQUISITES: &str = "
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: cluster-reconciler}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: kustomize-controller, namespace: flux-system}]
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: podmonitors.monitoring.coreos.com}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {kind: PodMonitor, plural: podmonitors}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
";

pub(crate) async fn comes_back(Story { world, repository, .. }: &Story) -> Outcome {
    world.cluster.apply(PREREQUISITES).await?;
    let (_bucket, _cert_manager, endpoint) =
        (Bucket::start(world)?, cert_manager::start(world).await?, Bucket::endpoint());
    let own = [
        ("your-key-id", ACCESS),
        ("your-secret-key", SECRET),
        ("https://s3.example.org", &endpoint),
        ("10Gi", "512Mi"),
        // If Flux applies the sample while the namespace is terminating, it waits this long before it applies it again.
        ("timeout: 5m", "timeout: 30s"),
        ("{kind: GitRepository, name: flux-system}", "{kind: GitRepository, name: quorate, namespace: default}"),
    ];
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("../config/samples/platform");
    let adapted = |path: &Path| {
        Ok::<_, Error>(
            own.iter().chain(&SOONER).fold(std::fs::read_to_string(path)?, |text, (from, to)| text.replace(from, to)),
        )
    };
    let mut revision = String::new();
    for file in std::fs::read_dir(&sample)? {
        let file = file?;
        revision = repository.commit(&format!("platform/{}", file.file_name().display()), &adapted(&file.path())?)?;
    }
    world.cluster.apply(&adapted(&sample.join("flux.yaml"))?).await?;
    let applied = async || {
        Ok(world.object("flux-system", "kustomization/platform")?["status"]["lastAppliedRevision"] == *revision)
    };
    world.await_until("the sample applied", applied).await?;

    let db = world.with_namespace("db").await?;
    assert!(db.is_ready("main", 3).await?, "Flux did not wait for the cluster");
    let load = Load::below("/orders/ledger/", db.service_session("main").await?);
    check_applications(world, "first").await?;
    db.await_until("continuous backup", async || Ok(db.status("main").await?.continuous_backup.is_some())).await?;
    db.await_condition("main", "BackupHealthy", "Verified").await?;
    let (record, before) = (load.stop().await, db.status("main").await?.cluster_id);
    // A namespace's deletion stops the backup pod together with the members, so only shipped writes are safe.
    let stopped = std::time::Instant::now();
    let is_shipped = async || {
        let lag = db.status("main").await?.continuous_backup;
        Ok(stopped.elapsed().as_secs() > 10 && lag.is_some_and(|lag| lag.behind_revisions == Some(0)))
    };
    db.await_until("all writes in the bucket", is_shipped).await?;

    world.cluster.kubectl(["delete", "namespace", "db", "--wait=false"])?;
    let is_back = async || {
        let id = world.object("db", "qc/main")?["status"]["clusterID"].take();
        Ok(id.is_string() && id != json!(before) && db.is_ready("main", 3).await?)
    };
    world.await_until("the restored cluster", is_back).await?;
    record.check_kept(&mut db.session("main", 0).await?).await?;
    check_applications(world, "again").await?;
    assert!(!world.object("db", "podmonitor/main")?.is_null());
    db.await_condition("main", "BackupHealthy", "Verified").await
}

/// Runs each application's pod: it writes its own key, and is denied the other application's.
async fn check_applications(world: &World, round: &str) -> Outcome {
    for (own, other) in [("orders", "billing"), ("billing", "orders")] {
        let spec = world.object(own, "cronjob/heartbeat")?["spec"]["jobTemplate"]["spec"]["template"]["spec"].take();
        let mut prying = spec.clone();
        prying["containers"][0]["args"] = json!(["get", format!("/{other}/heartbeat")]);
        for (name, spec, expected) in
            [(format!("{round}-own"), spec, "OK"), (format!("{round}-other"), prying, "permission denied")]
        {
            let pod =
                json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": own}, "spec": spec});
            world.cluster.apply(&pod.to_string()).await?;
            let has_exited = async || {
                Ok(world.object(own, &format!("pod/{name}"))?["status"]["phase"]
                    .as_str()
                    .is_some_and(|phase| ["Succeeded", "Failed"].contains(&phase)))
            };
            world.await_until(&format!("the exit of {own}/{name}"), has_exited).await?;
            let log = world.cluster.kubectl(["logs", &name, "--namespace", own])?;
            assert!(log.contains(expected), "{own}/{name}: {log}");
        }
    }
    Ok(())
}
