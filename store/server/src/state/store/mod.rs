//! `Store`, the handle of a running member. It gives access to the published state, and to the parts that act on it: [`Writer`],
//! [`Reader`], [`Permissions`] and [`Cluster`] for one [`Call`], and [`Health`] and [`Publisher`] for the member.
//!
//! The handle owns no state except waiters. The driver owns raft, the storage thread owns the applied state, and both
//! publish what other threads may read.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;
use quorate_core::auth::{Auth, Caller};
use quorate_core::history::{self, Readable};
use quorate_core::integrity::Report;
use quorate_core::membership::Membership;
use quorate_core::mvcc;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, broadcast, oneshot, watch};

use crate::config::Timers;
use crate::peer::Peers;
use crate::peer::inbox::{Inbox, Input, Inspection};
use crate::state::auth::Access;
use crate::state::call::Call;
use crate::state::compaction_hashes::CompactionHashes;
use crate::state::exports::Exports;
use crate::state::lease::Lessor;
use crate::state::repair::SelfRepair;
use crate::state::retention::Retention;
use crate::state::slowness::Slowness;
use crate::state::standby::Standby;
use crate::state::waiters::{Proposals, ReadWaiters};
use crate::state::watch::WatchHub;
use crate::storage::rocksdb::{Backend, Snapshot};
use crate::sys::memory::Budget;
use crate::sys::write_pressure::WritePressure;
use crate::telemetry::activity::Activity;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::write_traces::WriteTraces;

mod cluster;
mod corruption;
mod health;
mod no_space;
mod peer_calls;
mod permissions;
mod publish;
mod quota;
mod reader;
mod reclaim;
mod source_check;
mod status;
mod write_timeout;
mod writer;

use cluster::Cluster;
use health::Health;
pub use no_space::NoSpaceAlarm;
use permissions::Permissions;
pub use permissions::Permit;
use publish::Publisher;
use reader::Reader;
pub use status::{DiskFull, Identity, Limits, ReadView, Status};
use write_timeout::Begun;
use writer::Writer;

pub use crate::compat::in_store::*;
pub use crate::state::serving::{FENCED, Replication, ServingState};

/// Retained history is limited to etcd's default quota if neither it nor the database has a limit.
const RETAINED_BYTES_DEFAULT: u64 = 2 << 30;

/// How much longer than two election timeouts a proposal may take (etcd's `ReqTimeout`).
const REQUEST_TIMEOUT_BASE: Duration = Duration::from_secs(5);

/// Maximum number of views queued for change log streams. Each one keeps compacted rows on disk.
pub(crate) const COMPACTED_VIEWS_MAX: usize = 4;

/// The state behind the handle. `member` creates it once; all other modules use the methods of [`Store`].
pub struct Inner {
    pub identity: Identity,
    pub inbox: Arc<Inbox>,
    pub proposals: Proposals,
    pub read_waiters: ReadWaiters,
    pub status: ArcSwap<Status>,
    /// Notified when the role, leader, readiness or applied state changes (`notify_changes`).
    pub changed: watch::Sender<u64>,
    /// The last notified serving state.
    pub standing: watch::Sender<ServingState>,
    pub membership: ArcSwap<Membership>,
    /// Mirrors the membership, so that a request need not load it.
    pub(crate) has_other_voters: AtomicBool,
    /// The hashes of the applied state, which members compare.
    pub integrity: ArcSwap<Report>,
    pub no_space: NoSpaceAlarm,
    /// Held by the running defragmentation.
    pub defragments: Arc<Mutex<()>>,
    /// Replaced when a snapshot is installed.
    pub backend: ArcSwap<Backend>,
    pub limits: ArcSwap<Limits>,
    pub timers: ArcSwap<Timers>,
    /// Whether the operator has fenced this member off from raft (`health`).
    pub fenced: AtomicBool,
    pub moved: AtomicBool,
    /// Whether this member's data is known to be corrupt (`corruption`).
    pub damaged: AtomicBool,
    /// Whether this member is waiting for the leader's data, and applies nothing until it has it (`corruption`).
    pub rebuilding: AtomicBool,
    /// Whether clients are served: this member has joined the cluster, or has stopped waiting for the others
    /// (`member/ready`).
    pub open: AtomicBool,
    pub(crate) repair: SelfRepair,
    pub(crate) slowness: Slowness,
    pub(crate) stalled: AtomicBool,
    pub strict_reconfig: bool,
    pub learners_max: u32,
    pub(crate) drops_v2_data: bool,
    pub watch_hub: WatchHub,
    pub witness: CompactionHashes,
    /// A view from just after each compaction, before its sweep. A change log stream that lags slightly continues from
    /// it.
    pub(crate) compacted_views: broadcast::Sender<Arc<Snapshot>>,
    pub lessor: Lessor,
    pub access: Access,
    pub(crate) standby: Standby,
    pub(crate) retention: Retention,
    pub(crate) exports: Exports,
    pub(crate) activity: Activity,
    pub peers: Peers,
    pub counter: AtomicU64,
    pub budget: Arc<Budget>,
    pub(crate) write_pressure: WritePressure,
    pub metrics: Arc<Metrics>,
    pub runtime: Handle,
    /// `None` while tracing is off.
    pub(crate) traces: Option<Arc<WriteTraces>>,
}

