//! Releases in a real Kubernetes. The operator that one brings up runs a cluster, which outlives the release and is taken over by the next one.

use std::fs;
use std::process::Command;
use std::time::Duration;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::rbac::v1::ClusterRole;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{DeleteParams, PostParams};
use kube::runtime::conditions::is_deleted;
use kube::runtime::wait::await_condition;
use kube::{Api, Client, ResourceExt};
use quorate_e2e::kubernetes::{Cluster, run};
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::{Error, cluster, images};
use quorate_operator::crd::QuorateCluster;
use serde_json::json;

use crate::helm::{Helm, sources};

/// The operator starts in seconds and bootstraps a member in a few more; concurrent builds slow both down.
const LIMIT: Duration = Duration::from_secs(600);
const DEFINITION: &str = "quorateclusters.quorate.io";
/// Of the release.
const NAME: &str = "quorate-operator";
const NAMESPACE: &str = "quorate-system";

/// A Kubernetes with the images.
async fn start() -> Result<Cluster, Error> {
    let images = images()?;
    let cluster = cluster("chart").start().await?;
    for image in ["quorate", "quorate-operator"] {
        cluster.import_image(&images.join(format!("{image}.tar")))?;
    }
    Ok(cluster)
}

pub async fn from_install_to_uninstall(helm: &Helm) -> Outcome {
    let cluster = start().await?;
    let (client, release) = (cluster.client(), Release { helm, cluster: &cluster });
    let clusters = Api::<QuorateCluster>::default_namespaced(client.clone());

    let notes = release.install(&[])?;
    assert!(notes.contains("kubectl wait qc/main --for=condition=Ready"), "{notes}");
    let main = clusters.create(&PostParams::default(), &sample()?).await?;
    await_ready(&clusters, &main).await?;
    check_rights(&client).await?;

    release.run(&["uninstall", NAME], "uninstalled")?;
    let operators = Api::<Deployment>::namespaced(client.clone(), NAMESPACE);
    assert_eq!(operators.get_opt(NAME).await?, None, "the operator is gone");
    let definitions = Api::<CustomResourceDefinition>::all(client.clone());
    assert!(definitions.get(DEFINITION).await?.metadata.deletion_timestamp.is_none(), "the definition stays");
    let left = clusters.get(&main.name_any()).await?;
    assert_eq!((left.uid(), left.metadata.deletion_timestamp), (main.uid(), None), "the cluster stays");
    let member = Api::<Pod>::default_namespaced(client.clone()).get("main-0").await?;
    assert!(member.metadata.deletion_timestamp.is_none(), "and so do its members");

    // The next release finds the definition and the cluster, and works for it: only an operator lets a cluster go.
    release.install(&[])?;
    await_ready(&clusters, &main).await?;
    end(&client, &clusters, &main).await?;
    release.run(&["uninstall", NAME], "uninstalled")?;
    Ok(cluster.stop().await?)
}

/// The operator may use Secrets only in namespaces with clusters. Users who may view or edit a namespace may do the
/// same with its clusters.
async fn check_rights(client: &Client) -> Outcome {
    for (namespace, expected) in [("", false), ("kube-system", false), ("default", true)] {
        assert_eq!(may_get_secrets(client, namespace).await?, expected, "in {namespace:?}");
    }
    let roles = Api::<ClusterRole>::all(client.clone());
    for (role, expected) in [("view", false), ("edit", true), ("admin", true)] {
        let rules = roles.get(role).await?.rules.unwrap_or_default();
        let holds = |list: &Option<Vec<String>>, one: &str| list.iter().flatten().any(|other| other == one);
        let may = |verb: &str| {
            let mut ours = rules.iter().filter(|rule| holds(&rule.resources, "quorateclusters"));
            ours.any(|rule| holds(&Some(rule.verbs.clone()), verb))
        };
        assert_eq!((may("get"), may("create")), (true, expected), "{role}");
    }
    Ok(())
}

/// Whether the operator may do that in a namespace, or in all of them if it has no name.
async fn may_get_secrets(client: &Client, namespace: &str) -> Result<bool, Error> {
    let attributes = json!({"namespace": namespace, "verb": "get", "resource": "secrets"});
    let user = format!("system:serviceaccount:{NAMESPACE}:{NAME}");
    let review = json!({"spec": {"user": user, "resourceAttributes": attributes}});
    let reviews = Api::<SubjectAccessReview>::all(client.clone());
    let response = reviews.create(&PostParams::default(), &serde_json::from_value(review)?).await?;
    Ok(response.status.is_some_and(|status| status.allowed))
}

/// Gives the operator that kubectl installed the permissions of an earlier version: a single role, with access to
/// Secrets in all namespaces.
fn make_earlier(cluster: &Cluster) -> Outcome {
    let rule = json!({"apiGroups": [""], "resources": ["secrets"], "verbs": ["get", "create", "patch", "delete"]});
    let patch = json!([{"op": "add", "path": "/rules/-", "value": rule}]).to_string();
    cluster.kubectl(["patch", "clusterrole", NAME, "--type=json", "--patch", &patch])?;
    cluster.kubectl(["delete", "clusterrole", "quorate-operator-secrets"])?;
    Ok(())
}

