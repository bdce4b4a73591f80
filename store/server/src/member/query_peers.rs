//! Before it bootstraps or joins, a member with an empty data directory queries the other members of
//! `--initial-cluster` for their configuration, and checks whether they already know it. A member that lost its data
//! lacks entries that it acknowledged, so it must not return under its old id.

use std::net::IpAddr;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryFutureExt};
use quorate_api::admin;
use quorate_core::startup;
use quorate_etcd::release::Versions;

use super::Error;
use crate::config::{Config, InitialMember};
use crate::net::tls::Plane;
use crate::peer::{self, Report, bootstrapping};
use crate::storage::datadir::{Directory, Fork};

/// How long to wait for a newer configuration after the first response.
const GRACE_PERIOD: Duration = Duration::from_secs(1);
/// How long a member has to respond to Quorate's protocol before etcd's is tried too.
const ETCD_DELAY: Duration = Duration::from_millis(200);

/// The responses of the other members.
#[derive(Debug, Default)]
pub struct Replies {
    /// Newest first. Older configurations still show which members existed.
    pub configurations: Vec<admin::Configuration>,
    /// The errors for the members that did not respond.
    pub failures: Vec<String>,
    /// How many of those have an empty data directory themselves.
    pub(crate) bootstrapping: usize,
    /// Set if the members were swapped from etcd. A new member belongs to the same timeline.
    pub(crate) fork: Option<Fork>,
    /// The members that have responded with etcd's protocol, by name. Empty if any has responded with Quorate's.
    pub(crate) of_etcd: Vec<(String, Versions)>,
}

enum Reply {
    Quorate(admin::Configuration, Option<Report>),
    Etcd(admin::Configuration, (String, Versions)),
    Bootstrapping(String),
}

/// Queries all other members concurrently, and waits at most `timeout`.
pub async fn ask(config: &Config, members: &[InitialMember], tls: Option<&Plane>, timeout: Duration) -> Replies {
    let others = members.iter().filter(|member| member.name != config.name);
    let mut asked: FuturesUnordered<_> = others.map(|member| ask_one(member, tls, config.peer_local_address)).collect();
    let mut responses = Replies::default();
    let mut end = tokio::time::Instant::now() + timeout;
    let mut of_etcd = Vec::new();
    while let Ok(Some(response)) = tokio::time::timeout_at(end, asked.next()).await {
        if matches!(response, Ok(Reply::Quorate(..) | Reply::Etcd(..))) {
            end = end.min(tokio::time::Instant::now() + GRACE_PERIOD);
        }
        match response {
            Ok(Reply::Quorate(configuration, report)) => {
                responses.configurations.push(configuration);
                if let Some(Report::Forked { fork, .. }) = report {
                    responses.fork = Some(responses.fork.map_or(fork, |known| known.merge(fork)));
                }
            }
            Ok(Reply::Etcd(configuration, versions)) => of_etcd.push((configuration, versions)),
            Ok(Reply::Bootstrapping(failure)) => {
                responses.bootstrapping += 1;
                responses.failures.push(failure);
            }
            Err(failure) => responses.failures.push(failure),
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
    if !asked.is_empty() {
        responses.failures.push(format!("{} of them did not respond in time", asked.len()));
    }
    responses.configurations.sort_by_key(|configuration| std::cmp::Reverse(configuration.index));
    responses
}

/// Queries one member, trying its URLs in order.
async fn ask_one(member: &InitialMember, tls: Option<&Plane>, from: Option<IpAddr>) -> Result<Reply, String> {
    let mut failures = Vec::new();
    for url in &member.peer_urls {
        let url = url.to_string();
        let quorate =
            peer::describe(tls, from, &url).map_ok(|(configuration, report)| Reply::Quorate(configuration, report));
        let etcd = async {
            let configuration = peer::etcd_configuration(tls, from, &url).await?;
            Some(Reply::Etcd(configuration, (member.name.clone(), peer::etcd_versions(tls, from, &url).await?)))
        };
        tokio::pin!(quorate);
        // etcd leaves Quorate's handshake waiting. A Quorate member logs a request in etcd's protocol, so that one starts later.
        let reply = match tokio::time::timeout(ETCD_DELAY, &mut quorate).await {
            Ok(Err(error)) if !bootstrapping::is_cause_of(&error) => etcd.await.ok_or(error),
            Ok(reply) => reply,
            Err(_) => tokio::select! {
                Some(reply) = etcd => Ok(reply),
                reply = quorate => reply,
            },
        };
        match reply {
            Ok(reply) => return Ok(reply),
            Err(error) if bootstrapping::is_cause_of(&error) => {
                return Ok(Reply::Bootstrapping(format!("{url}: {error}")));
            }
            Err(error) => failures.push(format!("{url}: {error}")),
        }
    }
    Err(failures.join("; "))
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
