//! Tests the chart's rendered output, without a cluster.

use std::fs;

use quorate_e2e::kubernetes::run;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_operator::kubernetes::protection::of_definition;
use serde_json::{Value, json};

use crate::helm::{Helm, Objects, objects, sources};

/// A value for everything that `values.yaml` lists, none of them the default.
const VALUES: &str = "
replicas: 3
image:
  repository: registry.example/operator
  tag: v9
  digest: sha256:0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a
  pullPolicy: Always
  pullSecrets: [first, second]
fullnameOverride: mine
commonLabels: {team: data}
crds: {install: false}
monitoring: {enabled: true, labels: {release: stack, team: data}, serviceMonitors: true}
watchNamespaces: [red, blue]
rbac: {aggregate: false}
serviceAccount: {create: false, name: own, annotations: {role: reader}}
clusterDomain: k8s.example.org
logLevel: debug,kube=info
tracing: {address: 'otel.example.org:4317', samplingRatePerMillion: 500}
extraEnv: [{name: POD_USERS, value: fixed}]
extraEnvFrom: [{configMapRef: {name: proxy}}]
resources: {limits: {memory: 1Gi}}
podLabels: {tier: system, team: pods, app.kubernetes.io/name: mine}
podAnnotations: {note: kept}
priorityClassName: system-cluster-critical
nodeSelector: {disk: fast}
tolerations: [{key: dedicated, operator: Exists}]
affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: []}}
topologySpreadConstraints: [{maxSkew: 2, topologyKey: rack, whenUnsatisfiable: DoNotSchedule}]
podSecurityContext: {runAsNonRoot: false, runAsUser: 7, seccompProfile: {type: Unconfined}}
securityContext: {allowPrivilegeEscalation: true, readOnlyRootFilesystem: false, capabilities: {drop: [NET_RAW]}}
";

/// The kinds that the chart defines.
const KINDS: [&str; 5] =
    ["quorateclusters", "quorateoperations", "quoratebackups", "quoratebackupschedules", "quorateusers"];

/// The API versions of a Kubernetes with the Prometheus Operator.
const MONITORED: [&str; 3] = [
    "--api-versions=monitoring.coreos.com/v1/PodMonitor",
    "--api-versions=monitoring.coreos.com/v1/PrometheusRule",
    "--api-versions=monitoring.coreos.com/v1/ServiceMonitor",
];

/// The labels by which users find the objects of a release. The objects from `config/` have at most the last one.
const LABELS: [&str; 5] = [
    "helm.sh/chart",
    "app.kubernetes.io/instance",
    "app.kubernetes.io/managed-by",
    "app.kubernetes.io/version",
    "app.kubernetes.io/name",
];

pub async fn lint(helm: &Helm) -> Outcome {
    run(&mut helm.command(&["lint", "--strict", "CHART"]))?;
    let values = values_file()?;
    let shown = run(&mut helm.command(&["lint", "--strict", "CHART", "--values", &values.path().to_string_lossy()]))?;
    assert!(shown.contains("1 chart(s) linted, 0 chart(s) failed"), "{shown}");
    Ok(())
}

