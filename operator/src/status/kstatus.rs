//! A model of kstatus, by which Flux, `kustomize` and other GitOps tools assess an object, in the order of its generic
//! checks. Tests check the operator's status against it.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde_json::json;

use super::{invalid, rejection, type_};
use crate::crd::{QuorateCluster, QuorateClusterStatus, schema};

/// The kstatus result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The tool keeps waiting.
    InProgress,
    /// The tool fails immediately.
    Failed,
    Current,
}

/// Assesses an object with this spec generation. Objects being deleted, whose status kstatus ignores, are not modeled.
pub fn judge(generation: i64, status: Option<&QuorateClusterStatus>) -> Verdict {
    let Some(status) = status else { return Verdict::Current };
    if status.observed_generation.is_some_and(|seen| seen != generation) {
        return Verdict::InProgress;
    }
    let standard = status.conditions.iter().find_map(|one| match (one.type_.as_str(), one.status.as_str()) {
        (type_::RECONCILING, "True") => Some(Verdict::InProgress),
        (type_::STALLED, "True") => Some(Verdict::Failed),
        _ => None,
    });
    let is_unready = |one: &Condition| one.type_ == type_::READY && one.status != "True";
    let rest = if status.conditions.iter().any(is_unready) { Verdict::InProgress } else { Verdict::Current };
    standard.unwrap_or(rest)
}

/// Assesses a status, after checking that Ready, Reconciling and Stalled are consistent.
pub fn judge_consistent(generation: i64, status: &QuorateClusterStatus) -> Verdict {
    let holds = |kind: &str| {
        let condition = status.conditions.iter().find(|one| one.type_ == kind);
        let condition = condition.unwrap_or_else(|| panic!("there is no condition {kind}"));
        assert_eq!(condition.observed_generation, status.observed_generation, "{kind}");
        condition.status == "True"
    };
    let (ready, reconciling, stalled) = (holds(type_::READY), holds(type_::RECONCILING), holds(type_::STALLED));
    assert!(!(stalled && (ready || reconciling)), "Stalled stands alone: {:?}", status.conditions);
    judge(generation, Some(status))
}

#[test]
fn new_cluster_is_waited_for_before_the_operator_has_seen_it() {
    assert_eq!(judge(1, None), Verdict::Current, "hence the default");
    let definition = schema::quorate_cluster();
    let default = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"]["default"];
    let status: QuorateClusterStatus = serde_json::from_value(default.clone()).unwrap();
    assert_eq!(judge(1, Some(&status)), Verdict::InProgress);
}

#[test]
fn invalid_or_unobservable_cluster_is_failed_even_after_an_edit() {
    let mut object: QuorateCluster = serde_json::from_value(json!({
        "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateCluster", "metadata": {"name": "main", "generation": 1},
        "spec": {"version": "0.1.0", "storage": {"size": "1Gi"}}, "status": {"observedGeneration": -1},
    }))
    .unwrap();
    let mut unobserved = |generation: i64, tries: u32| {
        object.metadata.generation = Some(generation);
        let status = rejection::unobserved(&object, "no answer", tries, Timestamp::UNIX_EPOCH)?;
        object.status = Some(status.clone());
        Some((judge_consistent(generation, &status), status.conditions[0].reason.clone()))
    };
    assert_eq!(unobserved(1, 2), None, "it may pass by itself");
    assert_eq!(unobserved(1, 3), Some((Verdict::Failed, "Failing".to_owned())));
    assert_eq!(unobserved(2, 3), Some((Verdict::Failed, "Failing".to_owned())));
    let invalid = invalid(object.status.as_ref(), 3, "spec.replicas is 2", Timestamp::UNIX_EPOCH);
    assert_eq!(judge_consistent(3, &invalid), Verdict::Failed);
    object.status = Some(invalid.clone());
    object.metadata.generation = Some(3);
    let urgent = rejection::unobserved(&object, "no answer", 3, Timestamp::UNIX_EPOCH);
    assert_eq!(urgent, Some(invalid), "what the spec is stalled for already");
}
