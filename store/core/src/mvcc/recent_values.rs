//! A cache of the newest values of recently used keys, so that a read need not search the database for them.
//!
//! It is keyed by the row keys of `values`, which include the revision. A database writes each revision once, or again
//! with identical rows after a partial write was undone. A reader that has found a key's newest revision in its view
//! can therefore use a cached row for that revision. Cached rows may be newer or older than the view, or already
//! compacted; such rows are never requested.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::keys::REVISION_BYTES;

/// Memory overhead of a value: its slot in the map, whose nodes may be half empty, and two allocations.
const ALLOCATED_BYTES: usize = 160;
/// A value larger than this fraction of the cache is not cached, because it would evict many others.
const VALUE_PART: usize = 8;
/// After sparing this many values, eviction takes the next one regardless. This bounds a write to a few microseconds.
const SPARED_MAX: usize = 256;

/// The cache of recent values. Each database needs a separate one.
#[derive(Debug)]
pub struct RecentValues {
    /// Keyed by the checksum of the prefix that all rows of a key share, because comparing full keys would cost a
    /// memory fetch each. Two keys with the same checksum replace each other.
    values: BTreeMap<u32, Value>,
    bytes: usize,
    bytes_max: usize,
    /// The clock hand: where the search for a value to evict resumes. It wraps around.
    hand: u32,
}

#[derive(Debug)]
struct Value {
    /// The row's key, followed by the row.
    stored: Bytes,
    key_bytes: usize,
    /// As in the row's key, where newer revisions are lower.
    revision: [u8; REVISION_BYTES],
    /// The key was written again since the hand last passed, so eviction spares it once.
    again: bool,
}

impl Value {
    fn is_of(&self, row_key: &[u8]) -> bool {
        self.stored[..self.key_bytes] == *row_key
    }

    fn charge(&self) -> usize {
        self.stored.len() + ALLOCATED_BYTES
    }
}

fn checksum(row_key: &[u8]) -> u32 {
    crc32c::crc32c(RecentValues::common_part(row_key))
}

impl RecentValues {
    /// `bytes_max` includes the overhead.
    pub fn new(bytes_max: usize) -> RecentValues {
        RecentValues { values: BTreeMap::new(), bytes: 0, bytes_max, hand: 0 }
    }

    /// The prefix that identifies exactly the rows of one key. A caller that shards the cache must keep these rows in
    /// the same shard.
    pub fn common_part(row_key: &[u8]) -> &[u8] {
        row_key.split_last_chunk::<REVISION_BYTES>().map(|(key, _)| key).unwrap_or_default()
    }

    /// The row of `values` with this key, if it is cached and not a tombstone.
    pub fn get(&self, row_key: &[u8]) -> Option<Bytes> {
        let value = self.values.get(&checksum(row_key))?;
        (value.is_of(row_key) && value.stored.len() > value.key_bytes).then(|| value.stored.slice(value.key_bytes..))
    }

    /// Like `put`, but only if a row of the same key is cached.
    pub fn update(&mut self, row_key: &[u8], row: &[u8]) {
        if !self.values.is_empty() && self.values.contains_key(&checksum(row_key)) {
            self.put(row_key, row);
        }
    }

    /// Caches a row of `values` that was written to the database, or read from it.
    pub fn put(&mut self, row_key: &[u8], row: &[u8]) {
        // The row with the applied index has no revision.
        let Some(revision) = row_key.last_chunk::<REVISION_BYTES>() else { return };
        let (checksum, bytes) = (checksum(row_key), row_key.len() + row.len() + ALLOCATED_BYTES);
        if bytes > self.bytes_max / VALUE_PART {
            // The cached previous version is now obsolete.
            self.remove(checksum);
            return;
        }
        // Copy the row, because its bytes belong to a shared block that would otherwise stay in memory.
        let copy = |again| Value {
            stored: [row_key, row].concat().into(),
            key_bytes: row_key.len(),
            revision: *revision,
            again,
        };
        if let Some(value) = self.values.get_mut(&checksum) {
            // A batch has the newest row of a key first.
            if value.revision < *revision {
                return;
            }
            self.bytes -= value.charge();
            *value = copy(!row.is_empty());
        } else {
            self.values.insert(checksum, copy(false));
        }
        self.bytes += bytes;
        while self.bytes > self.bytes_max {
            self.evict_one();
        }
    }

    /// Records that this row of `values` was deleted from the database.
    pub fn delete(&mut self, row_key: &[u8]) {
        let checksum = checksum(row_key);
        // Compare the revision first: it is stored inline, and usually differs.
        let is_it = |value: &Value| row_key.ends_with(&value.revision) && value.is_of(row_key);
        if self.values.get(&checksum).is_some_and(is_it) {
            self.remove(checksum);
        }
    }

    fn remove(&mut self, checksum: u32) {
        if let Some(value) = self.values.remove(&checksum) {
            self.bytes -= value.charge();
        }
    }

    /// Evicts the next value that is not spared. If the hand reaches the end without finding one, the next call starts
    /// from the beginning.
    fn evict_one(&mut self) {
        let victim = self.values.range_mut(self.hand..).enumerate().find_map(|(passed, (checksum, value))| {
            (!std::mem::take(&mut value.again) || passed == SPARED_MAX).then_some(*checksum)
        });
        if let Some(checksum) = victim {
            self.remove(checksum);
        }
        self.hand = victim.unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Revision, keys};
    use super::*;

    fn row_key(key: &str, revision: i64) -> Vec<u8> {
        keys::values_key(key.as_bytes(), Revision::new(revision, 0))
    }

