//! The errors of opening a database, classified by their remedy, and the checks that precede it.

use std::path::{Path, PathBuf};

use quorate_core::backend::{Error, Family};

use super::background_error::{self, is_corruption, remedy};
use crate::storage::REBUILD;
use crate::storage::datadir::labels;
use crate::sys::pinned_dir::{UserPath, with_user_paths};

/// Why a database cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("database {}: {reason}; if the disk is healthy, {REBUILD}", .path.user_path())]
    RocksDb { path: PathBuf, reason: String },
    #[error("database {} is corrupt: {reason}; {REBUILD}", .path.user_path())]
    Damaged { path: PathBuf, reason: String },
    #[error("database {} is used by another process ({reason}): two members must not share a directory", .path.user_path())]
    Locked { path: PathBuf, reason: String },
    #[error("database {}: {reason}; free space or grow the volume", .path.user_path())]
    NoSpace { path: PathBuf, reason: String },
    #[error("database {}: {reason}; {}", .path.user_path(), remedy(reason))]
    Disk { path: PathBuf, reason: String },
    #[error("database {} has column family {family:?}, which this version does not know: start the version that wrote it", .path.user_path())]
    UnknownFamily { path: PathBuf, family: String },
    #[error(
        "database {}: the column families are at different log indexes ({points}); {REBUILD}",
        .path.user_path()
    )]
    FamiliesDiffer { path: PathBuf, points: String },
    #[error(
        "database {}: cannot start a background thread: {source}; raise the limit of tasks (TasksMax= of a systemd unit, pids.max of a container, ulimit -u)",
        .path.user_path()
    )]
    Thread { path: PathBuf, source: std::io::Error },
    #[error(transparent)]
    Read(#[from] Error),
}

impl OpenError {
    pub(super) fn of(path: &Path, reason: String) -> OpenError {
        let (path, reason) = (path.to_owned(), with_user_paths(reason));
        if background_error::is_locked(&reason) {
            OpenError::Locked { path, reason }
        } else if background_error::is_no_space(&reason) {
            OpenError::NoSpace { path, reason }
        } else if background_error::is_failing_disk(&reason) {
            OpenError::Disk { path, reason }
        } else if is_corruption(&reason) || background_error::is_missing(&reason) {
            OpenError::Damaged { path, reason }
        } else if reason.contains("Column family not found") {
            // Only a complete database is opened read-only, so the record that created this column family is lost.
            OpenError::Damaged { path, reason: format!("its MANIFEST is incomplete: {reason}") }
        } else {
            OpenError::RocksDb { path, reason }
        }
    }

    /// Whether files are corrupt, missing or unreadable.
    pub(crate) fn is_corruption(&self) -> bool {
        matches!(self, OpenError::Damaged { .. } | OpenError::FamiliesDiffer { .. }) || is_corruption(&self.to_string())
    }

    /// Whether the database's content is permanently unusable.
    pub fn is_permanent(&self) -> bool {
        match self {
            OpenError::Damaged { .. } | OpenError::UnknownFamily { .. } | OpenError::FamiliesDiffer { .. } => true,
            OpenError::RocksDb { .. }
            | OpenError::Locked { .. }
            | OpenError::NoSpace { .. }
            | OpenError::Disk { .. }
            | OpenError::Thread { .. } => false,
            OpenError::Read(error) => is_corruption(&error.reason),
        }
    }

    /// Whether the call can be retried after space was freed.
    pub fn is_no_space(&self) -> bool {
        matches!(self, OpenError::NoSpace { .. })
    }
}

/// The number of SST files in a directory.
pub(super) fn count_tables(directory: &Path) -> usize {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter(|entry| entry.path().extension().is_some_and(|extension| extension == "sst")).count()
}

/// The complete records of a MANIFEST.
pub(super) struct Records {
    pub end: u64,
    /// Four bytes for each record.
    pub checksums: Vec<u8>,
}

/// Rejects three faults of a MANIFEST that RocksDB 11.8 does not report. It loops indefinitely on a record whose type belongs to a recycled
/// WAL, and a single flipped bit can produce such a type. After a zeroed header it continues at the next block, without the flushes between.
/// It also accepts a MANIFEST that lacks whole records.
pub(super) fn check_manifest_headers(directory: &Path, name: &str, content: &[u8]) -> Result<Records, OpenError> {
    // From RocksDB's `db/log_format.h`. A header has a checksum, a length and a type, and no record crosses a block.
    const BLOCK_BYTES: usize = 32 << 10;
    const RECYCLED_TYPES: [u8; 6] = [5, 6, 7, 8, 11, 131];
    let corrupt =
        |what: &str| Err(OpenError::Damaged { path: directory.to_owned(), reason: format!("{name} has {what}") });
    let (mut has_ended, mut block_end, mut end, mut checksums) = (false, 0, 0, Vec::new());
    for mut block in content.chunks(BLOCK_BYTES) {
        block_end += block.len();
        while let [_, _, _, _, low, high, kind, rest @ ..] = block {
            if *kind == 0 {
                has_ended = true;
                break;
            } else if has_ended {
                return corrupt("records after a zeroed one");
            } else if RECYCLED_TYPES.contains(kind) {
                return corrupt(&format!("a record of the invalid type {kind}"));
            }
            let Some(next) = rest.get(usize::from(u16::from_le_bytes([*low, *high]))..) else { break };
            checksums.extend_from_slice(&block[..4]);
            (block, end) = (next, block_end - next.len());
        }
    }
    // The WAL decides whether a truncation has lost anything.
    if labels::manifest_records(directory, name)
        .iter()
        .flatten()
        .zip(&checksums)
        .any(|(written, found)| written != found)
    {
        return corrupt(&format!("other records than those in the file {}", labels::RECORDS));
    }
    Ok(Records { end: end as u64, checksums })
}

fn reject_unknown_families(path: &Path, found: &[String]) -> Result<(), OpenError> {
    let known =
        |name: &String| name == rocksdb::DEFAULT_COLUMN_FAMILY_NAME || Family::ALL.iter().any(|f| f.name() == name);
    match found.iter().find(|name| !known(name)) {
        Some(family) => Err(OpenError::UnknownFamily { path: path.to_owned(), family: family.clone() }),
        None => Ok(()),
    }
}

/// Checks the files of an existing database before RocksDB may change them.
pub(super) fn ensure_openable(directory: &Path, options: &rocksdb::Options) -> Result<(), OpenError> {
    if directory.join("CURRENT").exists() {
        let current = std::fs::read_to_string(directory.join("CURRENT")).unwrap_or_default();
        let name = current.trim_end();
        // RocksDB reports a file that cannot be read.
        check_manifest_headers(directory, name, &std::fs::read(directory.join(name)).unwrap_or_default())?;
        let families = rocksdb::DB::list_cf(options, directory);
        reject_unknown_families(directory, &families.map_err(|error| OpenError::of(directory, error.to_string()))?)
    } else if count_tables(directory) > 0 {
        // RocksDB would create a database, and delete them.
        Err(OpenError::Damaged { path: directory.to_owned(), reason: "CURRENT is missing".to_owned() })
    } else {
        Ok(())
    }
}
