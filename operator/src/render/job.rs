//! Jobs that make, verify and restore backups. `quoratectl backup` runs in pods of its own, so that no member waits for a bucket. [`continuous`]
//! is the pod that ships what is written between two backups.

pub mod continuous;

use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt as _;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::backup::BackupSeen;
use crate::claim::Claim;
use crate::crd::GROUP;
use crate::crd::backup::QuorateBackupSpec;
use crate::crd::bootstrap::{BackupSourceSpec, BootstrapSpec};
use crate::crd::destination::DestinationSpec;
use crate::crd::pods::ResourcesSpec;
use crate::desired::{Desired, Template};
use crate::tls::{LeafKind, SecretKind};

use super::statefulset::{
    ANNOTATION_MADE_OF, TLS_PATH, VOLUME_PATH, WAL_PATH, affinity, claim, container_security, image, pod_security,
    pull_secrets,
};
use super::{labels, owner_reference};

/// On the pods of a Job, and of those that ship the changes between backups: the name of the `QuorateCluster`. They cannot have the label of the
/// members, by which Services know these.
pub const LABEL_JOB_OF: &str = "quorate.io/job-of";
/// Name of the only container.
const CONTAINER: &str = "quoratectl";
const PROGRAM: &str = "/usr/bin/quoratectl";
/// Kubernetes keeps what stands in this file at the end.
const REPORT: &str = "/dev/termination-log";
const KEY_PATH: &str = "/etc/quorate/key";
const AUTHORITY_PATH: &str = "/etc/quorate/authority";
const CLAIM_PATH: &str = "/backups";
const SCRATCH_PATH: &str = "/scratch";
/// Exit codes after which another attempt ends in the same way: for a damaged backup, and for wrong arguments.
const LASTING: [i32; 2] = [65, 128];
/// Further attempts after the first one.
const ATTEMPTS_MORE: u32 = 2;
/// A slow bucket may take hours, and one that hangs must not hold up the next backup for ever.
const SECONDS_MAX: i64 = 6 * 3_600;
/// How long a Job is kept after its end, with its log.
const KEPT_SECONDS: i64 = 3_600;
/// The same for one that verified: its pod keeps a volume as large as that of a member. An operator that reads the result later makes it again.
const VERIFIED_KEPT_SECONDS: i64 = 300;
/// One that could not restore is made again after this time.
const RETRY_SECONDS: i64 = 600;

/// The fingerprint of what a Job that lives was made of; empty where that cannot change.
pub fn made_of(job: &Job) -> String {
    job.annotations().get(ANNOTATION_MADE_OF).cloned().unwrap_or_default()
}

/// What differs between the Jobs.
struct Run<'a> {
    name: String,
    /// The object with which the Job is deleted.
    owner: Value,
    /// What it was made of, if that may change meanwhile.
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

/// Name of the Job that makes a backup.
pub fn create_name(backup: &str) -> String {
    format!("{backup}-create")
}

/// Name of the Job that verifies it.
pub fn verify_name(backup: &str) -> String {
    format!("{backup}-verify")
}

/// Name of the Job that restores a cluster.
pub fn restore_name(desired: &Desired) -> String {
    format!("{}-restore", desired.name)
}

/// Makes a backup from the first of these members that answers; with `unless_taken` not where only other clusters have some.
pub fn create(
    desired: &Desired,
    template: &Template,
    backup: &BackupSeen,
    destination: &DestinationSpec,
    sources: &[u32],
    unless_taken: bool,
) -> Value {
    let QuorateBackupSpec { retention, etcd_snapshot, .. } = &backup.spec;
    let endpoints: Vec<String> = sources.iter().map(|ordinal| desired.client_url(*ordinal)).collect();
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
    job(desired, &Run { arguments, volumes, mounts, ..of_backup(desired, name, template, backup, destination) })
}

/// Tells the program what the cluster's own backups are called in the place. A variable that it does not know does not disturb an earlier version.
pub fn tell_archive(create: &mut Value, archive: &str) {
    if let Value::Array(environment) = &mut create["spec"]["template"]["spec"]["containers"][0]["env"] {
        environment.push(json!({"name": "QUORATE_ARCHIVE", "value": archive}));
    }
}

/// Volumes and mounts of a client with a certificate, if the cluster asks for one, and the arguments that name its files.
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

