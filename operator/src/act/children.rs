//! Applies and deletes Kubernetes objects.

use std::fmt::Debug;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams, PropagationPolicy};
use kube::core::{GroupVersionKind, NamespaceResourceScope};
use kube::{Api, Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::crd::{ANNOTATION_RETRIED_AT, FINALIZER, QuorateCluster, whole_seconds};
use crate::desired::Desired;
use crate::record::Record;
use crate::render::{self, Child, LABEL_SERVING, LABEL_TRACKING};

use super::{Context, Error, FIELD_MANAGER, as_operator, only, parameters, secrets, volumes};

/// Adds or removes our finalizer at the version of the object that is read here.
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

/// Makes a child as it shall be.
pub async fn apply(context: &Context<'_>, child: &Child) -> Result<(), Error> {
    let (desired, observed) = (context.desired, &context.observation.observed);
    let document = match child {
        Child::Secret(kind) => Some(secrets::document(context, *kind)?),
        _ => child.document(desired, observed),
    };
    let Some(mut document) = document else { return delete_budget(context).await };
    let wanted = document.clone();
    if let (Child::StatefulSet, Some(seen)) = (child, &observed.statefulset) {
        // Its size was counted from an observation: a newer object refuses it.
        document["metadata"]["resourceVersion"] = json!(seen.resource_version);
    }
    if let Child::Secret(kind) = child
        && let Some(seen) = observed.authorities.iter().find(|seen| seen.name == kind.name(desired))
    {
        // It may get a successor: not in the place of one that somebody has put right since.
        document["metadata"]["resourceVersion"] = json!(seen.resource_version);
    }
    let is_first = match child {
        Child::StatefulSet => observed.statefulset.is_none(),
        Child::Secret(kind) => !context.observation.secrets.has(*kind),
        Child::PeersService | Child::ClientService | Child::Budget => false,
    };
    let (version, kind, plural) = child.kind();
    let (group, version) = version.split_once('/').unwrap_or(("", version));
    let resource = ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, version, kind), plural);
    let api: Api<DynamicObject> = Api::namespaced_with(context.client.clone(), &desired.namespace, &resource);
    let name = child.name(desired);
    let live = if is_first {
        // Nobody else may have made it since: applying would put the size back to that of an empty cluster, or replace an authority whose
        // certificates members have already.
        let object = serde_json::from_value(document).expect("the document has kind and metadata");
        api.create(&parameters(), &object).await?
    } else if *child == Child::StatefulSet {
        // What is refused, as by a quota, the controller of the StatefulSet tries as well, and says so.
        if let Err(error) = volumes::create(context, render::claims_to_come(desired, observed)).await
            && !error.is_refused()
        {
            return Err(error);
        }
        // What it was created with belongs to the creation: applying it without a field would leave the field there.
        api.patch(&name, &as_operator(), &Patch::Strategic(render::statefulset_patch(document))).await?
    } else {
        api.patch(&name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(document)).await?
    };
    check_kept(&live, &wanted, child.clone(), desired)
}

/// What is not kept as it was written would be written again and again.
fn check_kept(live: &impl Serialize, wanted: &Value, child: Child, desired: &Desired) -> Result<(), Error> {
    let live = serde_json::to_value(live).expect("it came as JSON");
    let (_, kind, _) = child.kind();
    let overruled = |path| Error::Overruled { child: format!("{kind} {}", child.name(desired)), path };
    render::holds(&live, wanted).map_err(overruled)
}

/// Has the API server judge a StatefulSet made of the newest template, and keep nothing of it: what it refuses, or something else rewrites, must
/// not begin.
pub async fn try_template(context: &Context<'_>, record: &Record) -> Result<(), Error> {
    let (desired, observed) = (context.desired, &context.observation.observed);
    let Some(edition) = record.editions.others.last().filter(|_| observed.statefulset.is_some()) else { return Ok(()) };
    let document = render::statefulset_of(desired, observed, (edition.number, &edition.template));
    let api: Api<StatefulSet> = Api::namespaced(context.client.clone(), &desired.namespace);
    let field_manager = Some(FIELD_MANAGER.to_owned());
    let parameters = PatchParams { field_manager, dry_run: true, ..PatchParams::default() };
    let patch = Patch::Strategic(render::statefulset_patch(document.clone()));
    let judged = api.patch(&desired.name, &parameters, &patch).await?;
    check_kept(&judged, &document, Child::StatefulSet, desired)
}

async fn delete_budget(context: &Context<'_>) -> Result<(), Error> {
    let api: Api<PodDisruptionBudget> = Api::namespaced(context.client.clone(), &context.desired.namespace);
    api.delete(&context.desired.name, &DeleteParams::default()).await?;
    Ok(())
}

/// Labels this very pod as one that clients and evictions may count on, or as one that they may not.
pub async fn set_serving(context: &Context<'_>, pod: &str, uid: &str, serving: bool) -> Result<(), Error> {
    let api: Api<Pod> = Api::namespaced(context.client.clone(), &context.desired.namespace);
    let patch = json!({"metadata": {"uid": uid, "labels": {LABEL_SERVING: serving.to_string()}}});
    api.patch(pod, &as_operator(), &Patch::Merge(patch)).await?;
    Ok(())
}

