//! Serves a client's watch stream: takes its requests and returns messages in the order in which they must be sent. Everything that waits,
//! locks or needs tasks is behind [`Port`].

mod chunk;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use quorate_api::etcdserverpb::{self as pb, watch_request::RequestUnion};

use self::chunk::{Chunk, LOG_ROWS_MAX, LOG_ROWS_MIN};
use super::event::Block;
use super::event_chunk::EventChunk;
use super::message::Message;
use super::range::KeyRange;
use super::ring::Ring;
use super::stream::{NO_WATCH_ID, Now, Progress, Removed, Stream};
use crate::backend::View;
use crate::mvcc;

/// A watcher is canceled after this many consecutive log reads failed because other reads hold the memory. Otherwise it
/// could stay silent indefinitely.
const MEMORY_RETRIES_MAX: u32 = 120;

/// The parts of the member that a session uses.
pub trait Port {
    type View: View;
    type Error: From<mvcc::Error>;

    /// Calls `look` with the ring of recent events.
    fn ring<T>(&self, look: impl FnOnce(&Ring) -> T) -> T;

    /// The block of a revision that is or was in the ring, if a cheaper source than the ring has it.
    fn copy(&self, _revision: i64) -> Option<Arc<Block>> {
        None
    }

    /// The newest published revision. Its events are or were in the ring, or there were no streams.
    fn published(&self) -> i64;

    fn compacted(&self) -> i64;

    /// The compact revision with which a new watcher is canceled, if its start revision may belong to another history.
    fn foreign_start(&self, _start: i64, _published: i64) -> Option<i64> {
        None
    }

    /// The revision up to which streams were woken for all events.
    fn dispatched(&self) -> i64;

    /// Registers the stream to be woken for this range. Returns the revision up to which streams had already been
    /// woken.
    fn watch(&self, range: &KeyRange) -> i64;

    fn unwatch(&self, range: &KeyRange);

    /// The current rows and their revisions.
    ///
    /// # Errors
    /// A store error.
    fn view(&self) -> Result<(Self::View, mvcc::State), Self::Error>;

    /// A cached stretch of this view's database that contains this revision.
    fn stretch(&self, _view: &Self::View, _revision: mvcc::Revision) -> Option<Arc<EventChunk>> {
        None
    }

    /// Caches a stretch that was read from this view, for other streams.
    fn keep_stretch(&self, _view: &Self::View, _stretch: Arc<EventChunk>) {}

    /// A header of this member that shows exactly this revision.
    fn header(&self, revision: i64) -> pb::ResponseHeader;

    /// The most memory that a single read can get, if no other read uses any (`View::admits`).
    fn room_bytes_max(&self) -> usize {
        usize::MAX
    }

    /// Reports that a watcher is canceled, because its events of this revision do not fit in memory.
    fn report_oversized(&self, _revision: i64) {}

    /// Whether memory is so short that clients should get small chunks.
    fn is_memory_short(&self) -> bool {
        false
    }

    /// `deliver` leaves a chunk to `look_up` if it needs more previous values than this.
    fn previous_at_once(&self) -> usize {
        usize::MAX
    }

    /// Larger messages are split for watchers that asked for fragments.
    fn fragment_bytes(&self) -> usize;

    /// Whether the stream is about to end. Only then may the store have been rolled back to an earlier revision.
    fn is_ending(&self) -> bool {
        false
    }
}

/// What to do after a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Next {
    /// More can be delivered immediately.
    pub more: bool,
    /// Lagging watchers need the log: call `catch_up`, which blocks on the disk.
    pub read_log: bool,
    /// The chunk needs many previous values: call `look_up`, which blocks on the disk, before anything other than
    /// `close`.
    pub look_up: bool,
}

/// The result of a request.
#[derive(Debug, Default)]
pub struct Handled {
    /// Drop the waiting events of this watcher before sending `messages`.
    pub purge: Option<i64>,
    pub messages: Vec<Message>,
}

/// The state of one client's watch stream.
#[derive(Debug)]
pub struct Session {
    watchers: Stream,
    /// Live and lagging watchers take turns.
    lagging_next: bool,
    /// Number of rows that the next log read covers. It doubles with each read, and is reset when a new watcher needs
    /// the log, because another watcher may follow soon and would have to wait for the read.
    log_rows: usize,
    /// Number of consecutive log reads that failed for lack of memory.
    memory_retries: u32,
    /// The chunk that `look_up` has to finish, and whether lagging watchers need the log.
    unfinished: Option<(Chunk, bool)>,
}

