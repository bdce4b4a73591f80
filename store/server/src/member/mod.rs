//! Runs a member: opens its data directory, bootstraps or joins a cluster or waits for the operator, serves, and shuts
//! down. This is the only module that wires all components together.

pub mod admin;
mod advertise;
mod assemble;
mod bootstrap;
mod convert;
pub(crate) mod discovery;
mod forced_exit;
mod join;
mod level;
mod lifecycle;
mod open;
mod own_database;
mod peer_listeners;
mod publish;
mod query_peers;
mod ready;
mod recovery;
mod rejection;
mod replacement;
mod self_repair;
mod serve;
mod shutdown_repair;
mod upkeep;
mod wait;

pub use crate::compat::in_member::*;
pub use level::{NotRaised, raise as raise_feature_level};
pub use lifecycle::{Lifecycle, Phase, Planes, Refused};
pub use open::{Opened, open};
pub use recovery::INCIDENT_BYTES_MAX;
pub use serve::metric_descriptors;

use std::path::PathBuf;
use std::sync::Arc;

use futures::FutureExt;
use quorate_dns::Resolver;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

use crate::api::listen;
use crate::config::{self, BootstrapMode, Config, Url};
use crate::etcd::conversion;
use crate::net::tls;
use crate::raft::driver::Ended;
use crate::raft::fatal::Fatal;
use crate::storage::datadir::{self, Directory};
use crate::storage::snapshot::StartError;
use crate::storage::{rocksdb, wal};
use crate::sys::pinned_dir::UserPath;
use crate::sys::systemd;
use crate::telemetry::logging;

