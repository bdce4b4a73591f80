//! Renders the Job that restores the first member of a cluster, for `spec.bootstrap` or for an in-place restore.

use quorate_api::backup::SEEN_REVISION_VARIABLE;
use serde_json::{Value, json};

use crate::crd::bootstrap::{BackupSourceSpec, BootstrapSpec};
use crate::crd::destination::DestinationSpec;
use crate::desired::claim::Claim;
use crate::desired::restore::{restore_made_of, restore_name};
use crate::desired::{Desired, Template};
use crate::render::owner_reference;
use crate::render::statefulset::{VOLUME_PATH, WAL_PATH, affinity};

use super::{Run, job, set_variable, url};

/// A failed restore Job is recreated after this time.
const RETRY_SECONDS: i64 = 600;

/// The inputs of an in-place restore.
pub(crate) struct InPlace<'a> {
    pub ordinal: u32,
    pub request_uid: &'a str,
    pub source: &'a BootstrapSpec,
    pub seen_revision: i64,
}

/// The Job that restores the first member. It has the member's scheduling constraints, because the volume may become
/// bound to the node.
pub fn restore(desired: &Desired, destination: &DestinationSpec) -> Value {
    let source = desired.bootstrap.clone().unwrap_or_default();
    let destination = &without_login(destination);
    let run = run(desired, &desired.template, destination, source, (0, &desired.uid));
    job(desired, &Run { made_of: Some(restore_made_of(desired)), ..run })
}

/// The Job that restores the spare ordinal. It has no pod anti-affinity, because the old members stop before its member starts.
pub(crate) fn in_place(
    desired: &Desired,
    template: &Template,
    destination: &DestinationSpec,
    request: &InPlace<'_>,
) -> Value {
    let destination = &without_login(destination);
    let mut run = run(desired, template, destination, request.source.clone(), (request.ordinal, request.request_uid));
    if let Some(Value::Object(affinity)) = &mut run.affinity {
        affinity.remove("podAntiAffinity");
    }
    let mut document = job(desired, &Run { made_of: Some(request.request_uid.to_owned()), ..run });
    set_variable(&mut document, SEEN_REVISION_VARIABLE, &request.seen_revision.to_string());
    document
}

/// A restore connects to no member, and the Secret of a `QuorateUser` does not exist before its cluster.
fn without_login(destination: &DestinationSpec) -> DestinationSpec {
    let mut destination = destination.clone();
    let login = ["QUORATECTL_USER", "QUORATECTL_PASSWORD", "ETCDCTL_USER", "ETCDCTL_PASSWORD"];
    destination.pods.env.retain(|variable| !login.contains(&variable.name.as_str()));
    destination
}

/// The member id and the cluster id are derived from `token`.
fn run<'a>(
    desired: &Desired,
    template: &'a Template,
    destination: &'a DestinationSpec,
    source: BootstrapSpec,
    (ordinal, token): (u32, &str),
) -> Run<'a> {
    let (member, peer_url) = (desired.pod(ordinal), desired.peer_url(ordinal));
    let mut arguments = vec!["restore".to_owned()];
    let BootstrapSpec { backup, etcd_snapshot } = source;
    match etcd_snapshot {
        Some(snapshot) => {
            arguments.extend([format!("{}/{}", url(destination), snapshot.path), "--etcd-snapshot".to_owned()]);
        }
        None => {
            let BackupSourceSpec { name, time, revision, timeline, allow_incomplete, if_exists, .. } =
                backup.unwrap_or_default();
            arguments.push(url(destination));
            arguments.extend(name);
            arguments.extend(time.map(|time| format!("--to-time={}", time.0)));
            arguments.extend(revision.map(|revision| format!("--to-revision={revision}")));
            arguments.extend(timeline.map(|timeline| format!("--timeline={timeline}")));
            arguments.extend((allow_incomplete == Some(true)).then(|| "--allow-incomplete".to_owned()));
            arguments.extend((if_exists == Some(true)).then(|| "--allow-empty".to_owned()));
        }
    }
    arguments.extend([
        "--once".to_owned(),
        format!("--scratch-dir={VOLUME_PATH}"),
        format!("--data-dir={VOLUME_PATH}/data"),
        format!("--name={member}"),
        format!("--initial-cluster={member}={peer_url}"),
        format!("--initial-cluster-token={token}"),
        format!("--initial-advertise-peer-urls={peer_url}"),
    ]);
    let volume = |claim: Claim, path: &str| {
        let volume =
            json!({"name": claim.name(), "persistentVolumeClaim": {"claimName": desired.claim(claim, ordinal)}});
        (volume, json!({"name": claim.name(), "mountPath": path}))
    };
    let mut both = vec![volume(Claim::Data, VOLUME_PATH)];
    if desired.storage.wal.is_some() {
        arguments.push(format!("--wal-dir={WAL_PATH}/wal"));
        both.push(volume(Claim::Wal, WAL_PATH));
    }
    let (volumes, mounts) = both.into_iter().unzip();
    Run {
        name: restore_name(desired),
        owner: owner_reference(desired),
        made_of: None,
        destination,
        template,
        resources: &template.pods.resources,
        arguments,
        volumes,
        mounts,
        affinity: affinity(desired, &template.pods),
        kept_seconds: RETRY_SECONDS,
    }
}
