//! Listeners and services of a member. `Early` serves metrics, health and the operator in every phase; `Serving` serves clients and peers
//! while raft runs.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use quorate_api::Error as ApiError;
use quorate_api::admin::admin_server::AdminServer;
use quorate_core::log::Index;
use quorate_core::replica::{Loss, Role};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::forced_exit::ForcedExit;
use super::open::Opened;
use super::peer_listeners;
use super::upkeep::Location;
use super::{Error, Lifecycle, assemble, bootstrap, publish, ready, self_repair, shutdown_repair, upkeep};
use crate::api::gateway::Gateway;
use crate::api::grpc::{self, Router};
use crate::api::http::{Facts, Pages, Probe, Surface};
use crate::api::listen::{
    ClientThreads, Drain, HEADER_TIMEOUT, HTTP1_IDLE_TIMEOUT, Listener, Server, Service, Settings,
};
use crate::api::v2::V2;
use crate::config::{Config, Url};
use crate::maintenance::audit::Audit;
use crate::maintenance::retention;
use crate::member::admin::AdminService;
use crate::net::socket;
use crate::net::tls::CertificateExpiry;
use crate::peer::inbox::Input;
use crate::peer::{self, PeerListener, Requests, Snapshots};
use crate::raft::driver::Ended;
use crate::raft::fatal::Fatal;
use crate::standby::{self, Primary};
use crate::state::call::Call;
use crate::state::store::Store;
use crate::storage::datadir::{self, Directory};
use crate::storage::wal::WalReader;
use crate::sys::systemd;
use crate::telemetry::metrics::{Disks, Metrics};

/// How long in-flight requests may run during shutdown. Streams are closed immediately.
const STOP_GRACE: Duration = Duration::from_secs(2);
/// Additional time for the requests that are still pending to receive the shutdown error.
const CLOSE_GRACE: Duration = Duration::from_millis(500);

/// The listeners that serve even while raft is not running.
pub struct Early {
    server: Server,
    metrics: Arc<Metrics>,
}

/// The data source of the health and metrics pages. It reports no cluster until raft runs, and queries the store
/// afterwards.
struct LifecycleProbe(Arc<Lifecycle>);

impl LifecycleProbe {
    /// The error for reads while raft is not running.
    fn idle(&self) -> ApiError {
        ApiError::Unmapped(match self.0.rejection() {
            Some(rejection) => format!("raft is not running, the data directory is unusable: {rejection}"),
            None => format!("raft is not running: phase {:?}", self.0.phase()),
        })
    }
}

impl Probe for LifecycleProbe {
    fn facts(&self) -> Facts {
        self.0.store().map_or_else(Facts::default, |store| store.facts())
    }

    fn serializable_read(&self) -> Result<(), ApiError> {
        match self.0.store() {
            Some(store) => store.serializable_read(),
            // The process is alive and waits for its cluster.
            None => Ok(()),
        }
    }

    fn linearizable_read(&self) -> BoxFuture<'_, Result<(), ApiError>> {
        async {
            match self.0.store() {
                Some(store) => store.linearizable_read().await,
                None => Err(self.idle()),
            }
        }
        .boxed()
    }

    fn lag(&self, wait_timeout: Duration) -> BoxFuture<'_, Result<Option<u64>, ApiError>> {
        async move {
            match self.0.store() {
                Some(store) => store.reader(Call::internal()).lag(wait_timeout).await,
                None if self.0.rejection().is_some() => Err(self.idle()),
                None => Ok(None),
            }
        }
        .boxed()
    }

    fn raft(&self) -> serde_json::Value {
        self.0.store().map_or(serde_json::Value::Null, |store| store.raft())
    }

    fn observe(&self, metrics: &Metrics) {
        if let Some(store) = self.0.store() {
            store.observe(metrics);
        }
    }
}

