//! A cache of log chunks (*stretches*) that streams share. After a restart, hundreds of clients resume from old
//! revisions concurrently, and most want only a few of the changes. The first stream that needs a stretch reads it and
//! sorts it by key. The others look up their keys in it.
//!
//! Invariant: a cached stretch starts above the compact revision of the view that it was read from, and is used only
//! above the compact revision of the view that it is used with. No sweep touches such rows, so the stretch matches that
//! view. Each database needs a separate cache.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::range::KeyRange;
use crate::backend::View;
use crate::mvcc::{self, Change, Keyless, Revision};

/// A stretch ends with the revision in which it reaches this many changes, or inside it at twice as many.
const ROWS: usize = 1_000;
/// The same for the bytes of their keys.
const KEY_BYTES: usize = 128 << 10;
/// Searching for a range costs about as much as examining this many changes.
const ROWS_A_SEARCH: usize = 4;
/// The memory overhead of a stretch, in addition to its changes and keys.
const ALLOCATED_BYTES: usize = 320;
/// Outlines use at most this fraction of the memory.
const OUTLINES_PART: usize = 8;

/// A sequence of consecutive changes, without values. Its *outline* keeps only the range of their keys, which lets most
/// streams skip it if many keys were written or deleted in key order.
#[derive(Debug)]
pub struct EventChunk {
    revisions: Range<Revision>,
    /// `None` if there are no changes.
    keys: Option<KeyRange>,
    /// `None` in an outline.
    changes: Option<Changes>,
}

#[derive(Debug, Default)]
struct Changes {
    /// In the order of the log.
    rows: Vec<Keyless>,
    /// The keys of `rows`, and where each ends.
    keys: Vec<u8>,
    key_ends: Vec<u32>,
    /// The indexes of `rows`, sorted by key.
    by_key: Vec<u32>,
}

fn to_u32(index: usize) -> u32 {
    u32::try_from(index).expect("a stretch has a few megabytes at most")
}

impl Changes {
    fn push(&mut self, change: &Change<'_>) {
        self.rows.push(change.keyless());
        self.keys.extend_from_slice(change.key);
        self.key_ends.push(to_u32(self.keys.len()));
    }

    fn reach(&self, times: usize) -> bool {
        self.rows.len() >= times * ROWS || self.keys.len() >= times * KEY_BYTES
    }

    fn sorted(mut self) -> Changes {
        let mut by_key: Vec<u32> = (0..to_u32(self.rows.len())).collect();
        by_key.sort_unstable_by_key(|row| self.key(*row));
        self.rows.shrink_to_fit();
        self.keys.shrink_to_fit();
        self.key_ends.shrink_to_fit();
        Changes { by_key, ..self }
    }

    fn key(&self, row: u32) -> &[u8] {
        let start = row.checked_sub(1).map_or(0, |before| self.key_ends[before as usize]);
        &self.keys[start as usize..self.key_ends[row as usize] as usize]
    }

    /// The index of the first change at or after this revision.
    fn first_of(&self, revision: Revision) -> u32 {
        to_u32(self.rows.partition_point(|row| row.revision() < revision))
    }

    /// The indexes within `rows` whose keys may be in one of the ranges, ascending.
    fn select(&self, rows: Range<u32>, ranges: &[&KeyRange]) -> Vec<u32> {
        if ranges.len() * ROWS_A_SEARCH >= rows.len() {
            return rows.collect();
        }
        let find = |range: &&KeyRange| {
            let start = self.by_key.partition_point(|row| self.key(*row) < range.start().as_ref());
            (start, start + self.by_key[start..].partition_point(|row| range.ends_after(self.key(*row))))
        };
        let mut found: Vec<(usize, usize)> = ranges.iter().map(find).collect();
        found.sort_unstable();
        let (mut selected, mut reached) = (Vec::new(), 0);
        for (start, end) in found {
            // Ranges may overlap.
            selected.extend(self.by_key[start.max(reached)..end.max(reached)].iter().filter(|row| rows.contains(row)));
            reached = reached.max(end);
        }
        selected.sort_unstable();
        selected
    }
}

impl EventChunk {
    /// Reads the stretch that begins at `from`, and ends with the main revision `to` at the latest.
    ///
    /// # Errors
    /// A store error.
    pub fn read(view: &dyn View, from: Revision, to: i64) -> Result<EventChunk, mvcc::Error> {
        let mut changes = Changes::default();
        let (mut end, mut present) = (Revision::new(to + 1, 0), from.main);
        mvcc::walk_log(view, from, to, |change| {
            let begins = std::mem::replace(&mut present, change.revision.main) < present;
            // Streams can pause only between revisions, so a stretch that starts inside a revision ends with it.
            let ends = if begins { from.sub > 0 || changes.reach(1) } else { changes.reach(2) };
            match ends {
                true if begins => end = Revision::new(present, 0),
                true => end = change.revision,
                false => changes.push(change),
            }
            Ok(!ends)
        })?;
        let changes = changes.sorted();
        let ends = changes.by_key.first().zip(changes.by_key.last());
        let keys = ends.map(|(first, last)| KeyRange::around(changes.key(*first), changes.key(*last)));
        Ok(EventChunk { revisions: from..end, keys, changes: Some(changes) })
    }