/// Why a member cannot start or continue. Each message names the file or flag, and the remedy.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Directory(#[from] datadir::Error),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error(transparent)]
    Store(#[from] quorate_core::backend::Error),
    #[error(transparent)]
    Wal(#[from] wal::Error),
    #[error("the log cannot be read: {0}")]
    Replay(wal::ReadError),
    #[error(transparent)]
    State(#[from] quorate_core::apply::Error),
    #[error(transparent)]
    Tls(#[from] tls::Error),
    #[error(transparent)]
    Access(#[from] crate::state::auth::Error),
    #[error(transparent)]
    Listen(#[from] listen::Error),
    #[error("cannot listen for peers on {url}: {source}")]
    PeerListen { url: String, source: std::io::Error },
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
    #[error("cannot open the file of --audit-log: {0}")]
    AuditLog(std::io::Error),
    #[error("cannot wait for signals: {0}")]
    Signal(std::io::Error),
    #[error(transparent)]
    Config(#[from] crate::config::Error),
    #[error("discovery failed: {0}")]
    Discovery(#[from] discovery::Error),
    #[error(
        "cannot get the cluster configuration from the members of --initial-cluster: {failures}; start this \
         member while they are running"
    )]
    NoPeer { failures: String },
    #[error(
        "--initial-cluster-wait-for-all is set, and not all members of --initial-cluster have responded within {} s: \
         {failures}. Start them. If they are lost, remove them with `quoratectl member remove` and from \
         --initial-cluster. If the cluster has no quorum for that, start a member that has its data with \
         --force-new-cluster, or restore a backup. Do not just remove the flag: this member could then form a cluster \
         that lacks acknowledged writes",
        .timeout.as_secs()
    )]
    MissingPeers { failures: String, timeout: std::time::Duration },
    #[error(
        "--initial-cluster-wait-for-all is set, and a member of --initial-cluster belongs to another cluster, {cluster:x}. To join \
         that cluster, run `quoratectl member add` and set --initial-cluster-state=existing. To bootstrap a new one, give all \
         members the same --initial-cluster and --initial-cluster-token, and an empty data directory"
    )]
    ForeignPeer { cluster: u64 },
    #[error(
        "this member's data directory is empty, and other members of cluster {cluster:x} have etcd's data but no majority to convert \
         it. Start the remaining members that have data. If they were restored from a snapshot, restore this member from it too"
    )]
    PeersConverting { cluster: u64 },
    #[error("cannot join a cluster of etcd: {0}")]
    JoinEtcd(#[from] crate::etcd::mixed::Obstacle),
    #[error(
        "cluster {cluster:x} has no member with the peer URLs {urls}: add it first (`quoratectl member add`), or correct them in \
         --initial-cluster"
    )]
    NotAdded { urls: String, cluster: u64 },
    #[error(
        "--initial-cluster does not match the members of cluster {cluster:x}: {reason}; rewrite it from \
         `quoratectl member list`, with this member under its own --name"
    )]
    Misfit { reason: String, cluster: u64 },
    #[error(
        "cluster {cluster:x} is running and has a member with the peer URLs {urls}, but this member's flags \
         bootstrap a new cluster instead of joining it: if the member was added with `quoratectl member add`, set \
         --initial-cluster-state=existing; otherwise use the --initial-cluster and --initial-cluster-token of \
         the other members. If that cluster was restored from a snapshot, remove this data directory and restore \
         this member from the same snapshot. If the flags are right, start this member again once another member of \
         --initial-cluster is running; if those have lost their data, start a member that has it with \
         --force-new-cluster"
    )]
    Expected { cluster: u64, urls: String },
    #[error(
        "member {member:x} has already been bootstrapped: cluster {cluster:x} knows it with another data \
         directory, and {} is empty. Start it with its old data directory; if that is lost, replace the member: \
         `quoratectl member remove {member:x}`, `quoratectl member add {name} --peer-urls={urls}`, then start it \
         with --initial-cluster-state=existing. If the other members have no quorum, first start one that still \
         has its data with --force-new-cluster",
        .path.user_path()
    )]
    Bootstrapped { member: u64, cluster: u64, path: PathBuf, name: String, urls: String },
    #[error("cannot read the admin token file {}: {source}", .path.user_path())]
    Token { path: PathBuf, source: std::io::Error },
    #[error("cannot recover this member as a single-member cluster: {0}")]
    Recover(#[from] recovery::alone::Error),
    #[error(
        "--force-new-cluster is rejected, because {conflict}. Clients would write to two clusters. To keep the other cluster, remove the \
         flag; a member that was removed from it must be added again. Otherwise remove the cause, or give a test copy its own URLs, \
         then delete {} and start again. --unsafe-allow-split-brain skips this check",
        .marker.user_path()
    )]
    ForceRejected { conflict: recovery::forced::Conflict, marker: PathBuf },
    #[error("this member stopped: {0}")]
    Fatal(#[from] Fatal),
    #[error("{0}")]
    Panicked(&'static str),
    #[error("cannot convert etcd's data directory: {0}")]
    Convert(#[from] conversion::Error),
    #[error("--proxy is set, and the data directory belongs to no cluster")]
    Proxy,
    #[error(
        "the WAL ends at group {last}, but group {synced} was synced, so acknowledged writes may be missing; rebuild this member from the \
         others, or restore a backup. To start a single member without these writes, delete {}",
        .path.user_path()
    )]
    LogTruncated { path: PathBuf, synced: u64, last: u64 },
    #[error(
        "cannot recover the cluster from a corrupt database: {reason}; recover another voter or restore a backup, or delete that file to use it anyway"
    )]
    Quarantined { reason: String },
    #[error(
        "cannot recover the cluster from a member whose corrupt WAL is not repaired yet; recover another voter, or restore a backup. After \
         a temporary I/O error, start this member once without the recovery, so that it reads its WAL again. To continue \
         without all writes since this member's last flush, which may be minutes old, move {} away",
        .path.user_path()
    )]
    LogSetAside { path: PathBuf },
    #[error("this member must restart to repair its data")]
    Restart,
    #[error(
        "cannot replace this member, which has no data: {0}; the other members need a quorum, and --replace-lost-member needs root's credentials"
    )]
    Replacement(String),
}

impl Error {
    /// Whether the process should continue as an HTTP proxy.
    pub fn falls_back_to_proxy(&self, config: &Config) -> bool {
        let may_fall_back = matches!(&config.founding, BootstrapMode::Url(url) if url.falls_back_to_proxy);
        matches!(self, Error::Proxy) || (may_fall_back && matches!(self, Error::Discovery(discovery::Error::Full(_))))
    }

    /// Whether the data could not be opened only because the disk is full.
    fn is_no_space(&self) -> bool {
        match self {
            Error::Directory(error) => error.is_no_space(),
            Error::Start(error) => error.is_no_space(),
            Error::Wal(error) => error.opening_lacks_space(),
            Error::Recover(error) => error.is_no_space(),
            _ => false,
        }
    }

    /// Whether another process uses the data.
    fn is_locked(&self) -> bool {
        matches!(
            self,
            Error::Directory(datadir::Error::Locked { .. })
                | Error::Convert(conversion::Error::Running { .. })
                | Error::Start(StartError::Backend(rocksdb::OpenError::Locked { .. }))
        )
    }

