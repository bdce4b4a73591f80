//! Decides whether a start with `--force-new-cluster` recovers this member. The new cluster keeps the cluster ID and this member's URLs, so
//! next to a running quorum, clients would write to two clusters. The other members are therefore queried before anything changes. The query
//! cannot detect a quorum behind a partition, or one that starts later; `core::membership::removal` handles those.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_api::admin;
use quorate_core::log::MemberId;

use crate::config::{BootstrapMode, Config};
use crate::member::{Error, load_tls, query_peers};
use crate::net::tls::Plane;
use crate::storage::datadir::Directory;

/// How long an unreachable member delays the recovery.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Bounds the URLs that responses can add to the query.
const URLS_MAX: usize = 256;

/// The configuration that each running member of the cluster reports, by the peer URL that was queried.
type Running = BTreeMap<String, admin::Configuration>;

/// Whether this start has the flag, and the previous one did not. A flag that was left in a unit file would drop all members that have joined
/// since, along with the writes that they acknowledged.
pub(in crate::member) fn is_requested(config: &Config, directory: &Directory) -> bool {
    config.force_new_cluster && !directory.is_marked_forced()
}

/// Runs before the data is opened. It also clears the tombstone of a removed member, whose data directory may be the last copy.
///
/// # Errors
/// `QuorumRunning`, or the data directory cannot be written.
pub(in crate::member) async fn prepare(config: &Config, directory: &Directory) -> Result<(), Error> {
    let member = directory.member();
    let is_requested = is_requested(config, directory);
    if is_requested
        && member.log_begun
        && let Some(identity) = &member.identity
    {
        let admitted = member.admission.iter().flat_map(|admission| &admission.members);
        let urls = admitted.flat_map(|seed| seed.peer_urls.clone()).chain(directory.stored_peer_urls());
        ensure_no_quorum(config, identity.cluster_id, identity.member_id, urls).await?;
    }
    if member.tombstone.is_none() || config.is_for_operator() {
        return Ok(());
    }
    if is_requested {
        tracing::warn!("recovering a member that was removed from its cluster; it lacks all writes since its removal");
        directory.clear_tombstone()?;
    } else if config.force_new_cluster {
        tracing::warn!(
            "--force-new-cluster is ignored, because the previous start also had it. To recover this removed member, start \
             it once without the flag, which fails, and then with it"
        );
    } else {
        // This start is rejected, but it counts as one without the flag.
        directory.mark_forced(false)?;
    }
    Ok(())
}

/// Queries `peer_urls`, the members of `--initial-cluster`, and the members that those report. This process must not listen for peers yet.
///
/// # Errors
/// `QuorumRunning`, or the peer TLS files are invalid.
pub(in crate::member) async fn ensure_no_quorum(
    config: &Config,
    cluster: u64,
    own_id: MemberId,
    peer_urls: impl Iterator<Item = String>,
) -> Result<(), Error> {
    if config.allow_split_brain {
        return Ok(());
    }
    let mut urls: Vec<String> = peer_urls.collect();
    if let BootstrapMode::New { members, .. } | BootstrapMode::Existing { members, .. } = &config.founding {
        urls.extend(members.iter().flat_map(|member| &member.peer_urls).map(ToString::to_string));
    }
    let running = query(config, load_tls(config.peer_tls.as_ref())?.as_ref(), cluster, urls).await;
    let advertised: Vec<String> =
        config.advertise_peer_urls.iter().chain(&config.advertise_client_urls).map(ToString::to_string).collect();
    let Some(voters) = running.values().find_map(|known| conflicting_quorum(known, &running, own_id, &advertised))
    else {
        return Ok(());
    };
    let members: Vec<String> =
        voters.iter().map(|voter| format!("{} ({})", voter.name, voter.peer_urls.join(","))).collect();
    Err(Error::QuorumRunning { cluster, members: members.join(", ") })
}

