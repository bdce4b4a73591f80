//! Reads the backups of a cluster and their schedules.

use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Api, Client, Resource};
use serde_json::Value;

use crate::crd::backup::{QuorateBackup, QuorateBackupSpec, QuorateBackupStatus};
use crate::crd::schedule::{QuorateBackupSchedule, QuorateBackupScheduleSpec, QuorateBackupScheduleStatus};
use crate::desired::Desired;
use crate::kubernetes::plain;
use crate::observed::{BackupListError, Failure, ObservedBackup, ObservedSchedule};
use crate::reason::BackupReason;

/// The backups of a cluster, the oldest first.
pub async fn made(client: &Client, namespace: &str, cluster: &str) -> Result<Vec<ObservedBackup>, kube::Error> {
    let all = list::<QuorateBackup>(client, namespace, cluster).await;
    Ok(in_order(as_far_as_permitted(all)?, cluster))
}

/// Reads the backups for a cluster reconcile. An error is not fatal: only steps that depend on backups wait.
pub async fn seen(client: &Client, desired: &Desired) -> (Vec<ObservedBackup>, Option<BackupListError>) {
    if desired.backup.is_none() {
        return (Vec::new(), None);
    }
    let list = || list::<QuorateBackup>(client, &desired.namespace, &desired.name);
    let mut all = list().await;
    // Retry once, so that a single error is not reported to users. A timeout is not retried, because it has delayed the
    // reconcile enough.
    if matches!(&all, Err(error @ kube::Error::Api(_)) if unread(error).may_pass) {
        all = list().await;
    }
    match all {
        Ok(all) => (in_order(all, &desired.name), None),
        Err(error) => {
            tracing::warn!(cluster = %desired.owner_name(), error = plain(&error), "cannot list the cluster's backups");
            (Vec::new(), Some(unread(&error)))
        }
    }
}

/// The backup schedules of a cluster, by name.
pub async fn schedules(client: &Client, namespace: &str, cluster: &str) -> Result<Vec<ObservedSchedule>, kube::Error> {
    let all = as_far_as_permitted(list::<QuorateBackupSchedule>(client, namespace, cluster).await)?;
    Ok(all.into_iter().filter_map(schedule).filter(|schedule| schedule.spec.cluster == cluster).collect())
}

/// Lists the objects of a kind that refer to this cluster, and possibly others. The caller parses each separately, so
/// that one from another release does not hide the rest.
pub(crate) async fn list<K: Resource<DynamicType = ()>>(
    client: &Client,
    namespace: &str,
    cluster: &str,
) -> Result<Vec<DynamicObject>, kube::Error> {
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &ApiResource::erase::<K>(&()));
    match api.list(&ListParams::default().fields(&format!("spec.cluster={cluster}"))).await {
        // The CRD of an earlier release has no such field selector.
        Err(kube::Error::Api(status)) if status.code == 400 => Ok(api.list(&ListParams::default()).await?.items),
        listed => Ok(listed?.items),
    }
}

/// Returns an empty list if the CRDs or the operator's RBAC permissions are those of an earlier release.
fn as_far_as_permitted(listed: Result<Vec<DynamicObject>, kube::Error>) -> Result<Vec<DynamicObject>, kube::Error> {
    match listed {
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => Ok(Vec::new()),
        listed => listed,
    }
}

/// Describes a list error for users. The text is stable, because every status change triggers a reconcile.
fn unread(error: &kube::Error) -> BackupListError {
    let (reason, why, may_pass) = match error {
        kube::Error::Api(status) if status.code == 403 => {
            let remedy = "apply the RBAC rules in config/operator.yaml";
            (
                BackupReason::NotPermitted,
                format!("the operator lacks an RBAC permission ({}): {remedy}", status.message),
                false,
            )
        }
        kube::Error::Api(status) if status.code == 404 => {
            (BackupReason::NotDefined, "the QuorateBackup CRD is not installed: apply crds/".to_owned(), false)
        }
        kube::Error::Api(status) => (
            BackupReason::NotRead,
            format!("the API server returned error {}; see the operator's log", status.code),
            true,
        ),
        _ => (BackupReason::NotRead, "the API server does not respond; see the operator's log".to_owned(), true),
    };
    let message = format!("cannot list the backups, because {why}");
    BackupListError { why: Failure::new(reason, message), may_pass }
}

fn in_order(all: Vec<DynamicObject>, cluster: &str) -> Vec<ObservedBackup> {
    let mut made: Vec<ObservedBackup> =
        all.into_iter().filter_map(backup).filter(|backup| backup.spec.cluster == cluster).collect();
    made.sort_by(|one, other| (one.created_at, &one.name).cmp(&(other.created_at, &other.name)));
    made
}

fn backup(object: DynamicObject) -> Option<ObservedBackup> {
    let DynamicObject { metadata, mut data, .. } = object;
    if metadata.deletion_timestamp.is_some() {
        return None;
    }
    let spec: QuorateBackupSpec = serde_json::from_value(data["spec"].take()).ok()?;
    // A backup with an unparsable status may have finished. It is ignored, so that it does not run again.
    let status: Option<QuorateBackupStatus> = read(data["status"].take())?;
    Some(ObservedBackup {
        name: metadata.name?,
        uid: metadata.uid?,
        resource_version: metadata.resource_version?,
        created_at: metadata.creation_timestamp.map(|at| at.0),
        spec,
        status: status.unwrap_or_default(),
    })
}

