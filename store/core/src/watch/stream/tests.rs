//! Compares a stream with a model that knows every event, under random steps. Whatever the order of writes, wake-ups, pauses, compactions,
//! creates and cancels, and even if the ring loses events, each watcher gets exactly its own events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;
use quorate_api::etcdserverpb::WatchCreateRequest;
use quorate_api::mvccpb::KeyValue;

use super::*;
use crate::watch::event::{Block, Encoded};
use crate::watch::ring::{Limits, Ring};

const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];
const RING_EVENTS: usize = 12;

#[derive(Debug, Clone)]
enum Step {
    /// One revision of these (key, delete).
    Write(Vec<(usize, bool)>),
    /// One revision with more events of these keys than the ring takes.
    WriteMany(usize, usize),
    /// The dispatcher handles this many more revisions.
    Dispatch(usize),
    /// The client takes one chunk for its live watchers, or with `TakeLagging` for the lagging ones.
    TakeLive,
    TakeLagging,
    /// The task reads `dispatched`, and is interrupted before it takes its wake-up.
    SeeDispatched,
    Create {
        key: usize,
        end: usize,
        start: i64,
        no_put: bool,
        no_delete: bool,
        notify: bool,
    },
    Cancel(usize),
    Compact(i64),
    RequestProgress,
    Tick,
    /// A snapshot was installed. The ring is empty, and the events can still be read from the log.
    Reset,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        8 => prop::collection::vec((0..KEYS.len(), any::<bool>()), 1..4).prop_map(Step::Write),
        1 => (0..KEYS.len(), 0..KEYS.len()).prop_map(|(one, other)| Step::WriteMany(one, other)),
        6 => (1usize..4).prop_map(Step::Dispatch),
        5 => Just(Step::TakeLive),
        5 => Just(Step::TakeLagging),
        2 => Just(Step::SeeDispatched),
        3 => (0..KEYS.len(), 0usize..7, -30i64..4, prop::bool::weighted(0.2), prop::bool::weighted(0.2), any::<bool>())
            .prop_map(|(key, end, start, no_put, no_delete, notify)| Step::Create { key, end, start, no_put, no_delete, notify }),
        1 => any::<usize>().prop_map(Step::Cancel),
        1 => (0i64..20).prop_map(Step::Compact),
        2 => Just(Step::RequestProgress),
        1 => Just(Step::Tick),
        1 => Just(Step::Reset),
    ];
    prop::collection::vec(step, 1..250)
}

struct Watched {
    range: KeyRange,
    no_put: bool,
    no_delete: bool,
    /// The first revision that it may get.
    first: i64,
    start: i64,
    seen: Vec<(i64, Vec<u8>)>,
    notified: usize,
}

/// Does what the server's hub and the task of a stream do, but in one thread. Every possible pause is a step.
struct World {
    blocks: BTreeMap<i64, Arc<Block>>,
    ring: Ring,
    dispatched: i64,
    compacted: i64,
    woken_ranges: Vec<KeyRange>,
    wake: Option<(i64, i64)>,
    /// The value of `dispatched` that the client's task read some time before it takes its wake-up.
    dispatched_seen: Option<i64>,
    stream: Stream,
    watched: BTreeMap<i64, Watched>,
    header: i64,
    progress_asked: BTreeSet<i64>,
    /// Number of revisions that were scanned for lagging watchers.
    looked_through: i64,
}

impl World {
    fn new() -> World {
        World {
            blocks: BTreeMap::new(),
            ring: Ring::new(1, Limits { events: RING_EVENTS, bytes: usize::MAX }),
            dispatched: 1,
            compacted: 0,
            woken_ranges: Vec::new(),
            wake: None,
            dispatched_seen: None,
            stream: Stream::new(1),
            watched: BTreeMap::new(),
            header: 0,
            progress_asked: BTreeSet::new(),
            looked_through: 0,
        }
    }

    fn write(&mut self, changes: &[(usize, bool)]) {
        let revision = self.ring.head() + 1;
        let events = || {
            changes.iter().map(|(key, delete)| {
                let kv = KeyValue { key: KEYS[*key].into(), mod_revision: revision, ..Default::default() };
                Encoded::new(*delete, kv, None)
            })
        };
        self.ring.push(revision, events().collect());
        self.blocks.insert(revision, Arc::new(Block::new(revision, events().collect())));
    }

