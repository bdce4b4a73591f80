//! Cursors over RocksDB's iterators.

use std::time::Instant;

use quorate_core::backend::{Cursor, Error, Family, Row};
use rocksdb::{DBRawIterator, ReadOptions};

use super::key_gaps::{KeyGaps, SLOW};
use crate::sys::pinned_dir::with_user_paths;

/// A cursor in the view that has this sequence number. `open` creates that view's iterator.
pub(super) fn cursor<'a>(
    (gaps, sequence): (&'a KeyGaps, u64),
    family: Family,
    lower: &[u8],
    upper: Option<&[u8]>,
    open: impl FnOnce(ReadOptions) -> DBRawIterator<'a>,
) -> Box<dyn Cursor + 'a> {
    let has_gaps = family == Family::Keys;
    let after_gap = has_gaps.then(|| gaps.end_of(lower, sequence)).flatten();
    let Some(options) = bounds(after_gap.as_deref().unwrap_or(lower), upper) else { return Box::new(Nothing) };
    let range = has_gaps.then(|| KeyRange { gaps, sequence, lower: lower.into(), upper: upper.map(Box::from) });
    Box::new(Rows { iterator: open(options), family, position: Position::Unmoved, range })
}

pub(super) fn failed(operation: &'static str, family: Family) -> impl FnOnce(rocksdb::Error) -> Error {
    move |error| Error { operation, family: family.name(), reason: with_user_paths(error) }
}

/// Read options with the given bounds; `None` if the range is empty. Bounds are always set, so that a cursor never
/// scans tombstones beyond the requested range.
fn bounds(lower: &[u8], upper: Option<&[u8]>) -> Option<ReadOptions> {
    let mut options = ReadOptions::default();
    if let Some(upper) = upper {
        if upper <= lower {
            return None;
        }
        options.set_iterate_upper_bound(upper);
    }
    if !lower.is_empty() {
        options.set_iterate_lower_bound(lower);
    }
    Some(options)
}

/// A cursor whose bounds hold no key.
struct Nothing;

impl Cursor for Nothing {
    fn seek(&mut self, _key: &[u8]) -> Result<Option<Row<'_>>, Error> {
        Ok(None)
    }

    fn seek_back(&mut self, _key: &[u8]) -> Result<Option<Row<'_>>, Error> {
        Ok(None)
    }

    fn next(&mut self) -> Result<Option<Row<'_>>, Error> {
        Ok(None)
    }

    fn back(&mut self) -> Result<Option<Row<'_>>, Error> {
        Ok(None)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    Unmoved,
    Row,
    /// After the last row: the next step back moves to it.
    End,
    /// Before the first row: the next step forward moves to it.
    Start,
}

struct Rows<'a> {
    iterator: DBRawIterator<'a>,
    family: Family,
    position: Position,
    /// Only for `keys`.
    range: Option<KeyRange<'a>>,
}

/// The requested range of a cursor, which may start with a gap.
struct KeyRange<'a> {
    gaps: &'a KeyGaps,
    sequence: u64,
    lower: Box<[u8]>,
    upper: Option<Box<[u8]>>,
}

impl Rows<'_> {
    /// Moves to the first row. If that is slow, it caches the gap before the row.
    fn seek_first(&mut self) {
        let timed = self.range.take().map(|range| (range, Instant::now()));
        self.iterator.seek_to_first();
        if let Some((range, started)) = timed
            && started.elapsed() >= SLOW
            && self.iterator.status().is_ok()
            && let Some(end) = self.iterator.key().or(range.upper.as_deref())
        {
            range.gaps.add(&range.lower, end, range.sequence);
        }
    }

    /// The row under the iterator. If there is none, the position becomes `beyond`.
    fn settle(&mut self, beyond: Position) -> Result<Option<Row<'_>>, Error> {
        if self.iterator.valid() {
            self.position = Position::Row;
            return Ok(self.iterator.item().map(|(key, value)| Row { key, value }));
        }
        self.iterator.status().map_err(failed("cursor", self.family))?;
        self.position = beyond;
        Ok(None)
    }
}

impl Cursor for Rows<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, Error> {
        self.iterator.seek(key);
        self.settle(Position::End)
    }

    fn seek_back(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, Error> {
        self.iterator.seek_for_prev(key);
        self.settle(Position::Start)
    }

    fn next(&mut self) -> Result<Option<Row<'_>>, Error> {
        match self.position {
            Position::Row => self.iterator.next(),
            Position::Unmoved | Position::Start => self.seek_first(),
            Position::End => return Ok(None),
        }
        self.settle(Position::End)
    }

    fn back(&mut self) -> Result<Option<Row<'_>>, Error> {
        match self.position {
            Position::Row => self.iterator.prev(),
            Position::Unmoved | Position::End => self.iterator.seek_to_last(),
            Position::Start => return Ok(None),
        }
        self.settle(Position::Start)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_core::backend::{View, WriteBatch};
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};
    use tempfile::TempDir;

    use super::super::tests::{batch, open, rows};
    use super::*;

    #[test]
    fn cached_gaps_hide_no_key_from_any_view() {
        let seed = rand::random();
        println!("seed {seed}");
        let (directory, mut random) = (TempDir::new().unwrap(), ChaCha8Rng::seed_from_u64(seed));
        let (backend, mut model, mut snapshots) = (open(&directory), BTreeMap::new(), Vec::new());
        let mut key = || vec![b'a' + (random.next_u32() % 26) as u8];
        for step in 0..2_000_usize {
            let (mut batch, changed) = (WriteBatch::default(), key());
            if step.is_multiple_of(5) {
                batch.put(Family::Keys, changed.clone(), Vec::new());
                model.insert(changed, Vec::new());
            } else {
                batch.delete(Family::Keys, changed.clone());
                model.remove(&changed);
            }
            backend.write(&batch).unwrap();
            snapshots.insert(0, (backend.snapshot(), model.clone()));
            snapshots.truncate(8);
            let mut check = |view: &dyn View, model: &BTreeMap<Vec<u8>, Vec<u8>>| {
                let (lower, upper) = (key(), key());
                let expected = model.clone().into_iter().filter(|(key, _)| (&lower..&upper).contains(&key));
                assert_eq!(rows(view, Family::Keys, &lower, Some(&upper)), expected.collect::<Vec<_>>(), "step {step}");
            };
            check(&backend.live(), &model);
            snapshots.iter().for_each(|(snapshot, model)| check(snapshot, model));
        }
    }

    #[test]
    fn a_cursor_that_has_passed_many_deleted_keys_leaves_their_gap_for_the_next() {
        let directory = TempDir::new().unwrap();
        let (backend, mut deletes) = (open(&directory), batch(1, &[(Family::Keys, "queue/last", "")]));
        (0..10_000).for_each(|number| deletes.delete(Family::Keys, format!("queue/{number}").into_bytes()));
        backend.write(&deletes).unwrap();
        assert_eq!(rows(&backend.snapshot(), Family::Keys, b"queue/", None).len(), 1);
        assert_eq!(backend.database.gaps.end_of(b"queue/", u64::MAX).as_deref(), Some(&b"queue/last"[..]));
    }
}
