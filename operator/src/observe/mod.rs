//! Observes the current state of a cluster. This is the only module that reads from Kubernetes and from members.
//!
//! Every input of a decision is read directly, never from a watch cache. Members are queried concurrently, so
//! unresponsive ones cost a single timeout.

pub mod backups;
mod children;
pub mod continuous;
pub mod http;
pub mod jobs;
mod members;
mod nodes;
mod pod_problem;
mod pods;
mod requests;
mod secrets;
mod sources;
pub(crate) mod users;
mod volumes;

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use crate::crd::LABEL_CLUSTER;
use crate::desired::claim::Claim;
use crate::desired::{Desired, restore};
use crate::member_client::Access;
use crate::observed::{Child, MemberPhase, Observed, ObservedMember, ObservedRecord, ObservedTrust, Tracked};
use crate::record::{Record, Work};
use crate::render::LABEL_TRACKING;

pub use crate::compat::in_observe::*;
pub use pods::{is_ready, is_serving};
pub(crate) use secrets::ROTATED_BY;
pub use secrets::{Credentials, LEAF_CERTIFICATE, PRIVATE_KEY, REPLACED_AT, Secrets, TOKEN, TRUST};
pub(crate) use sources::not_issued;

/// Key of the record in its ConfigMap.
pub const RECORD_KEY: &str = "latch.json";

/// The Kubernetes objects of a cluster, before its members are queried.
pub struct Objects {
    observed: Observed,
    secrets: Secrets,
    access: Option<Access>,
    documents: children::Documents,
    optional: children::Optional,
    set: Option<StatefulSet>,
    has_requests: bool,
}

/// The observed state, and what actions need in addition.
pub struct Observation {
    pub observed: Observed,
    pub secrets: Secrets,
    /// `None` until the Secrets of the admin plane exist.
    pub access: Option<Access>,
    /// Whether the cluster's `QuorateOperation`s were read.
    pub has_orders: bool,
    /// Kept for polling the members again.
    connections: members::Connections,
}

/// The optional parts of a read.
#[derive(Clone, Copy, Debug)]
pub struct Extras {
    /// Whether the cluster may have `QuorateOperation`s.
    pub orders: bool,
    /// Whether the namespace still has Secrets.
    pub secrets: bool,
}

