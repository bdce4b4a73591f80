//! Counts the allocations of the core's hottest functions, which reveals regressions without the noise of timing. If
//! you add a copy or a box to one of them, raise its limit here and explain why.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use bytes::Bytes;
use prost::Message;
use quorate_api::etcdserverpb as pb;
use quorate_core::apply::{Limits, Machine};
use quorate_core::command::{self, BatchBuilder, Command, CommandId, Request};
use quorate_core::lease::{Leases, Renewal};
use quorate_core::memory::Memory;
use quorate_core::mvcc::{self, State};
use quorate_core::watch;

/// The number of keys in the store.
const KEYS: u64 = 1_024;
/// Puts that are applied together.
const BATCH: u64 = 64;

/// For one command: the encoded bytes.
const ENCODE_BLOCKS_MAX: usize = 1;
/// For one put in a batch: its entries in the ordered rows, and its share of the larger allocations of the batch.
const PUT_BLOCKS_MAX: usize = 3;
/// For one key: the position of its value, the list of found keys, and the shared owner of their bytes.
const READ_BLOCKS_MAX: usize = 4;
/// For one event: its bytes, which all watchers share, the list of its revision, and its share of the list of all.
const EVENT_BLOCKS_MAX: usize = 3;
/// For one event with a previous value: the owner that its bytes share from now on, and its share of the ordered versions.
const PREVIOUS_BLOCKS_MAX: usize = 2;

thread_local! {
    /// Counted for each thread, because tests run in parallel.
    static TAKEN: Cell<usize> = const { Cell::new(0) };
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

struct Counting;

fn count() {
    TAKEN.with(|taken| taken.set(taken.get() + 1));
}

// SAFETY: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count();
        // SAFETY: guaranteed by the caller.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: guaranteed by the caller.
        unsafe { System.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        count();
        // SAFETY: guaranteed by the caller.
        unsafe { System.realloc(block, layout, bytes) }
    }
}

/// The number of allocations of some work, and its result.
fn blocks<T>(work: impl FnOnce() -> T) -> (usize, T) {
    let before = TAKEN.with(Cell::get);
    let result = work();
    (TAKEN.with(Cell::get) - before, result)
}

fn key(number: u64) -> Bytes {
    format!("key-{number:012}").into()
}

/// A put as it arrives: key and value are parts of one shared allocation. (A `Bytes` with an allocation of its own would need another one
/// when it is shared for the first time.)
fn put(counter: u64) -> Command {
    let request = pb::PutRequest { key: key(counter % KEYS), value: vec![7; 256].into(), ..Default::default() };
    let request = pb::PutRequest::decode(Bytes::from(request.encode_to_vec())).unwrap();
    let id = CommandId { member: 1, boot: 1, counter };
    Command::anonymous(id, Request::Put(request))
}

/// A state machine over rows in memory that contain all keys.
struct Store {
    rows: Memory,
    machine: Machine,
}

impl Store {
    fn filled() -> Store {
        let rows = Memory::default();
        let machine = Machine::open(&rows).unwrap();
        let mut store = Store { rows, machine };
        for batch in 0..KEYS / BATCH {
            store.apply(batch * BATCH);
        }
        store
    }

    /// Puts `BATCH` keys in one entry. Returns the number of allocations, without those for writing to the database, and the events.
    fn apply(&mut self, first: u64) -> (usize, Vec<mvcc::Event>) {
        let mut batch = BatchBuilder::default();
        (first..first + BATCH).for_each(|counter| batch.push(&put(counter)));
        let (data, before, index) = (batch.finish(), self.rows.clone(), self.machine.applied().index + 1);
        let (taken, applied) = blocks(|| {
            let mut turn = self.machine.turn(&before, Limits::default());
            turn.entry(index, 1, data).unwrap();
            turn.finish()
        });
        assert!(applied.outcomes.iter().all(|outcome| outcome.result.is_ok()));
        self.rows.write(&applied.batch);
        (taken, applied.events)
    }
}

#[test]
fn a_command_is_encoded_with_few_allocations() {
    let command = put(1);
    let (taken, encoded) = blocks(|| command::encode(&command));
    assert!(encoded.len() > 256);
    assert!(taken <= ENCODE_BLOCKS_MAX, "{taken} blocks");
}

#[test]
fn a_put_is_applied_with_few_allocations() {
    let mut store = Store::filled();
    let (taken, _) = store.apply(KEYS);
    assert!(taken <= PUT_BLOCKS_MAX * BATCH as usize, "{taken} blocks for {BATCH} puts");
}

#[test]
fn an_event_is_encoded_with_few_allocations() {
    let (_, events) = Store::filled().apply(KEYS);
    let (taken, published) = blocks(|| watch::encode(events));
    assert_eq!(published.len(), BATCH as usize);
    assert!(taken <= EVENT_BLOCKS_MAX * BATCH as usize, "{taken} blocks for {BATCH} events");
}

#[test]
fn a_previous_value_is_attached_to_an_event_with_few_allocations() {
    let (mut store, mut recent) = (Store::filled(), watch::Recent::new(usize::MAX));
    recent.follow(&watch::encode(store.apply(KEYS).1));
    let published = watch::encode(store.apply(2 * KEYS).1);
    let (taken, ()) = blocks(|| recent.follow(&published));
    let mut events = published.iter().flat_map(|(_, events)| events);
    assert!(events.all(|event| event.previous().is_some_and(Option::is_some)));
    assert!(taken <= PREVIOUS_BLOCKS_MAX * BATCH as usize, "{taken} blocks for {BATCH} events");
}

#[test]
fn a_lease_is_renewed_without_allocating() {
    let mut leases = Leases::default();
    (1..=64).for_each(|id| leases.grant(0, id, 60, 1));
    leases.promote(0, 1, 1000);
    let mut renew_all = |now_ms| {
        let is_renewed = |id| matches!(leases.renew(now_ms, now_ms, id), Renewal::Renewed { .. });
        assert!((1..=64).all(is_renewed));
    };
    // The first renewals after a leader change allocate the list of next expiries.
    renew_all(10);
    assert_eq!(blocks(|| renew_all(20)).0, 0);
}

#[test]
fn a_key_is_read_with_few_allocations() {
    let store = Store::filled();
    let state = State::load(&store.rows).unwrap();
    let request = pb::RangeRequest { key: key(7), ..Default::default() };
    let (taken, found) = blocks(|| mvcc::range(&store.rows, &state, &request).unwrap());
    assert_eq!(found.kvs[0].value.len(), 256);
    assert!(taken <= READ_BLOCKS_MAX, "{taken} blocks");
}
