//! Everything that a member stores: the data directory, the WAL, the RocksDB database, and Raft snapshots.

pub use crate::compat::in_storage::*;

pub mod datadir;
pub mod rocksdb;
pub mod snapshot;
pub(crate) mod verify;
pub mod wal;
