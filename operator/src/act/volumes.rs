//! Creates, annotates, resizes and deletes PVCs. Every change is conditional on the UID and resource version that were
//! read.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Api;
use kube::api::Patch;
use serde_json::{Value, json};

use crate::crd::embedded::Metadata;
use crate::crd::{
    ANNOTATION_CLAIM_UID, ANNOTATION_CLUSTER_ID, ANNOTATION_DISK_ID, ANNOTATION_MEMBER_ID, ANNOTATION_METADATA,
    ANNOTATION_RESIZED_AT, whole_seconds,
};
use crate::observed::VolumeAnnotations;

use super::{Context, Error, as_operator, only};
use crate::kubernetes::parameters;

/// Creates PVCs for future pods. Existing PVCs are left unchanged.
pub async fn create(context: &Context<'_>, claims: Vec<Value>) -> Result<(), Error> {
    for claim in claims {
        let claim = serde_json::from_value(claim).expect("the document has a PVC's fields");
        match api(context).create(&parameters(), &claim).await {
            Ok(_) => {}
            Err(kube::Error::Api(status)) if status.is_already_exists() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Annotates the PVC with the identity of the member whose data it holds.
pub async fn mark(
    context: &Context<'_>,
    claim: &str,
    uid: &str,
    resource_version: &str,
    mark: &VolumeAnnotations,
) -> Result<(), Error> {
    let patch = json!({
        "metadata": {
            "uid": uid,
            "resourceVersion": resource_version,
            "annotations": {
                ANNOTATION_CLUSTER_ID: mark.cluster_id.to_string(),
                ANNOTATION_MEMBER_ID: mark.member_id.to_string(),
                ANNOTATION_DISK_ID: mark.disk_id,
                ANNOTATION_CLAIM_UID: uid,
            },
        },
    });
    api(context).patch(claim, &as_operator(), &Patch::Merge(patch)).await?;
    Ok(())
}

/// Replaces the labels and annotations in `before`, which are JSON, by those of the spec.
pub(super) async fn label(
    context: &Context<'_>,
    claim: &str,
    (uid, resource_version): (&str, &str),
    before: Option<&str>,
) -> Result<(), Error> {
    let storage = &context.desired.storage;
    let before: Metadata = before.and_then(|before| serde_json::from_str(before).ok()).unwrap_or_default();
    let mut metadata = json!({"uid": uid, "resourceVersion": resource_version});
    before.labels.keys().for_each(|key| metadata["labels"][key] = Value::Null);
    before.annotations.keys().for_each(|key| metadata["annotations"][key] = Value::Null);
    storage.metadata.add_to(&mut metadata);
    metadata["annotations"][ANNOTATION_METADATA] = json!(storage.metadata_annotation());
    api(context).patch(claim, &as_operator(), &Patch::Merge(json!({"metadata": metadata}))).await?;
    Ok(())
}

/// Requests another size, and notes the time of the request.
pub async fn resize(
    context: &Context<'_>,
    claim: &str,
    uid: &str,
    resource_version: &str,
    size: &str,
) -> Result<(), Error> {
    let annotations = json!({ANNOTATION_RESIZED_AT: whole_seconds(Timestamp::now())});
    let patch = json!({
        "metadata": {"uid": uid, "resourceVersion": resource_version, "annotations": annotations},
        "spec": {"resources": {"requests": {"storage": size}}},
    });
    api(context).patch(claim, &as_operator(), &Patch::Merge(patch)).await?;
    Ok(())
}

/// Deletes the PVC.
pub async fn delete(context: &Context<'_>, claim: &str, uid: &str, resource_version: &str) -> Result<(), Error> {
    api(context).delete(claim, &only(uid, Some(resource_version))).await?;
    Ok(())
}

fn api(context: &Context<'_>) -> Api<PersistentVolumeClaim> {
    Api::namespaced(context.client.clone(), &context.desired.namespace)
}
