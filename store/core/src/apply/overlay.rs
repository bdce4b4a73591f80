//! Buffers a turn's writes on top of the view it started with, so that later commands in the turn see them. At the end
//! they become one batch that contains each row once.

use std::cell::RefCell;

use bytes::{Bytes, BytesMut};

use super::parts::{Parts, Responses, row_bytes};
use crate::backend::{Cursor, Error, Family, RowRange, View, WriteBatch};
use crate::membership::IN_PARTS;
use crate::merge::{Rows, merge};
use crate::mvcc::rows::FORMAT;

/// Row keys and values are allocated from blocks of this size, so dozens of rows share one allocation.
const BLOCK_BYTES: usize = 16 * 1024;

pub(super) struct Overlay<'v> {
    base: &'v dyn View,
    families: [Rows; Family::ALL.len()],
    /// The ranges of `base` that this turn has deleted.
    cleared: Vec<RowRange>,
    block: BytesMut,
    /// Caches the last row of `keys` read from the view, because a transaction often compares a key and then puts it.
    read_last: RefCell<Option<(Vec<u8>, Option<Bytes>)>>,
    /// Approximate size of the rows in memory. A row that was written twice counts twice.
    bytes: usize,
    bytes_max: usize,
    /// Writes the rows that exceed the limit; `None` = there is no limit.
    parts: Option<&'v mut dyn Parts>,
    pub responses: Responses,
}

