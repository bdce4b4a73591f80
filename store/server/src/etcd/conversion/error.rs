//! Why etcd's data directory cannot be converted, and what to do about it.

use std::io;
use std::path::{Path, PathBuf};

use quorate_core::log::Index;

use crate::etcd::snapshot::{import, source};
use crate::storage::{datadir, rocksdb, wal};
use crate::sys::pinned_dir::UserPath;

/// The remedy for a member whose files are unusable.
const REPLACE: &str = "If etcd does not start on this directory either, convert the other members, and then remove this member and add it again";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("etcd is running on {}", .path.user_path())]
    Running { path: PathBuf },
    #[error(
        "these members still run etcd: {members}. This member cannot continue next to them: {reason}. To migrate anyway, stop etcd on \
         all members, and then start Quorate on all of them. The directory is unchanged, so etcd can also be started on it again"
    )]
    PeersRunEtcd { members: String, reason: String },
    #[error(
        "{0}, so Quorate cannot be in one cluster with this etcd. Stop etcd on all members and swap the binary, or use a standby"
    )]
    NotMixable(&'static str),
    #[error(
        "its v2 store has keys ({count}, such as {example:?}), which are not converted. Copy an etcd member's data directory, \
         from which `quoratectl import-v2 --from-data-dir` can import them later, and set --v2-deprecation=write-only-drop-data"
    )]
    V2Data { count: usize, example: String },
    #[error(
        "the member has been permanently removed from the cluster: move the directory away, add the member again (`quoratectl member \
         add`), and start it with --initial-cluster-state=existing"
    )]
    Removed,
    #[error(
        "this member has never received an entry from its cluster. Convert the other members, move this directory away, and start this \
         member with --initial-cluster-state=existing"
    )]
    NeverJoined,
    #[error(
        "the conversion needs {needed} bytes of free space in {}, and {free} are free. etcd's files are unchanged: free some space or \
         grow the volume, or restore a snapshot into another directory",
        .path.user_path()
    )]
    NoSpace { path: PathBuf, needed: u64, free: u64 },
    #[error(
        "the database has applied entry {applied}, which the WAL does not contain. If the database was copied from another directory or \
         from a snapshot, use `quoratectl snapshot restore --skip-hash-check` on it. Otherwise, start etcd again until the member has \
         caught up, and stop it with SIGTERM. If the other members are already converted, remove this member and add it again"
    )]
    DatabaseAhead { applied: Index },
    #[error(
        "entry {index} of the WAL changes an alarm while another is raised, or is a transaction that only some releases of etcd deny, \
         and the database does not have its result yet. Start etcd again on all members, and stop it with SIGTERM. If the other members are already converted, remove this \
         member and add it again"
    )]
    Ambiguous { index: Index },
    #[error(
        "Raft's configuration is unusable: {0}. If the other members can be converted, remove this member and add it again. Otherwise \
         restore a snapshot of etcd"
    )]
    Configuration(String),
    #[error(
        "etcd's member list differs from Raft's configuration, so the result of the membership change in entry {index} of the WAL is \
         unknown. Start etcd again on all members, and stop it with SIGTERM. If the other members are already converted, remove this member \
         and add it again"
    )]
    AmbiguousMembers { index: Index },
    #[error("{} is corrupt: {reason}. {REPLACE}", .path.user_path())]
    Corrupt { path: PathBuf, reason: String },
    #[error("entry {index} of the WAL is unusable: {reason}. {REPLACE}")]
    Entry { index: Index, reason: String },
    #[error("cannot read {}: {source}", .path.user_path())]
    Read { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Source(source::Error),
    #[error(transparent)]
    Import(#[from] import::Error),
    #[error(transparent)]
    Directory(#[from] datadir::Error),
    #[error(transparent)]
    Open(#[from] rocksdb::OpenError),
    #[error(transparent)]
    Log(#[from] wal::Error),
}

impl Error {
    pub(super) fn reading(path: &Path) -> impl Fn(io::Error) -> Error {
        move |source| Error::Read { path: path.to_owned(), source }
    }

    pub(super) fn corrupt(path: &Path, reason: impl ToString) -> Error {
        Error::Corrupt { path: path.to_owned(), reason: reason.to_string() }
    }

    pub(super) fn entry(index: Index, reason: impl ToString) -> Error {
        Error::Entry { index, reason: reason.to_string() }
    }
}

impl From<source::Error> for Error {
    fn from(error: source::Error) -> Error {
        match error {
            source::Error::InUse { path } => Error::Running { path },
            error => Error::Source(error),
        }
    }
}
