//! The peer transport: long-lived connections with a versioned handshake and frames of our own, and a connection of their own for
//! snapshots, so that heartbeats never wait behind one.
//!
//! Each member dials the others (`outgoing`) and accepts their calls (`incoming`). On a connection (`line`) frames travel in both directions;
//! which of the two takes those for a peer is `route`'s to say, and one is enough. What comes is handed on by `receive`. After its
//! handshake such a connection runs on the driver's thread (`driver/runtime`).
//!
//! Every queue is bounded; what does not fit is dropped and reported to raft as unreachable, which is what raft expects of a network.

mod connection;
mod frame;
pub mod handshake;
mod incoming;
mod lifeline;
mod line;
mod local;
mod outgoing;
mod queue;
mod receive;
mod route;
mod schedule;
mod snapshots;
mod socket;
mod stall;
#[cfg(test)]
mod tests;
mod transit;

pub use connection::{Error as ConnectError, Stream, connect, discover};
pub use frame::{Call, DecodeError, DiskRoom, Frame, Reply};
pub use incoming::{Door, serve};
pub use local::{Answered, Local, Removal};
pub use schedule::{Schedule, due};
pub use snapshots::Snapshots;
pub use stall::{Stall, StallDetector};

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant};

use quorate_api::Error as ApiError;
use quorate_core::log::{MemberId, Term};
use quorate_core::membership::{Membership, Reach, Word};
use quorate_core::node::{Event, Proposal};
use quorate_core::replica::Message;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::task::AbortOnDropHandle;

use crate::inbox::Input;
use queue::Queue;
use route::Route;

/// Calls that wait for a reply of one peer at once.
const CALLS_MAX: usize = 65_536;
/// Calls of other members that wait to be answered.
const INCOMING_CALLS_MAX: usize = 1_024;
/// Snapshots that other members want to send; one is taken at a time.
const INCOMING_SNAPSHOTS_MAX: usize = 4;
/// So long a follower may take to fetch the snapshot that it was asked to: some tries to connect.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// A call of another member, to be answered.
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

/// What other members ask of this one, for whoever can do it.
pub struct Requests {
    pub calls: mpsc::Receiver<IncomingCall>,
    pub snapshots: mpsc::Receiver<IncomingSnapshot>,
}

/// The ends of `Requests` that connections put them in.
struct Asking {
    calls: mpsc::Sender<IncomingCall>,
    snapshots: mpsc::Sender<IncomingSnapshot>,
}

/// Adds a sample to the estimate of the network's round trip. CPU contention and queues only add delay, so the estimate falls immediately and
/// rises slowly: it needs at least a dozen consecutive longer samples to quadruple.
fn baseline(estimate: Duration, sample: Duration) -> Duration {
    if estimate.is_zero() { sample } else { sample.min(estimate * 9 / 8) }
}

/// What is known of the connection to one peer.
#[derive(Debug, Clone, Copy, Default)]
pub struct Link {
    /// Since when frames can be sent to it.
    pub connected_since: Option<Instant>,
    /// Round trip of the network, without queueing; zero before the first response.
    pub round_trip: Duration,
    pub sent_bytes: u64,
    pub received_bytes: u64,
    /// Highest feature level that the peer's binary knew when it last called, or said who it is; 0 before that.
    pub feature_level: u32,
    /// Highest protocol that it speaks, as it said then; 0 before that.
    pub protocol: u16,
}

struct Peer {
    /// Where it is dialled from the next time on.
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

/// Calls that wait for a reply, by number: whom they ask, and who waits.
type Calls = HashMap<u64, (MemberId, oneshot::Sender<Reply>)>;

struct Shared {
    local: Arc<Local>,
    runtime: Handle,
    /// Where connections exchange frames.
    lines: Handle,
    peers: RwLock<BTreeMap<MemberId, Peer>>,
    reach: Mutex<Reach>,
    links: Arc<Links>,
    calls: Mutex<Calls>,
    next_call: AtomicU64,
    asking: Asking,
    /// Who waits for a member to fetch its snapshot.
    fetches: Mutex<HashMap<MemberId, oneshot::Sender<Stream>>>,
    /// Notified when others are reached than before.
    changed: watch::Sender<()>,
}

/// Links by member, written by the connections' tasks.
#[derive(Default)]
pub(crate) struct Links(Mutex<BTreeMap<MemberId, Link>>);

impl Links {
    pub(crate) fn update(&self, id: MemberId, change: impl FnOnce(&mut Link)) {
        change(self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(id).or_default());
    }

