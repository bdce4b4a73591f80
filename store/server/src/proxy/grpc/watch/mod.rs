//! The proxy's Watch service. `fanout` decides; this file has the tasks: one for the requests of each client stream, and one for each feed.
//!
//! Every watcher is first created at the member, which validates and authorizes it and reports the revision. It then usually joins an
//! existing feed, and its own watch is canceled.

mod fanout;
mod outgoing;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response};
use hyper::body::Frame;
use prometheus::{IntCounter, IntGauge};
use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use tokio::sync::{Notify, Semaphore};
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;
use tonic::{Code, Status};

use super::namespace::Namespace;
use super::upstream::{Upstream, Watch};
use super::wire::{self, Messages};
use crate::telemetry::metrics::ProxyMetrics;
use fanout::{Fanout, FeedId, NO_WATCH, Signals, Started, StreamId, Topic};
use outgoing::{Batch, Chunks};

/// The exponential backoff of a feed whose watch has failed.
const BACKOFF_MIN: Duration = Duration::from_millis(25);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// An idle feed asks for its progress, so that it can resume at another member although its last event was compacted.
const IDLE_PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The watchers that are created at the member concurrently. Each needs about 20 KiB until the member has responded.
const CREATIONS_MAX: usize = 48;

pub(super) struct Hub {
    fanout: Mutex<Fanout>,
    creations: Semaphore,
    upstream: Arc<Upstream>,
    namespace: Namespace,
    fragment_bytes: usize,
    coalesced: IntGauge,
    feeds: IntGauge,
    events: IntCounter,
}

/// Closes a stream when its response is dropped.
struct Open {
    hub: Arc<Hub>,
    id: StreamId,
    _requests: AbortOnDropHandle<()>,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.hub.lock().close(self.id);
    }
}

fn create_request(topic: &Topic, start_revision: i64) -> pb::WatchCreateRequest {
    let Topic { key, range_end, filters, prev_kv, .. } = topic.clone();
    // Progress lets a feed without events resume after a compaction.
    pb::WatchCreateRequest {
        key,
        range_end,
        filters,
        prev_kv,
        start_revision,
        progress_notify: true,
        ..Default::default()
    }
}