/// Converts a kubectl installation into a release, then upgrades it and rolls it back. The operator's cluster must stay
/// unchanged.
pub async fn from_manifests_to_rollback(helm: &Helm) -> Outcome {
    let cluster = start().await?;
    let (client, release) = (cluster.client(), Release { helm, cluster: &cluster });
    let [definitions, operator] =
        ["crds", "config/operator.yaml"].map(|path| sources().join(path).display().to_string());
    cluster.kubectl(["apply", "-f", &definitions, "-f", &operator])?;
    cluster.kubectl(["wait", "crd", DEFINITION, "--for=condition=Established", "--timeout=600s"])?;
    let clusters = Api::<QuorateCluster>::default_namespaced(client.clone());
    let main = clusters.create(&PostParams::default(), &sample()?).await?;
    await_ready(&clusters, &main).await?;
    let pods = Api::<Pod>::default_namespaced(client.clone());
    let member = pods.get("main-0").await?.uid();

    // As the manual removes the operator: a namespace would take all clusters in it along.
    let others = "--selector=!pod-security.kubernetes.io/enforce";
    let removed = cluster.kubectl(["delete", "-f", &operator, others, "--dry-run=server", "--output=name"])?;
    assert!(removed.contains("deployment.apps/quorate-operator") && !removed.contains("namespace/"), "{removed}");

    make_earlier(&cluster)?;
    let error = release.install(&[]).err().ok_or("it took what it did not make")?.to_string();
    assert!(error.contains("cannot be imported into the current release"), "{error}");
    release.install(&["--take-ownership", "--server-side=false"])?;
    assert_eq!(settings(&client).await?, (Some(2), Some("info".to_owned())));
    assert!(may_get_secrets(&client, "").await?, "the operator that was replaced had to work to its end");
    let changes = ["--set=replicas=1", "--set=logLevel=debug", "--reset-then-reuse-values"];
    release.run(&[&["upgrade", NAME, "CHART"][..], &changes[..]].concat(), "STATUS: deployed")?;
    assert_eq!(settings(&client).await?, (Some(1), Some("debug".to_owned())));
    assert!(!may_get_secrets(&client, "").await?, "its successor has no need of that");
    release.run(&["rollback", NAME, "1"], "success")?;
    assert_eq!(settings(&client).await?, (Some(2), Some("info".to_owned())));

    await_ready(&clusters, &main).await?;
    assert_eq!(pods.get("main-0").await?.uid(), member, "no member was restarted");
    end(&client, &clusters, &main).await?;
    release.run(&["uninstall", NAME], "uninstalled")?;
    Ok(cluster.stop().await?)
}

/// Replicas and log level of the operator.
async fn settings(client: &Client) -> Result<(Option<i32>, Option<String>), Error> {
    let operators = Api::<Deployment>::namespaced(client.clone(), NAMESPACE);
    let spec = operators.get(NAME).await?.spec.ok_or("a Deployment has a spec")?;
    let containers = spec.template.spec.map(|pod| pod.containers).unwrap_or_default();
    let mut variables = containers.into_iter().flat_map(|container| container.env.unwrap_or_default());
    let level = variables.find(|variable| variable.name == "LOG_LEVEL").and_then(|variable| variable.value);
    Ok((spec.replicas, level))
}

/// The only release.
struct Release<'a> {
    helm: &'a Helm,
    cluster: &'a Cluster,
}

impl Release<'_> {
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.helm.command(arguments);
        command.args(["--namespace", NAMESPACE, "--wait", "--timeout", "600s"]);
        command.env("KUBECONFIG", self.cluster.layout().kubeconfig());
        command
    }

    /// Waits for the command to finish, and returns its output, which must contain this text.
    fn run(&self, arguments: &[&str], expected: &str) -> Result<String, Error> {
        let shown = run(&mut self.command(arguments))?;
        if shown.contains(expected) { Ok(shown) } else { Err(format!("{arguments:?}: {shown}").into()) }
    }

    /// Returns once the operator is up.
    fn install(&self, more: &[&str]) -> Result<String, Error> {
        let arguments = ["install", NAME, "CHART", "--create-namespace", "--set=image.tag=dev"];
        self.run(&[&arguments, more].concat(), "STATUS: deployed")
    }
}

/// The sample, with one member for the one node.
fn sample() -> Result<QuorateCluster, Error> {
    let mut sample: QuorateCluster =
        serde_yaml::from_str(&fs::read_to_string(sources().join("config/samples/quoratecluster.yaml"))?)?;
    sample.spec.replicas = 1;
    Ok(sample)
}

async fn await_ready(clusters: &Api<QuorateCluster>, wanted: &QuorateCluster) -> Result<(), Error> {
    let name = wanted.name_any();
    let ready = await_condition(clusters.clone(), &name, |found: Option<&QuorateCluster>| {
        let status = found.and_then(|found| found.status.as_ref());
        status.is_some_and(|status| status.conditions.iter().any(|one| one.type_ == "Ready" && one.status == "True"))
    });
    tokio::time::timeout(LIMIT, ready).await.map_err(|_| "the cluster did not become ready")??;
    Ok(())
}

/// Deletes a cluster and waits until it and its member are gone.
async fn end(client: &Client, clusters: &Api<QuorateCluster>, main: &QuorateCluster) -> Result<(), Error> {
    let pods = Api::<Pod>::default_namespaced(client.clone());
    let member = pods.get("main-0").await?.uid().unwrap_or_default();
    clusters.delete(&main.name_any(), &DeleteParams::default()).await?;
    let uid = main.uid().unwrap_or_default();
    let gone = await_condition(clusters.clone(), "main", is_deleted(&uid));
    tokio::time::timeout(LIMIT, gone).await.map_err(|_| "the cluster was not let go")??;
    tokio::time::timeout(LIMIT, await_condition(pods, "main-0", is_deleted(&member))).await??;
    Ok(())
}