/// Takes the label of GitOps tools off this very object.
pub async fn untrack<K>(context: &Context<'_>, name: &str, uid: &str) -> Result<(), Error>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    let api: Api<K> = Api::namespaced(context.client.clone(), &context.desired.namespace);
    let patch = json!({"metadata": {"uid": uid, "labels": {LABEL_TRACKING: null}}});
    let live = api.patch(name, &as_operator(), &Patch::Merge(patch)).await?;
    check_untracked(context.desired, &live)
}

/// What has the label again at once would lose it again and again, and nothing else would be done meanwhile.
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

/// Deletes this very pod, at this version if one is given.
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

/// Notes on this very StatefulSet that its pods are tried again. Its controller looks at it after every change, whatever it waits for.
pub async fn retry_pods(context: &Context<'_>, uid: &str, resource_version: &str) -> Result<(), Error> {
    let api: Api<StatefulSet> = Api::namespaced(context.client.clone(), &context.desired.namespace);
    let annotations = json!({ANNOTATION_RETRIED_AT: whole_seconds(Timestamp::now())});
    let patch = json!({"metadata": {"uid": uid, "resourceVersion": resource_version, "annotations": annotations}});
    api.patch(&context.desired.name, &as_operator(), &Patch::Merge(patch)).await?;
    Ok(())
}

/// Deletes this very StatefulSet; its pods go in the background.
pub async fn delete_statefulset(context: &Context<'_>, uid: &str) -> Result<(), Error> {
    let api: Api<StatefulSet> = Api::namespaced(context.client.clone(), &context.desired.namespace);
    let parameters = DeleteParams { propagation_policy: Some(PropagationPolicy::Background), ..only(uid, None) };
    api.delete(&context.desired.name, &parameters).await?;
    Ok(())
}

/// Deletes this very Secret.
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
    use crate::observed::RecordSeen;
    use crate::plan::fixture;
    use crate::record::Work;
    use crate::tls::{Plane, SecretKind};

    /// An API server that has nothing, until something is created there.
    async fn answer(State(has): State<Arc<AtomicBool>>, method: Method, uri: Uri, body: Bytes) -> Response {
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

    /// One whose quota is used up.
    async fn refuse(method: Method) -> Response {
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
    fn label_that_comes_back_at_once_is_said_and_not_taken_off_for_ever() {
        let desired = fixture::desired(1);
        let judge = |instance: &str| {
            let labels = json!({LABEL_TRACKING: instance});
            let secret: Secret = serde_json::from_value(json!({"metadata": {"name": "ca", "labels": labels}})).unwrap();
            check_untracked(&desired, &secret).map_err(|error| error.to_string())
        };
        assert_eq!(judge("another"), Ok(()));
        let said = judge("main").unwrap_err();
        assert!(said.starts_with("Secret ca does not stay") && said.contains("app.kubernetes.io/instance"), "{said}");
    }

    #[tokio::test]
    async fn late_request_for_an_authority_that_was_missing_replaces_none_that_was_made_since() {
        let has = Arc::new(AtomicBool::new(false));
        let server: Router = Router::new().fallback(answer).with_state(has);
        let (client, desired) = (Client::new(server, "team"), fixture::desired(1));
        let observation = observation(&client, &desired).await;
        let context = Context { client: &client, desired: &desired, observation: &observation };
        let authority = Child::Secret(SecretKind::Authority(Plane::Peers));
        apply(&context, &authority).await.unwrap();
        let late = apply(&context, &authority).await.unwrap_err();
        assert!(late.is_stale(), "{late}");
    }

    #[tokio::test]
    async fn claims_of_the_present_size_are_made_before_their_pods_and_a_quota_keeps_no_pod_away() {
        let has = Arc::new(AtomicBool::new(false));
        let server: Router = Router::new().fallback(answer).with_state(Arc::clone(&has));
        let (client, mut desired) = (Client::new(server, "team"), fixture::desired(3));
        desired.storage.size = "2Gi".to_owned();
        let mut observed = fixture::running(&desired, 2);
        for volume in observed.volumes.values_mut() {
            (volume.request, volume.capacity) = ("2Gi".to_owned(), Some("2Gi".to_owned()));
        }
        let RecordSeen::Present { record, .. } = &mut observed.record else { panic!("no record") };
        record.operation = Some(fixture::operation(2, Work::Join { disk: None }));
        let mut observation = observation(&client, &desired).await;
        observation.observed = observed;
        let server: Router = Router::new().fallback(refuse);
        for client in [client, Client::new(server, "team")] {
            let context = Context { client: &client, desired: &desired, observation: &observation };
            let error = apply(&context, &Child::StatefulSet).await.expect_err("neither server changes anything");
            assert!(!error.is_refused(), "the StatefulSet was to be changed: {error}");
        }
        assert!(has.load(Ordering::Relaxed), "the claim was created");
    }
}