    fn dispatch(&mut self, count: usize) {
        for _ in 0..count {
            if self.dispatched == self.ring.head() {
                return;
            }
            let revision = self.dispatched + 1;
            let wanted = |event: &Encoded| self.woken_ranges.iter().any(|range| range.contains(event.key()));
            if self.blocks[&revision].events.iter().any(wanted) {
                self.flag(revision);
            }
            self.dispatched = revision;
        }
    }

    fn flag(&mut self, revision: i64) {
        let (first, last) = self.wake.unwrap_or((revision, revision));
        self.wake = Some((first.min(revision), last.max(revision)));
    }

    fn take_live(&mut self) {
        let dispatched = self.dispatched_seen.take().unwrap_or(self.dispatched);
        self.stream.advance(self.wake.take(), dispatched);
        let Some((from, to)) = self.stream.live() else { return self.take_progress() };
        match self.ring.range(from, to, 3, usize::MAX) {
            Some(blocks) => {
                let progressed = self.stream.deliver_live(&blocks);
                self.receive(&blocks, progressed);
            }
            None => self.stream.fall_behind(),
        }
        self.take_progress();
    }

    fn take_lagging(&mut self) {
        let Some(mut from) = self.stream.lagging() else { return };
        let head = self.ring.head();
        let mut held = self.ring.range(from, head, 3, usize::MAX);
        if let Some(blocks) = &mut held
            && let Some(lacks) = blocks.iter().position(|block| self.stream.lagging_lacks(block))
        {
            blocks.truncate(lacks);
        }
        let blocks = match held {
            Some(blocks) if !blocks.is_empty() || from > head => blocks,
            _ => {
                for removed in self.stream.cancel_compacted(self.compacted) {
                    let watched = self.watched.remove(&removed.watch_id).expect("only a watcher is canceled");
                    let next = watched.seen.last().map_or(watched.first, |(revision, _)| revision + 1);
                    assert!(
                        next < self.compacted,
                        "a watcher that needs {next} outlives compaction at {}",
                        self.compacted
                    );
                    self.forget(&removed);
                }
                let Some(first) = self.stream.lagging() else { return };
                from = first;
                self.blocks.range(from..).take(4).map(|(_, block)| Arc::clone(block)).collect()
            }
        };
        let through = blocks.last().map_or(head, |block| block.revision);
        self.looked_through += through + 1 - from;
        let wanted: Vec<Arc<Block>> = blocks
            .into_iter()
            .filter(|block| {
                block.events.iter().any(|event| {
                    self.stream.lagging_wants(block.revision, event.key(), event.is_delete()) > Interest::Nothing
                })
            })
            .collect();
        let progressed = self.stream.deliver_lagging(&wanted, through);
        assert_eq!(progressed.through, through);
        self.receive(&wanted, progressed);
        self.take_progress();
    }

    fn receive(&mut self, blocks: &[Arc<Block>], progressed: Progressed) {
        for delivery in progressed.deliveries {
            self.stream.show(delivery.revision);
            self.header = self.header.max(delivery.revision);
            assert!(!delivery.events.is_empty(), "a response without events is not sent");
            let watched = self.watched.get_mut(&delivery.watch_id).expect("nothing is sent after a cancel");
            for (block, event) in &delivery.events {
                let block = &blocks[*block as usize];
                watched.seen.push((block.revision, block.events[*event as usize].body().to_vec()));
            }
            // Invariant: a message ends with a whole revision, and completes the events up to the one in its header.
            let due = expected(&self.blocks, watched, delivery.revision);
            assert_eq!(watched.seen, due, "watcher {} at revision {}", delivery.watch_id, delivery.revision);
        }
    }

    fn take_progress(&mut self) {
        for Progress { watch_id, revision } in self.stream.take_progress() {
            assert_eq!(self.stream.stamp(revision), revision, "what the header shows is the progress itself");
            assert!(revision >= self.header);
            self.header = revision;
            let asked = if watch_id == NO_WATCH_ID { self.progress_asked.pop_last() } else { None };
            assert!(asked.is_none_or(|asked| revision >= asked), "a requested progress is as new as the request");
            for (id, watched) in &mut self.watched {
                if watch_id == NO_WATCH_ID || watch_id == *id {
                    watched.notified += 1;
                    assert!(revision >= watched.start, "a watcher of the future is told no progress");
                    let due = expected(&self.blocks, watched, revision);
                    assert!(watched.seen.starts_with(&due), "progress at {revision} is ahead of {id}");
                }
            }
        }
    }