pub async fn beside_config(helm: &Helm) -> Outcome {
    let mut rendered = helm.template("quorate-operator", "quorate-system", &["--set=image.tag=dev"])?;
    let mut config = objects(&fs::read_to_string(sources().join("config/operator.yaml"))?)?;
    for kind in KINDS {
        config.extend(objects(&fs::read_to_string(sources().join(format!("crds/quorate.io_{kind}.yaml")))?)?);
    }
    // The namespace is Helm's to make.
    config.remove("Namespace quorate-system").ok_or("config/operator.yaml makes no namespace")?;

    for kind in KINDS {
        let name = format!("CustomResourceDefinition {kind}.quorate.io");
        let definition = rendered.get_mut(&name).ok_or("no definition")?;
        assert_eq!(take(definition, "/metadata/annotations", "helm.sh/resource-policy"), "keep");
    }
    without_labels(&mut rendered)?;
    for object in config.values_mut() {
        take_labels(object, "/metadata");
    }

    // Only a release has these: its name next to the application's, and settings, here with the binary's own defaults.
    let deployment = rendered.get_mut("Deployment quorate-system/quorate-operator").ok_or("no Deployment")?;
    let own = config.get_mut("Deployment quorate-system/quorate-operator").ok_or("no Deployment")?;
    let spread = "/spec/template/spec/topologySpreadConstraints/0/labelSelector/matchLabels";
    for labels in ["/spec/selector/matchLabels", spread] {
        assert_eq!(take(deployment, labels, "app.kubernetes.io/instance"), "quorate-operator", "{labels}");
    }
    assert_eq!(take_labels(deployment, "/spec/template/metadata"), LABELS.len());
    assert_eq!(take_labels(own, "/spec/template/metadata"), 1);
    let settings = deployment.pointer_mut("/spec/template/spec/containers/0/env").and_then(Value::as_array_mut);
    let settings = settings.ok_or("no environment")?.split_off(2);
    let named = |name: &str, value: &str| json!({"name": name, "value": value});
    let expected = [named("LEASE_NAME", "quorate-operator"), named("WATCH_NAMESPACES", ""), named("LOG_LEVEL", "info")];
    assert_eq!(settings, expected);

    let names = |objects: &Objects| objects.keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(&rendered), names(&config));
    for (name, object) in &config {
        assert_eq!(&rendered[name], object, "{name} of the chart and of config/");
    }
    Ok(())
}

pub async fn monitoring(helm: &Helm) -> Outcome {
    let template = |arguments: &[&str]| {
        let enabled = ["--set=monitoring.enabled=true"];
        helm.template("quorate-operator", "quorate-system", &[&enabled, arguments].concat())
    };
    let mut rendered = template(&MONITORED)?;
    rendered.retain(|name, _| !name.starts_with("CustomResourceDefinition"));
    without_labels(&mut rendered)?;
    // The selector of a release also contains the release's name.
    let operator = rendered.get_mut("PodMonitor quorate-system/quorate-operator").ok_or("no PodMonitor")?;
    let instance = take(operator, "/spec/selector/matchLabels", "app.kubernetes.io/instance");
    assert_eq!(instance, "quorate-operator");
    let read = |file: &str| fs::read_to_string(sources().join("config/monitoring").join(file));
    for file in ["podmonitors.yaml", "prometheusrule.yaml"] {
        for (name, object) in objects(&read(file)?)? {
            assert_eq!(rendered[&name], object, "{name} of the chart and of {file}");
        }
    }
    let dashboard = "ConfigMap quorate-system/quorate-operator-dashboard";
    assert_eq!(rendered[dashboard]["data"]["quorate.json"], read("dashboard.json")?);
    assert_eq!(rendered[dashboard]["metadata"]["labels"], json!({"grafana_dashboard": "1"}));

    let without = template(&[])?;
    assert!(without.contains_key(dashboard));
    assert!(without.keys().all(|name| !name.starts_with("PodMonitor") && !name.starts_with("PrometheusRule")));
    Ok(())
}

