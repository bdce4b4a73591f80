//! Validates `spec.standby`, and interprets `spec.replicationGroup`.

use crate::crd::QuorateClusterSpec;
use crate::crd::auth::AllowedNamespace;
use crate::crd::pods::FLAGS;
use crate::crd::standby::StandbySpec;

use super::traces::is_host_and_port;
use super::{Desired, Error, within};

/// The source of the cluster, if it has one.
pub(super) fn parse(spec: &QuorateClusterSpec) -> Result<Option<StandbySpec>, Error> {
    let Some(standby) = &spec.standby else { return Ok(None) };
    within("standby.endpoints (count)", i64::try_from(standby.endpoints.len()).unwrap_or(i64::MAX), 1..=9)?;
    let is_url = |url: &str| url.strip_prefix("https://").or(url.strip_prefix("http://")).is_some_and(is_host_and_port);
    if let Some(url) = standby.endpoints.iter().find(|url| !is_url(url)) {
        return Err(Error::StandbyEndpoint { url: url.clone() });
    }
    let sets_a_flag = |name: &str| {
        FLAGS.iter().filter_map(|prefix| name.strip_prefix(prefix)).any(|flag| flag.starts_with("STANDBY_"))
    };
    match spec.pods.env.iter().find(|one| sets_a_flag(&one.name)) {
        Some(one) => Err(Error::Variable { variable: one.name.clone() }),
        None => Ok(Some(standby.clone())),
    }
}

impl Desired {
    /// The names of the other clusters in the replication group.
    pub(crate) fn siblings(&self) -> impl Iterator<Item = &String> {
        self.group.iter().flat_map(|group| &group.clusters).filter(|name| **name != self.name)
    }

    /// The namespaces that may have users of this cluster, but that the operator does not watch.
    pub(crate) fn unwatched_namespaces(&self) -> impl Iterator<Item = &AllowedNamespace> {
        let (watched, auth) = (&self.platform.watched_namespaces, self.auth.iter().filter(|auth| auth.enabled));
        auth.flat_map(|auth| &auth.allowed_namespaces)
            .filter(|allowed| !watched.is_empty() && !watched.contains(&allowed.name))
    }

    /// Whether the `QuorateUser`s that name this cluster of the same namespace are users here.
    pub(crate) fn has_users_of(&self, cluster: &str) -> bool {
        self.name == cluster || self.siblings().any(|name| name == cluster)
    }

    /// Whether members whose data may be stale serve no clients until the operator has checked their users and their role in the group.
    pub(crate) fn gates_clients(&self) -> bool {
        self.auth.is_some() || self.group.is_some()
    }

    /// The name of the Service that follows the group's primary.
    pub(crate) fn group_service(&self) -> Option<&str> {
        self.group.as_ref()?.service.as_deref()
    }

    pub(crate) fn service_host(&self, service: &str) -> String {
        format!("{service}.{}.svc", self.namespace)
    }
}
