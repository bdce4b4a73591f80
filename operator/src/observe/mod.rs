//! Gathers what is known of a cluster at this instant: the only reader of Kubernetes and of members.
//!
//! Everything that decisions use is read directly, never from a watch's cache. A member that does not answer costs its timeout once,
//! because all are asked at the same time.

pub mod backups;
mod children;
pub mod continuous;
pub mod jobs;
mod members;
mod nodes;
mod orders;
mod pods;
pub mod question;
mod secrets;
mod trouble;
mod volumes;

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use crate::claim::Claim;
use crate::crd::LABEL_CLUSTER;
use crate::desired::Desired;
use crate::member_client::Access;
use crate::observed::{MemberPhase, MemberSeen, Observed, RecordSeen, Tracked};
use crate::record::{Record, Work};
use crate::render::{LABEL_TRACKING, job};

pub use pods::{is_ready, is_serving};
pub use secrets::{Credentials, LEAF_CERTIFICATE, PRIVATE_KEY, REPLACED_AT, Secrets, TOKEN, TRUST};

/// Key of the record in its ConfigMap.
pub const RECORD_KEY: &str = "latch.json";

/// What Kubernetes has of a cluster whose members were not asked yet.
pub struct Objects {
    observed: Observed,
    secrets: Secrets,
    access: Option<Access>,
    documents: children::Documents,
    set: Option<StatefulSet>,
    has_orders: bool,
}

/// What was seen, and what acting on it needs besides.
pub struct Observation {
    pub observed: Observed,
    pub secrets: Secrets,
    /// `None` until the Secrets of the admin plane exist.
    pub access: Option<Access>,
    /// Whether its orders were read.
    pub has_orders: bool,
    /// For who asks its members once more.
    connections: members::Connections,
}

/// What there is to read beside the rest.
#[derive(Clone, Copy, Debug)]
pub struct Extras {
    /// Whether the cluster may have orders.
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
    let (record, set, (documents, pods), claims, secrets, orders, backups, continuous) = futures::try_join!(
        records.get_opt(&record_name),
        sets.get_opt(&desired.name),
        // In this order a granted eviction shows in at least one of them: it leaves the budget's status only after its pod was deleted.
        async { Ok((children::documents(client, desired).await?, pods.list(&selector).await?)) },
        claims.list(&selector),
        async { if extras.secrets { Secrets::read(client, desired).await } else { Ok(Secrets::default()) } },
        async { if extras.orders { orders::orders(client, desired).await } else { Ok((Vec::new(), false)) } },
        async { Ok::<_, kube::Error>(backups::seen(client, desired).await) },
        async { Ok::<_, kube::Error>(continuous::seen(client, desired).await) },
    )?;
    let stuck = trouble::stuck(&pods.items, jiff::Timestamp::now());
    let (mut pods, strangers) = pods::pods(desired, pods.items);
    for (uid, since) in stuck {
        let warning = trouble::warning(client, desired, &uid, since).await?;
        if let Some((pod, warning)) = pods.values_mut().find(|pod| pod.uid == uid).zip(warning) {
            (pod.trouble, pod.awaits_volume) = (warning.text, warning.is_of_volume);
        }
    }
    for (ordinal, uid, name, since) in trouble::unprovided(desired, &claims.items, jiff::Timestamp::now()) {
        let Some(pod) = pods.get_mut(&ordinal).filter(|pod| !pod.ready) else { continue };
        if let Some(why) = trouble::unprovided_why(client, desired, &uid, since).await? {
            (pod.trouble, pod.awaits_volume) = (format!("{name} gets no volume: {why}"), true);
        }
    }
    let tracked = tracked(desired, record.as_ref(), &secrets, &claims.items);
    let wanted = set.as_ref().and_then(|set| set.spec.as_ref()?.replicas).unwrap_or(0);
    let is_missing = (0..wanted.unsigned_abs()).any(|ordinal| !pods.contains_key(&ordinal));
    let refused_pods = if is_missing { trouble::refusals(client, desired).await? } else { BTreeMap::new() };
    // Before there is a StatefulSet the first member may be restored, and with the record it is told what that has come to.
    let restoration = if desired.bootstrap.is_some() && (set.is_none() || record.is_none()) {
        jobs::jobs(client, desired).await?.remove(&job::restore_name(desired))
    } else {
        None
    };
    let deleted_nodes = nodes::deleted(client, desired, &pods, &claims.items).await?;
    let record = record_seen(record);
    let cordoned_nodes = nodes::cordoned(client, desired, &record, &pods).await?;
    let ((orders, has_hidden_orders), (backups, unread_backups)) = (orders, backups);
    let observed = Observed {
        refused_pods,
        finalizer: false,
        status_cluster_id: None,
        record,
        statefulset: set.as_ref().map(|set| children::statefulset(desired, set)),
        budget: children::budget(&documents),
        pods,
        strangers,
        volumes: volumes::volumes(desired, Claim::Data, &claims.items),
        wal_volumes: volumes::volumes(desired, Claim::Wal, &claims.items),
        members: BTreeMap::new(),
        configuration: None,
        drift: Vec::new(),
        tracked,
        authorities: secrets.authorities(desired),
        trust: secrets.trust(jiff::Timestamp::now()),
        deleted_nodes,
        cordoned_nodes,
        orders,
        has_hidden_orders,
        backups,
        unread_backups,
        refused_backup: None,
        continuous,
        restoration,
    };
    let access = credentials.access(desired, &secrets);
    Ok(Objects { observed, secrets, access, documents, set, has_orders: extras.orders })
}

