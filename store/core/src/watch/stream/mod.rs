//! The watchers of one client stream and their positions.
//!
//! A watcher is *live* (etcd: synced) when it has received every event up to the stream's cursor. Otherwise it *lags*,
//! because it starts in the past or the stream fell out of the ring, and has a separate position. It becomes live when
//! that position reaches the cursor. The caller asks `live` and `lagging` which events to fetch, passes them to
//! `deliver_live` and `deliver_lagging`, and sends the returned messages in order before it asks again.

mod create;
mod deliver;
mod progress;
mod round;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use create::{Admitted, Created, Now, Rejection};
pub use deliver::{Delivery, MESSAGE_REVISIONS_MAX, Progressed};
pub use progress::Progress;

use self::round::Round;
use super::event::Block;
use super::index::IntervalIndex;
use super::range::KeyRange;
use crate::mvcc::Interest;

/// The watch id for messages that concern the whole stream, or a watcher that was never created.
pub const NO_WATCH_ID: i64 = -1;

/// The watchers of a stream. Events between `cursor` and `target` may still have to be delivered to live watchers. Invariant: `cursor <=
/// target`, and there are no undelivered events for live watchers at or below `cursor`.
#[derive(Debug)]
pub struct Stream {
    watchers: Watchers,
    live: IntervalIndex<u32>,
    lagging: IntervalIndex<u32>,
    lagging_slots: BTreeSet<u32>,
    /// Which of the lagging watchers are served now.
    round: Round,
    /// Watchers with a due progress message. It is sent as soon as no events are pending.
    notify_due: BTreeSet<u32>,
    /// The newest revision when these messages became due. They must not show a lower one.
    notify_from: i64,
    next_auto_id: i64,
    /// The number of the next message with events, from 1.
    next_message: u64,
    cursor: i64,
    target: i64,
    /// The newest revision that a header of this stream has shown.
    shown: i64,
    /// A requested progress message. It is sent when the cursor has reached this revision and no watcher lags.
    progress_requested: Option<i64>,
}

#[derive(Debug)]
struct Watcher {
    id: i64,
    range: KeyRange,
    no_put: bool,
    no_delete: bool,
    prev_kv: bool,
    fragment: bool,
    progress_notify: bool,
    /// There was no event since the last tick of the progress timer.
    quiet: bool,
    /// The number of its last message with events; 0 = none.
    message: u64,
    /// The start revision in the client's request; 0 = from the next revision on.
    start: i64,
    /// The first revision not yet delivered to it. For a live watcher this may be below the cursor, which then takes
    /// precedence.
    next: i64,
    /// The stream was not woken for this range before, so it may have skipped events up to this revision.
    unseen_up_to: i64,
}

impl Watcher {
    fn wants(&self, revision: i64, delete: bool) -> bool {
        revision >= self.next && !if delete { self.no_delete } else { self.no_put }
    }

    fn interest(&self, revision: i64, delete: bool) -> Interest {
        match self.wants(revision, delete) {
            true if self.prev_kv => Interest::WithPrevious,
            true => Interest::Event,
            false => Interest::Nothing,
        }
    }
}

/// The watchers. They are found by slot (from an index) or by the client's id.
#[derive(Debug, Default)]
struct Watchers {
    slots: Vec<Option<Watcher>>,
    free: Vec<u32>,
    by_id: BTreeMap<i64, u32>,
    /// How many want previous values.
    with_previous: usize,
    key_bytes: usize,
}

impl Watchers {
    fn insert(&mut self, watcher: Watcher) -> u32 {
        let end = u32::try_from(self.slots.len()).expect("memory runs out long before 2^32 watchers");
        let slot = self.free.pop().unwrap_or(end);
        let taken = self.by_id.insert(watcher.id, slot);
        assert_eq!(taken, None, "watch ids are unique");
        self.key_bytes += watcher.range.bytes();
        self.with_previous += usize::from(watcher.prev_kv);
        if slot == end {
            if end == 0 {
                // Most streams have a single watcher, and the Vec would otherwise allocate four slots.
                self.slots.reserve_exact(1);
            }
            self.slots.push(Some(watcher));
        } else {
            self.slots[slot as usize] = Some(watcher);
        }
        slot
    }

    fn remove(&mut self, slot: u32) -> Watcher {
        let watcher = self.slots[slot as usize].take().expect("only a watcher that exists is removed");
        self.by_id.remove(&watcher.id);
        self.key_bytes -= watcher.range.bytes();
        self.with_previous -= usize::from(watcher.prev_kv);
        if self.by_id.is_empty() {
            *self = Watchers::default();
        } else {
            self.free.push(slot);
        }
        watcher
    }

    fn get(&self, slot: u32) -> &Watcher {
        self.slots[slot as usize].as_ref().expect("an index refers only to existing watchers")
    }

    fn get_mut(&mut self, slot: u32) -> &mut Watcher {
        self.slots[slot as usize].as_mut().expect("an index refers only to existing watchers")
    }
}

/// A watcher that has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removed {
    pub watch_id: i64,
    pub range: KeyRange,
    /// No other watcher of the stream has the same range, so the stream need not be woken for it any more.
    pub unwatched: bool,
}

