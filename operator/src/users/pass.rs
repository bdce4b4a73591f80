//! One reconcile of a cluster's users. The controller and the model checker supply the I/O.
//!
//! A primary applies the declared users. Any other cluster compares them with those that it has replicated, and revokes access only while
//! its source is down.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use quorate_api::admin::{CompareUsersResponse, ManagedUser, SetUsersRequest};

use super::secret::{self, ClusterTls};
use super::{Outcome, Problem, authorize, stays_ready, summary, unlisted, username, uses_password};
use crate::crd::standby::Promote;
use crate::crd::user::QuorateUser;
use crate::desired::Desired;
use crate::observed::{Observed, Standby, StandbyPhase, Task, UsersReport};
use crate::plan::{is_switching, missing_server_name};
use crate::reason::UserReason;

const AUTH_DISABLED: &str = "authentication is not enabled yet";
/// The most users that one message names.
const NAMED_MAX: usize = 5;

/// Why a call to the leader has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallError {
    Unsupported,
    Failed,
}

pub(crate) trait Io {
    /// The user's Secrets, in the order of their names.
    async fn read_secrets(&mut self, user: &QuorateUser) -> Result<Vec<Option<Secret>>, Problem>;
    async fn write_secret(&mut self, live: Option<&Secret>, wanted: &Secret) -> Result<(), Problem>;
    /// Returns whether authentication is enabled.
    async fn set_users(&mut self, request: SetUsersRequest) -> Result<bool, CallError>;
    async fn compare_users(&mut self, request: SetUsersRequest) -> Result<CompareUsersResponse, CallError>;
    /// Ends the members' wait for their users.
    async fn serve_clients(&mut self);
}

pub(crate) struct Pass<'a> {
    pub desired: &'a Desired,
    pub observed: &'a Observed,
    pub tls: &'a ClusterTls,
    /// The clusters whose users get their Secrets and statuses from this one (`group::manager`).
    pub managed: &'a [String],
    /// Whether a primary's members may serve clients when their users apply (`group::ensure_not_replaced`).
    pub may_release: bool,
    pub now: Timestamp,
}

/// A user that is allowed, with its current Secrets.
struct Allowed {
    user: ManagedUser,
    secrets: Result<Vec<Option<Secret>>, Problem>,
}

/// What is known about the users in the cluster.
enum State {
    Applied,
    Compared(CompareUsersResponse),
    Unknown(Problem),
}

fn awaited(desired: &Desired, why: &str) -> Problem {
    Problem::new(UserReason::AwaitCluster, format!("waiting for QuorateCluster {}: {why}", desired.owner_name()))
}

/// Why no user can become ready now.
pub(crate) fn obstacle(desired: &Desired, observed: &Observed) -> Option<Problem> {
    let (why, keeps_access) = match observed.leader() {
        _ if desired.deleting => ("it is being deleted", false),
        None => ("it has no leader", true),
        Some(leader) if leader.standby.is_writable() && desired.paused => ("it is paused", true),
        Some(leader) if !leader.standby.is_writable() && is_switching(observed) => ("it is being restored", true),
        Some(leader) if leader.standby.is_replaced || leader.standby.differs => {
            ("it does not follow the primary", false)
        }
        Some(leader) if leader.standby.phase == StandbyPhase::Seeding => ("it is being seeded", false),
        Some(leader) if wants_auth(desired) && !leader.auth_enabled => (AUTH_DISABLED, true),
        Some(_) => return None,
    };
    Some(Problem { keeps_access, ..awaited(desired, why) })
}

fn wants_auth(desired: &Desired) -> bool {
    desired.auth.as_ref().is_some_and(|auth| auth.enabled)
}

/// The UIDs of the promotions that have not started.
pub(crate) fn waiting_promotions(observed: &Observed) -> Vec<String> {
    waiting(observed, |_| true)
}

fn waiting(observed: &Observed, includes: impl Fn(Promote) -> bool) -> Vec<String> {
    let promotions =
        observed.orders.iter().filter(|request| matches!(request.task, Task::Promote(options) if includes(options)));
    promotions
        .filter(|request| {
            request.status.as_ref().is_none_or(|status| status.started_at.or(status.finished_at).is_none())
        })
        .map(|request| request.uid.clone())
        .collect()
}

fn list(names: &[String]) -> String {
    match names.split_at_checked(NAMED_MAX) {
        Some((named, others @ [_, ..])) => format!("{} and {} more", named.join(", "), others.len()),
        _ => names.join(", "),
    }
}