    fn create(&mut self, key: usize, end: usize, start: i64, filters: (bool, bool), notify: bool) {
        let head = self.ring.head();
        let start = if start == 3 { 0 } else { (head + start).max(0) };
        let (no_put, no_delete) = filters;
        let mut request = WatchCreateRequest {
            key: KEYS[key].into(),
            range_end: ["", "\0", "b", "c", "d", "e", "f"][end].into(),
            start_revision: start,
            progress_notify: notify,
            ..Default::default()
        };
        request.filters.extend(no_put.then_some(0));
        request.filters.extend(no_delete.then_some(1));
        let Ok(admitted) = self.stream.admit(request) else { return };
        let range = admitted.range.clone();
        if admitted.unwatched {
            self.woken_ranges.push(range.clone());
        }
        let now = Now { published: head, dispatched: self.dispatched };
        let created = self.stream.create(admitted, now);
        assert_eq!(created.revision, head);
        self.header = self.header.max(self.stream.stamp(head));
        let first = if start == 0 { head + 1 } else { start };
        let watched = Watched { range, no_put, no_delete, first, start, seen: Vec::new(), notified: 0 };
        assert!(self.watched.insert(created.watch_id, watched).is_none(), "ids are not used twice");
        if start != 0 && start < self.compacted {
            for removed in self.stream.cancel_compacted(self.compacted) {
                self.watched.remove(&removed.watch_id);
                self.forget(&removed);
            }
        }
    }

    fn forget(&mut self, removed: &Removed) {
        if removed.unwatched {
            self.woken_ranges.retain(|range| *range != removed.range);
        }
        assert_eq!(self.woken_ranges.contains(&removed.range), !removed.unwatched);
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Write(changes) => self.write(&changes),
            Step::WriteMany(one, other) => self.write(&[(one, false), (other, true)].repeat(RING_EVENTS)),
            Step::Dispatch(count) => self.dispatch(count),
            Step::TakeLive => self.take_live(),
            Step::TakeLagging => self.take_lagging(),
            Step::SeeDispatched => self.dispatched_seen = Some(self.dispatched),
            Step::Create { key, end, start, no_put, no_delete, notify } => {
                self.create(key, end, start, (no_put, no_delete), notify);
            }
            Step::Cancel(at) => {
                let Some(id) = self.watched.keys().copied().nth(at % self.watched.len().max(1)) else { return };
                let removed = self.stream.cancel(id).expect("it is watched");
                assert_eq!(self.stream.cancel(id), None);
                self.watched.remove(&id);
                self.forget(&removed);
            }
            Step::Compact(back) => self.compacted = self.compacted.max(self.ring.head() - back),
            Step::RequestProgress => {
                let (head, lagging) = (self.ring.head(), self.stream.lagging_len());
                let before = self.stream.progress_requested;
                self.stream.request_progress(head);
                if lagging > 0 {
                    assert_eq!(self.stream.progress_requested, before, "it is dropped");
                } else if self.stream.progress_requested == Some(head) {
                    self.progress_asked = BTreeSet::from([head]);
                }
            }
            Step::Tick => self.stream.tick(self.ring.head()),
            Step::Reset => {
                let head = self.ring.head();
                if self.dispatched < head {
                    self.flag(self.dispatched + 1);
                    self.flag(head);
                }
                self.ring.clear(head);
                self.dispatched = head;
            }
        }
    }

    fn drain(&mut self) {
        self.dispatch(usize::MAX);
        for _ in 0..10_000 {
            self.take_live();
            self.take_lagging();
            if !self.stream.is_pending() && self.stream.lagging().is_none() {
                return;
            }
        }
        panic!("a stream catches up once writes stop");
    }
}

fn expected(blocks: &BTreeMap<i64, Arc<Block>>, watched: &Watched, through: i64) -> Vec<(i64, Vec<u8>)> {
    let revisions = blocks.range(watched.first..).take_while(|(revision, _)| **revision <= through);
    let events = revisions.flat_map(|(revision, block)| block.events.iter().map(move |event| (*revision, event)));
    events
        .filter(|(_, event)| watched.range.contains(event.key()))
        .filter(|(_, event)| if event.is_delete() { !watched.no_delete } else { !watched.no_put })
        .map(|(revision, event)| (revision, event.body().to_vec()))
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_watcher_sees_exactly_its_events_in_order(steps in steps()) {
        let mut world = World::new();
        for step in steps {
            world.step(step);
        }
        world.drain();
        let head = world.ring.head();
        for (id, watched) in &world.watched {
            prop_assert_eq!(&watched.seen, &expected(&world.blocks, watched, head), "watcher {}", id);
        }
        world.stream.request_progress(head);
        world.drain();
        let all_notified = world.watched.values().all(|watched| watched.notified > 0 || watched.start > head);
        prop_assert!(all_notified || world.watched.values().any(|watched| watched.start > head));
        let removed = world.stream.close();
        prop_assert_eq!(removed.len(), world.watched.len());
        prop_assert!(world.stream.live.is_empty() && world.stream.lagging.is_empty());
        prop_assert_eq!(world.stream.watchers.slots.capacity(), 0);
    }
}

