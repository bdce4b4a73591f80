//! A cache of the recently written rows of `keys`. Every put and every conditional transaction first reads the row of
//! its key, and most written keys are soon written again. The cache saves the search in memtables and SST files.
//!
//! Invariant: a cached row always equals the row in the database. So each database has its own cache, which only
//! `Backend::try_write` and `try_defer` change, under a lock that they hold while they write. Snapshots never use the cache.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use indexmap::IndexMap;
use quorate_core::backend::{Family, Write, WriteBatch};

/// The cache uses this fraction of the database's memory, in addition to it: 16 MiB for 256 MiB, or about 100 000
/// typical Kubernetes keys.
const MEMORY_PART: usize = 16;
/// The memory of a row, excluding its key: its entry and its share of the hash table.
const ROW_BYTES: usize = 96;
/// A row is stored inline in its entry, which saves an allocation and a memory fetch. No row of `keys` is longer than
/// this.
const VALUE_BYTES_MAX: usize = 46;
/// Longer keys are not cached, because they would evict many others. Kubernetes names are shorter.
const KEY_BYTES_MAX: usize = 512;
/// The maximum number of rows skipped before one is evicted. This bounds the time that a write takes.
const SPARED_MAX: usize = 16;

/// The cache, with CLOCK eviction.
pub(super) struct Written(Mutex<Rows>);

pub(super) struct Rows {
    rows: IndexMap<Box<[u8]>, Row>,
    bytes: usize,
    bytes_max: usize,
    /// The clock hand: where the search for a row to evict continues. It wraps around.
    hand: usize,
}

struct Row {
    value: [u8; VALUE_BYTES_MAX],
    length: u8,
    /// The row was rewritten since the hand last passed it, so it gets a second chance.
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
    /// Creates the cache for a database with this memory budget.
    pub fn new(memory_bytes: usize) -> Written {
        Written(Mutex::new(Rows::new(memory_bytes / MEMORY_PART)))
    }

    /// Blocks cache reads until the guard is dropped.
    pub fn lock(&self) -> MutexGuard<'_, Rows> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The row of a key as it is in the database. `None` is a cache miss: the key may still exist.
    pub fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.lock().rows.get(key).map(|row| Bytes::copy_from_slice(row.value()))
    }
}

impl Rows {
    fn new(bytes_max: usize) -> Rows {
        Rows { rows: IndexMap::new(), bytes: 0, bytes_max, hand: 0 }
    }

    /// Updates the cache with a batch that the database has accepted.
    pub fn wrote(&mut self, batch: &WriteBatch) {
        for write in batch.writes() {
            match write {
                Write::Put { family: Family::Keys, key, value } => self.put(key, value),
                Write::Delete { family: Family::Keys, key } => self.remove(key),
                Write::Put { .. } | Write::Delete { .. } => {}
            }
        }
    }

    /// Clears the cache after a failed write, because the database's content is then unknown.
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
                self.evict_one();
            }
            self.rows.insert(key.into(), new);
        }
    }

    fn remove(&mut self, key: &[u8]) {
        if self.rows.swap_remove(key).is_some() {
            self.bytes -= ROW_BYTES + key.len();
        }
    }

    fn evict_one(&mut self) {
        for spared in 0..=SPARED_MAX {
            let at = self.hand % self.rows.len();
            self.hand = at + 1;
            let is_spared = std::mem::take(&mut self.rows[at].again) && spared < SPARED_MAX;
            if !is_spared {
                // The last row moves into this slot, which the hand has just passed.
                self.bytes -= self.rows.swap_remove_index(at).map_or(0, |(key, _)| ROW_BYTES + key.len());
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_capacity_for(rows: usize) -> Rows {
        Rows::new(rows * (ROW_BYTES + size_of::<u32>()))
    }

    fn put(rows: &mut Rows, key: u32) {
        rows.put(&key.to_be_bytes(), b"row");
    }

    #[test]
    fn frequently_written_rows_survive_any_number_of_rows_that_are_written_once() {
        let mut rows = with_capacity_for(100);
        for once in 1_000..11_000 {
            put(&mut rows, once % 50);
            put(&mut rows, once);
            assert!(rows.rows.len() <= 100);
        }
        let left = (0_u32..50).filter(|key| rows.rows.contains_key(&key.to_be_bytes()[..])).count();
        assert_eq!(left, 50);
    }

    #[test]
    fn a_row_is_evicted_even_if_all_rows_were_rewritten() {
        let mut rows = with_capacity_for(1_000);
        for _ in 0..2 {
            (0..1_000).for_each(|key| put(&mut rows, key));
        }
        put(&mut rows, 1_000);
        assert_eq!((rows.rows.len(), rows.hand), (1_000, SPARED_MAX + 1));
        rows.put(&[7; KEY_BYTES_MAX + 1], b"row");
        assert_eq!((rows.rows.len(), rows.hand), (1_000, SPARED_MAX + 1), "a key of this length is not kept");
    }

    #[test]
    fn a_long_key_evicts_several_rows_and_frees_their_space_when_removed() {
        let mut rows = with_capacity_for(100);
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
