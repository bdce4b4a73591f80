//! Finds the streams that watch a key that changed in the newly published revisions.

use std::sync::Arc;

use super::event::Block;
use super::index::IntervalIndex;
use super::ring::Ring;

/// Number of revisions in one step. A new watcher waits at most for one step.
const DISPATCH_REVISIONS_MAX: usize = 256;

/// The first and the last revision with an event that a stream needs, since the stream last asked.
#[derive(Debug, Default)]
pub struct Wanted(Option<(i64, i64)>);

impl Wanted {
    /// Adds revisions. Returns whether there were none before, so that the stream must be woken.
    pub fn add(&mut self, first: i64, last: i64) -> bool {
        let was_idle = self.0.is_none();
        let (from, to) = self.0.unwrap_or((first, last));
        self.0 = Some((from.min(first), to.max(last)));
        was_idle
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub fn take(&mut self) -> Option<(i64, i64)> {
        self.0.take()
    }
}

/// The streams to wake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Woken {
    Stream(usize),
    /// All streams. The ring no longer has these revisions, or the store was replaced, so each stream must check for
    /// itself.
    Everyone,
}

/// The revisions of one step. They are copied from the ring, so that the ring is not locked during the search for streams.
#[derive(Debug)]
pub struct DispatchBatch {
    from: i64,
    blocks: Option<Vec<Arc<Block>>>,
    tail: i64,
}

impl DispatchBatch {
    /// The revisions after `dispatched`, the revision up to which streams have been woken.
    pub fn after(dispatched: i64, ring: &Ring) -> DispatchBatch {
        let from = dispatched + 1;
        DispatchBatch {
            from,
            blocks: ring.range(from, i64::MAX, DISPATCH_REVISIONS_MAX, usize::MAX),
            tail: ring.tail(),
        }
    }

    /// Calls `wake` for every stream that needs new revisions, with the first and the last of them. Returns the revision that was reached;
    /// `None` if there was nothing new.
    pub fn wake(&self, ranges: &IntervalIndex<usize>, mut wake: impl FnMut(Woken, i64, i64)) -> Option<i64> {
        let Some(blocks) = &self.blocks else {
            wake(Woken::Everyone, self.from, self.tail);
            return Some(self.tail);
        };
        for block in blocks {
            if let Some(keys) = &block.left_out {
                ranges.visit_overlapping(keys, |stream| wake(Woken::Stream(stream), block.revision, block.revision));
            }
            for event in &block.events {
                ranges.visit(event.key(), |stream| wake(Woken::Stream(stream), block.revision, block.revision));
            }
        }
        blocks.last().map(|last| last.revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::LeftOut;
    use crate::watch::range::KeyRange;
    use crate::watch::ring::Limits;

    /// Each stream that is woken reads such a revision from the log.
    #[test]
    fn a_left_out_revision_wakes_only_streams_that_overlap_its_key_range() {
        let mut ranges = IntervalIndex::default();
        for (stream, (key, end)) in [("a", "c"), ("b", "d"), ("d", ""), ("e", "\0")].into_iter().enumerate() {
            ranges.insert(&KeyRange::from_request(&key.into(), &end.into()).unwrap(), stream);
        }
        let mut ring = Ring::new(1, Limits::DEFAULT);
        ring.leave_out(&LeftOut { revision: 2, first: "c".into(), last: "d".into() });
        let mut woken = Vec::new();
        let through = DispatchBatch::after(1, &ring).wake(&ranges, |who, first, last| woken.push((who, first, last)));
        woken.sort_by_key(|(who, ..)| *who == Woken::Stream(2));
        assert_eq!(woken, [(Woken::Stream(1), 2, 2), (Woken::Stream(2), 2, 2)]);
        assert_eq!(through, Some(2));
    }
}
