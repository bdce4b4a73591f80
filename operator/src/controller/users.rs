//! Reconciles each cluster's `QuorateUser`s, separately from the cluster. Each pass declares all users to the leader, and then writes their
//! Secrets and statuses. It is repeated periodically, because neither the Secrets nor the users in the cluster are watched.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::api::DynamicObject;
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client, Resource as _, ResourceExt as _};
use quorate_api::admin::ManagedUser;
use serde_json::json;

use super::probe::Known;
use super::watches::{self, Read};
use super::{Error, Shared, rbac};
use crate::act::{self, Context};
use crate::crd::QuorateCluster;
use crate::crd::id::Id;
use crate::crd::user::QuorateUser;
use crate::desired::Desired;
use crate::kubernetes::plain;
use crate::observe::{self, Observation};
use crate::observed::{ObservedMember, StandbyPhase};
use crate::reason::UserReason;
use crate::tls::LeafKind;
use crate::users::secret::{self, ClusterTls};
use crate::users::{self, Problem};

/// The interval between passes, which grows with the number of users so that they cause at most four requests a second.
const RESYNC: Duration = Duration::from_secs(60);
const RESYNC_PER_USER: Duration = Duration::from_millis(250);
/// The delay after a failure that may pass.
const RETRY: Duration = Duration::from_secs(3);

/// The cluster state that its users depend on. A change starts a pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClusterSummary {
    generation: i64,
    /// A restore brings back the users of the backup.
    cluster_id: Option<Id>,
    obstacle: Option<&'static str>,
    bundle: Option<String>,
    anchors: Vec<String>,
}

fn cluster_tls(desired: &Desired, observation: &Observation) -> ClusterTls {
    let Observation { secrets, observed, .. } = observation;
    let bundle = secrets.held(LeafKind::Client).map(|held| held.trust);
    ClusterTls { bundle, issuer: secrets.user_issuer(desired, observed, Timestamp::now()) }
}

/// Why the users cannot be changed now.
fn obstacle(desired: &Desired, observation: &Observation) -> Option<&'static str> {
    let mut states = observation.observed.members.values().filter_map(ObservedMember::state);
    match states.find(|state| state.leads()) {
        _ if desired.paused => Some("it is paused"),
        _ if desired.deleting => Some("it is being deleted"),
        None => Some("it has no leader"),
        Some(leader) if leader.standby.phase != StandbyPhase::Primary => {
            Some("it is a standby, which has the users of its source")
        }
        Some(leader) if desired.auth.as_ref().is_some_and(|auth| auth.enabled) && !leader.auth_enabled => {
            Some("authentication is not enabled yet")
        }
        Some(_) => None,
    }
}

/// Records the state that a cluster's reconcile observed.
pub(super) fn note(shared: &Shared, desired: &Desired, observation: &Observation) {
    let tls = desired.auth.as_ref().map(|_| cluster_tls(desired, observation));
    let (bundle, anchors) =
        tls.map(|tls| (tls.bundle, tls.issuer.map(|issuer| issuer.anchors).unwrap_or_default())).unwrap_or_default();
    let cluster_id = observation.observed.record.record().map(|record| record.cluster_id);
    let summary = ClusterSummary {
        generation: desired.generation,
        cluster_id,
        obstacle: obstacle(desired, observation),
        bundle,
        anchors,
    };
    shared.users.note(&desired.owner_name(), summary, desired.auth.is_some());
}

