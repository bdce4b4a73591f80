//! Prevents accidental deletions with admission policies, which also apply while no operator runs.
//!
//! One policy protects the `QuorateCluster` CRD: deleting it deletes all clusters, and `kubectl delete -f crds/` looks
//! like the way to uninstall the operator. The other protects clusters with `spec.deletionProtection`.
//!
//! The operator applies the policies itself, because anything in its manifests would be deleted with them.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use k8s_openapi::api::admissionregistration::v1::{ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding};
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use serde_json::{Value, json};

use super::plain;
use crate::crd::GROUP;
use crate::kubernetes::FIELD_MANAGER;

const DEFINITION: &str = "quorateclusters.quorate.io";
/// An annotation on the CRD that confirms the deletion of every cluster.
const CONSENT: &str = "quorate.io/delete-clusters";
/// Name of the policy for clusters.
pub const CLUSTERS: &str = "quorate-clusters";
/// Retry interval after an error.
const PAUSE: Duration = Duration::from_secs(30);
/// Interval at which the policies are reapplied, in case one was deleted or the operator was granted permission.
const REAPPLY_INTERVAL: Duration = Duration::from_secs(600);

/// Whether the cluster policy is in force, once known. One policy covers all clusters.
static HOLDS: Mutex<Option<bool>> = Mutex::new(None);

/// Whether the API server enforces `spec.deletionProtection`. False if the operator lacks permission to create the
/// policy, and `None` until it has tried.
pub fn holds() -> Option<bool> {
    *known()
}

fn known() -> MutexGuard<'static, Option<bool>> {
    HOLDS.lock().expect("nothing panics while it holds this lock")
}

/// An admission policy that restricts deletions.
struct Policy {
    /// Name of the policy and its binding. The operator's RBAC permissions cover only these names.
    name: &'static str,
    /// The deletions that it matches.
    rule: Value,
    /// The CEL condition under which a deletion is allowed.
    allowed: String,
    /// The rejection message.
    message: String,
}

/// Keeps both policies applied, independently of each other. Never returns.
pub async fn protect(client: Client) {
    let (of_definition, of_clusters) = (definition(), clusters());
    futures::join!(of_definition.keep(&client, |_| {}), of_clusters.keep(&client, |holds| *known() = Some(holds)));
}

/// The spec of the CRD's policy. The Helm chart has a copy, for operators that may not create it.
pub fn of_definition() -> Value {
    definition().document()["spec"].take()
}

fn definition() -> Policy {
    Policy {
        name: "quorate-definition",
        rule: json!({
            "apiGroups": ["apiextensions.k8s.io"],
            "apiVersions": ["*"],
            "operations": ["DELETE"],
            "resources": ["customresourcedefinitions"],
            "resourceNames": [DEFINITION],
        }),
        allowed: format!(
            "has(oldObject.metadata.annotations) && '{CONSENT}' in oldObject.metadata.annotations && oldObject.metadata.annotations['{CONSENT}'] == 'true'"
        ),
        message: format!(
            "every QuorateCluster would be deleted with this CRD. To uninstall the operator alone, and leave the clusters running: kubectl delete -f config/operator.yaml --selector='!pod-security.kubernetes.io/enforce'. To delete them all: kubectl annotate crd {DEFINITION} {CONSENT}=true, then delete it while the operator runs"
        ),
    }
}

fn clusters() -> Policy {
    Policy {
        name: CLUSTERS,
        rule: json!({
            "apiGroups": [GROUP],
            "apiVersions": ["*"],
            "operations": ["DELETE"],
            "resources": ["quorateclusters"],
        }),
        // Deleting the namespace deletes all the cluster's children anyway.
        allowed: "!has(oldObject.spec.deletionProtection) || !oldObject.spec.deletionProtection || has(namespaceObject.metadata.deletionTimestamp)".to_owned(),
        message: "spec.deletionProtection is true. To delete the cluster anyway: kubectl patch qc NAME --type=merge -p '{\"spec\":{\"deletionProtection\":false}}', then delete it".to_owned(),
    }
}

impl Policy {
    /// Applies the policy periodically, and passes whether it is in force to `note`.
    async fn keep(&self, client: &Client, note: impl Fn(bool)) {
        let mut before = None;
        loop {
            let holds = self.establish(client, before).await;
            if let Some(holds) = holds {
                note(holds);
                before = Some(holds);
            }
            tokio::time::sleep(if holds.is_some() { REAPPLY_INTERVAL } else { PAUSE }).await;
        }
    }

    /// Applies the policy, and returns whether it is in force; `None` if that is unknown.
    async fn establish(&self, client: &Client, before: Option<bool>) -> Option<bool> {
        let name = self.name;
        match self.apply(client).await {
            Ok(()) => Some(true),
            // A namespace-scoped operator lacks the permission, and an old Kubernetes lacks the kind.
            Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => {
                if before != Some(false) {
                    tracing::info!(
                        reason = status.message,
                        "cannot create the admission policy {name}; it is not enforced"
                    );
                }
                Some(false)
            }
            Err(error) => {
                tracing::warn!(error = plain(&error), "cannot apply the admission policy {name}; retrying");
                None
            }
        }
    }

    async fn apply(&self, client: &Client) -> Result<(), kube::Error> {
        let parameters = PatchParams::apply(FIELD_MANAGER).force();
        let policies: Api<ValidatingAdmissionPolicy> = Api::all(client.clone());
        policies.patch(self.name, &parameters, &Patch::Apply(self.document())).await?;
        let bindings: Api<ValidatingAdmissionPolicyBinding> = Api::all(client.clone());
        bindings.patch(self.name, &parameters, &Patch::Apply(self.binding())).await?;
        Ok(())
    }

    fn document(&self) -> Value {
        let validation = json!({"expression": self.allowed, "message": self.message, "reason": "Forbidden"});
        json!({
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": "ValidatingAdmissionPolicy",
            "metadata": {"name": self.name},
            "spec": {
                "failurePolicy": "Fail",
                "matchConstraints": {"resourceRules": [self.rule]},
                "validations": [validation],
            },
        })
    }

    fn binding(&self) -> Value {
        json!({
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": "ValidatingAdmissionPolicyBinding",
            "metadata": {"name": self.name},
            "spec": {"policyName": self.name, "validationActions": ["Deny"]},
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU16, Ordering};

    use axum::Router;
    use axum::body::Bytes;
    use axum::extract::State;
    use axum::http::StatusCode;
    use axum::response::{IntoResponse as _, Response};

    use super::*;

    /// Responds with this status code, and echoes the applied object on success.
    async fn respond(State(code): State<Arc<AtomicU16>>, body: Bytes) -> Response {
        let code = StatusCode::from_u16(code.load(Ordering::Relaxed)).unwrap();
        let status = json!({
            "apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "", "code": code.as_u16(), "message": "",
        });
        if code.is_success() { body.into_response() } else { (code, status.to_string()).into_response() }
    }

    #[tokio::test]
    async fn policy_is_in_force_only_while_the_operator_has_permission() {
        let code = Arc::new(AtomicU16::new(0));
        let server: Router = Router::new().fallback(respond).with_state(code.clone());
        let client = Client::new(server, "team");
        for (response, expected) in [(403, Some(false)), (200, Some(true)), (500, None), (404, Some(false))] {
            code.store(response, Ordering::Relaxed);
            assert_eq!(clusters().establish(&client, None).await, expected, "{response}");
        }
    }
}
