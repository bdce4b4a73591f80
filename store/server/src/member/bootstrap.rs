//! Static bootstrap, as in etcd: every member starts with the same `--initial-cluster` and an empty data directory, and
//! writes the same first entries to its log, so no consensus is needed.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_api::admin;
use quorate_core::log::MemberId;
use quorate_core::membership::{self, BootstrapIds, Member, Membership};
use tokio::task::JoinSet;

use super::{Error, discovery, join, lifecycle, peer_listeners, query_peers};
use crate::config::{BootstrapMode, Config, InitialMember, Url, url::Scheme};
use crate::net::tls::Plane;
use crate::peer::bootstrapping::Origin;
use crate::storage::datadir::Directory;
use crate::sys::rate_limit::RateLimit;

/// How long to wait for other members to report that they already know this member, as in etcd. A member that is not
/// running yet refuses the connection immediately.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// A running member dials a peer that is down more often than this.
const DIALED_WITHIN: Duration = Duration::from_millis(150);
const QUERY_INTERVAL: Duration = Duration::from_millis(50);
/// How long a member waits for a temporary `Obstacle` to disappear.
const OBSTACLE_TIMEOUT: Duration = Duration::from_mins(5);
/// How long to wait for a host name to resolve, as in etcd. Kubernetes publishes a pod's address some time after the
/// pod starts.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between DNS lookups.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(1);

/// Whether this member's URLs in `--initial-cluster` resolve to the addresses that it advertises, even though the URLs
/// differ: one may use a host name and the other an IP address. As in etcd, the other members use the URLs from the
/// list.
pub async fn resolves_to_advertised(config: &Config) -> bool {
    let BootstrapMode::New { members, .. } = &config.founding else { return false };
    let Some(own) = members.iter().find(|member| member.name == config.name) else { return false };
    if own.peer_urls.len() != config.advertise_peer_urls.len() {
        return false;
    }
    let until = Instant::now() + RESOLVE_TIMEOUT;
    let mut advertised = Vec::new();
    for url in &config.advertise_peer_urls {
        advertised.extend(addresses(url, until).await);
    }
    for url in &own.peer_urls {
        if !addresses(url, until).await.iter().any(|address| advertised.contains(address)) {
            return false;
        }
    }
    true
}

/// Resolves a URL to its addresses, retrying until `until`.
async fn addresses(url: &Url, until: Instant) -> Vec<(Scheme, SocketAddr)> {
    match url.host_port() {
        Some(_) => poll_until_found(until, RESOLVE_INTERVAL, async || discovery::addresses(url).await).await,
        None => Vec::new(),
    }
}

/// Repeats `look` every `pause` until it finds something or `until` is reached.
async fn poll_until_found<T>(until: Instant, pause: Duration, look: impl AsyncFn() -> Vec<T>) -> Vec<T> {
    loop {
        let found = look().await;
        if !found.is_empty() || Instant::now() + pause > until {
            return found;
        }
        tokio::time::sleep(pause).await;
    }
}

