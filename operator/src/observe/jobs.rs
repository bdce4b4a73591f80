//! Reads the Jobs of a cluster, and the reports of their containers.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Event, Pod};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use quorate_api::backup::FailureReason;
use serde_json::json;

use crate::crd::LABEL_CLUSTER;
use crate::desired::Desired;
use crate::observed::{JobState, ObservedJob, failure};
use crate::reason::BackupReason;
use crate::render::job::{CONTAINER, LABEL_JOB_OF, made_of};

use super::pod_problem;

/// The Jobs by name.
pub async fn jobs(client: &Client, desired: &Desired) -> Result<BTreeMap<String, ObservedJob>, kube::Error> {
    let labelled = |label: &str| ListParams::default().labels(&format!("{label}={}", desired.name));
    let jobs: Api<Job> = Api::namespaced(client.clone(), &desired.namespace);
    let jobs = match jobs.list(&labelled(LABEL_CLUSTER)).await {
        Ok(jobs) => jobs.items,
        // The RBAC permissions are those of an earlier release. Creating a Job reports that.
        Err(kube::Error::Api(status)) if status.code == 403 => Vec::new(),
        Err(error) => return Err(error),
    };
    if jobs.is_empty() {
        return Ok(BTreeMap::new());
    }
    let pods: Api<Pod> = Api::namespaced(client.clone(), &desired.namespace);
    let pods = pods.list(&labelled(LABEL_JOB_OF)).await?.items;
    let mut all = BTreeMap::new();
    for job in jobs {
        let uid = job.uid().unwrap_or_default();
        let own: Vec<Pod> =
            pods.iter().filter(|pod| pod.owner_references().iter().any(|owner| owner.uid == uid)).cloned().collect();
        let mut one = seen(&job, &own);
        if let JobState::Running { trouble: problem } = &mut one.state {
            if problem.is_empty() {
                *problem = problem_from_events(client, desired, &job, &own).await?;
            } else if let Some(pod) = own.iter().max_by_key(|pod| pod.creation_timestamp())
                && problem.contains("ephemeral volume controller")
            {
                *problem = unbound(client, desired, pod).await?;
            }
        }
        all.insert(job.name_any(), one);
    }
    Ok(all)
}

/// Why the ephemeral PVC of a pod is not bound. The scheduler does not update its first message, that the PVC is missing.
async fn unbound(client: &Client, desired: &Desired, pod: &Pod) -> Result<String, kube::Error> {
    let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let volume = volumes.find(|volume| volume.ephemeral.is_some()).map_or("", |volume| &volume.name);
    let claim = format!("{}-{volume}", pod.name_any());
    // A PVC that was rejected, for example by a quota, has no events.
    let rejected = format!("involvedObject.uid={},reason=FailedBinding", pod.uid().unwrap_or_default());
    let mut events = pod_problem::events(client, desired, &format!("involvedObject.name={claim}")).await?;
    events.extend(pod_problem::events(client, desired, &rejected).await?);
    if events.iter().any(pod_problem::is_warning) {
        events.retain(pod_problem::is_warning);
    }
    Ok(format!("the PVC {claim} is not bound. {}", rejection(events)).trim_end().to_owned())
}

/// Why a Job is not running, if only events say so.
async fn problem_from_events(
    client: &Client,
    desired: &Desired,
    job: &Job,
    pods: &[Pod],
) -> Result<String, kube::Error> {
    if pods.is_empty() {
        let about = format!("involvedObject.uid={},reason=FailedCreate", job.uid().unwrap_or_default());
        let error = rejection(pod_problem::events(client, desired, &about).await?);
        // A LimitRange can default a limit to less than the request. A limit from the operator could exceed its maximum instead.
        let remedy = if error.contains(".resources.requests") {
            "; set a higher limit in destination.pods.resources"
        } else {
            ""
        };
        return Ok(format!("{error}{remedy}"));
    }
    match pod_problem::stuck(pods, Timestamp::now()).first() {
        Some((uid, since)) => {
            let warning = pod_problem::warning(client, desired, uid, *since).await?;
            Ok(warning.map(|warning| warning.text).unwrap_or_default())
        }
        None => Ok(String::new()),
    }
}

fn rejection(events: Vec<Event>) -> String {
    let reported = events.into_iter().filter_map(|event| Some((event.last_timestamp?.0, event.message?)));
    reported.max().map(|(_, message)| message).unwrap_or_default()
}

