//! The in-memory index from log entries to their locations in the WAL. The startup scan builds it, the writer extends
//! it, and readers use it.

use std::collections::VecDeque;

use crate::log::{Index, Term};

/// Capacity that is retained when the log shrinks: 8 MiB, enough for a segment of the smallest entries. A log that is
/// truncated as fast as it fills therefore never reallocates, which would block readers.
const EXTENTS_KEPT: usize = 1 << 20;

/// The location of an entry's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Location {
    /// The segment's number.
    pub seq: u64,
    /// Bytes from the start of the segment.
    pub offset: u64,
    /// Bytes of the record, padding included.
    pub bytes: u32,
    pub term: Term,
}

/// An entry is neither in the log nor the next one to append.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("entry {index} does not follow {last}, the last entry of the log")]
pub struct Gap {
    pub index: Index,
    pub last: Index,
}

/// The entries `first..=last`. Invariant: `first >= 1`; the log is empty when `last == first - 1`.
///
/// A leader may keep tens of millions of entries for a lagging follower. Fields that consecutive entries share are
/// therefore stored once, which leaves 8 bytes per entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogIndex {
    first: Index,
    previous_term: Term,
    /// One for each entry, in order.
    extents: VecDeque<Extent>,
    /// Invariant: the first run begins at `first`, neighbouring runs differ, and an empty log has none.
    runs: VecDeque<Run>,
}

/// The position of an entry's record in its segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Extent {
    offset: u32,
    bytes: u32,
}

/// Consecutive entries in the same segment with the same term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Run {
    first: Index,
    seq: u64,
    term: Term,
}

impl LogIndex {
    /// An empty log whose next entry is `first`; `previous_term` is the term of the entry before it (0 = none).
    pub fn new(first: Index, previous_term: Term) -> LogIndex {
        assert!(first >= 1, "raft's first index is 1");
        LogIndex { first, previous_term, extents: VecDeque::new(), runs: VecDeque::new() }
    }

    pub fn first(&self) -> Index {
        self.first
    }

    /// `first - 1` when the log is empty.
    pub fn last(&self) -> Index {
        self.first + self.extents.len() as u64 - 1
    }

    /// Term of an entry, also of the one before the first; `None` outside.
    pub fn term(&self, index: Index) -> Option<Term> {
        if index + 1 == self.first {
            return Some(self.previous_term);
        }
        self.location(index).map(|location| location.term)
    }

    pub fn location(&self, index: Index) -> Option<Location> {
        let position = index.checked_sub(self.first)?;
        let Extent { offset, bytes } = *self.extents.get(usize::try_from(position).ok()?)?;
        let after = self.runs.partition_point(|run| run.first <= index);
        let Run { seq, term, .. } = *self.runs.get(after.checked_sub(1)?)?;
        Some(Location { seq, offset: u64::from(offset), bytes, term })
    }

    /// Adds the entry. If the log already has it, replaces it and all later entries. An entry below the first restarts
    /// the log there, with an unknown previous term (0); this happens only in the startup scan, if an old suffix was
    /// rewritten before the log was truncated. Returns the number of replaced entries.
    ///
    /// # Errors
    /// When entries are missing between the last one and `index`.
    pub fn put(&mut self, index: Index, location: Location) -> Result<usize, Gap> {
        if index > self.last() + 1 || index == 0 {
            return Err(Gap { index, last: self.last() });
        }
        if index < self.first {
            let replaced = self.extents.len();
            *self = LogIndex::new(index, 0);
            self.push(location);
            return Ok(replaced);
        }
        let kept = usize::try_from(index - self.first).expect("it is at most the number of entries in memory");
        let replaced = self.extents.len() - kept;
        self.extents.truncate(kept);
        while self.runs.back().is_some_and(|run| run.first >= index) {
            self.runs.pop_back();
        }
        self.push(location);
        Ok(replaced)
    }

    /// Adds the next entry.
    fn push(&mut self, Location { seq, offset, bytes, term }: Location) {
        if self.runs.back().is_none_or(|run| (run.seq, run.term) != (seq, term)) {
            self.runs.push_back(Run { first: self.last() + 1, seq, term });
        }
        // A segment is larger than 64 MiB only for a single group, whose last entry is the large one.
        let offset = u32::try_from(offset).expect("records begin within the first 4 GiB of a segment");
        self.extents.push_back(Extent { offset, bytes });
    }