/// Never returns.
async fn drain_while_stalled(store: Store, drain: Arc<Drain>) {
    for stalled in [true, false].into_iter().cycle() {
        store.health().until(|state| state.stalled == stalled).await;
        drain.set_stalled(stalled);
    }
}

fn settings(config: &Config) -> Settings {
    Settings {
        keepalive: config.keepalive,
        streams_max: config.max_concurrent_streams,
        header_timeout: HEADER_TIMEOUT,
        rest_timeout: HTTP1_IDLE_TIMEOUT,
    }
}

impl Early {
    /// # Errors
    /// An address cannot be bound, or the TLS files are unusable.
    pub async fn start(config: &Config, lifecycle: &Arc<Lifecycle>) -> Result<Early, Error> {
        let metrics = Arc::new(Metrics::new(config.metrics_extensive));
        metrics.server.show_gates(config.gates.iter().map(|gate| (gate.name, gate.stage, gate.is_on)));
        metrics.add(Disks::new(&datadir::volume_of(&config.data_dir), config.wal_dir.as_deref()));
        metrics.add(CertificateExpiry::new(lifecycle.planes().all()));
        let server = Server::new(settings(config), metrics.clone());
        let pages = Arc::new(Pages::new(Arc::new(LifecycleProbe(lifecycle.clone())), metrics.clone()));
        let client = lifecycle.planes().client.as_ref();
        for url in socket::in_order(&config.listen_metrics_urls) {
            let listener = Listener::bind(url, client, config.socket_reuse_port).await?;
            server.serve(listener, Service::pages(pages.clone(), Surface::Metrics));
        }
        if let Some(admin) = &config.admin {
            let service = AdminServer::new(AdminService::new(lifecycle.clone()));
            let router = Router::empty(metrics.clone(), config.warning_unary).with_generated(service);
            let router = Arc::new(router);
            for url in socket::in_order(&admin.urls) {
                let listener = Listener::bind(url, lifecycle.planes().admin.as_ref(), false).await?;
                server.serve(listener, Service::rpc(router.clone()));
            }
        }
        Ok(Early { server, metrics })
    }

    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    pub async fn stop(self) {
        self.server.stop(STOP_GRACE).await;
    }
}

/// The servers and tasks for a member's clients and peers, from the time raft starts.
pub struct Serving {
    store: Store,
    log: WalReader,
    server: Arc<Server>,
    /// Notifies the gRPC health service and the streams that the member is stopping.
    stopping: CancellationToken,
    ended: watch::Receiver<bool>,
    driver: tokio::task::JoinHandle<Ended>,
    peers: Vec<tokio::task::JoinHandle<()>>,
    awaits_users: watch::Receiver<bool>,
    /// The task that writes the audit log, and what stops it.
    audit: Option<(CancellationToken, tokio::task::JoinHandle<()>)>,
}

