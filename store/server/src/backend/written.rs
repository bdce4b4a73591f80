//! The rows of `keys` that were written last. Every put, and every transaction with a condition, first reads the row of its key, and most keys
//! that are written are soon written again. Here the row is found without a search in memtables and files.
//!
//! Invariant: a row is here only as it is in the database. So each database has its own, which only `Backend::try_write` changes, under a lock
//! that it holds while it writes. Snapshots never look here.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use indexmap::IndexMap;
use quorate_core::backend::{Family, Write, WriteBatch};

/// The part of the database's memory that the rows take beside it: 16 MiB with 256 MiB. That is about 100 000 keys as long as those of Kubernetes.
const MEMORY_PART: usize = 16;
/// The memory of a row beside its key: its entry, and its part of the hash table.
const ROW_BYTES: usize = 96;
/// A row is kept inside its entry, which saves an allocation and a fetch from memory. None of `keys` is longer than this.
const VALUE_BYTES_MAX: usize = 46;
/// Longer keys are not kept, because they would drive many others out. Names in Kubernetes are shorter.
const KEY_BYTES_MAX: usize = 512;
/// Rows that are passed over, at most, before one is driven out. So a write never takes long.
const SPARED_MAX: usize = 16;

/// See the module.
pub(super) struct Written(Mutex<Rows>);

pub(super) struct Rows {
    rows: IndexMap<Box<[u8]>, Row>,
    bytes: usize,
    bytes_max: usize,
    /// Where the search for a row that leaves goes on. It goes round.
    hand: usize,
}

struct Row {
    value: [u8; VALUE_BYTES_MAX],
    length: u8,
    /// It was written again since the search came by, so it is spared once.
    again: bool,
}

impl Row {
    /// `None` if it is too long.
    fn of(value: &[u8]) -> Option<Row> {
        let mut row = Row { value: [0; VALUE_BYTES_MAX], length: u8::try_from(value.len()).ok()?, again: false };
        row.value.get_mut(..value.len())?.copy_from_slice(value);
        Some(row)
    }

    fn value(&self) -> &[u8] {
        &self.value[..usize::from(self.length)]
    }
}

impl Written {
    /// For a database with so much memory.
    pub fn new(memory_bytes: usize) -> Written {
        Written(Mutex::new(Rows::new(memory_bytes / MEMORY_PART)))
    }

    /// Nobody reads rows here until the guard is dropped.
    pub fn lock(&self) -> MutexGuard<'_, Rows> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The row of a key as it is in the database. `None` if it is not known here whether there is one.
    pub fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.lock().rows.get(key).map(|row| Bytes::copy_from_slice(row.value()))
    }
}

impl Rows {
    fn new(bytes_max: usize) -> Rows {
        Rows { rows: IndexMap::new(), bytes: 0, bytes_max, hand: 0 }
    }

    /// The database has taken this batch.
    pub fn wrote(&mut self, batch: &WriteBatch) {
        for write in batch.writes() {
            match write {
                Write::Put { family: Family::Keys, key, value } => self.put(key, value),
                Write::Delete { family: Family::Keys, key } => self.remove(key),
                Write::Put { .. } | Write::Delete { .. } => {}
            }
        }
    }

    /// A write has failed, so it is not known what the database holds.
    pub fn forget(&mut self) {
        self.rows.clear();
        self.bytes = 0;
    }

    fn put(&mut self, key: &[u8], value: &[u8]) {
        let Some(new) = Row::of(value) else { return self.remove(key) };
        if let Some(row) = self.rows.get_mut(key) {
            *row = Row { again: true, ..new };
        } else if key.len() <= KEY_BYTES_MAX {
            self.bytes += ROW_BYTES + key.len();
            while self.bytes > self.bytes_max && !self.rows.is_empty() {
                self.drop_one();
            }
            self.rows.insert(key.into(), new);
        }
    }

    fn remove(&mut self, key: &[u8]) {
        if self.rows.swap_remove(key).is_some() {
            self.bytes -= ROW_BYTES + key.len();
        }
    }

    fn drop_one(&mut self) {
        for spared in 0..=SPARED_MAX {
            let at = self.hand % self.rows.len();
            self.hand = at + 1;
            let is_spared = std::mem::take(&mut self.rows[at].again) && spared < SPARED_MAX;
            if !is_spared {
                // The last row takes this place, and the search has just passed it.
                self.bytes -= self.rows.swap_remove_index(at).map_or(0, |(key, _)| ROW_BYTES + key.len());
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_room_for(rows: usize) -> Rows {
        Rows::new(rows * (ROW_BYTES + size_of::<u32>()))
    }

    fn put(rows: &mut Rows, key: u32) {
        rows.put(&key.to_be_bytes(), b"row");
    }

    #[test]
    fn what_is_written_again_and_again_stays_beside_any_number_of_rows_that_are_written_once() {
        let mut rows = with_room_for(100);
        for once in 1_000..11_000 {
            put(&mut rows, once % 50);
            put(&mut rows, once);
            assert!(rows.rows.len() <= 100);
        }
        let left = (0_u32..50).filter(|key| rows.rows.contains_key(&key.to_be_bytes()[..])).count();
        assert_eq!(left, 50);
    }

    #[test]
    fn a_row_leaves_for_a_new_one_even_if_all_were_written_again() {
        let mut rows = with_room_for(1_000);
        for _ in 0..2 {
            (0..1_000).for_each(|key| put(&mut rows, key));
        }
        put(&mut rows, 1_000);
        assert_eq!((rows.rows.len(), rows.hand), (1_000, SPARED_MAX + 1));
        rows.put(&[7; KEY_BYTES_MAX + 1], b"row");
        assert_eq!((rows.rows.len(), rows.hand), (1_000, SPARED_MAX + 1), "a key of this length is not kept");
    }

    #[test]
    fn a_long_key_takes_the_room_of_several_and_gives_it_back() {
        let mut rows = with_room_for(100);
        (0..100).for_each(|key| put(&mut rows, key));
        let long = [7; 404];
        rows.put(&long, b"row");
        assert_eq!((rows.rows.len(), rows.bytes), (96, rows.bytes_max));
        rows.put(&long, &[1; VALUE_BYTES_MAX]);
        assert_eq!(rows.rows[&long[..]].value(), [1; VALUE_BYTES_MAX]);
        rows.put(&long, &[2; VALUE_BYTES_MAX + 1]);
        assert!(!rows.rows.contains_key(&long[..]), "the former row is not the one in the database any more");
        (100..105).for_each(|key| put(&mut rows, key));
        assert_eq!(rows.rows.len(), 100);
    }
}