/// Binds an empty data directory to the cluster that the flags describe.
///
/// # Errors
/// This member has already run with another data directory, the others expect it in another cluster, or a disk error
/// occurred.
pub async fn found(
    config: &Config,
    members: &[InitialMember],
    token: &str,
    tls: Option<&Plane>,
    directory: &Directory,
) -> Result<(), Error> {
    let named: Vec<_> = members
        .iter()
        .map(|member| (member.name.clone(), member.peer_urls.iter().map(ToString::to_string).collect(), String::new()))
        .collect();
    let ids = membership::bootstrap_ids(&named, token);
    let own = ids.by_name(&config.name).expect("validation ensures that this member is in the list");
    let (began, mut warnings) = (Instant::now(), RateLimit::default());
    loop {
        let responses = configurations_of_peers(config, members, tls, directory, (&ids, own)).await?;
        let known = &responses.configurations;
        // etcd has bootstrapped or restored the cluster with this member, which therefore gets its data from the leader.
        let comes_from_etcd = !responses.of_etcd.is_empty() || responses.fork.is_some();
        if let Some(newest) = known.first().filter(|newest| newest.cluster_id == ids.cluster_id && comes_from_etcd)
            && foreign_cluster(config, &responses, &ids).is_none()
            && let Some(listed) = newest.members.iter().find(|member| member.id == own.id)
        {
            return join::bind(config, &responses, newest, listed, directory);
        }
        // This member was removed, so the directory would store an ID that the cluster never accepts again.
        let lacks_member = |newest: &admin::Configuration| {
            newest.cluster_id == ids.cluster_id
                && has_had_quorum(newest)
                && newest.members.iter().all(|member| member.id != own.id && member.peer_urls != own.peer_urls)
        };
        if known.first().is_some_and(lacks_member) {
            return Err(Error::NotAdded { urls: own.peer_urls.join(","), cluster: ids.cluster_id });
        }
        let Some(Obstacle { error, waits_for }) = obstacle(config, &responses, (&ids, own)) else { break };
        let Some(message) = waits_for.filter(|_| began.elapsed() < OBSTACLE_TIMEOUT) else { return Err(error) };
        if warnings.allows(message, Instant::now()) {
            tracing::warn!(%error, "{message}");
        }
        tokio::time::sleep(QUERY_TIMEOUT).await;
    }
    lifecycle::bind_bootstrapped(directory, &named, token, &config.name, None)?;
    Ok(())
}

/// A reason not to bootstrap.
struct Obstacle {
    error: Error,
    /// The log message, if the obstacle may be temporary.
    waits_for: Option<&'static str>,
}

fn obstacle(
    config: &Config,
    responses: &query_peers::Replies,
    (ids, own): (&BootstrapIds, &Member),
) -> Option<Obstacle> {
    let known = &responses.configurations;
    if let Some(cluster) = expecting(known, (ids.cluster_id, own.id), (&own.peer_urls, ids.members.len())) {
        // A cluster may be replaced in place by one with another token, one member at a time.
        let has_run = |member: &admin::Member| {
            !member.client_urls.is_empty() && member.peer_urls.iter().any(|url| own.peer_urls.contains(url))
        };
        let is_replaced = cluster != ids.cluster_id && known.iter().any(|known| known.members.iter().any(has_run));
        let message = "waiting to bootstrap a new cluster until all members of the running one have stopped";
        let error = Error::Expected { cluster, urls: own.peer_urls.join(",") };
        return Some(Obstacle { error, waits_for: is_replaced.then_some(message) });
    }
    if responses.converting.contains(&ids.cluster_id) {
        let waits_for = Some("waiting to join the cluster until its members have converted etcd's data");
        return Some(Obstacle { error: Error::PeersConverting { cluster: ids.cluster_id }, waits_for });
    }
    foreign_cluster(config, responses, ids)
        .map(|cluster| Obstacle { error: Error::ForeignPeer { cluster }, waits_for: None })
}

/// With `--initial-cluster-wait-for-all`, another cluster that a listed member belongs to. It prevents binding the data directory.
fn foreign_cluster(config: &Config, responses: &query_peers::Replies, ids: &BootstrapIds) -> Option<u64> {
    let mut clusters = responses.configurations.iter().map(|known| known.cluster_id);
    clusters.find(|cluster| config.wait_for_all_members && *cluster != ids.cluster_id)
}