/// The handle that RPCs use to propose and to read. Cheap to clone.
#[derive(Clone)]
pub struct Store(Arc<Inner>);

// rustc would infer both traits, but it does not cache the proof within an `async_trait` method. Each RPC handler would then traverse all
// of the member's state several times, which slows down every build of this crate.
// SAFETY: the constant below compiles only if every field has both traits.
unsafe impl Send for Store {}
unsafe impl Sync for Store {}
const _: fn(&Store) -> &(dyn Send + Sync) = |Store(inner)| inner;

impl From<Arc<Inner>> for Store {
    fn from(inner: Arc<Inner>) -> Store {
        Store(inner)
    }
}

impl Store {
    pub(crate) fn writer<'a>(&'a self, call: &'a Call) -> Writer<'a> {
        Writer { store: self, call }
    }

    pub(crate) fn reader<'a>(&'a self, call: &'a Call) -> Reader<'a> {
        Reader { store: self, call }
    }

    pub(crate) fn permissions<'a>(&'a self, call: &'a Call) -> Permissions<'a> {
        Permissions { store: self, call }
    }

    pub(crate) fn cluster<'a>(&'a self, call: &'a Call) -> Cluster<'a> {
        Cluster { store: self, call }
    }

    pub(crate) fn slowness(&self) -> &Slowness {
        &self.0.slowness
    }