impl Serving {
    /// Starts raft, then serves clients once this member has joined the cluster.
    ///
    /// # Errors
    /// An address cannot be bound, or a thread cannot be started.
    pub async fn start(
        config: &Config,
        opened: Opened,
        lifecycle: &Arc<Lifecycle>,
        metrics: Arc<Metrics>,
        mut forced_listeners: tokio::task::JoinSet<()>,
    ) -> Result<Serving, Error> {
        let client = lifecycle.planes().client.as_ref();
        let bind = |urls| Listener::bind_all(urls, client, config.socket_reuse_port);
        let (listeners, http) = (bind(&config.listen_client_urls).await?, bind(&config.listen_client_http_urls).await?);
        let (serve_from, threads) = (opened.serve_from, ClientThreads::start().map_err(Error::Thread)?);
        let (directory, log) = (opened.directory.clone(), opened.wal.reader());
        // They are bound to the same addresses.
        forced_listeners.shutdown().await;
        // Listen before dialing. A peer that is dialed but cannot dial back retries only after a second, and it needs
        // that connection for a fast failover.
        let peer_listeners = peer_listeners::listen(config).await?;
        let (store, driver, runtime, requests) = assemble::build(config, opened, lifecycle, metrics.clone())?;
        let audit = config
            .audit_log
            .clone()
            .map(|settings| Audit::open(&store, settings))
            .transpose()
            .map_err(Error::AuditLog)?;
        let mixed = crate::etcd::mixed::start(config, &store, &directory, &driver.snapshots);
        let mut peers = serve_peers(peer_listeners, &store, &driver.snapshots, requests);
        peers.extend(mixed);
        let (ended_sender, ended) = watch::channel(false);
        let thread = driver.spawn_in(runtime).map_err(Error::Thread)?;
        let driver = tokio::task::spawn_blocking(move || {
            let ended = thread.join().unwrap_or(Ended::Failed(Fatal::Told("the driver's thread panicked".into())));
            let _ = ended_sender.send(true);
            ended
        });
        tokio::spawn(shutdown_repair::handle_hangups(store.clone(), log.clone()));
        tokio::spawn(store.lessor().clone().run(store.clone()));
        tokio::spawn(crate::maintenance::corruption_check::watch(store.clone()));
        tokio::spawn(crate::maintenance::corruption_check::report_own_corruption(store.clone()));
        let primary = Primary::new(store.clone());
        tokio::spawn(standby::run(primary.clone(), directory.snapshots()));
        tokio::spawn(crate::maintenance::purge::run(store.clone(), directory.clone()));
        if let Some(keep) = config.auto_compaction {
            tokio::spawn(crate::maintenance::compactor::run(store.clone(), keep));
        }
        if let Some(rest) = config.scrub_interval {
            tokio::spawn(crate::maintenance::scrub::run(store.clone(), rest));
            tokio::spawn(crate::maintenance::scrub::run_on_files(store.clone(), directory, log.clone(), rest));
        }
        tokio::spawn(retention::record_first_time(store.clone()));
        tokio::spawn(retention::run(store.clone()));
        if let Some(requested) = retention::requested(config) {
            tokio::spawn(retention::replicate(store.clone(), requested));
        }
        let audit = audit.map(|audit| {
            let stop = CancellationToken::new();
            (stop.clone(), tokio::spawn(audit.run(stop)))
        });
        lifecycle.primary.store(Some(Arc::new(primary.clone())));
        lifecycle.set_store(store.clone());
        let stopping = CancellationToken::new();
        let server = Server::new(settings(config), metrics.clone()).drained_by(lifecycle.drain().clone()).on(threads);
        let server = Arc::new(server);
        let drain = drain_while_stalled(store.clone(), lifecycle.drain().clone());
        tokio::spawn(stopping.clone().run_until_cancelled_owned(drain));
        let awaits_users = lifecycle.awaits_users.subscribe();
        let serving =
            Serving { store: store.clone(), log, server, stopping, ended, driver, peers, awaits_users, audit };
        serving.serve_clients(config, &primary, listeners, http, serve_from, metrics);
        Ok(serving)
    }