pub async fn with_values(helm: &Helm) -> Outcome {
    let file = values_file()?;
    let values = format!("--values={}", file.path().display());
    let rendered = helm.template("release", "ops", &[&MONITORED[..], &[values.as_str()][..]].concat())?;
    let names: Vec<&str> = rendered.keys().map(String::as_str).collect();
    assert_eq!(
        names,
        [
            "ClusterRole mine",
            "ClusterRole own-secrets",
            "ConfigMap ops/mine-dashboard",
            "Deployment ops/mine",
            "PrometheusRule ops/mine",
            "Role ops/mine-lease",
            "RoleBinding blue/mine",
            "RoleBinding blue/own-secrets",
            "RoleBinding ops/mine-lease",
            "RoleBinding red/mine",
            "RoleBinding red/own-secrets",
            "Service ops/mine-metrics",
            "ServiceMonitor ops/mine",
            "ServiceMonitor ops/mine-members",
        ],
        "rights in the watched namespaces only, and neither definitions nor an account"
    );
    for (name, object) in &rendered {
        let labels = &object["metadata"]["labels"];
        let found = (&labels["team"], &labels["app.kubernetes.io/instance"]);
        assert_eq!(found, (&json!("data"), &json!("release")), "{name}");
    }
    check_rights(helm, &rendered)?;
    check_monitors(&rendered);
    check_pod(&rendered["Deployment ops/mine"])?;

    // A value that is added to the chart is added here, with its effect, and to the chart's page.
    let keys = |yaml: &str| serde_yaml::from_str::<Value>(yaml).map(|values| keys_of("", &values));
    let chart = sources().join("charts/quorate-operator");
    let listed = keys(&fs::read_to_string(chart.join("values.yaml"))?)?;
    let given = keys(VALUES)?;
    let missing: Vec<&String> = listed.iter().filter(|key| !given.iter().any(|one| one.starts_with(*key))).collect();
    assert_eq!(missing, ["resources.requests.cpu", "resources.requests.memory"], "values that this test does not set");
    let page = fs::read_to_string(chart.join("README.md"))?;
    let is_documented = |key: &str| page.contains(&format!("`{key}`"));
    let undocumented: Vec<&String> = listed
        .iter()
        .filter(|key| !is_documented(key) && !is_documented(key.split('.').next().unwrap_or_default()))
        .collect();
    assert!(undocumented.is_empty(), "not on the chart's page: {undocumented:?}");
    Ok(())
}

/// An upgrade updates the objects of a release that the first version of the chart installed, and does not replace them
/// with others.
pub async fn names(helm: &Helm) -> Outcome {
    let rendered = helm.template("any", "ops", &[&["--set=monitoring.enabled=true"], &MONITORED[..]].concat())?;
    for name in [
        "ClusterRole any",
        "ClusterRoleBinding any",
        "ConfigMap ops/any-dashboard",
        "Deployment ops/any",
        "PodMonitor ops/any",
        "PodMonitor ops/any-members",
        "PrometheusRule ops/any",
        "Role ops/any-lease",
        "RoleBinding ops/any-lease",
        "ServiceAccount ops/any",
    ] {
        assert!(rendered.contains_key(name), "{name}");
    }
    let operator = &rendered["Deployment ops/any"]["spec"];
    let selector = json!({"app.kubernetes.io/name": "quorate-operator", "app.kubernetes.io/instance": "any"});
    assert_eq!(operator["selector"]["matchLabels"], selector, "nobody can change it");
    // With a different lease, a second operator would be active concurrently with the first.
    let lease = json!({"name": "LEASE_NAME", "value": "any"});
    assert!(operator["template"]["spec"]["containers"][0]["env"].as_array().is_some_and(|all| all.contains(&lease)));

    // A name that looks like a number, or like `false` in YAML, must stay a string.
    let numbers = helm.template("2026", "1e3", &["--set-string=watchNamespaces={7,no}"])?;
    for name in ["Deployment 1e3/2026", "ClusterRole 2026", "RoleBinding 7/2026", "RoleBinding no/2026-secrets"] {
        assert!(numbers.contains_key(name), "{name}: {:?}", numbers.keys());
    }
    let instance = &numbers["Deployment 1e3/2026"]["spec"]["selector"]["matchLabels"]["app.kubernetes.io/instance"];
    assert_eq!(instance, "2026");
    Ok(())
}