fn seen(job: &Job, pods: &[Pod]) -> ObservedJob {
    let conditions = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let holds = |kind: &str| conditions.clone().find(|one| one.type_ == kind && one.status == "True");
    let state = match (holds("Complete"), holds("Failed")) {
        (Some(_), _) => JobState::Complete { said: last_report(pods, true) },
        (None, Some(failed)) => {
            let why = failed.message.clone().or_else(|| failed.reason.clone()).unwrap_or_default();
            // The pod that exceeded the deadline is deleted, and earlier pods may have failed for other reasons.
            let is_late = failed.reason.as_deref() == Some("DeadlineExceeded");
            let output = if is_late { Some(report(BackupReason::TimedOut, &why)) } else { last_report(pods, false) };
            JobState::Failed { said: output, why }
        }
        (None, None) => JobState::Running { trouble: problem(pods) },
    };
    ObservedJob {
        uid: job.uid().unwrap_or_default(),
        owner_uid: job.owner_references().first().map(|owner| owner.uid.clone()).unwrap_or_default(),
        deleting: job.metadata.deletion_timestamp.is_some(),
        made_of: made_of(job),
        state,
    }
}

fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten())
}

/// The status of `quoratectl`. Admission may have added other containers.
pub(super) fn own_container(pod: &Pod) -> Option<&ContainerStatus> {
    containers(pod).find(|container| container.name == CONTAINER)
}

fn exited(pod: &Pod) -> Option<&ContainerStateTerminated> {
    own_container(pod)?.state.as_ref()?.terminated.as_ref()
}

/// Names an injected container that keeps the Job from finishing.
fn lingering_sidecar(pod: &Pod) -> Option<String> {
    exited(pod)?;
    let name = &containers(pod).find(|one| one.state.as_ref().is_some_and(|state| state.running.is_some()))?.name;
    Some(format!(
        "{CONTAINER} has exited, but the sidecar {name} keeps the Job from finishing: disable its injection in destination.pods, with the label sidecar.istio.io/inject: \"false\" for Istio or the annotation linkerd.io/inject: disabled for Linkerd"
    ))
}

/// Builds a report in the format that `quoratectl` uses.
fn report(reason: impl Into<&'static str>, message: &str) -> String {
    json!({"reason": reason.into(), "message": message}).to_string()
}

/// The report of the last container that succeeded (`well`) or failed. One is synthesized if it was killed or evicted.
fn last_report(pods: &[Pod], well: bool) -> Option<String> {
    let newest = pods.iter().max_by_key(|pod| pod.creation_timestamp()).and_then(|pod| pod.status.as_ref());
    if let Some(evicted) = newest.filter(|status| !well && status.reason.as_deref() == Some("Evicted")) {
        let why = evicted.message.as_deref().unwrap_or_default().trim();
        let remedy = "raise destination.pods.resources, or verify on a PVC with verification.storageClassName";
        return Some(report(BackupReason::Evicted, &format!("the pod was evicted ({why}): {remedy}")));
    }
    let ended = pods.iter().filter_map(exited).filter(|ended| (ended.exit_code == 0) == well);
    let last = ended.max_by_key(|ended| ended.finished_at.as_ref().map(|at| at.0))?;
    if last.reason.as_deref() == Some("OOMKilled") {
        let message = "the pod exceeded its memory limit: raise resources.limits.memory in destination.pods, or in spec.pods \
            of a cluster that is being restored";
        return Some(report(FailureReason::OutOfMemory, message));
    }
    Some(last.message.clone().unwrap_or_default())
}