    /// Whether the data directory is unusable, so that every restart would fail in the same way.
    fn is_permanent(&self) -> bool {
        match self {
            Error::Directory(error) => error.is_permanent(),
            Error::Start(error) => error.is_permanent(),
            Error::Store(error) => rocksdb::is_corruption(&error.reason),
            Error::Wal(error) => error.is_permanent(),
            Error::Replay(error) => matches!(error, wal::ReadError::Corrupt { .. }),
            Error::Recover(error) => error.is_permanent(),
            Error::State(error) => error.store_failure().is_none_or(|error| rocksdb::is_corruption(&error.reason)),
            Error::LogTruncated { .. }
            | Error::Quarantined { .. }
            | Error::LogSetAside { .. }
            | Error::Fatal(Fatal::OtherDisk { .. } | Fatal::UnknownPeer { .. }) => true,
            _ => false,
        }
    }
}

/// Runs a member until it receives a shutdown signal, is removed, or fails.
///
/// # Errors
/// The member cannot start or continue.
pub async fn run(mut config: Config, log: logging::Handle) -> Result<(), Error> {
    advertise::beyond_localhost(&mut config);
    let mut terminate = signal(SignalKind::terminate()).map_err(Error::Signal)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Error::Signal)?;
    // Without a handler these signals would terminate the process. etcd ignores them.
    let _ignored = [SignalKind::user_defined1(), SignalKind::user_defined2()].map(signal);
    let forced_exit = forced_exit::ForcedExit::default();
    let stop = async {
        let signal = tokio::select! {
            _ = terminate.recv() => "terminated",
            _ = interrupt.recv() => "interrupt",
        };
        forced_exit.arm();
        tracing::info!(signal, "received signal; shutting down");
        systemd::stops();
    };
    tokio::pin!(stop);
    let open_directory = async || -> Result<Directory, Error> {
        let (path, log) = (config.data_dir.clone(), config.wal_dir.clone());
        Ok(wait::on_thread(move || Directory::open_pinned(&path, log.as_deref())).await?)
    };
    let open_unlocked = async || wait::for_lock(&open_directory).await;
    let mut checked = None;
    let convert_and_open = async {
        checked = convert::if_etcd(&config, log.clone()).await?;
        wait::for_space(open_unlocked, |_| {}).await
    };
    let opened = tokio::select! {
        opened = convert_and_open => opened,
        () = &mut stop => return Ok(()),
    };
    let directory = match opened {
        Ok(directory) => directory,
        Err(error) => return rejection::report(error, &config, log, stop).await,
    };
    convert::handle_kept_files(&directory)?;
    if let Some(mixed) = &directory.member().mixed {
        crate::etcd::mixed::ensure_flags(&config, mixed)?;
    }
    let forced_listeners = tokio::select! {
        prepared = recovery::forced::prepare(&config, &directory, checked) => prepared?,
        () = &mut stop => return Ok(()),
    };
    if let Some(tombstone) = directory.member().tombstone
        && !config.is_for_operator()
    {
        // Exit rather than wait, because there is no operator to act on a waiting member.
        directory.check_cluster(tombstone.cluster_id)?;
    }
    let lifecycle = Arc::new(Lifecycle::new(Some(directory.clone()), &config, log)?);
    let early = serve::Early::start(&config, &lifecycle).await?;
    let bound_and_started = async {
        bind_by_flags(&config, &lifecycle, &directory).await?;
        lifecycle.bound().await;
        Ok::<_, Error>(start(&config, &directory, &lifecycle, &early, forced_listeners).await)
    };
    let started = tokio::select! {
        started = bound_and_started => match started {
            Ok(started) => started,
            Err(error) => {
                early.stop().await;
                return Err(error);
            }
        },
        replaced = upkeep::run(&directory, &lifecycle) => return Err(replaced.into()),
        () = &mut stop => {
            early.stop().await;
            return Ok(());
        }
    };
    let serving = match started {
        Ok(serving) => serving,
        Err(error) => {
            // A directory that was removed during the start looks corrupt.
            upkeep::check_subdirectories(&directory).await?;
            return rejection::hold(error, &config, &lifecycle, early, stop).await;
        }
    };
    let mut stop_requested = false;
    let may_stop = async {
        let is_recovery = tokio::select! {
            () = lifecycle.recovers() => {
                tracing::warn!("exiting for the requested recovery; after the restart this member becomes the only member of a new \
                    cluster");
                true
            }
            () = &mut stop => false,
        };
        stop_requested = true;
        serving.finish_repairs(is_recovery, &forced_exit).await;
    };
    let replaced = tokio::select! {
        () = serving.ended() => None,
        () = may_stop => None,
        error = serving.until_replaced(&directory, &lifecycle) => Some(error),
    };
    if let Err(replaced) = upkeep::check(&directory, &lifecycle).await {
        serving.stop_replaced(&directory, &forced_exit).await?;
        return Err(replaced.into());
    }
    let ended = serving.stop(&forced_exit).await;
    if let Some(replaced) = replaced.or(upkeep::check_subdirectories(&directory).await.err()) {
        early.stop().await;
        if config.self_repair && !stop_requested && upkeep::is_repaired_by_restart(&directory).await {
            tracing::error!(path = directory.databases().user_path(), "this member's database directory is missing");
            return stop.now_or_never().ok_or(Error::Restart);
        }
        return Err(replaced.into());
    }
    let ended = ended?;
    let error = match ended {
        Ended::Failed(fatal) => Error::from(fatal),
        Ended::Stopped | Ended::Removed | Ended::SentAway => {
            early.stop().await;
            return if let Ended::Removed = ended { lifecycle.bury().map_err(Error::from) } else { Ok(()) };
        }
    };
    if let Some(store) = lifecycle.store().filter(|_| config.self_repair)
        && self_repair::prepare_restart(&error, &directory, &store)?
        && !stop_requested
    {
        early.stop().await;
        // A signal that has arrived during the shutdown would be lost.
        return stop.now_or_never().ok_or(Error::Restart);
    }
    if error.is_permanent() && !stop_requested {
        return rejection::hold(error, &config, &lifecycle, early, stop).await;
    }
    early.stop().await;
    Err(error)
}