/// An operator with permissions in only some namespaces cannot prevent deletion of the CRD, and with it of all
/// clusters. So the chart does.
pub async fn protection(helm: &Helm) -> Outcome {
    let name = "any-definition";
    let (policy, binding) =
        (format!("ValidatingAdmissionPolicy {name}"), format!("ValidatingAdmissionPolicyBinding {name}"));
    assert!(!helm.template("any", "ops", &[])?.contains_key(&policy), "the operator makes its own");
    let rendered = helm.template("any", "ops", &["--set=watchNamespaces={red}"])?;
    assert_eq!(rendered[&policy]["spec"], of_definition());
    assert_eq!(rendered[&binding]["spec"], json!({"policyName": name, "validationActions": ["Deny"]}));
    for object in [policy, binding] {
        assert_eq!(rendered[&object]["metadata"]["annotations"]["helm.sh/resource-policy"], "keep", "{object}");
    }
    Ok(())
}

/// The permissions are the same regardless of how they are bound, and to which account.
fn check_rights(helm: &Helm, rendered: &Objects) -> Outcome {
    let plain = helm.template("mine", "ops", &["--set=serviceAccount.annotations.role=reader"])?;
    assert_eq!(plain["ServiceAccount ops/mine"]["metadata"]["annotations"], json!({"role": "reader"}));
    for (own, other) in [("mine", "mine"), ("own-secrets", "mine-secrets")] {
        let rules = |objects: &Objects, role: &str| objects[&format!("ClusterRole {role}")]["rules"].to_string();
        let expected = rules(&plain, other).replace("mine-secrets", "own-secrets");
        assert_eq!(rules(rendered, own), expected);
        for namespace in ["red", "blue"] {
            let binding = &rendered[&format!("RoleBinding {namespace}/{own}")];
            assert_eq!(binding["roleRef"]["name"], own);
            let subjects = json!([{"kind": "ServiceAccount", "name": "own", "namespace": "ops"}]);
            assert_eq!(binding["subjects"], subjects);
        }
    }
    for role in ["view", "edit"] {
        let labels = &plain[&format!("ClusterRole mine-{role}")]["metadata"]["labels"];
        assert_eq!(labels[format!("rbac.authorization.k8s.io/aggregate-to-{role}")], "true");
    }
    Ok(())
}

fn check_monitors(rendered: &Objects) {
    for object in ["ServiceMonitor ops/mine", "ServiceMonitor ops/mine-members", "PrometheusRule ops/mine"] {
        assert_eq!(rendered[object]["metadata"]["labels"]["release"], "stack", "{object}");
    }
    let members = &rendered["ServiceMonitor ops/mine-members"]["spec"];
    assert_eq!(members["namespaceSelector"], json!({"matchNames": ["red", "blue"]}));
    assert_eq!(members["endpoints"][0]["targetPort"], "metrics");
    let (operator, service) = (&rendered["ServiceMonitor ops/mine"]["spec"], &rendered["Service ops/mine-metrics"]);
    assert_eq!(operator["endpoints"][0]["port"], service["spec"]["ports"][0]["name"]);
    for (label, value) in operator["selector"]["matchLabels"].as_object().into_iter().flatten() {
        assert_eq!(&service["metadata"]["labels"][label], value);
    }
}

