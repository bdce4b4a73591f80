//! Schedules and runs the reconciles of each cluster's `QuorateUser`s (`users::pass`), separately from the cluster. They are repeated
//! periodically, because neither the Secrets nor the users in the cluster are watched.

mod certificates;
mod io;
#[cfg(test)]
mod model;

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use kube::api::DynamicObject;
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client};
use serde_json::{Value, json};

use super::probe::Known;
use super::watches::{self, Read};
use super::{Error, Shared};
use crate::act::{self, Context};
use crate::crd::QuorateCluster;
use crate::crd::id::Id;
use crate::crd::user::QuorateUser;
use crate::desired::Desired;
use crate::kubernetes::{api_of, plain};
use crate::observe::{self, Observation};
use crate::observed::Child;
use crate::plan::{awaiting_users, missing_server_name};
use crate::reason::UserReason;
use crate::tls::{LeafKind, SecretKind};
use crate::users::group::{self, Rank, Site};
use crate::users::pass::{Io as _, Pass, obstacle, waiting_promotions};
use crate::users::secret::{self, ClusterTls};
use crate::users::{self, Outcome, Problem};
use io::Live;

/// The interval between passes, which grows with the number of users so that they cause at most four requests a second.
const RESYNC: Duration = Duration::from_secs(60);
const RESYNC_PER_USER: Duration = Duration::from_millis(250);
/// The same while a source or cert-manager is expected to act.
const POLL: Duration = Duration::from_secs(8);
/// The delay after a failure that may pass.
const RETRY: Duration = Duration::from_secs(3);

/// The cluster state that its users depend on. A change starts a pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClusterSummary {
    generation: i64,
    /// A restore brings back the users of the backup.
    cluster_id: Option<Id>,
    obstacle: Option<Problem>,
    rank: Rank,
    bundle: Option<String>,
    anchors: [Option<Vec<String>>; 2],
    lacks_server_name: bool,
    awaiting: Vec<u32>,
    promotions: Vec<String>,
}

fn site<'a>(object: &QuorateCluster, desired: &'a Desired, observation: &'a Observation) -> Site<'a> {
    let shown = object.status.as_ref().and_then(|status| status.standby.as_ref());
    Site {
        desired,
        observed: &observation.observed,
        was_primary: shown.map_or(desired.template.standby.is_none(), |shown| shown.phase == "Primary"),
    }
}

/// The reconciled clusters in the namespace of `cluster` that have its users, or whose users it has, by name.
fn related(shared: &Shared, cluster: &str) -> Vec<Arc<Known>> {
    let ((namespace, name), own) = (cluster.split_once('/').unwrap_or_default(), shared.clusters.named(cluster));
    let is_related = |other: &Desired| {
        other.has_users_of(name)
            || own.as_ref().is_some_and(|own| own.desired.siblings().any(|name| other.has_users_of(name)))
    };
    let mut all = shared.clusters.all_known();
    all.retain(|known| known.desired.namespace == namespace && is_related(&known.desired));
    all.sort_by(|one, other| one.desired.name.cmp(&other.desired.name));
    all
}

fn wake(shared: &Shared, cluster: &str) {
    shared.users.wake(cluster);
    related(shared, cluster).iter().for_each(|known| shared.users.wake(&known.desired.owner_name()));
}

/// Records the state that a cluster's reconcile observed.
pub(super) fn note(shared: &Shared, object: &QuorateCluster, desired: &Desired, observation: &Observation) {
    let Observation { observed, secrets, .. } = observation;
    let tls = desired.auth.as_ref().map(|_| secrets.for_users(desired, observed, Timestamp::now())).unwrap_or_default();
    let external = tls.external.filter(|external| external.is_trusted).map(|external| external.issuer);
    let summary = ClusterSummary {
        generation: desired.generation,
        cluster_id: observed.record.record().map(|record| record.cluster_id),
        obstacle: obstacle(desired, observed),
        rank: site(object, desired, observation).rank(),
        bundle: tls.bundle,
        anchors: [tls.issuer, external].map(|issuer| issuer.map(|issuer| issuer.anchors)),
        lacks_server_name: missing_server_name(desired, observed).is_some(),
        awaiting: awaiting_users(observed),
        promotions: waiting_promotions(observed),
    };
    let is_needed = desired.auth.is_some() || desired.group.is_some() || !summary.awaiting.is_empty();
    if shared.users.note(&desired.owner_name(), summary, is_needed) && desired.group.is_some() {
        wake(shared, &desired.owner_name());
        // The group may share a CA, whose Secret is not watched.
        desired.siblings().for_each(|name| shared.idle.end(&format!("{}/{name}", desired.namespace)));
    }
}