    /// A row of 100 bytes that differs for each revision.
    fn row(revision: i64) -> Vec<u8> {
        vec![u8::try_from(revision % 251).unwrap(); 100]
    }

    fn put(values: &mut RecentValues, key: &str, revision: i64) {
        values.put(&row_key(key, revision), &row(revision));
    }

    fn has(values: &RecentValues, key: &str, revision: i64) -> bool {
        let found = values.get(&row_key(key, revision));
        assert!(found.as_ref().is_none_or(|found| *found == row(revision)), "{key} at {revision}");
        found.is_some()
    }

    #[test]
    fn the_newest_row_of_a_key_is_found_by_its_revision_alone() {
        let mut values = RecentValues::new(100_000);
        put(&mut values, "a", 2);
        put(&mut values, "ab", 3);
        assert!(has(&values, "a", 2) && has(&values, "ab", 3));
        assert!(!has(&values, "a", 3) && !has(&values, "b", 2));
        let bytes = values.bytes;
        // A batch with both versions, in the order of its rows.
        put(&mut values, "a", 5);
        put(&mut values, "a", 4);
        assert!(has(&values, "a", 5) && !has(&values, "a", 4) && !has(&values, "a", 2));
        assert_eq!(values.bytes, bytes, "replaced values take no memory");
        values.put(keys::APPLIED_KEY, b"row");
        assert_eq!((values.get(keys::APPLIED_KEY), values.values.len()), (None, 2));
    }

    #[test]
    fn a_deleted_key_has_no_value_and_takes_little_memory() {
        let mut values = RecentValues::new(100_000);
        put(&mut values, "a", 2);
        values.put(&row_key("a", 3), b"");
        assert!(!has(&values, "a", 2) && !has(&values, "a", 3));
        assert_eq!(values.bytes, row_key("a", 3).len() + ALLOCATED_BYTES);
        values.delete(&row_key("a", 3));
        assert_eq!(values.bytes, 0);
    }

    #[test]
    fn a_compacted_row_is_gone_and_a_newer_one_stays() {
        let mut values = RecentValues::new(100_000);
        put(&mut values, "a", 2);
        put(&mut values, "b", 4);
        values.delete(&row_key("a", 2));
        values.delete(&row_key("b", 3));
        assert!(!has(&values, "a", 2) && has(&values, "b", 4));
        values.delete(&row_key("b", 4));
        assert_eq!((values.bytes, values.values.len()), (0, 0));
    }

    #[test]
    fn frequently_written_keys_are_not_evicted_by_keys_that_are_written_once() {
        const BYTES_MAX: usize = 55_000;
        let mut values = RecentValues::new(BYTES_MAX);
        let again = |revision: i64| format!("{:02}again", revision % 50 * 2);
        for revision in 2..10_000 {
            put(&mut values, &again(revision), revision);
            put(&mut values, &format!("{:02}once{revision}", revision * 37 % 100), revision);
            assert!(values.bytes <= BYTES_MAX);
            let bytes: usize = values.values.values().map(Value::charge).sum();
            assert_eq!(bytes, values.bytes);
        }
        let left = (9_950..10_000).filter(|revision| has(&values, &again(*revision), *revision));
        assert_eq!(left.count(), 50);
    }

    #[test]
    fn a_value_is_evicted_for_a_new_one_even_if_all_were_written_again() {
        let mut values = RecentValues::new(1 << 20);
        let mut names: Vec<String> = (0..=2 * SPARED_MAX).map(|number| format!("k{number:03}")).collect();
        names.sort_by_key(|name| checksum(&row_key(name, 2)));
        let last = names.pop().unwrap();
        for revision in [2, 3] {
            names.iter().for_each(|name| put(&mut values, name, revision));
        }
        values.bytes_max = values.bytes;
        put(&mut values, &last, 4);
        assert!(has(&values, &last, 4) && !has(&values, &names[SPARED_MAX], 3));
        assert_eq!(values.values.len(), names.len());
        // The search resumes after the evicted value, and then wraps around.
        put(&mut values, &last, 5);
        values.bytes_max -= 1;
        put(&mut values, &last, 6);
        assert!(!has(&values, &names[0], 3) && has(&values, &last, 6));
        assert_eq!(values.values.len(), names.len() - 1);
    }

    #[test]
    fn a_key_never_gets_the_value_of_another_one_with_the_same_checksum() {
        // The second differs by the checksum's polynomial.
        let keys = [[2; 5], [2 ^ 0xf1, 2 ^ 0x76, 2 ^ 0xec, 2 ^ 0x05, 2 ^ 0x01]];
        let [one, other] = keys.map(|key| keys::values_key(&key, Revision::new(2, 0)));
        assert_eq!(checksum(&one), checksum(&other));
        let mut values = RecentValues::new(100_000);
        values.put(&one, b"one");
        values.delete(&other);
        assert_eq!((values.get(&one).as_deref(), values.get(&other)), (Some(&b"one"[..]), None));
        values.put(&other, b"other");
        assert_eq!((values.get(&one), values.get(&other).as_deref()), (None, Some(&b"other"[..])));
    }

    #[test]
    fn a_value_that_would_evict_many_others_is_not_cached() {
        let mut values = RecentValues::new(8_000);
        put(&mut values, "a", 2);
        values.put(&row_key("b", 3), &[7; 1_000]);
        values.put(&row_key("a", 4), &[7; 1_000]);
        assert!(values.get(&row_key("b", 3)).is_none() && values.get(&row_key("a", 4)).is_none());
        assert_eq!((values.bytes, values.values.len()), (0, 0), "the replaced value takes no memory");
    }
}
