//! Manual RocksDB compactions, for a defragmentation and for a purge.

use quorate_core::backend::{Error, Family};
use rocksdb::{BottommostLevelCompaction, CompactOptions};

use super::{Backend, BackgroundError};

impl Backend {
    /// Compacts one column family to reclaim the space of deleted rows. Blocks the caller, but not readers or writers. The rate limiter applies.
    pub fn compact(&self, family: Family) -> Result<(), Error> {
        // RocksDB first moves all rows to the last level, range by range, which drops deleted rows. It then rewrites the other files of that level, and stops
        // at the first range that it has just written. Any garbage left there was still visible to a reader when it was deleted, and RocksDB compacts such
        // files automatically.
        self.compact_with(family, BottommostLevelCompaction::ForceOptimized)
    }

    /// Like `compact`, but replaces every file.
    pub(crate) fn rewrite(&self, family: Family) -> Result<(), Error> {
        self.compact_with(family, BottommostLevelCompaction::Force)
    }

    fn compact_with(&self, family: Family, last_level: BottommostLevelCompaction) -> Result<(), Error> {
        // RocksDB flushes first. If writes are stalled, this compaction is what ends the stall.
        self.try_write_deferred()?;
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(last_level);
        let handle = self.database.family(family);
        self.database.rocks.compact_range_cf_opt(handle, None::<&[u8]>, None::<&[u8]>, &options);
        match self.background_error() {
            None => Ok(()),
            Some(
                BackgroundError::Full(reason) | BackgroundError::Corrupt(reason) | BackgroundError::Failed(reason),
            ) => Err(Error { operation: "compaction", family: family.name(), reason }),
        }
    }

    /// Increases with every write.
    pub(crate) fn sequence_number(&self) -> u64 {
        self.database.rocks.latest_sequence_number()
    }

    /// Whether a reader still sees rows that were deleted up to this sequence number. A compaction would keep them.
    pub(crate) fn has_reader_before(&self, sequence_number: u64) -> bool {
        let oldest = self.database.rocks.property_int_value("rocksdb.oldest-snapshot-sequence");
        oldest.ok().flatten().is_none_or(|oldest| (1..sequence_number).contains(&oldest))
    }
}
