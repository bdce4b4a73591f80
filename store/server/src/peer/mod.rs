//! The peer transport: long-lived connections with a versioned handshake and a custom frame format. Snapshots use a
//! separate connection, so that heartbeats never wait behind one.
//!
//! Each member dials the others (`outgoing`) and accepts their connections (`incoming`). A connection (`line`) carries
//! frames in both directions, so one per pair of members is enough, and `route` chooses which of the two to send on.
//! `receive` dispatches incoming frames. After its handshake, such a connection runs on the driver's thread
//! (`raft/driver/runtime`).
//!
//! Every queue is bounded. A message that does not fit is dropped and the peer is reported to raft as unreachable,
//! which raft expects of a network.

mod absence;
pub(crate) mod bootstrapping;
mod connection;
mod converting;
mod frame;
pub mod handshake;
pub mod inbox;
mod incoming;
mod line;
mod local;
mod mixed;
mod outgoing;
mod queue;
mod receive;
mod removed_etcd;
mod route;
mod schedule;
mod snapshots;
mod socket;
mod stall;
mod tcp_connect;
mod tcp_keepalive;
#[cfg(test)]
mod tests;
mod timeline;
mod transit;

pub use crate::compat::in_peer::*;
pub use crate::telemetry::link::Link;
pub(crate) use absence::{ensure_absent, ensure_absent_elsewhere};
pub use connection::{Error as ConnectError, Stream, connect, discover};
pub(crate) use connection::{describe, etcd_configuration, etcd_versions, open_http};
pub(crate) use converting::Converting;
pub use frame::{Call, DecodeError, DiskSpaceReport, Frame, Reply};
pub use incoming::{PeerListener, serve};
pub use local::{Answered, Local};
pub(crate) use mixed::{EtcdTransport, Phase, Promise};
pub(crate) use receive::deliver;
pub use schedule::{Schedule, due};
pub use snapshots::Snapshots;
pub use stall::{Stall, StallDetector};
pub use timeline::Mismatch;
pub(crate) use timeline::Report;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use quorate_api::Error as ApiError;
use quorate_core::command::CommandId;
use quorate_core::log::{MemberId, Term};
use quorate_core::membership::{Membership, PeerAnnouncement, Reach};
use quorate_core::node::{Event, Proposal};
use quorate_core::replica::Message;
use quorate_trace::TraceContext;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::task::AbortOnDropHandle;

use crate::peer::inbox::Input;
use crate::telemetry::write_traces::WriteTraces;
use queue::Queue;
use route::Route;

/// Maximum number of calls that concurrently wait for a reply.
const CALLS_MAX: usize = 65_536;
/// Maximum number of queued calls from other members.
const INCOMING_CALLS_MAX: usize = 1_024;
/// Maximum number of queued incoming snapshots. One is received at a time.
const INCOMING_SNAPSHOTS_MAX: usize = 4;
/// How long a follower has to connect after it was asked to fetch a snapshot: enough for several attempts.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// A call from another member that awaits a reply.
pub struct IncomingCall {
    pub from: MemberId,
    pub call: Call,
    pub reply: oneshot::Sender<Reply>,
}

/// A snapshot that another member wants to send.
pub struct IncomingSnapshot {
    pub from: MemberId,
    pub stream: Stream,
}

/// Incoming calls and snapshots, for the components that handle them.
pub struct Requests {
    pub calls: mpsc::Receiver<IncomingCall>,
    pub snapshots: mpsc::Receiver<IncomingSnapshot>,
}

/// The sending ends of `Requests`, used by the connections.
struct RequestSenders {
    calls: mpsc::Sender<IncomingCall>,
    snapshots: mpsc::Sender<IncomingSnapshot>,
}

/// Adds a sample to the estimate of the network's round trip. CPU contention and queues only add delay, so the estimate falls immediately and
/// rises slowly: it needs at least a dozen consecutive longer samples to quadruple.
fn baseline(estimate: Duration, sample: Duration) -> Duration {
    if estimate.is_zero() { sample } else { sample.min(estimate * 9 / 8) }
}

struct Peer {
    /// The URLs to use for the next connection attempt.
    urls: watch::Sender<Vec<String>>,
    queue: Queue,
    route: Arc<Route>,
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.route.leave();
    }
}

