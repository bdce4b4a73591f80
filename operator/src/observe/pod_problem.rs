//! Diagnoses why a pod is not running or cannot be created, from what the scheduler, kubelet and controllers report in
//! its status or in events.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStatus, Event, PersistentVolumeClaim, Pod};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use crate::desired::Desired;
use crate::desired::claim::Claim;
use crate::observed::RejectedPod;

/// Why containers wait during a normal start. The kubelet uses the second reason if admission has added init containers.
const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];

/// Why a pod is not running, according to the scheduler and the kubelet.
pub(super) fn problem(pod: &Pod) -> String {
    let Some(status) = &pod.status else { return String::new() };
    let waiting =
        status.init_container_statuses.iter().chain(&status.container_statuses).flatten().find_map(|container| {
            let waiting = container.state.as_ref()?.waiting.as_ref()?;
            let reason = waiting.reason.clone().unwrap_or_default();
            (!STARTING.contains(&reason.as_str())).then(|| match &waiting.message {
                Some(message) => format!("{reason}: {message}"),
                None => reason,
            })
        });
    let unscheduled = || {
        let condition =
            status.conditions.iter().flatten().find(|one| one.type_ == "PodScheduled" && one.status == "False")?;
        Some(format!("not scheduled: {}", condition.message.clone().unwrap_or_default()))
    };
    killed(pod).or_else(|| crashing(pod)).or(waiting).or_else(unscheduled).unwrap_or_default()
}

/// Describes a container that was OOM-killed and is not ready again.
fn killed(pod: &Pod) -> Option<String> {
    let killed = |container: &&ContainerStatus| {
        let states = [&container.state, &container.last_state].into_iter().flatten();
        let mut reasons = states.filter_map(|state| state.terminated.as_ref()?.reason.as_deref());
        !container.ready && reasons.any(|reason| reason == "OOMKilled")
    };
    let container = pod.status.as_ref()?.container_statuses.iter().flatten().find(killed)?;
    let spec = pod.spec.as_ref()?.containers.iter().find(|one| one.name == container.name)?;
    let limit = spec.resources.as_ref().and_then(|resources| resources.limits.as_ref()?.get("memory"));
    let restarts = container.restart_count;
    Some(match limit {
        Some(limit) => format!("OOMKilled, {restarts} restarts: it needs more memory than its limit of {}", limit.0),
        None => format!("OOMKilled, {restarts} restarts: its node has too little memory"),
    })
}

/// Longest excerpt of a log line.
const EXCERPT_CHARS_MAX: usize = 400;
/// Restarts from which a container counts as crash-looping.
const RESTARTS_MIN: i32 = 2;

/// Describes a crash-looping container, which looks like a starting one between crashes.
fn crashing(pod: &Pod) -> Option<String> {
    let is_it = |container: &&ContainerStatus| !container.ready && container.restart_count >= RESTARTS_MIN;
    let container = pod.status.as_ref()?.container_statuses.iter().flatten().find(is_it)?;
    let ended = container.last_state.as_ref()?.terminated.as_ref()?;
    let (reason, restarts) = (ended.reason.as_deref().unwrap_or("Ended"), container.restart_count);
    let last = ended.message.iter().flat_map(|text| text.lines()).rfind(|line| !line.trim().is_empty());
    let message: String = last.unwrap_or("see its log").chars().take(EXCERPT_CHARS_MAX).collect();
    Some(format!("{reason} with exit code {}, {restarts} restarts: {message}", ended.exit_code))
}

/// Time after which a pod without containers is investigated. Until then, it is assumed to be getting its volumes,
/// address and image.
const CREATING_MAX: SignedDuration = SignedDuration::from_mins(1);

/// UID and start time of the pods whose containers have not been created within `CREATING_MAX`.
pub fn stuck(pods: &[Pod], now: Timestamp) -> Vec<(String, Timestamp)> {
    let is_awaited = |container: &ContainerStatus| {
        let waiting = container.state.as_ref().and_then(|state| state.waiting.as_ref());
        waiting.and_then(|waiting| waiting.reason.as_deref()).is_some_and(|reason| STARTING.contains(&reason))
    };
    let stuck = |pod: &Pod| {
        let status = pod.status.as_ref()?;
        let since = status.start_time.as_ref()?.0;
        let is_late = now.duration_since(since) >= CREATING_MAX;
        let is_stuck = is_late && status.container_statuses.iter().flatten().any(is_awaited);
        pod.uid().filter(|_| is_stuck).map(|uid| (uid, since))
    };
    pods.iter().filter_map(stuck).collect()
}