/// Revisions before the watchers of the next two tests.
const HISTORY: i64 = 60;

/// A world that had only writes so far.
fn with_history() -> World {
    let mut world = World::new();
    (1..HISTORY).for_each(|_| world.write(&[(0, false)]));
    world.dispatch(usize::MAX);
    world.take_live();
    world
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_watcher_waits_for_one_round_and_is_served_in_the_next_despite_later_watchers(
        starts in prop::collection::vec(1..=HISTORY, 1..100),
    ) {
        let mut world = with_history();
        let mut starts = starts.into_iter();
        let mut live_by: BTreeMap<i64, i64> = BTreeMap::new();
        loop {
            let newcomer = starts.next();
            if let Some(start) = newcomer {
                world.create(0, 0, start - HISTORY, (false, false), false);
                let (id, _) = world.watched.last_key_value().expect("it was just created");
                live_by.insert(*id, world.looked_through + 2 * HISTORY);
            }
            if newcomer.is_none() && world.stream.lagging_len() == 0 {
                break;
            }
            world.take_lagging();
            for (id, looked_through) in &live_by {
                let lags = world.stream.lagging_slots.contains(&world.stream.watchers.by_id[id]);
                prop_assert!(!lags || world.looked_through < *looked_through, "watcher {} waits for later ones", id);
            }
        }
    }
}

#[test]
fn a_new_watcher_is_served_although_earlier_ones_never_catch_up_with_the_writes() {
    let mut world = with_history();
    world.create(0, 0, 10 - HISTORY, (false, false), false);
    world.take_lagging();
    world.create(0, 0, 2 - HISTORY, (false, false), false);
    for _ in 0..HISTORY {
        (0..5).for_each(|_| world.write(&[(0, false)]));
        world.dispatch(usize::MAX);
        world.take_live();
        world.take_lagging();
    }
    assert_eq!(world.stream.lagging_len(), 2);
    assert!(!world.watched[&1].seen.is_empty());
}

fn request(key: &str, watch_id: i64) -> WatchCreateRequest {
    WatchCreateRequest { key: key.to_owned().into(), watch_id, ..Default::default() }
}

const NOW: Now = Now { published: 7, dispatched: 7 };

#[test]
fn the_server_assigns_ids_from_zero_and_skips_those_in_use() {
    let mut stream = Stream::new(7);
    let mut create = |id| stream.create(stream.admit(request("k", id)).unwrap(), NOW).watch_id;
    assert_eq!([create(0), create(1), create(3), create(0), create(0), create(-9)], [0, 1, 3, 2, 4, -9]);
}

#[test]
fn bad_requests_are_rejected_with_the_texts_of_etcd() {
    let mut stream = Stream::new(7);
    stream.create(stream.admit(request("k", 5)).unwrap(), NOW);
    let cases = [
        (request("x", 5), "mvcc: duplicate watch ID provided on the WatchStream"),
        (WatchCreateRequest { range_end: "k".into(), ..request("k", 0) }, "mvcc: watcher range is empty"),
        (
            WatchCreateRequest { start_revision: -1, range_end: "k".into(), ..request("k", 5) },
            "etcdserver: mvcc: required revision has been compacted",
        ),
    ];
    for (request, text) in cases {
        assert_eq!(stream.admit(request).unwrap_err().to_string(), text);
    }
    assert_eq!(stream.len(), 1, "the stream lives on");
}