    /// Serves clients as soon as this member has joined the cluster (`ready`). Until then, their connections wait.
    fn serve_clients(
        &self,
        config: &Config,
        primary: &Primary,
        listeners: Vec<Listener>,
        http: Vec<Listener>,
        serve_from: Index,
        metrics: Arc<Metrics>,
    ) {
        let store = self.store.clone();
        let health = grpc::Health::new(self.stopping.clone());
        let router = Arc::new(grpc::client_services(primary, &metrics, health, config));
        let pages = Arc::new(Pages::new(Arc::new(store.clone()), metrics));
        let gateway = config.gateway.then(|| Arc::new(Gateway::new(router.clone(), store.clone())));
        let v2 = config.enable_v2.then(|| Arc::new(V2::new(router.clone(), primary.clone())));
        if let Some(v2) = v2.clone() {
            tokio::spawn(self.stopping.clone().run_until_cancelled_owned(async move { v2.run().await }));
        }
        let (origins, hosts) = (config.origins.clone(), config.hosts.clone());
        let both = http.is_empty();
        let server = self.server.clone();
        let advertised: Vec<String> = config.advertise_client_urls.iter().map(Url::to_string).collect();
        let (wait_timeout, mode) = (config.wait_cluster_ready, config.founding.clone());
        let waits_for_all = config.wait_for_all_members;
        let levels = publish::Levels { raises: config.raise_feature_level, downgrade_check: config.downgrade_check };
        let (primary, mut awaits_users) = (primary.clone(), self.awaits_users.clone());
        let serving = async move {
            let opened = async {
                tokio::select! {
                    () = ready::joined(&store, serve_from, &advertised) => standby::look_for_successor(&primary).await,
                    () = ready::left_alone(&store, serve_from, wait_timeout) => {
                        tracing::warn!("there is no quorum: serving only requests that do not need one");
                    }
                    () = ready::explain(&store, serve_from) => {}
                }
                if *awaits_users.borrow() {
                    tracing::info!("clients are not served until the operator has applied the users");
                }
                // The sender lives as long as the process.
                let _ = awaits_users.wait_for(|awaits| !awaits).await;
                store.health().start_serving();
            };
            tokio::pin!(opened);
            let is_open = tokio::select! {
                () = &mut opened => true,
                // A fenced member cannot join; clients get the reason as an error.
                _ = store.health().until(|state| state.fenced) => false,
                // Nor can a member with corrupt data, which must be reachable to be repaired.
                _ = store.health().until(|state| state.quarantined) => false,
            };
            let with_json = |service: Service| {
                service
                    .with_gateway(gateway.clone())
                    .with_v2(v2.clone())
                    .for_origins(origins.clone())
                    .for_hosts(hosts.clone())
            };
            for listener in listeners {
                let service = match both {
                    true => with_json(Service::both(router.clone(), pages.clone())),
                    false => Service::rpc(router.clone()),
                };
                server.serve(listener, service);
            }
            for listener in http {
                server.serve(listener, with_json(Service::pages(pages.clone(), Surface::Client)));
            }
            if !is_open {
                opened.await;
            }
            systemd::serves();
            // Returns immediately if the member has already joined.
            ready::joined(&store, serve_from, &advertised).await;
            tracing::info!(cluster = format!("{:x}", store.identity().cluster_id), "ready to serve client requests");
            bootstrap::warn_if_alone(&mode, &store.membership());
            if waits_for_all {
                bootstrap::warn_if_unlisted(&mode, &store.membership());
            }
            publish::follow_up(&store, &advertised, levels).await;
        };
        // A member that stops before it has joined the cluster must stop trying.
        let stopping = self.stopping.clone();
        tokio::spawn(async move { stopping.run_until_cancelled(serving).await });
    }

    /// During shutdown, fails the pending requests that can no longer complete. Never returns.
    async fn fail_pending_requests(&self) {
        let no_leader_comes = async {
            loop {
                self.store.health().until(|now| now.leader == 0).await;
                // The previous leader may have stopped too. In that case its successor soon serves the pending
                // requests.
                let elected = self.store.health().until(|now| now.leader != 0);
                if tokio::time::timeout(self.store.election_timeout(), elected).await.is_err() {
                    break;
                }
            }
        };
        // Requests that are still pending after the grace period fail in any case.
        let _ = tokio::time::timeout(STOP_GRACE, no_leader_comes).await;
        self.store.publisher().stop_waiting();
        std::future::pending().await
    }

    /// Completes when the driver has stopped without being asked to.
    pub async fn ended(&self) {
        let mut ended = self.ended.clone();
        // An error means that the task is gone, so the driver has stopped too.
        let _ = ended.wait_for(|ended| *ended).await;
    }

    pub(super) async fn finish_repairs(&self, is_recovery: bool, forced_exit: &ForcedExit) {
        shutdown_repair::finish(&self.store, &self.log, is_recovery, forced_exit).await;
    }

