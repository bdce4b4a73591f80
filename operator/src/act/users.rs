//! Writes for `QuorateUser`s: the users in the cluster, their Secrets and their statuses.

use k8s_openapi::api::core::v1::Secret;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, Resource as _, ResourceExt as _};
use quorate_api::admin::{CompareUsersResponse, SetUsersRequest};
use serde_json::{Value, json};

use super::{Context, Error, as_operator, members};
use crate::crd::user::{QuorateUser, QuorateUserStatus};
use crate::kubernetes::{FIELD_MANAGER, api_of, parameters};
use crate::observed::Child;
use crate::plan::awaiting_users;
use crate::tls::Plane;

/// Replaces the cluster's managed users. Returns whether authentication is enabled.
pub(crate) async fn set(context: &Context<'_>, request: SetUsersRequest) -> Result<bool, Error> {
    let ordinal = members::leader(context).ok_or(Error::NoMember)?;
    let set = members::connect(context, ordinal).await?.set_users(request).await;
    set.map_err(|source| Error::Member { pod: context.desired.pod(ordinal), source })
}

/// What `set` would change.
pub(crate) async fn compare(context: &Context<'_>, request: SetUsersRequest) -> Result<CompareUsersResponse, Error> {
    let ordinal = members::leader(context).ok_or(Error::NoMember)?;
    let compared = members::connect(context, ordinal).await?.compare_users(request).await;
    compared.map_err(|source| Error::Member { pod: context.desired.pod(ordinal), source })
}

/// Applies an object of the same kind as `like`, in the cluster's namespace.
pub(crate) async fn apply(context: &Context<'_>, like: &Child, document: &Value) -> Result<(), kube::Error> {
    let (api, name) =
        (api_of(context.client, &context.desired.namespace, like.kind()), document["metadata"]["name"].as_str());
    api.patch(name.unwrap_or_default(), &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(document))
        .await
        .map(drop)
}

pub(crate) async fn delete_certificate(context: &Context<'_>, name: &str) -> Result<(), kube::Error> {
    api_of(context.client, &context.desired.namespace, Child::Certificate(Plane::Clients).kind())
        .delete(name, &Default::default())
        .await
        .map(drop)
}

/// Has the Secret of a Certificate deleted together with it, which cert-manager does not by default.
pub(crate) async fn own_issued_secret(
    context: &Context<'_>,
    name: &str,
    certificate: &Value,
) -> Result<(), kube::Error> {
    let owner = json!({"apiVersion": "cert-manager.io/v1", "kind": "Certificate", "name": name, "uid": certificate["metadata"]["uid"]});
    let api: Api<Secret> = Api::namespaced(context.client.clone(), &context.desired.namespace);
    api.patch(name, &as_operator(), &Patch::Merge(json!({"metadata": {"ownerReferences": [owner]}}))).await.map(drop)
}

/// Lets the members that wait for their users serve clients. A member that fails delays no other.
pub(crate) async fn serve_clients(context: &Context<'_>) -> Result<(), Error> {
    let observed = &context.observation.observed;
    let Some(record) = observed.record.record() else { return Ok(()) };
    let calls = awaiting_users(observed).into_iter().map(|ordinal| async move {
        let served = members::connect(context, ordinal).await?.serve_clients(record.cluster_id).await;
        served.map_err(|source| Error::Member { pod: context.desired.pod(ordinal), source })
    });
    futures::future::join_all(calls).await.into_iter().collect()
}

/// Creates a Secret, or replaces its data at the version that was read.
pub(crate) async fn write_secret(client: &Client, live: Option<&Secret>, wanted: &Secret) -> Result<(), kube::Error> {
    let api: Api<Secret> = Api::namespaced(client.clone(), &wanted.namespace().unwrap_or_default());
    let Some(live) = live else { return api.create(&parameters(), wanted).await.map(drop) };
    let metadata = json!({"resourceVersion": live.resource_version(), "labels": wanted.labels(), "annotations": wanted.annotations()});
    let removed = live.data.iter().flatten().map(|(key, _)| (key, Value::Null));
    let data: Value = removed.chain(wanted.data.iter().flatten().map(|(key, value)| (key, json!(value)))).collect();
    let patch = json!({"metadata": metadata, "data": data});
    api.patch(&wanted.name_any(), &as_operator(), &Patch::Merge(patch)).await.map(drop)
}

/// Writes the status at the version that was read.
pub(crate) async fn write_status(
    client: &Client,
    user: &QuorateUser,
    status: &QuorateUserStatus,
) -> Result<(), kube::Error> {
    let api = api_of(
        client,
        &user.namespace().unwrap_or_default(),
        (&QuorateUser::api_version(&()), "QuorateUser", "quorateusers"),
    );
    let patch = json!({"metadata": {"uid": user.uid(), "resourceVersion": user.resource_version()}, "status": status});
    api.patch_status(&user.name_any(), &as_operator(), &Patch::Merge(patch)).await.map(drop)
}
