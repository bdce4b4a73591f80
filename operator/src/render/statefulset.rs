//! Renders the StatefulSet, which only creates pods and makes no decisions (Parallel, OnDelete, PVCs retained). Only
//! the operator sets `replicas` and deletes pods and PVCs.
//!
//! One template serves bootstrap, joining and restarting (`--initial-cluster-state=await`), so no flag carries a member
//! list.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::{Map, Value, json};

use crate::crd::embedded::Embedded;
use crate::crd::pods::{PodsSpec, QuantityText};
use crate::crd::{ANNOTATION_METADATA, LABEL_CLUSTER};
use crate::desired::claim::Claim;
use crate::desired::{Desired, Template, hash, scheme};
use crate::tls::{LeafKind, SecretKind};

use super::{LABEL_SERVING, labels, metadata};

/// User and group of the server in its image.
const USER: i64 = 65_532;
pub(super) const VOLUME_PATH: &str = "/var/lib/quorate";
pub(super) const WAL_PATH: &str = "/var/lib/quorate-wal";
/// The plaintext port for metrics and health probes.
pub const METRICS_PORT: u16 = 2381;
pub(super) const TLS_PATH: &str = "/etc/quorate/tls";
/// Period of the startup and readiness probes. A restarted member waits for both, and in a rolling update so does the
/// next member.
const PROBE_SECONDS: i64 = 1;
/// Ten minutes for opening, replaying or installing before the kubelet restarts a member that shows no progress.
const STARTUP_FAILURES_MAX: i64 = 600;
/// A member leaves the Service after failing readiness for four seconds. One that is briefly busy or lagging stays.
const READY_FAILURES_MAX: i64 = 4;
/// Anti-affinity weights for nodes and zones without a member. The scheduler sums them, and a node counts for more than
/// a zone.
const ANTI_AFFINITY_WEIGHTS: [(i64, &str); 2] = [(100, "kubernetes.io/hostname"), (50, "topology.kubernetes.io/zone")];
/// The StatefulSet's immutable fields.
const FIXED: [&str; 4] = ["serviceName", "podManagementPolicy", "selector", "volumeClaimTemplates"];
/// Hash of the rendered pod template. It reveals fields that were removed from the spec.
pub(super) const ANNOTATION_TEMPLATE: &str = "quorate.io/template";
/// The cluster autoscaler keeps the node of a pod with an `emptyDir` that is not listed here.
pub(super) const ANNOTATION_EVICTABLE: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
/// The template revision and its fingerprint. They survive a loss of the record.
pub(super) const ANNOTATION_MADE_OF: &str = "quorate.io/made-of";
/// On a pod: the template revision that it was created from.
const ANNOTATION_TEMPLATE_REVISION: &str = "quorate.io/edition";
/// Suffix of the revision if the inter-pod rules are relaxed to preferences.
const LENIENT_SUFFIX: &str = "-lenient";
/// Prefix of the hash if the inter-pod rules are relaxed to preferences.
const LENIENT: &str = "lenient-";

/// Ready means a voter of its cluster that is neither fenced nor lagging. The quorum is not checked: without one,
/// members must stay in the Service, because they still serve serializable reads and return meaningful errors.
const READY_PATH: &str = "/readyz?exclude=linearizable_read";

/// Renders the StatefulSet for a template revision and a replica count. `claim_sizes` are those of the existing
/// StatefulSet, if any. `lenient` relaxes the inter-pod rules, for a member that must share a node.
pub fn statefulset(
    desired: &Desired,
    (revision, template): (u32, &Template),
    replicas: u32,
    claim_sizes: Option<&BTreeMap<Claim, String>>,
    lenient: bool,
) -> Value {
    let mut pod = if lenient {
        pod(desired, &Template { pods: super::lenient::lenient(&template.pods), ..template.clone() })
    } else {
        pod(desired, template)
    };
    // A pod without the annotation has revision 0, including one from an operator that predates revisions.
    if revision > 0 || lenient {
        let suffix = if lenient { LENIENT_SUFFIX } else { "" };
        pod["metadata"]["annotations"][ANNOTATION_TEMPLATE_REVISION] = json!(format!("{revision}{suffix}"));
    }
    let hash = hash(&pod);
    let mut metadata = metadata(desired, &desired.name);
    metadata["annotations"] = json!({
        ANNOTATION_TEMPLATE: if lenient { format!("{LENIENT}{hash}") } else { hash },
        ANNOTATION_MADE_OF: format!("{revision} {}", template.fingerprint()),
    });
    json!({
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": metadata,
        "spec": {
            "replicas": replicas,
            "serviceName": desired.peers_service(),
            "podManagementPolicy": "Parallel",
            "updateStrategy": {"type": "OnDelete"},
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain", "whenScaled": "Retain"},
            "selector": {"matchLabels": {LABEL_CLUSTER: desired.name}},
            "template": pod,
            "volumeClaimTemplates": claims(desired, claim_sizes),
        },
    })
}