/// The peers of this member. Cheap to clone.
#[derive(Clone)]
pub struct Peers(Arc<Shared>);

/// Pending calls by number: the target member, and the waiter.
type Calls = HashMap<u64, (MemberId, oneshot::Sender<Reply>)>;

struct Shared {
    local: Arc<Local>,
    runtime: Handle,
    /// The runtime in which connections exchange frames.
    lines: Handle,
    peers: RwLock<BTreeMap<MemberId, Peer>>,
    reach: Mutex<Reach>,
    links: Arc<Links>,
    calls: Mutex<Calls>,
    next_call: AtomicU64,
    request_senders: RequestSenders,
    /// Snapshot senders that wait for a member to connect and fetch the snapshot.
    fetches: Mutex<HashMap<MemberId, oneshot::Sender<Stream>>>,
    /// The last snapshot that this member had no space for. Notified at each of the leader's attempts.
    snapshot_shortage: watch::Sender<SpaceShortage>,
    is_dialed: watch::Sender<bool>,
    /// Notified when the set of peers changes.
    changed: watch::Sender<()>,
    /// Receives the traces that peers announce. Unset while tracing is off.
    traces: OnceLock<Arc<WriteTraces>>,
    mode: mixed::Mode,
}

/// The space that a snapshot needs, and the smaller amount that is free.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SpaceShortage {
    pub needed_bytes: u64,
    pub free_bytes: u64,
    /// `None` if there is no shortage.
    pub found: Option<std::time::Instant>,
}

/// Links by member, written by the connections' tasks.
#[derive(Default)]
pub(crate) struct Links(Mutex<BTreeMap<MemberId, Link>>);

impl Links {
    pub(crate) fn update(&self, id: MemberId, change: impl FnOnce(&mut Link)) {
        change(self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(id).or_default());
    }

    fn clear(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Like `update`, but does nothing if the peer has left the configuration.
    pub(crate) fn update_known(&self, id: MemberId, change: impl FnOnce(&mut Link)) {
        if let Some(link) = self.0.lock().unwrap_or_else(PoisonError::into_inner).get_mut(&id) {
            change(link);
        }
    }
}

impl Peers {
    /// Runs all connections in one runtime.
    pub fn new(local: Arc<Local>, runtime: Handle) -> (Peers, Requests) {
        Peers::with_lines_in(runtime.clone(), local, runtime)
    }

    /// Frames are exchanged in `lines`. Handshakes and snapshots run in `runtime`.
    pub fn with_lines_in(lines: Handle, local: Arc<Local>, runtime: Handle) -> (Peers, Requests) {
        let (call_sender, calls) = mpsc::channel(INCOMING_CALLS_MAX);
        let (snapshot_sender, snapshots) = mpsc::channel(INCOMING_SNAPSHOTS_MAX);
        // Start above the previous process's call numbers, because a reply to one of its calls may still arrive.
        let next_call = AtomicU64::new(local.boot);
        let peers = Peers(Arc::new(Shared {
            local,
            runtime,
            lines,
            peers: RwLock::default(),
            reach: Mutex::default(),
            links: Arc::default(),
            calls: Mutex::default(),
            next_call,
            request_senders: RequestSenders { calls: call_sender, snapshots: snapshot_sender },
            fetches: Mutex::default(),
            snapshot_shortage: watch::Sender::default(),
            is_dialed: watch::Sender::new(false),
            changed: watch::Sender::new(()),
            traces: OnceLock::new(),
            mode: mixed::Mode::default(),
        }));
        (peers, Requests { calls, snapshots })
    }

    pub fn local(&self) -> &Arc<Local> {
        &self.0.local
    }

    /// Changes whenever this member rejects a snapshot for lack of space.
    pub(crate) fn snapshot_shortage(&self) -> watch::Receiver<SpaceShortage> {
        self.0.snapshot_shortage.subscribe()
    }

    pub(crate) fn links(&self) -> &Links {
        &self.0.links
    }

    fn requests(&self) -> &RequestSenders {
        &self.0.request_senders
    }

    /// Connects to the members of a configuration and disconnects from removed ones. New URLs take effect at the next
    /// connection attempt; a working connection is kept. Called by the storage thread when the configuration changes.
    pub fn update(&self, membership: &Membership) {
        self.0.local.membership.rcu(|earlier| {
            let mut membership = membership.clone();
            membership.remember_disks(earlier);
            membership
        });
        self.sync_peers();
    }