/// Watches users. Never returns.
pub(super) async fn watch(shared: &Shared, client: &Client, scope: Option<&str>) {
    let note = |event: Event<DynamicObject>| match watches::object(&event) {
        Some(user) => observe::users::cluster_of(user).into_iter().for_each(|cluster| shared.users.wake(&cluster)),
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

/// A user that is allowed, with its current Secrets.
struct Granted {
    user: ManagedUser,
    secrets: Result<Vec<Option<Secret>>, Problem>,
}

/// The delay until the next pass; `None` if the cluster manages no users and has none.
async fn pass(shared: &Shared, namespaces: &[String], cluster: &str) -> Result<Option<Duration>, Error> {
    let all = observe::users::list(&shared.client, namespaces, cluster).await.map_err(Error::Observe)?;
    let known = shared.clusters.named(cluster);
    let outcomes = match known.as_deref() {
        Some(known) if known.desired.auth.is_some() || !all.is_empty() => apply(shared, known, &all).await?,
        _ if all.is_empty() => return Ok(None),
        _ => vec![Err(unknown_cluster(&shared.client, cluster).await); all.len()],
    };
    for (user, outcome) in all.iter().zip(&outcomes) {
        let status = users::status(user, outcome, Timestamp::now());
        if user.status.as_ref() != Some(&status) {
            shared.check_lease()?;
            match act::users::write_status(&shared.client, user, &status).await {
                // The user has changed, so its watch event starts another pass.
                Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {}
                written => written.map_err(Error::Status)?,
            }
        }
    }
    let is_blocked = known.is_none_or(|known| obstacle(&known.desired, &known.observation).is_some());
    let may_pass = |outcome: &Result<_, Problem>| {
        outcome.as_ref().is_err_and(|problem| problem.reason == UserReason::AwaitCluster)
    };
    let resync = RESYNC + RESYNC_PER_USER * u32::try_from(all.len()).unwrap_or(u32::MAX);
    Ok(Some(if !is_blocked && outcomes.iter().any(may_pass) { RETRY } else { resync }))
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

/// Applies the users to the cluster and writes their Secrets. Returns each user's outcome.
async fn apply(
    shared: &Shared,
    known: &Known,
    all: &[QuorateUser],
) -> Result<Vec<Result<Option<Timestamp>, Problem>>, Error> {
    let Known { desired, observation, .. } = known;
    let unless_denied =
        |problem: Problem| all.iter().map(|user| users::authorize(desired, user).and(Err(problem.clone()))).collect();
    let awaited = |why: &str| {
        Problem::new(UserReason::AwaitCluster, format!("waiting for QuorateCluster {}: {why}", desired.owner_name()))
    };
    let Some(auth) = &desired.auth else { return Ok(unless_denied(awaited("it does not manage users"))) };
    if let Some(why) = obstacle(desired, observation) {
        return Ok(unless_denied(awaited(why)));
    }
    let mut granted = Vec::new();
    for object in all {
        granted.push(match users::authorize(desired, object) {
            Err(problem) => Err(problem),
            Ok(mut user) => {
                // A Secret that cannot be read delays no revocation, and leaves the password as it is.
                let secrets = read_secrets(shared, object).await?;
                user.password = secrets.as_ref().ok().map(|live| secret::password(desired, object, live[0].as_ref()));
                Ok(Granted { user, secrets })
            }
        });
    }
    shared.check_lease()?;
    let (context, declared) = (Context { client: &shared.client, desired, observation }, granted.iter().flatten());
    match act::users::set(&context, declared.map(|granted| granted.user.clone()).collect()).await {
        // A certificate would give full access.
        Ok(false) if auth.enabled => return Ok(unless_denied(awaited("authentication is not enabled yet"))),
        Ok(_) => {}
        Err(error) if error.is_unsupported() => {
            return Ok(unless_denied(Problem::new(
                UserReason::NotSupported,
                "the members' version cannot manage users: raise the cluster's spec.version",
            )));
        }
        Err(source) => return Err(Error::Act { action: "SetUsers", source }),
    }
    let (tls, mut outcomes) = (cluster_tls(desired, observation), Vec::new());
    for (object, granted) in all.iter().zip(granted) {
        shared.check_lease()?;
        outcomes.push(async { write_secrets(shared, (desired, &tls), object, granted?).await }.await);
    }
    Ok(outcomes)
}

fn unavailable(error: &impl std::fmt::Display) -> Problem {
    Problem::new(UserReason::SecretUnavailable, format!("cannot access the Secret: {}", plain(error)))
}

/// Reads a user's Secrets, and first obtains the permission for that if it is missing.
async fn read_secrets(shared: &Shared, user: &QuorateUser) -> Result<Result<Vec<Option<Secret>>, Problem>, Error> {
    Ok(match observe::users::secrets(&shared.client, user).await {
        Ok(live) => secret::check_owner(user, &live).map(|()| live),
        Err(error) if rbac::is_missing(&error) => {
            shared.check_lease()?;
            let metadata = json!({"name": format!("{}-user", user.name_any()), "namespace": user.namespace(), "ownerReferences": [user.owner_ref(&())]});
            Err(match rbac::bind(&shared.client, metadata).await {
                Ok(_) => Problem::new(
                    UserReason::AwaitCluster,
                    "waiting for the operator's permission to write Secrets in this namespace",
                ),
                Err(error) => unavailable(&error),
            })
        }
        Err(error) => Err(unavailable(&error)),
    })
}

async fn write_secrets(
    shared: &Shared,
    cluster: (&Desired, &ClusterTls),
    object: &QuorateUser,
    Granted { user, secrets }: Granted,
) -> Result<Option<Timestamp>, Problem> {
    let live = secrets?;
    let (wanted, not_after) = secret::wanted(cluster, object, user.password(), live[0].as_ref(), Timestamp::now())?;
    for (live, wanted) in live.iter().zip(&wanted) {
        if !live.as_ref().is_some_and(|live| secret::is_current(live, wanted)) {
            act::users::write_secret(&shared.client, live.as_ref(), wanted)
                .await
                .map_err(|error| unavailable(&error))?;
            tracing::info!(
                namespace = object.namespace(),
                secret = wanted.name_any(),
                "wrote the Secret of a QuorateUser"
            );
        }
    }
    Ok(not_after)
}