/// Whether a live StatefulSet has a lenient template.
pub fn is_lenient(set: &StatefulSet) -> bool {
    set.annotations().get(ANNOTATION_TEMPLATE).is_some_and(|hash| hash.starts_with(LENIENT))
}

/// The template revision of a live StatefulSet, and its fingerprint.
pub fn made_of(set: &StatefulSet) -> Option<(u32, String)> {
    let (number, fingerprint) = set.annotations().get(ANNOTATION_MADE_OF)?.split_once(' ')?;
    Some((number.parse().ok()?, fingerprint.to_owned()))
}

/// The template revision of a pod, and whether its inter-pod rules were relaxed.
pub fn template_revision(pod: &Pod) -> (u32, bool) {
    let text = pod.annotations().get(ANNOTATION_TEMPLATE_REVISION).map_or("0", String::as_str);
    let number = text.strip_suffix(LENIENT_SUFFIX);
    (number.unwrap_or(text).parse().unwrap_or(0), number.is_some())
}

/// The document as a strategic merge patch for the live StatefulSet. The operator owns the whole pod template and
/// replaces it, so that fields removed from the spec disappear.
pub fn patch(mut document: Value) -> Value {
    if let Some(spec) = document["spec"].as_object_mut() {
        spec.retain(|field, _| !FIXED.contains(&field.as_str()));
    }
    document["spec"]["template"]["$patch"] = json!("replace");
    document
}

fn claims(desired: &Desired, live: Option<&BTreeMap<Claim, String>>) -> Vec<Value> {
    let storage = &desired.storage;
    let of = |kind: Claim, size: &String, class: Option<&String>| {
        let mut claim = claim(desired, kind, live.and_then(|sizes| sizes.get(&kind)).unwrap_or(size), class);
        if let Some(applied) = storage.metadata_annotation() {
            storage.metadata.add_to(&mut claim["metadata"]);
            claim["metadata"]["annotations"][ANNOTATION_METADATA] = json!(applied);
        }
        claim
    };
    let wal = storage.wal.iter().map(|wal| of(Claim::Wal, &wal.size, wal.class.as_ref()));
    std::iter::once(of(Claim::Data, &storage.size, storage.class.as_ref())).chain(wal).collect()
}

/// The PVCs of a member, as a newly created StatefulSet would create them.
pub fn claims_of(desired: &Desired, ordinal: u32) -> Vec<(Claim, Value)> {
    let named = |(kind, mut claim): (Claim, Value)| {
        claim["metadata"]["name"] = json!(desired.claim(kind, ordinal));
        claim["metadata"]["namespace"] = json!(desired.namespace);
        (kind, claim)
    };
    Claim::ALL.into_iter().zip(claims(desired, None)).map(named).collect()
}

pub(super) fn claim(desired: &Desired, claim: Claim, size: &str, class: Option<&String>) -> Value {
    let mut spec = json!({
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": size}},
    });
    if let Some(class) = class {
        spec["storageClassName"] = json!(class);
    }
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": claim.name(), "labels": labels(desired)},
        "spec": spec,
    })
}