fn check_pod(deployment: &Value) -> Outcome {
    let spec = &deployment["spec"];
    assert_eq!(spec["replicas"], 3);
    let labels = &spec["template"]["metadata"]["labels"];
    for (label, value) in spec["selector"]["matchLabels"].as_object().ok_or("no selector")? {
        assert_eq!(&labels[label], value);
    }
    assert_eq!((&labels["tier"], &labels["team"]), (&json!("system"), &json!("pods")));
    assert_eq!(spec["template"]["metadata"]["annotations"], json!({"note": "kept"}));
    let (pod, given) = (&spec["template"]["spec"], serde_yaml::from_str::<Value>(VALUES)?);
    assert_eq!(pod["serviceAccountName"], "own");
    assert_eq!(pod["imagePullSecrets"], json!([{"name": "first"}, {"name": "second"}]));
    for field in ["priorityClassName", "nodeSelector", "affinity", "topologySpreadConstraints"] {
        assert_eq!(pod[field], given[field], "{field}");
    }
    let tolerations = pod["tolerations"].as_array().ok_or("no tolerations")?;
    let leaves = |key: &str| tolerations.iter().any(|one| one["key"] == key && one["tolerationSeconds"] == 30);
    assert!(leaves("node.kubernetes.io/unreachable") && leaves("node.kubernetes.io/not-ready"), "{tolerations:?}");
    assert!(tolerations.contains(&given["tolerations"][0]), "beside the chart's own: {tolerations:?}");
    assert_eq!(pod["securityContext"], given["podSecurityContext"]);
    let container = &pod["containers"][0];
    assert_eq!(container["securityContext"], given["securityContext"]);
    assert_eq!(container["image"], format!("registry.example/operator:v9@sha256:{}", "0a".repeat(32)));
    assert_eq!(container["imagePullPolicy"], "Always");
    // Helm merges maps: unspecified keys keep their values.
    let resources = json!({"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"memory": "1Gi"}});
    assert_eq!(container["resources"], resources);
    let environment = container["env"].as_array().ok_or("no environment")?;
    for (name, value) in [
        ("LEASE_NAME", "release"),
        ("WATCH_NAMESPACES", "red,blue"),
        ("LOG_LEVEL", "debug,kube=info"),
        ("CLUSTER_DOMAIN", "k8s.example.org"),
        ("TRACING_ADDRESS", "otel.example.org:4317"),
        ("TRACING_SAMPLING_RATE", "500"),
        ("POD_USERS", "fixed"),
    ] {
        assert!(environment.contains(&json!({"name": name, "value": value})), "{name}: {environment:?}");
    }
    assert_eq!(container["envFrom"], given["extraEnvFrom"]);
    Ok(())
}

pub async fn wrong_values(helm: &Helm) -> Outcome {
    for (value, named) in [
        ("replicas=two", "replicas"),
        ("repicas=3", "repicas"),
        ("image.pullPolicy=Sometimes", "pullPolicy"),
        ("monitoring.enabled=yes", "enabled"),
        ("image.repository=registry.example/operator:v9", "repository"),
    ] {
        let set = format!("--set={value}");
        let error = helm.template("mine", "ops", &[&set]).err();
        let error = error.ok_or_else(|| format!("{value} is taken"))?.to_string();
        assert!(error.contains("schema") && error.contains(named), "{error}");
    }
    Ok(())
}

fn values_file() -> std::io::Result<tempfile::NamedTempFile> {
    let file = tempfile::NamedTempFile::new()?;
    fs::write(file.path(), VALUES)?;
    Ok(file)
}

/// Paths of the values that are no maps with something in them, joined by dots.
fn keys_of(path: &str, values: &Value) -> Vec<String> {
    match values.as_object() {
        Some(map) if !map.is_empty() => {
            let below = |(key, value): (&String, &Value)| keys_of(&format!("{path}.{key}"), value);
            map.iter().flat_map(below).collect()
        }
        _ => vec![path.trim_start_matches('.').to_owned()],
    }
}

/// Removes the release labels from all objects except the CRDs. Each object must have all of the labels.
fn without_labels(rendered: &mut Objects) -> Result<(), Error> {
    for (name, object) in rendered {
        if !name.starts_with("CustomResourceDefinition") && take_labels(object, "/metadata") != LABELS.len() {
            return Err(format!("{name} lacks labels").into());
        }
    }
    Ok(())
}

/// Takes these labels off the metadata at a path. Returns how many there were.
fn take_labels(object: &mut Value, metadata: &str) -> usize {
    let labels = format!("{metadata}/labels");
    let taken = LABELS.iter().filter(|label| !take(object, &labels, label).is_null()).count();
    if object.pointer(&labels) == Some(&json!({})) {
        take(object, metadata, "labels");
    }
    taken
}

/// Removes a key of the map at a path and returns its value; null if it was not there.
fn take(object: &mut Value, path: &str, key: &str) -> Value {
    let map = object.pointer_mut(path).and_then(Value::as_object_mut);
    map.and_then(|map| map.remove(key)).unwrap_or_default()
}
