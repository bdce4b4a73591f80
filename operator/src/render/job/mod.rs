//! Renders the Jobs that create, verify and restore backups. `quoratectl backup` runs in separate pods, so that no
//! member waits for a bucket. [`continuous`] renders the continuous backup Deployment.

pub mod continuous;
pub(crate) mod restore;

pub use crate::compat::in_render_job::*;
// Public because earlier releases had this path.
pub use crate::desired::restore::{restore_made_of, restore_name};
pub use restore::restore;

use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::crd::GROUP;
use crate::crd::backup::QuorateBackupSpec;
use crate::crd::destination::DestinationSpec;
use crate::crd::pods::{QuantityText, ResourcesSpec};
use crate::crd::verification::VerificationSpec;
use crate::desired::claim::Claim;
use crate::desired::{Desired, Template, hash, quantity_bytes, scheme};
use crate::observed::ObservedBackup;
use crate::tls::{LeafKind, SecretKind};

use super::labels;
use super::statefulset::{
    ANNOTATION_EVICTABLE, ANNOTATION_MADE_OF, TLS_PATH, claim, container_security, empty_dirs, image, overridden,
    pod_security, pull_secrets,
};

/// On the pods of Jobs and of continuous backup: the name of the `QuorateCluster`. They cannot use the members' label,
/// which the Services select.
pub const LABEL_JOB_OF: &str = "quorate.io/job-of";
/// Name of the only container.
pub(crate) const CONTAINER: &str = "quoratectl";
const BINARY: &str = "/usr/bin/quoratectl";
/// Kubernetes keeps the contents of this file as the termination message.
const REPORT: &str = "/dev/termination-log";
const KEY_PATH: &str = "/etc/quorate/key";
const AUTHORITY_PATH: &str = "/etc/quorate/authority";
const CLAIM_PATH: &str = "/backups";
const SCRATCH_PATH: &str = "/scratch";
const EPHEMERAL_STORAGE: &str = "ephemeral-storage";
/// Space for the write-ahead log of a restore. The data is counted twice on top of it, for RocksDB compactions.
const SCRATCH_BYTES_MIN: i64 = 512 << 20;
/// These make Istio and Linkerd inject their proxy as a native sidecar, which exits with the Job. Leaving the mesh instead would cut the pod
/// off from members that require the mesh's mTLS.
const NATIVE_SIDECARS: [&str; 3] = [
    "sidecar.istio.io/nativeSidecar",
    "config.alpha.linkerd.io/proxy-enable-native-sidecar",
    "config.beta.linkerd.io/proxy-enable-native-sidecar",
];
/// Exit codes that a retry would repeat: a corrupt backup, and invalid arguments.
const PERMANENT_EXIT_CODES: [i32; 2] = [65, 128];
/// Number of retries after the first attempt.
const BACKOFF_LIMIT: u32 = 2;
/// The Job's deadline. A slow bucket may take hours, but one that hangs must not block the next backup indefinitely.
const SECONDS_MAX: i64 = 6 * 3_600;
/// How long a finished Job and its log are kept.
const KEPT_SECONDS: i64 = 3_600;
/// The same for a verification Job, whose pod may hold a PVC. If the operator misses the result, it runs the Job again.
const VERIFIED_KEPT_SECONDS: i64 = 300;

/// The hash of a live Job's inputs. Empty if it has none.
pub fn made_of(job: &Job) -> String {
    job.annotations().get(ANNOTATION_MADE_OF).cloned().unwrap_or_default()
}

/// The settings that differ between the Jobs.
struct Run<'a> {
    name: String,
    /// The owner reference, for garbage collection.
    owner: Value,
    /// Hash of the inputs, if they can change while the Job exists.
    made_of: Option<String>,
    destination: &'a DestinationSpec,
    template: &'a Template,
    resources: &'a ResourcesSpec,
    arguments: Vec<String>,
    volumes: Vec<Value>,
    mounts: Vec<Value>,
    affinity: Option<Value>,
    kept_seconds: i64,
}

/// Name of the Job that creates a backup.
pub fn create_name(backup: &str) -> String {
    format!("{backup}-create")
}

/// Name of the Job that verifies it.
pub fn verify_name(backup: &str) -> String {
    format!("{backup}-verify")
}

