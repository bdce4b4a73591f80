//! Tests a session over a long history: new watchers at any revision while others catch up, and how much of the log
//! they read.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use proptest::prelude::*;
use prost::Message as _;
use quorate_api::mvccpb;

use super::*;
use crate::apply::{self, Machine};
use crate::backend::{Cursor, Error, Family, Row};
use crate::command::{BatchBuilder, Command, CommandId, Request};
use crate::memory::Memory;
use crate::watch::ring::Limits;
use crate::watch::{EventChunkCache, encode};

/// Revision n puts the key of n modulo this.
const KEYS: i64 = 7;
/// The number of a key that is never put.
const QUIET: i64 = -1;
/// Puts that are applied together.
const TOGETHER: i64 = 500;
/// Enough for about 4,000 revisions.
const STRETCHES_BYTES: usize = 220_000;
/// More than any stream here needs to catch up.
const TURNS_MAX: usize = 10_000;

fn key(number: i64) -> String {
    format!("k{number}")
}

/// The rows at one moment. Counts the revisions of the log that are read.
struct Rows {
    rows: Memory,
    log_read: Rc<Cell<i64>>,
}

impl View for Rows {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.rows.get(family, key)
    }

    fn cursor(&self, family: Family, lower: &[u8], upper: Option<&[u8]>) -> Result<Box<dyn Cursor + '_>, Error> {
        let rows = self.rows.cursor(family, lower, upper)?;
        let read = (family == Family::Log).then_some(&*self.log_read);
        Ok(Box::new(Counting { rows, read }))
    }
}

struct Counting<'a> {
    rows: Box<dyn Cursor + 'a>,
    read: Option<&'a Cell<i64>>,
}

impl Cursor for Counting<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, Error> {
        self.rows.seek(key)
    }

    fn seek_back(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, Error> {
        self.rows.seek_back(key)
    }

    fn next(&mut self) -> Result<Option<Row<'_>>, Error> {
        let row = self.rows.next()?;
        if let Some(read) = self.read {
            read.set(read.get() + i64::from(row.is_some()));
        }
        Ok(row)
    }

    fn back(&mut self) -> Result<Option<Row<'_>>, Error> {
        self.rows.back()
    }
}

/// A member with a single stream, which is woken for every event.
struct Member {
    rows: Memory,
    machine: Machine,
    ring: Ring,
    stretches: RefCell<EventChunkCache>,
    log_read: Rc<Cell<i64>>,
    is_ending: bool,
    is_memory_short: bool,
}

impl Port for Member {
    type View = Rows;
    type Error = mvcc::Error;

    fn ring<T>(&self, look: impl FnOnce(&Ring) -> T) -> T {
        look(&self.ring)
    }

    fn published(&self) -> i64 {
        self.ring.head()
    }

    fn compacted(&self) -> i64 {
        self.machine.compact_revision()
    }

    fn dispatched(&self) -> i64 {
        self.ring.head()
    }

    fn watch(&self, _range: &KeyRange) -> i64 {
        self.ring.head()
    }

    fn unwatch(&self, _range: &KeyRange) {}

    fn view(&self) -> Result<(Rows, mvcc::State), mvcc::Error> {
        Ok((Rows { rows: self.rows.clone(), log_read: Rc::clone(&self.log_read) }, self.machine.state()))
    }

    fn stretch(&self, _view: &Rows, revision: mvcc::Revision) -> Option<Arc<EventChunk>> {
        self.stretches.borrow_mut().find(revision)
    }

    fn keep_stretch(&self, _view: &Rows, stretch: Arc<EventChunk>) {
        self.stretches.borrow_mut().keep(stretch);
    }

    fn header(&self, revision: i64) -> pb::ResponseHeader {
        pb::ResponseHeader { revision, ..Default::default() }
    }

    fn fragment_bytes(&self) -> usize {
        usize::MAX
    }

    fn is_memory_short(&self) -> bool {
        self.is_memory_short
    }

    fn is_ending(&self) -> bool {
        self.is_ending
    }
}

impl Member {
    /// Puts the keys of the next revisions, `TOGETHER` of them at most.
    fn put(&mut self, revisions: i64) {
        let (before, index) = (self.rows.clone(), self.machine.applied().index + 1);
        let first = self.machine.revision() + 1;
        let mut batch = BatchBuilder::default();
        for revision in first..first + revisions {
            let put = pb::PutRequest { key: key(revision % KEYS).into(), ..Default::default() };
            let id = CommandId { member: 1, boot: 1, counter: revision.unsigned_abs() };
            batch.push(&Command::anonymous(id, Request::Put(put)));
        }
        let mut turn = self.machine.turn(&before, apply::Limits::default());
        turn.entry(index, 1, batch.finish()).unwrap();
        let applied = turn.finish();
        self.rows.write(&applied.batch);
        encode(applied.events).into_iter().for_each(|(revision, events)| self.ring.push(revision, events));
    }
}

