//! A member's watch streams: drives `quorate_core::watch` in the same order as the server's `watch_hub`. Each step runs
//! at a random time, so that dispatch, delivery, log reads and client reads interleave in every order.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use quorate_api::etcdserverpb as pb;
use quorate_core::apply::Machine;
use quorate_core::memory::Memory;
use quorate_core::mvcc::{self, State};
use quorate_core::watch::{
    DispatchBatch, EventChunk, EventChunkCache, Feed, IntervalIndex, KeyRange, Limits, Message, Next, Port, Queue,
    Recent, Ring, Session, Wanted, Woken, encode,
};

use crate::chance::Chance;
use crate::cluster::Cluster;
use crate::env::Env;
use crate::event::What;
use crate::host::{Host, Process};
use crate::options::Bug;
use crate::taint;
use crate::tamper;

/// Small, so that streams fall out of the ring.
const RING: Limits = Limits { events: 24, bytes: usize::MAX };
/// Small, so that some previous values come from the rows.
const RECENT_BYTES: usize = 2_000;
/// Small, so that some cached chunks of the log are read again.
const STRETCHES_BYTES: usize = 20_000;
/// Small, so that fragments are made.
const FRAGMENT_BYTES: usize = 200;

/// A client's stream as the member serves it.
pub struct Served {
    session: Session,
    wanted: Wanted,
    /// Something is wanted, and not yet delivered.
    woken: bool,
    queue: Queue,
    pub requests: VecDeque<pb::WatchRequest>,
    next: Next,
    /// A snapshot was installed under it.
    pub outlived_install: bool,
    /// The first revision that it still needed after its last delivery.
    left: Option<i64>,
    /// The newest revision at the last time that it needed events which were only in the log; 0 = never.
    lacked: i64,
    /// The dispatched revision at its last delivery. For a planted bug.
    looked: i64,
}

/// The watch state of one process.
pub struct Hub {
    feed: Feed,
    recent: Recent,
    stretches: RefCell<EventChunkCache>,
    ranges: RefCell<IntervalIndex<usize>>,
    pub streams: BTreeMap<usize, Served>,
    next_stream_id: usize,
    published: i64,
    compacted: i64,
    dispatched: i64,
    /// A turn is already scheduled.
    scheduled: bool,
    chance: Chance,
}

/// The member as one stream sees it.
struct At<'a> {
    feed: &'a Feed,
    stretches: &'a RefCell<EventChunkCache>,
    ranges: &'a RefCell<IntervalIndex<usize>>,
    stream_id: usize,
    published: i64,
    compacted: i64,
    dispatched: i64,
    rows: &'a Memory,
    state: State,
}

impl Port for At<'_> {
    type View = Memory;
    type Error = mvcc::Error;

    fn ring<T>(&self, look: impl FnOnce(&Ring) -> T) -> T {
        look(self.feed.ring())
    }

    fn published(&self) -> i64 {
        self.published
    }

    fn compacted(&self) -> i64 {
        self.compacted
    }

    fn dispatched(&self) -> i64 {
        self.dispatched
    }

    fn watch(&self, range: &KeyRange) -> i64 {
        self.ranges.borrow_mut().insert(range, self.stream_id);
        self.dispatched
    }

    fn unwatch(&self, range: &KeyRange) {
        self.ranges.borrow_mut().remove(range, self.stream_id);
    }

    fn view(&self) -> Result<(Memory, State), mvcc::Error> {
        Ok((self.rows.clone(), self.state))
    }

    fn stretch(&self, _view: &Memory, revision: mvcc::Revision) -> Option<Arc<EventChunk>> {
        self.stretches.borrow_mut().find(revision)
    }

    fn keep_stretch(&self, _view: &Memory, stretch: Arc<EventChunk>) {
        self.stretches.borrow_mut().keep(stretch);
    }

    fn header(&self, revision: i64) -> pb::ResponseHeader {
        pb::ResponseHeader { revision, ..Default::default() }
    }

    fn fragment_bytes(&self) -> usize {
        FRAGMENT_BYTES
    }
}

impl Served {
    /// As the server's task, which sleeps until something happens on its stream.
    fn is_awake(&self) -> bool {
        self.woken || self.next.more
    }

    /// Takes the revisions that the stream was woken for since its last delivery. Records if the ring no longer has
    /// everything that it needs, in which case all its watchers must read the log.
    fn take_wanted(&mut self, at: &At<'_>) -> Option<(i64, i64)> {
        let wanted = self.wanted.take();
        let needed = [self.left, wanted.map(|(first, _)| first)].into_iter().flatten();
        // Before it reports progress, the stream also checks revisions that have not been dispatched yet.
        let first = needed.fold(at.dispatched + 1, i64::min);
        if !at.feed.ring().has_all_from(first) {
            self.lacked = at.published;
        }
        wanted
    }
}

