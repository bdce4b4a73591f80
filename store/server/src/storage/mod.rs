//! Everything that a member stores: the data directory, the WAL, the RocksDB database, and Raft snapshots.

pub use crate::compat::in_storage::*;

pub mod datadir;
pub mod rocksdb;
pub mod snapshot;
pub(crate) mod verify;
pub mod wal;

/// The remedy for a database that a member cannot start on.
const REBUILD: &str = "rebuild this member from the others, or restore a backup if no other member is intact";