/// A watcher as its client sees it.
struct Watched {
    /// The number of its key; `None` = all keys.
    key: Option<i64>,
    /// The first revision that it has not seen.
    next: i64,
}

impl Watched {
    /// The revision of the next event that it should get. The first put is revision 2.
    fn due(&self) -> i64 {
        let next = self.next.max(2);
        self.key.map_or(next, |key| next + (key - next).rem_euclid(KEYS))
    }
}

/// The client of the stream, and the task that serves it.
struct Client {
    member: Member,
    session: Session,
    /// The revisions that were put since the last turn, as (first, last).
    wanted: Option<(i64, i64)>,
    watched: BTreeMap<i64, Watched>,
}

impl Client {
    /// Opens a stream after so many puts. The ring has only the last ones.
    fn open(history: i64) -> Client {
        let rows = Memory::default();
        let machine = Machine::open(&rows).unwrap();
        let ring = Ring::new(machine.revision(), Limits { events: 50, bytes: usize::MAX });
        let stretches = RefCell::new(EventChunkCache::new(STRETCHES_BYTES));
        let mut member = Member {
            rows,
            machine,
            ring,
            stretches,
            log_read: Rc::default(),
            is_ending: false,
            is_memory_short: false,
        };
        (0..history / TOGETHER).for_each(|_| member.put(TOGETHER));
        let session = Session::new(member.dispatched());
        Client { member, session, wanted: None, watched: BTreeMap::new() }
    }

    fn put(&mut self, revisions: i64) {
        let first = self.member.published() + 1;
        self.member.put(revisions);
        self.wanted = Some((self.wanted.map_or(first, |(first, _)| first), self.member.published()));
    }

    fn create(&mut self, number: Option<i64>, start: i64) {
        let (key, range_end) = number.map_or(("k".to_owned(), "\0"), |number| (key(number), ""));
        let create = pb::WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: start,
            ..Default::default()
        };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let handled = self.session.handle(&self.member, request);
        let [created] = &handled.messages[..] else { panic!("one answer is expected: {handled:?}") };
        assert!(created.head.created && !created.head.canceled, "{created:?}");
        self.watched.insert(created.head.watch_id, Watched { key: number, next: start });
    }

    /// One step of the serving task: one chunk, and one log read if needed. Returns whether there is more to do.
    fn turn(&mut self) -> bool {
        let dispatched = self.member.dispatched();
        let (messages, next) = self.session.deliver(&self.member, dispatched, self.wanted.take()).unwrap();
        self.receive(messages);
        if next.read_log {
            let messages = self.session.catch_up(&self.member).unwrap();
            self.receive(messages);
        }
        next.more || next.read_log
    }

    fn receive(&mut self, messages: Vec<Message>) {
        for message in messages {
            let watch_id = message.head.watch_id;
            let header = message.head.header.expect("a message has a header").revision;
            let watched = self.watched.get_mut(&watch_id).expect("messages are for watchers that were created");
            for event in message.events {
                let event = mvccpb::Event::decode(event.body).unwrap();
                let revision = event.kv.expect("an event has a row").mod_revision;
                assert_eq!(revision, watched.due(), "watcher {watch_id} gets every event once, in order");
                watched.next = revision + 1;
            }
            assert!(watched.due() > header, "watcher {watch_id} lacks {} under a header of {header}", watched.due());
        }
    }

    fn catch_up(&mut self) {
        assert!((0..TURNS_MAX).any(|_| !self.turn()), "a stream catches up once writes stop");
        assert_eq!(self.session.watchers().lagging_len(), 0);
    }
}

#[test]
fn watchers_created_in_sequence_share_log_reads() {
    const NEWCOMERS: i64 = 60;
    const HISTORY: i64 = 10_000;
    let mut client = Client::open(HISTORY);
    for _ in 0..NEWCOMERS {
        client.create(Some(QUIET), 1);
        client.turn();
    }
    client.catch_up();
    let read = client.member.log_read.get();
    // Each new watcher causes one small read. Then the current round ends, and the last one follows. Few stretches are
    // cached here.
    let read_max = NEWCOMERS * i64::try_from(LOG_ROWS_MIN).unwrap() + 2 * HISTORY;
    assert!((HISTORY / 2..=read_max).contains(&read), "{read} revisions were read, {read_max} are enough");
}

#[test]
fn streams_that_resume_from_far_back_read_the_log_once_for_all() {
    const HISTORY: i64 = 3_000;
    let mut client = Client::open(HISTORY);
    for stream in 0..20 {
        (client.session, client.watched) = (Session::new(client.member.dispatched()), BTreeMap::new());
        client.create(Some(stream % KEYS), 1 + stream * 100);
        client.catch_up();
        assert!(client.watched[&0].due() > client.member.published());
    }
    let read = client.member.log_read.get();
    assert!(read < HISTORY + 10, "{read} rows were read");
}