impl Hub {
    pub fn new(machine: &Machine, seed: u64) -> Hub {
        let revision = machine.revision();
        Hub {
            feed: Feed::new(revision, RING),
            recent: Recent::new(RECENT_BYTES),
            stretches: RefCell::new(EventChunkCache::new(STRETCHES_BYTES)),
            ranges: RefCell::default(),
            streams: BTreeMap::new(),
            next_stream_id: 0,
            published: revision,
            compacted: machine.compact_revision(),
            dispatched: revision,
            scheduled: false,
            chance: Chance::new(seed ^ 0x7761_7463),
        }
    }

    /// Opens a stream, and returns its id.
    pub fn open(&mut self) -> usize {
        if let Some(head) = self.feed.open() {
            self.dispatched = self.dispatched.max(head);
        }
        self.next_stream_id += 1;
        let served = Served {
            session: Session::new(self.dispatched),
            wanted: Wanted::default(),
            woken: false,
            queue: Queue::default(),
            requests: VecDeque::new(),
            next: Next::default(),
            outlived_install: false,
            left: None,
            lacked: 0,
            looked: self.dispatched,
        };
        self.streams.insert(self.next_stream_id, served);
        self.next_stream_id
    }

    /// Closes the stream of a client that disconnected.
    pub fn close(&mut self, stream_id: usize, rows: &Memory, state: State) {
        let Some(mut served) = self.streams.remove(&stream_id) else { return };
        served.session.close(&self.at(stream_id, rows, state));
        self.feed.close();
        if self.streams.is_empty() {
            assert!(self.ranges.borrow().is_empty(), "nobody watches, and ranges are left");
        }
    }

    pub fn publish(
        &mut self,
        revision: i64,
        compact_revision: i64,
        events: Vec<mvcc::Event>,
        left_out: &[mvcc::LeftOut],
    ) {
        self.compacted = self.compacted.max(compact_revision);
        if !(events.is_empty() && left_out.is_empty()) {
            let encoded = (self.feed.streams() > 0).then(|| encode(events));
            if let Some(encoded) = &encoded {
                self.recent.follow(encoded);
            }
            self.feed.publish(revision, encoded, left_out);
            self.published = revision;
        }
    }

    /// A snapshot was installed.
    pub fn reset(&mut self, revision: i64, compact_revision: i64) {
        self.streams.values_mut().for_each(|served| served.outlived_install = true);
        self.compacted = compact_revision;
        self.feed.reset(revision);
        self.recent = Recent::new(RECENT_BYTES);
        self.stretches = RefCell::new(EventChunkCache::new(STRETCHES_BYTES));
        self.published = revision;
        // The revision only goes back if the previous data was corrupt.
        self.dispatched = self.dispatched.min(revision);
    }

    fn dispatch(&mut self) {
        let look = DispatchBatch::after(self.dispatched, self.feed.ring());
        let streams = &mut self.streams;
        let through = look.wake(&self.ranges.borrow(), |who, first, last| match who {
            Woken::Stream(stream_id) => {
                let served = streams.get_mut(&stream_id).expect("a range is watched by a stream that exists");
                served.wanted.add(first, last);
                served.woken = true;
            }
            Woken::Everyone => streams.values_mut().for_each(|served| {
                served.wanted.add(first, last);
                served.woken = true;
            }),
        });
        self.dispatched = self.dispatched.max(through.unwrap_or(0));
    }

    fn at<'a>(&'a self, stream_id: usize, rows: &'a Memory, state: State) -> At<'a> {
        At {
            feed: &self.feed,
            stretches: &self.stretches,
            ranges: &self.ranges,
            stream_id,
            published: self.published,
            compacted: self.compacted,
            dispatched: self.dispatched,
            rows,
            state,
        }
    }

    /// Runs a random subset of a stream's possible steps, and returns the messages of its session.
    fn step(
        &mut self,
        served: &mut Served,
        stream_id: usize,
        (rows, state): (&Memory, State),
        bug: Option<Bug>,
    ) -> Result<Vec<Message>, mvcc::Error> {
        let mut made = Vec::new();
        let rolls: [bool; 4] = [70, 70, 50, 3].map(|percent| self.chance.percent(percent));
        let at = self.at(stream_id, rows, state);
        if rolls[0]
            && served.queue.takes_requests()
            && let Some(request) = served.requests.pop_front()
        {
            let handled = served.session.handle(&at, request);
            if let Some(watch_id) = handled.purge {
                served.queue.purge(watch_id);
            }
            made.extend(handled.messages);
            // Like the server, deliver after every request: nothing else would wake a watcher that starts in the past.
            served.next.more = true;
        }
        if rolls[1] && served.is_awake() && served.queue.has_capacity() {
            let mut wanted = served.take_wanted(&at);
            let is_pending = served.session.watchers().is_pending();
            if bug == Some(Bug::SearchIdle) && is_pending && served.looked < at.published {
                wanted = Some((served.looked + 1, at.published));
            }
            let (messages, next) = served.session.deliver(&at, at.dispatched, wanted)?;
            made.extend(messages);
            (served.next, served.woken, served.looked) = (next, false, at.dispatched);
            served.left = served.session.watchers().live().map(|(first, _)| first);
        }
        if rolls[2] && served.next.read_log {
            (served.next.read_log, served.next.more) = (false, true);
            made.extend(served.session.catch_up(&at)?);
        }
        if rolls[3] {
            served.session.tick(&at);
            served.next.more = true;
        }
        Ok(made)
    }

