//! Observes the members' pods, and other pods that carry the cluster's label.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use kube::ResourceExt;

use super::pod_problem::problem;
use crate::desired::Desired;
use crate::observed::{ObservedForeignPod, ObservedPod};
use crate::render;

/// Pods of the StatefulSet by ordinal, and those that only carry the cluster's label.
pub fn pods(desired: &Desired, pods: Vec<Pod>) -> (BTreeMap<u32, ObservedPod>, Vec<ObservedForeignPod>) {
    let is_member = |pod: &Pod| match pod.owner_references().iter().find(|owner| owner.controller == Some(true)) {
        Some(owner) => owner.kind == "StatefulSet" && owner.name == desired.name,
        // The pod was orphaned by the deletion of its StatefulSet. The next StatefulSet adopts it.
        None => desired.ordinal(&pod.name_any()).is_some(),
    };
    let (members, strangers): (Vec<Pod>, Vec<Pod>) = pods.into_iter().partition(is_member);
    let members = members.into_iter().filter_map(|pod| Some((desired.ordinal(&pod.name_any())?, pod_seen(&pod))));
    let strangers = strangers.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none()).map(|pod| {
        ObservedForeignPod { name: pod.name_any(), uid: pod.uid().unwrap_or_default(), serving: is_serving(pod) }
    });
    (members.collect(), strangers.collect())
}

/// Whether a pod has the label that the client Service and the PodDisruptionBudget select.
pub fn is_serving(pod: &Pod) -> bool {
    pod.labels().get(render::LABEL_SERVING).is_some_and(|value| value == "true")
}

/// Whether a pod's Ready condition is true.
pub fn is_ready(pod: &Pod) -> bool {
    has_condition(pod, "Ready", "True")
}

fn has_condition(pod: &Pod, kind: &str, status: &str) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.is_some_and(|all| all.iter().any(|one| one.type_ == kind && one.status == status))
}

fn pod_seen(pod: &Pod) -> ObservedPod {
    let (revision, lenient) = render::template_revision(pod);
    let status = pod.status.as_ref();
    let is_terminal = status
        .and_then(|status| status.phase.as_deref())
        .is_some_and(|phase| phase == "Failed" || phase == "Succeeded");
    let conditions = status.and_then(|status| status.conditions.as_ref());
    let turned = conditions.and_then(|all| all.iter().find(|one| one.type_ == "Ready")?.last_transition_time.clone());
    let readiness_since = turned.or_else(|| pod.creation_timestamp()).map(|at| at.0);
    let is_forced = pod.metadata.deletion_grace_period_seconds == Some(0);
    ObservedPod {
        uid: pod.uid().unwrap_or_default(),
        resource_version: pod.resource_version().unwrap_or_default(),
        deleting: pod.metadata.deletion_timestamp.is_some(),
        grace_ends_at: pod.metadata.deletion_timestamp.as_ref().filter(|_| !is_forced).map(|at| at.0),
        ready: is_ready(pod),
        unschedulable: has_condition(pod, "PodScheduled", "False"),
        serving: is_serving(pod),
        readiness_since,
        crashed_at: crashed_at(pod),
        node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
        address: status.and_then(|status| status.pod_ip.clone()).filter(|ip| !ip.is_empty() && !is_terminal),
        revision: pod.labels().get("controller-revision-hash").cloned().unwrap_or_default(),
        edition: revision,
        lenient,
        trouble: problem(pod),
        awaits_volume: false,
    }
}

/// The reasons that containerd and the kubelet give for a container lost with its node. Its exit code is synthetic.
const LOST_WITH_NODE: [&str; 2] = ["Unknown", "ContainerStatusUnknown"];

/// Whether a container failed on its own, rather than with its node.
pub(super) fn has_failed(ended: &ContainerStateTerminated) -> bool {
    ended.exit_code != 0 && !ended.reason.as_deref().is_some_and(|reason| LOST_WITH_NODE.contains(&reason))
}

/// When a container last failed, whether or not it has restarted.
fn crashed_at(pod: &Pod) -> Option<Timestamp> {
    let containers = pod.status.as_ref()?.container_statuses.iter().flatten();
    let states = containers.flat_map(|container| [&container.state, &container.last_state]).flatten();
    let ended = states.filter_map(|state| state.terminated.as_ref()).filter(|ended| has_failed(ended));
    ended.filter_map(|ended| ended.finished_at.as_ref()).map(|at| at.0).max()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::plan::fixture;

    #[test]
    fn crash_time_is_reported_only_for_a_process_that_failed() {
        let ended = |exit_code: i32, reason: &str| {
            let terminated = json!({"exitCode": exit_code, "reason": reason, "finishedAt": "2026-01-01T00:10:00Z"});
            let container = json!({
                "name": "quorate", "image": "quorate", "imageID": "", "ready": true, "restartCount": 1,
                "state": {"running": {}}, "lastState": {"terminated": terminated},
            });
            crashed_at(&serde_json::from_value(json!({"status": {"containerStatuses": [container]}})).unwrap())
        };
        assert_eq!(ended(137, "Error"), Some("2026-01-01T00:10:00Z".parse().unwrap()));
        assert_eq!(ended(0, "Completed"), None);
        assert_eq!(ended(255, "Unknown"), None, "its node was restarted");
    }

    #[test]
    fn orphaned_pods_still_count_as_members() {
        let pod = |name: &str, owner: Option<&str>| -> Pod {
            let set = |name| json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": name, "uid": "set"});
            let mut owners: Vec<Value> = owner.into_iter().map(set).collect();
            owners.iter_mut().for_each(|owner| owner["controller"] = json!(true));
            serde_json::from_value(json!({"metadata": {"name": name, "ownerReferences": owners}})).unwrap()
        };
        let owned = [pod("main-0", Some("main")), pod("main-2", Some("other"))];
        let all = owned.into_iter().chain([pod("main-1", None), pod("copy", None)]).collect();
        let (members, strangers) = pods(&fixture::desired(3), all);
        assert_eq!(members.into_keys().collect::<Vec<_>>(), [0, 1]);
        assert_eq!(strangers.into_iter().map(|pod| pod.name).collect::<Vec<_>>(), ["main-2", "copy"]);
    }
}
