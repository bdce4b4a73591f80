//! Converts etcd's data directory before the member opens it, for a mixed cluster or once the cluster has left etcd (`etcd::conversion`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use quorate_core::log::MemberId;
use quorate_core::membership::Member;
use tokio::task::JoinSet;

use super::{Error, Lifecycle, load_tls, peer_listeners, recovery, serve, wait};
use crate::config::Config;
use crate::etcd::conversion::{self, Conversion, Peer, Target};
use crate::etcd::mixed::{self, Obstacle};
use crate::peer::{self, Converting, Report};
use crate::storage::datadir::{self, Directory, EtcdDirectory, Mixed};
use crate::sys::pinned_dir::UserPath;
use crate::sys::rate_limit::RateLimit;
use crate::telemetry::logging;

/// How long the other members may take to stop. etcd first transfers leadership, for up to 7 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks of the other members.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Converts the data directory if it is etcd's. The operator's members never do, because the operator would not know their cluster.
/// After a forced conversion, it returns the listeners that announce the forced start.
///
/// # Errors
/// The directory cannot be converted. etcd can still start on it, unless the error is from a rename.
pub async fn if_etcd(config: &Config, log: logging::Handle) -> Result<Option<JoinSet<()>>, Error> {
    if config.is_for_operator() {
        return Ok(None);
    }
    let prepare = async || {
        let config = config.clone();
        wait::on_thread(move || -> Result<Option<Conversion>, Error> {
            datadir::finish_reversal(&config.data_dir, config.wal_dir.as_deref())?;
            let found = EtcdDirectory::find(&config.data_dir, config.wal_dir.as_deref())?;
            Ok(found.map(|directory| Conversion::prepare(directory, &config)).transpose()?)
        })
        .await
    };
    let Some(conversion) = wait::for_lock(prepare).await? else { return Ok(None) };
    // TLS settings that this server rejects must be found while etcd can still be started again.
    load_tls(config.client_tls.as_ref())?;
    let own = Arc::new(conversion.as_peer(load_tls(config.peer_tls.as_ref())?));
    let mut forced_listeners = None;
    if config.force_new_cluster {
        let urls = own.membership.peer_urls().into_values().flatten().collect();
        forced_listeners =
            Some(recovery::forced::ensure_no_conflict(config, own.cluster_id, own.member_id, urls).await?);
    }
    // A liveness probe must not interrupt a long conversion. The admin API has no member to act on yet.
    let pages = Config { admin: None, ..config.clone() };
    let early = serve::Early::start(&pages, &Arc::new(Lifecycle::new(None, &pages, log)?)).await?;
    let mut listeners: JoinSet<()> = JoinSet::new();
    let target = if config.force_new_cluster {
        Target::Swap(conversion.candidate().own_fork())
    } else {
        let bound = peer_listeners::listen(config).await?.into_iter();
        listeners = bound.map(|(listener, is_tls)| own.clone().serve(listener, is_tls)).collect();
        await_peers(config, &own, &conversion).await?
    };
    match target {
        Target::Swap(fork) => _ = own.fork.get_or_init(|| fork),
        // No peer may count this member for a swap.
        Target::Mixed(_) => listeners.shutdown().await,
    }
    let config = config.clone();
    wait::on_thread(move || conversion.run(&config, &target)).await?;
    // The member binds the same addresses.
    tokio::join!(listeners.shutdown(), early.stop());
    Ok(forced_listeners)
}

/// Reminds the administrator of etcd's files, which use disk space and contain old data. In a mixed cluster it removes them.
///
/// # Errors
/// They cannot be removed.
pub fn handle_kept_files(directory: &Directory) -> Result<(), datadir::Error> {
    if directory.member().mixed.is_some() {
        directory.discard_reversal()?;
        return directory.remove_kept_files();
    }
    for path in datadir::kept_files(directory) {
        tracing::info!(path = %path.user_path(), "etcd's files are kept only to undo the conversion; remove them when you no longer need that");
    }
    Ok(())
}

