//! A ring buffer of the most recent events, shared by all streams of a member. A stream holds only a position in the
//! ring. A stream that is too far behind reads the log instead.
//!
//! For a revision with too many events, the ring keeps only the range of the changed keys, so that watchers outside
//! that range need not read the log.

use std::collections::VecDeque;
use std::sync::Arc;

use super::event::{Block, Encoded};
use crate::mvcc::LeftOut;

/// The limits of the ring. A revision is always kept or dropped as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    pub events: usize,
    /// Size of encoded events and of their previous values, even if no stream needs the latter.
    pub bytes: usize,
}

impl Limits {
    /// 64 MiB holds this number of events at 256 bytes each. That is several seconds of events on a busy member, so
    /// only a stream that stalls for seconds has to read the log.
    pub const DEFAULT: Limits = Limits { events: 65_536, bytes: 64 << 20 };
}

/// The ring. Invariant: its blocks have consecutive revisions, and the newest is `head`.
#[derive(Debug)]
pub struct Ring {
    limits: Limits,
    blocks: VecDeque<Arc<Block>>,
    head: i64,
    events: usize,
    bytes: usize,
}

impl Ring {
    /// An empty ring for a store that is at revision `head`.
    pub fn new(head: i64, limits: Limits) -> Ring {
        Ring { limits, blocks: VecDeque::new(), head, events: 0, bytes: 0 }
    }

    /// The newest revision that was pushed or skipped.
    pub fn head(&self) -> i64 {
        self.head
    }

    /// The newest revision that is no longer in the ring. The ring has every revision above it.
    pub fn tail(&self) -> i64 {
        self.head - i64::try_from(self.blocks.len()).expect("a ring has fewer blocks than there are revisions")
    }

    /// Adds the events of the next revision and drops the oldest ones beyond the limits.
    pub fn push(&mut self, revision: i64, events: Vec<Encoded>) {
        assert!(!events.is_empty(), "revision {revision} has events");
        let block = Block::new(revision, events);
        let fits = block.count() <= self.limits.events && block.charge() <= self.limits.bytes;
        self.add(if fits { block } else { block.outline() });
    }

    /// Adds the next revision, whose events are not held.
    pub fn leave_out(&mut self, LeftOut { revision, first, last }: &LeftOut) {
        self.add(Block::without_events(*revision, first, last));
    }

    fn add(&mut self, block: Block) {
        assert_eq!(block.revision, self.head + 1, "every revision is published once, in order");
        self.events += block.count();
        self.bytes += block.charge();
        self.head = block.revision;
        self.blocks.push_back(Arc::new(block));
        while self.events > self.limits.events || self.bytes > self.limits.bytes {
            let oldest = self.blocks.pop_front().expect("an empty ring is within every limit");
            self.events -= oldest.count();
            self.bytes -= oldest.charge();
        }
    }

    /// Moves to `head` without any events, because there are no streams or a snapshot has replaced the store. Returns
    /// the old contents, because freeing them takes milliseconds and should not happen under a lock.
    pub fn clear(&mut self, head: i64) -> Ring {
        let empty = Ring::new(head, self.limits);
        std::mem::replace(self, empty)
    }

    /// Whether it has all events from this revision on.
    pub fn has_all_from(&self, revision: i64) -> bool {
        let mut newer = self.blocks.iter().rev().take_while(|block| block.revision >= revision);
        revision > self.tail() && newer.all(|block| block.left_out.is_none())
    }

