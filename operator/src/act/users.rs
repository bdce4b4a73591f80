//! Writes for `QuorateUser`s: the users in the cluster, their Secrets and their statuses.

use k8s_openapi::api::core::v1::Secret;
use kube::api::Patch;
use kube::{Api, Client, Resource as _, ResourceExt as _};
use quorate_api::admin::SetUsersRequest;
use serde_json::{Value, json};

use super::{Context, Error, as_operator, members};
use crate::crd::user::{QuorateUser, QuorateUserStatus};
use crate::kubernetes::{api_of, parameters};
use crate::plan::awaiting_users;

/// Replaces the cluster's managed users. Returns whether authentication is enabled.
pub(crate) async fn set(context: &Context<'_>, request: SetUsersRequest) -> Result<bool, Error> {
    let ordinal = members::leader(context).ok_or(Error::NoMember)?;
    let set = members::connect(context, ordinal).await?.set_users(request).await;
    set.map_err(|source| Error::Member { pod: context.desired.pod(ordinal), source })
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
