//! Reads a cluster's `QuorateUser`s and their Secrets.

use k8s_openapi::api::core::v1::Secret;
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Api, Client, ResourceExt as _};

use crate::crd::user::QuorateUser;
use crate::desired::Desired;
use crate::tls::staged::UserSecrets;
use crate::users::{self, secret};

/// Namespace and name of the cluster that a `QuorateUser` refers to.
pub(crate) fn cluster_of(user: &DynamicObject) -> Option<String> {
    let spec = &user.data["spec"];
    let namespace = spec["clusterNamespace"].as_str().or(user.metadata.namespace.as_deref())?;
    Some(format!("{namespace}/{}", spec["cluster"].as_str()?))
}

/// All users of the cluster `owner`, from the watched namespaces; none stands for all.
///
/// Invariant: the list is complete or an error, because a user that is missing from it loses its access. Only a user that this
/// release cannot parse is omitted, because its permissions cannot be checked.
pub(crate) async fn list(client: &Client, namespaces: &[String], owner: &str) -> Result<Vec<QuorateUser>, kube::Error> {
    let resource = ApiResource::erase::<QuorateUser>(&());
    let apis: Vec<Api<DynamicObject>> = match namespaces {
        [] => vec![Api::all_with(client.clone(), &resource)],
        some => some.iter().map(|namespace| Api::namespaced_with(client.clone(), namespace, &resource)).collect(),
    };
    let selector =
        ListParams::default().fields(&format!("spec.cluster={}", owner.rsplit('/').next().unwrap_or_default()));
    let mut users = Vec::new();
    for api in apis {
        let listed = match api.list(&selector).await {
            // The API server is too old for this field selector.
            Err(kube::Error::Api(status)) if status.code == 400 => api.list(&ListParams::default()).await?.items,
            // Without the CRD there are no users.
            Err(kube::Error::Api(status)) if status.code == 404 => Vec::new(),
            listed => listed?.items,
        };
        let own = listed
            .into_iter()
            .filter(|user| user.metadata.deletion_timestamp.is_none() && cluster_of(user).as_deref() == Some(owner));
        users.extend(own.filter_map(|user| {
            let DynamicObject { metadata, data, .. } = user;
            let (spec, status) = (
                serde_json::from_value(data["spec"].clone()).ok()?,
                serde_json::from_value(data["status"].clone()).ok(),
            );
            Some(QuorateUser { metadata, spec, status })
        }));
    }
    Ok(users)
}

/// Like `list`, for a cluster and its replication group. The oldest user is first.
pub(crate) async fn of_group(
    client: &Client,
    namespaces: &[String],
    desired: &Desired,
) -> Result<Vec<QuorateUser>, kube::Error> {
    let mut all = list(client, namespaces, &desired.owner_name()).await?;
    for sibling in desired.siblings() {
        all.extend(list(client, namespaces, &format!("{}/{sibling}", desired.namespace)).await?);
    }
    all.sort_by_key(|user| user.creation_timestamp().map(|at| at.0));
    Ok(all)
}

/// A Secret in the cluster's namespace.
pub(crate) async fn cluster_secret(
    client: &Client,
    desired: &Desired,
    name: &str,
) -> Result<Option<Secret>, kube::Error> {
    Api::namespaced(client.clone(), &desired.namespace).get_opt(name).await
}

/// The user's Secrets, in the order of their names.
pub(crate) async fn secrets(client: &Client, user: &QuorateUser) -> Result<Vec<Option<Secret>>, kube::Error> {
    let api: Api<Secret> = Api::namespaced(client.clone(), &user.namespace().unwrap_or_default());
    futures::future::try_join_all(secret::names(user).iter().map(|name| api.get_opt(name))).await
}

/// The Secrets of the users that have access. A failure delays a change of CA, and nothing else.
pub(super) async fn certificates(client: &Client, desired: &Desired) -> UserSecrets {
    let Ok(all) = of_group(client, &desired.platform.watched_namespaces, desired).await else {
        return vec![("the QuorateUsers, which cannot be listed".to_owned(), None)];
    };
    let mut found: UserSecrets = desired
        .unwatched_namespaces()
        .map(|allowed| (format!("the unwatched namespace {}", allowed.name), None))
        .collect();
    for user in all.iter().filter(|user| users::authorize(desired, user).is_ok()) {
        let name = format!("QuorateUser {}/{}", user.namespace().unwrap_or_default(), user.name_any());
        let live = secrets(client, user).await.ok().and_then(|live| live.into_iter().next()?);
        found.extend(secret::for_rotation(user, live).map(|stored| (name, stored)));
    }
    found
}