/// Why none of the Job's pods is running. Empty if one is running or starting.
fn problem(pods: &[Pod]) -> String {
    let phase = |pod: &Pod| pod.status.as_ref().and_then(|status| status.phase.clone()).unwrap_or_default();
    match pods.iter().find(|pod| !["Failed", "Succeeded"].contains(&phase(pod).as_str())) {
        Some(pod) => lingering_sidecar(pod).unwrap_or_else(|| pod_problem::problem(pod)),
        None => match last_report(pods, false) {
            Some(report) => format!("{}; retrying", failure(Some(&report), "the pod failed").message),
            None => String::new(),
        },
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn pod(phase: &str, state: Value) -> Pod {
        let container = json!({"name": "quoratectl", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state});
        let status = json!({"phase": phase, "containerStatuses": [container]});
        serde_json::from_value(json!({"metadata": {"name": "b-create-x"}, "status": status})).unwrap()
    }

    fn ended(exit_code: i32, second: u32, message: &str) -> Pod {
        let at = format!("2026-01-01T00:00:{second:02}Z");
        let terminated = json!({"exitCode": exit_code, "finishedAt": at, "message": message});
        pod(if exit_code == 0 { "Succeeded" } else { "Failed" }, json!({"terminated": terminated}))
    }

    fn job(condition: &str) -> Job {
        let condition = json!({"type": condition, "status": "True", "message": "it has failed too often"});
        let owner = json!({"apiVersion": "v1", "kind": "QuorateBackup", "name": "b", "uid": "uid-b"});
        let metadata = json!({"name": "b-create", "uid": "job", "ownerReferences": [owner]});
        serde_json::from_value(json!({"metadata": metadata, "status": {"conditions": [condition]}})).unwrap()
    }

    #[test]
    fn result_is_that_of_the_attempt_that_counts() {
        let rejected = "{\"reason\":\"PlaceRefuses\",\"message\":\"the bucket refuses\"}";
        let pods = [ended(1, 1, rejected), ended(0, 9, "{}")];
        let complete = seen(&job("Complete"), &pods);
        assert_eq!(
            (complete.state, complete.owner_uid.as_str()),
            (JobState::Complete { said: Some("{}".to_owned()) }, "uid-b")
        );
        let JobState::Failed { said: report, why } =
            seen(&job("Failed"), &[ended(1, 1, "first"), ended(1, 5, rejected)]).state
        else {
            panic!("it has failed")
        };
        assert_eq!((report.as_deref(), why.as_str()), (Some(rejected), "it has failed too often"));
        let mut late = job("Failed");
        late.status.as_mut().unwrap().conditions.as_mut().unwrap()[0].reason = Some("DeadlineExceeded".to_owned());
        let JobState::Failed { said: report, .. } = seen(&late, &pods[..1]).state else { panic!("it took too long") };
        assert_eq!(failure(report.as_deref(), "").reason, "TimedOut");
        assert_eq!(seen(&job("Complete"), &[]).state, JobState::Complete { said: None }, "its pod is gone");
        let between = seen(&job("Suspended"), &pods[..1]).state;
        assert_eq!(between, JobState::Running { trouble: "the bucket refuses; retrying".to_owned() });
    }

    #[test]
    fn pod_that_cannot_start_says_why() {
        let waiting =
            json!({"waiting": {"reason": "CreateContainerConfigError", "message": "secret \"keys\" not found"}});
        let pods = [ended(1, 1, "before"), pod("Pending", waiting)];
        assert_eq!(problem(&pods), "CreateContainerConfigError: secret \"keys\" not found");
        assert_eq!(problem(&[pod("Running", json!({"running": {}}))]), "");
        assert_eq!(problem(&[]), "");
    }

    #[test]
    fn oom_kill_is_reported_as_out_of_memory() {
        let killed = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled", "message": "Made"}});
        let report = last_report(&[pod("Failed", killed)], false);
        assert_eq!(failure(report.as_deref(), "").reason, "OutOfMemory");
    }

    #[test]
    fn sidecar_is_named_while_it_lingers_and_never_taken_for_the_result() {
        let with_sidecar = |state: Value| {
            let sidecar = own_container(&pod("Running", state)).unwrap().clone();
            let mut pod = pod("Running", json!({"terminated": {"exitCode": 0, "message": "report"}}));
            let all = pod.status.as_mut().unwrap().container_statuses.as_mut().unwrap();
            all.insert(0, ContainerStatus { name: "istio-proxy".to_owned(), ..sidecar });
            [pod]
        };
        assert!(problem(&with_sidecar(json!({"running": {}}))).contains("the sidecar istio-proxy keeps"));
        assert_eq!(last_report(&with_sidecar(json!({"terminated": {"exitCode": 0}})), true).as_deref(), Some("report"));
    }

    #[test]
    fn eviction_names_the_setting_for_a_larger_scratch_volume() {
        let mut pod = ended(130, 1, "interrupted");
        pod.status.as_mut().unwrap().reason = Some("Evicted".to_owned());
        assert!(last_report(&[pod], false).unwrap().contains("verification.storageClassName"));
    }
}