impl Objects {
    /// What Kubernetes has.
    pub fn observed(&self) -> &Observed {
        &self.observed
    }

    /// Asks the members, which takes as long as the slowest of them. One that is silent costs seconds.
    pub async fn ask(self, client: &Client, desired: &Desired) -> Result<Observation, kube::Error> {
        let Self { mut observed, secrets, access, documents, set, mut has_orders } = self;
        let connections = members::Connections::default();
        ask(desired, &mut observed, access.as_ref(), &connections).await;
        if !has_orders && may_end_with_its_order(&observed) {
            (observed.orders, observed.has_hidden_orders) = orders::orders(client, desired).await?;
            has_orders = true;
        }
        observed.drift = secrets.drift(desired, observed.record.record(), jiff::Timestamp::now());
        let documents = children::drift(desired, &observed, &documents, set.as_ref());
        observed.drift.extend(documents);
        Ok(Observation { observed, secrets, access, has_orders, connections })
    }
}

/// Whether something stands that ends when its order is gone. That a watch has not told of one is too little for that.
fn may_end_with_its_order(observed: &Observed) -> bool {
    let operation = observed.record.record().and_then(|record| record.operation.as_ref());
    let mut states = observed.members.values().filter_map(MemberSeen::state);
    operation.is_some_and(|operation| matches!(operation.work, Work::Recover { .. }))
        || states.any(|state| state.phase == MemberPhase::Fenced)
}

/// Whether the record and the Secrets, which no watch covers, are as they were. `false` also where that is too little to know: something could not be
/// read before, a pod is not ready and may wait for a node or a volume, or the one that ships the changes did not answer.
pub async fn is_unchanged(client: &Client, desired: &Desired, before: &Observation) -> Result<bool, kube::Error> {
    let Observed { record, pods, refused_pods, has_hidden_orders, unread_backups, continuous, .. } = &before.observed;
    let is_unread = *has_hidden_orders || unread_backups.is_some();
    let is_awaited = !refused_pods.is_empty() || pods.values().any(|pod| !pod.ready);
    let is_silent = continuous.as_ref().is_some_and(|seen| seen.report.is_none());
    let version = match record {
        RecordSeen::Present { resource_version, .. } => Some(resource_version),
        RecordSeen::Absent => None,
        RecordSeen::Unusable { .. } => return Ok(false),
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

/// The earlier observation with the present answers of the members, and of what ships their changes.
pub async fn members_of(desired: &Desired, before: &Observation) -> Observed {
    let mut observed = before.observed.clone();
    if let Some(silent) = observed.continuous.as_mut().filter(|seen| seen.report.is_none()) {
        // It is asked again when everything is read, which a change of its Deployment brings about. Until then nobody waits for it.
        silent.address = None;
    }
    ask(desired, &mut observed, before.access.as_ref(), &before.connections).await;
    observed
}

/// Asks the members, as far as there are any that can be asked, and at the same time what ships their changes.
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

/// What must survive and carries the label that an earlier operator gave it.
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

fn record_seen(record: Option<ConfigMap>) -> RecordSeen {
    let Some(record) = record else { return RecordSeen::Absent };
    let text = record.data.as_ref().and_then(|data| data.get(RECORD_KEY)).map(String::as_str).unwrap_or_default();
    match Record::parse(text) {
        Ok(parsed) => RecordSeen::Present {
            record: Box::new(parsed),
            resource_version: record.metadata.resource_version.unwrap_or_default(),
        },
        Err(error) => RecordSeen::Unusable { reason: error.to_string() },
    }
}

#[cfg(test)]
impl Observation {
    /// That of a cluster whose members cannot be asked.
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
    use crate::observed::PodSeen;
    use crate::plan::fixture;

    /// An API server that has a Secret of this version, and nothing else.
    async fn answer(State(version): State<Arc<AtomicU32>>, uri: Uri) -> Response {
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
    async fn secret_that_changed_and_pod_that_is_not_ready_ask_for_a_read_of_everything() {
        let version = Arc::new(AtomicU32::new(1));
        let server: Router = Router::new().fallback(answer).with_state(version.clone());
        let (client, desired) = (Client::new(server, "team"), fixture::desired(1));
        let extras = Extras { orders: false, secrets: true };
        let objects = read(&client, &desired, &Credentials::default(), extras).await.unwrap();
        let mut before = objects.ask(&client, &desired).await.unwrap();
        assert!(is_unchanged(&client, &desired, &before).await.unwrap());
        version.store(2, Ordering::Relaxed);
        assert!(!is_unchanged(&client, &desired, &before).await.unwrap());
        version.store(1, Ordering::Relaxed);
        before.observed.pods.insert(0, PodSeen { ready: false, ..fixture::pod(0) });
        assert!(!is_unchanged(&client, &desired, &before).await.unwrap());
    }
}
