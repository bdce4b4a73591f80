//! Reconciles each cluster's `QuorateUser`s, separately from the cluster. Each pass declares all users to the leader, and then writes their
//! Secrets and statuses. It is repeated periodically, because neither the Secrets nor the users in the cluster are watched.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::api::DynamicObject;
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client, Resource as _, ResourceExt as _};
use quorate_api::admin::{ManagedUser, SetUsersRequest};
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
use crate::observed::{MemberState, ObservedMember, StandbyPhase};
use crate::plan::awaiting_users;
use crate::reason::UserReason;
use crate::tls::LeafKind;
use crate::users::secret::{self, ClusterTls};
use crate::users::{self, Outcome, Problem};

/// The interval between passes, which grows with the number of users so that they cause at most four requests a second.
const RESYNC: Duration = Duration::from_secs(60);
const RESYNC_PER_USER: Duration = Duration::from_millis(250);
/// The delay after a failure that may pass.
const RETRY: Duration = Duration::from_secs(3);
const AUTH_DISABLED: &str = "authentication is not enabled yet";

/// The cluster state that its users depend on. A change starts a pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClusterSummary {
    generation: i64,
    /// A restore brings back the users of the backup.
    cluster_id: Option<Id>,
    obstacle: Option<Problem>,
    bundle: Option<String>,
    anchors: Vec<String>,
    awaiting: Vec<u32>,
}

fn cluster_tls(desired: &Desired, observation: &Observation) -> ClusterTls {
    let Observation { secrets, observed, .. } = observation;
    let bundle = secrets.held(LeafKind::Client).map(|held| held.trust);
    ClusterTls { bundle, issuer: secrets.user_issuer(desired, observed, Timestamp::now()) }
}

/// Why the users cannot be changed now.
fn obstacle(desired: &Desired, observation: &Observation) -> Option<Problem> {
    let (why, keeps_access) = match leader(observation) {
        _ if desired.deleting => ("it is being deleted", false),
        Some(leader) if leader.standby.phase != StandbyPhase::Primary => {
            ("it is a standby, which has the users of its source", false)
        }
        _ if desired.paused => ("it is paused", true),
        None => ("it has no leader", true),
        Some(leader) if desired.auth.as_ref().is_some_and(|auth| auth.enabled) && !leader.auth_enabled => {
            (AUTH_DISABLED, true)
        }
        Some(_) => return None,
    };
    Some(Problem { keeps_access, ..awaited(desired, why) })
}

fn awaited(desired: &Desired, why: &str) -> Problem {
    Problem::new(UserReason::AwaitCluster, format!("waiting for QuorateCluster {}: {why}", desired.owner_name()))
}

