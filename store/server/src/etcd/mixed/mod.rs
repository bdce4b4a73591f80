//! A member of a cluster in which etcd may still run (`docs/design/mixed-clusters.md`).
//!
//! `transport` connects etcd's peer protocol to Raft, `routes` serves the rest of that protocol, and `snapshots` converts databases in both
//! directions. `hashes` compares this member with the others, and `finalize` ends the migration. This file runs the member's phases.

mod finalize;
mod hashes;
mod routes;
mod snapshots;
mod transport;
mod versions;

pub(crate) use finalize::{Error as FinalizeError, finalize, status};
pub(crate) use snapshots::{Error as SnapshotError, Export};

use std::time::Duration;

use quorate_core::health::Preference;
use quorate_etcd::release::{self, Unsupported, Versions};
use tokio::task::JoinHandle;

use crate::config::Config;
use crate::peer::inbox::Input;
use crate::peer::{Phase, Snapshots};
use crate::state::store::Store;
use crate::storage::datadir::{Directory, Mixed, labels};

/// How long a member still receives etcd's protocol after the cluster is finalized. The others may have proposals on their way.
const DRAIN_TIME: Duration = Duration::from_secs(5);
/// Delay before a failed write of `member.json` is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Why a member does not enter a cluster in which etcd runs.
#[derive(Debug, thiserror::Error)]
pub enum Obstacle {
    #[error("--mixed-cluster is false")]
    Disabled,
    #[error("the operator manages only clusters of Quorate")]
    Managed,
    #[error("{0} has already left etcd's cluster by a swap")]
    Swapped(String),
    #[error("remove {0}, with which Quorate would differ from the members that run etcd 3.5")]
    Flag(&'static str),
    #[error(transparent)]
    Release(#[from] Unsupported),
}

/// Decides whether this member may enter the cluster of these named members, which speak etcd's protocol.
pub(crate) fn admit(config: &Config, running: &[(String, Versions)]) -> Result<Mixed, Obstacle> {
    match config.mixed_cluster {
        false => Err(Obstacle::Disabled),
        true if config.is_for_operator() => Err(Obstacle::Managed),
        true => {
            let mixed = Mixed::new(release::choose(running)?);
            ensure_flags(config, &mixed).map(|()| mixed)
        }
    }
}

/// Rejects the flags with which this member would have another v2 store or other learners than etcd's members.
pub(crate) fn ensure_flags(config: &Config, mixed: &Mixed) -> Result<(), Obstacle> {
    match release::is_3_5(&mixed.release) {
        true if config.enable_v2 => Err(Obstacle::Flag("--enable-v2")),
        true if config.max_learners != 1 => Err(Obstacle::Flag("--max-learners")),
        _ => Ok(()),
    }
}

/// Starts etcd's peer protocol if the member belongs to a mixed cluster. The task ends when the cluster is finalized.
pub(crate) fn start(
    config: &Config,
    store: &Store,
    directory: &Directory,
    snapshots: &Snapshots,
) -> Option<JoinHandle<()>> {
    let release = directory.member().mixed?.release;
    tracing::info!(
        etcd_release = %release,
        "this member belongs to a mixed cluster, so the features that need Quorate on all members are off until it is finalized"
    );
    let deferred = [
        ("--leader-preference", config.leader_preference != Preference::Normal),
        ("--history-retention", config.history_retention.is_some()),
        ("--standby-source", config.standby.is_some()),
    ];
    for (flag, _) in deferred.into_iter().filter(|(_, is_set)| *is_set) {
        tracing::warn!(flag, "this flag has no effect until the mixed cluster is finalized");
    }
    let receiver = snapshots::Receiver::new(directory.clone(), snapshots.clone(), store.clone());
    store.peers().set_etcd_transport(Some(Box::new(transport::Peers::new(
        config,
        store.clone(),
        directory.clone(),
        release,
        receiver,
    ))));
    Some(tokio::spawn(run(store.clone(), directory.clone(), hashes::Checks::of(config))))
}

async fn run(store: Store, directory: Directory, checks: hashes::Checks) {
    let peers = store.peers();
    tokio::select! {
        () = peers.until_phase(Phase::Dialed) => {}
        () = store.wait_status(|status| status.feature_level > 0) => {}
        () = hashes::watch(&store, checks) => {}
        () = exit_if_corrupt(&store) => {}
    }
    fail::fail_point!("mixed::before_switch");
    // Durable first: etcd's protocol could not replicate all that the log may hold from now on.
    end_mode(&directory).await;
    peers.advance(Phase::Finalized);
    store.publisher().notify_changes();
    tracing::info!("the cluster is finalized, and this member now speaks Quorate's peer protocol");
    tokio::time::sleep(DRAIN_TIME).await;
    peers.set_etcd_transport(None);
}

/// Removes the mode from `member.json`. It retries until the member stops, because the disk may be full.
async fn end_mode(directory: &Directory) {
    loop {
        let directory = directory.clone();
        let store = move || {
            directory.update(|member| {
                member.mixed = None;
                Ok(())
            })
        };
        match tokio::task::spawn_blocking(store).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => tracing::warn!(%error, "cannot store the progress of the migration; will retry"),
            // The process is exiting.
            Err(_) => {}
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// No peer can repair this member, and its alarm would stop the writes of all. Never returns.
async fn exit_if_corrupt(store: &Store) {
    store.health().until(|state| state.corruption_detected).await;
    let database = store.backend().path().to_owned();
    let quarantine = move || match labels::quarantine_reason(&database) {
        Some(_) => Ok(()),
        None => labels::quarantine(
            &database,
            "it was found corrupt, or different from the other members', in a mixed cluster",
        ),
    };
    if let Ok(Err(error)) = tokio::task::spawn_blocking(quarantine).await {
        tracing::warn!(%error, "cannot quarantine the database");
    }
    let id = store.identity().member_id;
    store.inbox().push(Input::Failed(format!(
        "its data is corrupt or differs from the other members', and a mixed cluster has no self-repair. Remove the member (`etcdctl \
         member remove {id:x}`), add it again, and start etcd or Quorate with an empty data directory"
    )));
    std::future::pending().await
}
