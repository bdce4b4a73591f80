//! RBAC for Secrets, which the operator may access only in the namespaces of its clusters and their users. If the permission is
//! missing, the operator binds a role to itself. The RoleBinding is owned by the object that it was created for.

use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use k8s_openapi::api::rbac::v1::RoleBinding;
use kube::api::PostParams;
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::desired::Desired;
use crate::kubernetes::parameters;
use crate::render::{labels, owner_reference};

/// Prefix of a service account's user name.
const SERVICE_ACCOUNT: &str = "system:serviceaccount:";
/// The account in `config/operator.yaml`.
const ACCOUNT_DEFAULT: &str = "quorate-operator";
/// The ClusterRole has the name of the service account with this suffix.
const ROLE_SUFFIX: &str = "-secrets";
/// The cause of a create request's failure in a namespace that is being deleted.
const TERMINATING: &str = "NamespaceTerminating";

/// The result of an attempt to obtain the permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obtained {
    /// The RoleBinding was created, and takes effect shortly.
    Now,
    /// The RoleBinding already exists, but the authorizer may not have seen it yet.
    Before,
    /// The namespace is being deleted, with all its Secrets.
    Never,
}

/// Why the operator cannot obtain the permission.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot determine the operator's own identity: {0}")]
    Unknown(#[source] kube::Error),
    #[error(
        "the operator lacks permission to use Secrets in this namespace, and cannot grant it to itself ({reason}). \
        Run: {remedy}"
    )]
    Refused { reason: String, remedy: String },
    #[error(
        "the operator has lost its RBAC permissions in this namespace ({reason}). If the namespace is being \
         deleted, unblock the deletion with: {remedy}"
    )]
    Lost { reason: String, remedy: String },
}

/// The error to report if the operator cannot even read a cluster that is being deleted. With the chart's
/// `watchNamespaces`, its permissions are deleted with the namespace, usually before it has removed the clusters'
/// finalizers.
pub fn lost(cluster: &impl ResourceExt, error: &kube::Error) -> Option<Error> {
    let kube::Error::Api(status) = error else { return None };
    cluster.meta().deletion_timestamp.as_ref().filter(|_| status.is_forbidden())?;
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let patch = json!({"metadata": {"finalizers": null}});
    let remedy = format!("kubectl patch qc {name} -n {namespace} --type=merge -p '{patch}'");
    Some(Error::Lost { reason: status.message.clone(), remedy })
}

/// Whether a request failed for lack of permission on Secrets.
pub fn is_missing(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else { return false };
    status.code == 403 && status.details.as_ref().is_some_and(|details| details.kind == "secrets")
}

/// Grants the operator access to Secrets in a cluster's namespace, for as long as the cluster exists.
pub async fn obtain(client: &Client, desired: &Desired) -> Result<Obtained, Error> {
    let (name, owners) = (format!("{}-operator", desired.name), [owner_reference(desired)]);
    bind(
        client,
        json!({"name": name, "namespace": desired.namespace, "labels": labels(desired), "ownerReferences": owners}),
    )
    .await
}

/// Creates the RoleBinding with this metadata. Its name gets a suffix.
pub(super) async fn bind(client: &Client, metadata: Value) -> Result<Obtained, Error> {
    let namespace = metadata["namespace"].as_str().unwrap_or_default().to_owned();
    let reviews: Api<SelfSubjectReview> = Api::all(client.clone());
    let review = reviews.create(&PostParams::default(), &SelfSubjectReview::default()).await.map_err(Error::Unknown)?;
    let user = review.status.and_then(|status| status.user_info?.username).unwrap_or_default();
    let account = user.strip_prefix(SERVICE_ACCOUNT).and_then(|account| account.split_once(':'));
    let role = format!("{}{ROLE_SUFFIX}", account.map_or(ACCOUNT_DEFAULT, |(_, name)| name));
    let document = binding(metadata, &role, &user, account);
    let binding: RoleBinding = serde_json::from_value(document).expect("the document is that of a RoleBinding");
    let bindings: Api<RoleBinding> = Api::namespaced(client.clone(), &namespace);
    match bindings.create(&parameters(), &binding).await {
        Ok(_) => {
            tracing::info!(namespace, role, "granted the operator access to the Secrets in a namespace");
            Ok(Obtained::Now)
        }
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(Obtained::Before),
        Err(error) if is_of_terminating(&error) => Ok(Obtained::Never),
        Err(error) => {
            let subject = match account {
                Some((namespace, name)) => format!("serviceaccount={namespace}:{name}"),
                None => format!("user={user}"),
            };
            let remedy = format!("kubectl create rolebinding {role} -n {namespace} --clusterrole={role} --{subject}");
            let reason = if let kube::Error::Api(status) = error { status.message } else { error.to_string() };
            Err(Error::Refused { reason, remedy })
        }
    }
}