/// Waits until a peer runs an etcd that this member can join, or until none runs etcd and a quorum runs Quorate. Until then, etcd can be
/// started on the directory again.
async fn await_peers(config: &Config, own: &Converting, conversion: &Conversion) -> Result<Target, conversion::Error> {
    let (started, mut etcd_since, mut limit) = (Instant::now(), None, RateLimit::default());
    let (mut bootstrapped, mut empty_limit) = (BTreeSet::<MemberId>::new(), RateLimit::default());
    loop {
        // A converted peer may have a URL that etcd has never known. What a peer reports at its URL takes precedence.
        let mut peers: BTreeMap<MemberId, Peer> =
            own.take_callers().difference(&bootstrapped).map(|id| (*id, Peer::Converted(None))).collect();
        let probes = conversion.peers().iter().map(async |member| Some((member.id, probe(config, own, member).await?)));
        peers.extend(join_all(probes).await.into_iter().flatten());
        bootstrapped.extend(peers.iter().filter(|(_, peer)| **peer == Peer::Bootstrapped).map(|(id, _)| *id));
        let names = |includes: &dyn Fn(Option<&Peer>) -> bool| {
            let members = conversion.peers().iter().filter(|member| includes(peers.get(&member.id)));
            members
                .map(|member| format!("{} ({})", member.name, member.peer_urls.join(",")))
                .collect::<Vec<_>>()
                .join(", ")
        };
        let (now, members) = (Instant::now(), names(&|peer| matches!(peer, Some(Peer::Etcd(_)))));
        let empty = names(&|peer| peer == Some(&Peer::Bootstrapped));
        if !empty.is_empty() && empty_limit.allows(&empty, now) {
            tracing::warn!(
                members = empty,
                help = "unless clients have written to them, stop them, and restore them from the same snapshot as this member",
                "these members have bootstrapped an empty cluster with the same ID, and do not count for the conversion"
            );
        }
        if !members.is_empty() && !conversion.candidate().follows_swap(&peers) {
            let obstacle = match admit(config, conversion, &peers) {
                Ok(mixed) => return Ok(Target::Mixed(mixed)),
                Err(obstacle) => obstacle,
            };
            if now >= *etcd_since.get_or_insert(now) + STOP_TIMEOUT {
                return Err(conversion::Error::PeersRunEtcd { members, reason: obstacle.to_string() });
            }
            if limit.allows(&members, now) {
                tracing::warn!(members, reason = %obstacle, "waiting for etcd to stop on the other members");
            }
        } else if let Some(fork) = conversion.candidate().fork(&peers) {
            let has_begun = peers.values().any(|peer| matches!(peer, Peer::Converted(_)));
            let unreachable = names(&|peer| peer.is_none());
            if has_begun || !config.mixed_cluster || unreachable.is_empty() || now - started >= config.swap_wait {
                return Ok(Target::Swap(fork));
            }
            if limit.allows(&unreachable, now) {
                tracing::warn!(
                    unreachable,
                    wait = ?config.swap_wait,
                    help = "start them. To leave etcd without them sooner, lower --swap-wait",
                    "waiting for members that may belong to a mixed cluster"
                );
            }
        } else {
            etcd_since = None;
            let unreachable = names(&|peer| peer.is_none());
            let missed_undo = names(&|peer| peer.is_some_and(|peer| conversion.candidate().is_ahead_of(peer)));
            if limit.allows(&format!("{unreachable};{missed_undo}"), now) {
                tracing::warn!(
                    unreachable,
                    missed_undo,
                    help = "start Quorate on the other members that have etcd's data; empty ones do not count. If they are lost, use --force-new-cluster",
                    "waiting for a majority of the members before converting etcd's data directory"
                );
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Decides whether this member may continue next to the peers that run etcd.
fn admit(config: &Config, conversion: &Conversion, peers: &BTreeMap<MemberId, Peer>) -> Result<Mixed, Obstacle> {
    let mut running = Vec::new();
    for member in conversion.peers() {
        match peers.get(&member.id) {
            Some(Peer::Etcd(versions)) => running.push((member.name.clone(), versions.clone())),
            // etcd can be stopped to complete the swap. The members of a mixed cluster cannot take part in it.
            Some(Peer::Converted(_)) if peers.values().any(Peer::is_etcd_itself) => {
                return Err(Obstacle::Swapped(member.name.clone()));
            }
            Some(Peer::Converted(_) | Peer::Waiting { .. } | Peer::Bootstrapped) | None => {}
        }
    }
    mixed::admit(config, &running)
}

/// What runs at a member's URLs; `None` if neither etcd nor a member of this cluster responds.
async fn probe(config: &Config, own: &Converting, member: &Member) -> Option<Peer> {
    let (tls, from) = (own.tls.as_ref(), config.peer_local_address);
    let quorate = async |url: &str| {
        let (configuration, report) = peer::describe(tls, from, url).await.ok()?;
        (configuration.cluster_id == own.cluster_id).then_some(())?;
        match report {
            Some(Report::Waiting { member_id, last }) => (member_id == member.id).then_some(Peer::Waiting { last }),
            Some(Report::Forked { fork, .. }) => Some(Peer::Converted(Some(fork))),
            Some(Report::Bootstrapped) => Some(Peer::Bootstrapped),
            None => Some(Peer::Converted(None)),
        }
    };
    // The first response counts, because etcd leaves Quorate's handshake waiting.
    let probes = FuturesUnordered::new();
    for url in &member.peer_urls {
        probes.push(quorate(url).left_future());
        probes.push(peer::etcd_versions(tls, from, url).map(|versions| versions.map(Peer::Etcd)).right_future());
    }
    probes.filter_map(std::future::ready).next().await
}
