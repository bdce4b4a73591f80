//! Observes the members' PVCs: which member each belongs to, its size, and the progress of its expansion.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimSpec};
use kube::{Api, Client, ResourceExt};

use crate::crd::{
    ANNOTATION_CLAIM_UID, ANNOTATION_CLUSTER_ID, ANNOTATION_DISK_ID, ANNOTATION_MEMBER_ID, ANNOTATION_METADATA,
    ANNOTATION_RESIZED_AT,
};
use crate::desired::Desired;
use crate::desired::claim::Claim;
use crate::observed::{ObservedRecord, ObservedVolume, VolumeAnnotations};
use crate::record::BoundVolumes;

use super::nodes::allowed;

/// The PVCs of one kind, by ordinal.
pub fn volumes(desired: &Desired, kind: Claim, claims: &[PersistentVolumeClaim]) -> BTreeMap<u32, ObservedVolume> {
    let of_kind = |claim: &PersistentVolumeClaim| {
        let name = claim.name_any();
        let ordinal = desired.ordinal(name.strip_prefix(kind.name())?.strip_prefix('-')?)?;
        Some((ordinal, volume_seen(claim)))
    };
    claims.iter().filter_map(of_kind).collect()
}

/// The PersistentVolumes of the members' PVCs. A binding never changes, so those in the record are not read again.
pub(super) async fn bound(
    client: &Client,
    desired: &Desired,
    record: &ObservedRecord,
    claims: &[PersistentVolumeClaim],
) -> Result<BoundVolumes, kube::Error> {
    let mut bound = BoundVolumes::new();
    let Some(record) = record.record() else { return Ok(bound) };
    let names: Vec<String> = record.members.iter().flat_map(|member| desired.claims(member.ordinal)).collect();
    let volumes: Api<PersistentVolume> = Api::all(client.clone());
    for claim in claims.iter().filter(|claim| names.contains(&claim.name_any()) && capacity(claim).is_some()) {
        let uid = claim.uid().filter(|uid| !record.bound_volumes.contains_key(uid));
        let name = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
        let Some((uid, name)) = uid.zip(name) else { continue };
        let volume = allowed(volumes.get_metadata_opt(name).await)?.flatten();
        bound.insert(uid, volume.and_then(|volume| volume.uid()));
    }
    Ok(bound)
}

fn volume_seen(claim: &PersistentVolumeClaim) -> ObservedVolume {
    let annotation = |key: &str| claim.annotations().get(key);
    let mark = || {
        Some(VolumeAnnotations {
            cluster_id: annotation(ANNOTATION_CLUSTER_ID)?.parse().ok()?,
            member_id: annotation(ANNOTATION_MEMBER_ID)?.parse().ok()?,
            disk_id: annotation(ANNOTATION_DISK_ID)?.clone(),
        })
    };
    ObservedVolume {
        uid: claim.uid().unwrap_or_default(),
        resource_version: claim.resource_version().unwrap_or_default(),
        deleting: claim.metadata.deletion_timestamp.is_some(),
        lost: claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Lost"),
        request: request(claim.spec.as_ref()).unwrap_or_default(),
        class: claim.spec.as_ref().and_then(|spec| spec.storage_class_name.clone()),
        dynamic: annotation("volume.kubernetes.io/storage-provisioner").is_some(),
        capacity: capacity(claim),
        growth: growth(claim),
        resized_at: annotation(ANNOTATION_RESIZED_AT).and_then(|at| at.parse().ok()),
        marked: mark(),
        metadata: annotation(ANNOTATION_METADATA).cloned(),
        names_claim: annotation(ANNOTATION_CLAIM_UID).is_some(),
        copy_of: annotation(ANNOTATION_CLAIM_UID).filter(|uid| Some(*uid) != claim.metadata.uid.as_ref()).cloned(),
    }
}

/// The requested size.
pub(super) fn request(spec: Option<&PersistentVolumeClaimSpec>) -> Option<String> {
    let requests = spec?.resources.as_ref()?.requests.as_ref()?;
    requests.get("storage").map(|size| size.0.clone())
}

fn capacity(claim: &PersistentVolumeClaim) -> Option<String> {
    claim.status.as_ref()?.capacity.as_ref()?.get("storage").map(|capacity| capacity.0.clone())
}

/// Remedies for a stuck expansion.
const RESTART: &str =
    "some drivers do that only when the pod is restarted, for example by a QuorateOperation with `restart`";
const REVERT: &str = "you can revert the size in the spec as long as the volume has not grown";

