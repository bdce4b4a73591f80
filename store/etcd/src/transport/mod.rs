//! etcd's Raft transport over HTTP/1.1, for a raft-rs node.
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
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures::stream::BoxStream;
use http_body_util::combinators::UnsyncBoxBody;
use quorate_core::log::MemberId;
use raft::eraftpb::{self, MessageType};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::task::AbortOnDropHandle;

use crate::codec::{self, Stream};
use crate::message::{self, Message};
pub use headers::Identity;
use writer::Writer;

/// The body of a request or a response.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;
/// The bytes of etcd's database file. It has no checksum, so an incomplete one must end with an error.
pub type Database = BoxStream<'static, io::Result<Bytes>>;

/// The member that uses the transport.
pub trait Host: Send + Sync + 'static {
    type Connection: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// Connects to a peer URL, with TLS if its scheme needs that.
    fn connect(&self, url: &str) -> impl Future<Output = io::Result<Self::Connection>> + Send;
    /// Must not block. It may drop the message.
    fn receive(&self, message: eraftpb::Message);
    /// Stores the database, and then passes the message to Raft.
    fn receive_snapshot(
        &self,
        message: eraftpb::Message,
        database: Database,
    ) -> impl Future<Output = io::Result<()>> + Send;
    /// A message to this member may have been lost.
    fn report_unreachable(&self, id: MemberId);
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
    _readers: Vec<AbortOnDropHandle<()>>,
}

impl Peer {
    fn start<H: Host>(local: &Arc<Local<H>>, id: MemberId, urls: &[String]) -> Peer {
        let client = || client::Client::new(local.clone(), id, urls.to_vec());
        let read = |stream: Stream| AbortOnDropHandle::new(tokio::spawn(reader::run(client(), stream)));
        Peer {
            urls: urls.to_vec(),
            appends: Writer::start(client(), Stream::Appends),
            others: Writer::start(client(), Stream::Others),
            _readers: Stream::ALL.into_iter().filter(|_| !urls.is_empty()).map(read).collect(),
        }
    }

    fn writer(&self, stream: Stream) -> &Writer {
        if stream == Stream::Appends { &self.appends } else { &self.others }
    }
}

impl<H: Host> Transport<H> {
    pub fn new(identity: Identity, host: H) -> Transport<H> {
        Transport { local: Arc::new(Local { identity, host }), members: Mutex::default() }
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
    pub fn send(&self, message: eraftpb::Message) -> Result<(), Error> {
        let message = Message::from_raft(message)?;
        if message.is(MessageType::MsgSnapshot) {
            return Err(Error::Snapshot);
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
    pub async fn send_snapshot(&self, message: eraftpb::Message, database: Database) -> Result<(), Error> {
        let message = Message::from_raft(message)?;
        if !message.is(MessageType::MsgSnapshot) {
            return Err(Error::Snapshot);
        }
        let urls = self.members().peers.get(&message.to).map(|peer| peer.urls.clone()).unwrap_or_default();
        client::Client::new(self.local.clone(), message.to, urls).post_snapshot(&message, database).await
    }

    fn members(&self) -> MutexGuard<'_, Members> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<H: Host> Local<H> {
    /// Validates a message that `sender` has delivered.
    fn accept(&self, sender: MemberId, message: Message) -> Result<eraftpb::Message, Error> {
        let Message { from, to, .. } = message;
        if to != self.identity.member_id || (from != sender && !message.is_forwarded()) {
            return Err(Error::Misdirected { sender, from, to });
        }
        Ok(message.into_raft()?)
    }

    /// Passes a message that came without a database to the host.
    fn deliver(&self, sender: MemberId, message: Message) -> Result<(), Error> {
        if message.is(MessageType::MsgSnapshot) {
            return Err(Error::Snapshot);
        }
        self.accept(sender, message).map(|message| self.host.receive(message))
    }
}
