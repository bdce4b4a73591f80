//! Tests the chart `quorate-cluster` against the operator's own validation.

use quorate_e2e::kubernetes::run;
use quorate_e2e::scenario::Outcome;
use quorate_operator::crd::user::QuorateUser;
use quorate_operator::desired::Desired;
use serde_json::json;

use crate::helm::{Helm, objects, sources};

const VALUES: &str = "
spec: {networkPolicy: {}, auth: {allowedNamespaces: [{name: shop, permissions: [{key: /flag}]}]}}
backup: {destination: {s3: {bucket: backups}}}
users:
  admin: {root: true}
  checkout: {namespace: shop, permissions: [{prefix: '/shop: {{a}}'}]}
monitoring: {podMonitor: true, namespace: monitoring}
";

pub async fn rendered(helm: &Helm) -> Outcome {
    let (values, chart) = (tempfile::NamedTempFile::new()?, sources().join("charts/quorate-cluster"));
    std::fs::write(&values, VALUES)?;
    let mut command = helm.command(&["template", "main", "--namespace=db"]);
    let mut all = objects(&run(command.arg(&chart).arg("--values").arg(values.path()))?)?;
    let mut cluster = all.remove("QuorateCluster db/main").ok_or("there is no cluster")?;
    let allowed = json!([{"name": "shop", "permissions": [{"key": "/flag"}, {"prefix": "/shop: {{a}}"}]}]);
    assert_eq!(cluster["spec"]["auth"]["allowedNamespaces"], allowed);
    cluster["metadata"]["uid"] = json!("uid");
    let desired = Desired::parse(&serde_json::from_value(cluster)?)?;
    assert_eq!(desired.bootstrap.and_then(|bootstrap| bootstrap.backup?.if_exists), Some(true));
    assert_eq!(
        (desired.template.version.as_str(), desired.network_policy.map(|policy| policy.metrics.len())),
        (env!("CARGO_PKG_VERSION"), Some(1))
    );

    let user: QuorateUser = serde_json::from_value(all["QuorateUser shop/checkout"].clone())?;
    assert_eq!((user.spec.cluster.as_str(), user.spec.cluster_namespace.as_deref()), ("main", Some("db")));
    assert_eq!(all["QuorateUser db/admin"]["spec"]["root"], true);
    let of_operator = helm.template(
        "operator",
        "db",
        &["--set=monitoring.enabled=true", "--api-versions=monitoring.coreos.com/v1/PodMonitor"],
    )?;
    let endpoints = "/spec/podMetricsEndpoints";
    assert_eq!(
        all["PodMonitor db/main"].pointer(endpoints),
        of_operator["PodMonitor db/operator-members"].pointer(endpoints)
    );

    let defaults = objects(&run(helm.command(&["template", "main"]).arg(&chart))?)?;
    assert_eq!(defaults.values().map(|object| &object["kind"]).collect::<Vec<_>>(), ["QuorateCluster"]);
    Ok(())
}
