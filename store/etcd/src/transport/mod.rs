//! etcd's Raft transport over HTTP/1.1.
//!
//! The receiver dials: a member requests two endless responses from each peer (`reader`), and writes its own messages to those that the
//! peer has requested (`writer`). Without such a stream, it posts each message. A snapshot is one request, with the database after the
//! message. `routes` serves these requests, and `client` makes them. The [`Host`] supplies sockets, TLS, and all other routes.
//!
//! Messages may be lost or reordered, which Raft tolerates. Every queue is bounded.

mod client;
mod headers;
mod reader;
mod routes;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures::stream::BoxStream;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use quorate_core::log::MemberId;
use quorate_core::replica;
use raft::eraftpb::MessageType;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

use crate::codec::{self, Stream};
use crate::message::{self, Message};
pub use client::{body, fetch};
pub use headers::{Identity, cluster_id, sender};
use writer::Writer;

/// Concurrent requests to one peer, each on a separate connection.
const CALLS_MAX: usize = 32;
/// The prefix that makes the context of a peer's ReadIndex request unique.
const READ_NUMBER_BYTES: usize = 8;

/// The body of a request or a response.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;
/// The bytes of a body. etcd's database file has no checksum, so an incomplete one must end with an error.
pub type Chunks = BoxStream<'static, io::Result<Bytes>>;

/// The member that uses the transport.
pub trait Host: Send + Sync + 'static {
    type Connection: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// Connects to a peer URL, with TLS if its scheme needs that.
    fn connect(&self, url: &str) -> impl Future<Output = io::Result<Self::Connection>> + Send;
    /// Passes the message to Raft.
    fn receive(&self, message: replica::Message) -> impl Future<Output = ()> + Send;
    /// Stores the database, and then passes the message to Raft.
    fn receive_snapshot(
        &self,
        message: replica::Message,
        database: Chunks,
    ) -> impl Future<Output = io::Result<()>> + Send;
    /// A message to this member may have been lost.
    fn report_unreachable(&self, id: MemberId);
    /// Whether this member reads a peer's stream.
    fn report_connection(&self, id: MemberId, is_connected: bool);
    /// A peer has applied the removal of this member.
    fn report_removal(&self, by: MemberId);
}

/// Why a message was not delivered.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Message(#[from] message::Error),
    #[error(transparent)]
    Frame(#[from] codec::Error),
    #[error("a snapshot must be sent together with its database, and nothing else may be")]
    Snapshot,
    #[error("member {sender:x} has sent a message from {from:x} to {to:x}")]
    Misdirected { sender: MemberId, from: MemberId, to: MemberId },
    #[error("member {0:x} has no known peer URL")]
    NoUrl(MemberId),
    #[error("the peer responded with {status}: {text:?}")]
    Status { status: http::StatusCode, text: String },
    #[error("the peer has stopped responding")]
    Timeout,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error("a peer URL is invalid: {0}")]
    Url(#[from] http::Error),
}

/// The connections of one member. Dropping it closes them.
pub struct Transport<H> {
    local: Arc<Local<H>>,
    members: Mutex<Members>,
}

struct Local<H> {
    identity: Identity,
    host: H,
    /// The number of ReadIndex requests that were received.
    reads: AtomicU64,
}

#[derive(Default)]
struct Members {
    peers: BTreeMap<MemberId, Peer>,
    removed: BTreeSet<MemberId>,
}

struct Peer {
    /// Empty for a caller that this member's configuration lacks so far.
    urls: Vec<String>,
    appends: Writer,
    others: Writer,
    calls: Arc<Calls>,
    _readers: Vec<AbortOnDropHandle<()>>,
}

/// The connections for a peer's other routes.
struct Calls {
    permits: Semaphore,
    idle: Mutex<Vec<client::Session>>,
}

impl Peer {
    fn start<H: Host>(local: &Arc<Local<H>>, id: MemberId, urls: &[String]) -> Peer {
        let client = || client::Client::new(local.clone(), id, urls.to_vec());
        let read = |stream: Stream| AbortOnDropHandle::new(tokio::spawn(reader::run(client(), stream)));
        Peer {
            urls: urls.to_vec(),
            appends: Writer::start(client(), Stream::Appends),
            others: Writer::start(client(), Stream::Others),
            calls: Arc::new(Calls { permits: Semaphore::new(CALLS_MAX), idle: Mutex::default() }),
            _readers: Stream::ALL.into_iter().filter(|_| !urls.is_empty()).map(read).collect(),
        }
    }

    fn writer(&self, stream: Stream) -> &Writer {
        if stream == Stream::Appends { &self.appends } else { &self.others }
    }
}

