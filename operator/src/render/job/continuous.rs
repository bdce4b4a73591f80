//! Renders the continuous backup Deployment. Kubernetes keeps its pod running even while no operator runs.

use serde_json::{Value, json};

use crate::crd::destination::{DestinationSpec, JobPodsSpec};
use crate::crd::pods::{QuantityText, ResourcesSpec};
use crate::desired::{Desired, Template, hash, quantity_bytes};

use super::super::statefulset::ANNOTATION_TEMPLATE;
use super::super::{metadata, owner_reference};
use super::{ARCHIVE_VARIABLE, LABEL_JOB_OF, Run, as_client, colocation_affinity, pod, service_url, url};

/// The port on which the pod reports its lag.
pub const STATUS_PORT: u16 = 2_381;
/// On its pod: the destination that it writes to, which lags behind the spec after a change.
pub(crate) const ANNOTATION_DESTINATION: &str = "quorate.io/destination";
/// The label, and its value, that distinguishes these pods from those of Jobs.
const LABEL: &str = "app.kubernetes.io/component";
const COMPONENT: &str = "continuous-backup";
/// How long changes are batched. A longer interval would mean fewer requests, but the RPO is ten seconds, and this
/// leaves four for writing.
const INTERVAL: &str = "--interval=5s";
/// After this time, a failing request is reported and started over.
const RETRY_TIMEOUT: &str = "--patience=30s";
/// Long enough to wait for a cluster that is resuming or has no quorum.
const COMMAND_TIMEOUT: &str = "--command-timeout=1h";
/// Its typical usage. The limits are those of the Jobs, because it takes a full backup if the members compact changes
/// that it has not read.
const REQUESTS: [(&str, &str); 2] = [("cpu", "10m"), ("memory", "64Mi")];
/// The pod is evicted from an unresponsive node after this time. Two running pods do no harm.
const TOLERATION_SECONDS: i64 = 10;

/// Name of the Deployment.
pub fn name(desired: &Desired) -> String {
    format!("{}-continuous-backup", desired.name)
}

/// The label selector of its pods.
pub fn selector(desired: &Desired) -> String {
    format!("{LABEL_JOB_OF}={},{LABEL}={COMPONENT}", desired.name)
}

/// The archive that was set in a live Deployment.
pub(crate) fn archive(live: &Value) -> Option<&str> {
    let environment = live["spec"]["template"]["spec"]["containers"][0]["env"].as_array()?;
    environment.iter().find(|variable| variable["name"] == ARCHIVE_VARIABLE)?["value"].as_str()
}

/// The Deployment that streams every change to the destination.
pub fn deployment(desired: &Desired, template: &Template, destination: &DestinationSpec) -> Value {
    let endpoint = service_url(desired);
    let mut arguments = vec!["follow".to_owned(), url(destination), format!("--endpoints={endpoint}")];
    arguments.extend([INTERVAL, RETRY_TIMEOUT, COMMAND_TIMEOUT].map(str::to_owned));
    // A restarted container gets the current contents of the Secret.
    arguments.extend(["--supervised".to_owned(), format!("--status-address=0.0.0.0:{STATUS_PORT}")]);
    let (volumes, mounts) = as_client(desired, &mut arguments);
    let resources = resources(destination);
    let mut pod = pod(
        desired,
        &Run {
            name: name(desired),
            owner: owner_reference(desired),
            made_of: None,
            destination,
            template,
            resources: &resources,
            arguments,
            volumes,
            mounts,
            affinity: colocation_affinity(desired, destination),
            kept_seconds: 0,
        },
    );
    pod["metadata"]["labels"][LABEL] = json!(COMPONENT);
    pod["metadata"]["annotations"][ANNOTATION_DESTINATION] = json!(destination.location());
    pod["spec"]["restartPolicy"] = json!("Always");
    let leaves = ["not-ready", "unreachable"].map(|state| {
        let key = format!("node.kubernetes.io/{state}");
        json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": TOLERATION_SECONDS})
    });
    match &mut pod["spec"]["tolerations"] {
        Value::Array(tolerations) => tolerations.extend(leaves),
        none => *none = leaves.into_iter().collect(),
    }
    let container = &mut pod["spec"]["containers"][0];
    container["ports"] = json!([{"name": "status", "containerPort": STATUS_PORT, "protocol": "TCP"}]);
    // During an update, the old pod keeps running until the new one has caught up.
    container["readinessProbe"] = json!({
        "httpGet": {"path": "/readyz", "port": "status", "scheme": "HTTP"},
        "periodSeconds": 5,
        "timeoutSeconds": 2,
        "failureThreshold": 3,
    });
    let mut metadata = metadata(desired, &name(desired));
    metadata["annotations"] = json!({ANNOTATION_TEMPLATE: hash(&pod)});
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": metadata,
        "spec": {
            "replicas": 1,
            "revisionHistoryLimit": 1,
            "selector": {"matchLabels": {LABEL_JOB_OF: desired.name, LABEL: COMPONENT}},
            "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
            "template": pod,
        },
    })
}

fn resources(destination: &DestinationSpec) -> ResourcesSpec {
    // Explicit requests may be what a LimitRange demands.
    let own = &destination.pods.resources;
    if !own.requests.is_empty() && own.requests != JobPodsSpec::default().resources.requests {
        return own.clone();
    }
    let limits = destination.pods.resources.limits.clone();
    // Without a request, Kubernetes defaults it to the limit.
    let fits = |name: &str, text: &str| {
        let bytes = |text: &str| quantity_bytes(text).unwrap_or(0);
        limits.get(name).is_none_or(|limit| bytes(&limit.0) >= bytes(text))
    };
    let requests = REQUESTS.into_iter().filter(|(name, text)| fits(name, text));
    let requests = requests.map(|(name, text)| (name.to_owned(), QuantityText(text.to_owned()))).collect();
    ResourcesSpec { requests, limits }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture;

    fn document(destination: Value) -> Value {
        let desired = fixture::desired(3);
        deployment(&desired, &desired.template, &serde_json::from_value(destination).unwrap())
    }

    #[test]
    fn pod_that_ships_every_change() {
        let destination = json!({"s3": {"bucket": "b", "prefix": "team/main"}, "credentialsSecret": "keys"});
        insta::assert_snapshot!(serde_yaml::to_string(&document(destination)).unwrap());
    }

    #[test]
    fn pods_with_a_pvc_destination_prefer_one_node_and_request_no_more_than_their_limits() {
        let pods = json!({"resources": {"limits": {"memory": "32Mi"}}});
        let document = document(json!({"volumeClaim": {"name": "backups"}, "pods": pods}));
        let spec = &document["spec"]["template"]["spec"];
        let wish = &spec["affinity"]["podAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"][0];
        assert_eq!(wish["podAffinityTerm"]["labelSelector"]["matchLabels"], json!({LABEL_JOB_OF: "main"}));
        let resources = json!({"requests": {"cpu": "10m"}, "limits": {"memory": "32Mi"}});
        assert_eq!(spec["containers"][0]["resources"], resources);
    }

    #[test]
    fn lowered_request_is_applied_although_a_raised_one_is_accepted() {
        let with =
            |cpu: &str| document(json!({"gcs": {"bucket": "b"}, "pods": {"resources": {"requests": {"cpu": cpu}}}}));
        assert!(crate::render::holds(&with("2"), &with("1")).is_err());
        assert!(crate::render::holds(&with("2")["spec"], &with("1")["spec"]).is_ok());
    }
}
