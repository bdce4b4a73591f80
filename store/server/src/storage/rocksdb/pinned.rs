//! A RocksDB snapshot without the lifetime of its database.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::backend::{Cursor, Family};
use rocksdb::ReadOptions;

use super::Database;
use super::cursor::cursor;
use super::deferred::{Batches, merged};

/// RocksDB's own snapshot, which all views of the same rows share (`storage/rocksdb/shared.rs`).
pub(super) struct Pinned {
    pub snapshot: rocksdb::Snapshot<'static>,
    /// The rows that the snapshot lacks.
    pub deferred: Option<Arc<Batches>>,
    /// The options for looking up a key in it.
    pub options: ReadOptions,
}

impl Pinned {
    /// Takes a snapshot. Invariant: it is dropped before its database.
    pub fn new(database: &Database) -> Arc<Pinned> {
        let (deferred, rocks) = database.deferred.with(|| database.rocks.snapshot());
        // SAFETY: the snapshot borrows the `DB` inside an `Arc<Database>`, which does not move. Every holder of the
        // snapshot either holds that `Arc` and drops it later (`Snapshot`), borrows the database for longer (`Newest`),
        // or is the database itself, whose `DB` is dropped later (`Database::parts`). The lifetime does not leave this
        // type.
        let snapshot = unsafe { std::mem::transmute::<rocksdb::Snapshot<'_>, rocksdb::Snapshot<'static>>(rocks) };
        let mut options = ReadOptions::default();
        options.set_snapshot(&snapshot);
        Arc::new(Pinned { snapshot, deferred, options })
    }

    /// See `Batches::get`.
    pub fn get_deferred(&self, family: Family, key: &[u8]) -> Option<Option<Bytes>> {
        self.deferred.as_ref()?.get(family, key)
    }

    pub fn cursor<'a>(
        &'a self,
        database: &'a Database,
        family: Family,
        (lower, upper): (&[u8], Option<&[u8]>),
        fills_cache: bool,
    ) -> Box<dyn Cursor + 'a> {
        let base = cursor((&database.gaps, self.snapshot.sequence_number()), family, lower, upper, |mut options| {
            options.fill_cache(fills_cache);
            self.snapshot.raw_iterator_cf_opt(database.family(family), options)
        });
        merged(self.deferred.as_deref(), base, family, (lower, upper))
    }
}
