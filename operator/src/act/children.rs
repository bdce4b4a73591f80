//! Applies and deletes Kubernetes objects.

use std::fmt::Debug;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::{DeleteParams, Patch, PatchParams, PropagationPolicy};
use kube::core::NamespaceResourceScope;
use kube::{Api, Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::crd::{ANNOTATION_RETRIED_AT, FINALIZER, QuorateCluster, whole_seconds};
use crate::desired::Desired;
use crate::observed::Child;
use crate::record::Record;
use crate::render::{self, LABEL_SERVING, LABEL_TRACKING};

use super::{Context, Error, as_operator, only, secrets, volumes};
use crate::kubernetes::{FIELD_MANAGER, api_of, parameters};

/// Adds or removes the operator's finalizer, conditional on the resource version that is read here.
pub async fn finalizer(context: &Context<'_>, present: bool) -> Result<(), Error> {
    let desired = context.desired;
    let api: Api<QuorateCluster> = Api::namespaced(context.client.clone(), &desired.namespace);
    let object = api.get_metadata(&desired.name).await?;
    if object.uid().as_deref() != Some(desired.uid.as_str()) {
        return Ok(());
    }
    let mut finalizers: Vec<String> = object.finalizers().iter().filter(|one| *one != FINALIZER).cloned().collect();
    if present {
        finalizers.push(FINALIZER.to_owned());
    }
    let patch = json!({"metadata": {"resourceVersion": object.resource_version(), "finalizers": finalizers}});
    api.patch_metadata(&desired.name, &as_operator(), &Patch::Merge(patch)).await?;
    Ok(())
}

/// Creates or updates a child object to match the spec.
pub async fn apply(context: &Context<'_>, child: &Child) -> Result<(), Error> {
    let (desired, observed) = (context.desired, &context.observation.observed);
    let document = match child {
        Child::Secret(kind) => Some(secrets::document(context, *kind)?),
        _ => child.document(desired, observed),
    };
    let Some(mut document) = document else { return delete(context, child).await };
    let wanted = document.clone();
    if let (Child::StatefulSet, Some(seen)) = (child, &observed.statefulset) {
        // The replica count was computed from this version, so the write must fail if the object has changed.
        document["metadata"]["resourceVersion"] = json!(seen.resource_version);
    }
    if let Child::Secret(kind) = child
        && let Some(seen) = observed.authorities.iter().find(|seen| seen.name == kind.name(desired))
    {
        // The CA may be replaced here. Do not overwrite one that was repaired since it was observed.
        document["metadata"]["resourceVersion"] = json!(seen.resource_version);
    }
    let is_first = match child {
        Child::StatefulSet => observed.statefulset.is_none(),
        Child::AwaitUsers => true,
        Child::Secret(kind) => !context.observation.secrets.has(*kind),
        Child::PeersService | Child::ClientService | Child::Budget | Child::NetworkPolicy | Child::Certificate(_) => {
            false
        }
    };
    let api = api_of(context.client, &desired.namespace, child.kind());
    let name = child.name(desired);
    let live = if is_first {
        // Create fails if the object has appeared since. An apply would reset the replica count to that of an empty
        // cluster, or replace a CA whose certificates the members already use.
        let object = serde_json::from_value(document).expect("the document has kind and metadata");
        api.create(&parameters(), &object).await?
    } else if *child == Child::StatefulSet {
        // If a PVC is rejected, for example by a quota, the StatefulSet controller tries it too and reports the error.
        if let Err(error) = volumes::create(context, render::claims_to_come(desired, observed)).await
            && !error.is_rejected()
        {
            return Err(error);
        }
        // The initial fields are owned by the create request, so a server-side apply that omits one would not remove
        // it.
        api.patch(&name, &as_operator(), &Patch::Strategic(render::statefulset_patch(document))).await?
    } else {
        api.patch(&name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(document)).await?
    };
    check_kept(&live, &wanted, child.clone(), desired)
}

/// Fails if the live object differs from what was written. The operator would otherwise write it in a loop.
fn check_kept(live: &impl Serialize, wanted: &Value, child: Child, desired: &Desired) -> Result<(), Error> {
    let live = serde_json::to_value(live).expect("the object was parsed from JSON");
    let (_, kind, _) = child.kind();
    let overruled = |path| Error::Overruled { child: format!("{kind} {}", child.name(desired)), path };
    render::holds(&live, wanted).map_err(overruled)
}

/// Validates a StatefulSet with the newest template by a server-side dry run. A rolling update must not start with a
/// template that is rejected or mutated.
pub async fn try_template(context: &Context<'_>, record: &Record) -> Result<(), Error> {
    let (desired, observed) = (context.desired, &context.observation.observed);
    let Some(revision) = record.editions.others.last().filter(|_| observed.statefulset.is_some()) else {
        return Ok(());
    };
    let document = render::statefulset_of(desired, observed, (revision.number, &revision.template));
    let api: Api<StatefulSet> = Api::namespaced(context.client.clone(), &desired.namespace);
    let field_manager = Some(FIELD_MANAGER.to_owned());
    let parameters = PatchParams { field_manager, dry_run: true, ..PatchParams::default() };
    let patch = Patch::Strategic(render::statefulset_patch(document.clone()));
    let dry_run_result = api.patch(&desired.name, &parameters, &patch).await?;
    check_kept(&dry_run_result, &document, Child::StatefulSet, desired)
}

async fn delete(context: &Context<'_>, child: &Child) -> Result<(), Error> {
    let api = api_of(context.client, &context.desired.namespace, child.kind());
    api.delete(&child.name(context.desired), &DeleteParams::default()).await?;
    Ok(())
}

/// Sets the serving label of the pod with this UID. The client Service and the PodDisruptionBudget depend on it.
pub async fn set_serving(context: &Context<'_>, pod: &str, uid: &str, serving: bool) -> Result<(), Error> {
    let api: Api<Pod> = Api::namespaced(context.client.clone(), &context.desired.namespace);
    let patch = json!({"metadata": {"uid": uid, "labels": {LABEL_SERVING: serving.to_string()}}});
    api.patch(pod, &as_operator(), &Patch::Merge(patch)).await?;
    Ok(())
}

/// Removes the GitOps tracking label from the object with this UID.
pub async fn untrack<K>(context: &Context<'_>, name: &str, uid: &str) -> Result<(), Error>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    let api: Api<K> = Api::namespaced(context.client.clone(), &context.desired.namespace);
    let patch = json!({"metadata": {"uid": uid, "labels": {LABEL_TRACKING: null}}});
    let live = api.patch(name, &as_operator(), &Patch::Merge(patch)).await?;
    check_untracked(context.desired, &live)
}

/// Fails if the label was added back immediately. Removing it in a loop would block all other actions.
pub(super) fn check_untracked<K>(desired: &Desired, live: &K) -> Result<(), Error>
where
    K: Resource<DynamicType = ()>,
{
    if live.labels().get(LABEL_TRACKING) != Some(&desired.name) {
        return Ok(());
    }
    let child = format!("{} {}", K::kind(&()), live.name_any());
    Err(Error::Overruled { child, path: format!("the label {LABEL_TRACKING}") })
}

/// Deletes the pod with this UID and, if given, this resource version.
pub async fn delete_pod(context: &Context<'_>, ordinal: u32, uid: &str, version: Option<&str>) -> Result<(), Error> {
    let api: Api<Pod> = Api::namespaced(context.client.clone(), &context.desired.namespace);
    api.delete(&context.desired.pod(ordinal), &only(uid, version)).await?;
    Ok(())
}

/// Deletes the pod with this UID without waiting for its kubelet.
pub(super) async fn force_delete_pod(context: &Context<'_>, ordinal: u32, uid: &str) -> Result<(), Error> {
    let api: Api<Pod> = Api::namespaced(context.client.clone(), &context.desired.namespace);
    api.delete(&context.desired.pod(ordinal), &only(uid, None).grace_period(0)).await?;
    Ok(())
}

/// Annotates the StatefulSet with this UID to retry its pods. Any change makes its controller sync it, even during
/// backoff.
pub async fn retry_pods(context: &Context<'_>, uid: &str, resource_version: &str) -> Result<(), Error> {
    let api: Api<StatefulSet> = Api::namespaced(context.client.clone(), &context.desired.namespace);
    let annotations = json!({ANNOTATION_RETRIED_AT: whole_seconds(Timestamp::now())});
    let patch = json!({"metadata": {"uid": uid, "resourceVersion": resource_version, "annotations": annotations}});
    api.patch(&context.desired.name, &as_operator(), &Patch::Merge(patch)).await?;
    Ok(())
}

/// Deletes the StatefulSet with this UID.
pub async fn delete_statefulset(context: &Context<'_>, uid: &str, pods: PropagationPolicy) -> Result<(), Error> {
    let api: Api<StatefulSet> = Api::namespaced(context.client.clone(), &context.desired.namespace);
    let parameters = DeleteParams { propagation_policy: Some(pods), ..only(uid, None) };
    api.delete(&context.desired.name, &parameters).await?;
    Ok(())
}

/// Deletes the Secret with this UID.
pub async fn delete_secret(context: &Context<'_>, name: &str, uid: &str) -> Result<(), Error> {
    let api: Api<Secret> = Api::namespaced(context.client.clone(), &context.desired.namespace);
    api.delete(name, &only(uid, None)).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use axum::body::Bytes;
    use axum::extract::State;
    use axum::http::{Method, StatusCode, Uri};
    use axum::response::{IntoResponse as _, Response};
    use axum::{Json, Router};
    use kube::Client;

    use super::*;
    use crate::observe::{self, Credentials, Extras, Observation};
    use crate::observed::ObservedRecord;
    use crate::plan::fixture;
    use crate::record::Work;
    use crate::tls::{Plane, SecretKind};

    /// A mock API server that is empty and accepts one create request.
    async fn respond(State(has): State<Arc<AtomicBool>>, method: Method, uri: Uri, body: Bytes) -> Response {
        let is_list = ["/pods", "/persistentvolumeclaims"].iter().any(|end| uri.path().ends_with(end));
        let (code, reason) = match method {
            Method::GET if is_list => {
                return Json(json!({"apiVersion": "v1", "kind": "List", "metadata": {}, "items": []})).into_response();
            }
            Method::GET => (StatusCode::NOT_FOUND, "NotFound"),
            Method::POST if !has.swap(true, Ordering::Relaxed) => return (StatusCode::CREATED, body).into_response(),
            Method::POST => (StatusCode::CONFLICT, "AlreadyExists"),
            _ => (StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed"),
        };
        failure(code, reason)
    }

    /// A mock API server whose quota is exhausted.
    async fn reject(method: Method) -> Response {
        match method {
            Method::POST => failure(StatusCode::FORBIDDEN, "Forbidden"),
            _ => failure(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed"),
        }
    }

    fn failure(code: StatusCode, reason: &str) -> Response {
        let status = json!({
            "apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": reason, "code": code.as_u16(), "message": "",
        });
        (code, Json(status)).into_response()
    }

    async fn observation(client: &Client, desired: &Desired) -> Observation {
        let extras = Extras { orders: false, secrets: true };
        let objects = observe::read(client, desired, &Credentials::default(), extras).await.unwrap();
        objects.ask(client, desired).await.unwrap()
    }

    #[test]
    fn label_that_is_added_back_is_reported_instead_of_removed_in_a_loop() {
        let desired = fixture::desired(1);
        let judge = |instance: &str| {
            let labels = json!({LABEL_TRACKING: instance});
            let secret: Secret = serde_json::from_value(json!({"metadata": {"name": "ca", "labels": labels}})).unwrap();
            check_untracked(&desired, &secret).map_err(|error| error.to_string())
        };
        assert_eq!(judge("another"), Ok(()));
        let message = judge("main").unwrap_err();
        assert!(
            message.starts_with("Secret ca was modified") && message.contains("app.kubernetes.io/instance"),
            "{message}"
        );
    }

    #[tokio::test]
    async fn late_request_to_create_a_ca_does_not_replace_one_created_since() {
        let has = Arc::new(AtomicBool::new(false));
        let server: Router = Router::new().fallback(respond).with_state(has);
        let (client, desired) = (Client::new(server, "team"), fixture::desired(1));
        let observation = observation(&client, &desired).await;
        let context = Context { client: &client, desired: &desired, observation: &observation };
        let authority = Child::Secret(SecretKind::Authority(Plane::Peers));
        apply(&context, &authority).await.unwrap();
        let late = apply(&context, &authority).await.unwrap_err();
        assert!(late.is_stale(), "{late}");
    }

    #[tokio::test]
    async fn pvcs_of_the_current_size_are_created_before_their_pods_and_a_quota_does_not_block_pods() {
        let has = Arc::new(AtomicBool::new(false));
        let server: Router = Router::new().fallback(respond).with_state(Arc::clone(&has));
        let (client, mut desired) = (Client::new(server, "team"), fixture::desired(3));
        desired.storage.size = "2Gi".to_owned();
        let mut observed = fixture::running(&desired, 2);
        for volume in observed.volumes.values_mut() {
            (volume.request, volume.capacity) = ("2Gi".to_owned(), Some("2Gi".to_owned()));
        }
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        record.operation = Some(fixture::operation(2, Work::Join { disk: None }));
        let mut observation = observation(&client, &desired).await;
        observation.observed = observed;
        let server: Router = Router::new().fallback(reject);
        for client in [client, Client::new(server, "team")] {
            let context = Context { client: &client, desired: &desired, observation: &observation };
            let error = apply(&context, &Child::StatefulSet).await.expect_err("neither server changes anything");
            assert!(!error.is_rejected(), "the StatefulSet was to be changed: {error}");
        }
        assert!(has.load(Ordering::Relaxed), "the claim was created");
    }
}
