//! Writes the status of a `QuorateOperation`, and deletes the object some time after it has finished.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::api::{ApiResource, DynamicObject, Patch};
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;

use crate::crd::operation::{OperationPhase, QuorateOperation, QuorateOperationStatus};
use crate::crd::progress::Progress;
use crate::crd::{GROUP, whole_seconds};
use crate::observed::OperationRequestStatus;
use crate::plan::request_without_cluster;
use crate::reason::RequestReason;

use super::{Context, Error, as_operator, only};

/// Makes the cluster the owner of the `QuorateOperation`, so that both are deleted together.
pub async fn own(context: &Context<'_>, name: &str, uid: &str, resource_version: &str) -> Result<(), Error> {
    let (desired, version) = (context.desired, format!("{GROUP}/v1alpha1"));
    let owner = json!({"apiVersion": version, "kind": "QuorateCluster", "name": desired.name, "uid": desired.uid});
    let metadata = json!({"uid": uid, "resourceVersion": resource_version, "ownerReferences": [owner]});
    api(context).patch(name, &as_operator(), &Patch::Merge(json!({"metadata": metadata}))).await?;
    Ok(())
}

/// Writes the status of a `QuorateOperation`.
pub async fn write_status(
    context: &Context<'_>,
    name: &str,
    uid: &str,
    resource_version: &str,
    status: &OperationRequestStatus,
) -> Result<(), Error> {
    patch_operation_status(&api(context), name, uid, resource_version, status).await?;
    Ok(())
}

/// Reports in the status of a `QuorateOperation` that its cluster does not exist, conditional on the version that was
/// read.
pub async fn report_no_cluster(client: &Client, namespace: &str, request: &DynamicObject) -> Result<(), kube::Error> {
    let cluster = request.data["spec"]["cluster"].as_str().unwrap_or_default();
    let (uid, resource_version) = (request.uid().unwrap_or_default(), request.resource_version().unwrap_or_default());
    let (api, status) = (requests(client, namespace), request_without_cluster(cluster));
    patch_operation_status(&api, &request.name_any(), &uid, &resource_version, &status).await
}

async fn patch_operation_status(
    api: &Api<DynamicObject>,
    name: &str,
    uid: &str,
    resource_version: &str,
    status: &OperationRequestStatus,
) -> Result<(), kube::Error> {
    let metadata = json!({"uid": uid, "resourceVersion": resource_version});
    let document = json!({"metadata": metadata, "status": to_status(status, Timestamp::now())});
    api.patch_status(name, &as_operator(), &Patch::Merge(document)).await.map(drop)
}

/// Deletes a `QuorateOperation`.
pub async fn delete(context: &Context<'_>, name: &str, uid: &str, resource_version: &str) -> Result<(), Error> {
    api(context).delete(name, &only(uid, Some(resource_version))).await?;
    Ok(())
}

fn to_status(status: &OperationRequestStatus, now: Timestamp) -> QuorateOperationStatus {
    let kind = match status.phase {
        OperationPhase::Complete => Some("Complete"),
        OperationPhase::Failed => Some("Failed"),
        OperationPhase::Waiting | OperationPhase::Running => None,
    };
    let condition = |kind: &str| Condition {
        type_: kind.to_owned(),
        status: "True".to_owned(),
        reason: status.reason.clone(),
        message: status.message.clone(),
        observed_generation: None,
        last_transition_time: whole_seconds(status.finished_at.unwrap_or(now)),
    };
    let progress = match status.phase {
        OperationPhase::Complete => Progress::Ready,
        OperationPhase::Failed => Progress::Stalled,
        // A fence has its effect while it runs.
        OperationPhase::Running if status.reason == RequestReason::Fenced => Progress::Ready,
        OperationPhase::Waiting | OperationPhase::Running => Progress::Reconciling,
    };
    let since = whole_seconds(status.finished_at.or(status.started_at).unwrap_or(now));
    let standard = progress.conditions(&status.reason, &status.message, &[], &since);
    QuorateOperationStatus {
        phase: status.phase,
        reason: status.reason.clone(),
        message: status.message.clone(),
        before: status.before.clone(),
        started_at: status.started_at.map(whole_seconds),
        finished_at: status.finished_at.map(whole_seconds),
        conditions: kind.into_iter().map(condition).chain(standard).collect(),
    }
}

fn api(context: &Context<'_>) -> Api<DynamicObject> {
    requests(context.client, &context.desired.namespace)
}

fn requests(client: &Client, namespace: &str) -> Api<DynamicObject> {
    let resource = ApiResource::erase::<QuorateOperation>(&());
    Api::namespaced_with(client.clone(), namespace, &resource)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    use super::*;

    #[test]
    fn an_operation_has_conditions_and_times_are_whole_seconds() {
        let at = |time: &str| -> Timestamp { time.parse().unwrap() };
        let status = |phase, finished_at| OperationRequestStatus {
            phase,
            reason: "QuorumAtRisk".to_owned(),
            message: "main-1 is not ready".to_owned(),
            before: None,
            started_at: Some(at("2026-01-01T00:00:00.5Z")),
            finished_at,
        };
        let now = at("2026-01-01T00:01:00Z");
        let running = to_status(&status(OperationPhase::Running, None), now);
        assert_eq!(running.started_at, Some(Time(at("2026-01-01T00:00:00Z"))));
        let shown: Vec<_> = running.conditions.iter().map(|one| (one.type_.as_str(), one.status.as_str())).collect();
        assert_eq!(shown, [("Ready", "False"), ("Reconciling", "True")]);
        let failed = to_status(&status(OperationPhase::Failed, Some(now)), now);
        let condition = &failed.conditions[0];
        assert_eq!((condition.type_.as_str(), condition.status.as_str()), ("Failed", "True"));
        assert_eq!((&condition.reason, &condition.message), (&failed.reason, &failed.message));
    }
}