fn pod(desired: &Desired, template: &Template) -> Value {
    let pods = &template.pods;
    let metadata = &pods.metadata;
    let mut all_labels = overridden(labels(desired), &metadata.labels);
    all_labels[LABEL_CLUSTER] = json!(desired.name);
    all_labels[LABEL_SERVING] = json!("true");
    let mut spec = json!({
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "terminationGracePeriodSeconds": pods.termination_grace_period_seconds,
        "securityContext": pod_security(desired, pods),
        "containers": containers(desired, template),
        "volumes": extended(volumes(desired), &pods.volumes),
    });
    if let Some(standby) = &template.standby {
        super::standby::add(&mut spec, standby);
    }
    let optional = [
        ("nodeSelector", (!pods.node_selector.is_empty()).then(|| json!(pods.node_selector))),
        ("affinity", affinity(desired, pods)),
        ("topologySpreadConstraints", pods.topology_spread_constraints.as_ref().map(|own| json!(own))),
        ("tolerations", (!pods.tolerations.is_empty()).then(|| json!(pods.tolerations))),
        ("priorityClassName", pods.priority_class_name.as_ref().map(|name| json!(name))),
        ("runtimeClassName", pods.runtime_class_name.as_ref().map(|name| json!(name))),
        ("serviceAccountName", pods.service_account_name.as_ref().map(|name| json!(name))),
        ("imagePullSecrets", pull_secrets(template)),
    ];
    for (key, value) in optional {
        if let Some(value) = value {
            spec[key] = value;
        }
    }
    let annotations = overridden(json!({ANNOTATION_EVICTABLE: empty_dirs(&spec)}), &metadata.annotations);
    json!({"metadata": {"labels": all_labels, "annotations": annotations}, "spec": spec})
}

/// Default labels or annotations with those of the spec on top.
pub(super) fn overridden(mut defaults: Value, own: &BTreeMap<String, String>) -> Value {
    own.iter().for_each(|(key, value)| defaults[key] = json!(value));
    defaults
}

/// A list with the spec's items appended.
fn extended(list: Value, own: &[Embedded]) -> Value {
    list.as_array().into_iter().flatten().cloned().chain(own.iter().map(|item| json!(item))).collect()
}

/// Default fields with those of the spec on top.
fn with_fields(mut defaults: Value, own: Option<&Embedded>) -> Value {
    own.iter().flat_map(|own| &own.0).for_each(|(name, value)| defaults[name] = value.clone());
    defaults
}

/// The server comes first, so that `kubectl logs` selects it.
fn containers(desired: &Desired, template: &Template) -> Value {
    let sidecar = |own| with_fields(json!({"securityContext": container_security(&template.pods)}), Some(own));
    std::iter::once(container(desired, template)).chain(template.pods.sidecars.iter().map(sidecar)).collect()
}

/// The names of a pod's `emptyDir` volumes, separated by commas.
pub(super) fn empty_dirs(spec: &Value) -> String {
    let volumes = spec["volumes"].as_array().into_iter().flatten().filter(|volume| volume["emptyDir"].is_object());
    volumes.filter_map(|volume| volume["name"].as_str()).collect::<Vec<_>>().join(",")
}

pub(super) fn pull_secrets(template: &Template) -> Option<Value> {
    let secrets = &template.image.pull_secrets;
    (!secrets.is_empty()).then(|| secrets.iter().map(|name| json!({"name": name})).collect())
}

/// The spec's affinity and, unless the spec has topology spread constraints, a preference for nodes and zones without a
/// member. It is never a requirement, because a member whose volume is bound to a node must run there.
pub(super) fn affinity(desired: &Desired, pods: &PodsSpec) -> Option<Value> {
    let own = pods.affinity.as_ref().map(|affinity| json!(affinity));
    if pods.topology_spread_constraints.is_some() {
        return own;
    }
    let selector = json!({"matchLabels": {LABEL_CLUSTER: desired.name}});
    let apart = ANTI_AFFINITY_WEIGHTS.map(|(weight, topology)| {
        json!({"weight": weight, "podAffinityTerm": {"labelSelector": selector, "topologyKey": topology}})
    });
    let mut affinity = own.unwrap_or_else(|| json!({}));
    match &mut affinity["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"] {
        Value::Array(preferences) => preferences.extend(apart),
        none => *none = apart.into_iter().collect(),
    }
    Some(affinity)
}