impl<H: Host> Transport<H> {
    pub fn new(identity: Identity, host: H) -> Transport<H> {
        Transport { local: Arc::new(Local { identity, host, reads: AtomicU64::new(0) }), members: Mutex::default() }
    }

    /// Connects to these members, by their peer URLs, and disconnects from the former ones. Call it within a Tokio runtime.
    ///
    /// **etcd exits when it is told that it was removed**, so `removed` may hold only removals that were applied.
    pub fn set_members(&self, urls: &BTreeMap<MemberId, Vec<String>>, removed: &BTreeSet<MemberId>) {
        let mut members = self.members();
        members.removed.clone_from(removed);
        members.peers.retain(|id, peer| match urls.get(id) {
            Some(urls) => *urls == peer.urls,
            None => peer.urls.is_empty() && !removed.contains(id),
        });
        for (&id, urls) in urls.iter().filter(|(id, _)| **id != self.local.identity.member_id) {
            members.peers.entry(id).or_insert_with(|| Peer::start(&self.local, id, urls));
        }
    }

    /// Queues a message, or reports its receiver as unreachable.
    ///
    /// # Errors
    /// etcd must not receive this message.
    pub fn send(&self, message: replica::Message) -> Result<(), Error> {
        let mut message = Message::from_raft(message)?;
        if message.is(MessageType::MsgSnapshot) {
            return Err(Error::Snapshot);
        }
        if message.is(MessageType::MsgReadIndexResp) {
            let context = &mut message.entries[0].data;
            *context = context.slice(READ_NUMBER_BYTES.min(context.len())..);
        }
        let (to, stream) =
            (message.to, if message.is(MessageType::MsgAppend) { Stream::Appends } else { Stream::Others });
        let is_queued = self.members().peers.get(&to).is_some_and(|peer| peer.writer(stream).queue(message));
        if !is_queued {
            self.local.host.report_unreachable(to);
        }
        Ok(())
    }

    /// Returns when the receiver has stored the database. etcd panics unless the file's consistent index is that of the message.
    ///
    /// # Errors
    /// The message is not a valid snapshot, or was not delivered.
    pub async fn send_snapshot(
        &self,
        message: replica::Message,
        v2_store: Bytes,
        database: Chunks,
    ) -> Result<(), Error> {
        let mut message = Message::from_raft(message)?;
        message.snapshot.as_mut().ok_or(Error::Snapshot)?.data = v2_store;
        let urls = self.members().peers.get(&message.to).map(|peer| peer.urls.clone()).unwrap_or_default();
        client::Client::new(self.local.clone(), message.to, urls).post_snapshot(&message, database).await
    }

    /// Makes a request to a route outside `/raft`, and returns the response with any status. The caller limits the time.
    ///
    /// # Errors
    /// No response has arrived.
    pub async fn call(&self, to: MemberId, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        let peer = self.members().peers.get(&to).map(|peer| (peer.urls.clone(), peer.calls.clone()));
        let (urls, calls) = peer.ok_or(Error::NoUrl(to))?;
        let _permit = calls.permits.acquire().await;
        let idle = || calls.idle.lock().unwrap_or_else(PoisonError::into_inner);
        let session = idle().pop().unwrap_or_else(|| client::Session::new(urls));
        let mut client = client::Client { local: self.local.clone(), peer: to, session };
        let response = client.call(request).await;
        idle().push(client.session);
        response
    }

    fn members(&self) -> MutexGuard<'_, Members> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<H: Host> Local<H> {
    /// Validates a message that `sender` has delivered.
    fn accept(&self, sender: MemberId, mut message: Message) -> Result<replica::Message, Error> {
        let Message { from, to, .. } = message;
        if to != self.identity.member_id || (from != sender && !message.is_forwarded()) {
            return Err(Error::Misdirected { sender, from, to });
        }
        // Raft identifies a pending read by its context alone. etcd repeats contexts, which could confirm a read by an earlier round.
        if message.is(MessageType::MsgReadIndex)
            && let [context] = &mut message.entries[..]
        {
            let number: [u8; READ_NUMBER_BYTES] = self.reads.fetch_add(1, Ordering::Relaxed).to_be_bytes();
            context.data = [&number[..], &context.data].concat().into();
        }
        Ok(message.into_raft(self.identity.learners_max)?)
    }

    /// Passes a message that came without a database to the host.
    async fn deliver(&self, sender: MemberId, message: Message) -> Result<(), Error> {
        if message.is(MessageType::MsgSnapshot) {
            return Err(Error::Snapshot);
        }
        self.host.receive(self.accept(sender, message)?).await;
        Ok(())
    }
}
