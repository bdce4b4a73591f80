//! Decides whether a start with `--force-new-cluster` recovers this member. The new cluster keeps the cluster ID and this member's URLs, so
//! next to a running quorum, clients would write to two clusters. The other members are therefore queried before anything changes. Any
//! member that responds or connects prevents the start, because it may form a quorum with members that this machine cannot reach. The check
//! cannot detect a quorum behind a partition, or one that starts later; `core::membership::removal` handles those.
//!
//! A forced member announces itself on its peer listeners from before its query until it runs Raft. Of two that start concurrently, at
//! least one therefore finds the other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_api::admin;
use quorate_core::log::MemberId;
use tokio::task::JoinSet;

use crate::config::{BootstrapMode, Config};
use crate::member::{Error, load_tls, peer_listeners, query_peers, wait};
use crate::net::tls::Plane;
use crate::peer::{self, ConnectError, bootstrapping};
use crate::storage::datadir::{Directory, ForceRejection};

/// A query that fails before its timeout is repeated once, because a forced member rebinds its listeners when it starts Raft.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long the check waits for members that it cannot reach, but that reach this one. They dial every 100 ms, and TCP repeats an
/// unanswered SYN after a second.
const LISTEN_DURATION: Duration = Duration::from_millis(1_500);
/// Bounds the URLs that responses can add to the query.
const URLS_MAX: usize = 256;

/// Why `--force-new-cluster` is rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    #[error("other members are running at {0}. If the cluster has lost its quorum, stop them for the recovery")]
    Running(String),
    #[error(
        "the member {0:x} is running: it has connected to this one, but does not respond at its peer URLs. Check the firewall and the \
         name server. If the cluster has lost its quorum, stop that member for the recovery"
    )]
    Connected(MemberId),
    #[error("the member at {0} is also starting with it")]
    AlsoForced(String),
    #[error(
        "a member may be running at {url}, which cannot be queried ({error}). Stop any process that listens there, or repair this \
         machine's routes, name server or TLS settings. If /etc/hosts lists only the address on which the peer listened, no other is tried"
    )]
    Unidentified { url: String, error: String },
    #[error(
        "an earlier start with it was rejected or interrupted, and the other members may have accepted writes since"
    )]
    RejectedBefore,
}

/// What runs at a peer URL.
#[derive(Debug)]
enum Peer {
    Member(admin::Configuration),
    /// Another process that is starting with the flag.
    Forced,
    /// With the reason why a member may be running at another address of the same name.
    ThisProcess(Option<String>),
    /// Possibly a member: the process there is paused, rejects this member's certificate or has another cluster ID, or a local error has prevented the query.
    Unidentified(String),
    /// No member of this cluster is reachable there.
    Absent(String),
}

/// By the URL that was queried.
type Peers = BTreeMap<String, Peer>;

/// Whether this start has the flag, and the previous one did not. A flag that was left in a unit file would drop all members that have joined
/// since, along with the writes that they acknowledged.
pub(in crate::member) fn is_requested(config: &Config, directory: &Directory) -> bool {
    config.force_new_cluster && !directory.is_marked_forced()
}