#[test]
fn each_revision_is_a_message_until_the_stream_is_far_behind() {
    for (count, messages) in [(128, 128), (129, 1)] {
        let mut stream = Stream::new(1);
        let now = Now { published: 1, dispatched: 1 };
        stream.create(stream.admit(request("k", 0)).unwrap(), now);
        let block = |revision| {
            let kv = KeyValue { key: "k".into(), mod_revision: revision, ..Default::default() };
            Arc::new(Block::new(revision, vec![Encoded::new(false, kv, None)]))
        };
        stream.advance(Some((2, 1 + count)), 1 + count);
        let blocks: Vec<Arc<Block>> = (2..2 + count).map(block).collect();
        let progressed = stream.deliver_live(&blocks);
        assert_eq!(progressed.deliveries.len(), messages);
        assert_eq!(progressed.deliveries.last().map(|last| last.revision), Some(1 + count));
    }
}

#[test]
fn a_requested_progress_is_dropped_while_a_watcher_lags_or_starts_in_the_future() {
    for (start, reported) in [(0, true), (8, false), (3, false), (7, false)] {
        let mut stream = Stream::new(7);
        let request = WatchCreateRequest { start_revision: start, ..request("k", 0) };
        stream.create(stream.admit(request).unwrap(), NOW);
        stream.request_progress(7);
        let expected: &[Progress] = if reported { &[Progress { watch_id: NO_WATCH_ID, revision: 7 }] } else { &[] };
        assert_eq!(stream.take_progress(), expected, "start {start}");
    }
    let mut empty = Stream::new(7);
    empty.request_progress(7);
    assert_eq!(empty.take_progress(), []);
}

#[test]
fn requested_progress_is_not_sent_to_a_future_watcher_created_after_the_request() {
    let mut stream = Stream::new(7);
    stream.create(stream.admit(request("k", 0)).unwrap(), NOW);
    stream.request_progress(7);
    let future = WatchCreateRequest { start_revision: 9, ..request("k", 0) };
    stream.create(stream.admit(future).unwrap(), NOW);
    assert_eq!(stream.take_progress(), []);
}

#[test]
fn a_tick_notifies_only_quiet_watchers_that_requested_progress() {
    let mut stream = Stream::new(7);
    let notify = WatchCreateRequest { progress_notify: true, ..request("k", 0) };
    stream.create(stream.admit(notify.clone()).unwrap(), NOW);
    stream.create(stream.admit(request("k", 0)).unwrap(), NOW);
    stream.create(stream.admit(WatchCreateRequest { start_revision: 9, ..notify }).unwrap(), NOW);
    let reported = Progress { watch_id: 0, revision: 7 };
    for _ in 0..2 {
        stream.tick(7);
        assert_eq!(stream.take_progress(), [reported]);
        assert_eq!(stream.take_progress(), []);
    }
    let kv = KeyValue { key: "k".into(), mod_revision: 8, ..Default::default() };
    stream.advance(Some((8, 8)), 8);
    stream.deliver_live(&[Arc::new(Block::new(8, vec![Encoded::new(false, kv, None)]))]);
    stream.tick(8);
    assert_eq!(stream.take_progress(), [], "an event said as much");
    stream.tick(8);
    assert_eq!(stream.take_progress(), [Progress { watch_id: 0, revision: 8 }]);
}

#[test]
fn an_idle_stream_reports_progress_without_reading_revisions_that_it_was_not_woken_for() {
    let mut stream = Stream::new(7);
    let notify = WatchCreateRequest { progress_notify: true, ..request("k", 0) };
    stream.create(stream.admit(notify).unwrap(), NOW);
    let later = 1_000_000;
    stream.tick(later);
    assert!(stream.is_pending(), "there is something to tell");
    stream.advance(None, later);
    assert_eq!(stream.live(), None);
    assert_eq!(stream.take_progress(), [Progress { watch_id: 0, revision: later }]);
    // It may still be woken for the last two revisions, so it checks them itself.
    let newest = 2 * later;
    stream.request_progress(newest);
    stream.advance(None, newest - 2);
    assert_eq!(stream.take_progress(), []);
    assert_eq!(stream.live(), Some((newest - 1, newest)));
}

#[test]
fn a_new_watcher_does_not_inherit_the_progress_notification_of_its_slots_previous_watcher() {
    let mut stream = Stream::new(7);
    let notify = WatchCreateRequest { progress_notify: true, ..request("k", 0) };
    stream.create(stream.admit(notify.clone()).unwrap(), NOW);
    stream.create(stream.admit(request("k", 0)).unwrap(), NOW);
    stream.tick(7);
    assert!(stream.cancel(0).is_some());
    stream.create(stream.admit(notify).unwrap(), NOW);
    assert_eq!(stream.take_progress(), []);
}
