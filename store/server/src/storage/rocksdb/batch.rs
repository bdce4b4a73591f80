//! Converts batches for RocksDB, and writes them. One that clears ranges starts the revisions again, so it also invalidates all earlier
//! snapshots, and the caches that they share with later ones.

use std::sync::atomic::Ordering;

use quorate_core::backend::{Error, RowRange, View, Write, WriteBatch};
use rocksdb::ErrorKind;

use super::pinned::Pinned;
use super::{Backend, Database, OPENED};
use crate::sys::pinned_dir::with_user_paths;

/// Maximum overhead of a RocksDB batch per row, and once per batch: type, column family and two lengths.
const ROW_HEAD_BYTES: usize = 16;

impl Backend {
    pub(super) fn prepare(&self, batch: &WriteBatch) -> Result<rocksdb::WriteBatch, Error> {
        let (database, space) = (&self.database, batch.bytes() + ROW_HEAD_BYTES * (1 + batch.writes().len()));
        let mut rocks = rocksdb::WriteBatch::with_capacity_bytes(space);
        for &RowRange { family, lower, upper } in batch.cleared() {
            if let Some(last) = self.live().cursor(family, lower, upper)?.back()? {
                rocks.delete_range_cf(database.family(family), lower, &[last.key, &[0]].concat());
            }
        }
        if !batch.cleared().is_empty() {
            // First, so that no reader fills a cache again with the old rows.
            database.cleared_at.store(database.rocks.latest_sequence_number() + 1, Ordering::SeqCst);
            database.serial.store(OPENED.fetch_add(1, Ordering::Relaxed), Ordering::SeqCst);
            database.written.lock().forget();
            database.values.clear();
            database.counts.clear();
        }
        for write in batch.writes() {
            match write {
                Write::Put { family, key, value } => rocks.put_cf(database.family(*family), key, value),
                Write::Delete { family, key } => rocks.delete_cf(database.family(*family), key),
            }
        }
        Ok(rocks)
    }
}

impl Database {
    /// Writes `rocks`, the converted `batch`. Returns false if writes are stalled. The caller holds the lock of `deferred`.
    pub(super) fn write_rocks(&self, batch: &WriteBatch, rocks: rocksdb::WriteBatch) -> Result<bool, Error> {
        self.gaps.will_write(batch, self.rocks.latest_sequence_number());
        match self.rocks.write_opt(rocks, &self.write_options) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::Incomplete => Ok(false),
            Err(error) => Err(Error { operation: "write", family: "all", reason: with_user_paths(error) }),
        }
    }

    /// Makes a written or deferred batch visible to readers, and counts it.
    pub(super) fn accepted(&self, batch: &WriteBatch) {
        self.values.wrote(batch);
        self.shared.changed();
        self.unflushed.fetch_add(batch.bytes() as u64, Ordering::Relaxed);
        self.unseen.fetch_add(batch.bytes() as u64, Ordering::Relaxed);
    }

    /// Whether the rows were cleared after this snapshot.
    pub(super) fn is_cleared_since(&self, pinned: &Pinned) -> bool {
        let cleared_at = self.cleared_at.load(Ordering::SeqCst);
        cleared_at != 0 && pinned.snapshot.sequence_number() < cleared_at
    }
}