/// Restores a backup by its name in the destination, into a volume of this size that goes with the pod.
pub fn verify(
    desired: &Desired,
    template: &Template,
    backup: &BackupSeen,
    destination: &DestinationSpec,
    stored: &str,
    size: &str,
) -> Value {
    let arguments =
        vec!["verify".to_owned(), url(destination), stored.to_owned(), format!("--scratch-dir={SCRATCH_PATH}")];
    let spec = claim(desired, Claim::Data, size, desired.storage.class.as_ref())["spec"].take();
    let template_of_claim = json!({"metadata": {"labels": {LABEL_JOB_OF: desired.name}}, "spec": spec});
    let volumes = vec![json!({"name": "scratch", "ephemeral": {"volumeClaimTemplate": template_of_claim}})];
    let mounts = vec![json!({"name": "scratch", "mountPath": SCRATCH_PATH})];
    let run = of_backup(desired, verify_name(&backup.name), template, backup, destination);
    job(desired, &Run { arguments, volumes, mounts, kept_seconds: VERIFIED_KEPT_SECONDS, ..run })
}

/// Most volume claims can be used on one node at a time, so their pods prefer that of each other.
fn beside(desired: &Desired, destination: &DestinationSpec) -> Option<Value> {
    destination.volume_claim.as_ref()?;
    let selector = json!({"matchLabels": {LABEL_JOB_OF: desired.name}});
    let term = json!({"labelSelector": selector, "topologyKey": "kubernetes.io/hostname"});
    let wishes = json!([{"weight": 100, "podAffinityTerm": term}]);
    Some(json!({"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": wishes}}))
}

fn of_backup<'a>(
    desired: &Desired,
    name: String,
    template: &'a Template,
    backup: &BackupSeen,
    destination: &'a DestinationSpec,
) -> Run<'a> {
    let version = format!("{GROUP}/v1alpha1");
    Run {
        name,
        owner: json!({
            "apiVersion": version, "kind": "QuorateBackup", "name": backup.name, "uid": backup.uid, "controller": true,
        }),
        made_of: None,
        destination,
        template,
        resources: &destination.pods.resources,
        arguments: Vec::new(),
        volumes: Vec::new(),
        mounts: Vec::new(),
        affinity: beside(desired, destination),
        kept_seconds: KEPT_SECONDS,
    }
}

/// Where the state of a new cluster comes from: its own destination, or that of `spec.backup`.
pub fn source(desired: &Desired) -> Option<&DestinationSpec> {
    let BootstrapSpec { backup, etcd_snapshot } = desired.bootstrap.as_ref()?;
    let own = backup.as_ref().and_then(|backup| backup.destination.as_ref());
    let own = own.or_else(|| etcd_snapshot.as_ref()?.destination.as_ref());
    own.or_else(|| Some(&desired.backup.as_ref()?.destination))
}

/// A hash of all that decides what is restored, and where its Job can run.
pub fn restore_made_of(desired: &Desired) -> String {
    let text = json!([desired.bootstrap, source(desired), desired.template.fingerprint()]).to_string();
    hex::encode(&Sha256::digest(text)[..8])
}