    fn has_work(&self) -> bool {
        let busy = |served: &Served| {
            served.woken
                || served.next.more
                || served.next.read_log
                || !served.queue.is_empty()
                || !served.requests.is_empty()
                || served.session.watchers().is_pending()
        };
        self.dispatched < self.published && !self.streams.is_empty() || self.streams.values().any(busy)
    }
}

impl Process {
    /// Schedules a turn of the member's streams, unless one is already scheduled.
    pub(crate) fn wake_streams(&mut self, env: &mut Env) {
        let hub = &mut self.hub;
        if hub.scheduled || hub.streams.is_empty() {
            return;
        }
        hub.scheduled = true;
        env.after(hub.chance.between(500, 25_000), What::Streams { id: self.id, boot: self.boot });
    }

    fn serve_stream(&mut self, env: &mut Env, stream_id: usize) -> Result<(), mvcc::Error> {
        let Some(mut served) = self.hub.streams.remove(&stream_id) else { return Ok(()) };
        let made = self.hub.step(&mut served, stream_id, (&self.live, self.machine.state()), env.options.bug);
        let served = self.hub.streams.entry(stream_id).or_insert(served);
        for message in tamper::messages(env.options.bug, made?, self.hub.published) {
            if let Some(why) = previous_below(&message, self.hub.compacted) {
                env.violate(format!("member {}: {why}", self.id));
            }
            served.queue.push(message);
        }
        Ok(())
    }

    /// Ends all streams of a member.
    pub(crate) fn end_streams(&mut self, cluster: &mut Cluster) {
        let stream_ids: Vec<usize> = self.hub.streams.keys().copied().collect();
        for stream_id in &stream_ids {
            self.hub.close(*stream_id, &self.live, self.machine.state());
        }
        cluster.observers.disconnect_from(self.id);
    }

    /// The client reads some of its queued messages.
    fn read_stream(&mut self, cluster: &mut Cluster, stream_id: usize) {
        if taint::is_diverged(&self.live) && !self.is_quarantined() {
            // The output of a member with undetected corruption is not checked.
            return self.end_streams(cluster);
        }
        let count = self.hub.chance.pick(&[0, 1, 2, 8, 64]);
        for _ in 0..count {
            let Some(served) = self.hub.streams.get_mut(&stream_id) else { return };
            let Some(message) = served.queue.pop() else { return };
            let known = (served.outlived_install, served.lacked);
            let mut bytes = Vec::with_capacity(message.encoded_len());
            message.encode(&mut bytes);
            match pb::WatchResponse::decode(Bytes::from(bytes)) {
                Ok(response) => {
                    cluster.observers.receive(&mut cluster.env, (self.id, self.boot, stream_id), &response, known)
                }
                Err(error) => cluster.env.violate(format!("a watch response does not decode: {error}")),
            }
        }
    }
}

impl Host {
    /// One turn of all streams of a member, and of the clients that read them.
    pub(crate) fn serve_streams(&mut self, cluster: &mut Cluster) {
        let Some(process) = &mut self.process else { return };
        process.hub.scheduled = false;
        if process.rejects_requests(&cluster.env) {
            return process.end_streams(cluster);
        }
        if process.hub.chance.percent(80) {
            process.hub.dispatch();
        }
        let stream_ids: Vec<usize> = process.hub.streams.keys().copied().collect();
        for stream_id in stream_ids {
            let Some(process) = &mut self.process else { return };
            if let Err(error) = process.serve_stream(&mut cluster.env, stream_id) {
                self.cannot_read(cluster, &format!("cannot serve a watch: {error}"));
            }
            self.process.iter_mut().for_each(|process| process.read_stream(cluster, stream_id));
        }
        let Some(process) = &mut self.process else { return };
        if process.hub.has_work() || process.hub.chance.percent(20) {
            process.wake_streams(&mut cluster.env);
        }
    }
}

/// Checks that no previous row of a compacted revision is sent, whether or not it has been swept.
fn previous_below(message: &Message, compacted: i64) -> Option<String> {
    message.events.iter().filter(|event| event.previous.is_some()).find_map(|event| {
        let kv = quorate_api::mvccpb::Event::decode(event.body.clone()).ok()?.kv?;
        let below = kv.mod_revision - 1 < compacted;
        below.then(|| format!("the previous row of revision {} is shown, compacted is {compacted}", kv.mod_revision))
    })
}