    /// Disconnects from all peers after the driver has stopped, because the process may keep running.
    pub fn leave_all(&self) {
        self.set_etcd_transport(None);
    }

    /// Records a caller's URLs until the returned guard is dropped. Returns `None` if there are too many callers.
    fn visit(&self, id: MemberId, word: PeerAnnouncement) -> Option<Visit> {
        let visit = self.reach().arrived(id, word)?;
        self.sync_peers();
        Some(Visit { peers: self.clone(), id, visit })
    }

    fn reach(&self) -> MutexGuard<'_, Reach> {
        self.0.reach.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn sync_peers(&self) {
        // Compute the wanted peers under the lock, so that the later of two concurrent callers sees both changes.
        let mut peers = self.0.peers.write().unwrap_or_else(PoisonError::into_inner);
        let (this, membership, reach) = (self.0.local.member_id, self.0.local.membership.load(), self.reach());
        let has_stopped = self.0.local.inbox.is_closed();
        let reached = if has_stopped { BTreeSet::new() } else { reach.ids(this, &membership) };
        let is_mixed = self.is_mixed();
        if let Some(transport) = self.etcd_transport().filter(|_| is_mixed) {
            // The transport reports a connection only once, and may do so immediately.
            reached.iter().for_each(|id| self.0.links.update(*id, |_| {}));
            transport.set_members(&membership);
        }
        peers.retain(|id, _| reached.contains(id));
        for &id in reached.iter().filter(|_| !is_mixed) {
            let urls = reach.urls(this, &membership, id);
            let peer = peers.entry(id).or_insert_with(|| self.start(id, urls.to_vec()));
            peer.urls.send_if_modified(|known| {
                let is_new = *known != urls;
                if is_new {
                    *known = urls.to_vec();
                }
                is_new
            });
        }
        let mut links = self.0.links.0.lock().unwrap_or_else(PoisonError::into_inner);
        links.retain(|id, _| reached.contains(id));
        self.0.changed.send_replace(());
    }

    fn start(&self, id: MemberId, urls: Vec<String>) -> Peer {
        let Shared { local, links, runtime, .. } = &*self.0;
        links.update(id, |_| {});
        let (queue, frames) = Queue::new();
        let route = Arc::new(Route::new(id, local.clone(), links.clone(), frames));
        let urls = watch::Sender::new(urls);
        runtime.spawn(outgoing::run(self.clone(), id, urls.subscribe(), route.clone()));
        Peer { urls, queue, route }
    }

    /// Runs a connection's frame exchange in the `lines` runtime, until it ends or the caller drops the future. A
    /// shutdown of that runtime counts as a closed connection.
    async fn carry(
        &self,
        exchange: impl Future<Output = Result<(), handshake::Error>> + Send + 'static,
    ) -> Result<(), handshake::Error> {
        match AbortOnDropHandle::new(self.0.lines.spawn(exchange)).await {
            Ok(ended) => ended,
            Err(error) => error.try_into_panic().map_or(Ok(()), |panic| std::panic::resume_unwind(panic)),
        }
    }

    /// The route to a member; `None` if it is not currently a peer.
    fn route(&self, id: MemberId) -> Option<Arc<Route>> {
        let peers = self.0.peers.read().unwrap_or_else(PoisonError::into_inner);
        peers.get(&id).map(|peer| peer.route.clone())
    }

    /// Notified when the set of peers changes.
    fn changes(&self) -> watch::Receiver<()> {
        self.0.changed.subscribe()
    }

    /// The URLs at which a member is dialled.
    fn dialled_urls(&self, id: MemberId) -> Vec<String> {
        self.reach().urls(self.0.local.member_id, &self.0.local.membership.load(), id).to_vec()
    }

    /// Queues a frame; false when it was dropped.
    pub(crate) fn queue(&self, to: MemberId, frame: Frame) -> bool {
        let peers = self.0.peers.read().unwrap_or_else(PoisonError::into_inner);
        let queued = peers.get(&to).is_some_and(|peer| peer.queue.push(frame, &self.0.local.budget));
        if !queued {
            self.0.local.metrics.peers.not_sent(to, 1);
        }
        queued
    }