/// The Job that backs up from the first of `sources` that responds. With `unless_taken`, it fails if the destination
/// holds only other clusters' backups.
pub fn create(
    desired: &Desired,
    template: &Template,
    backup: &ObservedBackup,
    destination: &DestinationSpec,
    sources: &[u32],
    unless_taken: bool,
) -> Value {
    let QuorateBackupSpec { retention, etcd_snapshot, .. } = &backup.spec;
    let mut endpoints: Vec<String> = sources.iter().map(|ordinal| desired.client_url(*ordinal)).collect();
    // After an in-place restore, the only member is about to be removed.
    if sources.iter().all(|ordinal| *ordinal >= desired.replicas) {
        endpoints.push(service_url(desired));
    }
    let mut arguments = vec!["create".to_owned(), url(destination), format!("--endpoints={}", endpoints.join(","))];
    arguments.push("--command-timeout=30s".to_owned());
    arguments.extend(retention.keep_last.map(|count| format!("--keep={count}")));
    arguments.extend(retention.keep_days.map(|days| format!("--keep-for={days}d")));
    if *etcd_snapshot {
        arguments.push("--etcd-snapshot".to_owned());
    }
    if unless_taken {
        arguments.push("--unless-taken".to_owned());
    }
    let (volumes, mounts) = as_client(desired, &mut arguments);
    let name = create_name(&backup.name);
    let mut document =
        job(desired, &Run { arguments, volumes, mounts, ..of_backup(desired, name, template, backup, destination) });
    set_variable(&mut document, quorate_api::backup::MANAGED_VARIABLE, "true");
    document
}

/// The client Service, which routes to whichever members are serving.
fn service_url(desired: &Desired) -> String {
    format!("{}://{}.{}.svc:2379", scheme(desired.tls.client), desired.name, desired.namespace)
}

const ARCHIVE_VARIABLE: &str = "QUORATE_ARCHIVE";

/// Passes the name of the cluster's archive in the destination, which identifies the cluster even after all its members were replaced.
/// It is an environment variable because earlier versions ignore unknown ones.
pub fn set_archive(create: &mut Value, archive: &str) {
    set_variable(create, ARCHIVE_VARIABLE, archive);
}

fn set_variable(job: &mut Value, name: &str, value: &str) {
    if let Value::Array(environment) = &mut job["spec"]["template"]["spec"]["containers"][0]["env"] {
        environment.push(json!({"name": name, "value": value}));
    }
}

/// Returns the volumes and mounts of the client certificate if client TLS is enabled, and adds the arguments that name
/// its files.
fn as_client(desired: &Desired, arguments: &mut Vec<String>) -> (Vec<Value>, Vec<Value>) {
    if !desired.tls.client {
        return (Vec::new(), Vec::new());
    }
    let path = format!("{TLS_PATH}/client");
    arguments.extend([
        format!("--cacert={path}/ca.crt"),
        format!("--cert={path}/tls.crt"),
        format!("--key={path}/tls.key"),
    ]);
    let volume = secret("tls-client", &SecretKind::Leaf(LeafKind::Client).name(desired));
    (vec![volume], vec![json!({"name": "tls-client", "mountPath": path, "readOnly": true})])
}

/// Restores a backup by its name in the destination, into a scratch volume that is deleted with the pod. `size` is its default size.
pub fn verify(
    desired: &Desired,
    template: &Template,
    backup: &ObservedBackup,
    destination: &DestinationSpec,
    stored: &str,
    size: &str,
) -> Value {
    let arguments =
        vec!["verify".to_owned(), url(destination), stored.to_owned(), format!("--scratch-dir={SCRATCH_PATH}")];
    let VerificationSpec { empty_dir, storage_class_name: class, size: own_size, .. } =
        backup.spec.verification.clone().unwrap_or_default();
    let mut resources = destination.pods.resources.clone();
    let volume = if class.is_some() || own_size.is_some() {
        let spec =
            claim(desired, Claim::Data, own_size.as_ref().map_or(size, |size| &size.0), class.as_ref())["spec"].take();
        let claim = json!({"metadata": {"labels": {LABEL_JOB_OF: desired.name}}, "spec": spec});
        json!({"name": "scratch", "ephemeral": {"volumeClaimTemplate": claim}})
    } else {
        let limit = empty_dir.and_then(|volume| volume.size_limit).map_or_else(|| size.to_owned(), |limit| limit.0);
        // Without a request the scheduler may choose a node that the restore fills.
        let needed = backup.status.bytes.unwrap_or(0).saturating_mul(2).saturating_add(SCRATCH_BYTES_MIN);
        let request = QuantityText(needed.min(quantity_bytes(&limit).unwrap_or(needed)).to_string());
        if !resources.limits.contains_key(EPHEMERAL_STORAGE) {
            resources.requests.entry(EPHEMERAL_STORAGE.to_owned()).or_insert(request);
        }
        json!({"name": "scratch", "emptyDir": {"sizeLimit": limit}})
    };
    let (volumes, mounts) = (vec![volume], vec![json!({"name": "scratch", "mountPath": SCRATCH_PATH})]);
    let run = of_backup(desired, verify_name(&backup.name), template, backup, destination);
    job(desired, &Run { arguments, volumes, mounts, resources: &resources, kept_seconds: VERIFIED_KEPT_SECONDS, ..run })
}