fn schedule(object: DynamicObject) -> Option<ObservedSchedule> {
    let DynamicObject { metadata, mut data, .. } = object;
    if metadata.deletion_timestamp.is_some() {
        return None;
    }
    let spec: QuorateBackupScheduleSpec = serde_json::from_value(data["spec"].take()).ok()?;
    let status: Option<QuorateBackupScheduleStatus> = read(data["status"].take())?;
    Some(ObservedSchedule {
        name: metadata.name?,
        uid: metadata.uid?,
        resource_version: metadata.resource_version?,
        generation: metadata.generation,
        spec,
        status: status.unwrap_or_default(),
    })
}

/// `Some(None)` means that no status has been written yet.
fn read<T: serde::de::DeserializeOwned>(status: Value) -> Option<Option<T>> {
    serde_json::from_value(status).ok()
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use axum::extract::State;
    use axum::http::{StatusCode, Uri};
    use axum::{Json, Router};
    use serde_json::json;

    use super::*;
    use crate::backup::fixture::asks;
    use crate::crd::backup::BackupPhase;
    use crate::plan::fixture;

    fn object(status: Value) -> DynamicObject {
        let metadata = json!({"name": "b", "uid": "1", "resourceVersion": "7"});
        let spec = json!({"cluster": "main", "retention": {"keepLast": 3}});
        let kind = "QuorateBackup";
        let object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec, "status": status});
        serde_json::from_value(object).unwrap()
    }

    #[test]
    fn backup_without_a_status_waits_and_one_with_an_unknown_status_is_left_alone() {
        let fresh = backup(object(Value::Null)).unwrap();
        assert_eq!((fresh.status.phase, fresh.spec.retention.keep_last), (BackupPhase::Waiting, Some(3)));
        let running = backup(object(json!({"phase": "Running", "startedAt": "2026-01-01T00:00:00Z"}))).unwrap();
        assert_eq!(running.status.phase, BackupPhase::Running);
        assert_eq!(backup(object(json!({"phase": "Archived"}))), None);
    }

    /// The mock API server's responses to lists with and without the cluster field selector.
    #[derive(Clone)]
    struct Server {
        selected: Vec<StatusCode>,
        all: StatusCode,
    }

    /// The backups that a reconcile observes, and the number of requests that it takes.
    async fn seen_of(server: Server) -> (Vec<String>, Option<BackupListError>, usize) {
        let asked = Arc::new(Mutex::new(Vec::<bool>::new()));
        let respond = |State((server, asked)): State<(Server, Arc<Mutex<Vec<bool>>>)>, uri: Uri| async move {
            let is_selected = uri.query().is_some_and(|query| query.contains("fieldSelector=spec.cluster%3Dmain"));
            let mut asked = asked.lock().unwrap();
            let code = if is_selected { server.selected[asked.len()] } else { server.all };
            asked.push(is_selected);
            let mut other = object(Value::Null);
            (other.metadata.name, other.data["spec"]["cluster"]) = (Some("of-another".to_owned()), json!("other"));
            let items = if is_selected { vec![object(Value::Null)] } else { vec![other, object(Value::Null)] };
            let body = match code {
                StatusCode::OK => json!({"apiVersion": "v1", "kind": "List", "metadata": {}, "items": items}),
                code => json!({
                    "apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "", "code": code.as_u16(),
                    "message": "User \"operator\" cannot list resource \"quoratebackups\"",
                }),
            };
            (code, Json(body))
        };
        let router: Router = Router::new().fallback(respond).with_state((server, asked.clone()));
        let desired = Desired { backup: Some(asks("0 0 * * *")), ..fixture::desired(1) };
        let (made, unread) = seen(&Client::new(router, "team"), &desired).await;
        let requests = asked.lock().unwrap().len();
        (made.into_iter().map(|one| one.name).collect(), unread, requests)
    }

    #[tokio::test]
    async fn backups_are_listed_by_field_selector_or_in_full_if_the_crd_lacks_it() {
        let ours = vec!["b".to_owned()];
        for (selected, requests) in [(StatusCode::OK, 1), (StatusCode::BAD_REQUEST, 2)] {
            let server = Server { selected: vec![selected], all: StatusCode::OK };
            assert_eq!(seen_of(server).await, (ours.clone(), None, requests));
        }
    }

    #[tokio::test]
    async fn list_errors_are_reported_with_their_cause_and_do_not_fail_the_reconcile() {
        let (busy, all) = (StatusCode::INTERNAL_SERVER_ERROR, StatusCode::OK);
        let passed = seen_of(Server { selected: vec![busy, StatusCode::OK], all }).await;
        assert_eq!((passed.0.len(), passed.1), (1, None), "it was an accident");
        for (selected, reason, message) in [
            (vec![busy, busy], "NotRead", "error 500"),
            (vec![StatusCode::FORBIDDEN], "NotPermitted", "cannot list resource \"quoratebackups\""),
            (vec![StatusCode::NOT_FOUND], "NotDefined", "apply crds/"),
        ] {
            let (made, unread, requests) = seen_of(Server { selected: selected.clone(), all }).await;
            let BackupListError { why, may_pass } = unread.unwrap();
            assert_eq!((made.len(), requests, why.reason.as_str()), (0, selected.len(), reason));
            assert!(why.message.contains(message) && may_pass == (reason == "NotRead"), "{}", why.message);
        }
    }
}
