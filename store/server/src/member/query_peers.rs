//! Before it bootstraps or joins, a member with an empty data directory queries the other members of
//! `--initial-cluster` for their configuration, and checks whether they already know it. A member that lost its data
//! lacks entries that it acknowledged, so it must not return under its old id.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, TryFutureExt};
use quorate_api::admin;
use quorate_core::startup;
use quorate_etcd::release::Versions;

use super::Error;
use crate::config::{Config, InitialMember};
use crate::net::tls::Plane;
use crate::peer::{self, Report, bootstrapping};
use crate::storage::datadir::{Directory, Fork};
use crate::sys::rate_limit::RateLimit;

/// How long to wait for a newer configuration after the first response.
const GRACE_PERIOD: Duration = Duration::from_secs(1);
/// How long a member has to respond to Quorate's protocol before etcd's is tried too.
const ETCD_DELAY: Duration = Duration::from_millis(200);
/// With `--initial-cluster-wait-for-all`: how long to wait, and the interval between queries.
const ALL_MEMBERS_TIMEOUT: Duration = Duration::from_mins(5);
const ALL_MEMBERS_INTERVAL: Duration = Duration::from_millis(250);

/// The responses of the other members.
#[derive(Debug, Default)]
pub struct Replies {
    /// Newest first. Older configurations still show which members existed.
    pub configurations: Vec<admin::Configuration>,
    /// The errors for the members that reported no configuration.
    pub failures: Vec<String>,
    /// Those errors, without the members that have an empty data directory themselves.
    pub(crate) missing: Vec<String>,
    /// Set if the members were swapped from etcd. A new member belongs to the same timeline.
    pub(crate) fork: Option<Fork>,
    /// The clusters of the members that wait to convert etcd's data directory.
    pub(crate) converting: Vec<u64>,
    /// The members that have responded with etcd's protocol, by name. Empty if any has responded with Quorate's.
    pub(crate) of_etcd: Vec<(String, Versions)>,
}

enum Reply {
    Quorate(admin::Configuration, Option<Report>),
    Etcd(admin::Configuration, Versions),
}

/// Why a member has reported no configuration.
enum Failure {
    Bootstrapping(String),
    Missing(String),
}

/// Queries all other members concurrently, and waits at most `timeout`.
pub async fn ask(config: &Config, members: &[InitialMember], tls: Option<&Plane>, timeout: Duration) -> Replies {
    let others = members.iter().filter(|member| member.name != config.name);
    let mut silent: Vec<&str> = others.clone().map(|member| member.name.as_str()).collect();
    let mut asked: FuturesUnordered<_> = others
        .map(|member| ask_one(member, tls, config.peer_local_address).map(|response| (&member.name, response)))
        .collect();
    let mut responses = Replies::default();
    let mut end = tokio::time::Instant::now() + timeout;
    let mut of_etcd = Vec::new();
    while let Ok(Some((name, response))) = tokio::time::timeout_at(end, asked.next()).await {
        silent.retain(|other| other != name);
        if response.is_ok() {
            end = end.min(tokio::time::Instant::now() + GRACE_PERIOD);
        }
        match response {
            Ok(Reply::Quorate(configuration, report)) => {
                match report {
                    Some(Report::Forked { fork, .. }) => {
                        responses.fork = Some(responses.fork.map_or(fork, |known| known.merge(fork)));
                    }
                    Some(Report::Waiting { .. }) => responses.converting.push(configuration.cluster_id),
                    Some(Report::Bootstrapped) | None => {}
                }
                responses.configurations.push(configuration);
            }
            Ok(Reply::Etcd(configuration, versions)) => of_etcd.push((configuration, (name.clone(), versions))),
            Err(Failure::Bootstrapping(failure)) => responses.failures.push(failure),
            Err(Failure::Missing(failure)) => responses.missing.push(failure),
        }
    }
    if responses.configurations.is_empty() {
        // etcd's lists have no index. One that lacks this member is the most likely to be outdated.
        let lists_own = |known: &admin::Configuration| {
            let urls = members.iter().filter(|member| member.name == config.name).flat_map(|own| &own.peer_urls);
            urls.map(ToString::to_string).any(|url| known.members.iter().any(|member| member.peer_urls.contains(&url)))
        };
        of_etcd.sort_by_key(|(known, _)| !lists_own(known));
        (responses.configurations, responses.of_etcd) = of_etcd.into_iter().unzip();
    }
    if !silent.is_empty() {
        responses.missing.push(format!("{} did not respond in time", silent.join(", ")));
    }
    responses.failures.extend(responses.missing.clone());
    responses.configurations.sort_by_key(|configuration| std::cmp::Reverse(configuration.index));
    responses
}

/// Implements `--initial-cluster-wait-for-all`. A member that does not respond may be the only one that knows of this member's former
/// data directory, and of the writes that it acknowledged.
pub(super) struct WaitForAll {
    is_enabled: bool,
    started: Instant,
    warnings: RateLimit,
}