    /// Sends a raft message, or reports its recipient to raft as unreachable.
    pub fn send(&self, message: Message) {
        if self.is_mixed() || message.is_proposal() {
            if let Some(transport) = self.etcd_transport() {
                transport.send(message);
            }
            return;
        }
        let (to, is_append) = (message.to(), message.is_append());
        if !self.queue(to, Frame::Raft(message)) {
            self.0.links.update_known(to, |link| link.dropped_appends += u64::from(is_append));
            self.0.local.inbox.push(Input::Event(Event::Unreachable { id: to }));
        }
    }

    /// Forwards proposals to the leader. Proposals that cannot be queued were not sent, so they are returned to the
    /// driver.
    pub fn forward(&self, to: MemberId, sequence: u64, term: Term, proposals: Vec<Proposal>) {
        let frame = Frame::Forward { sequence, term, proposals: proposals.clone() };
        if !self.queue(to, frame) {
            self.0.local.inbox.push(Input::Event(Event::Refused { proposals }));
        }
    }

    /// Returns proposals to the member that forwarded them. If this frame is lost, their clients time out.
    pub fn reject(&self, to: MemberId, proposals: Vec<Proposal>) {
        let _ = self.queue(to, Frame::Refused { proposals });
    }

    /// Sends a report to a connected peer. One that waited for a connection would be outdated.
    pub(crate) fn report_health(&self, to: MemberId, report: quorate_core::health::Report) {
        let mut is_connected = false;
        self.0.links.update_known(to, |link| is_connected = link.connected_since.is_some());
        if is_connected && !self.is_mixed() {
            self.queue(to, Frame::Health(report));
        }
    }

    /// Passes the traces that peers announce to `traces`. Only the first call has an effect.
    pub(crate) fn trace_into(&self, traces: Arc<WriteTraces>) {
        self.0.traces.get_or_init(|| traces);
    }

    /// Notifies the peers that `includes` selects that a command is traced. Call this before the command is sent to them.
    pub(crate) fn announce_trace(&self, id: CommandId, context: &TraceContext, includes: impl Fn(MemberId) -> bool) {
        let peers = self.0.peers.read().unwrap_or_else(PoisonError::into_inner);
        for (_, peer) in peers.iter().filter(|(member, _)| includes(**member)) {
            // A dropped announcement only loses that peer's spans.
            let _ = peer.queue.push(Frame::Trace { id, traceparent: context.traceparent() }, &self.0.local.budget);
        }
    }

    fn calls(&self) -> MutexGuard<'_, Calls> {
        self.0.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls a member and waits for its reply, for as long as its connections stay open.
    ///
    /// # Errors
    /// The member is not connected or has disconnected, too many calls are pending, or the call timed out.
    pub async fn call(&self, to: MemberId, call: Call, timeout: Duration) -> Result<Reply, ApiError> {
        if self.is_mixed() {
            return Box::pin(self.call_as_etcd(to, call, timeout)).await;
        }
        let number = self.0.next_call.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = oneshot::channel();
        {
            let mut calls = self.calls();
            if calls.len() >= CALLS_MAX {
                return Err(ApiError::RequestTooManyRequests);
            }
            calls.insert(number, (to, sender));
        }
        let _forget = CallGuard { peers: self, number };
        // Checked after the call is registered, so that a connection that closes from now on fails the call.
        let is_connected = self.all_links().get(&to).is_some_and(|link| link.connected_since.is_some());
        if !is_connected || !self.queue(to, Frame::Call { number, call }) {
            return Err(ApiError::TimeoutDueToConnectionLost);
        }
        match tokio::time::timeout(timeout, receiver).await {
            Ok(Ok(Reply::Failed(error))) => Err(error),
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(_)) | Err(_) => Err(ApiError::TimeoutDueToConnectionLost),
        }
    }

    pub(crate) fn replied(&self, number: u64, reply: Reply) {
        if let Some((_, sender)) = self.calls().remove(&number) {
            let _ = sender.send(reply);
        }
    }

    /// Records the round-trip time of a ping.
    fn measured(&self, id: MemberId, now: Duration) {
        self.0.local.metrics.peers.round_trip(id, now);
        self.0.links.update_known(id, |link| {
            link.round_trip = baseline(link.round_trip, now);
            link.round_trips.record(now.as_secs_f64() * 1e3);
        });
    }