/// Loads TLS files before the member's `Lifecycle` exists.
fn load_tls(files: Option<&config::tls::Files>) -> Result<Option<tls::Plane>, Error> {
    let Some(files) = files else { return Ok(None) };
    tls::ensure_self_signed(files)?;
    Ok(Some(tls::Plane::load(files, &[])?))
}

/// Opens the data once the disk has enough free space, and starts raft.
async fn start(
    config: &Config,
    directory: &Directory,
    lifecycle: &Arc<Lifecycle>,
    early: &serve::Early,
    forced_listeners: JoinSet<()>,
) -> Result<serve::Serving, Error> {
    let full = &early.metrics().disk.full;
    // This may take long: it may undo a large request, or apply the whole log.
    let open_blocking = async || -> Result<Opened, Error> {
        let (config, directory) = (config.clone(), directory.clone());
        wait::on_thread(move || open(&config, &directory)).await
    };
    let note = |is_full: bool| {
        full.set(i64::from(is_full));
        lifecycle.set_awaits_space(is_full);
    };
    // A process of an older version releases the directory lock before it has closed the database.
    let open_unlocked = async || wait::for_lock(&open_blocking).await;
    let opened = wait::for_space(open_unlocked, note).await?;
    serve::Serving::start(config, opened, lifecycle, early.metrics().clone(), forced_listeners).await
}

/// Binds an empty data directory to the new or existing cluster that the flags describe. The flags are ignored if the
/// directory has data.
async fn bind_by_flags(config: &Config, lifecycle: &Lifecycle, directory: &Directory) -> Result<(), Error> {
    if directory.member().identity.is_some() {
        return Ok(());
    }
    if config.proxy.is_requested {
        return Err(Error::Proxy);
    }
    match config.check_bootstrap() {
        Err(config::Error::AdvertisedDiffers { .. }) if bootstrap::resolves_to_advertised(config).await => {}
        checked => checked?,
    }
    let tls = lifecycle.planes().peer.as_ref();
    match &config.founding {
        BootstrapMode::New { members, token } => {
            let bound = bootstrap::found(config, members, token, tls, directory).await;
            replacement::after(bound, config, members, tls, directory).await
        }
        BootstrapMode::Existing { members, .. } => {
            let bound = join::join(config, members, tls, directory).await;
            replacement::after(bound, config, members, tls, directory).await
        }
        BootstrapMode::Register(registry) => {
            let members = discovery::registered(config, registry).await?;
            bootstrap::found(config, &members, &registry.token, tls, directory).await
        }
        BootstrapMode::Url(url) => {
            let members = discovery::registered_at(config, url).await?;
            bootstrap::found(config, &members, &url.text, tls, directory).await
        }
        BootstrapMode::Dns(cluster) => {
            let found = discovery::named(&Resolver::of_this_machine(), cluster, config).await?;
            // The member publishes its own name when it runs.
            let config = Config { name: found.own, ..config.clone() };
            match cluster.exists {
                true => join::join(&config, &found.members, tls, directory).await,
                false => bootstrap::found(&config, &found.members, &cluster.token, tls, directory).await,
            }
        }
        BootstrapMode::Await => Ok(()),
    }
}

fn comma_separated(urls: &[Url]) -> String {
    urls.iter().map(Url::to_string).collect::<Vec<_>>().join(",")
}