/// A hash of the settings that an administrator can correct while a backup has a Job.
pub(crate) fn backup_made_of(template: &Template, backup: &ObservedBackup, destination: &DestinationSpec) -> String {
    hash(&json!([template.fingerprint(), destination, backup.spec.verification]))
}

/// Most PVCs can be mounted on only one node at a time, so pods that use a PVC destination prefer the same node.
fn colocation_affinity(desired: &Desired, destination: &DestinationSpec) -> Option<Value> {
    destination.volume_claim.as_ref()?;
    let selector = json!({"matchLabels": {LABEL_JOB_OF: desired.name}});
    let term = json!({"labelSelector": selector, "topologyKey": "kubernetes.io/hostname"});
    let preferences = json!([{"weight": 100, "podAffinityTerm": term}]);
    Some(json!({"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferences}}))
}

fn of_backup<'a>(
    desired: &Desired,
    name: String,
    template: &'a Template,
    backup: &ObservedBackup,
    destination: &'a DestinationSpec,
) -> Run<'a> {
    let version = format!("{GROUP}/v1alpha1");
    Run {
        name,
        owner: json!({
            "apiVersion": version, "kind": "QuorateBackup", "name": backup.name, "uid": backup.uid, "controller": true,
        }),
        made_of: Some(backup_made_of(template, backup, destination)),
        destination,
        template,
        resources: &destination.pods.resources,
        arguments: Vec::new(),
        volumes: Vec::new(),
        mounts: Vec::new(),
        affinity: colocation_affinity(desired, destination),
        kept_seconds: KEPT_SECONDS,
    }
}

fn secret(volume: &str, name: &str) -> Value {
    json!({"name": volume, "secret": {"secretName": name, "defaultMode": 0o440}})
}

/// The destination URL for `quoratectl backup`.
fn url(destination: &DestinationSpec) -> String {
    destination.url().unwrap_or_else(|| format!("file://{CLAIM_PATH}"))
}

fn environment(destination: &DestinationSpec) -> Vec<Value> {
    let mut all = vec![("TMPDIR", "/tmp".to_owned())];
    if let Some(s3) = &destination.s3 {
        all.extend(s3.region.clone().map(|region| ("AWS_REGION", region)));
        all.extend(s3.endpoint.clone().map(|endpoint| ("AWS_ENDPOINT_URL", endpoint)));
    }
    if let Some(gcs) = &destination.gcs {
        all.extend(gcs.endpoint.clone().map(|endpoint| ("GOOGLE_BASE_URL", endpoint)));
    }
    if let Some(azure) = &destination.azure {
        all.push(("AZURE_STORAGE_ACCOUNT", azure.account.clone()));
        all.extend(azure.endpoint.clone().map(|endpoint| ("AZURE_STORAGE_ENDPOINT", endpoint)));
    }
    // Despite its name, this variable applies to all providers.
    all.extend(destination.ca_secret().map(|_| ("AWS_CA_BUNDLE", format!("{AUTHORITY_PATH}/ca.crt"))));
    let own = destination.pods.env.iter().filter(|one| all.iter().all(|(name, _)| *name != one.name));
    all.iter().map(|(name, value)| json!({"name": name, "value": value})).chain(own.map(|one| json!(one))).collect()
}

/// The pod template.
fn pod(desired: &Desired, run: &Run<'_>) -> Value {
    let (destination, template) = (run.destination, run.template);
    let (mut arguments, mut volumes, mut mounts) = (run.arguments.clone(), run.volumes.clone(), run.mounts.clone());
    arguments.push(format!("--report={REPORT}"));
    volumes.push(json!({"name": "tmp", "emptyDir": {"sizeLimit": "64Mi"}}));
    mounts.push(json!({"name": "tmp", "mountPath": "/tmp"}));
    if let Some(name) = &destination.encryption_key_secret {
        arguments.push(format!("--encryption-key-file={KEY_PATH}/key"));
        volumes.push(secret("key", name));
        mounts.push(json!({"name": "key", "mountPath": KEY_PATH, "readOnly": true}));
    }
    if let Some(name) = destination.ca_secret() {
        volumes.push(secret("authority", name));
        mounts.push(json!({"name": "authority", "mountPath": AUTHORITY_PATH, "readOnly": true}));
    }
    if let Some(claim) = &destination.volume_claim {
        volumes.push(json!({"name": "backups", "persistentVolumeClaim": {"claimName": claim.name}}));
        mounts.push(json!({"name": "backups", "mountPath": CLAIM_PATH}));
    }
    let credentials = destination.credentials_secret.as_ref().map(|name| json!([{"secretRef": {"name": name}}]));
    // Keys in the Secret take precedence. With a Secret alone, a mistyped key must fail instead of falling back to the node's role.
    let has_identity = credentials.is_none() || destination.pods.service_account_name.is_some();
    if has_identity && destination.volume_claim.is_none() {
        arguments.push("--instance-credentials".to_owned());
    }
    let mut container = json!({
        "name": CONTAINER,
        "image": image(template),
        "imagePullPolicy": template.image.pull_policy.as_str(),
        "command": [BINARY, "backup"],
        "args": arguments,
        "env": environment(destination),
        "resources": run.resources,
        "securityContext": container_security(&template.pods),
        // If the process fails before it writes its report, the log has the reason.
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "volumeMounts": mounts,
    });
    if let Some(credentials) = credentials {
        container["envFrom"] = credentials;
    }
    let pods = &template.pods;
    let mut spec = json!({
        "restartPolicy": "Never",
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "securityContext": pod_security(desired, pods),
        "containers": [container],
        "volumes": volumes,
    });
    let optional = [
        ("serviceAccountName", destination.pods.service_account_name.as_ref().map(|name| json!(name))),
        ("nodeSelector", (!pods.node_selector.is_empty()).then(|| json!(pods.node_selector))),
        ("tolerations", (!pods.tolerations.is_empty()).then(|| json!(pods.tolerations))),
        ("runtimeClassName", pods.runtime_class_name.as_ref().map(|name| json!(name))),
        ("imagePullSecrets", pull_secrets(template)),
        ("affinity", run.affinity.clone()),
    ];
    for (key, value) in optional {
        if let Some(value) = value {
            spec[key] = value;
        }
    }
    let mut pod_labels = overridden(json!({"app.kubernetes.io/name": "quorate-backup"}), &destination.pods.labels);
    pod_labels["app.kubernetes.io/managed-by"] = json!("quorate-operator");
    pod_labels[LABEL_JOB_OF] = json!(desired.name);
    let mut annotations: Value = NATIVE_SIDECARS.into_iter().map(|key| (key, "true")).collect();
    annotations[ANNOTATION_EVICTABLE] = json!(empty_dirs(&spec));
    let annotations = overridden(annotations, &destination.pods.annotations);
    json!({"metadata": {"labels": pod_labels, "annotations": annotations}, "spec": spec})
}

fn job(desired: &Desired, run: &Run<'_>) -> Value {
    let mut metadata = json!({
        "name": run.name,
        "namespace": desired.namespace,
        "labels": labels(desired),
        "ownerReferences": [run.owner],
    });
    if let Some(made_of) = &run.made_of {
        metadata["annotations"] = json!({ANNOTATION_MADE_OF: made_of});
    }
    json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": metadata,
        "spec": {
            "backoffLimit": BACKOFF_LIMIT,
            "activeDeadlineSeconds": SECONDS_MAX,
            "ttlSecondsAfterFinished": run.kept_seconds,
            "podFailurePolicy": {"rules": [
                {"action": "FailJob", "onExitCodes": {"containerName": CONTAINER, "operator": "In", "values": PERMANENT_EXIT_CODES}},
                // A node drain does not count as a failure of the backup.
                {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
            ]},
            "template": pod(desired, run),
        },
    })
}

#[cfg(test)]
mod tests;