/// Reads the objects of one cluster.
pub async fn read(
    client: &Client,
    desired: &Desired,
    credentials: &Credentials,
    extras: Extras,
) -> Result<Objects, kube::Error> {
    let namespace = desired.namespace.as_str();
    let selector = ListParams::default().labels(&format!("{LABEL_CLUSTER}={}", desired.name));
    let records: Api<ConfigMap> = Api::namespaced(client.clone(), namespace);
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), namespace);
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let record_name = desired.record_name();
    let (record, set, (documents, pods), policy, claims, secrets, requests, backups, continuous) = futures::try_join!(
        records.get_opt(&record_name),
        sets.get_opt(&desired.name),
        // In this order, a granted eviction shows in at least one of the two: it leaves the PodDisruptionBudget's
        // status only after its pod is deleted.
        async { Ok((children::documents(client, desired).await?, pods.list(&selector).await?)) },
        children::network_policy(client, desired),
        claims.list(&selector),
        async { if extras.secrets { Secrets::read(client, desired).await } else { Ok(Secrets::default()) } },
        async { if extras.orders { requests::list(client, desired).await } else { Ok((Vec::new(), false)) } },
        async { Ok::<_, kube::Error>(backups::seen(client, desired).await) },
        async { Ok::<_, kube::Error>(continuous::seen(client, desired).await) },
    )?;
    let stuck = pod_problem::stuck(&pods.items, jiff::Timestamp::now());
    let (mut pods, strangers) = pods::pods(desired, pods.items);
    for (uid, since) in stuck {
        let warning = pod_problem::warning(client, desired, &uid, since).await?;
        if let Some((pod, warning)) = pods.values_mut().find(|pod| pod.uid == uid).zip(warning) {
            (pod.trouble, pod.awaits_volume) = (warning.text, warning.is_of_volume);
        }
    }
    for (ordinal, uid, name, since) in pod_problem::unprovided(desired, &claims.items, jiff::Timestamp::now()) {
        let Some(pod) = pods.get_mut(&ordinal).filter(|pod| !pod.ready) else { continue };
        if let Some(why) = pod_problem::unprovided_why(client, desired, &uid, since).await? {
            (pod.trouble, pod.awaits_volume) = (format!("no volume is provisioned for {name}: {why}"), true);
        }
    }
    let tracked = tracked(desired, record.as_ref(), &secrets, &claims.items);
    let (record, statefulset) = (record_seen(record), set.as_ref().map(|set| children::statefulset(desired, set)));
    let is_missing =
        statefulset.iter().flat_map(|set| set.first_ordinal..set.replicas).any(|ordinal| !pods.contains_key(&ordinal));
    let rejected_pods = if is_missing { pod_problem::rejections(client, desired).await? } else { BTreeMap::new() };
    // The first member may be restored before the StatefulSet exists, and the result is reported when the record is
    // created.
    let is_bootstrapping = desired.bootstrap.is_some() && (set.is_none() || matches!(record, ObservedRecord::Absent));
    let restoration = if is_bootstrapping || record.record().is_some_and(|record| record.restore.is_some()) {
        jobs::jobs(client, desired).await?.remove(&restore::restore_name(desired))
    } else {
        None
    };
    let deleted_nodes = nodes::deleted(client, desired, &pods, &claims.items).await?;
    let cordoned_nodes = nodes::cordoned(client, desired, &record, &pods).await?;
    let zones = nodes::zones(client, desired, &pods).await?;
    let bound_volumes = volumes::bound(client, desired, &record, &claims.items).await?;
    let ((requests, has_hidden_requests), (backups, unread_backups)) = (requests, backups);
    let (mut optional, problems) = children::certificates(client, desired, &secrets).await?;
    optional.insert(0, (Child::NetworkPolicy, policy));
    let await_users = children::await_users(client, desired).await?;
    let has_await_users = await_users.is_some();
    optional.push((Child::AwaitUsers, await_users));
    let observed = Observed {
        refused_pods: rejected_pods,
        finalizer: false,
        status_cluster_id: None,
        record,
        statefulset,
        budget: children::budget(&documents),
        pods,
        strangers,
        volumes: volumes::volumes(desired, Claim::Data, &claims.items),
        wal_volumes: volumes::volumes(desired, Claim::Wal, &claims.items),
        bound_volumes,
        members: BTreeMap::new(),
        configuration: None,
        drift: Vec::new(),
        tracked,
        authorities: secrets.authorities(desired),
        trust: ObservedTrust { problems, ..secrets.trust(jiff::Timestamp::now()) },
        deleted_nodes,
        cordoned_nodes,
        zones,
        orders: requests,
        has_hidden_orders: has_hidden_requests,
        backups,
        unread_backups,
        refused_backup: None,
        users: None,
        has_await_users,
        continuous,
        restoration,
    };
    let access = credentials.access(desired, &secrets);
    Ok(Objects { observed, secrets, access, documents, optional, set, has_requests: extras.orders })
}

impl Objects {
    /// The state observed in Kubernetes.
    pub fn observed(&self) -> &Observed {
        &self.observed
    }