    /// Returns when a directory has been removed or replaced, and no repair can still save its data.
    pub(super) async fn until_replaced(&self, directory: &Directory, lifecycle: &Arc<Lifecycle>) -> datadir::Error {
        loop {
            let replaced = upkeep::run(directory, lifecycle).await;
            if !shutdown_repair::finish_or_resume(&self.store, &self.log, directory).await {
                return replaced;
            }
        }
    }

    /// Stops without acknowledging more writes, which a replacement of `member` would lack.
    pub(super) async fn stop_replaced(self, directory: &Directory, forced_exit: &ForcedExit) -> Result<(), Error> {
        self.store.health().set_moved(true);
        match upkeep::locate(directory).await {
            Location::Deleted => {
                shutdown_repair::flush_database(&self.store, &self.log, forced_exit).await;
                std::mem::forget(self);
            }
            // The WAL may still be deleting a corrupt segment.
            Location::InPlace | Location::Moved => _ = self.stop(forced_exit).await?,
        }
        Ok(())
    }

    /// Shuts down in this order: transfers leadership, closes streams, drains requests, and makes the state durable.
    ///
    /// # Errors
    /// The driver's thread cannot be joined.
    pub(super) async fn stop(self, forced_exit: &ForcedExit) -> Result<Ended, Error> {
        if self.store.status().role == Role::Leader
            && let Ok(successor) = self.store.cluster(Call::internal()).successor().await
        {
            tracing::info!(to = format!("{successor:x}"), "transferring leadership before shutdown");
            if tokio::time::timeout(STOP_GRACE, self.store.cluster(Call::internal()).move_leader(successor))
                .await
                .is_err()
            {
                tracing::warn!("the leadership transfer timed out");
            }
        }
        self.stopping.cancel();
        self.store.watch_hub().stop();
        self.store.lessor().stop();
        tokio::select! {
            () = self.server.stop(STOP_GRACE + CLOSE_GRACE) => {}
            () = self.fail_pending_requests() => {}
        }
        shutdown_repair::flush_database(&self.store, &self.log, forced_exit).await;
        self.store.inbox().push(Input::Stop);
        let ended = self.driver.await.map_err(|_| Error::Panicked("the driver's thread could not be joined"))?;
        if let Some((stop, audit)) = self.audit {
            stop.cancel();
            // A log that is stalled continues after the next start.
            let _ = tokio::time::timeout(STOP_GRACE, audit).await;
        }
        if let Ended::Failed(Fatal::Loss(Loss::Own { .. })) = ended {
            self_repair::wait_until_dialed(&self.store).await;
        }
        self.peers.iter().for_each(tokio::task::JoinHandle::abort);
        self.store.peers().leave_all();
        if let Some(traces) = self.store.traces() {
            traces.tracer().shutdown().await;
        }
        Ok(ended)
    }
}

fn serve_peers(
    listeners: Vec<(PeerListener, bool)>,
    store: &Store,
    snapshots: &Snapshots,
    requests: Requests,
) -> Vec<tokio::task::JoinHandle<()>> {
    let mut tasks = vec![
        tokio::spawn(store.clone().serve_peer_calls(requests.calls)),
        tokio::spawn(snapshots.clone().receive_all(requests.snapshots)),
    ];
    for (listener, is_tls) in listeners {
        tasks.push(tokio::spawn(peer::serve(listener, is_tls, store.peers().clone())));
    }
    tasks
}

/// Describes every metric of a member, including those that it registers while it starts.
pub fn metric_descriptors() -> Vec<prometheus::core::Desc> {
    let metrics = Metrics::new(true);
    metrics.add(Disks::new(".".as_ref(), None));
    metrics.add(CertificateExpiry::new(Vec::new()));
    metrics.server.identify(0, 0);
    metrics.server.show_gates([]);
    metrics.descriptors()
}