impl WaitForAll {
    pub(super) fn new(config: &Config) -> WaitForAll {
        WaitForAll { is_enabled: config.wait_for_all_members, started: Instant::now(), warnings: RateLimit::default() }
    }

    /// How long to pause before the members are queried again, or `None` if these responses are sufficient.
    ///
    /// # Errors
    /// `MissingPeers`, after the timeout.
    pub(super) fn pause(&mut self, responses: &Replies, now: Instant) -> Result<Option<Duration>, Error> {
        if !self.is_enabled || responses.missing.is_empty() {
            return Ok(None);
        }
        let failures = responses.missing.join("; ");
        if now - self.started >= ALL_MEMBERS_TIMEOUT {
            return Err(Error::MissingPeers { failures, timeout: ALL_MEMBERS_TIMEOUT });
        }
        if self.warnings.allows("", now) {
            tracing::warn!(
                failures,
                "waiting for all members of --initial-cluster, because the data directory is empty"
            );
        }
        Ok(Some(ALL_MEMBERS_INTERVAL))
    }
}

/// Queries one member, trying its URLs in order.
async fn ask_one(member: &InitialMember, tls: Option<&Plane>, from: Option<IpAddr>) -> Result<Reply, Failure> {
    let mut failures = Vec::new();
    for url in &member.peer_urls {
        match query_url(&url.to_string(), tls, from).await {
            Ok(reply) => return Ok(reply),
            Err(error) if bootstrapping::is_cause_of(&error) => {
                return Err(Failure::Bootstrapping(format!("{url}: {error}")));
            }
            Err(error) => failures.push(format!("{url}: {error}")),
        }
    }
    Err(Failure::Missing(failures.join("; ")))
}

/// The configuration of the member at `url`, whether it runs Quorate or etcd.
pub(super) async fn configuration_at(
    url: &str,
    tls: Option<&Plane>,
    from: Option<IpAddr>,
) -> Result<admin::Configuration, peer::ConnectError> {
    let (Reply::Quorate(configuration, _) | Reply::Etcd(configuration, _)) = query_url(url, tls, from).await?;
    Ok(configuration)
}

async fn query_url(url: &str, tls: Option<&Plane>, from: Option<IpAddr>) -> Result<Reply, peer::ConnectError> {
    let quorate =
        peer::describe(tls, from, url).map_ok(|(configuration, report)| Reply::Quorate(configuration, report));
    let etcd = async {
        let configuration = peer::etcd_configuration(tls, from, url).await?;
        Some(Reply::Etcd(configuration, peer::etcd_versions(tls, from, url).await?))
    };
    tokio::pin!(quorate);
    // etcd leaves Quorate's handshake waiting. A Quorate member logs a request in etcd's protocol, so that one starts later.
    match tokio::time::timeout(ETCD_DELAY, &mut quorate).await {
        Ok(Err(error)) if !bootstrapping::is_announcement(&error) => etcd.await.ok_or(error),
        Ok(reply) => reply,
        Err(_) => tokio::select! {
            Some(reply) = etcd => Ok(reply),
            reply = quorate => reply,
        },
    }
}

/// Prevents a member that has already run with another data directory from starting with an empty one.
///
/// # Errors
/// `Bootstrapped`, if another member knows its client URLs or a different disk id for it.
pub fn ensure_first_start(
    config: &Config,
    directory: &Directory,
    responses: &Replies,
    member_id: u64,
) -> Result<(), Error> {
    let own_disk = directory.member().disk_id;
    let has_run = |member: &admin::Member| startup::has_run_before(&member.client_urls, &member.disk_id, &own_disk);
    for configuration in &responses.configurations {
        if configuration.members.iter().any(|member| member.id == member_id && has_run(member)) {
            return Err(Error::Bootstrapped {
                member: member_id,
                cluster: configuration.cluster_id,
                path: directory.path().to_owned(),
                name: config.name.clone(),
                urls: super::comma_separated(&config.advertise_peer_urls),
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_all_members_ends_with_an_error_that_names_the_missing_ones() {
        let started = Instant::now();
        let mut wait = WaitForAll { is_enabled: true, started, warnings: RateLimit::default() };
        let empty = Replies { failures: vec!["http://a: empty".to_owned()], ..Replies::default() };
        let missing = Replies { missing: vec!["http://b: refused".to_owned()], ..Replies::default() };
        assert_eq!(wait.pause(&empty, started).unwrap(), None);
        assert_eq!(wait.pause(&missing, started).unwrap(), Some(ALL_MEMBERS_INTERVAL));
        let error = wait.pause(&missing, started + ALL_MEMBERS_TIMEOUT).unwrap_err().to_string();
        assert!(error.contains("within 300 s: http://b: refused"), "{error}");
    }
}
