//! The gRPC services. They decode and validate a request, call the store, and respond with etcd's header and errors.
//!
//! `router` maps a path to its service, `admission` rejects calls that cannot run now, `guard` rejects unauthorized
//! callers, and `observe` counts and times the call. Each service has its own file. `direct` serves the frequent calls
//! without tonic's per-stream overhead.

mod admission;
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
mod migration;
mod observe;
mod postpone;
mod queues;
mod range_stream;
mod read_pool;
mod renewals;
mod repair;
mod request;
mod router;
mod slow_log;
mod standby;
mod usage;
mod watch;
pub(crate) mod wire;

use std::sync::Arc;

use quorate_api::admin::backup_server::BackupServer;
use quorate_api::admin::history_server::HistoryServer;
use quorate_api::admin::migration_server::MigrationServer;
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
pub(crate) use direct::framed;
pub use health::Health;
pub use inbound::Inbound;
pub use memory::Sent;
pub(crate) use memory::part_of;
pub(crate) use observe::Observation;
pub use observe::{Outbound, PendingResponse, Requests};
pub(crate) use request::accept;
pub use router::{Gate, Router, grpc_timeout};
pub(crate) use router::{Generated, Rpc};

use bounded::Bounded;

pub use crate::compat::in_grpc::*;
use crate::config::Config;
use crate::standby::Primary;
use crate::telemetry::metrics::Metrics;

/// The compression that some clients use for requests. Their responses are then also compressed (`router`), except
/// those of Maintenance, which can be as large as the database.
const GZIP: CompressionEncoding = CompressionEncoding::Gzip;

/// All services of the client listeners.
pub(crate) fn client_services(primary: &Primary, metrics: &Arc<Metrics>, health: Health, config: &Config) -> Router {
    let store = primary.store();
    let kv = direct::Direct::new(kv::Kv::new(primary.clone(), metrics.clone()), store);
    let lease = LeaseServer::new(lease::Lease::new(primary.clone())).accept_compressed(GZIP).send_compressed(GZIP);
    let cluster =
        ClusterServer::new(cluster::Cluster::new(store.clone())).accept_compressed(GZIP).send_compressed(GZIP);
    let maintenance =
        MaintenanceServer::new(maintenance::Maintenance::new(store.clone(), metrics.clone())).accept_compressed(GZIP);
    let auth = AuthServer::new(auth::Auth::new(primary.clone())).accept_compressed(GZIP).send_compressed(GZIP);
    let queues = queues::Queues::new(primary.clone());
    let lock = LockServer::new(lock::Lock::new(queues.clone())).accept_compressed(GZIP).send_compressed(GZIP);
    let election = ElectionServer::new(election::Election::new(queues)).accept_compressed(GZIP).send_compressed(GZIP);
    Router::empty(metrics.clone(), config.warning_unary)
        .traced_by(store.traces().map(|traces| traces.tracer().clone()))
        .within(store.budget().clone())
        .guarded_by(store.clone())
        .hiding_v2(config.enable_v2)
        .serving(direct::SERVICE, kv)
        .serving(watch::SERVICE, watch::Watch::new(store.clone()))
        .with_generated(Bounded::new(lease, store, LeaseServer::max_decoding_message_size))
        .with_generated(Bounded::new(cluster, store, ClusterServer::max_decoding_message_size))
        .with_generated(Bounded::new(maintenance, store, MaintenanceServer::max_decoding_message_size))
        .with_generated(Bounded::new(auth, store, AuthServer::max_decoding_message_size))
        .with_generated(Bounded::new(lock, store, LockServer::max_decoding_message_size))
        .with_generated(Bounded::new(election, store, ElectionServer::max_decoding_message_size))
        .with_generated(BackupServer::new(backup::Backup::new(store.clone())))
        .with_generated(HistoryServer::new(history::History::new(store.clone())))
        .with_generated(UsageServer::new(usage::Usage::new(store.clone())))
        .with_generated(MigrationServer::new(migration::Migration(store.clone())))
        .with_generated(RecoveryServer::new(repair::Repair::new(store.clone())))
        .with_generated(StandbyServer::new(standby::Standby::new(primary.clone())))
        .with_generated(HealthServer::new(health))
}
