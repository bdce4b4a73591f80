//! The mode of the peer layer. A member of a mixed cluster speaks only etcd's peer protocol, with every member, until the cluster is
//! finalized. Everything that needs Quorate's protocol is then off, because no peer supports it (`docs/design/mixed-clusters.md`).

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response, StatusCode, header};
use prost::Message as _;
use quorate_api::{Error as ApiError, etcdserverpb as pb, leasepb};
use quorate_core::log::MemberId;
use quorate_core::membership::{Member, Membership};
use quorate_core::replica::Message;
use tokio::sync::watch;

use super::{Call, ConnectError, Peers, Reply, Stream, describe, handshake};
use crate::storage::datadir::Mixed;
use crate::storage::snapshot::Outgoing;

/// etcd's peer protocol. It needs the store and the formats of snapshots, so a higher layer implements it.
pub(crate) trait EtcdTransport: Send + Sync {
    fn set_members(&self, membership: &Membership);
    fn send(&self, message: Message);
    /// Returns the size of the database that was sent.
    fn send_snapshot(&self, message: Message, built: Arc<Outgoing>) -> BoxFuture<'_, io::Result<u64>>;
    fn request(&self, to: MemberId, request: Request<Bytes>) -> BoxFuture<'_, io::Result<Response<Bytes>>>;
    /// Serves the HTTP requests on a connection until it closes.
    fn serve(&self, stream: Stream) -> BoxFuture<'_, ()>;
    /// Promises never to go back to etcd. The error is for an administrator.
    fn promise(&self, mode: Promise) -> BoxFuture<'_, Result<(), String>>;
    /// Closes all connections.
    fn close(&self);
}

/// Whether a member stores its promise, or only checks that it could.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Promise {
    Check,
    Store,
}

/// A member only moves forward through these.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Mixed,
    /// It has durably promised never to go back to etcd.
    Promised,
    /// A peer of the mixed cluster has dialed it with Quorate's protocol, and so has learned that the cluster is finalized.
    Dialed,
    /// It speaks Quorate's protocol.
    #[default]
    Finalized,
}

#[derive(Default)]
pub(super) struct Mode {
    phase: watch::Sender<Phase>,
    /// Whether `phase` is before `Finalized`. It is read for every message.
    is_mixed: AtomicBool,
    /// See `Mixed::peer_disks`.
    peer_disks: ArcSwap<Vec<String>>,
    /// The revision of the last comparison, and whether each compared member had this member's hash.
    hashes: ArcSwap<(i64, BTreeMap<MemberId, bool>)>,
    /// It outlasts the mixed phases briefly, for the messages that are still on their way.
    transport: ArcSwapOption<Box<dyn EtcdTransport>>,
}

impl Peers {
    /// Whether this member speaks etcd's peer protocol.
    pub(crate) fn is_mixed(&self) -> bool {
        self.0.mode.is_mixed.load(Ordering::Acquire)
    }

    /// Call it before the first `update`.
    pub(crate) fn start_mixed(&self, mixed: &Mixed) {
        self.0.mode.phase.send_replace(Phase::Mixed);
        self.0.mode.is_mixed.store(true, Ordering::Release);
        self.note_promise(mixed);
    }

    /// Call it when `mixed` is durable.
    pub(crate) fn note_promise(&self, mixed: &Mixed) {
        if mixed.has_promised {
            self.0.mode.peer_disks.store(Arc::new(mixed.peer_disks.clone()));
            self.advance(Phase::Promised);
        }
    }

    /// Whether a caller with this disk ID can speak Quorate's protocol only because the cluster is finalized. A wiped or swapped member
    /// speaks it anyway.
    pub(super) fn proves_finalized(&self, disk_id: &str) -> bool {
        self.0.mode.peer_disks.load().iter().any(|known| known == disk_id)
    }

    /// # Errors
    /// The reason why this member has not promised.
    pub(crate) async fn promise(&self, mode: Promise) -> Result<(), String> {
        self.etcd_transport().ok_or("the cluster is finalized")?.promise(mode).await
    }

    /// Checks that Quorate's protocol reaches a member of the mixed cluster, which rejects it.
    ///
    /// # Errors
    /// The reason why it does not, for an administrator.
    pub(crate) async fn ensure_reachable(&self, member: &Member) -> Result<(), String> {
        let (local, mut reason) = (self.local(), String::new());
        for url in &member.peer_urls {
            match describe(local.tls.as_ref(), local.address, url).await {
                Ok(_) | Err(ConnectError::Handshake(handshake::Error::Refused(_))) => return Ok(()),
                Err(error) => reason = format!("{url}: {error}"),
            }
        }
        Err(format!(
            "Quorate's peer protocol, which is not HTTP, does not reach {} ({reason}): remove any HTTP proxy from its peer URLs, or make it \
             forward TCP",
            member.name
        ))
    }

    pub(crate) fn compared_hashes(&self) -> &ArcSwap<(i64, BTreeMap<MemberId, bool>)> {
        &self.0.mode.hashes
    }

    pub(crate) fn phase(&self) -> Phase {
        *self.0.mode.phase.borrow()
    }

    /// Does nothing if the member is already further.
    pub(crate) fn advance(&self, to: Phase) {
        if to == Phase::Finalized && self.0.mode.is_mixed.swap(false, Ordering::AcqRel) {
            self.links().clear();
            self.sync_peers();
        }
        self.0.mode.phase.send_modify(|phase| *phase = to.max(*phase));
    }

    pub(crate) async fn until_phase(&self, wanted: Phase) {
        // The sender lives as long as `self`.
        let _ = self.0.mode.phase.subscribe().wait_for(|phase| *phase >= wanted).await;
    }