/// The configurations that the other members report.
///
/// # Errors
/// This member has already run with another data directory, or only a member that its flags do not list could tell.
async fn configurations_of_peers(
    config: &Config,
    members: &[InitialMember],
    tls: Option<&Plane>,
    directory: &Directory,
    (ids, own): (&BootstrapIds, &Member),
) -> Result<query_peers::Replies, Error> {
    // A member that was added later shows that the cluster has run.
    let has_grown = Arc::new(AtomicBool::new(false));
    let (listed, seen) = (ids.clone(), has_grown.clone());
    let observe = move |caller: Origin| {
        let is_added =
            caller.cluster_id == listed.cluster_id && listed.members.iter().all(|one| one.id != caller.member_id);
        seen.fetch_or(is_added, Ordering::Relaxed);
    };
    let mut listeners =
        if members.len() > 1 { peer_listeners::report_empty(config, tls, observe).await } else { JoinSet::new() };
    let responses = poll_peers(config, members, tls, directory, (ids, own)).await;
    listeners.shutdown().await;
    let responses = responses?;
    if has_grown.load(Ordering::Relaxed) && !responses.configurations.iter().any(has_had_quorum) {
        return Err(Error::Expected { cluster: ids.cluster_id, urls: own.peer_urls.join(",") });
    }
    Ok(responses)
}

/// Polls briefly even without `--initial-cluster-wait-for-all`: after a power failure, a member with data starts listening later than
/// members that lost their data.
async fn poll_peers(
    config: &Config,
    members: &[InitialMember],
    tls: Option<&Plane>,
    directory: &Directory,
    (ids, own): (&BootstrapIds, &Member),
) -> Result<query_peers::Replies, Error> {
    let (started, mut wait) = (Instant::now(), query_peers::WaitForAll::new(config));
    loop {
        let responses = query_peers::ask(config, members, tls, QUERY_TIMEOUT).await;
        query_peers::ensure_first_start(config, directory, &responses, own.id)?;
        if foreign_cluster(config, &responses, ids).is_some() {
            return Ok(responses);
        }
        let is_complete =
            responses.failures.is_empty() || responses.missing.is_empty() && started.elapsed() >= DIALED_WITHIN;
        let pause = if is_complete || started.elapsed() >= QUERY_TIMEOUT {
            wait.pause(&responses, Instant::now())?
        } else {
            Some(QUERY_INTERVAL)
        };
        let Some(pause) = pause else { return Ok(responses) };
        tokio::time::sleep(pause).await;
    }
}

fn has_had_quorum(configuration: &admin::Configuration) -> bool {
    configuration.members.iter().any(|member| !member.client_urls.is_empty())
}

/// Warns if the member forms a single-member cluster although its flags list others. As in etcd, these flags are
/// ignored once the data directory has data, so several such members would each look healthy while holding different
/// data.
pub fn warn_if_alone(mode: &BootstrapMode, membership: &Membership) {
    let (BootstrapMode::New { members, .. } | BootstrapMode::Existing { members, .. }) = mode else { return };
    if members.len() > 1 && membership.members().count() == 1 {
        tracing::warn!(
            "--initial-cluster lists {} members, but according to its data directory this member is a \
             single-member cluster. The flag is ignored. To grow this cluster, use `member add`. If the other listed \
             members are running, they form a different cluster with different data",
            members.len()
        );
    }
}

/// Warns if `--initial-cluster-wait-for-all` would not wait for some voters, because `--initial-cluster` lacks them.
pub(super) fn warn_if_unlisted(mode: &BootstrapMode, membership: &Membership) {
    let (BootstrapMode::New { members, .. } | BootstrapMode::Existing { members, .. }) = mode else { return };
    let is_unlisted = |voter: &&Member| {
        !voter.learner && !voter.name.is_empty() && members.iter().all(|listed| listed.name != voter.name)
    };
    let unlisted: Vec<&str> =
        membership.members().filter(is_unlisted).flat_map(|voter| &voter.peer_urls).map(String::as_str).collect();
    if !unlisted.is_empty() {
        tracing::warn!(
            unlisted = unlisted.join(","),
            "--initial-cluster lacks some voters, so --initial-cluster-wait-for-all would not wait for them after a loss of \
             this member's data: update it from `quoratectl member list`"
        );
    }
}