impl<'v> Overlay<'v> {
    pub fn new(base: &'v dyn View, responses: Responses) -> Overlay<'v> {
        Overlay {
            base,
            families: Default::default(),
            cleared: Vec::new(),
            block: BytesMut::new(),
            read_last: RefCell::new(None),
            bytes: 0,
            bytes_max: usize::MAX,
            parts: None,
            responses,
        }
    }

    /// Limits the rows in memory to `bytes_max`; `relieve` writes the rest as parts. The view must include written
    /// parts.
    pub fn in_parts(&mut self, bytes_max: usize, parts: &'v mut dyn Parts) {
        (self.bytes_max, self.parts) = (bytes_max, Some(parts));
    }

    pub fn put(&mut self, family: Family, key: Bytes, value: Bytes) {
        self.bytes += row_bytes(&key, &value);
        self.families[family as usize].insert(key, Some(value));
    }

    pub fn delete(&mut self, family: Family, key: Bytes) {
        self.bytes += row_bytes(&key, &[]);
        self.families[family as usize].insert(key, None);
    }

    /// Deletes a range. A later cursor must lie entirely inside or outside of it. The rest of the turn is not written in parts, because
    /// `Unfinished` could not undo them.
    pub fn clear(&mut self, range: RowRange) {
        self.families[range.family as usize].retain(|key, _| !range.contains(range.family, key));
        self.cleared.push(range);
        self.bytes_max = usize::MAX;
    }

    fn is_cleared(&self, family: Family, key: &[u8]) -> bool {
        self.cleared.iter().any(|range| range.contains(family, key))
    }

    /// Writes the rows of keys as a part if they exceed the limit. Call it only between two key changes. Other rows
    /// stay in memory, because `Unfinished` could not undo them.
    pub fn relieve(&mut self) -> Result<(), Error> {
        if self.bytes <= self.bytes_max {
            return Ok(());
        }
        let Some(parts) = &mut self.parts else { return Ok(()) };
        let mut part = WriteBatch::default();
        part.put(Family::Members, IN_PARTS, vec![FORMAT]);
        // The batch that ends the turn deletes this row.
        self.families[Family::Members as usize].insert(Bytes::from_static(IN_PARTS), None);
        for family in [Family::Keys, Family::Values, Family::Log] {
            add(&mut part, family, std::mem::take(&mut self.families[family as usize]));
        }
        let leases = &mut self.families[Family::Lease as usize];
        let mut attached = leases.split_off(super::lease::ATTACHED);
        leases.append(&mut attached.split_off(super::lease::AFTER_ATTACHED));
        add(&mut part, Family::Lease, attached);
        self.bytes = 0;
        *self.read_last.get_mut() = None;
        parts.write(part)
    }

    /// Allocates a buffer of at most `bytes_max` bytes for a row and fills it with `write`.
    pub fn make(&mut self, bytes_max: usize, write: impl FnOnce(&mut BytesMut)) -> Bytes {
        if bytes_max > BLOCK_BYTES / 4 {
            let mut alone = BytesMut::with_capacity(bytes_max);
            write(&mut alone);
            return alone.freeze();
        }
        if self.block.capacity() < bytes_max {
            self.block = BytesMut::with_capacity(BLOCK_BYTES);
        }
        assert!(self.block.is_empty());
        write(&mut self.block);
        self.block.split().freeze()
    }

    fn read_key(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let mut read_last = self.read_last.borrow_mut();
        if let Some((last, value)) = &*read_last
            && last == key
        {
            return Ok(value.clone());
        }
        let value = self.base.get(Family::Keys, key)?;
        let (mut last, _) = read_last.take().unwrap_or_default();
        last.clear();
        last.extend_from_slice(key);
        *read_last = Some((last, value.clone()));
        Ok(value)
    }

    pub fn into_batch(self) -> WriteBatch {
        let mut batch = WriteBatch::clearing(self.cleared);
        for (family, rows) in Family::ALL.into_iter().zip(self.families) {
            add(&mut batch, family, rows);
        }
        batch
    }
}

fn add(batch: &mut WriteBatch, family: Family, rows: Rows) {
    for (key, value) in rows {
        match value {
            Some(value) => batch.put(family, key, value),
            None => batch.delete(family, key),
        }
    }
}

impl View for Overlay<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        match self.families[family as usize].get(key) {
            Some(value) => Ok(value.clone()),
            None if self.is_cleared(family, key) => Ok(None),
            None if family == Family::Keys => self.read_key(key),
            None => self.base.get(family, key),
        }
    }

    fn cursor(&self, family: Family, lower: &[u8], upper: Option<&[u8]>) -> Result<Box<dyn Cursor + '_>, Error> {
        let base = self.base.cursor(family, lower, if self.is_cleared(family, lower) { Some(lower) } else { upper })?;
        Ok(merge(base, &self.families[family as usize], lower, upper))
    }

    /// Invariant: only reads for a response call this (`Writer::read`). The result differs between members, so it must
    /// not affect the state.
    fn admits(&self, bytes: usize) -> bool {
        self.responses.admits(bytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::memory::Memory;

    fn key(number: u8) -> Bytes {
        vec![b'k', number].into()
    }

    #[derive(Debug, Clone)]
    enum Move {
        Next,
        Back,
        Seek(u8),
        SeekBack(u8),
    }

    fn moves() -> impl Strategy<Value = Vec<Move>> {
        let one = prop_oneof![
            4 => Just(Move::Next),
            4 => Just(Move::Back),
            1 => (0u8..12).prop_map(Move::Seek),
            1 => (0u8..12).prop_map(Move::SeekBack),
        ];
        proptest::collection::vec(one, 1..20)
    }

    proptest! {
        #[test]
        fn reads_like_the_store_that_the_batch_was_written_to(
            base in proptest::collection::vec(0u8..10, 0..8),
            written in proptest::collection::vec((0u8..10, any::<bool>()), 0..8),
            lower in 0u8..10,
            upper in proptest::option::of(0u8..12),
            moves in moves(),
        ) {
            let mut memory = Memory::default();
            let mut batch = WriteBatch::default();
            base.iter().for_each(|number| batch.put(Family::Log, key(*number), vec![*number]));
            memory.write(&batch);
            let before = memory.clone();
            let mut overlay = Overlay::new(&before, Responses::new(usize::MAX));
            for (number, put) in written {
                match put {
                    true => overlay.put(Family::Log, key(number), Bytes::from_static(b"new")),
                    false => overlay.delete(Family::Log, key(number)),
                }
            }
            let (lower, upper) = (key(lower), upper.map(key));
            let mut seen = Vec::new();
            let mut cursor = overlay.cursor(Family::Log, &lower, upper.as_deref()).unwrap();
            walk(&mut *cursor, &moves, &mut seen);
            drop(cursor);
            let gets: Vec<_> = (0..10).map(|number| overlay.get(Family::Log, &key(number)).unwrap()).collect();
            memory.write(&overlay.into_batch());
            let mut expected = Vec::new();
            walk(&mut *memory.cursor(Family::Log, &lower, upper.as_deref()).unwrap(), &moves, &mut expected);
            prop_assert_eq!(seen, expected);
            let expected: Vec<_> = (0..10).map(|number| memory.get(Family::Log, &key(number)).unwrap()).collect();
            prop_assert_eq!(gets, expected);
        }
    }

    fn walk(cursor: &mut dyn Cursor, moves: &[Move], seen: &mut Vec<Option<(Vec<u8>, Vec<u8>)>>) {
        for one in moves {
            let row = match one {
                Move::Next => cursor.next(),
                Move::Back => cursor.back(),
                Move::Seek(number) => cursor.seek(&key(*number)),
                Move::SeekBack(number) => cursor.seek_back(&key(*number)),
            };
            seen.push(row.unwrap().map(|row| (row.key.to_vec(), row.value.to_vec())));
        }
    }
}