    /// Returns the blocks of the revisions from `from` to `to`, but at most `revisions` of them. It stops after the block that reaches
    /// `bytes`, which includes the previous values. `None` if `from` is not in the ring any more.
    pub fn range(&self, from: i64, to: i64, revisions: usize, bytes: usize) -> Option<Vec<Arc<Block>>> {
        let first = usize::try_from(from - self.tail() - 1).ok()?;
        let mut taken = 0;
        let blocks = self.blocks.iter().skip(first).take(revisions).take_while(|block| {
            let fits = block.revision <= to && taken < bytes;
            taken += block.bytes();
            fits
        });
        Some(blocks.cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::mvccpb::KeyValue;

    use super::*;
    use crate::watch::range::KeyRange;

    fn event(revision: i64) -> Encoded {
        Encoded::new(false, KeyValue { key: "k".into(), mod_revision: revision, ..Default::default() }, None)
    }

    fn revisions(ring: &Ring, from: i64, to: i64, revisions: usize, bytes: usize) -> Option<Vec<i64>> {
        ring.range(from, to, revisions, bytes).map(|blocks| blocks.iter().map(|block| block.revision).collect())
    }

    #[test]
    fn the_oldest_revisions_are_dropped_whole_when_either_limit_is_passed() {
        let mut ring = Ring::new(10, Limits { events: 4, bytes: usize::MAX });
        ring.push(11, vec![event(11), event(11), event(11)]);
        ring.push(12, vec![event(12)]);
        assert_eq!((ring.tail(), ring.head()), (10, 12));
        ring.push(13, vec![event(13)]);
        assert_eq!((ring.tail(), ring.head()), (11, 13));
        let one = Block::new(11, vec![event(11)]).charge();
        let mut ring = Ring::new(10, Limits { events: usize::MAX, bytes: one });
        ring.push(11, vec![event(11)]);
        ring.push(12, vec![event(12)]);
        assert_eq!((ring.tail(), ring.head()), (11, 12));
    }

    #[test]
    fn a_revision_above_the_limit_keeps_only_its_key_range_and_evicts_nothing() {
        let named = |key: &'static str, revision| {
            Encoded::new(false, KeyValue { key: key.into(), mod_revision: revision, ..Default::default() }, None)
        };
        let mut ring = Ring::new(10, Limits { events: 3, bytes: usize::MAX });
        ring.push(11, vec![event(11)]);
        ring.push(12, ["c", "b", "e", "d"].map(|key| named(key, 12)).into());
        ring.leave_out(&LeftOut { revision: 13, first: "x".into(), last: "x".into() });
        let blocks = ring.range(11, 13, 100, 100).unwrap();
        assert_eq!(blocks.iter().map(|block| block.events.len()).collect::<Vec<_>>(), [1, 0, 0]);
        assert_eq!(blocks[1].left_out, Some(KeyRange::around(b"b", b"e")));
        let is_among = |key: &str| blocks[1].left_out.as_ref().unwrap().contains(key.as_bytes());
        assert_eq!(["a", "b", "e", "e0"].map(is_among), [false, true, true, false]);
        assert_eq!([11, 12, 13, 14].map(|revision| ring.has_all_from(revision)), [false, false, false, true]);
    }

    #[test]
    fn a_range_respects_its_bounds_and_fails_when_its_start_was_evicted() {
        let mut ring = Ring::new(10, Limits { events: 5, bytes: usize::MAX });
        (11..=20).for_each(|revision| ring.push(revision, vec![event(revision)]));
        assert_eq!(revisions(&ring, 15, 20, 100, 100), None);
        assert_eq!(revisions(&ring, 16, 20, 100, 100), Some(vec![16, 17, 18, 19, 20]));
        assert_eq!(revisions(&ring, 17, 18, 100, 100), Some(vec![17, 18]));
        assert_eq!(revisions(&ring, 17, 20, 3, 100), Some(vec![17, 18, 19]));
        assert_eq!(revisions(&ring, 17, 20, 100, 1), Some(vec![17]));
        assert_eq!(revisions(&ring, 21, 30, 100, 100), Some(vec![]));
    }

    #[test]
    fn clearing_moves_the_head_and_keeps_nothing() {
        let mut ring = Ring::new(10, Limits::DEFAULT);
        ring.push(11, vec![event(11)]);
        ring.clear(40);
        assert_eq!((ring.tail(), ring.head(), ring.bytes, ring.events), (40, 40, 0, 0));
        assert_eq!(revisions(&ring, 40, 40, 1, 1), None);
    }
}
