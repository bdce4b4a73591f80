//! A cache of *gaps*: ranges of `keys` that have no rows. Queues and locks leave a run of RocksDB tombstones at the start
//! of their prefix, which every later cursor would step over until the next flush. A cursor starts after the gap instead.
//!
//! Invariant: a gap has no row in any state of the database from its sequence number on. So a write shortens the gaps
//! before it becomes visible, and only a view that has all puts may add one.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::backend::{Family, Write, WriteBatch};

/// A gap is worth caching if a cursor took this long to cross it. Debug builds cache every gap, so that all tests
/// exercise the cache.
pub(super) const SLOW: Duration = Duration::from_micros(if cfg!(debug_assertions) { 0 } else { 50 });
/// More than the number of queues and locks that are busy at one time. A put searches all gaps.
const GAPS_MAX: usize = 256;
/// Limits the memory of the cache to 256 KiB.
const KEY_BYTES_MAX: usize = 512;

#[derive(Default)]
pub(super) struct KeyGaps(Mutex<Gaps>);

#[derive(Default)]
struct Gaps {
    /// Invariant: the gaps are not empty, and do not overlap.
    by_start: BTreeMap<Box<[u8]>, Gap>,
    /// A view below this sequence number lacks a put.
    sequence_min: u64,
}

struct Gap {
    /// The first key after the gap.
    end: Box<[u8]>,
    sequence: u64,
}

impl KeyGaps {
    fn lock(&self) -> MutexGuard<'_, Gaps> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The end of a gap that contains `key` in the existing view with this sequence number.
    pub fn end_of(&self, key: &[u8], sequence: u64) -> Option<Box<[u8]>> {
        self.lock().containing(key).filter(|(_, gap)| gap.sequence <= sequence).map(|(_, gap)| gap.end.clone())
    }

    /// Records that the view with this sequence number has no row from `start` until before `end`.
    pub fn add(&self, start: &[u8], end: &[u8], sequence: u64) {
        let (mut gaps, end) = (self.lock(), shortened(end));
        if sequence < gaps.sequence_min || start.len() > KEY_BYTES_MAX || end <= start {
            return;
        }
        let start: Box<[u8]> = gaps.containing(start).map_or(start, |(start, _)| start).into();
        let mut joined = Gap { end: end.into(), sequence };
        for (_, other) in gaps.by_start.extract_if(start.clone()..end.into(), |_, _| true) {
            joined = Gap { end: joined.end.max(other.end), sequence: joined.sequence.max(other.sequence) };
        }
        if gaps.by_start.len() == GAPS_MAX
            && let Some(oldest) =
                gaps.by_start.iter().min_by_key(|(_, gap)| gap.sequence).map(|(start, _)| start.clone())
        {
            gaps.by_start.remove(&oldest);
        }
        gaps.by_start.insert(start, joined);
    }

    /// Call it before the batch is written to the database, whose sequence number is now `sequence`. No other write may
    /// come in between.
    pub fn will_write(&self, batch: &WriteBatch, sequence: u64) {
        let mut gaps = self.lock();
        for write in batch.writes() {
            let Write::Put { family: Family::Keys, key, .. } = write else { continue };
            gaps.sequence_min = sequence + 1;
            let Some((start, gap)) = gaps.containing(key) else { continue };
            if start < shortened(key) {
                gap.end = shortened(key).into();
            } else {
                let start = start.to_vec();
                gaps.by_start.remove(&start[..]);
            }
        }
    }
}

impl Gaps {
    fn containing(&mut self, key: &[u8]) -> Option<(&[u8], &mut Gap)> {
        let (start, gap) = self.by_start.range_mut::<[u8], _>((Unbounded, Included(key))).next_back()?;
        (key < &gap.end[..]).then_some((&start[..], gap))
    }
}

/// A prefix sorts before its key, so it may replace the end of a gap.
fn shortened(end: &[u8]) -> &[u8] {
    &end[..end.len().min(KEY_BYTES_MAX)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(gaps: &KeyGaps, key: &[u8], sequence: u64) {
        let mut batch = WriteBatch::default();
        batch.put(Family::Keys, key.to_vec(), Vec::new());
        gaps.will_write(&batch, sequence);
    }

    fn end_of(gaps: &KeyGaps, key: &str, sequence: u64) -> Option<String> {
        gaps.end_of(key.as_bytes(), sequence).map(|end| String::from_utf8(end.into()).unwrap())
    }

    #[test]
    fn a_gap_applies_only_to_its_keys_and_to_views_that_are_not_older() {
        let gaps = KeyGaps::default();
        gaps.add(b"b", b"d", 5);
        let found = [("a", 5), ("b", 4), ("b", 5), ("c", 9), ("d", 5)].map(|(key, at)| end_of(&gaps, key, at));
        assert_eq!(found, [None, None, Some("d".into()), Some("d".into()), None]);
    }

    #[test]
    fn a_put_ends_its_gap_and_a_view_without_the_put_cannot_restore_it() {
        let gaps = KeyGaps::default();
        gaps.add(b"b", b"x", 5);
        put(&gaps, b"m", 5);
        gaps.add(b"b", b"x", 5);
        assert_eq!(end_of(&gaps, "b", 6).unwrap(), "m");
        put(&gaps, b"b", 6);
        assert_eq!(end_of(&gaps, "b", 7), None);
    }

    #[test]
    fn overlapping_gaps_are_joined_from_the_later_sequence_number_on() {
        let gaps = KeyGaps::default();
        gaps.add(b"a", b"c", 1);
        gaps.add(b"e", b"g", 3);
        gaps.add(b"b", b"f", 2);
        assert_eq!([end_of(&gaps, "a", 2), end_of(&gaps, "a", 3)], [None, Some("g".into())]);
    }

    #[test]
    fn the_number_of_gaps_and_the_size_of_their_keys_are_limited() {
        let (gaps, long) = (KeyGaps::default(), "b".repeat(10 * KEY_BYTES_MAX));
        for sequence in 0..2 * GAPS_MAX as u64 {
            gaps.add(format!("{sequence}/").as_bytes(), format!("{sequence}/z").as_bytes(), sequence);
        }
        assert_eq!(gaps.lock().by_start.len(), GAPS_MAX);
        assert_eq!(end_of(&gaps, "0/", 1_000), None);
        gaps.add(b"a", b"c", 1_000);
        put(&gaps, long.as_bytes(), 1_000);
        gaps.add(long.as_bytes(), b"c", 1_001);
        assert_eq!(end_of(&gaps, "a", 1_001).unwrap(), long[..KEY_BYTES_MAX]);
        assert_eq!(end_of(&gaps, &long, 1_001), None);
    }
}
