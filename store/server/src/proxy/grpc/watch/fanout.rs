//! Decides which watchers share a watch at the member, called a feed, and what each client stream is sent. It has no I/O.
//!
//! Invariant: a watcher was sent exactly the events before its `next`, and its feed has not passed an event at or after that revision.
//! A watcher may therefore move to any feed of its topic whose own `next` is not higher.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use http::HeaderValue;
use quorate_api::etcdserverpb as pb;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::outgoing::{Batch, Outgoing};

/// A stream whose queue exceeds this gets no more events until its client has read them.
pub(super) const QUEUE_BYTES_MAX: usize = 1 << 20;
/// What a stream encodes at a time.
const TAKEN_BYTES_MAX: usize = 64 << 10;
/// The `watch_id` of a response that concerns the whole stream.
pub(super) const NO_WATCH: i64 = -1;

pub(super) type StreamId = u64;
pub(super) type FeedId = u64;

/// What watchers must have in common to share a feed. The member authorizes the feed with their token.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Topic {
    pub token: Option<HeaderValue>,
    pub key: Bytes,
    pub range_end: Bytes,
    pub filters: Vec<i32>,
    pub prev_kv: bool,
}

/// Wakes the task of a feed.
#[derive(Debug, Default)]
pub(super) struct Signals {
    /// A stream has room again, or the feed has new watchers.
    pub capacity: Notify,
    pub progress: Notify,
    pub removed: CancellationToken,
}

/// A feed that needs a task.
pub(super) type Started = (FeedId, Arc<Topic>, Arc<Signals>);

struct Feed {
    topic: Arc<Topic>,
    /// The events before this revision have passed.
    next: i64,
    /// Whether the feed has caught up with the member, so that it would not delay a watcher that joins it.
    is_current: bool,
    watchers: BTreeMap<StreamId, BTreeSet<i64>>,
    signals: Arc<Signals>,
}

struct Watcher {
    feed: FeedId,
    next: i64,
    may_fragment: bool,
    wants_progress: bool,
}

#[derive(Default)]
struct Stream {
    watchers: HashMap<i64, Watcher>,
    /// With the memory that each response adds.
    queue: VecDeque<(Outgoing, usize)>,
    bytes: usize,
    next_id: i64,
    /// The watchers that the response to a progress request waits for.
    awaits_progress: BTreeSet<i64>,
    /// The highest revision that the client knows for any watcher. A progress notification for all must not be lower.
    reported: i64,
    requires_leader: bool,
    end: Option<Status>,
    waker: Option<Waker>,
    capacity: Arc<Notify>,
}

impl Stream {
    fn is_full(&self) -> bool {
        self.bytes > QUEUE_BYTES_MAX
    }

    fn push(&mut self, outgoing: Outgoing, shared_bytes: usize) {
        let bytes = size_of::<(Outgoing, usize)>() + shared_bytes;
        self.queue.push_back((outgoing, bytes));
        self.bytes += bytes;
        self.waker.take().into_iter().for_each(Waker::wake);
    }

    fn respond(&mut self, response: pb::WatchResponse) {
        self.push(Outgoing::Other(Box::new(response)), size_of::<pb::WatchResponse>());
    }

    fn report_progress(&mut self, header: pb::ResponseHeader, watch_id: i64, revision: i64) {
        self.reported = self.reported.max(revision);
        self.respond(pb::WatchResponse {
            header: Some(pb::ResponseHeader { revision, ..header }),
            watch_id,
            ..Default::default()
        });
    }

    /// Responds to a progress request, after all feeds have.
    fn report_all(&mut self, header: pb::ResponseHeader) {
        let mut revisions: Vec<(i64, i64)> =
            self.watchers.iter().map(|(id, watcher)| (watcher.next - 1, *id)).collect();
        revisions.sort_unstable();
        match revisions.first() {
            Some((lowest, _)) if *lowest >= self.reported => self.report_progress(header, NO_WATCH, *lowest),
            _ => revisions.into_iter().for_each(|(revision, id)| self.report_progress(header, id, revision)),
        }
    }
}

#[derive(Default)]
pub(super) struct Fanout {
    streams: HashMap<StreamId, Stream>,
    feeds: HashMap<FeedId, Feed>,
    topics: HashMap<Arc<Topic>, BTreeSet<FeedId>>,
    last_id: u64,
    /// The header of the newest response of a member.
    header: pb::ResponseHeader,
}

impl Fanout {
    /// The numbers of watchers and of feeds.
    pub fn counts(&self) -> (usize, usize) {
        (self.streams.values().map(|stream| stream.watchers.len()).sum(), self.feeds.len())
    }