/// Finds a running cluster that has a member with these URLs other than the member being bootstrapped: either it is a
/// different cluster, or it has re-added the member. A data directory keeps its cluster and member ids, so a wrong flag
/// must be detected before bootstrap. A cluster that has never had a quorum is ignored, because its own flags may be
/// the wrong ones, unless it was restored from a snapshot.
fn expecting(
    configurations: &[admin::Configuration],
    bootstrapped: (u64, MemberId),
    (peer_urls, listed): (&[String], usize),
) -> Option<u64> {
    let urls = |urls: &[String]| urls.iter().cloned().collect::<BTreeSet<String>>();
    let expects = |configuration: &&admin::Configuration| {
        let members = &configuration.members;
        let is_another = |member: &admin::Member| (configuration.cluster_id, member.id) != bootstrapped;
        // The id of an empty cluster follows from its members alone. A member that is just starting may list only some.
        let is_restored = members.len() == listed
            && configuration.cluster_id != membership::bootstrap_cluster_id(members.iter().map(|member| member.id));
        (has_had_quorum(configuration) || is_restored)
            && members.iter().any(|member| urls(&member.peer_urls) == urls(peer_urls) && is_another(member))
    };
    configurations.iter().find(expects).map(|configuration| configuration.cluster_id)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::config::{Request, read};

    #[tokio::test]
    async fn a_member_may_be_listed_by_host_name() {
        for (advertised, expected) in [
            ("http://127.0.0.1:2380", true),
            ("http://127.0.0.1:2381", false),
            ("https://127.0.0.1:2380", false),
            ("http://127.0.0.1:2380,http://127.0.0.1:2381", false),
        ] {
            let advertise = format!("--initial-advertise-peer-urls={advertised}");
            let flags = ["--name=a".to_owned(), "--initial-cluster=a=http://localhost:2380".to_owned(), advertise];
            let Request::Serve(config) = read(flags, []).unwrap() else { panic!("it prints") };
            assert_eq!(resolves_to_advertised(&config).await, expected, "{advertised}");
        }
    }

    #[tokio::test]
    async fn resolution_is_retried_until_the_host_has_an_address() {
        let (asked, now, pause) = (Cell::new(0), Instant::now(), Duration::from_millis(1));
        let look = async || {
            asked.set(asked.get() + 1);
            if asked.get() < 3 { Vec::new() } else { vec![asked.get()] }
        };
        assert_eq!(poll_until_found(now + Duration::from_secs(60), pause, look).await, [3]);
        assert!(poll_until_found(now, pause, async || Vec::<u32>::new()).await.is_empty());
    }

    #[test]
    fn only_a_cluster_with_data_shows_that_the_flags_of_a_member_are_wrong() {
        let member = |peer: &str, client: &[&str]| admin::Member {
            id: 3,
            peer_urls: vec![peer.to_owned()],
            client_urls: client.iter().map(|url| (*url).to_owned()).collect(),
            ..Default::default()
        };
        let cluster =
            |members: Vec<admin::Member>| admin::Configuration { cluster_id: 7, members, ..Default::default() };
        let own = ["http://a:1".to_owned()];
        let runs = cluster(vec![member("http://a:1", &[]), member("http://b:1", &["http://b:2"])]);
        let alone = cluster(vec![member("http://a:1", &[]), member("http://b:1", &[])]);
        let others = cluster(vec![member("http://b:1", &["http://b:2"])]);
        assert_eq!(expecting(&[alone.clone(), others, runs.clone()], (8, 3), (&own, 3)), Some(7));
        let empty =
            admin::Configuration { cluster_id: membership::bootstrap_cluster_id([3, 3].into_iter()), ..alone.clone() };
        assert_eq!(expecting(&[empty], (8, 3), (&own, 2)), None);
        assert_eq!(expecting(std::slice::from_ref(&alone), (8, 3), (&own, 2)), Some(7), "it was restored");
        assert_eq!(expecting(&[alone], (8, 3), (&own, 3)), None);
        assert_eq!(expecting(std::slice::from_ref(&runs), (7, 3), (&own, 3)), None, "it is the same cluster");
        assert_eq!(expecting(&[runs], (7, 2), (&own, 3)), Some(7), "the member was removed, and added again");
    }
}