/// What an expansion is waiting for, according to the PVC's conditions and allocated resource status.
fn growth(claim: &PersistentVolumeClaim) -> String {
    let status = claim.status.as_ref();
    let conditions = || {
        let all = status.iter().flat_map(|status| status.conditions.iter().flatten());
        all.filter(|one| one.status == "True")
    };
    let allocated = status.and_then(|status| status.allocated_resource_statuses.as_ref()?.get("storage"));
    let states: Vec<&str> = conditions().map(|one| one.type_.as_str()).chain(allocated.map(String::as_str)).collect();
    let is = |state: &str| states.iter().any(|one| one.contains(state));
    let awaited = if is("Infeasible") {
        format!("its driver cannot expand it; {REVERT}")
    } else if is("ResizeError") {
        format!("its driver failed to expand it; {RESTART}; {REVERT}")
    } else if is("NodeResizeInProgress") {
        "the volume has grown, and the node is expanding its file system".to_owned()
    } else if is("FileSystemResizePending") || is("NodeResizePending") {
        format!("the volume has grown, and is waiting for the node to expand its file system; {RESTART}")
    } else if is("Resizing") || is("ControllerResizeInProgress") {
        "its driver is expanding the volume".to_owned()
    } else {
        // The API server accepts the request only if the storage class allows expansion.
        format!("its driver has not started to expand it; {RESTART}")
    };
    let messages = conditions().filter_map(|one| one.message.as_deref());
    let reported: Vec<&str> = messages.filter(|message| !message.is_empty()).collect();
    if reported.is_empty() { awaited } else { format!("{awaited} ({})", reported.join("; ")) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::children::statefulset;
    use super::*;
    use crate::plan::fixture;

    #[test]
    fn expanding_pvc_reports_what_it_is_waiting_for() {
        let reported = |status: Value| {
            growth(&serde_json::from_value(json!({"metadata": {"name": "data-main-0"}, "status": status})).unwrap())
        };
        let condition = |kind: &str, message: &str| json!({"type": kind, "status": "True", "message": message});
        assert!(
            reported(json!({}))
                .contains("has not started to expand it; some drivers do that only when the pod is restarted")
        );
        assert_eq!(reported(json!({"conditions": [condition("Resizing", "")]})), "its driver is expanding the volume");
        let pending = reported(json!({"conditions": [condition("FileSystemResizePending", "Waiting for user")]}));
        assert!(
            pending.contains("waiting for the node") && pending.ends_with("`restart` (Waiting for user)"),
            "{pending}"
        );
        let state = |state: &str| reported(json!({"allocatedResourceStatuses": {"storage": state}}));
        assert_eq!(
            state("NodeResizePending"),
            reported(json!({"conditions": [condition("FileSystemResizePending", "")]}))
        );
        assert!(state("NodeResizeInProgress").ends_with("the node is expanding its file system"));
        let rejected = state("ControllerResizeInfeasible");
        assert!(rejected.contains("can revert the size") && !rejected.contains("restart"), "{rejected}");
        let failed = reported(json!({"conditions": [condition("ControllerResizeError", "it is in use")]}));
        assert!(failed.contains("can revert the size") && failed.contains("restart"), "{failed}");
    }

    #[test]
    fn pvcs_are_distinguished_by_name_and_sizes_come_from_their_own_templates() {
        let desired = fixture::desired_with_wal(3);
        let claim = |name: &str, size: &str| json!({"metadata": {"name": name, "uid": name}, "spec": {"resources": {"requests": {"storage": size}}}});
        let names = ["data-main-0", "wal-main-1", "wal-main-10", "data-main", "walls-main-2", "wal-other-3"];
        let claims: Vec<PersistentVolumeClaim> =
            names.iter().map(|name| serde_json::from_value(claim(name, "1Gi")).unwrap()).collect();
        let uids = |kind| -> Vec<(u32, String)> {
            volumes(&desired, kind, &claims).into_iter().map(|(ordinal, volume)| (ordinal, volume.uid)).collect()
        };
        assert_eq!(uids(Claim::Data), [(0, "data-main-0".to_owned())]);
        assert_eq!(uids(Claim::Wal), [(1, "wal-main-1".to_owned()), (10, "wal-main-10".to_owned())]);
        let set = json!({
            "metadata": {"name": "main"},
            "spec": {
                "selector": {}, "serviceName": "main-peers", "template": {},
                "volumeClaimTemplates": [claim("wal", "1Gi"), claim("data", "7Gi")],
            },
        });
        let sizes = statefulset(&desired, &serde_json::from_value(set).unwrap()).claim_sizes;
        assert_eq!(sizes, BTreeMap::from([(Claim::Data, "7Gi".to_owned()), (Claim::Wal, "1Gi".to_owned())]));
    }
}