    /// Queries the members, which takes as long as the slowest. An unresponsive member costs seconds.
    pub async fn ask(self, client: &Client, desired: &Desired) -> Result<Observation, kube::Error> {
        let Self { mut observed, mut secrets, access, documents, optional, set, mut has_requests } = self;
        let connections = members::Connections::default();
        ask(desired, &mut observed, access.as_ref(), &connections).await;
        if !has_requests && depends_on_a_request(&observed) {
            (observed.orders, observed.has_hidden_orders) = requests::list(client, desired).await?;
            has_requests = true;
        }
        let now = jiff::Timestamp::now();
        if secrets.depends_on_users(desired, &observed, now) {
            secrets.users = users::certificates(client, desired).await;
        }
        observed.drift = secrets.drift(desired, observed.record.record(), now);
        secrets.observe_stages(desired, &mut observed, now);
        let mut documents = children::drift(desired, &observed, &documents, set.as_ref());
        documents.extend(
            optional
                .into_iter()
                .filter_map(|(child, live)| crate::render::drift(desired, &observed, child, live.as_ref())),
        );
        observed.drift.extend(documents);
        Ok(Observation { observed, secrets, access, has_orders: has_requests, connections })
    }
}

/// Whether a fence, a recovery or a restore is active, which ends when its `QuorateOperation` is deleted. The watch is not enough
/// evidence of that.
fn depends_on_a_request(observed: &Observed) -> bool {
    let operation = observed.record.record().and_then(|record| record.operation.as_ref());
    let mut states = observed.members.values().filter_map(ObservedMember::state);
    operation.is_some_and(|operation| matches!(operation.work, Work::Recover { .. }))
        || observed.record.record().is_some_and(|record| record.restore.is_some())
        || states.any(|state| state.phase == MemberPhase::Fenced)
}

/// Whether the record and the Secrets, which are not watched, are unchanged. Also `false` if a full read is needed
/// anyway: an earlier read failed, a pod is not ready and may be waiting for a node or volume, or the continuous backup
/// pod did not respond.
pub async fn is_unchanged(client: &Client, desired: &Desired, before: &Observation) -> Result<bool, kube::Error> {
    let Observed {
        record,
        pods,
        refused_pods: rejected_pods,
        has_hidden_orders: has_hidden_requests,
        unread_backups,
        continuous,
        ..
    } = &before.observed;
    let is_unread = *has_hidden_requests || unread_backups.is_some();
    let is_awaited =
        !before.observed.trust.rotations.is_empty() || !rejected_pods.is_empty() || pods.values().any(|pod| !pod.ready);
    let is_silent = continuous.as_ref().is_some_and(|seen| seen.report.is_none());
    let version = match record {
        ObservedRecord::Present { resource_version, .. } => Some(resource_version),
        ObservedRecord::Absent => None,
        ObservedRecord::Unusable { .. } => return Ok(false),
    };
    if is_unread || is_awaited || is_silent {
        return Ok(false);
    }
    let records: Api<ConfigMap> = Api::namespaced(client.clone(), &desired.namespace);
    let name = desired.record_name();
    let (record, secrets) = futures::try_join!(records.get_opt(&name), Secrets::read(client, desired))?;
    let present = record.map(|record| record.metadata.resource_version.unwrap_or_default());
    Ok(present.as_ref() == version && secrets.are_those_of(&before.secrets))
}

/// An earlier observation, refreshed with responses from the members and the continuous backup pod.
pub async fn members_of(desired: &Desired, before: &Observation) -> Observed {
    let mut observed = before.observed.clone();
    if let Some(silent) = observed.continuous.as_mut().filter(|seen| seen.report.is_none()) {
        // Skip the unresponsive pod until the next full read, which a change of its Deployment triggers.
        silent.address = None;
    }
    ask(desired, &mut observed, before.access.as_ref(), &before.connections).await;
    observed
}

/// Queries the reachable members and the continuous backup pod concurrently.
async fn ask(desired: &Desired, observed: &mut Observed, access: Option<&Access>, connections: &members::Connections) {
    let cluster = observed.record.record().map(|record| record.cluster_id);
    let hosts = members::hosts(desired, observed);
    let members = async {
        match access {
            Some(access) => members::ask(hosts, access, cluster, connections).await,
            None => (BTreeMap::new(), None),
        }
    };
    let shipping = observed.continuous.as_mut();
    (observed.members, observed.configuration) = continuous::ask_beside(shipping, members).await;
}

