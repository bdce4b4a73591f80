//! A mistake on a real Kubernetes: a namespace's Deployments and ConfigMaps are deleted, and `quoratectl undo` brings them and their pods back
//! after two compactions. It also compares the objects that `quoratectl` decodes with those that the API server serves.

use std::process::{Command, ExitCode};
use std::time::Duration;

use futures::FutureExt;
use quorate_e2e::kubernetes::{Cluster, run, workspace_program};
use quorate_e2e::scenario::{Outcome, Runner};
use quorate_fixtures::{Error, TOOLBOX, cluster, load_toolbox};
use serde_json::Value;
use tokio::time::{Instant, interval};

const WAIT_LIMIT: Duration = Duration::from_secs(300);

#[tokio::main]
async fn main() -> ExitCode {
    let mut runner = Runner::from_arguments();
    let mut slot = None;
    let start = async {
        let builder = cluster("undo").compacting_every(Duration::from_secs(3));
        load_toolbox(slot.insert(builder.start().await?))
    };
    runner.always("kubernetes_starts_on_a_store_that_retains_history", start.boxed()).await;
    if let Some(cluster) = slot {
        runner
            .run("deleted_deployments_and_config_maps_are_undone_after_two_compactions", undo(&cluster).boxed())
            .await;
        runner
            .run("stored_objects_are_decoded_as_the_api_server_serves_them", async { decode(&cluster) }.boxed())
            .await;
        runner.run("the_garbage_collector_keeps_three_levels_of_restored_objects", owners(&cluster).boxed()).await;
        runner.always("kubernetes_stops", async { Ok(cluster.stop().await?) }.boxed()).await;
    }
    runner.finish()
}