impl Stream {
    /// Creates a stream without watchers. The store is at `revision`.
    pub fn new(revision: i64) -> Stream {
        Stream {
            watchers: Watchers::default(),
            live: IntervalIndex::default(),
            lagging: IntervalIndex::default(),
            lagging_slots: BTreeSet::new(),
            round: Round::default(),
            notify_due: BTreeSet::new(),
            notify_from: 0,
            next_auto_id: 0,
            next_message: 1,
            cursor: revision,
            target: revision,
            shown: 0,
            progress_requested: None,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.watchers.by_id.is_empty()
    }

    pub fn len(&self) -> usize {
        self.watchers.by_id.len()
    }

    /// Number of lagging watchers.
    pub fn lagging_len(&self) -> usize {
        self.lagging_slots.len()
    }

    /// Whether no watcher is live.
    pub fn are_all_lagging(&self) -> bool {
        self.lagging_len() == self.len()
    }

    /// Number of watchers that want previous values.
    pub fn with_previous_len(&self) -> usize {
        self.watchers.with_previous
    }

    /// The size of the keys of all watchers.
    pub fn key_bytes(&self) -> usize {
        self.watchers.key_bytes
    }

    /// The ranges of all watchers. The same range may appear several times.
    pub fn ranges(&self) -> impl Iterator<Item = &KeyRange> {
        self.watchers.slots.iter().flatten().map(|watcher| &watcher.range)
    }

    /// The range of a watcher; `None` if it does not exist.
    pub fn range(&self, watch_id: i64) -> Option<&KeyRange> {
        self.watchers.by_id.get(&watch_id).map(|slot| &self.watchers.get(*slot).range)
    }

    /// Records the header revision of a message with events. It must be published, so that the cursor can reach it.
    pub fn show(&mut self, revision: i64) {
        self.shown = self.shown.max(revision);
    }

    /// The revision for the header of the next message without events. It is never lower than one that was shown before. `revision` must be
    /// published, as for `show`.
    pub fn stamp(&mut self, revision: i64) -> i64 {
        self.show(revision);
        self.shown
    }

    /// Ends a watcher and frees its memory. `None` if it does not exist.
    pub fn cancel(&mut self, watch_id: i64) -> Option<Removed> {
        let slot = *self.watchers.by_id.get(&watch_id)?;
        Some(self.remove(slot))
    }

    /// Cancels the lagging watchers that need a revision below `compacted`.
    pub fn cancel_compacted(&mut self, compacted: i64) -> Vec<Removed> {
        let gone: Vec<u32> =
            self.lagging_slots.iter().copied().filter(|slot| self.watchers.get(*slot).next < compacted).collect();
        gone.into_iter().map(|slot| self.remove(slot)).collect()
    }

    /// Ends the watcher of a slot.
    pub fn remove(&mut self, slot: u32) -> Removed {
        let watcher = self.watchers.remove(slot);
        self.notify_due.remove(&slot);
        let index = if self.lagging_slots.remove(&slot) { &mut self.lagging } else { &mut self.live };
        assert!(index.remove(&watcher.range, slot), "a watcher is in the index for its state");
        let unwatched = !self.live.contains_range(&watcher.range) && !self.lagging.contains_range(&watcher.range);
        Removed { watch_id: watcher.id, range: watcher.range, unwatched }
    }

    /// Which parts of an event the lagging watchers need in the current round. Other parts need not be read.
    pub fn lagging_wants(&self, revision: i64, key: &[u8], delete: bool) -> Interest {
        let mut most = Interest::Nothing;
        self.lagging.any(key, |slot| {
            most = most.max(self.lagging_interest(slot, revision, delete));
            most == Interest::WithPrevious
        });
        most
    }

    /// The ranges of the lagging watchers in the current round.
    pub fn lagging_ranges(&self) -> impl Iterator<Item = &KeyRange> {
        let watchers = self.lagging_slots.iter().map(|slot| self.watchers.get(*slot));
        watchers.filter(|watcher| self.round.serves(watcher.next)).map(|watcher| &watcher.range)
    }

    /// Whether lagging watchers of the current round may need events that are left out of this block.
    pub fn lagging_lacks(&self, block: &Block) -> bool {
        let Some(keys) = &block.left_out else { return false };
        let mut lacks = false;
        self.lagging.visit_overlapping(keys, |slot| {
            let next = self.watchers.get(slot).next;
            lacks |= self.round.serves(next) && next <= block.revision;
        });
        lacks
    }

    /// Calls `visit` with the slot of each lagging watcher that needs an event in the current round.
    pub fn each_lagging(&self, revision: i64, key: &[u8], delete: bool, mut visit: impl FnMut(u32, Interest)) {
        self.lagging.visit(key, |slot| match self.lagging_interest(slot, revision, delete) {
            Interest::Nothing => {}
            interest => visit(slot, interest),
        });
    }

    fn lagging_interest(&self, slot: u32, revision: i64, delete: bool) -> Interest {
        let watcher = self.watchers.get(slot);
        if self.round.serves(watcher.next) { watcher.interest(revision, delete) } else { Interest::Nothing }
    }

    /// Which parts of an event the watcher of a slot needs.
    pub fn wants_alone(&self, slot: u32, revision: i64, key: &[u8], delete: bool) -> Interest {
        let watcher = self.watchers.get(slot);
        if watcher.range.contains(key) { watcher.interest(revision, delete) } else { Interest::Nothing }
    }
}
