//! Decides which watcher gets which events, and in which messages.

use std::sync::Arc;

use super::{Removed, Stream, Watcher};
use crate::watch::event::Block;

/// A stream that is at most this many revisions behind gets one message per revision, as in etcd, whose channel has
/// this capacity. A stream that is further behind gets them batched.
const SEPARATE_REVISIONS_MAX: i64 = 128;

/// Maximum revisions per message, as in etcd.
pub const MESSAGE_REVISIONS_MAX: usize = 1000;

/// After this many (watcher, event) pairs, delivery stops at the end of the current revision. A pair takes 8 bytes, so
/// this is 128 KiB.
const PICKS_MAX: usize = 16_384;

/// One message to one watcher. Its events are given as positions in the delivered blocks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    pub watch_id: i64,
    pub prev_kv: bool,
    pub fragment: bool,
    /// The header revision: with this message the watcher has everything up to it. Some clients resume after it
    /// following a disconnect, so a higher value would make them miss events.
    pub revision: i64,
    /// (block, event in it), ascending.
    pub events: Vec<(u32, u32)>,
}

/// How far a call has delivered events.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Progressed {
    pub deliveries: Vec<Delivery>,
    /// All events up to this revision were handled.
    pub through: i64,
}

/// The messages being built: one per watcher, until `close`. They are numbered, and each watcher stores the number of
/// its last one, so the cost depends only on the delivered events and not on the number of watchers.
struct Builder {
    deliveries: Vec<Delivery>,
    /// The number of the first of `deliveries`.
    first: u64,
    /// Messages from this number on are open.
    open_from: u64,
    picks: usize,
}

impl Builder {
    fn new(next_message: u64) -> Builder {
        Builder { deliveries: Vec::new(), first: next_message, open_from: next_message, picks: 0 }
    }

    fn next_message(&self) -> u64 {
        self.first + self.deliveries.len() as u64
    }

    fn pick(&mut self, watcher: &mut Watcher, event: (u32, u32)) {
        if watcher.message < self.open_from {
            watcher.message = self.next_message();
            self.deliveries.push(Delivery {
                watch_id: watcher.id,
                prev_kv: watcher.prev_kv,
                fragment: watcher.fragment,
                revision: 0,
                events: Vec::with_capacity(1),
            });
        }
        self.deliveries[(watcher.message - self.first) as usize].events.push(event);
        self.picks += 1;
    }

    /// Ends the open messages and sets the revision of their headers. Further events go into new messages.
    fn close(&mut self, revision: i64) {
        let closed = (self.open_from - self.first) as usize;
        self.deliveries[closed..].iter_mut().for_each(|delivery| delivery.revision = revision);
        self.open_from = self.next_message();
    }
}

fn to_u32(index: usize) -> u32 {
    u32::try_from(index).expect("a chunk holds far fewer than 2^32 events or messages")
}

impl Stream {
    /// Records that streams were woken for the events up to `dispatched`. The events that this stream needs lie within
    /// the revisions in `wake` (first, last). The caller reads `dispatched` before it takes `wake`, so `wake` may reach
    /// further.
    pub fn advance(&mut self, wake: Option<(i64, i64)>, dispatched: i64) {
        match wake.filter(|(_, last)| *last > self.cursor) {
            Some((first, last)) => {
                if self.live().is_none() {
                    self.cursor = self.cursor.max(first - 1);
                }
                self.target = self.target.max(last).max(dispatched);
            }
            None if self.live().is_none() => {
                self.cursor = self.cursor.max(dispatched);
                self.target = self.cursor;
            }
            None => {}
        }
        // The stream checks the revisions up to that point itself, without waiting to be woken. This comes last,
        // because an idle stream's cursor may have been a million revisions behind, none of which it needs.
        if let Some(from) = self.progress_from() {
            self.target = self.target.max(from);
        }
        assert!(self.cursor <= self.target);
    }

    /// Whether there may be undelivered events for live watchers, or before a progress message that is due.
    pub fn is_pending(&self) -> bool {
        self.cursor < self.progress_from().map_or(self.target, |from| self.target.max(from))
    }

    /// The revisions that `deliver_live` needs next, as (first, last).
    pub fn live(&self) -> Option<(i64, i64)> {
        (self.cursor < self.target).then_some((self.cursor + 1, self.target))
    }