/// Runs before the data is opened, and returns the listeners that announce a forced start. It also clears the tombstone of a removed
/// member, whose data directory may be the last copy. `checked` holds the listeners of a check before the conversion from etcd. That check
/// is not repeated, because a converted member could not rejoin etcd after a rejection.
///
/// # Errors
/// `ForceRejected`, or the data directory cannot be written.
pub(in crate::member) async fn prepare(
    config: &Config,
    directory: &Directory,
    checked: Option<JoinSet<()>>,
) -> Result<JoinSet<()>, Error> {
    let member = directory.member();
    let is_requested = is_requested(config, directory);
    let listeners = match (checked, &member.identity) {
        (Some(listeners), _) => listeners,
        (None, Some(identity)) if is_requested && member.log_begun => {
            let admitted = member.admission.iter().flat_map(|admission| &admission.members);
            let urls = admitted.flat_map(|seed| seed.peer_urls.clone()).chain(directory.stored_peer_urls());
            ensure_no_conflict(config, identity.cluster_id, identity.member_id, urls.collect()).await?
        }
        (None, _) => JoinSet::new(),
    };
    if member.tombstone.is_none() || config.is_for_operator() {
        return Ok(listeners);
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
    Ok(listeners)
}

/// Queries the `stored_urls` of the data directory, the members of `--initial-cluster`, and the members that those report. Returns the
/// listeners that announce this start.
///
/// # Errors
/// `ForceRejected`, the peer TLS files are invalid, or the data directory cannot be written.
pub(in crate::member) async fn ensure_no_conflict(
    config: &Config,
    cluster_id: u64,
    own_id: MemberId,
    stored_urls: Vec<String>,
) -> Result<JoinSet<()>, Error> {
    let rejection = ForceRejection::of(&config.data_dir);
    if config.allow_split_brain {
        tracing::warn!("--unsafe-allow-split-brain is set, so the other members are not checked for a running quorum");
        return Ok(JoinSet::new());
    }
    if rejection.is_stored() {
        return Err(Error::ForceRejected { conflict: Conflict::RejectedBefore, marker: rejection.path() });
    }
    let mut urls = stored_urls.clone();
    if let BootstrapMode::New { members, .. } | BootstrapMode::Existing { members, .. } = &config.founding {
        urls.extend(members.iter().flat_map(|member| &member.peer_urls).map(ToString::to_string));
    }
    let tls = load_tls(config.peer_tls.as_ref())?;
    // Stored before the query, so that neither a crash nor a full disk can lose a rejection.
    wait::for_space(async || Ok(rejection.store(true)?), |_| ()).await?;
    let announcement = format!("{}{:x}", bootstrapping::forced_prefix(cluster_id), rand::random::<u64>());
    let caller = Arc::new(OnceLock::new());
    let first_caller = caller.clone();
    let observe = move |origin: bootstrapping::Origin| {
        if origin.cluster_id == cluster_id {
            first_caller.get_or_init(|| origin.member_id);
        }
    };
    let listeners = peer_listeners::reject_all(config, tls.as_ref(), &announcement, observe).await;
    let listened = tokio::time::sleep(LISTEN_DURATION);
    let peers = query(config, tls.as_ref(), cluster_id, &announcement, urls).await;
    let advertised: Vec<String> =
        config.advertise_peer_urls.iter().chain(&config.advertise_client_urls).map(ToString::to_string).collect();
    let mut conflict = find_conflict(&peers, own_id, &stored_urls, &advertised);
    if conflict.is_none() {
        listened.await;
        conflict = caller.get().copied().map(Conflict::Connected);
    }
    if let Some(conflict) = conflict {
        return Err(Error::ForceRejected { conflict, marker: rejection.path() });
    }
    rejection.store(false)?;
    for (url, peer) in &peers {
        match peer {
            Peer::Member(_) | Peer::Forced => {
                tracing::warn!(url, "this peer is running, but this data directory is a copy at other URLs");
            }
            Peer::Unidentified(error) | Peer::Absent(error) if !advertised.contains(url) => {
                tracing::warn!(url, error, "this peer cannot be queried; make sure that it is not running")
            }
            Peer::ThisProcess(_) | Peer::Unidentified(_) | Peer::Absent(_) => {}
        }
    }
    Ok(listeners)
}

async fn query(
    config: &Config,
    tls: Option<&Plane>,
    cluster_id: u64,
    announcement: &str,
    mut urls: Vec<String>,
) -> Peers {
    // A data directory that has moved to another machine may still be configured with the former address.
    let from = config.peer_local_address.filter(|address| std::net::UdpSocket::bind((*address, 0)).is_ok());
    let query_one = async |url: String| {
        let attempt = async || query_peers::configuration_at(&url, tls, from).await;
        let mut reply = attempt().await;
        if let Err(error) = &reply
            && !matches!(error, ConnectError::Unanswered | ConnectError::Timeout)
            && !bootstrapping::is_announcement(error)
        {
            tokio::time::sleep(RETRY_DELAY).await;
            reply = attempt().await;
        }
        let peer = match reply {
            Err(error @ (ConnectError::Url(_) | ConnectError::Io(_) | ConnectError::Unanswered)) => {
                match peer::ensure_absent(&url, from).await {
                    Ok(()) => Peer::Absent(error.to_string()),
                    Err(doubt) => Peer::Unidentified(format!("{doubt}; the first attempt failed with: {error}")),
                }
            }
            reply => match identify(reply, cluster_id, announcement) {
                Peer::ThisProcess(_) => Peer::ThisProcess(
                    peer::ensure_absent_elsewhere(&url, from).await.err().map(|doubt| doubt.to_string()),
                ),
                peer => peer,
            },
        };
        (url, peer)
    };
    let (mut peers, mut queried, mut pending) = (Peers::new(), BTreeSet::new(), FuturesUnordered::new());
    loop {
        for url in urls.drain(..) {
            if queried.len() < URLS_MAX && queried.insert(url.clone()) {
                pending.push(query_one(url));
            }
        }
        let Some((url, peer)) = pending.next().await else { return peers };
        if let Peer::Member(configuration) = &peer {
            urls.extend(configuration.members.iter().flat_map(|member| member.peer_urls.clone()));
        }
        peers.insert(url, peer);
    }
}

/// Interprets the reply of a process that has accepted the connection.
fn identify(reply: Result<admin::Configuration, ConnectError>, cluster_id: u64, announcement: &str) -> Peer {
    match reply {
        Ok(configuration) if configuration.cluster_id == cluster_id => Peer::Member(configuration),
        // It may have been restored from a backup of this cluster, and then has the same clients.
        Ok(other) => Peer::Unidentified(format!("it belongs to the cluster {:x}", other.cluster_id)),
        Err(error) => match bootstrapping::reason_of(&error) {
            Some(reason) if reason == announcement => Peer::ThisProcess(None),
            Some(reason) if reason.starts_with(&bootstrapping::forced_prefix(cluster_id)) => Peer::Forced,
            _ if bootstrapping::is_announcement(&error) => Peer::Absent(error.to_string()),
            _ => Peer::Unidentified(error.to_string()),
        },
    }
}

/// A copy of a data directory conflicts with nothing, unless it takes the address of a member.
fn find_conflict(peers: &Peers, own_id: MemberId, stored_urls: &[String], advertised: &[String]) -> Option<Conflict> {
    let is_own = |url: &String| advertised.contains(url) || matches!(peers.get(url), Some(Peer::ThisProcess(_)));
    let is_running =
        |member: &admin::Member| member.peer_urls.iter().any(|url| matches!(peers.get(url), Some(Peer::Member(_))));
    let is_replaced =
        |member: &admin::Member| !is_running(member) && member.peer_urls.iter().chain(&member.client_urls).any(is_own);
    let is_copy = |known: &admin::Configuration| {
        known.members.iter().any(|member| member.id == own_id) && !known.members.iter().any(is_replaced)
    };
    let running: Vec<&str> = peers
        .iter()
        .filter(|(_, peer)| matches!(peer, Peer::Member(known) if !is_copy(known)))
        .map(|(url, _)| url.as_str())
        .collect();
    if !running.is_empty() {
        return Some(Conflict::Running(running.join(", ")));
    }
    if !stored_urls.iter().any(is_own) {
        return None;
    }
    if let Some((url, _)) = peers.iter().find(|(_, peer)| matches!(peer, Peer::Forced)) {
        return Some(Conflict::AlsoForced(url.clone()));
    }
    // One such process is enough, because it may be the only member of a cluster that was forced before.
    peers.iter().find_map(|(url, peer)| match peer {
        Peer::Unidentified(error) | Peer::ThisProcess(Some(error)) if !advertised.contains(url) => {
            Some(Conflict::Unidentified { url: url.clone(), error: error.clone() })
        }
        _ => None,
    })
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
        let peers = running.iter().map(|id| (format!("http://peer-{id}"), Peer::Member(known.clone()))).collect();
        find_conflict(&peers, 1, &[], &[advertised.to_owned()]).is_some()
    }

    #[test]
    fn any_running_member_prevents_the_recovery() {
        let known = configuration(&[1, 2, 3, 4, 5], &[6]);
        assert!(is_rejected(&known, &[2], IN_PLACE));
        assert!(is_rejected(&known, &[6], IN_PLACE));
        assert!(!is_rejected(&known, &[], IN_PLACE));
    }

    #[test]
    fn a_copy_may_start_unless_it_takes_a_url_of_a_stopped_member() {
        let known = configuration(&[1, 2, 3], &[]);
        assert!(!is_rejected(&known, &[2, 3], "http://elsewhere"));
        assert!(!is_rejected(&known, &[1, 2, 3], IN_PLACE));
        assert!(is_rejected(&known, &[2, 3], "http://client-1"));
        assert!(is_rejected(&known, &[1, 2], "http://peer-3"));
    }

    #[test]
    fn a_member_that_listens_at_its_old_address_is_no_copy_whatever_it_advertises() {
        let running = || Peer::Member(configuration(&[1, 2, 3], &[]));
        let conflict = |peers: [Peer; 3]| {
            let stored = [1, 2, 3].map(|id| format!("http://peer-{id}"));
            let mut peers: Peers = stored.iter().cloned().zip(peers).collect();
            // `--initial-cluster` lists this URL.
            peers.insert("http://alias".to_owned(), Peer::ThisProcess(None));
            find_conflict(&peers, 1, &stored, &["http://alias".to_owned()])
        };
        let stopped = || Peer::Absent("refused".to_owned());
        assert!(matches!(conflict([Peer::ThisProcess(None), running(), running()]), Some(Conflict::Running(_))));
        assert!(matches!(conflict([Peer::ThisProcess(None), Peer::Forced, stopped()]), Some(Conflict::AlsoForced(_))));
        assert_eq!(conflict([stopped(), Peer::Forced, stopped()]), None);
    }

    #[test]
    fn a_process_that_cannot_be_identified_conflicts_unless_it_is_this_one_or_this_is_a_copy() {
        let stored = [IN_PLACE, "http://peer-2"].map(str::to_owned);
        let conflict = |url: &str, advertised: &str| {
            let peers = Peers::from([(url.to_owned(), Peer::Unidentified("TLS".to_owned()))]);
            find_conflict(&peers, 1, &stored, &[advertised.to_owned()])
        };
        assert!(matches!(conflict("http://peer-2", IN_PLACE), Some(Conflict::Unidentified { .. })));
        assert_eq!(conflict(IN_PLACE, IN_PLACE), None);
        assert_eq!(conflict("http://peer-2", "http://elsewhere"), None);
    }

    #[test]
    fn a_member_that_the_running_cluster_has_dropped_is_rejected_at_any_url() {
        assert!(is_rejected(&configuration(&[2], &[]), &[2], "http://elsewhere"));
    }
}
