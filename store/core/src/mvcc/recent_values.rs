//! The newest values of the keys that were written last, so that a read need not search the database for what was just written.
//!
//! It knows rows of `values` by their keys, which have the revision in them. In one database a revision is written once, or, after half of it was
//! taken back, again with the same rows. So whoever has read in a view which revision of a key is the newest there may take that row from here, or
//! not find it. What is here may be newer or older than the view, and may have been compacted: nobody asks for it then.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::keys::REVISION_BYTES;

/// Memory overhead of a value, beside its bytes: its place in the map, whose nodes may be half empty, and two allocations.
const ALLOCATED_BYTES: usize = 160;
/// A larger part of the memory is not given to a single value. It would drive many others out.
const VALUE_PART: usize = 8;
/// After so many spared values the next one leaves in any case. So a write never takes long: these take some microseconds.
const SPARED_MAX: usize = 256;

/// See the module. Each database needs its own.
#[derive(Debug)]
pub struct RecentValues {
    /// By the checksum of the part that all rows of a key have in common, because a search by keys would fetch each one that it compares from
    /// memory. Two keys with the same checksum take turns.
    values: BTreeMap<u32, Value>,
    bytes: usize,
    bytes_max: usize,
    /// From where the search for a value that leaves goes on. It goes round.
    hand: u32,
}

#[derive(Debug)]
struct Value {
    /// The row's key, and behind it the row.
    stored: Bytes,
    key_bytes: usize,
    /// As in the row's key, where newer revisions are lower.
    revision: [u8; REVISION_BYTES],
    /// The key was written again since the search came by, so it is spared once.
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

    /// The part that the rows of one key have in common, and no other rows: who has several memories keeps them in the same one.
    pub fn common_part(row_key: &[u8]) -> &[u8] {
        row_key.split_last_chunk::<REVISION_BYTES>().map(|(key, _)| key).unwrap_or_default()
    }

    /// The row of `values` with this key, if it is here and no tombstone.
    pub fn get(&self, row_key: &[u8]) -> Option<Bytes> {
        let value = self.values.get(&checksum(row_key))?;
        (value.is_of(row_key) && value.stored.len() > value.key_bytes).then(|| value.stored.slice(value.key_bytes..))
    }

    /// The database has this row of `values` now.
    pub fn put(&mut self, row_key: &[u8], row: &[u8]) {
        // The row with the applied index has no revision.
        let Some(revision) = row_key.last_chunk::<REVISION_BYTES>() else { return };
        let (checksum, bytes) = (checksum(row_key), row_key.len() + row.len() + ALLOCATED_BYTES);
        if bytes > self.bytes_max / VALUE_PART {
            // What it replaces is of no use any more.
            self.remove(checksum);
            return;
        }
        // The row is copied, because its bytes are part of a block that other rows would keep in memory, too.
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
            self.drop_one();
        }
    }

    /// The database does not have this row of `values` any more.
    pub fn delete(&mut self, row_key: &[u8]) {
        let checksum = checksum(row_key);
        // The revision is at hand, and mostly another one.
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

    /// Drops the next value that is not spared. If there is none up to the last one, the next call begins at the first one.
    fn drop_one(&mut self) {
        let leaves = self.values.range_mut(self.hand..).enumerate().find_map(|(passed, (checksum, value))| {
            (!std::mem::take(&mut value.again) || passed == SPARED_MAX).then_some(*checksum)
        });
        if let Some(checksum) = leaves {
            self.remove(checksum);
        }
        self.hand = leaves.unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Revision, keys};
    use super::*;

    fn row_key(key: &str, revision: i64) -> Vec<u8> {
        keys::values_key(key.as_bytes(), Revision::new(revision, 0))
    }

    /// A row of 100 bytes, other ones at each revision.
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
        assert_eq!(values.bytes, bytes, "what was replaced takes no memory");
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
    fn keys_that_are_written_again_and_again_stay_beside_any_number_that_are_written_once() {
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
    fn a_value_leaves_for_a_new_one_even_if_all_were_written_again() {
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
        // The search goes on behind the one that left, and then it begins again at the first one.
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
    fn a_value_that_would_drive_many_others_out_is_not_kept() {
        let mut values = RecentValues::new(8_000);
        put(&mut values, "a", 2);
        values.put(&row_key("b", 3), &[7; 1_000]);
        values.put(&row_key("a", 4), &[7; 1_000]);
        assert!(values.get(&row_key("b", 3)).is_none() && values.get(&row_key("a", 4)).is_none());
        assert_eq!((values.bytes, values.values.len()), (0, 0), "what it replaced takes no memory");
    }
}
