//! Raft snapshots: a checkpoint of one member's database is sent as files and replaces another member's database.
//! Design: `docs/design/wal.md`, "Snapshots".
//!
//! The sender calls `Outgoing::build`, then `Outgoing::chunks`. The receiver calls `Incoming::begin`, `write` for each
//! chunk, and `finish` (verified and synced) → Raft steps the snapshot → the WAL syncs a group with `Received::marker`
//! → `Received::install` (switches the pointer and reopens) → the old database is removed. After a crash,
//! `OnDisk::open` completes or undoes these steps.
//!
//! Invariant: until the marker is durable, the old state is intact and authoritative; from then on the new one is.

mod chunk;
mod incoming;
mod manifest;
mod outgoing;
mod own;
mod start;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};

use quorate_core::log::Index;
use quorate_core::membership::RowError;

use crate::storage::verify::{VerifyError, is_unreadable};
use crate::storage::{datadir, rocksdb};
use crate::sys::pinned_dir::UserPath;
use crate::sys::volume::is_full;

pub use chunk::{CHUNK_BYTES_MAX, Chunk, Progress};
pub(crate) use incoming::needed_space;
pub use incoming::{Incoming, Received};
pub use manifest::{FORMAT, FileEntry, MANIFEST_BYTES_MAX, Manifest};
pub use outgoing::{Chunks, Outgoing};
pub use own::OwnCopy;
pub use start::{OnDisk, StartError};

/// Why a snapshot could not be built, sent or received. Only a failed installation affects the current state.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("snapshot manifest has format {found}, this version reads up to {FORMAT}: upgrade this member")]
    Format { found: u32 },
    #[error("snapshot manifest is malformed: {reason}")]
    Manifest { reason: String },
    #[error("snapshot chunk is malformed: {reason}")]
    Chunk { reason: String },
    #[error(
        "received the snapshot chunk for file {file} at {offset}, but expected file {expected_file} at \
        {expected_offset}"
    )]
    Order { file: u32, offset: u64, expected_file: u32, expected_offset: u64 },
    #[error("snapshot file {name} has the checksum {found:08x} instead of {expected:08x}: send the snapshot again")]
    Checksum { name: String, expected: u32, found: u32 },
    #[error("the snapshot failed its verification: {0}")]
    Verify(#[from] VerifyError),
    #[error("snapshot is not complete: file {file} at {offset} is next")]
    Incomplete { file: u32, offset: u64 },
    #[error("snapshot needs {needed} bytes, {} has {available} free: free space or grow the volume", .path.user_path())]
    NoSpace { path: PathBuf, needed: u64, available: u64 },
    #[error("snapshot in {} is at entry {found} of term {found_term}, not at {expected} of term {expected_term}", .path.user_path())]
    Point { path: PathBuf, found: Index, found_term: u64, expected: Index, expected_term: u64 },
    #[error("the membership of the snapshot in {} differs from its manifest", .path.user_path())]
    Configuration { path: PathBuf },
    #[error("{operation} of {} failed: {source}", .path.user_path())]
    Io { operation: &'static str, path: PathBuf, source: io::Error },
    #[error("snapshot of the database failed: {0}")]
    Backend(#[from] quorate_core::backend::Error),
    #[error("cannot open the snapshot as a database: {0}")]
    Open(#[from] rocksdb::OpenError),
    #[error(transparent)]
    Directory(#[from] datadir::Error),
    #[error("members of the snapshot cannot be read: {0}")]
    Members(#[from] quorate_core::membership::RowError),
    #[error("applied index of the snapshot cannot be read: {0}")]
    Applied(#[from] quorate_core::apply::Error),
}

impl Error {
    /// Whether the call can be retried after space was freed.
    pub fn is_no_space(&self) -> bool {
        match self {
            Error::NoSpace { .. } => true,
            Error::Io { source, .. } => is_full(source),
            Error::Open(error) => error.is_no_space(),
            Error::Directory(error) => error.is_no_space(),
            _ => false,
        }
    }

    /// Whether the snapshot itself is invalid, as opposed to a failure of the system that reads it.
    pub(crate) fn is_permanent(&self) -> bool {
        match self {
            Error::Format { .. }
            | Error::Manifest { .. }
            | Error::Chunk { .. }
            | Error::Order { .. }
            | Error::Checksum { .. }
            | Error::Incomplete { .. }
            | Error::Point { .. }
            | Error::Configuration { .. }
            | Error::Members(RowError::Malformed { .. }) => true,
            Error::Applied(error) => error.store_failure().is_none_or(|error| rocksdb::is_corruption(&error.reason)),
            Error::Backend(error) | Error::Members(RowError::Backend(error)) => rocksdb::is_corruption(&error.reason),
            Error::Open(error) => error.is_permanent(),
            Error::Directory(error) => error.is_permanent(),
            Error::Verify(error) => matches!(error, VerifyError::Corrupt(_)),
            Error::NoSpace { .. } | Error::Io { .. } => false,
        }
    }

    /// Whether one of its files is missing or unreadable.
    pub(crate) fn is_lost_file(&self) -> bool {
        matches!(self, Error::Io { source, .. } if source.kind() == io::ErrorKind::NotFound || is_unreadable(source))
    }

    fn io(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
        move |source| Error::Io { operation, path: path.to_owned(), source }
    }
}
