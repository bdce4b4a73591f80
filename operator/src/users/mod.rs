//! Decides what each `QuorateUser` is granted, and what its Secrets and its status hold. It has no I/O.
//!
//! Invariant: a user outside the cluster's namespace gets nothing that `spec.auth.allowedNamespaces` does not cover. A user that requests
//! more gets nothing at all, so that a mistake is noticed.

pub(crate) mod group;
pub(crate) mod pass;
pub(crate) mod secret;
#[cfg(test)]
mod tests;

use jiff::Timestamp;
use kube::ResourceExt as _;
use quorate_api::MANAGED_USER_PREFIX;
use quorate_api::admin::{ManagedPermission, ManagedUser};
use sha2::{Digest as _, Sha256};

use crate::crd::auth::{AllowedNamespace, KeyAccess, Permission};
use crate::crd::progress::Progress;
use crate::crd::user::{Authentication, QuorateUser, QuorateUserStatus, SecretFormat};
use crate::crd::whole_seconds;
use crate::desired::Desired;
use crate::reason::UserReason;

/// The part of a user name that shows the namespace and the object. X.509 limits a common name to 64 characters.
const READABLE_CHARS_MAX: usize = 40;

/// Why a user is not ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Problem {
    pub reason: UserReason,
    pub message: String,
    /// Whether a user that was granted before still has its access.
    pub keeps_access: bool,
}

/// The expiry of a ready user's certificate, if it has one.
pub(crate) type Outcome = Result<Option<Timestamp>, Problem>;

impl Problem {
    pub(crate) fn new(reason: UserReason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into(), keeps_access: reason == UserReason::AwaitCluster }
    }
}

/// The name in the cluster. It depends on the UID, because the certificate of a deleted user cannot be revoked otherwise.
pub(crate) fn username(user: &QuorateUser) -> String {
    let readable = format!("{}/{}", user.namespace().unwrap_or_default(), user.name_any());
    let id = user.spec.shared_id.clone().or_else(|| user.uid()).unwrap_or_default();
    let hash = hex::encode(&Sha256::digest(format!("{readable}/{id}"))[..6]);
    format!("{MANAGED_USER_PREFIX}{readable:.READABLE_CHARS_MAX$}/{hash}")
}

fn requires_certificates(cluster: &Desired) -> bool {
    cluster.tls.client && cluster.tls.require_client_certificates
}

pub(crate) fn uses_password(cluster: &Desired, user: &QuorateUser) -> bool {
    user.spec.authentication.map_or(!requires_certificates(cluster), |chosen| chosen == Authentication::Password)
}

/// The keys of a permission in etcd's form. `None` if it names none, which the schema forbids.
fn range(permission: &Permission) -> Option<ManagedPermission> {
    let key = permission.key.as_ref().or(permission.prefix.as_ref()).filter(|key| !key.is_empty())?;
    let mut range_end = if permission.key.is_some() { Vec::new() } else { key.clone().into_bytes() };
    // UTF-8 has no byte 0xff.
    range_end.last_mut().into_iter().for_each(|last| *last += 1);
    let (read, write) = (permission.access != KeyAccess::Write, permission.access != KeyAccess::Read);
    Some(ManagedPermission { key: key.clone().into(), range_end: range_end.into(), read, write })
}

fn ranges(permissions: &[Permission]) -> Vec<ManagedPermission> {
    permissions.iter().filter_map(range).collect()
}

/// The prefix of the user names, and the most access, of each unwatched namespace.
pub(crate) fn unlisted(cluster: &Desired) -> Vec<ManagedUser> {
    let prefix = |namespace: &str| format!("{MANAGED_USER_PREFIX}{:.READABLE_CHARS_MAX$}", format!("{namespace}/"));
    let limit = |allowed: &AllowedNamespace| ManagedUser {
        name: prefix(&allowed.name),
        password: None,
        root: allowed.root,
        permissions: ranges(&allowed.permissions),
    };
    // Long names are truncated. A revocation in a watched namespace takes precedence.
    let is_unique =
        |limit: &ManagedUser| cluster.platform.watched_namespaces.iter().all(|watched| prefix(watched) != limit.name);
    cluster.unwatched_namespaces().map(limit).filter(is_unique).collect()
}

