//! The gRPC services. They decode and validate a request, call the store, and respond with etcd's header and errors.
//!
//! `router` maps a path to its service, `interceptor` rejects calls that cannot run now, `guard` rejects unauthorized
//! callers, and `observe` counts and times the call. Each service has its own file. `direct` serves the frequent calls
//! without tonic's per-stream overhead.

mod auth;
mod backup;
mod bounded;
mod cluster;
mod direct;
mod downgrade;
mod election;
mod guard;
mod gzip;
mod health;
mod history;
mod inbound;
mod interceptor;
mod kv;
mod leader_loss;
mod lease;
mod list;
mod list_tail;
mod lock;
mod maintenance;
mod memory;
mod metadata;
mod meter;
mod observe;
mod queues;
mod range_stream;
mod read_pool;
mod renewals;
mod repair;
mod router;
mod slow_log;
mod standby;
mod unavailable;
mod usage;
mod v2_keys;
mod watch;
pub(crate) mod wire;

use std::sync::Arc;

use quorate_api::admin::backup_server::BackupServer;
use quorate_api::admin::history_server::HistoryServer;
use quorate_api::admin::recovery_server::RecoveryServer;
use quorate_api::admin::standby_server::StandbyServer;
use quorate_api::admin::usage_server::UsageServer;
use quorate_api::etcdserverpb::auth_server::AuthServer;
use quorate_api::etcdserverpb::cluster_server::ClusterServer;
use quorate_api::etcdserverpb::lease_server::LeaseServer;
use quorate_api::etcdserverpb::maintenance_server::MaintenanceServer;
use quorate_api::health::health_server::HealthServer;
use quorate_api::v3electionpb::election_server::ElectionServer;
use quorate_api::v3lockpb::lock_server::LockServer;
use tonic::codec::CompressionEncoding;

pub use bounded::message_bytes_max;
pub use health::Health;
pub use inbound::Inbound;
pub use memory::Sent;
pub(crate) use memory::{keeps_reservation, part_of};
pub use observe::{Call, Outbound, Requests};
pub(crate) use router::is_always_admitted;
pub use router::{Gate, Router, grpc_timeout};

use bounded::Bounded;

use crate::config::Config;
use crate::state::store::Store;
use crate::telemetry::metrics::Metrics;

/// The compression that some clients use for requests. Their responses are then also compressed (`router`), except
/// those of Maintenance, which can be as large as the database.
const GZIP: CompressionEncoding = CompressionEncoding::Gzip;

/// All services of the client listeners.
pub fn client_router(store: &Store, metrics: &Arc<Metrics>, health: Health, config: &Config) -> Router {
    let kv = direct::Direct::new(kv::Kv::new(store.clone(), metrics.clone()), store);
    let lease = LeaseServer::new(lease::Lease::new(store.clone())).accept_compressed(GZIP).send_compressed(GZIP);
    let cluster =
        ClusterServer::new(cluster::Cluster::new(store.clone())).accept_compressed(GZIP).send_compressed(GZIP);
    let maintenance =
        MaintenanceServer::new(maintenance::Maintenance::new(store.clone(), metrics.clone())).accept_compressed(GZIP);
    let auth = AuthServer::new(auth::Auth::new(store.clone())).accept_compressed(GZIP).send_compressed(GZIP);
    let queues = queues::Queues::new(store.clone());
    let lock = LockServer::new(lock::Lock::new(queues.clone())).accept_compressed(GZIP).send_compressed(GZIP);
    let election = ElectionServer::new(election::Election::new(queues)).accept_compressed(GZIP).send_compressed(GZIP);
    Router::new(metrics.clone(), interceptor::gate(store.clone()), config.warning_unary)
        .traced_by(store.traces().map(|traces| traces.tracer().clone()))
        .within(store.budget().clone())
        .guarded_by(store.clone())
        .hiding_v2(config.enable_v2)
        .with(kv)
        .with(watch::Watch::new(store.clone()))
        .with(Bounded::new(lease, store, LeaseServer::max_decoding_message_size))
        .with(Bounded::new(cluster, store, ClusterServer::max_decoding_message_size))
        .with(Bounded::new(maintenance, store, MaintenanceServer::max_decoding_message_size))
        .with(Bounded::new(auth, store, AuthServer::max_decoding_message_size))
        .with(Bounded::new(lock, store, LockServer::max_decoding_message_size))
        .with(Bounded::new(election, store, ElectionServer::max_decoding_message_size))
        .with(BackupServer::new(backup::Backup::new(store.clone())))
        .with(HistoryServer::new(history::History::new(store.clone())))
        .with(UsageServer::new(usage::Usage::new(store.clone())))
        .with(RecoveryServer::new(repair::Repair::new(store.clone())))
        .with(StandbyServer::new(standby::Standby::new(store.clone())))
        .with(HealthServer::new(health))
}