    pub(crate) fn health(&self) -> Health<'_> {
        Health { store: self }
    }

    pub(crate) fn publisher(&self) -> Publisher<'_> {
        Publisher { store: self }
    }

    /// Every reason why this member may not serve now.
    #[inline]
    pub fn serving_state(&self) -> ServingState {
        self.0.serving_state()
    }

    /// Whether the administrator has given up the keys in etcd's v2 store.
    pub(crate) fn drops_v2_data(&self) -> bool {
        self.0.drops_v2_data
    }

    pub fn identity(&self) -> &Identity {
        &self.0.identity
    }

    pub fn status(&self) -> Arc<Status> {
        self.0.status.load_full()
    }

    /// The status, for a caller that does not keep it. Cheaper than [`Store::status`].
    pub(crate) fn status_ref(&self) -> Guard<Arc<Status>> {
        self.0.status.load()
    }

    /// Waits until the published status satisfies `ready`.
    pub async fn wait_status(&self, ready: impl Fn(&Status) -> bool) {
        let mut changes = self.changes();
        while !ready(&self.0.status.load()) {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Whether this member is the leader, as far as it knows.
    pub fn is_leader(&self) -> bool {
        self.0.status.load().is_leader()
    }

    /// Whether the driver has stopped.
    pub(crate) fn is_stopping(&self) -> bool {
        self.0.inbox.is_closed()
    }

    /// Notified whenever the role, leader, term or membership changes.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.changed.subscribe()
    }

    /// Queries the driver's state.
    ///
    /// # Errors
    /// The server is stopping.
    pub async fn inspect(&self) -> Result<Inspection, ApiError> {
        let (sender, receiver) = oneshot::channel();
        if !self.0.inbox.push(Input::Inspect(sender)) {
            return Err(ApiError::Stopped);
        }
        receiver.await.map_err(|_| ApiError::Stopped)
    }

    pub fn membership(&self) -> Arc<Membership> {
        self.0.membership.load_full()
    }

    /// The members, sorted by id.
    pub fn members(&self) -> Vec<pb::Member> {
        self.0.membership.load().members().map(|member| member.to_etcd()).collect()
    }

    /// A response header of this member; 0 = the current revision.
    pub fn header(&self, revision: i64) -> pb::ResponseHeader {
        let status = self.0.status.load();
        pb::ResponseHeader {
            cluster_id: self.0.identity.cluster_id,
            member_id: self.0.identity.member_id,
            revision: if revision == 0 { status.revision } else { revision },
            raft_term: status.term,
        }
    }

    pub fn limits(&self) -> Limits {
        **self.0.limits.load()
    }

    pub fn set_limits(&self, limits: Limits) {
        self.0.limits.store(Arc::new(limits));
    }

    /// The current heartbeat interval and election timeout.
    pub fn timers(&self) -> Timers {
        **self.0.timers.load()
    }

    /// Applies new timers without restarting raft. The caller must persist them first.
    ///
    /// # Errors
    /// The server is stopping.
    pub async fn set_timers(&self, timers: Timers) -> Result<(), ApiError> {
        let (done, changed) = oneshot::channel();
        if !self.0.inbox.push(Input::SetTimers { timers, done }) {
            return Err(ApiError::Stopped);
        }
        changed.await.map_err(|_| ApiError::Stopped)
    }

    pub fn election_timeout(&self) -> Duration {
        self.timers().election
    }

    /// How long a proposal or a linearizable read may take.
    pub fn request_timeout(&self) -> Duration {
        REQUEST_TIMEOUT_BASE + 2 * self.election_timeout()
    }

    pub fn access(&self) -> &Access {
        &self.0.access
    }

    /// Users and roles as this member last applied them.
    pub fn auth(&self) -> Arc<Auth> {
        self.0.access.auth()
    }

    /// A caller for `user` at this auth revision. Used for work done long after the user's request, when the token may have expired.
    pub fn known_to(auth: &Auth, user: &str) -> Caller {
        match user {
            "" => Caller::default(),
            user => Caller { user: user.to_owned(), auth_revision: auth.revision() },
        }
    }

    pub fn watch_hub(&self) -> &WatchHub {
        &self.0.watch_hub
    }

    /// The hashes of the last compactions.
    pub fn compaction_hashes(&self) -> &CompactionHashes {
        &self.0.witness
    }

    /// The hashes of the applied state.
    pub(crate) fn integrity_report(&self) -> Report {
        Report::clone(&self.0.integrity.load())
    }

    pub fn lessor(&self) -> &Lessor {
        &self.0.lessor
    }

    pub(crate) fn standby(&self) -> &Standby {
        &self.0.standby
    }

    pub fn peers(&self) -> &Peers {
        &self.0.peers
    }

    /// The budget for memory that is held on behalf of clients and peers.
    pub fn budget(&self) -> &Arc<Budget> {
        &self.0.budget
    }

    /// How much background work currently delays writes.
    pub(crate) fn write_pressure(&self) -> &WritePressure {
        &self.0.write_pressure
    }

    pub fn backend(&self) -> Arc<Backend> {
        self.0.backend.load_full()
    }

    pub(crate) fn inbox(&self) -> &Inbox {
        &self.0.inbox
    }

    pub(crate) fn proposals(&self) -> &Proposals {
        &self.0.proposals
    }

    /// The number of proposals that wait to be applied.
    pub fn pending_proposals(&self) -> usize {
        self.0.proposals.pending()
    }

    pub(crate) fn read_waiters(&self) -> &ReadWaiters {
        &self.0.read_waiters
    }

    /// Passes a view from just after each compaction to the streams of the change log.
    pub(crate) fn compacted_views(&self) -> &broadcast::Sender<Arc<Snapshot>> {
        &self.0.compacted_views
    }

    pub(crate) fn retention(&self) -> &Retention {
        &self.0.retention
    }

    pub(crate) fn exports(&self) -> &Exports {
        &self.0.exports
    }

    /// The maximum age and size of the retained history; `None` if none is retained.
    pub(crate) fn retention_limits(&self, view: &ReadView) -> Result<Option<(std::time::Duration, u64)>, mvcc::Error> {
        let default_bytes = self.limits().quota_bytes.unwrap_or(RETAINED_BYTES_DEFAULT);
        Ok(self.0.retention.limits(&history::RetentionSettings::load(view)?, default_bytes))
    }

    /// The revisions that history reads may use in a view.
    pub(crate) fn readable(&self, view: &ReadView) -> Result<Readable, mvcc::Error> {
        let retain_from = self.0.retention.retain_from(&history::RetentionSettings::load(view)?);
        let oldest = history::oldest_revision(view, &view.state, retain_from)?;
        Ok(Readable { oldest, newest: view.state.revision })
    }

    /// The counters for `quoratectl top`.
    pub(crate) fn activity(&self) -> &Activity {
        &self.0.activity
    }

    /// The runtime for background tasks.
    pub(crate) fn runtime(&self) -> &Handle {
        &self.0.runtime
    }

    /// `None` while tracing is off.
    pub(crate) fn traces(&self) -> Option<&Arc<WriteTraces>> {
        self.0.traces.as_ref()
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }
}