    /// Delivers blocks to the live watchers. They must begin directly above the cursor. It may stop early.
    pub fn deliver_live(&mut self, blocks: &[Arc<Block>]) -> Progressed {
        let together = self.target - self.cursor > SEPARATE_REVISIONS_MAX;
        let mut builder = Builder::new(self.next_message);
        for (at, block) in blocks.iter().enumerate() {
            if builder.picks >= PICKS_MAX {
                break;
            }
            assert_eq!(block.revision, self.cursor + 1, "live watchers get every revision in turn");
            assert!(block.revision <= self.target);
            if let Some(keys) = &block.left_out {
                // For watchers that do not get the next revision, the messages so far are complete only up to the
                // cursor.
                builder.close(self.cursor);
                let mut slots = Vec::new();
                self.live.visit_overlapping(keys, |slot| slots.push(slot));
                self.leave_to_log(slots, block.revision);
            }
            self.pick(&mut builder, at, block, false);
            self.cursor = block.revision;
            if !together {
                builder.close(block.revision);
            }
        }
        builder.close(self.cursor);
        self.next_message = builder.next_message();
        Progressed { deliveries: builder.deliveries, through: self.cursor }
    }

    /// Delivers events to the lagging watchers of the current round. `blocks` must have all events that they need from
    /// the revision that `lagging` returned up to `through`. It may stop early. Watchers that reach the cursor become
    /// live.
    pub fn deliver_lagging(&mut self, blocks: &[Arc<Block>], through: i64) -> Progressed {
        let mut builder = Builder::new(self.next_message);
        let mut reached = through;
        for (at, block) in blocks.iter().enumerate() {
            assert!(block.revision <= through, "blocks end at {through}");
            if builder.picks >= PICKS_MAX {
                reached = block.revision - 1;
                break;
            }
            self.pick(&mut builder, at, block, true);
        }
        builder.close(reached);
        self.next_message = builder.next_message();
        self.pass(reached, |_| true);
        self.round.advance(reached);
        Progressed { deliveries: builder.deliveries, through: reached }
    }

    /// Delivers a revision only to the lagging watcher of this slot. `block` must hold exactly the events that it
    /// wants.
    pub fn deliver_alone(&mut self, slot: u32, block: &Block) -> Delivery {
        let watcher = self.watchers.get_mut(slot);
        watcher.quiet = false;
        let delivery = Delivery {
            watch_id: watcher.id,
            prev_kv: watcher.prev_kv,
            fragment: watcher.fragment,
            revision: block.revision,
            events: (0..to_u32(block.events.len())).map(|event| (0, event)).collect(),
        };
        self.pass(block.revision, |passed| passed == slot);
        delivery
    }

    fn pick(&mut self, builder: &mut Builder, at: usize, block: &Block, lagging: bool) {
        let index = if lagging { &self.lagging } else { &self.live };
        let round = &self.round;
        for (index_in_block, event) in block.events.iter().enumerate() {
            let name = (to_u32(at), to_u32(index_in_block));
            index.visit(event.key(), |slot| {
                let watcher =
                    self.watchers.slots[slot as usize].as_mut().expect("an index refers only to existing watchers");
                let is_served = !lagging || round.serves(watcher.next);
                if is_served && watcher.wants(block.revision, event.is_delete()) {
                    watcher.quiet = false;
                    builder.pick(watcher, name);
                }
            });
        }
    }

    /// Records that the selected lagging watchers of the current round have received all events up to `through`. Those
    /// that reached the cursor become live.
    pub fn pass(&mut self, through: i64, passes: impl Fn(u32) -> bool) {
        let mut arrived = Vec::new();
        for slot in self.lagging_slots.iter().filter(|slot| passes(**slot)) {
            let watcher = self.watchers.get_mut(*slot);
            if !self.round.serves(watcher.next) {
                continue;
            }
            watcher.next = watcher.next.max(through + 1);
            if watcher.next > self.cursor && watcher.next > watcher.unseen_up_to {
                arrived.push(*slot);
            }
        }
        for slot in arrived {
            self.lagging_slots.remove(&slot);
            let range = self.watchers.get(slot).range.clone();
            assert!(self.lagging.remove(&range, slot), "a lagging watcher is in the lagging index");
            self.live.insert(&range, slot);
        }
    }

    /// Makes the live watchers lag, because the events that `live` asked for are no longer in the ring.
    pub fn fall_behind(&mut self) {
        let live = self.watchers.by_id.values().copied().filter(|s| !self.lagging_slots.contains(s)).collect();
        self.leave_to_log(live, self.target);
        self.cursor = self.target;
    }

    /// These live watchers lag from now on, because events between the cursor and `last` are only in the log. Those that start later stay live.
    fn leave_to_log(&mut self, slots: Vec<u32>, last: i64) {
        for slot in slots {
            let watcher = self.watchers.get_mut(slot);
            if watcher.next > last {
                continue;
            }
            watcher.next = watcher.next.max(self.cursor + 1);
            let range = watcher.range.clone();
            assert!(self.live.remove(&range, slot), "a live watcher is in the live index");
            self.lag(slot, &range);
        }
    }

    /// Ends all watchers, because the stream ends. Returns them with the ranges for which the stream need not be woken any more.
    pub fn close(&mut self) -> Vec<Removed> {
        let slots: Vec<u32> = self.watchers.by_id.values().copied().collect();
        slots.into_iter().map(|slot| self.remove(slot)).collect()
    }
}