/// The retained objects that still have the GitOps tracking label from an earlier operator.
fn tracked(
    desired: &Desired,
    record: Option<&ConfigMap>,
    secrets: &Secrets,
    claims: &[PersistentVolumeClaim],
) -> Vec<Tracked> {
    fn is_tracked(desired: &Desired, object: &impl ResourceExt) -> bool {
        object.labels().get(LABEL_TRACKING) == Some(&desired.name)
    }
    let record = record.filter(|record| is_tracked(desired, *record)).map(|_| Tracked::Record);
    let authorities = secrets.retained().filter(|secret| is_tracked(desired, *secret));
    let authorities =
        authorities.map(|secret| Tracked::Authority { name: secret.name_any(), uid: secret.uid().unwrap_or_default() });
    let claims = claims.iter().filter(|claim| is_tracked(desired, *claim));
    let claims = claims.map(|claim| Tracked::Volume { name: claim.name_any(), uid: claim.uid().unwrap_or_default() });
    record.into_iter().chain(authorities).chain(claims).collect()
}

fn record_seen(record: Option<ConfigMap>) -> ObservedRecord {
    let Some(record) = record else { return ObservedRecord::Absent };
    let text = record.data.as_ref().and_then(|data| data.get(RECORD_KEY)).map(String::as_str).unwrap_or_default();
    match Record::parse(text) {
        Ok(parsed) => ObservedRecord::Present {
            record: Box::new(parsed),
            resource_version: record.metadata.resource_version.unwrap_or_default(),
        },
        Err(error) => ObservedRecord::Unusable { reason: error.to_string() },
    }
}

#[cfg(test)]
impl Observation {
    /// An observation without access to the members.
    pub fn of(observed: Observed) -> Self {
        let (secrets, connections) = (Secrets::default(), members::Connections::default());
        Self { observed, secrets, access: None, has_orders: false, connections }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use axum::extract::State;
    use axum::http::{StatusCode, Uri};
    use axum::response::{IntoResponse as _, Response};
    use axum::{Json, Router};
    use serde_json::json;

    use super::*;
    use crate::observed::ObservedPod;
    use crate::plan::fixture;

    /// A mock API server that holds only one Secret, with this resource version.
    async fn respond(State(version): State<Arc<AtomicU32>>, uri: Uri) -> Response {
        let is_list = ["/pods", "/persistentvolumeclaims"].iter().any(|end| uri.path().ends_with(end));
        if is_list {
            Json(json!({"apiVersion": "v1", "kind": "List", "metadata": {}, "items": []})).into_response()
        } else if uri.path().ends_with("/secrets/main-peer-ca") {
            let version = version.load(Ordering::Relaxed).to_string();
            Json(json!({"metadata": {"name": "main-peer-ca", "resourceVersion": version}})).into_response()
        } else {
            let status = json!({
                "apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404,
                "message": "not found",
            });
            (StatusCode::NOT_FOUND, Json(status)).into_response()
        }
    }

    #[tokio::test]
    async fn changed_secret_or_unready_pod_requires_a_full_read() {
        let version = Arc::new(AtomicU32::new(1));
        let server: Router = Router::new().fallback(respond).with_state(version.clone());
        let (client, desired) = (Client::new(server, "team"), fixture::desired(1));
        let extras = Extras { orders: false, secrets: true };
        let objects = read(&client, &desired, &Credentials::default(), extras).await.unwrap();
        let mut before = objects.ask(&client, &desired).await.unwrap();
        assert!(is_unchanged(&client, &desired, &before).await.unwrap());
        version.store(2, Ordering::Relaxed);
        assert!(!is_unchanged(&client, &desired, &before).await.unwrap());
        version.store(1, Ordering::Relaxed);
        before.observed.pods.insert(0, ObservedPod { ready: false, ..fixture::pod(0) });
        assert!(!is_unchanged(&client, &desired, &before).await.unwrap());
    }
}