/// Watches users. Never returns.
pub(super) async fn watch(shared: &Shared, client: &Client, scope: Option<&str>) {
    let note = |event: Event<DynamicObject>| match watches::object(&event) {
        Some(user) => observe::users::cluster_of(user).into_iter().for_each(|cluster| wake(shared, &cluster)),
        None if matches!(event, Event::InitDone) => shared.users.wake_all(),
        None => {}
    };
    watches::watch::<QuorateUser>(shared, client, scope, watcher::Config::default(), Read::Nothing, note).await;
}

/// Processes due clusters indefinitely. Empty `namespaces` means all.
pub(super) async fn run_workers(shared: Arc<Shared>, namespaces: &[String]) {
    let namespaces: Arc<[String]> = namespaces.into();
    let pass = |cluster: String| {
        let (shared, namespaces) = (shared.clone(), namespaces.clone());
        async move {
            pass(&shared, &namespaces, &cluster).await.unwrap_or_else(|error| {
                tracing::warn!(%cluster, error = plain(&error), "user reconcile failed");
                shared.metrics.failure("users");
                Some(RETRY)
            })
        }
    };
    shared.users.run(pass).await;
}

/// The delay until the next pass; `None` if the cluster manages no users and has none.
async fn pass(shared: &Shared, namespaces: &[String], cluster: &str) -> Result<Option<Duration>, Error> {
    // Members are released only with users that were listed after they had started.
    let related = related(shared, cluster);
    let Some(known) = related.iter().find(|known| known.desired.owner_name() == cluster) else {
        let all = observe::users::list(&shared.client, namespaces, cluster).await.map_err(Error::Observe)?;
        if related.is_empty() && !all.is_empty() {
            let outcome = Err(unknown_cluster(&shared.client, cluster).await);
            for user in &all {
                write_status(shared, user, &outcome).await?;
            }
        }
        return Ok((!all.is_empty()).then_some(RESYNC));
    };
    let Known { desired, observation, object } = &**known;
    let (observed, now) = (&observation.observed, Timestamp::now());
    let context = Context { client: &shared.client, desired, observation };
    let mut live = Live { shared, context, has_failed: false };
    let is_awaited = !awaiting_users(observed).is_empty();
    if !desired.gates_clients() && desired.invalid.is_none() {
        live.serve_clients().await;
    }
    let all = observe::users::of_group(&shared.client, namespaces, desired).await.map_err(Error::Observe)?;
    if !desired.gates_clients() && all.is_empty() {
        return Ok(is_awaited.then_some(RETRY));
    }

    let sites: Vec<Site<'_>> = related.iter().map(|one| site(&one.object, &one.desired, &one.observation)).collect();
    let (own, mut tls, mut problems) =
        (site(object, desired, observation), observation.secrets.for_users(desired, observed, now), Vec::new());
    let managed = read_group(shared, own, &sites, &mut tls).await.map_err(Error::Observe)?;
    let service_name = desired.group_service().filter(|_| is_awaited || managed.contains(&desired.name));
    let service = match service_name {
        Some(name) => read_service(shared, desired, name).await,
        None => Ok(None),
    };
    // A primary that resumes after a failover would be a second writer until it meets its successor.
    let release = service.clone().and_then(|service| group::ensure_not_replaced(own, &sites, service.as_ref()));
    let has_no_users_to_apply = desired.auth.is_none() && desired.group.is_some() && desired.invalid.is_none();
    // Only the leader's state shows the cluster's epoch.
    if has_no_users_to_apply && release.is_ok() && observed.leader().is_some() {
        live.serve_clients().await;
    }
    if let Some(name) = service_name.filter(|_| managed.contains(&desired.name)) {
        let applied = async { apply_service(&live, own, &sites, name, service?.as_ref()).await }.await;
        tls.has_group_service =
            applied.is_ok() && observed.leader().is_some() && missing_server_name(desired, observed).is_none();
        problems.extend(applied.err());
    }
    problems.extend(release.clone().err().filter(|_| is_awaited && problems.is_empty()));
    let own_users: Vec<&QuorateUser> = all.iter().filter(|user| managed.contains(&user.spec.cluster)).collect();
    problems.extend(certificates::reconcile(&live, &own_users, tls.external.as_mut()).await);

    let pass = Pass { desired, observed, tls: &tls, managed: &managed, may_release: release.is_ok(), now };
    let (outcomes, mut report) = pass.run(&mut live, &all).await;
    let has =
        |reason: UserReason| outcomes.iter().any(|outcome| outcome.as_ref().is_err_and(|one| one.reason == reason));
    let is_polling = !problems.is_empty() || !report.promotion_obstacles.is_empty() || has(UserReason::NotReplicated);
    let delays_promotion = report.checked_promotions != waiting_promotions(observed);
    report.problems.extend(problems);
    shared.users.set_report(cluster, Some(report));
    for (user, outcome) in all.iter().zip(&outcomes) {
        if pass.manages(user) {
            write_status(shared, user, outcome).await?;
        }
    }
    if is_awaited
        || delays_promotion
        || live.has_failed
        || (obstacle(desired, observed).is_none() && has(UserReason::AwaitCluster))
    {
        return Ok(Some(RETRY));
    }
    Ok(Some(RESYNC_PER_USER * u32::try_from(all.len()).unwrap_or(u32::MAX) + if is_polling { POLL } else { RESYNC }))
}

