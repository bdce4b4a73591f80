//! Renders the CRDs: what kube derives, minus `nullable`.
//!
//! An explicit `null` (Helm writes them) would make `has()` true and let CEL rules fail with an error instead of their
//! message; without `nullable` the API server drops such a null before validation.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::CustomResourceExt;
use serde_json::{Value, json};

use super::QuorateCluster;
use super::backup::QuorateBackup;
use super::operation::QuorateOperation;
use super::progress::Progress;
use super::schedule::QuorateBackupSchedule;
use super::user::QuorateUser;
use crate::reason::RequestReason;

/// Generated files by their path in the repository.
pub fn generated() -> Vec<(&'static str, String)> {
    let (cluster, operation) = (quorate_cluster(), quorate_operation());
    let (backup, schedule) = (quorate_backup(), quorate_backup_schedule());
    vec![
        ("crds/quorate.io_quorateusers.yaml", yaml(&quorate_user())),
        ("charts/quorate-operator/templates/users.yaml", chart_template(quorate_user())),
        ("crds/quorate.io_quorateclusters.yaml", yaml(&cluster)),
        ("crds/quorate.io_quorateoperations.yaml", yaml(&operation)),
        ("crds/quorate.io_quoratebackups.yaml", yaml(&backup)),
        ("crds/quorate.io_quoratebackupschedules.yaml", yaml(&schedule)),
        ("charts/quorate-operator/templates/crds.yaml", chart_template(cluster)),
        ("charts/quorate-operator/templates/operations.yaml", chart_template(operation)),
        ("charts/quorate-operator/templates/backups.yaml", chart_template(backup)),
        ("charts/quorate-operator/templates/schedules.yaml", chart_template(schedule)),
    ]
}

/// The CRD of `QuorateCluster` as a document; key order is stable.
pub fn quorate_cluster() -> Value {
    with_status(document(QuorateCluster::crd()), json!({"observedGeneration": -1}))
}

/// Sets the status of a new object, because GitOps tools treat an object without one as ready.
fn with_status(mut document: Value, default: Value) -> Value {
    let status = document.pointer_mut("/spec/versions/0/schema/openAPIV3Schema/properties/status");
    status.expect("the type has a status")["default"] = default;
    document
}

/// The conditions of an object that the operator has not seen yet.
fn unseen() -> Value {
    let (reason, epoch) = (RequestReason::Waiting.as_str(), super::whole_seconds(jiff::Timestamp::UNIX_EPOCH));
    json!(Progress::Reconciling.conditions(reason, "waiting for the operator", &[], &epoch))
}

/// The CRD of `QuorateUser`.
pub fn quorate_user() -> Value {
    with_status(document(QuorateUser::crd()), json!({"observedGeneration": -1}))
}

/// The CRD of `QuorateOperation`.
pub fn quorate_operation() -> Value {
    // The empty reason shows that the operator has not written this status.
    let status = json!({"phase": "Waiting", "reason": "", "message": "", "conditions": unseen()});
    with_status(document(QuorateOperation::crd()), status)
}

/// The CRD of `QuorateBackup`.
pub fn quorate_backup() -> Value {
    with_status(document(QuorateBackup::crd()), json!({"conditions": unseen()}))
}

/// The CRD of `QuorateBackupSchedule`.
pub fn quorate_backup_schedule() -> Value {
    document(QuorateBackupSchedule::crd())
}

fn document(crd: CustomResourceDefinition) -> Value {
    let mut document = serde_json::to_value(crd).expect("a CRD holds only strings, numbers and maps with string keys");
    strip_nullable(&mut document);
    bound_pods(&mut document["spec"]["versions"][0]["schema"]["openAPIV3Schema"]);
    // Deleting a CRD deletes all its objects. These annotations keep GitOps tools from pruning the CRD.
    document["metadata"]["annotations"] = json!({
        "argocd.argoproj.io/sync-options": "Prune=false",
        "kustomize.toolkit.fluxcd.io/prune": "disabled",
    });
    document
}

/// Limits on lists, maps and strings that Kubernetes' own types leave unbounded. The API server rejects rules with
/// unbounded cost.
const ITEMS_MAX: u64 = 16;
const PROPERTIES_MAX: u64 = 32;
const TEXT_MAX: u64 = 512;

/// Adds these limits under every field named `pods`.
fn bound_pods(schema: &mut Value) {
    for (name, property) in schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten() {
        if name == "pods" { bound(property) } else { bound_pods(property) }
    }
}

fn bound(schema: &mut Value) {
    let (keyword, max) = match schema.get("type").and_then(Value::as_str) {
        Some("array") => ("maxItems", ITEMS_MAX),
        Some("string") => ("maxLength", TEXT_MAX),
        Some("object") if schema.get("additionalProperties").is_some() => ("maxProperties", PROPERTIES_MAX),
        _ => ("", 0),
    };
    if max > 0 && schema.get(keyword).is_none() {
        schema[keyword] = json!(max);
    }
    if let Some(properties) = schema.get_mut("properties").and_then(Value::as_object_mut) {
        properties.values_mut().for_each(bound);
    }
    for inner in ["items", "additionalProperties"] {
        if let Some(inner) = schema.get_mut(inner) {
            bound(inner);
        }
    }
}

/// A CRD as YAML, with a header that marks it as generated.
fn yaml(document: &Value) -> String {
    let body = serde_yaml::to_string(document).expect("a JSON document is a YAML document");
    format!("# Generated by `crdgen` from operator/src/crd; do not edit.\n{body}")
}

/// A CRD as a template of the Helm chart. Helm never upgrades its `crds/` directory, and uninstalling the chart must
/// not delete every cluster.
fn chart_template(mut document: Value) -> String {
    document["metadata"]["annotations"]["helm.sh/resource-policy"] = json!("keep");
    let body = serde_yaml::to_string(&document).expect("a JSON document is a YAML document");
    assert!(!body.contains("{{"), "Helm would interpret this as a template action");
    format!(
        "{{{{- /* Generated by `crdgen` from operator/src/crd; do not edit. */ -}}}}\n{{{{- if .Values.crds.install }}}}\n{body}{{{{- end }}}}\n"
    )
}

fn strip_nullable(value: &mut Value) {
    match value {
        Value::Object(map) => {
            if map.get("nullable") == Some(&Value::Bool(true)) {
                map.remove("nullable");
            }
            map.values_mut().for_each(strip_nullable);
        }
        Value::Array(items) => items.iter_mut().for_each(strip_nullable),
        _ => {}
    }
}
