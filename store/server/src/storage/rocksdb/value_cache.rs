//! A cache of the latest values of recently written keys (`quorate_core::mvcc::RecentValues`), for reads on all
//! threads.
//!
//! The cache never blocks. On lock contention a reader falls back to the database, and a writer skips the update. So a
//! value may be missing, or outlive its row in the database. It is never wrong, because readers look values up by
//! revision and each database has its own cache.

use std::sync::RwLock;

use bytes::Bytes;
use quorate_core::backend::{Family, Write, WriteBatch};
use quorate_core::mvcc::RecentValues;

/// The cache uses this fraction of the database's memory, in addition to it: 64 MiB for 256 MiB. A large Kubernetes
/// cluster repeatedly writes 30 000 objects of 1 KB, which take 40 MB. The rest is for objects that are written once,
/// such as events.
const MEMORY_PART: usize = 4;
/// Each shard has its own lock and an equal share of the memory. With this many, contention is rare and a shard can
/// still hold values of 100 KB.
const SHARDS: usize = 64;

/// The sharded cache.
pub(super) struct Values([RwLock<RecentValues>; SHARDS]);

impl Values {
    /// Creates the cache for a database with this memory budget.
    pub fn new(memory_bytes: usize) -> Values {
        let bytes_max = memory_bytes / MEMORY_PART / SHARDS;
        Values(std::array::from_fn(|_| RwLock::new(RecentValues::new(bytes_max))))
    }

    fn shard(&self, row_key: &[u8]) -> &RwLock<RecentValues> {
        &self.0[crc32c::crc32c(RecentValues::common_part(row_key)) as usize % SHARDS]
    }

    /// See `View::recent_value`.
    pub fn get(&self, row_key: &[u8]) -> Option<Bytes> {
        self.shard(row_key).try_read().ok()?.get(row_key)
    }

    /// Updates the cache with a batch that the database has accepted.
    pub fn wrote(&self, batch: &WriteBatch) {
        for write in batch.writes() {
            let (Write::Put { family, key, .. } | Write::Delete { family, key }) = write;
            if *family != Family::Values {
                continue;
            }
            let Ok(mut shard) = self.shard(key).try_write() else { continue };
            match write {
                Write::Put { value, .. } => shard.put(key, value),
                Write::Delete { .. } => shard.delete(key),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A row key in the database's format: the key, its terminator, and the bitwise complement of the revision.
    fn row_key(revision: u64) -> Vec<u8> {
        [&b"key\0\x01"[..], &(!revision).to_be_bytes(), &[0xff; 4]].concat()
    }

    fn put(values: &Values, revision: u64) {
        let mut batch = WriteBatch::default();
        batch.put(Family::Values, row_key(revision), revision.to_string());
        batch.put(Family::Log, row_key(revision), "of another family");
        values.wrote(&batch);
    }

    #[test]
    fn a_writer_and_a_reader_never_block_each_other() {
        let values = Values::new(16 << 20);
        put(&values, 2);
        assert_eq!(values.get(&row_key(2)).as_deref(), Some(&b"2"[..]));
        let reader = values.shard(&row_key(2)).read().unwrap();
        put(&values, 3);
        assert_eq!(values.get(&row_key(3)), None, "it was not kept");
        drop(reader);
        put(&values, 4);
        let writer = values.shard(&row_key(2)).write().unwrap();
        assert_eq!(values.get(&row_key(4)), None, "it is read from the database");
        drop(writer);
        assert_eq!(values.get(&row_key(4)).as_deref(), Some(&b"4"[..]));
        let mut batch = WriteBatch::default();
        batch.delete(Family::Values, row_key(4));
        values.wrote(&batch);
        assert_eq!(values.get(&row_key(4)), None);
    }
}