/// Restores the first member. The pod runs where that of the member can run, because the volume may be bound to the node.
pub fn restore(desired: &Desired, destination: &DestinationSpec) -> Value {
    let (member, peer_url) = (desired.pod(0), desired.peer_url(0));
    let mut arguments = vec!["restore".to_owned()];
    let BootstrapSpec { backup, etcd_snapshot } = desired.bootstrap.clone().unwrap_or_default();
    match etcd_snapshot {
        Some(snapshot) => {
            arguments.extend([format!("{}/{}", url(destination), snapshot.path), "--etcd-snapshot".to_owned()]);
        }
        None => {
            let BackupSourceSpec { name, time, revision, timeline, allow_incomplete, .. } = backup.unwrap_or_default();
            arguments.push(url(destination));
            arguments.extend(name);
            arguments.extend(time.map(|time| format!("--to-time={}", time.0)));
            arguments.extend(revision.map(|revision| format!("--to-revision={revision}")));
            arguments.extend(timeline.map(|timeline| format!("--timeline={timeline}")));
            arguments.extend((allow_incomplete == Some(true)).then(|| "--allow-incomplete".to_owned()));
        }
    }
    arguments.extend([
        "--once".to_owned(),
        format!("--scratch-dir={VOLUME_PATH}"),
        format!("--data-dir={VOLUME_PATH}/data"),
        format!("--name={member}"),
        format!("--initial-cluster={member}={peer_url}"),
        format!("--initial-cluster-token={}", desired.uid),
        format!("--initial-advertise-peer-urls={peer_url}"),
    ]);
    let volume = |claim: Claim, path: &str| {
        let volume = json!({"name": claim.name(), "persistentVolumeClaim": {"claimName": desired.claim(claim, 0)}});
        (volume, json!({"name": claim.name(), "mountPath": path}))
    };
    let mut both = vec![volume(Claim::Data, VOLUME_PATH)];
    if desired.storage.wal.is_some() {
        arguments.push(format!("--wal-dir={WAL_PATH}/wal"));
        both.push(volume(Claim::Wal, WAL_PATH));
    }
    let (volumes, mounts) = both.into_iter().unzip();
    let template = &desired.template;
    let run = Run {
        name: restore_name(desired),
        owner: owner_reference(desired),
        made_of: Some(restore_made_of(desired)),
        destination,
        template,
        resources: &template.pods.resources,
        arguments,
        volumes,
        mounts,
        affinity: affinity(desired, &template.pods),
        kept_seconds: RETRY_SECONDS,
    };
    job(desired, &run)
}

fn secret(volume: &str, name: &str) -> Value {
    json!({"name": volume, "secret": {"secretName": name, "defaultMode": 0o440}})
}

/// The URL as `quoratectl backup` takes it.
fn url(destination: &DestinationSpec) -> String {
    destination.url().unwrap_or_else(|| format!("file://{CLAIM_PATH}"))
}

fn environment(destination: &DestinationSpec) -> Vec<Value> {
    let mut all = vec![("TMPDIR", "/tmp".to_owned())];
    if let Some(s3) = &destination.s3 {
        all.push(("AWS_REGION", s3.region.clone().unwrap_or_else(|| "us-east-1".to_owned())));
        all.extend(s3.endpoint.clone().map(|endpoint| ("AWS_ENDPOINT_URL", endpoint)));
    }
    if let Some(gcs) = &destination.gcs {
        all.extend(gcs.endpoint.clone().map(|endpoint| ("GOOGLE_BASE_URL", endpoint)));
    }
    if let Some(azure) = &destination.azure {
        all.push(("AZURE_STORAGE_ACCOUNT", azure.account.clone()));
        all.extend(azure.endpoint.clone().map(|endpoint| ("AZURE_STORAGE_ENDPOINT", endpoint)));
    }
    // In spite of its name it is for each of them.
    all.extend(destination.ca_secret().map(|_| ("AWS_CA_BUNDLE", format!("{AUTHORITY_PATH}/ca.crt"))));
    all.into_iter().map(|(name, value)| json!({"name": name, "value": value})).collect()
}

/// The template of its pod.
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
    if credentials.is_none() && destination.volume_claim.is_none() {
        arguments.push("--instance-credentials".to_owned());
    }
    let mut container = json!({
        "name": CONTAINER,
        "image": image(template),
        "imagePullPolicy": template.image.pull_policy.as_str(),
        "command": [PROGRAM, "backup"],
        "args": arguments,
        "env": environment(destination),
        "resources": run.resources,
        "securityContext": container_security(),
        // A program that does not get as far as its report has said something in its log.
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
        "securityContext": pod_security(desired),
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
    let mut pod_labels = json!(destination.pods.labels);
    pod_labels["app.kubernetes.io/name"] = json!("quorate-backup");
    pod_labels["app.kubernetes.io/managed-by"] = json!("quorate-operator");
    pod_labels[LABEL_JOB_OF] = json!(desired.name);
    json!({"metadata": {"labels": pod_labels}, "spec": spec})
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
            "backoffLimit": ATTEMPTS_MORE,
            "activeDeadlineSeconds": SECONDS_MAX,
            "ttlSecondsAfterFinished": run.kept_seconds,
            "podFailurePolicy": {"rules": [
                {"action": "FailJob", "onExitCodes": {"containerName": CONTAINER, "operator": "In", "values": LASTING}},
                // A drained node is no failure of the backup.
                {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
            ]},
            "template": pod(desired, run),
        },
    })
}

#[cfg(test)]
mod tests;
