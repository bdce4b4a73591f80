//! Connects `quorate_etcd`'s transport to this member's sockets, to Raft, and to the peer layer.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_core::log::MemberId;
use quorate_core::membership::Membership;
use quorate_core::node::Event;
use quorate_core::replica::Message;
use quorate_etcd::transport::{self, Chunks, Identity, Transport};
use tokio_util::sync::CancellationToken;

use super::finalize;
use super::routes::Routes;
use super::snapshots::{Export, Receiver};
use crate::config::Config;
use crate::peer::inbox::Input;
use crate::peer::{self, EtcdTransport, Link, Promise, Stream};
use crate::state::store::Store;
use crate::storage::datadir::Directory;
use crate::storage::rocksdb::{self, Backend};
use crate::storage::snapshot::Outgoing;

/// The approximate size of a message without its entries.
const MESSAGE_BYTES: usize = 64;

/// The other members, over etcd's protocol.
pub(super) struct Peers {
    store: Store,
    directory: Directory,
    transport: Transport<Host>,
    routes: Routes,
    closed: CancellationToken,
}

struct Host {
    store: Store,
    snapshots: Receiver,
}

impl Peers {
    pub fn new(
        config: &Config,
        store: Store,
        directory: Directory,
        version: semver::Version,
        snapshots: Receiver,
    ) -> Peers {
        let identity = Identity {
            cluster_id: store.identity().cluster_id,
            member_id: store.identity().member_id,
            version,
            peer_urls: config.advertise_peer_urls.iter().map(ToString::to_string).collect(),
            learners_max: config.max_learners,
        };
        let transport = Transport::new(identity.clone(), Host { store: store.clone(), snapshots });
        Peers {
            routes: Routes { store: store.clone(), identity },
            store,
            directory,
            transport,
            closed: CancellationToken::new(),
        }
    }
}

impl EtcdTransport for Peers {
    fn set_members(&self, membership: &Membership) {
        let _runtime = self.store.runtime().enter();
        self.transport.set_members(&membership.peer_urls(), &membership.removed().collect());
    }

    fn send(&self, message: Message) {
        let (to, bytes) = (message.to(), MESSAGE_BYTES + message.entry_bytes());
        update_link(&self.store, to, |link| {
            link.sent_bytes += bytes as u64;
            link.sent_messages += 1;
        });
        if let Err(error) = self.transport.send(message) {
            tracing::warn!(to = format!("{to:x}"), %error, "dropped a Raft message that etcd must not receive");
        }
    }

    fn send_snapshot(&self, message: Message, built: Arc<Outgoing>) -> BoxFuture<'_, io::Result<u64>> {
        async move {
            // The caller runs on a blocking thread.
            let view = Backend::inspect(built.path(), rocksdb::Options::INSPECTION).map_err(io::Error::other)?;
            let export = Export::plan(view, &self.routes.identity.version, self.store.drops_v2_data())
                .map_err(io::Error::other)?;
            let (bytes, v2_store) = (export.bytes(), export.v2_store.clone());
            self.transport.send_snapshot(message, v2_store, export.into_chunks()).await.map_err(io::Error::other)?;
            Ok(bytes)
        }
        .boxed()
    }

    fn request(&self, to: MemberId, request: Request<Bytes>) -> BoxFuture<'_, io::Result<Response<Bytes>>> {
        async move { self.transport.call(to, request).await.map_err(io::Error::other) }.boxed()
    }

    fn serve(&self, stream: Stream) -> BoxFuture<'_, ()> {
        let respond = move |request: Request<Incoming>| async move {
            let request = request.map(|content| content.map_err(io::Error::other).boxed_unsync());
            Ok::<_, Infallible>(match request.uri().path().split('/').nth(1) {
                Some("raft") => self.transport.serve(request).await,
                _ => self.routes.serve(request).await,
            })
        };
        // The timer closes idle connections.
        let mut builder = hyper::server::conn::http1::Builder::new();
        let connection = builder
            .timer(TokioTimer::new())
            .serve_connection(TokioIo::new(stream), hyper::service::service_fn(respond));
        self.closed.run_until_cancelled(connection).map(drop).boxed()
    }

    fn promise(&self, mode: Promise) -> BoxFuture<'_, Result<(), String>> {
        finalize::promise_here(&self.store, &self.directory, mode).boxed()
    }

    fn close(&self) {
        self.closed.cancel();
        self.set_members(&Membership::default());
    }
}

/// Does nothing once the links are those of Quorate's protocol.
fn update_link(store: &Store, id: MemberId, change: impl FnOnce(&mut Link)) {
    store.peers().links().update_known(id, |link| {
        if store.peers().is_mixed() {
            change(link);
        }
    });
}

impl transport::Host for Host {
    type Connection = Stream;

    async fn connect(&self, url: &str) -> io::Result<Stream> {
        let local = self.store.peers().local();
        peer::open_http(local.tls.as_ref(), local.address, url).await.map_err(io::Error::other)
    }

    async fn receive(&self, message: Message) {
        let bytes = MESSAGE_BYTES + message.entry_bytes();
        update_link(&self.store, message.from(), |link| link.received_bytes += bytes as u64);
        peer::deliver(self.store.inbox(), Event::Message(message), bytes).await;
    }

    async fn receive_snapshot(&self, message: Message, database: Chunks) -> io::Result<()> {
        self.snapshots.receive(message, database).await
    }

    fn report_unreachable(&self, id: MemberId) {
        if self.store.peers().is_mixed() {
            self.store.metrics().peers.not_sent(id, 1);
            self.store.inbox().push(Input::Event(Event::Unreachable { id }));
        }
    }

    fn report_connection(&self, id: MemberId, is_connected: bool) {
        update_link(&self.store, id, |link| link.connected_since = is_connected.then(Instant::now));
        if is_connected {
            self.store.peers().local().note_removal(id, false);
        }
    }

    fn report_removal(&self, by: MemberId) {
        self.store.peers().local().note_removal(by, true);
    }
}
