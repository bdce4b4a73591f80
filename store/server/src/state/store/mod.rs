//! `Store`, the handle that every RPC uses. This file covers proposals and access to the state; the submodules cover
//! the rest.
//!
//! The handle owns no state except waiters. The driver owns raft, the storage thread owns the applied state, and both
//! publish what other threads may read.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;
use quorate_core::apply::Response;
use quorate_core::auth::Caller;
use quorate_core::command::{self, Command, CommandId, Request};
use quorate_core::integrity::Report;
use quorate_core::membership::Membership;
use quorate_core::node::{Event, Payload, Proposal};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, broadcast, watch};

use crate::config::Timers;
use crate::peer::Peers;
use crate::peer::inbox::{Inbox, Input, Offered};
use crate::state::auth::Access;
use crate::state::compaction_hashes::CompactionHashes;
use crate::state::lease::Lessor;
use crate::state::retention::Retention;
use crate::state::standby::Standby;
use crate::state::waiters::{Proposals, ReadWaiters};
use crate::state::watch::WatchHub;
use crate::storage::rocksdb::{Backend, Snapshot};
use crate::sys::memory::{Budget, ReadAllowance};
use crate::sys::write_pressure::WritePressure;
use crate::telemetry::activity::Activity;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::write_traces::{TracedWrite, WriteTraces};

mod access;
mod calls;
mod cluster;
mod confirm;
mod corruption;
mod deadline;
mod forward;
mod history;
mod live;
mod no_space;
mod publish;
mod quota;
mod reclaim;
mod serving_state;
mod status;
mod write_timeout;

pub use access::Permit;
pub use deadline::{timeout_left, within};
pub(crate) use history::{as_undo, on_behalf_of};
pub use live::FENCED;
pub use no_space::NoSpaceAlarm;
pub use serving_state::ServingState;
pub use status::{DiskFull, Identity, Limits, ReadView, Status};
use write_timeout::Begun;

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
    /// Notified when the role, leader, readiness or applied state changes (`tell_changes`).
    pub changed: watch::Sender<u64>,
    pub standing: watch::Sender<ServingState>,
    pub membership: ArcSwap<Membership>,
    /// The hashes of the applied state, which members compare.
    pub integrity: ArcSwap<Report>,
    pub no_space: NoSpaceAlarm,
    /// Held by the running defragmentation.
    pub defragments: Arc<Mutex<()>>,
    /// Replaced when a snapshot is installed.
    pub backend: ArcSwap<Backend>,
    pub limits: ArcSwap<Limits>,
    pub timers: ArcSwap<Timers>,
    /// Whether the operator has fenced this member off from raft (`live`).
    pub fenced: AtomicBool,
    /// Whether this member's data is known to be corrupt (`damage`).
    pub damaged: AtomicBool,
    /// Whether this member is waiting for the leader's data, and applies nothing until it has it (`damage`).
    pub rebuilding: AtomicBool,
    /// Whether clients are served: this member has joined the cluster, or has stopped waiting for the others
    /// (`member/ready`).
    pub open: AtomicBool,
    pub strict_reconfig: bool,
    pub learners_max: u32,
    pub watch_hub: WatchHub,
    pub witness: CompactionHashes,
    /// A view from just after each compaction, before its sweep. A change log stream that lags slightly continues from
    /// it.
    pub(crate) compacted_views: broadcast::Sender<Arc<Snapshot>>,
    pub lessor: Lessor,
    pub access: Access,
    pub(crate) standby: Standby,
    pub(crate) retention: Retention,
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

impl From<Arc<Inner>> for Store {
    fn from(inner: Arc<Inner>) -> Store {
        Store(inner)
    }
}

/// Who waits for a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    Client,
    Member,
}

impl Store {
    pub fn identity(&self) -> &Identity {
        &self.0.identity
    }

    pub fn status(&self) -> Arc<Status> {
        self.0.status.load_full()
    }

    /// Whether this member is the leader, as far as it knows.
    pub fn is_leader(&self) -> bool {
        self.0.status.load().is_leader()
    }

    pub fn is_learner(&self) -> bool {
        self.0.status.load().is_learner
    }