/// Records the state that a cluster's reconcile observed.
pub(super) fn note(shared: &Shared, desired: &Desired, observation: &Observation) {
    let tls = desired.auth.as_ref().map(|_| cluster_tls(desired, observation));
    let (bundle, anchors) =
        tls.map(|tls| (tls.bundle, tls.issuer.map(|issuer| issuer.anchors).unwrap_or_default())).unwrap_or_default();
    let cluster_id = observation.observed.record.record().map(|record| record.cluster_id);
    let awaiting = awaiting_users(&observation.observed);
    let is_needed = desired.auth.is_some() || !awaiting.is_empty();
    let summary = ClusterSummary {
        awaiting,
        generation: desired.generation,
        cluster_id,
        obstacle: obstacle(desired, observation),
        bundle,
        anchors,
    };
    shared.users.note(&desired.owner_name(), summary, is_needed);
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
    // Members are released only with users that were listed after they had started.
    let known = shared.clusters.named(cluster);
    let is_awaited = known.as_ref().is_some_and(|known| !awaiting_users(&known.observation.observed).is_empty());
    if let Some(known) = known.as_deref().filter(|known| is_awaited && has_no_users_to_apply(known)) {
        serve_clients(shared, known).await?;
    }
    let all = observe::users::list(&shared.client, namespaces, cluster).await.map_err(Error::Observe)?;
    let outcomes = match known.as_deref() {
        Some(known) if known.desired.auth.is_some() || !all.is_empty() => apply(shared, known, &all).await?,
        _ if all.is_empty() => return Ok(is_awaited.then_some(RETRY)),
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
    if let Some(known) = &known {
        let message = users::summary(&known.desired, all.iter().zip(&outcomes));
        shared.users.set_report(cluster, Some(message));
    }
    let is_blocked = known.is_none_or(|known| obstacle(&known.desired, &known.observation).is_some());
    let may_pass = |outcome: &Result<_, Problem>| {
        outcome.as_ref().is_err_and(|problem| problem.reason == UserReason::AwaitCluster)
    };
    let resync = RESYNC + RESYNC_PER_USER * u32::try_from(all.len()).unwrap_or(u32::MAX);
    Ok(Some(if is_awaited || (!is_blocked && outcomes.iter().any(may_pass)) { RETRY } else { resync }))
}

fn leader(observation: &Observation) -> Option<&MemberState> {
    observation.observed.members.values().filter_map(ObservedMember::state).find(|state| state.leads())
}

fn has_no_users_to_apply(Known { desired, observation, .. }: &Known) -> bool {
    (desired.auth.is_none() && desired.invalid.is_none())
        || leader(observation).is_some_and(|leader| leader.standby.phase != StandbyPhase::Primary)
}

/// A failure delays no Secret. The pass is repeated for as long as a member waits.
async fn serve_clients(shared: &Shared, Known { desired, observation, .. }: &Known) -> Result<(), Error> {
    shared.check_lease()?;
    if let Err(error) = act::users::serve_clients(&Context { client: &shared.client, desired, observation }).await {
        tracing::warn!(cluster = desired.owner_name(), error = plain(&error), "cannot let a member serve clients yet");
    }
    Ok(())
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
async fn apply(shared: &Shared, known: &Known, all: &[QuorateUser]) -> Result<Vec<Outcome>, Error> {
    let Known { desired, observation, .. } = known;
    let unless_denied =
        |problem: Problem| all.iter().map(|user| users::authorize(desired, user).and(Err(problem.clone()))).collect();
    let Some(auth) = &desired.auth else { return Ok(unless_denied(awaited(desired, "it does not manage users"))) };
    match obstacle(desired, observation) {
        Some(problem) if desired.deleting => return Ok(unless_denied(problem)),
        Some(problem) => return renew(shared, known, all, &problem).await,
        None => {}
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
    let request = SetUsersRequest {
        users: declared.map(|granted| granted.user.clone()).collect(),
        unlisted: users::unlisted(desired),
    };
    match act::users::set(&context, request).await {
        // A certificate would give full access.
        Ok(false) if auth.enabled => return Ok(unless_denied(awaited(desired, AUTH_DISABLED))),
        Ok(_) => serve_clients(shared, known).await?,
        Err(error) if error.is_unsupported() => {
            return Ok(unless_denied(Problem::new(
                UserReason::NotSupported,
                "the members' version cannot manage users: raise the cluster's spec.version",
            )));
        }
        Err(source) => {
            // A fenced primary rejects every change, and must be reachable for its rejoin.
            if leader(observation).is_some_and(|leader| leader.standby.is_withheld()) {
                serve_clients(shared, known).await?;
            }
            renew(shared, known, all, &awaited(desired, "it rejects changes of users")).await?;
            return Err(Error::Act { action: "SetUsers", source });
        }
    }
    let (tls, mut outcomes) = (cluster_tls(desired, observation), Vec::new());
    for (object, granted) in all.iter().zip(granted) {
        shared.check_lease()?;
        outcomes.push(async { write_secrets(shared, (desired, &tls), object, granted?).await }.await);
    }
    Ok(outcomes)
}

/// Renews the certificates and CAs in the existing Secrets, while the users cannot be changed. It creates no Secret and no password.
async fn renew(shared: &Shared, known: &Known, all: &[QuorateUser], obstacle: &Problem) -> Result<Vec<Outcome>, Error> {
    let (desired, tls, mut outcomes) = (&known.desired, cluster_tls(&known.desired, &known.observation), Vec::new());
    for object in all {
        shared.check_lease()?;
        let secrets = match users::authorize(desired, object) {
            Ok(user) => read_secrets(shared, object).await?.map(|live| (user, live)),
            Err(problem) => Err(problem),
        };
        let renewed = async {
            let (user, live) = secrets?;
            let first = live[0].as_ref().ok_or_else(|| Problem { keeps_access: false, ..obstacle.clone() })?;
            let user = ManagedUser { password: Some(secret::stored_password(first)), ..user };
            let not_after = write_secrets(shared, (desired, &tls), object, Granted { user, secrets: Ok(live) }).await?;
            if users::stays_ready(object, obstacle) { Ok(not_after) } else { Err(obstacle.clone()) }
        };
        outcomes.push(renewed.await);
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
) -> Outcome {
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