    fn outline(&self) -> EventChunk {
        EventChunk { revisions: self.revisions.clone(), keys: self.keys.clone(), changes: None }
    }

    /// The start of the next stretch.
    pub(super) fn end(&self) -> Revision {
        self.revisions.end
    }

    /// The number of changes; approximate for an outline.
    pub(super) fn rows(&self) -> usize {
        self.changes.as_ref().map_or(ROWS, |changes| changes.rows.len())
    }

    /// Its memory.
    pub fn bytes(&self) -> usize {
        let of_changes = |Changes { rows, keys, key_ends, by_key }: &Changes| {
            size_of_val(&rows[..]) + keys.len() + size_of_val(&key_ends[..]) + size_of_val(&by_key[..])
        };
        let of_keys = |keys: &KeyRange| keys.start().len() + keys.to_request().1.len();
        ALLOCATED_BYTES + self.keys.as_ref().map_or(0, of_keys) + self.changes.as_ref().map_or(0, of_changes)
    }

    /// Whether it has all its changes of keys in these ranges.
    pub(super) fn serves(&self, ranges: &[&KeyRange]) -> bool {
        let overlaps =
            |keys: &KeyRange| ranges.iter().any(|one| one.ends_after(keys.start()) && keys.ends_after(one.start()));
        self.changes.is_some() || !self.keys.as_ref().is_some_and(overlaps)
    }

    /// Its changes of these revisions in the order of the log: all whose keys are in ranges that it serves, and perhaps others.
    pub(super) fn changes(&self, revisions: Range<Revision>, ranges: &[&KeyRange]) -> impl Iterator<Item = Change<'_>> {
        let selected = self.changes.as_ref().map(|changes| {
            let rows = changes.select(changes.first_of(revisions.start)..changes.first_of(revisions.end), ranges);
            rows.into_iter().map(|row| changes.rows[row as usize].with_key(changes.key(row)))
        });
        selected.into_iter().flatten()
    }
}

/// The most recently used stretches of one database, and outlines of evicted ones.
#[derive(Debug)]
pub struct EventChunkCache {
    /// By their first revisions, each with the number of its last use. Two that were read at the same time may overlap.
    kept: BTreeMap<Revision, (Arc<EventChunk>, u64)>,
    uses: u64,
    /// The memory of the full stretches, and of the outlines.
    bytes: [usize; 2],
    bytes_max: usize,
}

fn kind(stretch: &EventChunk) -> usize {
    usize::from(stretch.changes.is_none())
}

impl EventChunkCache {
    pub fn new(bytes_max: usize) -> EventChunkCache {
        EventChunkCache { kept: BTreeMap::new(), uses: 0, bytes: [0; 2], bytes_max }
    }

    pub fn bytes(&self) -> usize {
        self.bytes.iter().sum()
    }

    /// A cached stretch that contains this revision.
    pub fn find(&mut self, revision: Revision) -> Option<Arc<EventChunk>> {
        let (_, (stretch, used)) = self.kept.range_mut(..=revision).next_back()?;
        self.uses += 1;
        *used = self.uses;
        stretch.revisions.contains(&revision).then(|| Arc::clone(stretch))
    }

    /// Caches a stretch, evicting the least recently used ones.
    pub fn keep(&mut self, stretch: Arc<EventChunk>) {
        self.insert(stretch);
        while self.bytes() > self.bytes_max {
            let [_, outlines] = self.bytes;
            let leaves = usize::from(outlines > self.bytes_max / OUTLINES_PART);
            let of_kind = self.kept.iter().filter(|(_, (stretch, _))| kind(stretch) == leaves);
            let oldest = of_kind.min_by_key(|(_, (_, used))| *used).map(|(first, _)| *first);
            let Some(oldest) = oldest.and_then(|first| self.remove(first)) else { return };
            if oldest.changes.is_some() {
                self.insert(Arc::new(oldest.outline()));
            }
        }
    }

    fn insert(&mut self, stretch: Arc<EventChunk>) {
        self.remove(stretch.revisions.start);
        self.uses += 1;
        self.bytes[kind(&stretch)] += stretch.bytes();
        self.kept.insert(stretch.revisions.start, (stretch, self.uses));
    }