    /// As `update`, of a peer that has not left the configuration meanwhile.
    pub(crate) fn update_known(&self, id: MemberId, change: impl FnOnce(&mut Link)) {
        if let Some(link) = self.0.lock().unwrap_or_else(PoisonError::into_inner).get_mut(&id) {
            change(link);
        }
    }
}

impl Peers {
    /// With all connections in one runtime.
    pub fn new(local: Arc<Local>, runtime: Handle) -> (Peers, Requests) {
        Peers::with_lines_in(runtime.clone(), local, runtime)
    }

    /// Frames are exchanged in `lines`. Handshakes and snapshots run in `runtime`.
    pub fn with_lines_in(lines: Handle, local: Arc<Local>, runtime: Handle) -> (Peers, Requests) {
        let (call_sender, calls) = mpsc::channel(INCOMING_CALLS_MAX);
        let (snapshot_sender, snapshots) = mpsc::channel(INCOMING_SNAPSHOTS_MAX);
        // Above the numbers of the process before: a reply to one of its calls may still come.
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
            asking: Asking { calls: call_sender, snapshots: snapshot_sender },
            fetches: Mutex::default(),
            changed: watch::Sender::new(()),
        }));
        (peers, Requests { calls, snapshots })
    }

    pub fn local(&self) -> &Arc<Local> {
        &self.0.local
    }

    pub(crate) fn links(&self) -> &Links {
        &self.0.links
    }

    fn requests(&self) -> &Asking {
        &self.0.asking
    }

    /// Connects to the members of a configuration and leaves those that are gone. A member's new URLs count when it is dialled the next time:
    /// a connection that works stays. Called by the storage thread when the configuration has changed.
    pub fn update(&self, membership: &Membership) {
        let mut membership = membership.clone();
        membership.remember_disks(&self.0.local.membership.load());
        self.0.local.membership.store(Arc::new(membership));
        self.connect_and_leave();
    }

    /// Leaves everybody, once the driver has stopped: the process may live longer.
    pub fn leave_all(&self) {
        self.connect_and_leave();
    }

    /// Notes where a caller is reached, until what is returned is dropped. `None` when too many call.
    fn visit(&self, id: MemberId, word: Word) -> Option<Visit> {
        let visit = self.reach().arrived(id, word)?;
        self.connect_and_leave();
        Some(Visit { peers: self.clone(), id, visit })
    }

    fn reach(&self) -> MutexGuard<'_, Reach> {
        self.0.reach.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connect_and_leave(&self) {
        // What is wanted is looked up with the peers locked, so that the last of two callers sees what both changed.
        let mut peers = self.0.peers.write().unwrap_or_else(PoisonError::into_inner);
        let (this, membership, reach) = (self.0.local.member_id, self.0.local.membership.load(), self.reach());
        let has_stopped = self.0.local.inbox.is_closed();
        let reached = if has_stopped { BTreeSet::new() } else { reach.ids(this, &membership) };
        peers.retain(|id, _| reached.contains(id));
        for id in reached {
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
        links.retain(|id, _| peers.contains_key(id));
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

    /// Lets a connection exchange frames in the runtime for that, until it ends or the caller stops waiting. The end of that runtime counts as
    /// hanging up.
    async fn carry(
        &self,
        exchange: impl Future<Output = Result<(), handshake::Error>> + Send + 'static,
    ) -> Result<(), handshake::Error> {
        match AbortOnDropHandle::new(self.0.lines.spawn(exchange)).await {
            Ok(ended) => ended,
            Err(error) => error.try_into_panic().map_or(Ok(()), |panic| std::panic::resume_unwind(panic)),
        }
    }

    /// Who takes the frames for a member; `None` while it is not reached.
    fn route(&self, id: MemberId) -> Option<Arc<Route>> {
        let peers = self.0.peers.read().unwrap_or_else(PoisonError::into_inner);
        peers.get(&id).map(|peer| peer.route.clone())
    }

    /// Notified when others are reached than before.
    fn changes(&self) -> watch::Receiver<()> {
        self.0.changed.subscribe()
    }

    /// Where a member is dialled.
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

    /// Sends a raft message, or tells raft that its receiver cannot be reached.
    pub fn send(&self, message: Message) {
        let to = message.to();
        if !self.queue(to, Frame::Raft(message)) {
            self.0.local.inbox.push(Input::Event(Event::Unreachable { id: to }));
        }
    }

    /// Hands proposals to the leader. What cannot be queued was not sent, so it comes back.
    pub fn forward(&self, to: MemberId, sequence: u64, term: Term, proposals: Vec<Proposal>) {
        let frame = Frame::Forward { sequence, term, proposals: proposals.clone() };
        if !self.queue(to, frame) {
            self.0.local.inbox.push(Input::Event(Event::Refused { proposals }));
        }
    }

    /// Gives proposals back to the member that forwarded them. If that is lost, its clients time out.
    pub fn refuse(&self, to: MemberId, proposals: Vec<Proposal>) {
        let _ = self.queue(to, Frame::Refused { proposals });
    }

    fn calls(&self) -> MutexGuard<'_, Calls> {
        self.0.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks a member and waits for its reply, for as long as its connections last.
    ///
    /// # Errors
    /// Not connected, or not any more, too many calls, or no reply in time.
    pub async fn call(&self, to: MemberId, call: Call, timeout: Duration) -> Result<Reply, ApiError> {
        let number = self.0.next_call.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = oneshot::channel();
        {
            let mut calls = self.calls();
            if calls.len() >= CALLS_MAX {
                return Err(ApiError::RequestTooManyRequests);
            }
            calls.insert(number, (to, sender));
        }
        let _forget = Forget { peers: self, number };
        // Looked at after the call is entered: a connection that ends from now on ends the call.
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

    /// A ping was answered after this time.
    fn measured(&self, id: MemberId, now: Duration) {
        self.0.local.metrics.peers.round_trip(id, now);
        self.0.links.update_known(id, |link| link.round_trip = baseline(link.round_trip, now));
    }

    fn fetches(&self) -> MutexGuard<'_, HashMap<MemberId, oneshot::Sender<Stream>>> {
        self.0.fetches.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks a member that cannot be dialled to open the connection for its snapshot; `None` when it does not.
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

    /// A member opened the connection for its snapshot. It is closed when nobody waits for it any more.
    fn fetched(&self, from: MemberId, stream: Stream) {
        if let Some(waits) = self.fetches().remove(&from) {
            let _ = waits.send(stream);
        }
    }

    /// For how long this member has been connected with which others.
    pub fn connected(&self) -> BTreeMap<MemberId, Duration> {
        let links = self.all_links().into_iter();
        links.filter_map(|(id, link)| Some((id, link.connected_since?.elapsed()))).collect()
    }

    /// What is known of every peer's connection.
    pub fn all_links(&self) -> BTreeMap<MemberId, Link> {
        self.0.links.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether a member can be asked for its hashes.
    pub fn speaks_integrity(&self, id: MemberId) -> bool {
        self.all_links().get(&id).is_some_and(|link| link.protocol >= handshake::PROTOCOL_INTEGRITY)
    }

    /// Whether a member can be asked now for the room on its disk.
    pub fn tells_disk_room(&self, id: MemberId) -> bool {
        let tells = |link: &Link| link.connected_since.is_some() && link.protocol >= handshake::PROTOCOL_DISK_ROOM;
        self.all_links().get(&id).is_some_and(tells)
    }

    /// The name of a member of the configuration in force, for people.
    fn name(&self, id: MemberId) -> Option<String> {
        self.0.local.membership.load().get(id).map(|member| member.name.clone())
    }

    /// The peer URLs of a member of the configuration in force.
    pub fn urls(&self, id: MemberId) -> Vec<String> {
        let membership = self.0.local.membership.load();
        membership.get(id).map(|member| member.peer_urls.clone()).unwrap_or_default()
    }
}

/// A caller that said where it is reached, for as long as its connection lasts.
struct Visit {
    peers: Peers,
    id: MemberId,
    visit: u64,
}

impl Drop for Visit {
    fn drop(&mut self) {
        self.peers.reach().left(self.id, self.visit);
        self.peers.connect_and_leave();
    }
}

/// Ends all calls to a peer when one of its connections ends: a call or its reply may have been on its way there. It is dropped after the
/// connection's `Lane`, so that a call that comes later finds no connection, or another one.
struct Hangup<'a> {
    peers: &'a Peers,
    id: MemberId,
}

impl Drop for Hangup<'_> {
    fn drop(&mut self) {
        self.peers.calls().retain(|_, (to, _)| *to != self.id);
    }
}

/// Forgets a call that nobody waits for any more.
struct Forget<'a> {
    peers: &'a Peers,
    number: u64,
}

impl Drop for Forget<'_> {
    fn drop(&mut self) {
        self.peers.calls().remove(&self.number);
    }
}