/// The security context of every pod that the operator creates. If the platform assigns the user and groups, it adds
/// them itself.
pub(super) fn pod_security(desired: &Desired, pods: &PodsSpec) -> Value {
    let mut context = json!({
        "runAsNonRoot": true,
        "fsGroupChangePolicy": "OnRootMismatch",
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    if !desired.platform.assigns_users {
        for field in ["runAsUser", "runAsGroup", "fsGroup"] {
            context[field] = json!(USER);
        }
    }
    with_fields(context, pods.security_context.as_ref())
}

/// The security context of every container.
pub(super) fn container_security(pods: &PodsSpec) -> Value {
    let context = json!({
        "allowPrivilegeEscalation": false,
        "readOnlyRootFilesystem": true,
        "runAsNonRoot": true,
        "capabilities": {"drop": ["ALL"]},
    });
    with_fields(context, pods.container_security_context.as_ref())
}

fn container(desired: &Desired, template: &Template) -> Value {
    json!({
        "name": "quorate",
        "image": image(template),
        "imagePullPolicy": template.image.pull_policy.as_str(),
        "args": arguments(desired, template),
        "env": environment(desired, template),
        "ports": [
            {"name": "client", "containerPort": 2379, "protocol": "TCP"},
            {"name": "peer", "containerPort": 2380, "protocol": "TCP"},
            {"name": "metrics", "containerPort": METRICS_PORT, "protocol": "TCP"},
            {"name": "admin", "containerPort": 2382, "protocol": "TCP"},
        ],
        "resources": {
            "requests": quantities(&template.pods.resources.requests),
            "limits": quantities(&template.pods.resources.limits),
        },
        "securityContext": container_security(&template.pods),
        "startupProbe": probe("/livez", PROBE_SECONDS, STARTUP_FAILURES_MAX),
        "livenessProbe": probe("/livez", 10, 3),
        "readinessProbe": probe(READY_PATH, PROBE_SECONDS, READY_FAILURES_MAX),
        "volumeMounts": extended(mounts(desired), &template.pods.volume_mounts),
        // The cluster's conditions report why a member exited (`observe/pod_problem.rs`).
        "terminationMessagePolicy": "FallbackToLogsOnError",
    })
}

fn environment(desired: &Desired, template: &Template) -> Value {
    let own = [
        json!({"name": "POD_NAME", "valueFrom": {"fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.name"}}}),
        json!({"name": "TMPDIR", "value": "/tmp"}),
        // The operator controls this (`plan/finalize`). Earlier releases ignore an unknown variable, but reject an
        // unknown flag.
        json!({"name": "QUORATE_RAISE_FEATURE_LEVEL", "value": "false"}),
    ];
    // The API server drops an empty value.
    let others = template.pods.env.iter().map(|one| {
        let mut variable = json!(one);
        variable.as_object_mut().into_iter().for_each(|fields| fields.retain(|_, value| value != ""));
        variable
    });
    own.into_iter().chain(super::await_users::variable(desired)).chain(others).collect()
}

/// The image reference. A digest, if set, selects the image, and the tag only shows the version.
pub(super) fn image(template: &Template) -> String {
    let tagged = format!("{}:{}", template.image.repository, template.image.tag.as_ref().unwrap_or(&template.version));
    template.image.digest.iter().fold(tagged, |tagged, digest| format!("{tagged}@{digest}"))
}

fn quantities(all: &BTreeMap<String, QuantityText>) -> Value {
    all.iter().map(|(name, quantity)| (name.clone(), json!(quantity.0))).collect::<Map<_, _>>().into()
}

/// Probes use the plaintext port, because the client port may require a certificate that the kubelet lacks.
fn probe(path: &str, period_seconds: i64, failures: i64) -> Value {
    json!({
        "httpGet": {"path": path, "port": "metrics", "scheme": "HTTP"},
        "periodSeconds": period_seconds,
        "timeoutSeconds": 2,
        "failureThreshold": failures,
    })
}

fn arguments(desired: &Desired, template: &Template) -> Vec<String> {
    let host = format!("$(POD_NAME).{}.{}.svc", desired.peers_service(), desired.namespace);
    let (client, peer) = (scheme(desired.tls.client), scheme(desired.tls.peer));
    let mut arguments = vec![
        "--name=$(POD_NAME)".to_owned(),
        "--initial-cluster-state=await".to_owned(),
        format!("--data-dir={VOLUME_PATH}/data"),
        format!("--listen-peer-urls={peer}://0.0.0.0:2380"),
        format!("--initial-advertise-peer-urls={peer}://{host}:2380"),
        format!("--listen-client-urls={client}://0.0.0.0:2379"),
        format!("--advertise-client-urls={client}://{host}:2379"),
        format!("--listen-metrics-urls=http://0.0.0.0:{METRICS_PORT}"),
        format!("--listen-admin-urls={client}://0.0.0.0:2382"),
        format!("--owner-uid={}", desired.uid),
        format!("--owner-name={}", desired.owner_name()),
        format!("--heartbeat-interval={}", template.timers.heartbeat_milliseconds),
        format!("--election-timeout={}", template.timers.election_milliseconds),
        format!("--snapshot-catchup-entries={}", template.snapshot_entries),
        format!("--quota-backend-bytes={}", template.limits.quota_bytes),
        format!("--max-request-bytes={}", template.limits.request_bytes_max),
        format!("--max-txn-ops={}", template.limits.txn_ops_max),
        "--log-format=json".to_owned(),
    ];
    if desired.storage.wal.is_some() {
        // Use a subdirectory: the mount point holds the file system's own entries, and cannot be renamed.
        arguments.push(format!("--wal-dir={WAL_PATH}/wal"));
    }
    if !template.pre_vote {
        arguments.push("--pre-vote=false".to_owned());
    }
    arguments.extend(tls_arguments(desired));
    if let Some(tracing) = &template.tracing {
        arguments.extend([
            "--enable-distributed-tracing=true".to_owned(),
            format!("--distributed-tracing-address={}", tracing.address),
            format!("--distributed-tracing-sampling-rate={}", tracing.sampling_rate_per_million),
            "--distributed-tracing-instance-id=$(POD_NAME)".to_owned(),
        ]);
    }
    arguments
}

fn tls_arguments(desired: &Desired) -> Vec<String> {
    let pair = |prefix: &str, dir: &str| {
        vec![
            format!("--{prefix}cert-file={TLS_PATH}/{dir}/tls.crt"),
            format!("--{prefix}key-file={TLS_PATH}/{dir}/tls.key"),
        ]
    };
    let authority = |prefix: &str, dir: &str| format!("--{prefix}trusted-ca-file={TLS_PATH}/{dir}/ca.crt");
    let mut arguments = Vec::new();
    if desired.tls.client {
        arguments.extend(pair("", "client"));
        if desired.tls.require_client_certificates {
            arguments.extend([authority("", "client"), "--client-cert-auth=true".to_owned()]);
        }
        arguments.extend(pair("admin-", "admin"));
        arguments.push(authority("admin-", "admin"));
    } else {
        arguments.push(format!("--admin-token-file={TLS_PATH}/admin/token"));
    }
    if desired.tls.peer {
        arguments.extend(pair("peer-", "peer"));
        arguments.extend([authority("peer-", "peer"), "--peer-client-cert-auth=true".to_owned()]);
    }
    arguments
}

/// Each subdirectory of the TLS path, and the Secret that is mounted there.
fn secrets(desired: &Desired) -> Vec<(&'static str, SecretKind)> {
    let mut secrets = Vec::new();
    if desired.tls.client {
        secrets.push(("client", SecretKind::Leaf(LeafKind::Server)));
        secrets.push(("admin", SecretKind::Leaf(LeafKind::Admin)));
    } else {
        secrets.push(("admin", SecretKind::Token));
    }
    if desired.tls.peer {
        secrets.push(("peer", SecretKind::Leaf(LeafKind::Peer)));
    }
    secrets
}

fn mounts(desired: &Desired) -> Value {
    let fixed =
        [json!({"name": Claim::Data.name(), "mountPath": VOLUME_PATH}), json!({"name": "tmp", "mountPath": "/tmp"})];
    let wal = desired.storage.wal.as_ref().map(|_| json!({"name": Claim::Wal.name(), "mountPath": WAL_PATH}));
    let secrets = secrets(desired).into_iter().map(
        |(dir, _)| json!({"name": format!("tls-{dir}"), "mountPath": format!("{TLS_PATH}/{dir}"), "readOnly": true}),
    );
    fixed.into_iter().chain(wal).chain(secrets).collect()
}

fn volumes(desired: &Desired) -> Value {
    let temporary = json!({"name": "tmp", "emptyDir": {"sizeLimit": "64Mi"}});
    let secrets = secrets(desired).into_iter().map(|(dir, kind)| {
        json!({
            "name": format!("tls-{dir}"),
            "secret": {"secretName": kind.name(desired), "defaultMode": 0o440},
        })
    });
    std::iter::once(temporary).chain(secrets).collect()
}