    fn remove(&mut self, first: Revision) -> Option<Arc<EventChunk>> {
        let (stretch, _) = self.kept.remove(&first)?;
        self.bytes[kind(&stretch)] -= stretch.bytes();
        Some(stretch)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::backend::{Family, WriteBatch};
    use crate::memory::Memory;
    use crate::mvcc::{LogKind, LogRow, keys};

    const KEYS: usize = 5_000;

    fn key(number: usize) -> Bytes {
        format!("k{number:04}").into()
    }

    /// A log whose revisions, from 1 on, have so many changes.
    fn log(sizes: &[usize]) -> Memory {
        let mut batch = WriteBatch::default();
        for (main, size) in (1..).zip(sizes) {
            for sub in 0..*size {
                let key = key((sub * 7 + size * 13) % KEYS);
                let mut row = Vec::new();
                LogRow { kind: LogKind::Create, key: &key, superseded: None, row_bytes: 9, row_crc: 0 }
                    .encode(&mut row);
                batch.put(Family::Log, keys::log_key(Revision::new(main, i64::try_from(sub).unwrap())).to_vec(), row);
            }
        }
        let mut rows = Memory::default();
        rows.write(&batch);
        rows
    }

    fn at(main: i64) -> Revision {
        Revision::new(main, 0)
    }

    fn cut_up(rows: &Memory, revisions: usize) -> Vec<Arc<EventChunk>> {
        let head = i64::try_from(revisions).unwrap();
        let read = |from: Revision| (from.main <= head).then(|| Arc::new(EventChunk::read(rows, from, head).unwrap()));
        std::iter::successors(read(at(1)), |stretch| read(stretch.revisions.end)).collect()
    }

    #[test]
    fn a_stretch_ends_with_a_revision_unless_that_is_very_large() {
        let sizes = [999, 2, 1, 4_500, 1_000, 1];
        let ends: Vec<_> = cut_up(&log(&sizes), sizes.len()).iter().map(|stretch| stretch.revisions.end).collect();
        assert_eq!(ends, [at(3), Revision::new(4, 1_999), Revision::new(4, 3_999), at(5), at(6), at(7)]);
    }

    #[test]
    fn recently_used_stretches_are_cached_and_an_outline_serves_other_keys() {
        let stretches = cut_up(&log(&[ROWS; 3]), 3);
        let mut kept = EventChunkCache::new(2 * stretches[0].bytes() + 2 * ALLOCATED_BYTES);
        [0, 1, 1].into_iter().for_each(|index| kept.keep(Arc::clone(&stretches[index])));
        assert!(kept.find(at(1)).is_some());
        kept.keep(Arc::clone(&stretches[2]));
        let mut serves = |from: &'static str| {
            let range = KeyRange::from_request(&from.into(), &"\0".into()).unwrap();
            [1, 2, 3, 4].map(|main| kept.find(at(main)).is_some_and(|stretch| stretch.serves(&[&range])))
        };
        assert_eq!([serves("k"), serves("l")], [[true, false, true, false], [true, true, true, false]]);
        assert_eq!(kept.bytes(), 2 * stretches[0].bytes() + stretches[1].outline().bytes());

        let mut none = EventChunkCache::new(ALLOCATED_BYTES);
        none.keep(Arc::clone(&stretches[0]));
        assert_eq!(none.bytes(), 0);
    }

    fn ranges() -> impl Strategy<Value = Vec<KeyRange>> {
        let range = (0..KEYS, prop_oneof![Just(None), (1..KEYS).prop_map(Some)]).prop_map(|(start, length)| {
            let end = length
                .map_or(Bytes::new(), |length| if start + length < KEYS { key(start + length) } else { "\0".into() });
            KeyRange::from_request(&key(start), &end).unwrap()
        });
        prop::collection::vec(range, 1..5)
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn stretches_have_the_changes_of_the_log_in_its_order(
            sizes in prop::collection::vec(prop_oneof![20 => 1..9_usize, 20 => 1..900_usize, 1 => 900..6_000_usize], 1..20),
            ranges in ranges(),
            (from, to) in (1..10_i64, 10..20_i64),
        ) {
            let rows = log(&sizes);
            let note = |seen: &mut Vec<(Revision, Vec<u8>)>, change: &Change<'_>| {
                if ranges.iter().any(|range| range.contains(change.key)) {
                    seen.push((change.revision, change.key.to_vec()));
                }
                Ok(true)
            };
            let (mut logged, mut visited) = (Vec::new(), Vec::new());
            mvcc::walk_log(&rows, Revision::new(from, 0), to, |change| note(&mut logged, change)).unwrap();
            let ranges: Vec<&KeyRange> = ranges.iter().collect();
            for stretch in cut_up(&rows, sizes.len()) {
                let outline = stretch.outline();
                let used = if outline.serves(&ranges) { &outline } else { &stretch };
                for change in used.changes(at(from)..at(to + 1), &ranges) {
                    note(&mut visited, &change).unwrap();
                }
            }
            prop_assert_eq!(visited, logged);
        }
    }
}
