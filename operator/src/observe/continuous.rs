//! Observes continuous backup: its Deployment, why it has no running pod, and the lag that the pod reports.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::{Either, select};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};
use quorate_api::backup::FailureReason;
use serde_json::json;
use tokio::time::timeout;

use crate::desired::Desired;
use crate::kubernetes::plain;
use crate::observed::{Failure, FollowReport, ObservedContinuousBackup, failure};
use crate::reason::BackupReason;
use crate::render;
use crate::render::job::continuous::{ANNOTATION_DESTINATION, STATUS_PORT, name, selector};

use super::pods::has_failed;
use super::{http, pod_problem};

/// How long to wait for the pod after the members have responded. It responds from memory, and every reconcile waits
/// for it.
const LATER_MAX: Duration = Duration::from_millis(250);

/// Reads the continuous backup Deployment.
pub async fn deployment(client: &Client, desired: &Desired) -> Result<Option<Deployment>, kube::Error> {
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), &desired.namespace);
    match deployments.get_opt(&name(desired)).await {
        // The RBAC permissions are those of an earlier release. Creating the Deployment reports that.
        Err(kube::Error::Api(status)) if status.code == 403 => Ok(None),
        done => done,
    }
}

/// The state according to Kubernetes; `None` if there is no Deployment or lag is not tracked. An error does not fail
/// the reconcile, and is reported only once the lag has been unknown for long.
pub async fn seen(client: &Client, desired: &Desired) -> Option<ObservedContinuousBackup> {
    if !desired.ships_changes() {
        return None;
    }
    read(client, desired).await.unwrap_or_else(|error| {
        tracing::warn!(cluster = %desired.owner_name(), error = plain(&error), "cannot read the state of continuous backup");
        let problem = Failure::new(
            FailureReason::NoAnswer,
            "cannot read the state of the continuous backup pod from the API server",
        );
        Some(ObservedContinuousBackup { trouble: Some(problem), ..ObservedContinuousBackup::default() })
    })
}

async fn read(client: &Client, desired: &Desired) -> Result<Option<ObservedContinuousBackup>, kube::Error> {
    let Some(deployment) = deployment(client, desired).await? else { return Ok(None) };
    let pods: Api<Pod> = Api::namespaced(client.clone(), &desired.namespace);
    let pods = pods.list(&ListParams::default().labels(&selector(desired))).await?.items;
    let mut seen = judge(desired, &deployment, &pods);
    if let Some((uid, since)) = pod_problem::stuck(&pods, Timestamp::now()).first()
        && seen.trouble.is_none()
    {
        let warning = pod_problem::warning(client, desired, uid, *since).await?;
        seen.trouble = warning.map(|warning| Failure::new(BackupReason::NotRunning, warning.text));
    }
    Ok(Some(seen))
}

/// Queries the pod's lag concurrently with `members`, and returns the result of `members`.
pub async fn ask_beside<T>(seen: Option<&mut ObservedContinuousBackup>, members: impl Future<Output = T>) -> T {
    let Some(seen) = seen else { return members.await };
    let address = seen.address.as_ref().and_then(|address| address.parse::<IpAddr>().ok());
    let report = async { fetch_report(SocketAddr::new(address?, STATUS_PORT)).await };
    seen.asked_at = Timestamp::now();
    let (responses, report) = concurrently(members, report).await;
    seen.report = report;
    responses
}

/// Waits for the members, and at most `LATER_MAX` longer for the pod.
async fn concurrently<T>(
    members: impl Future<Output = T>,
    report: impl Future<Output = Option<FollowReport>>,
) -> (T, Option<FollowReport>) {
    let members = std::pin::pin!(members);
    let report = std::pin::pin!(report);
    match select(members, report).await {
        Either::Left((responses, report)) => (responses, timeout(LATER_MAX, report).await.ok().flatten()),
        Either::Right((report, members)) => (members.await, report),
    }
}

async fn fetch_report(pod: SocketAddr) -> Option<FollowReport> {
    let response = http::ask(pod, "/status").await.ok()?;
    serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()
}

fn judge(desired: &Desired, deployment: &Deployment, pods: &[Pod]) -> ObservedContinuousBackup {
    if !render::is_ours(desired, &json!(deployment)) {
        let name = name(desired);
        let message = format!(
            "Deployment {name} exists and was not created for this QuorateCluster: delete it with `kubectl \
             delete deployments {name} -n {}`",
            desired.namespace
        );
        return ObservedContinuousBackup {
            trouble: Some(Failure::new(BackupReason::NameConflict, message)),
            ..ObservedContinuousBackup::default()
        };
    }
    // During an update there are briefly two pods.
    let live = pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none());
    let Some(pod) = live.max_by_key(|pod| (is_ready(pod), pod.creation_timestamp().map(|at| at.0))) else {
        let mut conditions = deployment.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let rejected = conditions.find(|one| one.type_ == "ReplicaFailure" && one.status == "True");
        let problem = rejected
            .map(|rejected| Failure::new(BackupReason::Refused, rejected.message.as_deref().unwrap_or_default()));
        return ObservedContinuousBackup { trouble: problem, ..ObservedContinuousBackup::default() };
    };
    let address = pod.status.as_ref().and_then(|status| status.pod_ip.clone());
    let destination = pod.annotations().get(ANNOTATION_DESTINATION).cloned();
    ObservedContinuousBackup {
        address,
        destination,
        is_ready: is_ready(pod),
        trouble: problem(pod),
        ..ObservedContinuousBackup::default()
    }
}

fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|one| one.type_ == "Ready" && one.status == "True")
}

/// Why the pod's container last exited, or has not started.
fn problem(pod: &Pod) -> Option<Failure> {
    let container = super::jobs::own_container(pod);
    let states = container.into_iter().flat_map(|container| [&container.state, &container.last_state]).flatten();
    let ended = states.filter_map(|state| state.terminated.as_ref()).find(|ended| has_failed(ended));
    match ended {
        Some(ended) if ended.reason.as_deref() == Some("OOMKilled") => {
            let message =
                "the pod exceeded its memory limit: raise spec.backup.destination.pods.resources.limits.memory";
            Some(Failure::new(FailureReason::OutOfMemory, message))
        }
        Some(ended) => Some(failure(ended.message.as_deref(), "the continuous backup pod exited; see its log")),
        None => Some(pod_problem::problem(pod))
            .filter(|why| !why.is_empty())
            .map(|why| Failure::new(BackupReason::NotRunning, why)),
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use axum::Router;
    use axum::routing::get;
    use serde_json::Value;
    use tokio::net::TcpListener;
    use tokio::sync::oneshot;

    use super::*;
    use crate::plan::fixture;

    #[tokio::test]
    async fn pod_reports_its_lag() {
        let report = r#"{"revision":9,"behindRevisions":2,"behindSeconds":3,"reason":"PlaceFull","message":"no room"}"#;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let pod = listener.local_addr().unwrap();
        let status = Router::new().route("/status", get(move || async move { report }));
        tokio::spawn(async move { axum::serve(listener, status).await });
        let response = fetch_report(pod).await.unwrap();
        assert_eq!(
            (response.behind_revisions, response.behind_seconds, response.reason.as_str()),
            (2, Some(3), "PlaceFull")
        );
    }

    #[tokio::test]
    async fn pod_is_queried_concurrently_and_an_unresponsive_one_barely_delays_the_members() {
        let (reason, message) = (String::new(), String::new());
        let report =
            FollowReport { behind_revisions: 2, behind_seconds: Some(3), reason, message, ..Default::default() };
        let (asked, is_asked) = oneshot::channel();
        let asks = async {
            asked.send(()).unwrap();
            Some(report.clone())
        };
        // These members respond only after the pod has been queried.
        assert_eq!(concurrently(is_asked, asks).await, (Ok(()), Some(report.clone())));
        assert_eq!(concurrently(ready("members"), pending()).await, ("members", None));
    }

    fn pod(name: &str, ready: bool, state: Value, last: Value) -> Pod {
        let container = json!({
            "name": "quoratectl", "image": "", "imageID": "", "ready": ready, "restartCount": 1, "state": state, "lastState": last,
        });
        let condition = json!({"type": "Ready", "status": if ready { "True" } else { "False" }});
        let status = json!({"podIP": "10.0.0.9", "conditions": [condition], "containerStatuses": [container]});
        serde_json::from_value(json!({"metadata": {"name": name}, "status": status})).unwrap()
    }

    #[test]
    fn pod_that_does_not_run_is_reported_with_a_reason() {
        let desired = fixture::desired(3);
        let deployment = |uid: &str, conditions: Value| -> Deployment {
            let owner =
                json!({"apiVersion": "v1", "kind": "QuorateCluster", "name": "main", "uid": uid, "controller": true});
            let status = json!({"conditions": conditions});
            serde_json::from_value(json!({"metadata": {"ownerReferences": [owner]}, "status": status})).unwrap()
        };
        let (ours, running) = (deployment("uid-1", json!([])), || json!({"running": {}}));
        let reason = |deployment: &Deployment, pods: &[Pod]| {
            judge(&desired, deployment, pods).trouble.map(|problem| problem.reason).unwrap_or_default()
        };
        assert_eq!(reason(&deployment("other", json!([])), &[]), "NameConflict");
        let mut owned = deployment("uid-1", json!([]));
        owned.metadata.owner_references.as_mut().unwrap()[0].controller = None;
        assert_eq!(reason(&owned, &[]), "NameConflict", "something else may control it");
        let quota = json!([{"type": "ReplicaFailure", "status": "True", "message": "exceeded quota"}]);
        assert_eq!(reason(&deployment("uid-1", quota), &[]), "Refused");
        assert_eq!(reason(&ours, &[]), "", "it will be made soon");
        let ended = |message: &str| json!({"terminated": {"exitCode": 1, "message": message}});
        let rejected = ended("{\"reason\":\"PlaceRefuses\",\"message\":\"the bucket refuses\"}");
        let waits = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        assert_eq!(reason(&ours, &[pod("a", false, waits, rejected.clone())]), "PlaceRefuses");
        let killed = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
        assert_eq!(reason(&ours, &[pod("a", false, running(), killed)]), "OutOfMemory");
        let unmade = json!({"waiting": {"reason": "CreateContainerConfigError", "message": "secret not found"}});
        assert_eq!(reason(&ours, &[pod("a", false, unmade, json!({}))]), "NotRunning");
        // Of two pods, the ready one counts.
        let both = [pod("new", false, running(), rejected), pod("old", true, running(), json!({}))];
        let seen = judge(&desired, &ours, &both);
        assert_eq!((seen.is_ready, seen.trouble, seen.address.as_deref()), (true, None, Some("10.0.0.9")));
    }
}