async fn query(config: &Config, tls: Option<&Plane>, cluster_id: u64, mut urls: Vec<String>) -> Running {
    let (mut running, mut queried, mut pending) = (Running::new(), BTreeSet::new(), FuturesUnordered::new());
    loop {
        for url in urls.drain(..) {
            if queried.len() < URLS_MAX && queried.insert(url.clone()) {
                pending.push(tokio::time::timeout(QUERY_TIMEOUT, async move {
                    Some((query_peers::configuration_at(&url, tls, config.peer_local_address).await?, url))
                }));
            }
        }
        let Some(response) = pending.next().await else { return running };
        if let Ok(Some((configuration, url))) = response
            && configuration.cluster_id == cluster_id
        {
            urls.extend(configuration.members.iter().flat_map(|member| member.peer_urls.clone()));
            running.insert(url, configuration);
        }
    }
}

/// The running voters of `known`, if they can commit writes. `None` also if this data directory is a copy that does not replace its
/// original: the original is running, or has none of the `advertised` URLs.
fn conflicting_quorum<'a>(
    known: &'a admin::Configuration,
    running: &Running,
    own_id: MemberId,
    advertised: &[String],
) -> Option<Vec<&'a admin::Member>> {
    let is_running = |member: &&admin::Member| member.peer_urls.iter().any(|url| running.contains_key(url));
    if let Some(original) = known.members.iter().find(|member| member.id == own_id) {
        let shares_url = original.peer_urls.iter().chain(&original.client_urls).any(|url| advertised.contains(url));
        if is_running(&original) || !shares_url {
            return None;
        }
    }
    let voters = known.members.iter().filter(|member| !member.learner);
    let found: Vec<&admin::Member> = voters.clone().filter(is_running).collect();
    // A joint configuration does not say which voters form its two majorities.
    let quorum = if known.joint { 1 } else { voters.count() / 2 + 1 };
    (found.len() >= quorum).then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    const IN_PLACE: &str = "http://peer-1";

    fn configuration(voters: &[u64], learners: &[u64]) -> admin::Configuration {
        let member = |&id: &u64| admin::Member {
            id,
            peer_urls: vec![format!("http://peer-{id}")],
            client_urls: vec![format!("http://client-{id}")],
            learner: learners.contains(&id),
            ..Default::default()
        };
        admin::Configuration { members: voters.iter().chain(learners).map(member).collect(), ..Default::default() }
    }

    /// Whether member 1 is rejected.
    fn is_rejected(known: &admin::Configuration, running: &[u64], advertised: &str) -> bool {
        let running = running.iter().map(|id| (format!("http://peer-{id}"), known.clone())).collect();
        conflicting_quorum(known, &running, 1, &[advertised.to_owned()]).is_some()
    }

    #[test]
    fn only_a_majority_of_the_voters_prevents_the_recovery() {
        assert!(is_rejected(&configuration(&[1, 2, 3], &[]), &[2, 3], IN_PLACE));
        assert!(!is_rejected(&configuration(&[1, 2, 3], &[4]), &[2, 4], IN_PLACE));
        assert!(!is_rejected(&configuration(&[1, 2, 3, 4], &[]), &[2, 3], IN_PLACE));
        assert!(is_rejected(&configuration(&[2], &[1]), &[2], IN_PLACE));
        let joint = admin::Configuration { joint: true, ..configuration(&[1, 2, 3, 4], &[]) };
        assert!(is_rejected(&joint, &[2, 3], IN_PLACE));
    }

    #[test]
    fn a_copy_may_start_unless_it_takes_a_url_of_its_stopped_original() {
        let known = configuration(&[1, 2, 3], &[]);
        assert!(!is_rejected(&known, &[2, 3], "http://elsewhere"));
        assert!(!is_rejected(&known, &[1, 2, 3], IN_PLACE));
        assert!(is_rejected(&known, &[2, 3], "http://client-1"));
    }

    #[test]
    fn a_member_that_the_running_cluster_has_dropped_is_rejected_at_any_url() {
        assert!(is_rejected(&configuration(&[2], &[]), &[2], "http://elsewhere"));
    }
}
