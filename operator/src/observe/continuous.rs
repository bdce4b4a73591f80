//! Looks at what ships every change to the backups: its Deployment, why that has no pod that runs, and how far the pod says that it is.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::{Either, select};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;
use tokio::time::timeout;

use crate::backup::continuous::Shipped;
use crate::backup::{ContinuousSeen, Failure, failure};
use crate::desired::Desired;
use crate::render;
use crate::render::job::continuous::{ANNOTATION_DESTINATION, STATUS_PORT, name, selector};

use super::pods::has_failed;
use super::{question, trouble};

/// The pod may answer so much later than the members. It need not look anything up, and each round waits for it.
const LATER_MAX: Duration = Duration::from_millis(250);

/// Its Deployment.
pub async fn deployment(client: &Client, desired: &Desired) -> Result<Option<Deployment>, kube::Error> {
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), &desired.namespace);
    match deployments.get_opt(&name(desired)).await {
        // The rights are those of an earlier release; creating it says so.
        Err(kube::Error::Api(status)) if status.code == 403 => Ok(None),
        done => done,
    }
}

/// What Kubernetes says of it; `None` while there is no Deployment, or nobody wants to know. An error costs the round nothing else: it is told when
/// nobody has said for long how far the pod is.
pub async fn seen(client: &Client, desired: &Desired) -> Option<ContinuousSeen> {
    if !desired.ships_changes() {
        return None;
    }
    read(client, desired).await.unwrap_or_else(|error| {
        tracing::warn!(cluster = %desired.owner_name(), %error, "what sends its changes to the backups cannot be read");
        let trouble = failed("NoAnswer", "the API server does not tell how the pod is that sends them");
        Some(ContinuousSeen { trouble: Some(trouble), ..ContinuousSeen::default() })
    })
}

async fn read(client: &Client, desired: &Desired) -> Result<Option<ContinuousSeen>, kube::Error> {
    let Some(deployment) = deployment(client, desired).await? else { return Ok(None) };
    let pods: Api<Pod> = Api::namespaced(client.clone(), &desired.namespace);
    let pods = pods.list(&ListParams::default().labels(&selector(desired))).await?.items;
    let mut seen = judge(desired, &deployment, &pods);
    if let Some((uid, since)) = trouble::stuck(&pods, Timestamp::now()).first()
        && seen.trouble.is_none()
    {
        let warning = trouble::warning(client, desired, uid, *since).await?;
        seen.trouble = warning.map(|warning| failed("NotRunning", &warning.text));
    }
    Ok(Some(seen))
}

/// Asks the pod how far it is, while the members are asked. Returns what they answer.
pub async fn ask_beside<T>(seen: Option<&mut ContinuousSeen>, members: impl Future<Output = T>) -> T {
    let Some(seen) = seen else { return members.await };
    let address = seen.address.as_ref().and_then(|address| address.parse::<IpAddr>().ok());
    let report = async { answer(SocketAddr::new(address?, STATUS_PORT)).await };
    seen.asked_at = Timestamp::now();
    let (answers, report) = beside(members, report).await;
    seen.report = report;
    answers
}

/// Waits for the members, and hardly longer for the pod.
async fn beside<T>(
    members: impl Future<Output = T>,
    report: impl Future<Output = Option<Shipped>>,
) -> (T, Option<Shipped>) {
    let members = std::pin::pin!(members);
    let report = std::pin::pin!(report);
    match select(members, report).await {
        Either::Left((answers, report)) => (answers, timeout(LATER_MAX, report).await.ok().flatten()),
        Either::Right((report, members)) => (members.await, report),
    }
}

async fn answer(pod: SocketAddr) -> Option<Shipped> {
    let answer = question::ask(pod, "/status").await.ok()?;
    serde_json::from_str(answer.split_once("\r\n\r\n")?.1).ok()
}

fn failed(reason: &str, message: &str) -> Failure {
    Failure { reason: reason.to_owned(), message: message.to_owned() }
}

fn judge(desired: &Desired, deployment: &Deployment, pods: &[Pod]) -> ContinuousSeen {
    if !render::is_ours(desired, &json!(deployment)) {
        let name = name(desired);
        let message = format!(
            "Deployment {name} exists and was not made for this QuorateCluster: delete it with `kubectl delete deployments {name} -n {}`",
            desired.namespace
        );
        return ContinuousSeen { trouble: Some(failed("NameConflict", &message)), ..ContinuousSeen::default() };
    }
    // In an update there are two for a while.
    let live = pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none());
    let Some(pod) = live.max_by_key(|pod| (is_ready(pod), pod.creation_timestamp().map(|at| at.0))) else {
        let mut conditions = deployment.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let refused = conditions.find(|one| one.type_ == "ReplicaFailure" && one.status == "True");
        let trouble = refused.map(|refused| failed("Refused", refused.message.as_deref().unwrap_or_default()));
        return ContinuousSeen { trouble, ..ContinuousSeen::default() };
    };
    let address = pod.status.as_ref().and_then(|status| status.pod_ip.clone());
    let destination = pod.annotations().get(ANNOTATION_DESTINATION).cloned();
    ContinuousSeen { address, destination, is_ready: is_ready(pod), trouble: trouble(pod), ..ContinuousSeen::default() }
}

fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|one| one.type_ == "Ready" && one.status == "True")
}

/// Why its program ended last, or was not started.
fn trouble(pod: &Pod) -> Option<Failure> {
    let container = super::jobs::own_container(pod);
    let states = container.into_iter().flat_map(|container| [&container.state, &container.last_state]).flatten();
    let ended = states.filter_map(|state| state.terminated.as_ref()).find(|ended| has_failed(ended));
    match ended {
        Some(ended) if ended.reason.as_deref() == Some("OOMKilled") => {
            let message =
                "it needs more memory than its limit: raise spec.backup.destination.pods.resources.limits.memory";
            Some(failed("OutOfMemory", message))
        }
        Some(ended) => Some(failure(ended.message.as_deref(), "the log of its pod says why it ended")),
        None => Some(trouble::trouble(pod)).filter(|why| !why.is_empty()).map(|why| failed("NotRunning", &why)),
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
    async fn pod_tells_how_far_it_is() {
        let said = r#"{"revision":9,"behindRevisions":2,"behindSeconds":3,"reason":"PlaceFull","message":"no room"}"#;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let pod = listener.local_addr().unwrap();
        let status = Router::new().route("/status", get(move || async move { said }));
        tokio::spawn(async move { axum::serve(listener, status).await });
        let answer = answer(pod).await.unwrap();
        assert_eq!((answer.behind_revisions, answer.behind_seconds, answer.reason.as_str()), (2, Some(3), "PlaceFull"));
    }

    #[tokio::test]
    async fn pod_is_asked_while_the_members_are_and_a_silent_one_hardly_delays_them() {
        let (reason, message) = (String::new(), String::new());
        let report = Shipped { behind_revisions: 2, behind_seconds: Some(3), reason, message, inventory: None };
        let (asked, is_asked) = oneshot::channel();
        let asks = async {
            asked.send(()).unwrap();
            Some(report.clone())
        };
        // These members answer when the pod was asked.
        assert_eq!(beside(is_asked, asks).await, (Ok(()), Some(report.clone())));
        assert_eq!(beside(ready("members"), pending()).await, ("members", None));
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
    fn what_keeps_its_pod_from_running_is_told_with_a_reason() {
        let desired = fixture::desired(3);
        let deployment = |uid: &str, conditions: Value| -> Deployment {
            let owner =
                json!({"apiVersion": "v1", "kind": "QuorateCluster", "name": "main", "uid": uid, "controller": true});
            let status = json!({"conditions": conditions});
            serde_json::from_value(json!({"metadata": {"ownerReferences": [owner]}, "status": status})).unwrap()
        };
        let (ours, running) = (deployment("uid-1", json!([])), || json!({"running": {}}));
        let reason = |deployment: &Deployment, pods: &[Pod]| {
            judge(&desired, deployment, pods).trouble.map(|trouble| trouble.reason).unwrap_or_default()
        };
        assert_eq!(reason(&deployment("other", json!([])), &[]), "NameConflict");
        let mut owned = deployment("uid-1", json!([]));
        owned.metadata.owner_references.as_mut().unwrap()[0].controller = None;
        assert_eq!(reason(&owned, &[]), "NameConflict", "something else may control it");
        let quota = json!([{"type": "ReplicaFailure", "status": "True", "message": "exceeded quota"}]);
        assert_eq!(reason(&deployment("uid-1", quota), &[]), "Refused");
        assert_eq!(reason(&ours, &[]), "", "it will be made soon");
        let ended = |message: &str| json!({"terminated": {"exitCode": 1, "message": message}});
        let refused = ended("{\"reason\":\"PlaceRefuses\",\"message\":\"the bucket refuses\"}");
        let waits = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        assert_eq!(reason(&ours, &[pod("a", false, waits, refused.clone())]), "PlaceRefuses");
        let killed = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
        assert_eq!(reason(&ours, &[pod("a", false, running(), killed)]), "OutOfMemory");
        let unmade = json!({"waiting": {"reason": "CreateContainerConfigError", "message": "secret not found"}});
        assert_eq!(reason(&ours, &[pod("a", false, unmade, json!({}))]), "NotRunning");
        // Of two, the one that is ready counts.
        let both = [pod("new", false, running(), refused), pod("old", true, running(), json!({}))];
        let seen = judge(&desired, &ours, &both);
        assert_eq!((seen.is_ready, seen.trouble, seen.address.as_deref()), (true, None, Some("10.0.0.9")));
    }
}