/// The RoleBinding. Its name depends on the role and the user, because neither can be changed later.
fn binding(mut metadata: Value, role: &str, user: &str, account: Option<(&str, &str)>) -> Value {
    let group = "rbac.authorization.k8s.io";
    let subject = match account {
        Some((namespace, name)) => json!({"kind": "ServiceAccount", "namespace": namespace, "name": name}),
        None => json!({"apiGroup": group, "kind": "User", "name": user}),
    };
    let hash = hex::encode(&Sha256::digest(format!("{role} {user}"))[..4]);
    metadata["name"] = json!(format!("{}-{hash}", metadata["name"].as_str().unwrap_or_default()));
    json!({
        "apiVersion": format!("{group}/v1"),
        "kind": "RoleBinding",
        "metadata": metadata,
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": role},
        "subjects": [subject],
    })
}

fn is_of_terminating(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else { return false };
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    causes.any(|cause| cause.reason == TERMINATING)
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use axum::extract::State;
    use axum::http::{StatusCode, Uri};
    use axum::response::{IntoResponse as _, Response};
    use axum::{Json, Router};
    use k8s_openapi::api::core::v1::ConfigMap;

    use super::*;
    use crate::plan::fixture;

    const USER: &str = "system:serviceaccount:ops:mine";

    /// Responds to each RoleBinding creation with the next of `responses`, and records the bindings.
    #[derive(Default)]
    struct Server {
        responses: Vec<(StatusCode, Value)>,
        bindings: Vec<Value>,
    }

    async fn respond(State(server): State<Arc<Mutex<Server>>>, uri: Uri, Json(mut body): Json<Value>) -> Response {
        if uri.path() == "/apis/authentication.k8s.io/v1/selfsubjectreviews" {
            body["status"] = json!({"userInfo": {"username": USER}});
            return (StatusCode::CREATED, Json(body)).into_response();
        }
        assert_eq!(uri.path(), "/apis/rbac.authorization.k8s.io/v1/namespaces/team/rolebindings");
        let mut server = server.lock().unwrap();
        server.bindings.push(body.clone());
        let (code, response) = server.responses.remove(0);
        (code, Json(if code == StatusCode::CREATED { body } else { response })).into_response()
    }

    fn failure(code: u16, reason: &str, details: &Value) -> Value {
        let message = "it is refused";
        json!({
            "apiVersion": "v1", "kind": "Status", "status": "Failure", "code": code, "reason": reason,
            "message": message, "details": details,
        })
    }

    #[tokio::test]
    async fn operator_grants_itself_access_to_secrets_and_reports_when_it_cannot() {
        let terminating = json!({"causes": [{"reason": TERMINATING}]});
        let responses = vec![
            (StatusCode::CREATED, Value::Null),
            (StatusCode::CONFLICT, failure(409, "AlreadyExists", &json!({}))),
            (StatusCode::FORBIDDEN, failure(403, "Forbidden", &terminating)),
            (StatusCode::FORBIDDEN, failure(403, "Forbidden", &json!({}))),
        ];
        let server = Arc::new(Mutex::new(Server { responses, ..Server::default() }));
        let router: Router = Router::new().fallback(respond).with_state(server.clone());
        let (client, desired) = (Client::new(router, "team"), fixture::desired(1));
        for expected in [Obtained::Now, Obtained::Before, Obtained::Never] {
            assert_eq!(obtain(&client, &desired).await.unwrap(), expected);
        }
        let message = obtain(&client, &desired).await.unwrap_err().to_string();
        let end = "create rolebinding mine-secrets -n team --clusterrole=mine-secrets --serviceaccount=ops:mine";
        assert!(message.ends_with(end), "{message}");

        let binding = server.lock().unwrap().bindings.remove(0);
        assert_eq!(binding["roleRef"]["name"], "mine-secrets");
        assert_eq!(binding["subjects"], json!([{"kind": "ServiceAccount", "namespace": "ops", "name": "mine"}]));
        assert_eq!(binding["metadata"]["ownerReferences"][0]["uid"], "uid-1", "it goes with the cluster");
    }

    fn rejection(code: u16, kind: &str) -> kube::Error {
        let status = failure(code, "Forbidden", &json!({"kind": kind}));
        kube::Error::Api(Box::new(serde_json::from_value(status).unwrap()))
    }

    #[test]
    fn deleted_cluster_that_outlives_the_operators_permissions_is_reported_with_a_remedy() {
        let cluster = |deleted: Value| -> ConfigMap {
            let metadata = json!({"name": "main", "namespace": "team", "deletionTimestamp": deleted});
            serde_json::from_value(json!({"metadata": metadata})).unwrap()
        };
        let (deleted, rejected) = (cluster(json!("2026-01-01T00:00:00Z")), rejection(403, "quorateclusters"));
        let message = lost(&deleted, &rejected).unwrap().to_string();
        let remedy = r#"kubectl patch qc main -n team --type=merge -p '{"metadata":{"finalizers":null}}'"#;
        assert!(message.ends_with(remedy), "{message}");
        assert!(lost(&cluster(Value::Null), &rejected).is_none(), "somebody may give the rights back");
        assert!(lost(&deleted, &kube::Error::LinesCodecMaxLineLengthExceeded).is_none());
    }

    #[test]
    fn only_a_forbidden_secret_request_counts_as_the_missing_permission() {
        assert!(is_missing(&rejection(403, "secrets")));
        assert!(!is_missing(&rejection(403, "configmaps")) && !is_missing(&rejection(404, "secrets")));
    }
}