impl Hub {
    pub fn new(upstream: Arc<Upstream>, namespace: Namespace, fragment_bytes: usize, metrics: &ProxyMetrics) -> Hub {
        Hub {
            fanout: Mutex::default(),
            creations: Semaphore::new(CREATIONS_MAX),
            upstream,
            namespace,
            fragment_bytes,
            coalesced: metrics.gauge(
                "etcd_grpc_proxy_watchers_coalescing_total",
                "Watchers that need no watch of their own at a member.",
            ),
            feeds: metrics
                .gauge("quorate_grpc_proxy_upstream_watches", "Watches at a member that serve clients' watchers."),
            events: metrics
                .counter("etcd_grpc_proxy_events_coalescing_total", "Events that were received for clients' watchers."),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Fanout> {
        self.fanout.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the gauges, for a scrape.
    pub fn observe(&self) {
        let (watchers, feeds) = self.lock().counts();
        self.coalesced.set((watchers - feeds) as i64);
        self.feeds.set(feeds as i64);
    }

    pub fn serve(self: &Arc<Self>, metadata: HeaderMap, requests: Messages) -> Response<Body> {
        let (id, capacity) = self.lock().open(wire::requires_leader(&metadata));
        // Boxed, because each future that it is moved into would keep a copy.
        let (hub, token, requests) = (self.clone(), wire::token(&metadata), Box::new(requests));
        let requests = tokio::spawn(async move {
            if let Err(status) = hub.read_requests(id, token, &capacity, requests).await {
                hub.lock().end(id, status);
            }
        });
        let mut open = Some(Open { hub: self.clone(), id, _requests: AbortOnDropHandle::new(requests) });
        let mut chunks = Chunks::new(self.fragment_bytes);
        wire::response(futures::stream::poll_fn(move |context| {
            let Some(Open { hub, .. }) = &open else { return Poll::Ready(None) };
            if let Some(chunk) = chunks.next() {
                return Poll::Ready(Some(Frame::data(chunk)));
            }
            let taken = hub.lock().take(id, context.waker());
            match taken.and_then(|taken| taken.iter().try_for_each(|outgoing| chunks.add(outgoing))) {
                Ok(()) => chunks.next().map_or(Poll::Pending, |chunk| Poll::Ready(Some(Frame::data(chunk)))),
                Err(status) => {
                    open = None;
                    Poll::Ready(Some(Frame::trailers(wire::failure(&status))))
                }
            }
        }))
    }

    /// The watchers outlive the end of the requests.
    async fn read_requests(
        self: &Arc<Self>,
        id: StreamId,
        token: Option<HeaderValue>,
        capacity: &Notify,
        mut requests: Box<Messages>,
    ) -> Result<(), Status> {
        while let Some(request) = requests.message().await? {
            while self.lock().is_full(id) {
                capacity.notified().await;
            }
            match wire::decode::<pb::WatchRequest>(Bytes::copy_from_slice(&request))?.request_union {
                Some(RequestUnion::CreateRequest(create)) => {
                    let _permit = self.creations.acquire().await;
                    // Boxed, because this future exists for each idle stream.
                    Box::pin(self.create(id, token.clone(), create)).await?;
                }
                Some(RequestUnion::CancelRequest(cancel)) => self.lock().cancel(id, cancel.watch_id),
                Some(RequestUnion::ProgressRequest(_)) => self.lock().request_progress(id),
                None => {}
            }
        }
        Ok(())
    }

    async fn create(
        self: &Arc<Self>,
        id: StreamId,
        token: Option<HeaderValue>,
        create: pb::WatchCreateRequest,
    ) -> Result<(), Status> {
        let pb::WatchCreateRequest { mut key, mut range_end, filters, prev_kv, .. } = create.clone();
        if key.is_empty() && range_end.is_empty() {
            // A member reads an empty key like this, which would be outside the namespace.
            key = Bytes::from_static(&[0]);
        }
        self.namespace.range(&mut key, &mut range_end);
        let topic = Topic { token, key, range_end, filters, prev_kv };
        let (watch, created) =
            self.upstream.watch(topic.token.as_ref(), create_request(&topic, create.start_revision)).await?;
        let started = self.lock().create(id, topic, &create, created);
        if let Some(started) = started {
            self.start_feed(started, Some(watch));
        }
        Ok(())
    }

    fn start_feed(self: &Arc<Self>, (id, topic, signals): Started, watch: Option<Watch>) {
        let hub = self.clone();
        tokio::spawn(async move { signals.removed.run_until_cancelled(hub.feed(id, &topic, &signals, watch)).await });
    }

    /// Runs until the feed is removed. It resumes on another member when its watch fails.
    async fn feed(self: &Arc<Self>, id: FeedId, topic: &Topic, signals: &Signals, mut watch: Option<Watch>) {
        let mut backoff = BACKOFF_MIN;
        loop {
            let opened = match watch.take() {
                Some(watch) => Ok(watch),
                None => Box::pin(self.resume(id, topic, signals)).await,
            };
            let followed = match opened {
                Ok(watch) => {
                    backoff = BACKOFF_MIN;
                    self.follow(id, signals, watch).await
                }
                Err(status) => {
                    if wire::is_no_leader(&status) {
                        self.lock().fail(id, &status, true);
                    }
                    Err(status)
                }
            };
            match followed {
                // The watch would fail in the same way again.
                Err(status) if matches!(status.code(), Code::OutOfRange | Code::Unauthenticated) => {
                    self.lock().fail(id, &Status::unavailable(status.message()), false);
                }
                Err(status) => tracing::debug!(error = status.message(), "a watch has failed; resuming it"),
                Ok(()) => {}
            }
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    async fn until_capacity(&self, id: FeedId, signals: &Signals) {
        while !self.lock().has_capacity(id) {
            signals.capacity.notified().await;
        }
    }

    async fn resume(&self, id: FeedId, topic: &Topic, signals: &Signals) -> Result<Watch, Status> {
        self.until_capacity(id, signals).await;
        let next = self.lock().restart(id).ok_or_else(|| Status::cancelled("the feed was removed"))?;
        match self.upstream.watch(topic.token.as_ref(), create_request(topic, next)).await? {
            // The token has probably expired. Clients log in again when they reopen their streams.
            (_, created) if created.canceled => Err(Status::unauthenticated(created.cancel_reason)),
            (watch, _) => Ok(watch),
        }
    }

    /// Returns when the member has canceled the watch.
    async fn follow(self: &Arc<Self>, id: FeedId, signals: &Signals, mut watch: Watch) -> Result<(), Status> {
        loop {
            self.until_capacity(id, signals).await;
            let mut response = tokio::select! {
                response = watch.next() => response?,
                _ = tokio::time::timeout(IDLE_PROGRESS_INTERVAL, signals.progress.notified()) => {
                    watch.request_progress();
                    continue;
                }
            };
            if response.canceled {
                self.lock().canceled(id, &response);
                return Ok(());
            }
            self.namespace
                .strip_kvs(response.events.iter_mut().flat_map(|event| event.kv.iter_mut().chain(&mut event.prev_kv)));
            let Some(batch) = Batch::new(&response) else {
                self.lock().progress(id, response.header.unwrap_or_default(), response.watch_id != NO_WATCH);
                continue;
            };
            self.events.inc_by(batch.count() as u64);
            let slow = self.lock().deliver(id, &Arc::new(batch));
            slow.into_iter().for_each(|started| self.start_feed(started, None));
        }
    }
}