    /// A snapshot replaces everything: the log is empty and continues after `index`.
    pub fn reset(&mut self, index: Index, term: Term) {
        *self = LogIndex::new(index + 1, term);
    }

    /// Drops the entries below `first`. Does nothing unless `first` is above the current first entry.
    ///
    /// # Panics
    /// When `first` lies beyond the end of the log.
    pub fn cut(&mut self, first: Index) {
        assert!(first <= self.last() + 1, "truncation at {first}, but the log ends at {}", self.last());
        if first <= self.first {
            return;
        }
        self.previous_term = self.term(first - 1).expect("it is in the log");
        let gone = usize::try_from(first - self.first).expect("it is at most the number of entries in memory");
        self.extents.drain(..gone);
        self.first = first;
        while self.runs.get(1).is_some_and(|next| next.first <= first) {
            self.runs.pop_front();
        }
        if self.extents.is_empty() {
            self.runs.clear();
        } else if let Some(run) = self.runs.front_mut() {
            run.first = first;
        }
        // Release memory when a long log is truncated after a follower has caught up.
        let kept = EXTENTS_KEPT.max(2 * self.extents.len());
        if self.extents.capacity() / 2 > kept {
            self.extents.shrink_to(kept);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Bytes of the smallest record, of a usual one, and of one with the largest value that clients may write by default.
    const SIZES: [u32; 3] = [64, 312, 1_572_928];

    proptest! {
        #[test]
        fn each_entry_is_found_where_it_was_put(steps in prop::collection::vec(any::<(u8, u8, bool, bool)>(), 1..80)) {
            let mut index = LogIndex::new(1, 0);
            let (mut first, mut previous_term, mut kept) = (1_u64, 0, Vec::<Location>::new());
            let (mut seq, mut offset, mut term) = (1, 0, 1);
            for (kind, at, next_segment, next_term) in steps {
                if next_segment {
                    (seq, offset) = (seq + 1, 0);
                }
                term += u64::from(next_term);
                let bytes = SIZES[usize::from(at) % SIZES.len()];
                let location = Location { seq, offset, bytes, term };
                offset += u64::from(bytes);
                let position = usize::from(at) % (kept.len() + 1);
                match kind {
                    0..=25 => {
                        index.cut(first + position as u64);
                        previous_term = kept[..position].last().map_or(previous_term, |location| location.term);
                        kept.drain(..position);
                        first += position as u64;
                    }
                    26..=30 => {
                        first += kept.len() as u64 + 3;
                        index.reset(first - 1, term);
                        previous_term = term;
                        kept.clear();
                    }
                    // As in the scan of a log whose first entries were replaced and then truncated.
                    31..=35 if first > 1 => {
                        first -= 1;
                        prop_assert_eq!(index.put(first, location), Ok(kept.len()));
                        (previous_term, kept) = (0, vec![location]);
                    }
                    _ => {
                        // Mostly the next entry, sometimes one that replaces others.
                        let position = if kind < 70 { position } else { kept.len() };
                        prop_assert_eq!(index.put(first + position as u64, location), Ok(kept.len() - position));
                        kept.truncate(position);
                        kept.push(location);
                    }
                }
                let after = first + kept.len() as u64;
                prop_assert_eq!((index.first(), index.last()), (first, after - 1));
                prop_assert_eq!((index.term(first - 1), index.location(after)), (Some(previous_term), None));
                let found: Vec<_> = (first..after).filter_map(|entry| index.location(entry)).collect();
                prop_assert_eq!(found, kept.clone());
            }
        }
    }

    #[test]
    fn entries_of_one_segment_and_term_share_a_run_and_truncating_a_long_log_frees_memory() {
        let mut index = LogIndex::new(1, 0);
        let last = 3 * EXTENTS_KEPT as u64;
        for entry in 1..=last {
            let location = Location { seq: 1 + entry / 1_000_000, offset: entry, bytes: 64, term: 1 };
            index.put(entry, location).unwrap();
        }
        assert_eq!((size_of::<Extent>(), index.runs.len()), (8, 4));
        index.cut(last - 10);
        let capacity = index.extents.capacity();
        assert!((EXTENTS_KEPT..2 * EXTENTS_KEPT).contains(&capacity), "{capacity}");
        let found = [last - 11, last - 10, last].map(|entry| index.location(entry).map(|location| location.offset));
        assert_eq!(found, [None, Some(last - 10), Some(last)], "the remaining entries were moved");
        index.cut(last + 1);
        assert_eq!(index.extents.capacity(), capacity, "a frequently truncated log does not reallocate");
    }
}