/// Adds the CAs of the other clusters of the group. Returns the clusters whose users `own` manages.
async fn read_group(
    shared: &Shared,
    own: Site<'_>,
    sites: &[Site<'_>],
    tls: &mut ClusterTls,
) -> Result<Vec<String>, kube::Error> {
    let (desired, mut is_complete) = (own.desired, true);
    let clusters: Api<QuorateCluster> = Api::namespaced(shared.client.clone(), &desired.namespace);
    for name in desired.siblings() {
        // After the operator starts, the primary may not have been reconciled yet.
        is_complete &=
            sites.iter().any(|site| site.desired.name == *name) || clusters.get_metadata_opt(name).await?.is_none();
        let root = SecretKind::Leaf(LeafKind::Client).name(&Desired { name: name.clone(), ..desired.clone() });
        if let Some(root) = observe::users::cluster_secret(&shared.client, desired, &root).await? {
            tls.include_sibling(&secret::stored(&root).held);
        }
    }
    let may_manage = is_complete || own.writable_epoch().is_some_and(|epoch| !epoch.detached);
    let names = desired.siblings().chain([&desired.name]);
    Ok(names.filter(|name| may_manage && group::manager(sites, name) == Some(&desired.name)).cloned().collect())
}

/// The error is for the status, and delays no revocation.
async fn read_service(shared: &Shared, desired: &Desired, name: &str) -> Result<Option<Value>, String> {
    let found = api_of(&shared.client, &desired.namespace, Child::ClientService.kind()).get_opt(name).await;
    Ok(found.map_err(|error| format!("cannot read Service {name}: {}", plain(&error)))?.map(|service| json!(service)))
}

async fn apply_service(
    live: &Live<'_>,
    own: Site<'_>,
    sites: &[Site<'_>],
    name: &str,
    current: Option<&Value>,
) -> Result<(), String> {
    let failed = |error: &dyn std::fmt::Display| format!("cannot apply Service {name}: {}", plain(&error));
    let Some(service) = group::service(own, sites, current)? else { return Ok(()) };
    live.shared.check_lease().map_err(|error| failed(&error))?;
    act::users::apply(&live.context, &Child::ClientService, &service).await.map_err(|error| failed(&error))?;
    tracing::info!(
        cluster = own.desired.owner_name(),
        service = name,
        "the Service of the replication group leads to this cluster"
    );
    Ok(())
}

async fn write_status(shared: &Shared, user: &QuorateUser, outcome: &Outcome) -> Result<(), Error> {
    let status = users::status(user, outcome, Timestamp::now());
    if user.status.as_ref() == Some(&status) {
        return Ok(());
    }
    shared.check_lease()?;
    match act::users::write_status(&shared.client, user, &status).await {
        // The user has changed, so its watch event starts another pass.
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
        written => written.map_err(Error::Status),
    }
}

/// Why a cluster has not been reconciled. After the operator starts, that is briefly true of every cluster.
async fn unknown_cluster(client: &Client, cluster: &str) -> Problem {
    let (namespace, name) = cluster.split_once('/').unwrap_or_default();
    match Api::<QuorateCluster>::namespaced(client.clone(), namespace).get_metadata_opt(name).await {
        Ok(None) => Problem::new(UserReason::NoSuchCluster, format!("QuorateCluster {cluster} does not exist")),
        _ => Problem::new(
            UserReason::AwaitCluster,
            format!("waiting for the operator to reconcile QuorateCluster {cluster}"),
        ),
    }
}