    /// Also returns the signal that the stream's queue has room again.
    pub fn open(&mut self, requires_leader: bool) -> (StreamId, Arc<Notify>) {
        self.last_id += 1;
        let stream = self.streams.entry(self.last_id).or_insert(Stream { requires_leader, ..Stream::default() });
        (self.last_id, stream.capacity.clone())
    }

    pub fn is_full(&self, stream: StreamId) -> bool {
        self.streams.get(&stream).is_some_and(Stream::is_full)
    }

    /// Removes a stream's watchers. The client gets its queued responses, and then the status.
    pub fn end(&mut self, id: StreamId, status: Status) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        stream.end.get_or_insert(crate::proxy::grpc::wire::for_client(status, stream.requires_leader));
        stream.waker.take().into_iter().for_each(Waker::wake);
        let watch_ids: Vec<i64> = stream.watchers.keys().copied().collect();
        watch_ids.into_iter().for_each(|watch_id| _ = self.remove_watcher(id, watch_id));
    }

    pub fn close(&mut self, stream: StreamId) {
        self.end(stream, Status::cancelled(""));
        self.streams.remove(&stream);
    }

    /// The next responses. If there are none, `waker` is woken when there are.
    ///
    /// # Errors
    /// The stream has ended.
    pub fn take(&mut self, stream: StreamId, waker: &Waker) -> Result<Vec<Outgoing>, Status> {
        let stream = self.streams.get_mut(&stream).ok_or_else(|| Status::cancelled(""))?;
        let (was_full, mut taken, mut taken_bytes) = (stream.is_full(), Vec::new(), 0);
        while taken_bytes < TAKEN_BYTES_MAX
            && let Some((outgoing, bytes)) = stream.queue.pop_front()
        {
            stream.bytes -= bytes;
            taken_bytes += if let Outgoing::Events { batch, .. } = &outgoing { batch.bytes() } else { bytes };
            taken.push(outgoing);
        }
        if was_full && !stream.is_full() {
            stream.capacity.notify_one();
            stream
                .watchers
                .values()
                .filter_map(|watcher| self.feeds.get(&watcher.feed))
                .for_each(|feed| feed.signals.capacity.notify_one());
        }
        if taken.is_empty() {
            stream.waker = Some(waker.clone());
        }
        stream.end.clone().filter(|_| taken.is_empty()).map_or(Ok(taken), Err)
    }

    /// Adds a watcher, given the member's response to the same request. Returns its feed, unless it has joined another or was rejected.
    pub fn create(
        &mut self,
        id: StreamId,
        topic: Topic,
        create: &pb::WatchCreateRequest,
        mut created: pb::WatchResponse,
    ) -> Option<Started> {
        let stream = self.streams.get_mut(&id).filter(|stream| stream.end.is_none())?;
        if !created.canceled && create.watch_id != 0 && stream.watchers.contains_key(&create.watch_id) {
            (created.canceled, created.cancel_reason) =
                (true, "mvcc: duplicate watch ID provided on the WatchStream".to_owned());
        }
        if created.canceled {
            stream.respond(pb::WatchResponse { watch_id: NO_WATCH, ..created });
            return None;
        }
        let mut watch_id = create.watch_id;
        if watch_id == 0 {
            watch_id = (stream.next_id..).find(|id| !stream.watchers.contains_key(id))?;
            stream.next_id = watch_id + 1;
        }
        self.header = created.header.unwrap_or_default();
        let next = if create.start_revision == 0 { self.header.revision + 1 } else { create.start_revision };
        stream.watchers.insert(
            watch_id,
            Watcher { feed: 0, next, may_fragment: create.fragment, wants_progress: create.progress_notify },
        );
        stream.reported = stream.reported.max(next - 1);
        // The pending response would have to cover the new watcher too.
        stream.awaits_progress.clear();
        stream.respond(pb::WatchResponse { watch_id, ..created });
        let topic = self.topics.get_key_value(&topic).map_or_else(|| Arc::new(topic), |(known, _)| known.clone());
        let started = self.start_feed(topic, next, id, BTreeSet::from([watch_id]));
        self.feeds.get_mut(&started.0)?.is_current = next > self.header.revision;
        (!self.merge(started.0)).then_some(started)
    }

    pub fn cancel(&mut self, stream: StreamId, watch_id: i64) {
        self.cancel_with(
            stream,
            pb::WatchResponse { header: Some(self.header), watch_id, canceled: true, ..Default::default() },
        );
    }

    fn cancel_with(&mut self, stream: StreamId, response: pb::WatchResponse) {
        let (header, watch_id) = (self.header, response.watch_id);
        let Some(stream) = self.remove_watcher(stream, watch_id) else { return };
        // Until the client has this response, it would apply a progress notification to this watcher too.
        stream.respond(response);
        if stream.awaits_progress.remove(&watch_id) && stream.awaits_progress.is_empty() {
            stream.report_all(header);
        }
    }

    /// Returns the stream if it had the watcher.
    fn remove_watcher(&mut self, id: StreamId, watch_id: i64) -> Option<&mut Stream> {
        let feed_id = self.streams.get_mut(&id)?.watchers.remove(&watch_id)?.feed;
        let feed = self.feeds.get_mut(&feed_id)?;
        if feed.watchers.get_mut(&id).is_some_and(|ids| ids.remove(&watch_id) && ids.is_empty()) {
            feed.watchers.remove(&id);
        }
        if feed.watchers.is_empty() {
            self.remove_feed(feed_id);
        }
        self.streams.get_mut(&id)
    }

    pub fn request_progress(&mut self, stream: StreamId) {
        let Some(stream) = self.streams.get_mut(&stream) else { return };
        // Restarting would starve a client that asks more often than the slowest feed responds.
        if stream.awaits_progress.is_empty() {
            stream.awaits_progress = stream.watchers.keys().copied().collect();
        }
        let feeds = stream.awaits_progress.iter().filter_map(|id| self.feeds.get(&stream.watchers.get(id)?.feed));
        feeds.for_each(|feed| feed.signals.progress.notify_one());
    }

    fn start_feed(&mut self, topic: Arc<Topic>, next: i64, stream: StreamId, watch_ids: BTreeSet<i64>) -> Started {
        self.last_id += 1;
        let (id, signals) = (self.last_id, Arc::<Signals>::default());
        self.topics.entry(topic.clone()).or_default().insert(id);
        self.feeds.insert(
            id,
            Feed { topic: topic.clone(), next, is_current: false, watchers: BTreeMap::new(), signals: signals.clone() },
        );
        self.attach(id, stream, watch_ids);
        (id, topic, signals)
    }

    fn attach(&mut self, id: FeedId, stream_id: StreamId, watch_ids: BTreeSet<i64>) {
        let (Some(feed), Some(stream)) = (self.feeds.get_mut(&id), self.streams.get_mut(&stream_id)) else { return };
        for watch_id in &watch_ids {
            stream.watchers.get_mut(watch_id).into_iter().for_each(|watcher| watcher.feed = id);
        }
        if !stream.awaits_progress.is_disjoint(&watch_ids) {
            feed.signals.progress.notify_one();
        }
        feed.watchers.entry(stream_id).or_default().extend(watch_ids);
        feed.signals.capacity.notify_one();
    }

    fn remove_feed(&mut self, id: FeedId) -> Option<Feed> {
        let feed = self.feeds.remove(&id)?;
        if self.topics.get_mut(&feed.topic).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
            self.topics.remove(&feed.topic);
        }
        feed.signals.removed.cancel();
        Some(feed)
    }

    /// Moves a feed's watchers to another feed, if one can serve them without delay.
    fn merge(&mut self, id: FeedId) -> bool {
        let Some(feed) = self.feeds.get(&id) else { return false };
        let serves = |other: &Feed| other.next == feed.next || (other.is_current && other.next < feed.next);
        let mut others = self.topics.get(&feed.topic).into_iter().flatten().copied();
        let Some(target) = others.find(|other| *other != id && self.feeds.get(other).is_some_and(serves)) else {
            return false;
        };
        let watchers = self.remove_feed(id).into_iter().flat_map(|feed| feed.watchers);
        watchers.for_each(|(stream, watch_ids)| self.attach(target, stream, watch_ids));
        true
    }

    /// Whether any stream of a feed can take events. If none can, the feed waits, and falls behind.
    pub fn has_capacity(&mut self, id: FeedId) -> bool {
        let Some(feed) = self.feeds.get_mut(&id) else { return false };
        let has_capacity =
            feed.watchers.keys().any(|stream| self.streams.get(stream).is_some_and(|stream| !stream.is_full()));
        feed.is_current &= has_capacity;
        has_capacity
    }

    /// The revision from which a feed must watch again; `None` if it was removed, or another feed has taken its watchers.
    pub fn restart(&mut self, id: FeedId) -> Option<i64> {
        let feed = self.feeds.get_mut(&id)?;
        let watchers = feed
            .watchers
            .iter()
            .flat_map(|(stream, ids)| ids.iter().filter_map(|id| self.streams.get(stream)?.watchers.get(id)));
        let next = watchers.map(|watcher| watcher.next).min()?;
        feed.next = next;
        (!self.merge(id)).then_some(next)
    }

    /// Queues events for a feed's watchers. The watchers of a full stream continue on a new feed, so that they delay no others.
    pub fn deliver(&mut self, id: FeedId, batch: &Arc<Batch>) -> Vec<Started> {
        let Some(feed) = self.feeds.get_mut(&id) else { return Vec::new() };
        let is_full = |stream: &StreamId| self.streams.get(stream).is_some_and(Stream::is_full);
        let has_capacity = !feed.watchers.keys().all(is_full);
        let slow: Vec<_> = feed.watchers.extract_if(.., |stream, _| has_capacity && is_full(stream)).collect();
        let (topic, before, last) = (feed.topic.clone(), feed.next, batch.last_revision());
        for (stream, watch_ids) in &feed.watchers {
            let Some(stream) = self.streams.get_mut(stream) else { continue };
            let mut shared_bytes = batch.bytes();
            for &watch_id in watch_ids {
                let Some(watcher) = stream.watchers.get_mut(&watch_id).filter(|watcher| watcher.next <= last) else {
                    continue;
                };
                let (from, may_fragment) = (batch.position(watcher.next), watcher.may_fragment);
                watcher.next = last + 1;
                stream.push(
                    Outgoing::Events { watch_id, batch: batch.clone(), from, may_fragment },
                    std::mem::take(&mut shared_bytes),
                );
                stream.reported = stream.reported.max(last);
            }
        }
        (feed.next, self.header) = (before.max(last + 1), batch.header);
        feed.is_current |= last >= batch.header.revision;
        self.merge(id);
        slow.into_iter().map(|(stream, watch_ids)| self.start_feed(topic.clone(), before, stream, watch_ids)).collect()
    }

    /// A feed has passed all events up to the header's revision. `is_periodic` is false for the response to a request.
    pub fn progress(&mut self, id: FeedId, header: pb::ResponseHeader, is_periodic: bool) {
        let Some(feed) = self.feeds.get_mut(&id) else { return };
        for (stream, watch_ids) in &feed.watchers {
            let Some(stream) = self.streams.get_mut(stream) else { continue };
            for &watch_id in watch_ids {
                // A watcher that starts in the future has made no progress.
                let Some(watcher) =
                    stream.watchers.get_mut(&watch_id).filter(|watcher| watcher.next <= header.revision + 1)
                else {
                    continue;
                };
                watcher.next = header.revision + 1;
                if is_periodic && watcher.wants_progress && !stream.is_full() {
                    stream.report_progress(header, watch_id, header.revision);
                }
                if stream.awaits_progress.remove(&watch_id) && stream.awaits_progress.is_empty() {
                    stream.report_all(header);
                }
            }
        }
        (feed.next, feed.is_current, self.header) = (feed.next.max(header.revision + 1), true, header);
        self.merge(id);
    }

    /// The member has canceled a feed. After a compaction, the watchers that need no compacted revision remain.
    pub fn canceled(&mut self, id: FeedId, response: &pb::WatchResponse) {
        let Some(feed) = self.feeds.get(&id) else { return };
        let watchers: Vec<_> =
            feed.watchers.iter().flat_map(|(stream, ids)| ids.iter().map(|id| (*stream, *id))).collect();
        for (stream, watch_id) in watchers {
            let next = self
                .streams
                .get(&stream)
                .and_then(|stream| stream.watchers.get(&watch_id))
                .map_or(0, |watcher| watcher.next);
            if response.compact_revision == 0 || next < response.compact_revision {
                self.cancel_with(stream, pb::WatchResponse { watch_id, ..response.clone() });
            }
        }
    }

    /// Ends the streams of a feed's watchers, or only those that require a leader.
    pub fn fail(&mut self, id: FeedId, status: &Status, only_if_leader_required: bool) {
        let streams = self.feeds.get(&id).into_iter().flat_map(|feed| feed.watchers.keys().copied());
        let ends = |id: &StreamId| {
            !only_if_leader_required || self.streams.get(id).is_some_and(|stream| stream.requires_leader)
        };
        let ended: Vec<StreamId> = streams.filter(ends).collect();
        ended.into_iter().for_each(|stream| self.end(stream, status.clone()));
    }
}