    fn fetches(&self) -> MutexGuard<'_, HashMap<MemberId, oneshot::Sender<Stream>>> {
        self.0.fetches.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks a member that cannot be dialled to open the snapshot connection itself. Returns `None` if it does not.
    async fn ask_to_fetch(&self, to: MemberId) -> Option<Stream> {
        if self.all_links().get(&to).is_none_or(|link| link.protocol < handshake::PROTOCOL_BOTH_WAYS) {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        self.fetches().insert(to, sender);
        if !self.queue(to, Frame::FetchSnapshot) {
            return None;
        }
        tokio::time::timeout(FETCH_TIMEOUT, receiver).await.ok()?.ok()
    }

    /// Hands over the snapshot connection that a member opened. The connection is closed if no sender waits for it any
    /// more.
    fn fetched(&self, from: MemberId, stream: Stream) {
        if let Some(waits) = self.fetches().remove(&from) {
            let _ = waits.send(stream);
        }
    }

    /// The connected peers, and how long each has been connected.
    pub fn connected(&self) -> BTreeMap<MemberId, Duration> {
        let links = self.all_links().into_iter();
        links.filter_map(|(id, link)| Some((id, link.connected_since?.elapsed()))).collect()
    }

    /// The connection state of every peer.
    pub fn all_links(&self) -> BTreeMap<MemberId, Link> {
        self.0.links.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether a peer has found this process at the member's URL. If not, it may run on a copy of the data directory, next to the original.
    pub(crate) fn is_dialed(&self) -> watch::Receiver<bool> {
        self.0.is_dialed.subscribe()
    }

    /// Whether a member can be asked for its hashes.
    pub fn speaks_integrity(&self, id: MemberId) -> bool {
        self.all_links().get(&id).is_some_and(|link| link.protocol >= handshake::PROTOCOL_INTEGRITY)
    }

    /// Describes a recent lack of space for a Raft snapshot.
    pub(crate) fn snapshot_rejection(&self) -> Option<String> {
        /// Longer than the leader's backoff between two offers.
        const RECENT: Duration = Duration::from_secs(120);
        let SpaceShortage { needed_bytes, free_bytes, found } = *self.0.snapshot_shortage.borrow();
        found.filter(|found| found.elapsed() < RECENT).map(|_| {
            let (needed, free) = (needed_bytes.div_ceil(1 << 20), free_bytes >> 20);
            format!("the leader's snapshot needs {needed} MiB, but its volume has {free} MiB free")
        })
    }

    pub(crate) fn serves_exports(&self, id: MemberId) -> bool {
        self.all_links().get(&id).is_some_and(|link| link.protocol >= handshake::PROTOCOL_EXPORTS)
    }

    /// Whether a member can currently be asked about its free disk space.
    pub fn reports_disk_space(&self, id: MemberId) -> bool {
        let reports = |link: &Link| link.connected_since.is_some() && link.protocol >= handshake::PROTOCOL_DISK_ROOM;
        self.all_links().get(&id).is_some_and(reports)
    }

    /// The name of a member of the current configuration, for logs.
    fn name(&self, id: MemberId) -> Option<String> {
        self.0.local.membership.load().get(id).map(|member| member.name.clone())
    }

    /// The peer URLs of a member of the current configuration.
    pub fn urls(&self, id: MemberId) -> Vec<String> {
        let membership = self.0.local.membership.load();
        membership.get(id).map(|member| member.peer_urls.clone()).unwrap_or_default()
    }
}

/// Keeps a caller's announced URLs registered for as long as its connection is open.
struct Visit {
    peers: Peers,
    id: MemberId,
    visit: u64,
}

impl Drop for Visit {
    fn drop(&mut self) {
        self.peers.reach().left(self.id, self.visit);
        self.peers.sync_peers();
    }
}

/// Fails all calls to a peer when one of its connections closes, because a call or its reply may have been in flight on
/// it. It is dropped after the connection's `Lane`, so that a later call finds either no connection or another one.
struct Hangup<'a> {
    peers: &'a Peers,
    id: MemberId,
}

impl Drop for Hangup<'_> {
    fn drop(&mut self) {
        self.peers.calls().retain(|_, (to, _)| *to != self.id);
    }
}

/// Unregisters a call when its caller stops waiting.
struct CallGuard<'a> {
    peers: &'a Peers,
    number: u64,
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        self.peers.calls().remove(&self.number);
    }
}