/// Runs `quoratectl` with the API server's certificate, and returns its JSON lines.
fn ctl(cluster: &Cluster, arguments: &str) -> Result<Vec<Value>, Error> {
    let mut command = Command::new(workspace_program("quoratectl")?);
    for (flag, file) in [("--cacert", "store-ca.crt"), ("--cert", "store-client.crt"), ("--key", "store-client.key")] {
        command.arg(flag).arg(cluster.layout().pki(file));
    }
    command.args(["--endpoints=https://127.0.0.1:2379", "--command-timeout=30s", "-w=json"]).args(arguments.split(' '));
    let output = cluster.in_lan(|| run(&mut command))?;
    Ok(output.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
}

fn kubectl(cluster: &Cluster, arguments: &str) -> Result<String, Error> {
    Ok(cluster.kubectl(["--namespace=shop"].into_iter().chain(arguments.split(' ')))?)
}

async fn until(what: &str, mut holds: impl FnMut() -> Result<bool, Error>) -> Outcome {
    let (deadline, mut polls) = (Instant::now() + WAIT_LIMIT, interval(Duration::from_millis(500)));
    while !holds()? {
        if polls.tick().await > deadline {
            return Err(format!("timed out: {what}").into());
        }
    }
    Ok(())
}

async fn undo(cluster: &Cluster) -> Outcome {
    cluster.apply("apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}").await?;
    for name in ["cart", "web"] {
        let metadata = format!("metadata: {{name: {name}, namespace: shop, labels: {{team: shop}}}}");
        cluster
            .apply(&format!("apiVersion: v1\nkind: ConfigMap\n{metadata}\ndata: {{GREETING: hello {name}}}"))
            .await?;
        let container = format!(
            "{{name: main, image: '{TOOLBOX}', args: [-c, 'echo $GREETING; exec sleep 1000'], envFrom: [{{configMapRef: {{name: {name}}}}}]}}"
        );
        let template = format!(
            "{{metadata: {{labels: {{app: {name}}}}}, spec: {{terminationGracePeriodSeconds: 0, containers: [{container}]}}}}"
        );
        let spec = format!("spec: {{selector: {{matchLabels: {{app: {name}}}}}, template: {template}}}");
        cluster.apply(&format!("apiVersion: apps/v1\nkind: Deployment\n{metadata}\n{spec}")).await?;
    }
    let greet = || {
        Ok(["cart", "web"].iter().all(|name| {
            kubectl(cluster, &format!("logs deployment/{name}")).is_ok_and(|log| log.contains(&format!("hello {name}")))
        }))
    };
    until("the pods run", greet).await?;
    let identities = || {
        kubectl(cluster, "get deployments,configmaps --selector=team=shop --output=jsonpath={.items[*].metadata.uid}")
    };
    let before = identities()?;

    // A foreground deletion first sets a deletionTimestamp.
    kubectl(cluster, "delete deployments,configmaps --selector=team=shop --cascade=foreground")?;
    until("the pods are gone", || Ok(kubectl(cluster, "get pods,replicasets --output=name")?.trim().is_empty()))
        .await?;
    for _ in 0..2 {
        let status = |name: &str| Ok::<_, Error>(ctl(cluster, "history status")?[0][name].as_i64());
        let revision = status("revision")?;
        until("the API server compacts", || Ok(status("compactRevision")? > revision)).await?;
    }

    for resource in ["configmaps", "deployments"] {
        let changes = ctl(cluster, &format!("log /registry/{resource}/shop/ --prefix --since=1h"))?;
        let deletions: Vec<_> = changes.iter().filter(|change| change["type"] == "delete").collect();
        assert_eq!(deletions.len(), 2, "{changes:?}");
        for deletion in deletions {
            assert_eq!([&deletion["certificate"], &deletion["address"]], ["kube-apiserver", "127.0.0.1"]);
            let plan = ctl(cluster, &format!("undo --revision={} --yes", deletion["revision"]))?;
            assert!(
                plan[0]["note"].as_str().is_some_and(|note| note.contains("without a deletionTimestamp")),
                "{plan:?}"
            );
        }
    }
    until("the pods return", greet).await?;
    assert_eq!(identities()?, before);
    Ok(())
}

/// Each round deletes five custom resources, each of which owns a Deployment with a Secret and a ReplicaSet.
async fn owners(cluster: &Cluster) -> Outcome {
    const ROUNDS: usize = 20;
    let names = "names: {kind: App, plural: apps}, scope: Namespaced";
    let versions = "versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]";
    let crd = "apiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\nmetadata: {name: apps.example.com}";
    cluster.apply(&format!("{crd}\nspec: {{group: example.com, {names}, {versions}}}")).await?;
    kubectl(cluster, "wait --for=condition=Established crd/apps.example.com")?;
    kubectl(cluster, "create namespace owned")?;
    let kubectl = |arguments: &str| kubectl(cluster, &format!("{arguments} --namespace=owned"));
    let uids =
        || kubectl("get apps.example.com,deployments,secrets,replicasets --output=jsonpath={.items[*].metadata.uid}");
    for name in ["a", "b", "c", "d", "e"] {
        let metadata = format!("name: {name}, namespace: owned");
        cluster.apply(&format!("apiVersion: example.com/v1\nkind: App\nmetadata: {{{metadata}}}")).await?;
        let uid = kubectl(&format!("get apps.example.com/{name} --output=jsonpath={{.metadata.uid}}"))?;
        let owner = format!("ownerReferences: [{{apiVersion: example.com/v1, kind: App, name: {name}, uid: {uid}}}]");
        let template =
            format!("{{metadata: {{labels: {{app: {name}}}}}, spec: {{containers: [{{name: main, image: none}}]}}}}");
        let spec = format!("spec: {{replicas: 0, selector: {{matchLabels: {{app: {name}}}}}, template: {template}}}");
        cluster
            .apply(&format!("apiVersion: apps/v1\nkind: Deployment\nmetadata: {{{metadata}, {owner}}}\n{spec}"))
            .await?;
        let uid = kubectl(&format!("get deployment/{name} --output=jsonpath={{.metadata.uid}}"))?;
        let owner = format!("ownerReferences: [{{apiVersion: apps/v1, kind: Deployment, name: {name}, uid: {uid}}}]");
        cluster.apply(&format!("apiVersion: v1\nkind: Secret\nmetadata: {{{metadata}, {owner}}}")).await?;
    }
    until("the ReplicaSets exist", || Ok(uids()?.split_whitespace().count() == 20)).await?;
    // The Deployment controller may be faster with a ReplicaSet, which then has another UID.
    let owners = || Ok::<_, Error>(uids()?.split_whitespace().take(15).collect::<String>());
    let before = owners()?;
    let status = |name: &str| Ok::<_, Error>(ctl(cluster, "history status")?[0][name].as_i64().unwrap_or(0));
    for round in 0..ROUNDS {
        let revision = status("revision")?;
        kubectl("delete apps.example.com --all")?;
        until("the dependents are collected", || Ok(uids()?.trim().is_empty())).await?;
        ctl(cluster, &format!("undo /registry/ --prefix --kubernetes-namespace=owned --to={revision} --yes"))?;
        // That gives the garbage collector several more seconds.
        let restored = status("revision")?;
        until("the API server compacts", || Ok(status("compactRevision")? > restored)).await?;
        assert_eq!((owners()?, uids()?.split_whitespace().count()), (before.clone(), 20), "round {round}");
    }
    Ok(())
}

/// Drops the fields that only one of the two forms has: those that are null, and those that the API server adds when it serves an object.
fn normalize(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, field| !field.is_null() && name != "resourceVersion");
            fields.values_mut().for_each(normalize);
        }
        Value::Array(items) => items.iter_mut().for_each(normalize),
        _ => {}
    }
}

fn decode(cluster: &Cluster) -> Outcome {
    let objects = [
        ("deployments/shop/web", "deployment/web"),
        ("configmaps/shop/web", "configmap/web"),
        ("namespaces/shop", "namespace/shop"),
        ("clusterroles/system:node", "clusterrole/system:node"),
        ("flowschemas/probes", "flowschema/probes"),
        ("services/specs/default/kubernetes", "service/kubernetes --namespace=default"),
    ];
    kubectl(cluster, "rollout status deployment/web")?;
    for (key, name) in objects {
        let diff = ctl(cluster, &format!("diff /registry/{key} --from=1"))?;
        let lines =
            diff[0]["patch"].as_array().ok_or("there is no patch")?.iter().filter_map(|line| line["text"].as_str());
        let mut decoded: Value = serde_yaml::from_str(&lines.collect::<Vec<_>>().join("\n"))?;
        let mut served: Value =
            serde_json::from_str(&kubectl(cluster, &format!("get {name} --output=json --show-managed-fields"))?)?;
        [&mut decoded, &mut served].into_iter().for_each(normalize);
        assert_eq!(decoded, served, "{key}");
    }
    Ok(())
}