    /// Notified whenever the role, leader, term or membership changes.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.changed.subscribe()
    }

    pub fn membership(&self) -> Arc<Membership> {
        self.0.membership.load_full()
    }

    /// The members, sorted by id.
    pub fn members(&self) -> Vec<pb::Member> {
        self.0.membership.load().members().map(|member| member.to_etcd()).collect()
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

    pub fn election_timeout(&self) -> Duration {
        self.timers().election
    }

    /// How long a proposal or a linearizable read may take.
    pub fn request_timeout(&self) -> Duration {
        REQUEST_TIMEOUT_BASE + 2 * self.election_timeout()
    }

    pub fn watch_hub(&self) -> &WatchHub {
        &self.0.watch_hub
    }

    /// The hashes of the last compactions.
    pub fn witness(&self) -> &CompactionHashes {
        &self.0.witness
    }

    pub fn lessor(&self) -> &Lessor {
        &self.0.lessor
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

    /// The number of proposals that wait to be applied.
    pub fn pending_proposals(&self) -> usize {
        self.0.proposals.pending()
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

    /// A snapshot of the current database.
    ///
    /// # Errors
    /// The database failed. This is reported like an internal error in etcd.
    pub fn view(&self) -> Result<ReadView, ApiError> {
        let snapshot = self.0.backend.load().snapshot();
        let state = snapshot.state().map_err(|error| ApiError::Unmapped(error.to_string()))?;
        Ok(ReadView { snapshot, state, room: ReadAllowance::new(&self.0.budget) })
    }

    /// Replicates a command for the current request's client, and waits until this member has applied it. The command
    /// is proposed at most once, and never after the caller has stopped waiting. Once handed to raft it may still take
    /// effect, so the outcome is unknown after a timeout.
    ///
    /// # Errors
    /// The command failed, was denied or is too large, there are too many requests or no space, or it timed out.
    pub async fn propose(&self, request: Request) -> Result<Response, ApiError> {
        // Checked again when the proposal is registered. Here it spares the client a wait for permissions or the quota.
        self.refuse_if_not_applying()?;
        let caller = self.authorize(&request).await?;
        // A new standby's state machine would accept this until the source is reached, and the cluster could then never be seeded.
        if matches!(request, Request::Auth(_)) && self.0.standby.is_standby() {
            return Err(quorate_core::standby::rejection());
        }
        if self.may_forward(&request) {
            self.refuse_undo_on_standby()?;
            return Box::pin(self.propose_or_forward(caller, request)).await;
        }
        self.refuse_over_quota(&request).await?;
        self.propose_unchecked(caller, request).await
    }

    /// Sends a client to another member if this one would not learn the result of its proposal.
    fn refuse_if_not_applying(&self) -> Result<(), ApiError> {
        match self.0.status.load().is_left_behind() || self.is_rebuilding() {
            true => Err(ApiError::NoConnection),
            false => Ok(()),
        }
    }

    /// Like `propose`, for this member's internal commands, which need no permission.
    ///
    /// # Errors
    /// As `propose`.
    pub async fn propose_own(&self, request: Request) -> Result<Response, ApiError> {
        self.submit(Caller::MEMBER, request, Origin::Member).await
    }

    /// Like `propose`, for a caller whose request has already finished. Permissions are checked when the command is
    /// applied.
    ///
    /// # Errors
    /// As `propose`.
    pub async fn propose_for(&self, caller: Caller, request: Request) -> Result<Response, ApiError> {
        if self.may_forward(&request) {
            return Box::pin(self.propose_or_forward(caller, request)).await;
        }
        self.propose_unchecked(caller, request).await
    }

    /// Whether the request goes to this member's source if the cluster is a standby. Alarms, logins and purges concern this cluster, and users
    /// are changed only in the source.
    fn may_forward(&self, request: &Request) -> bool {
        self.0.standby.source().is_some()
            && !matches!(
                request,
                Request::Alarm(_) | Request::Auth(_) | Request::Downgrade { .. } | Request::PurgeHistory { .. }
            )
    }

    /// The status, for a caller that does not keep it. Cheaper than [`Store::status`].
    pub(crate) fn status_ref(&self) -> Guard<Arc<Status>> {
        self.0.status.load()
    }

    /// Whether the driver has stopped.
    pub(crate) fn is_stopping(&self) -> bool {
        self.0.inbox.is_closed()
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

    fn propose_unchecked(&self, caller: Caller, request: Request) -> impl Future<Output = Result<Response, ApiError>> {
        self.submit(caller, request, Origin::Client)
    }

    /// Not an `async fn`, because its future would then hold the request while the client waits.
    fn submit(
        &self,
        caller: Caller,
        request: Request,
        origin: Origin,
    ) -> impl Future<Output = Result<Response, ApiError>> {
        let timed = request.etcds_name().map(|kind| self.0.metrics.server.request(kind));
        let encoded = self.encode(caller, request);
        async move {
            let answer = match encoded {
                Ok((id, data)) => self.replicate(id, data, origin).await,
                Err(error) => Err(error),
            };
            if let Some(timed) = timed {
                timed.ended(answer.is_ok());
            }
            answer
        }
    }

    fn encode(&self, caller: Caller, request: Request) -> Result<(CommandId, bytes::Bytes), ApiError> {
        self.refuse_fenced()?;
        let id = self.next_id();
        let Caller { user, auth_revision } = caller;
        // The source of a standby may allow larger requests than this cluster.
        let is_limited = !matches!(request, Request::Standby(_));
        // The request is dropped here and not kept while its client waits, because its keys and values share memory with everything else
        // that the connection has read.
        let data = command::encode(&Command { id, user, auth_revision, origin: self.origin_of(&request), request });
        if is_limited
            && command::counted_bytes(&data, self.0.identity.member_id) > self.0.limits.load().request_bytes_max
        {
            return Err(ApiError::RequestTooLarge);
        }
        Ok((id, data))
    }

    async fn replicate(&self, id: CommandId, data: bytes::Bytes, origin: Origin) -> Result<Response, ApiError> {
        let _traced = self.trace(id);
        let turn = self.while_applying(self.0.budget.proposal_turn(data.len())).await?;
        if turn.is_some() {
            // The member may have been fenced during the wait.
            self.refuse_fenced()?;
        }
        let (begun, until) = (Begun::now(&self.0.status.load()), self.deadline());
        let (waiting, answer) = self.0.proposals.wait(&self.0.inbox, id, until);
        if origin == Origin::Client {
            // A rebuild fails only the proposals that are registered when it starts.
            self.refuse_if_not_applying()?;
        }
        let patience_ms = Some(waiting.patience_ms());
        self.hand_over(Proposal { id, payload: Payload::Command(data), patience_ms }).await?;
        let counted = self.0.metrics.server.proposal();
        match tokio::time::timeout_at(until, answer).await {
            Ok(Ok(result)) => {
                counted.answered();
                waiting.settled();
                result
            }
            Ok(Err(_)) => Err(ApiError::Stopped),
            Err(_) => Err(begun.overdue(&self.0.status.load())),
        }
    }

    /// If the current call is traced, starts the spans of its command here and on the peers.
    fn trace(&self, id: CommandId) -> Option<Box<TracedWrite>> {
        let write = self.traces()?.propose(id)?;
        // A leader that receives the command relays the announcement.
        let leader = Some(self.0.status.load().leader).filter(|leader| ![0, id.member].contains(leader));
        self.0.peers.announce_trace(id, write.context(), |peer| leader.is_none_or(|leader| peer == leader));
        Some(write)
    }

    fn next_id(&self) -> CommandId {
        let Identity { member_id, boot, .. } = self.0.identity;
        let counter = self.0.counter.fetch_add(1, Ordering::Relaxed) + 1;
        CommandId { member: member_id, boot, counter }
    }

    /// Passes a proposal to the driver. As in etcd, the proposal is rejected, with no effect, if too many are queued.
    async fn hand_over(&self, proposal: Proposal) -> Result<(), ApiError> {
        match self.0.inbox.propose(proposal).await {
            Offered::Taken => Ok(()),
            Offered::Full(_) => Err(ApiError::RequestTooManyRequests),
            Offered::Closed => Err(ApiError::Stopped),
        }
    }

    fn push(&self, event: Event) -> Result<(), ApiError> {
        if self.0.inbox.push(Input::Event(event)) { Ok(()) } else { Err(ApiError::Stopped) }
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
}