/// Why the containers of a pod have not been created.
#[derive(Debug, PartialEq, Eq)]
pub struct Warning {
    pub text: String,
    /// Whether it waits for one of its volumes, which may still be attached to a node that is gone.
    pub is_of_volume: bool,
}

/// The latest warning event about such a pod. The kubelet and the attach controller report only in events.
pub async fn warning(
    client: &Client,
    desired: &Desired,
    uid: &str,
    since: Timestamp,
) -> Result<Option<Warning>, kube::Error> {
    let about = format!("involvedObject.uid={uid},type=Warning");
    Ok(last_warning(events(client, desired, &about).await?, since))
}

/// Ordinal, UID, name and creation time of the PVCs that are still pending after `CREATING_MAX`.
pub fn unprovided(
    desired: &Desired,
    claims: &[PersistentVolumeClaim],
    now: Timestamp,
) -> Vec<(u32, String, String, Timestamp)> {
    let of_kind = |name: &str| {
        let ordinal = |kind: &Claim| desired.ordinal(name.strip_prefix(kind.name())?.strip_prefix('-')?);
        Claim::ALL.iter().find_map(ordinal)
    };
    let unprovided = |claim: &PersistentVolumeClaim| {
        let since = claim.metadata.creation_timestamp.as_ref()?.0;
        let is_pending = claim.status.as_ref()?.phase.as_deref() == Some("Pending");
        let is_late = now.duration_since(since) >= CREATING_MAX;
        let name = claim.name_any();
        (is_pending && is_late).then_some((of_kind(&name)?, claim.uid()?, name, since))
    };
    claims.iter().filter_map(unprovided).collect()
}

/// The provisioner's latest message about a pending PVC. It reports only in events.
pub async fn unprovided_why(
    client: &Client,
    desired: &Desired,
    uid: &str,
    since: Timestamp,
) -> Result<Option<String>, kube::Error> {
    let all = events(client, desired, &format!("involvedObject.uid={uid}")).await?;
    let (warnings, mut others): (Vec<Event>, Vec<Event>) = all.into_iter().partition(is_warning);
    // A provisioner that is not running emits no warning.
    others.retain(|event| event.reason.as_deref() == Some("ExternalProvisioning"));
    Ok(last_message(warnings, since).or_else(|| last_message(others, since)).map(|(message, _)| message))
}

pub(super) fn is_warning(event: &Event) -> bool {
    event.type_.as_deref() == Some("Warning")
}

/// Message and reason of the latest event since `since`.
fn last_message(events: Vec<Event>, since: Timestamp) -> Option<(String, String)> {
    let reported = |event: Event| Some((event.last_timestamp?.0, event.message?, event.reason.unwrap_or_default()));
    let (_, message, reason) = events.into_iter().filter_map(reported).filter(|(at, ..)| *at >= since).max()?;
    Some((message, reason))
}

/// The reasons of events about volumes.
const OF_VOLUMES: [&str; 3] = ["FailedAttachVolume", "FailedMapVolume", "FailedMount"];

fn last_warning(events: Vec<Event>, since: Timestamp) -> Option<Warning> {
    let (message, reason) = last_message(events, since)?;
    // Secret volumes are on tmpfs, which counts against the pod's memory limit.
    let is_out_of_space = message.contains("kubernetes.io~secret") && message.contains("no space left on device");
    let why = if is_out_of_space { "its memory limit is too low to mount its Secrets: " } else { "" };
    let text = format!("its containers cannot be created: {why}{message}");
    Some(Warning { text, is_of_volume: OF_VOLUMES.contains(&reason.as_str()) && !is_out_of_space })
}

/// The StatefulSet controller's latest recent error for each pod that it could not create. Usually a quota or policy
/// rejects the pod or its PVC. The controller reports only in events.
pub async fn rejections(client: &Client, desired: &Desired) -> Result<BTreeMap<u32, RejectedPod>, kube::Error> {
    let about = format!("involvedObject.kind=StatefulSet,involvedObject.name={},reason=FailedCreate", desired.name);
    Ok(rejected(desired, events(client, desired, &about).await?, Timestamp::now()))
}