#[test]
fn interleaved_streams_share_a_history_that_exceeds_the_cache() {
    const HISTORY: i64 = 40_000;
    let mut client = Client::open(HISTORY);
    client.member.stretches = RefCell::new(EventChunkCache::new(5 * STRETCHES_BYTES));
    let mut sessions = Vec::new();
    for _ in 0..10 {
        // Between the keys that are put, so that no outline serves it.
        client.create(Some(10), 1);
        sessions.push(std::mem::replace(&mut client.session, Session::new(client.member.dispatched())));
    }
    for _ in 0..TURNS_MAX {
        sessions.retain(|session| session.watchers().lagging_len() > 0);
        sessions.iter_mut().for_each(|session| assert!(session.catch_up(&client.member).unwrap().is_empty()));
    }
    let read = client.member.log_read.get();
    assert!(sessions.is_empty() && read < HISTORY + HISTORY / 10, "{read} rows were read");
}

/// This happens to a client's locks while one of its watches resumes.
#[test]
fn a_watcher_that_is_just_behind_neither_waits_for_one_that_reads_the_log_nor_slows_it_down() {
    let mut client = Client::open(20_000);
    client.create(Some(QUIET), 1);
    assert!(client.session.is_resuming());
    client.turn();
    let head = client.member.published();
    client.create(None, head - 3);
    assert!(!client.session.is_resuming());
    client.turn();
    assert_eq!((client.watched[&1].next, client.session.watchers().lagging_len()), (head + 1, 1));
    client.put(2);
    client.catch_up();
    assert_eq!(client.watched[&1].next, head + 3);
}

#[test]
fn a_client_gets_small_chunks_while_memory_is_short() {
    let first_chunk = |is_memory_short| {
        let mut client = Client::open(2_000);
        client.member.is_memory_short = is_memory_short;
        client.create(None, 1);
        client.turn();
        let next = client.watched[&0].next;
        client.catch_up();
        next
    };
    assert!(first_chunk(false) > 1_000 && (3..200).contains(&first_chunk(true)));
}

/// A client that resumes after the header revision of its last message must miss nothing.
#[test]
fn a_new_watcher_does_not_advance_headers_past_events_pending_for_others() {
    let mut client = Client::open(TOGETHER);
    client.create(None, client.member.published() + 1);
    client.put(2);
    client.create(Some(QUIET), client.member.published() + 1);
    client.turn();
    assert_eq!(client.watched[&0].next, client.member.published() + 1, "both have come");
}

/// A deleted range may have millions of keys, and a stream watches many things.
#[test]
fn a_left_out_revision_sends_only_overlapping_watchers_to_the_log() {
    let mut client = Client::open(TOGETHER);
    let revision = client.member.published() + 1;
    client.create(Some(QUIET), revision);
    client.create(Some(3), revision);
    client.member.ring.leave_out(&mvcc::LeftOut { revision, first: "k0".into(), last: "k6".into() });
    let (messages, next) = client.session.deliver(&client.member, revision, Some((revision, revision))).unwrap();
    assert!(messages.is_empty() && next.more, "{messages:?}");
    assert_eq!(client.session.watchers().lagging_len(), 1);
    let (_, next) = client.session.deliver(&client.member, revision, None).unwrap();
    assert!(next.read_log);
}

/// The task learns only after this turn that its stream must end.
#[test]
fn watchers_with_pending_events_are_canceled_when_the_store_is_rolled_back() {
    let mut client = Client::open(TOGETHER);
    client.create(None, client.member.published() + 1);
    client.put(2);
    client.member.ring.clear(5);
    client.member.is_ending = true;
    let (messages, _) = client.session.deliver(&client.member, 5, client.wanted.take()).unwrap();
    assert!(messages.is_empty(), "{messages:?}");
    let recalled = client.session.recall(&client.member);
    let reported: Vec<_> =
        recalled.iter().map(|message| (message.head.canceled, message.head.compact_revision)).collect();
    assert_eq!(reported, [(true, 1)]);
    assert!(client.session.watchers().is_empty());
}

#[derive(Debug, Clone)]
enum Step {
    /// A watcher of a key or of all, from this percentage of the history on.
    Create(Option<i64>, i64),
    Put(i64),
    Turns(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        3 => (prop::option::weighted(0.7, 0..KEYS), 0i64..=100).prop_map(|(key, percent)| Step::Create(key, percent)),
        1 => (1i64..200).prop_map(Step::Put),
        4 => (1usize..4).prop_map(Step::Turns),
    ];
    prop::collection::vec(step, 1..40)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn new_watchers_at_any_revision_get_exactly_their_events_while_others_catch_up(steps in steps()) {
        let mut client = Client::open(5_000);
        for step in steps {
            match step {
                Step::Create(key, percent) => {
                    let start = 1 + (client.member.published() - 1) * percent / 100;
                    client.create(key, start);
                }
                Step::Put(revisions) => client.put(revisions),
                Step::Turns(count) => {
                    for _ in 0..count {
                        client.turn();
                    }
                }
            }
        }
        client.catch_up();
        let head = client.member.published();
        for (id, watched) in &client.watched {
            prop_assert!(watched.due() > head, "watcher {} misses revision {}", id, watched.due());
        }
    }
}
