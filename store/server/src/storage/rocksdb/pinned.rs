//! A RocksDB snapshot without the lifetime of its database.

use std::sync::Arc;

use rocksdb::ReadOptions;

use super::Database;

/// RocksDB's own snapshot, which all views of the same rows share (`storage/rocksdb/shared.rs`).
pub(super) struct Pinned {
    pub snapshot: rocksdb::Snapshot<'static>,
    /// The options for looking up a key in it.
    pub options: ReadOptions,
}

impl Pinned {
    /// Takes a snapshot. Invariant: it is dropped before its database.
    pub fn new(database: &Database) -> Arc<Pinned> {
        let rocks = database.rocks.snapshot();
        // SAFETY: the snapshot borrows the `DB` inside an `Arc<Database>`, which does not move. Every holder of the
        // snapshot either holds that `Arc` and drops it later (`Snapshot`), borrows the database for longer (`Newest`),
        // or is the database itself, whose `DB` is dropped later (`Database::parts`). The lifetime does not leave this
        // type.
        let snapshot = unsafe { std::mem::transmute::<rocksdb::Snapshot<'_>, rocksdb::Snapshot<'static>>(rocks) };
        let mut options = ReadOptions::default();
        options.set_snapshot(&snapshot);
        Arc::new(Pinned { snapshot, options })
    }
}