/// The problems of a cluster's users for its condition `UsersReady`.
pub(crate) fn summary<'a>(
    cluster: &Desired,
    outcomes: impl Iterator<Item = (&'a QuorateUser, &'a Outcome)>,
) -> Vec<String> {
    let namespaces = cluster.unwatched_namespaces().map(|allowed| {
        format!(
            "the users in {} are neither renewed nor revoked, because the operator does not watch that namespace",
            allowed.name
        )
    });
    let is_known = |namespace: &String| {
        *namespace == cluster.namespace
            || cluster.auth.iter().flat_map(|auth| &auth.allowed_namespaces).any(|allowed| allowed.name == *namespace)
    };
    let users = outcomes.filter_map(|(user, outcome)| {
        let (namespace, problem) =
            (user.namespace().filter(is_known)?, outcome.as_ref().err().filter(|problem| !stays_ready(user, problem))?);
        Some(format!("{namespace}/{}: {}", user.name_any(), problem.reason.as_str()))
    });
    namespaces.chain(users).collect()
}

/// A granted user does not depend on the cluster's health, which the cluster reports.
pub(crate) fn stays_ready(user: &QuorateUser, problem: &Problem) -> bool {
    let status = user.status.iter().filter(|status| status.observed_generation == user.metadata.generation);
    problem.keeps_access
        && status.flat_map(|status| &status.conditions).any(|one| one.type_ == "Ready" && one.status == "True")
}

/// The user as the cluster should have it, with its password unchanged.
pub(crate) fn authorize(cluster: &Desired, user: &QuorateUser) -> Result<ManagedUser, Problem> {
    let (owner, namespace, spec) = (cluster.owner_name(), user.namespace().unwrap_or_default(), &user.spec);
    let Some(auth) = &cluster.auth else {
        let message = format!("QuorateCluster {owner} does not manage users: set its spec.auth");
        return Err(Problem::new(UserReason::AuthNotConfigured, message));
    };
    let permissions = ranges(&spec.permissions);
    if namespace != cluster.namespace {
        let deny = |what: String| {
            let message = format!(
                "QuorateCluster {owner} does not allow {what}: ask its owner to extend spec.auth.allowedNamespaces"
            );
            Err(Problem::new(UserReason::NotAllowed, message))
        };
        let Some(allowed) = auth.allowed_namespaces.iter().find(|allowed| auth.enabled && allowed.name == namespace)
        else {
            return deny(format!("users in the namespace {namespace}"));
        };
        if spec.root && !allowed.root {
            return deny(format!("the root role in the namespace {namespace}"));
        }
        if let Some(excess) =
            permissions.iter().find(|wanted| !allowed.root && !wanted.is_covered_by(&ranges(&allowed.permissions)))
        {
            return deny(format!(
                "this access to {:?} in the namespace {namespace}",
                String::from_utf8_lossy(&excess.key)
            ));
        }
    }
    let needs_certificate = spec.secret.format != SecretFormat::Default || !uses_password(cluster, user);
    if needs_certificate && (!requires_certificates(cluster) || uses_password(cluster, user)) {
        let message = format!(
            "authentication by certificate, which the formats Kubeadm and ClusterAPI need, requires tls.client.requireClientCertificates in \
             QuorateCluster {owner}. Otherwise use authentication Password and the format Default"
        );
        return Err(Problem::new(UserReason::NeedsClientCertificates, message));
    }
    Ok(ManagedUser { name: username(user), password: None, root: spec.root, permissions })
}

/// The status after a reconcile.
pub(crate) fn status(user: &QuorateUser, outcome: &Outcome, now: Timestamp) -> QuorateUserStatus {
    let before = user.status.clone().unwrap_or_default();
    let (progress, reason, message) = match outcome {
        Ok(_) => (Progress::Ready, UserReason::Granted, "the user has its permissions, and its Secret is current"),
        Err(problem) if stays_ready(user, problem) => return before,
        Err(Problem {
            reason: reason @ (UserReason::AwaitCluster | UserReason::NoSuchCluster | UserReason::NotReplicated),
            message,
            ..
        }) => (Progress::Reconciling, *reason, message.as_str()),
        Err(Problem { reason, message, .. }) => (Progress::Stalled, *reason, message.as_str()),
    };
    let mut conditions = progress.conditions(reason.as_str(), message, &before.conditions, &whole_seconds(now));
    conditions.iter_mut().for_each(|condition| condition.observed_generation = user.metadata.generation);
    QuorateUserStatus {
        observed_generation: user.metadata.generation,
        username: Some(username(user)),
        secret: outcome.is_ok().then(|| secret::names(user).remove(0)),
        not_after: outcome.clone().ok().flatten().map(whole_seconds),
        conditions,
    }
}