impl Session {
    /// A session without watchers that is not yet woken for anything.
    pub fn new(dispatched: i64) -> Session {
        Session {
            watchers: Stream::new(dispatched),
            lagging_next: false,
            log_rows: LOG_ROWS_MIN,
            memory_retries: 0,
            unfinished: None,
        }
    }

    pub fn watchers(&self) -> &Stream {
        &self.watchers
    }

    /// Builds at most one chunk of messages. The caller must read `dispatched` before it takes `wanted`, or events
    /// dispatched between the two would be missed.
    ///
    /// # Errors
    /// An error from the port.
    pub fn deliver<P: Port>(
        &mut self,
        port: &P,
        dispatched: i64,
        wanted: Option<(i64, i64)>,
    ) -> Result<(Vec<Message>, Next), P::Error> {
        assert!(self.unfinished.is_none(), "a chunk is finished before the next one is made");
        self.watchers.advance(wanted, dispatched);
        let lagging = self.watchers.lagging_len() > 0;
        self.lagging_next = lagging && (!self.lagging_next || !self.watchers.is_pending());
        let (for_lagging, read_log) =
            if self.lagging_next { chunk::lagging(port, &mut self.watchers) } else { (None, false) };
        // Live watchers do not wait for the lagging ones, which need the log.
        let chunk = for_lagging.unwrap_or_else(|| chunk::live(port, &mut self.watchers));
        if chunk.lookups() > port.previous_at_once() {
            self.unfinished = Some((chunk, read_log));
            return Ok((Vec::new(), Next { look_up: true, ..Next::default() }));
        }
        self.finish(port, chunk, read_log)
    }

    /// Finishes the chunk that `deliver` left, and returns what `deliver` would have returned. Blocks on the disk.
    ///
    /// # Errors
    /// An error from the port.
    pub fn look_up<P: Port>(&mut self, port: &P) -> Result<(Vec<Message>, Next), P::Error> {
        let (chunk, read_log) = self.unfinished.take().unwrap_or_default();
        self.finish(port, chunk, read_log)
    }

    /// Size of the chunk that `look_up` has to finish.
    pub fn unfinished_bytes(&self) -> usize {
        self.unfinished.as_ref().map_or(0, |(chunk, _)| chunk.bytes())
    }

    fn finish<P: Port>(&mut self, port: &P, chunk: Chunk, read_log: bool) -> Result<(Vec<Message>, Next), P::Error> {
        let mut messages = chunk.into_messages(port, &mut self.watchers)?;
        self.send_progress(port, &mut messages);
        let more = self.watchers.is_pending() || (self.watchers.lagging_len() > 0 && !read_log);
        Ok((messages, Next { more, read_log, look_up: false }))
    }

    /// Reads the next chunk of the log for the lagging watchers. Blocks on the disk.
    ///
    /// # Errors
    /// An error from the port.
    pub fn catch_up<P: Port>(&mut self, port: &P) -> Result<Vec<Message>, P::Error> {
        let may_wait = self.memory_retries < MEMORY_RETRIES_MAX;
        let caught_up = chunk::catch_up(port, &mut self.watchers, self.log_rows, may_wait)?;
        let chunk::CaughtUp { messages, removed, lacks_memory } = caught_up;
        self.log_rows = LOG_ROWS_MAX.min(2 * self.log_rows);
        self.memory_retries = if lacks_memory { self.memory_retries + 1 } else { 0 };
        let mut all: Vec<Message> =
            removed.into_iter().map(|(removed, from)| end_compacted(port, removed, from)).collect();
        all.extend(messages);
        self.send_progress(port, &mut all);
        Ok(all)
    }

    /// Whether the last `catch_up` lacked memory for the next revision. If so, it should be retried shortly.
    pub fn lacks_memory(&self) -> bool {
        self.memory_retries > 0
    }

    /// Whether the client may be resuming its watches: the log has not been read since a watcher that needs it was
    /// created.
    pub fn is_resuming(&self) -> bool {
        self.log_rows == LOG_ROWS_MIN && self.watchers.lagging_len() > 0
    }

    /// Called at each tick of the progress timer. Resulting messages come with the next chunk.
    pub fn tick<P: Port>(&mut self, port: &P) {
        self.watchers.tick(port.published());
    }

    pub fn handle<P: Port>(&mut self, port: &P, request: pb::WatchRequest) -> Handled {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(port, request),
            Some(RequestUnion::CancelRequest(request)) => self.cancel(port, request.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => {
                self.watchers.request_progress(port.published());
                Handled::default()
            }
            None => Handled::default(),
        }
    }