    /// Starts or ends the use of etcd's protocol.
    pub(crate) fn set_etcd_transport(&self, transport: Option<Box<dyn EtcdTransport>>) {
        if let Some(former) = self.0.mode.transport.swap(transport.map(Arc::new)) {
            former.close();
        }
        self.sync_peers();
    }

    pub(super) fn etcd_transport(&self) -> Option<Arc<Box<dyn EtcdTransport>>> {
        self.0.mode.transport.load_full()
    }

    /// Makes an HTTP request to a member of a mixed cluster.
    ///
    /// # Errors
    /// No response has arrived in time.
    pub(crate) async fn request(
        &self,
        to: MemberId,
        request: http::Result<Request<Bytes>>,
        timeout: Duration,
    ) -> io::Result<Response<Bytes>> {
        let transport = self.etcd_transport().ok_or(io::ErrorKind::NotConnected)?;
        tokio::time::timeout(timeout, transport.request(to, request.map_err(io::Error::other)?)).await?
    }

    /// The calls that etcd's protocol has too.
    pub(super) async fn call_as_etcd(&self, to: MemberId, call: Call, timeout: Duration) -> Result<Reply, ApiError> {
        // `None` if the lease does not exist.
        let post = async |path: &str, content: Vec<u8>| match self
            .request(to, Request::post(path).body(content.into()), timeout)
            .await
        {
            Ok(response) if response.status() == StatusCode::OK => Ok(Some(response.into_body())),
            Ok(response) if response.status() == StatusCode::NOT_FOUND => Ok(None),
            Ok(_) => Err(ApiError::NotLeader),
            Err(_) => Err(ApiError::TimeoutDueToConnectionLost),
        };
        let malformed = |error: prost::DecodeError| ApiError::Unmapped(error.to_string());
        match call {
            Call::KeepAlive { id } => {
                let found = post("/leases", pb::LeaseKeepAliveRequest { id }.encode_to_vec()).await?;
                let response = found.map(pb::LeaseKeepAliveResponse::decode).transpose().map_err(malformed)?;
                Ok(Reply::KeepAlive { ttl_seconds: response.map_or(0, |response| response.ttl) })
            }
            Call::TimeToLive { id, keys } => {
                let request = leasepb::LeaseInternalRequest {
                    lease_time_to_live_request: Some(pb::LeaseTimeToLiveRequest { id, keys }),
                };
                let found = post("/leases/internal", request.encode_to_vec()).await?;
                let response = found.map(leasepb::LeaseInternalResponse::decode).transpose().map_err(malformed)?;
                let missing = || pb::LeaseTimeToLiveResponse { ttl: -1, ..Default::default() };
                let lease = response.and_then(|response| response.lease_time_to_live_response).unwrap_or_else(missing);
                Ok(Reply::TimeToLive { ttl_seconds: lease.ttl, granted_seconds: lease.granted_ttl, keys: lease.keys })
            }
            _ => Err(ApiError::NotCapable),
        }
    }

    /// Asks the leader of a mixed cluster to promote a learner, with the client's token. Only the leader knows whether it has caught up.
    ///
    /// # Errors
    /// Those of MemberPromote.
    pub(crate) async fn forward_promotion(
        &self,
        (leader, learner): (MemberId, MemberId),
        token: Option<&str>,
        timeout: Duration,
    ) -> Result<(), ApiError> {
        let request = Request::post(format!("/members/promote/{learner}"));
        let request = token.into_iter().fold(request, |request, token| request.header(header::AUTHORIZATION, token));
        let response =
            self.request(leader, request.body(Bytes::new()), timeout).await.map_err(|_| ApiError::Timeout)?;
        let text = String::from_utf8_lossy(response.body());
        match response.status() {
            StatusCode::OK => Ok(()),
            StatusCode::NOT_FOUND => Err(ApiError::MemberNotFound),
            StatusCode::PRECONDITION_FAILED if text.contains("in sync with leader") => Err(ApiError::LearnerNotReady),
            StatusCode::PRECONDITION_FAILED => Err(ApiError::MemberNotLearner),
            _ => Err(ApiError::Unmapped(format!(
                "etcdserver: the leader has not promoted the member ({}); send the request to the leader itself",
                text.trim()
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::inbox::Inbox;

    /// Connects as soon as it learns of member 2.
    struct Immediate(Peers);

    impl EtcdTransport for Immediate {
        fn set_members(&self, _: &Membership) {
            self.0.links().update_known(2, |link| link.connected_since = Some(std::time::Instant::now()));
        }
        fn send(&self, _: Message) {}
        fn send_snapshot(&self, _: Message, _: Arc<Outgoing>) -> BoxFuture<'_, io::Result<u64>> {
            unreachable!()
        }
        fn request(&self, _: MemberId, _: Request<Bytes>) -> BoxFuture<'_, io::Result<Response<Bytes>>> {
            unreachable!()
        }
        fn serve(&self, _: Stream) -> BoxFuture<'_, ()> {
            unreachable!()
        }
        fn promise(&self, _: Promise) -> BoxFuture<'_, Result<(), String>> {
            unreachable!()
        }
        fn close(&self) {}
    }

    #[tokio::test]
    async fn a_connection_that_is_made_immediately_is_reported() {
        let membership = Membership::seeded([1, 2].map(|id| Member {
            id,
            peer_urls: vec![format!("http://m{id}")],
            ..Default::default()
        }));
        let peers = crate::peer::tests::peers(1, &membership, Inbox::default());
        peers.0.mode.is_mixed.store(true, Ordering::Release);
        peers.set_etcd_transport(Some(Box::new(Immediate(peers.clone()))));
        assert!(peers.connected().contains_key(&2));
    }
}