/// A user that the source lacks may have been deleted in the source's Kubernetes cluster if it has a `sharedID`, or be rejected by the
/// source's `spec.auth`. Other users are declared only once, so a promotion may create them.
pub(super) fn revoked_at_source(compared: &CompareUsersResponse, all: &[QuorateUser]) -> Option<String> {
    let is_rejected = |user: &QuorateUser| {
        user.status.iter().flat_map(|status| &status.conditions).any(|one| one.reason == UserReason::NotAllowed)
    };
    let revocable = all.iter().filter(|user| user.spec.shared_id.is_some() || is_rejected(user));
    let missing: Vec<String> = revocable.filter(|user| compared.missing.contains(&username(user))).map(path).collect();
    (!missing.is_empty()).then(|| {
        format!("a promotion would grant access to {}, which the source lacks: delete these QuorateUsers here, or apply and allow them at the primary", list(&missing))
    })
}

fn path(user: &QuorateUser) -> String {
    format!("{}/{}", user.namespace().unwrap_or_default(), user.name_any())
}

impl Pass<'_> {
    pub(crate) fn manages(&self, user: &QuorateUser) -> bool {
        self.managed.contains(&user.spec.cluster)
    }

    /// Returns each user's outcome. `all` must have been listed after the observation, oldest first.
    pub(crate) async fn run(&self, io: &mut impl Io, all: &[QuorateUser]) -> (Vec<Outcome>, UsersReport) {
        let obstacle = obstacle(self.desired, self.observed);
        let standby = self.observed.leader().map(|leader| &leader.standby).filter(|standby| !standby.is_writable());
        let applies = obstacle.is_none() && standby.is_none() && self.desired.auth.is_some();
        let allowed = self.read(io, all, applies).await;
        let request = SetUsersRequest {
            users: allowed.iter().flatten().map(|one| one.user.clone()).collect(),
            unlisted: unlisted(self.desired),
        };
        let mut report = UsersReport::default();
        let forced = waiting(self.observed, |options| options.force);
        let state = match standby {
            Some(standby) if standby.phase == StandbyPhase::Following && !forced.is_empty() && !self.desired.paused => {
                // The lost source may not have replicated a revocation. A failure must not prevent the failover.
                if self.may_delete_users(standby) {
                    let _ = io.set_users(request).await;
                }
                report.checked_promotions = forced;
                State::Unknown(awaited(self.desired, "it is being promoted"))
            }
            Some(standby) if !is_switching(self.observed) => self.compare(io, standby, request, &mut report).await,
            _ if applies => self.apply(io, request).await,
            _ => State::Unknown(awaited(self.desired, "it does not manage users")),
        };
        if let State::Compared(compared) = &state {
            report.promotion_obstacles.extend(revoked_at_source(compared, all));
            // The source's site may have revoked access that has not been replicated yet, or may do so during the promotion.
            if all.iter().any(|user| user.spec.shared_id.is_some()) {
                report.users_hash = compared.users_hash;
                report.checked_promotions.retain(|_| compared.equals_source);
            }
        }
        let (state, mut outcomes, mut untrusted) = (obstacle.map_or(state, State::Unknown), Vec::new(), Vec::new());
        for (object, allowed) in all.iter().zip(allowed) {
            let outcome = async { self.settle(io, &state, object, allowed?).await }.await;
            if outcome.as_ref().is_err_and(|problem| problem.reason == UserReason::UntrustedSecret) {
                untrusted.push(path(object));
            }
            outcomes.push(outcome);
        }
        if !untrusted.is_empty() {
            report.promotion_obstacles.push(format!("the Secrets of {} are not valid for this cluster: give the group the same tls.client settings and caSecret", list(&untrusted)));
        }
        report.problems = summary(self.desired, all.iter().zip(&outcomes));
        (outcomes, report)
    }

    fn may_delete_users(&self, standby: &Standby) -> bool {
        standby.phase == StandbyPhase::Following && !self.desired.paused && self.desired.auth.is_some()
    }

    async fn read(&self, io: &mut impl Io, all: &[QuorateUser], applies: bool) -> Vec<Result<Allowed, Problem>> {
        let (mut allowed, mut names) = (Vec::new(), BTreeSet::new());
        for object in all {
            allowed.push(match authorize(self.desired, object) {
                Err(problem) => Err(problem),
                Ok(user) if !names.insert(user.name.clone()) => Err(Problem::new(
                    UserReason::NotAllowed,
                    "an older user has the same name in the cluster: change spec.sharedID",
                )),
                Ok(mut user) => {
                    // A Secret that cannot be read delays no revocation, and leaves the password as it is.
                    let secrets = io
                        .read_secrets(object)
                        .await
                        .and_then(|live| secret::check_owner(object, &live).map(|()| live));
                    user.password = match secrets.as_ref().map(|live| live[0].as_ref()) {
                        Ok(live) if applies && self.manages(object) => {
                            Some(secret::password(self.desired, object, live))
                        }
                        Ok(Some(live)) => Some(secret::stored_password(live)),
                        Ok(None) | Err(_) => None,
                    };
                    Ok(Allowed { user, secrets })
                }
            });
        }
        allowed
    }

    async fn apply(&self, io: &mut impl Io, request: SetUsersRequest) -> State {
        State::Unknown(match io.set_users(request).await {
            // A certificate would give full access.
            Ok(false) if wants_auth(self.desired) => awaited(self.desired, AUTH_DISABLED),
            Ok(_) => {
                if self.may_release {
                    io.serve_clients().await;
                }
                return State::Applied;
            }
            Err(CallError::Unsupported) => Problem::new(
                UserReason::NotSupported,
                "the members' version cannot manage users: raise the cluster's spec.version",
            ),
            Err(CallError::Failed) => awaited(self.desired, "it rejects changes of users"),
        })
    }

    async fn compare(
        &self,
        io: &mut impl Io,
        standby: &Standby,
        request: SetUsersRequest,
        report: &mut UsersReport,
    ) -> State {
        let mut compared = io.compare_users(request.clone()).await;
        let may_miss_revocation =
            |compared: &CompareUsersResponse| !compared.equals_source && !compared.changed.is_empty();
        // Only a group declares that this site knows all users. The members reject the call while the source has a quorum.
        if compared.as_ref().is_ok_and(may_miss_revocation)
            && self.desired.group.is_some()
            && self.may_delete_users(standby)
            && io.set_users(request.clone()).await.is_ok()
        {
            compared = io.compare_users(request).await;
        }
        if compared != Err(CallError::Failed) {
            report.checked_promotions = waiting_promotions(self.observed);
        }
        let compared = match compared {
            Ok(compared) => compared,
            Err(error) => {
                return State::Unknown(Problem {
                    keeps_access: error == CallError::Failed,
                    ..awaited(self.desired, "it is a standby, and has not reported its users")
                });
            }
        };
        let has_no_excess = compared.changed.is_empty() && (compared.auth_enabled || !wants_auth(self.desired));
        // A seeding serves no keys, and starts with the source's users.
        if compared.equals_source || has_no_excess || standby.phase == StandbyPhase::Seeding {
            io.serve_clients().await;
        }
        let obstacles = &mut report.promotion_obstacles;
        if !compared.changed.is_empty() {
            obstacles.push(format!("a promotion would revoke or change the users {}. If they have just changed, try again. Otherwise, unless you intend that, give this cluster the spec.replicationGroup, spec.auth, QuorateUsers and passwords of the primary", list(&compared.changed)));
        }
        if compared.auth_enabled && self.desired.auth.as_ref().is_some_and(|auth| !auth.enabled) {
            obstacles.push("a promotion would disable authentication: set spec.auth.enabled".to_owned());
        }
        obstacles.extend(missing_server_name(self.desired, self.observed));
        State::Compared(compared)
    }

    /// Writes the user's Secrets if this cluster manages it. Existing Secrets are renewed in every state.
    async fn settle(
        &self,
        io: &mut impl Io,
        state: &State,
        object: &QuorateUser,
        Allowed { user, secrets }: Allowed,
    ) -> Outcome {
        let (live, desired) = (secrets?, self.desired);
        let not_replicated = |why: &str| {
            Err(Problem::new(
                UserReason::NotReplicated,
                format!("QuorateCluster {} is a standby, and {why}", desired.owner_name()),
            ))
        };
        let lacks_password = user.password.is_none() && uses_password(desired, object);
        let (access, may_create) = match state {
            State::Unknown(problem) if desired.deleting => return Err(problem.clone()),
            State::Unknown(problem) if live[0].is_some() && stays_ready(object, problem) => (Ok(()), false),
            State::Unknown(problem) => (Err(Problem { keeps_access: false, ..problem.clone() }), false),
            State::Compared(compared) if compared.missing.contains(&user.name) => {
                (not_replicated("its source lacks this user: see spec.replicationGroup and spec.sharedID"), false)
            }
            State::Compared(compared) if compared.changed.contains(&user.name) => {
                (not_replicated("its source has other permissions, or another password than this user's Secret"), false)
            }
            State::Compared(_) if lacks_password => {
                (not_replicated("cannot set a password: copy the key password from the Secret at the primary"), true)
            }
            State::Compared(_) | State::Applied => (Ok(()), true),
        };
        if !self.manages(object) {
            return match live[0].as_ref().is_none_or(|live| self.tls.accepts(desired, live)) {
                true => access.map(|()| None),
                false => Err(Problem::new(UserReason::UntrustedSecret, "the Secret is not valid for this cluster")),
            };
        }
        // A changed `sharedID` gets its credentials only once the cluster has that user.
        if !may_create && !live[0].as_ref().is_some_and(|live| secret::has_name_of(live, object)) {
            return access.map(|()| None);
        }
        let password = user.password.unwrap_or_else(|| secret::password(desired, object, None));
        let (wanted, not_after) = secret::wanted((desired, self.tls), object, &password, live[0].as_ref(), self.now)?;
        for (live, wanted) in live.iter().zip(&wanted) {
            if !live.as_ref().is_some_and(|live| secret::is_current(live, wanted)) {
                io.write_secret(live.as_ref(), wanted).await?;
            }
        }
        access.map(|()| not_after)
    }
}
