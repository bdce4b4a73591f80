//! Coalesces the renewals of a lease. A client gets the result of a renewal that started after its request arrived, so the TTL that it is
//! promised holds.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use http::{HeaderMap, HeaderValue, Response};
use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;
use tokio::sync::oneshot;
use tonic::Status;
use tonic::body::Body;

use super::upstream::Upstream;
use super::wire::{self, KEEP_ALIVE, Messages};

/// A lease is renewed at most this often, and at most ten times within its TTL.
const INTERVAL_MAX: Duration = Duration::from_millis(500);
/// A renewal that takes longer is lost, because its member hangs.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The renewals of one client stream that are in flight.
const IN_FLIGHT_MAX: usize = 256;

/// The client's token, and the id of the lease.
type Key = (Option<HeaderValue>, i64);
type Waiter = oneshot::Sender<Result<pb::LeaseKeepAliveResponse, Status>>;

pub(super) struct Renewals {
    upstream: Arc<Upstream>,
    /// A lease has an entry while its task runs.
    waiting: Mutex<HashMap<Key, Vec<Waiter>>>,
}

impl Renewals {
    pub fn new(upstream: Arc<Upstream>) -> Renewals {
        Renewals { upstream, waiting: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Key, Vec<Waiter>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn serve(self: &Arc<Self>, metadata: &HeaderMap, requests: Messages) -> Response<Body> {
        let (this, token, requires_leader) = (self.clone(), wire::token(metadata), wire::requires_leader(metadata));
        let renewals = requests.map(move |request| this.clone().renew(token.clone(), request));
        wire::respond_with(
            renewals.buffered(IN_FLIGHT_MAX).map_err(move |status| wire::for_client(status, requires_leader)),
        )
    }

    async fn renew(
        self: Arc<Self>,
        token: Option<HeaderValue>,
        request: Result<Bytes, Status>,
    ) -> Result<Bytes, Status> {
        let key = (token, wire::decode::<pb::LeaseKeepAliveRequest>(request?)?.id);
        let (waiter, renewed) = oneshot::channel();
        let start = || {
            tokio::spawn(self.clone().renew_while_requested(key.clone()));
            Vec::new()
        };
        self.lock().entry(key.clone()).or_insert_with(start).push(waiter);
        Ok(wire::encode(&renewed.await.map_err(|_| ApiError::Stopped)??))
    }

    async fn renew_while_requested(self: Arc<Self>, key: Key) {
        let (metadata, request) = (wire::own_metadata(key.0.as_ref()), pb::LeaseKeepAliveRequest { id: key.1 });
        while let Some(waiters) = self.take_waiters(&key) {
            let renewed = tokio::time::timeout(TIMEOUT, self.upstream.request(KEEP_ALIVE, &metadata, &request)).await;
            let renewed: Result<pb::LeaseKeepAliveResponse, Status> =
                renewed.unwrap_or_else(|_| Err(ApiError::Timeout.into()));
            let ttl = Duration::from_secs(renewed.as_ref().map_or(0, |renewed| renewed.ttl.max(0).cast_unsigned()));
            waiters.into_iter().for_each(|waiter| _ = waiter.send(renewed.clone()));
            tokio::time::sleep(INTERVAL_MAX.min(ttl / 10)).await;
        }
    }

    /// Removes the entry if no client waits.
    fn take_waiters(&self, key: &Key) -> Option<Vec<Waiter>> {
        let mut waiting = self.lock();
        let waiters = waiting.get_mut(key).map(std::mem::take).filter(|waiters| !waiters.is_empty());
        if waiters.is_none() {
            waiting.remove(key);
        }
        waiters
    }
}
