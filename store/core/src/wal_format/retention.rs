//! Decides which segments of a log are no longer needed.

use super::{LogIndex, SegmentName};
use crate::log::Index;

/// Decides which part of the log can be deleted. Only whole segments are deleted, the oldest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cut {
    /// The database durably has all entries below this index.
    pub below: Index,
    /// The first entry that a follower may still need.
    pub wanted_from: Index,
    /// This much of the log is kept for disconnected followers.
    pub keep_bytes: u64,
    /// This much is kept for connected followers that still need it.
    pub keep_wanted_bytes: u64,
}

impl Cut {
    /// Whether all entries below `base` can be deleted, if `left` bytes of the log remain.
    pub fn may_delete(&self, base: Index, left: u64) -> bool {
        let wanted = base > self.wanted_from && left < self.keep_wanted_bytes;
        base <= self.below && left >= self.keep_bytes && !wanted
    }

    /// Truncates `index`, and returns how many of `segments` (names and sizes, oldest first) to delete. The segment with
    /// the number `current`, of which `current_bytes` are written, stays. Those with a number below `discarded_below` have
    /// only entries that a snapshot marker discarded.
    pub fn apply(
        &self,
        index: &mut LogIndex,
        segments: impl Iterator<Item = (SegmentName, u64)> + Clone,
        (current, current_bytes): (u64, u64),
        discarded_below: u64,
    ) -> usize {
        let older = segments.clone().take_while(|(name, _)| name.seq < current);
        let mut left = older.clone().map(|(_, bytes)| bytes).sum::<u64>() + current_bytes;
        let mut deleted = 0;
        for ((oldest, bytes), (next, _)) in older.zip(segments.skip(1)) {
            left -= bytes;
            if oldest.seq >= discarded_below && !self.may_delete(next.base, left) {
                break;
            }
            deleted += 1;
            if next.base <= index.last() + 1 && next.base <= self.below {
                index.cut(next.base);
            }
        }
        deleted
    }
}

/// The number of oldest segments that a member can start without if they are corrupt. They are useful only to followers,
/// which get a snapshot instead. The next segment repeats all their state except for a snapshot marker. Such a snapshot
/// is already installed: its index is below the first of the next segment, and the database has everything up to there.
pub fn dispensable_segments(segments: &[SegmentName], durable_applied: Index) -> usize {
    segments.iter().rposition(|segment| segment.base <= durable_applied + 1).unwrap_or(0)
}