pub(super) async fn events(client: &Client, desired: &Desired, about: &str) -> Result<Vec<Event>, kube::Error> {
    let events: Api<Event> = Api::namespaced(client.clone(), &desired.namespace);
    match events.list(&ListParams::default().fields(about)).await {
        Ok(events) => Ok(events.items),
        // The RBAC permissions are those of an earlier release.
        Err(kube::Error::Api(status)) if status.code == 403 => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// The StatefulSet controller retries at least this often.
const REJECTION_TTL: SignedDuration = SignedDuration::from_mins(20);

fn rejected(desired: &Desired, events: Vec<Event>, now: Timestamp) -> BTreeMap<u32, RejectedPod> {
    let text = |event: Event| {
        let at = event.last_timestamp?.0;
        Some((at, event.first_timestamp.map_or(at, |first| first.0), event.message?))
    };
    let mut texts: Vec<(Timestamp, Timestamp, String)> = events.into_iter().filter_map(text).collect();
    texts.retain(|(at, ..)| now.duration_since(*at) < REJECTION_TTL);
    texts.sort();
    let rejection = |(at, since, message): (Timestamp, Timestamp, String)| {
        let (what, error) = message.split_once(" failed error: ")?;
        let words: Vec<&str> = what.split(' ').collect();
        let pod = words.iter().position(|word| *word == "Pod").and_then(|at| words.get(at + 1))?;
        // A rejected PVC is reported twice: by itself, and as the reason that the pod cannot be created.
        let claim = match words.as_slice() {
            [_, "Claim", claim, ..] => Some((*claim, error)),
            _ => error.strip_prefix("failed to create PVC ").and_then(|rest| rest.split_once(": ")),
        };
        let why = match claim {
            Some((claim, error)) => format!("the PVC {claim} was rejected: {error}"),
            None => format!("the pod was rejected: {error}"),
        };
        Some((desired.ordinal(pod)?, RejectedPod { why, since, at }))
    };
    texts.into_iter().filter_map(rejection).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::plan::fixture;

    #[test]
    fn oom_kill_is_reported_with_the_limit_until_the_container_is_ready_again() {
        let reported = |ready: bool| {
            let waiting = json!({"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 40s"}});
            let container = json!({
                "name": "quorate", "image": "quorate", "imageID": "", "ready": ready, "restartCount": 3,
                "state": if ready { json!({"running": {}}) } else { waiting },
                "lastState": {"terminated": {"exitCode": 137, "reason": "OOMKilled"}},
            });
            let limits = json!({"limits": {"memory": "64Mi"}});
            let pod = json!({
                "metadata": {"name": "main-0"},
                "spec": {"containers": [{"name": "quorate", "resources": limits}]},
                "status": {"containerStatuses": [container]},
            });
            problem(&serde_json::from_value(pod).unwrap())
        };
        assert_eq!(reported(false), "OOMKilled, 3 restarts: it needs more memory than its limit of 64Mi");
        assert_eq!(reported(true), "");
    }

    #[test]
    fn crash_loop_is_reported_even_while_the_container_is_starting() {
        let reported = |restarts: i32, state: Value| {
            let container = json!({
                "name": "quorate", "image": "quorate", "imageID": "", "ready": false, "restartCount": restarts, "state": state,
                "lastState": {"terminated": {"exitCode": 1, "reason": "Error"}},
            });
            problem(&serde_json::from_value(json!({"status": {"containerStatuses": [container]}})).unwrap())
        };
        let waiting = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        for state in [waiting.clone(), json!({"running": {}})] {
            assert_eq!(reported(2, state), "Error with exit code 1, 2 restarts: see its log");
        }
        assert_eq!(
            (reported(1, json!({"running": {}})), reported(1, waiting)),
            (String::new(), "CrashLoopBackOff".to_owned())
        );
    }

    #[test]
    fn pod_without_containers_is_investigated_after_a_minute() {
        let pod = |uid: &str, reason: &str| -> Pod {
            let container = json!({
                "name": "quorate", "image": "quorate", "imageID": "", "ready": false, "restartCount": 0,
                "state": {"waiting": {"reason": reason}},
            });
            let status = json!({"startTime": "2026-01-01T00:10:00Z", "containerStatuses": [container]});
            serde_json::from_value(json!({"metadata": {"uid": uid}, "status": status})).unwrap()
        };
        let pods = [pod("creating", "ContainerCreating"), pod("pulling", "ErrImagePull")];
        let at = |time: &str| -> Timestamp { time.parse().unwrap() };
        assert!(stuck(&pods, at("2026-01-01T00:10:59Z")).is_empty());
        let since = at("2026-01-01T00:10:00Z");
        assert_eq!(stuck(&pods, at("2026-01-01T00:11:00Z")), [("creating".to_owned(), since)]);
        let event = |time: &str, reason: &str, message: &str| -> Event {
            let about = json!({"metadata": {}, "involvedObject": {}, "lastTimestamp": time});
            let mut event: Event = serde_json::from_value(about).unwrap();
            (event.reason, event.message) = (Some(reason.to_owned()), Some(message.to_owned()));
            event
        };
        let before = event("2026-01-01T00:09:00Z", "FailedScheduling", "no node had room");
        assert_eq!(last_warning(vec![before.clone()], since), None);
        for (reason, message, is_of_volume) in [
            ("FailedAttachVolume", "Multi-Attach error for volume \"pvc-1\"", true),
            ("FailedCreatePodSandBox", "no runtime for \"gvisor\" is configured", false),
            ("FailedMount", "write volumes/kubernetes.io~secret/tls/tls.crt: no space left on device", false),
        ] {
            let events = vec![event("2026-01-01T00:10:30Z", reason, message), before.clone()];
            let why =
                if message.contains("~secret") { "its memory limit is too low to mount its Secrets: " } else { "" };
            let text = format!("its containers cannot be created: {why}{message}");
            assert_eq!(last_warning(events, since), Some(Warning { text, is_of_volume }));
        }
    }

    #[test]
    fn pending_pvc_is_investigated_after_a_minute() {
        let claim = |name: &str, phase: &str| -> PersistentVolumeClaim {
            let metadata = json!({"name": name, "uid": name, "creationTimestamp": "2026-01-01T00:10:00Z"});
            serde_json::from_value(json!({"metadata": metadata, "status": {"phase": phase}})).unwrap()
        };
        let claims = [claim("data-main-1", "Pending"), claim("data-main-0", "Bound"), claim("other", "Pending")];
        let found = |time: &str| unprovided(&fixture::desired(3), &claims, time.parse().unwrap());
        assert!(found("2026-01-01T00:10:59Z").is_empty());
        let since = "2026-01-01T00:10:00Z".parse().unwrap();
        let name = "data-main-1".to_owned();
        assert_eq!(found("2026-01-01T00:11:00Z"), [(1, name.clone(), name, since)]);
    }

    #[test]
    fn rejected_pvc_is_reported_with_the_cause() {
        let event = |time: &str, message: &str| {
            let object = json!({"kind": "StatefulSet", "name": "main"});
            serde_json::from_value(json!({
                "metadata": {}, "involvedObject": object, "message": message,
                "firstTimestamp": "2026-01-01T00:09:00Z", "lastTimestamp": time,
            }))
            .unwrap()
        };
        let quota = "persistentvolumeclaims \"data-main-1\" is forbidden: exceeded quota: few";
        let of_pod = "Create Pod main-1 in StatefulSet main failed error: ";
        for last in [
            format!("Create Claim data-main-1 for Pod main-1 in StatefulSet main failed error: {quota}"),
            format!("{of_pod}failed to create PVC data-main-1: {quota}"),
        ] {
            let events = vec![
                event("2026-01-01T00:10:00Z", &last),
                event("2026-01-01T00:09:00Z", &format!("{of_pod}it was another reason")),
                event("2025-12-31T00:00:00Z", "Create Pod main-0 in StatefulSet main failed error: it is long over"),
            ];
            let reported = rejected(&fixture::desired(3), events, "2026-01-01T00:11:00Z".parse().unwrap());
            let at: Timestamp = "2026-01-01T00:10:00Z".parse().unwrap();
            let why = format!("the PVC data-main-1 was rejected: {quota}");
            assert_eq!(
                reported,
                BTreeMap::from([(1, RejectedPod { why, since: at - SignedDuration::from_secs(60), at })])
            );
        }
    }

    #[test]
    fn an_injected_init_container_is_a_problem_only_when_it_fails() {
        let pod = |reason: &str| -> Pod {
            let waiting = |reason: &str| json!([{"name": "c", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": {"waiting": {"reason": reason}}}]);
            let status = json!({"startTime": "1970-01-01T00:00:00Z", "initContainerStatuses": waiting(reason), "containerStatuses": waiting("PodInitializing")});
            serde_json::from_value(json!({"metadata": {"uid": "1"}, "status": status})).unwrap()
        };
        assert_eq!(problem(&pod("PodInitializing")), "");
        assert_eq!(stuck(&[pod("PodInitializing")], Timestamp::UNIX_EPOCH + CREATING_MAX).len(), 1);
        assert_eq!(problem(&pod("ImagePullBackOff")), "ImagePullBackOff");
    }
}