    /// Ends every watcher, as when the stream ends.
    pub fn close<P: Port>(&mut self, port: &P) {
        for removed in self.watchers.close() {
            unwatch(port, &removed);
        }
    }

    /// Cancels every watcher as if by a compaction, because the store was rolled back to an earlier revision. Clients
    /// would otherwise resume after changes that no longer exist, and miss the changes that replace them.
    pub fn recall<P: Port>(&mut self, port: &P) -> Vec<Message> {
        // Clients recognize a compaction by its nonzero revision.
        let from = port.compacted().max(1);
        self.watchers.close().into_iter().map(|removed| end_compacted(port, removed, from)).collect()
    }

    fn create<P: Port>(&mut self, port: &P, request: pb::WatchCreateRequest) -> Handled {
        let start = request.start_revision;
        let admitted = match self.watchers.admit(request) {
            Ok(admitted) => admitted,
            Err(rejection) => return self.reject(port, rejection.to_string()),
        };
        // Register the range before reading the current revision, so that no event is missed.
        let dispatched = if admitted.unwatched { port.watch(&admitted.range) } else { port.dispatched() };
        let published = port.published();
        let compacted = port.compacted();
        if start != 0 && start <= port.ring(Ring::tail) {
            self.log_rows = LOG_ROWS_MIN;
        }
        let created = self.watchers.create(admitted, Now { published, dispatched });
        let head = pb::WatchResponse { watch_id: created.watch_id, created: true, ..Default::default() };
        let mut messages = vec![self.respond(port, head, created.revision)];
        if start != 0 && start < compacted {
            let removed = self.watchers.cancel_compacted(compacted);
            messages.extend(removed.into_iter().map(|removed| end_compacted(port, removed, compacted)));
        } else if let Some(compacted) = port.foreign_start(start, published) {
            messages
                .extend(self.watchers.cancel(created.watch_id).map(|removed| end_compacted(port, removed, compacted)));
        }
        Handled { purge: None, messages }
    }

    /// Rejects a request to create a watcher. The stream continues.
    pub fn reject<P: Port>(&mut self, port: &P, cancel_reason: String) -> Handled {
        let head = pb::WatchResponse {
            watch_id: NO_WATCH_ID,
            created: true,
            canceled: true,
            cancel_reason,
            ..Default::default()
        };
        Handled { purge: None, messages: vec![self.respond(port, head, port.published())] }
    }

    /// Cancels a watcher for its client. Its waiting events are dropped, and no further ones follow.
    fn cancel<P: Port>(&mut self, port: &P, watch_id: i64) -> Handled {
        self.end(port, watch_id, String::new())
    }

    /// Ends a watcher. The reason is empty if its client asked for it. Its waiting events are dropped.
    pub fn end<P: Port>(&mut self, port: &P, watch_id: i64, cancel_reason: String) -> Handled {
        let Some(removed) = self.watchers.cancel(watch_id) else { return Handled::default() };
        unwatch(port, &removed);
        let head = pb::WatchResponse { watch_id, canceled: true, cancel_reason, ..Default::default() };
        Handled { purge: Some(watch_id), messages: vec![self.respond(port, head, port.published())] }
    }

    fn send_progress<P: Port>(&mut self, port: &P, messages: &mut Vec<Message>) {
        for Progress { watch_id, revision } in self.watchers.take_progress() {
            messages.push(self.respond(port, pb::WatchResponse { watch_id, ..Default::default() }, revision));
        }
    }

    fn respond<P: Port>(&mut self, port: &P, head: pb::WatchResponse, revision: i64) -> Message {
        let header = Some(port.header(self.watchers.stamp(revision)));
        Message { head: pb::WatchResponse { header, ..head }, events: Vec::new() }
    }
}

fn unwatch<P: Port>(port: &P, removed: &Removed) {
    if removed.unwatched {
        port.unwatch(&removed.range);
    }
}

/// Cancels a watcher that needs compacted revisions, or more memory than this member may use. The message has the
/// revision at which a new watcher can start. As in etcd, its header has no revision.
fn end_compacted<P: Port>(port: &P, removed: Removed, compact_revision: i64) -> Message {
    unwatch(port, &removed);
    let head = pb::WatchResponse {
        header: Some(port.header(0)),
        watch_id: removed.watch_id,
        canceled: true,
        compact_revision,
        ..Default::default()
    };
    Message { head, events: Vec::new() }
}
