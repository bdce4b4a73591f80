//! Opens a member's on-disk state: the active database and the log that continues it. Completes the installation of a
//! snapshot that a crash interrupted.

use std::path::Path;

use quorate_core::apply::AppliedIndex;
use quorate_core::log::Index;
use quorate_core::wal_format::SnapshotMarker;

use super::incoming::{install, manifest_path, verify};
use crate::storage::REBUILD;
use crate::storage::datadir::{self, Directory, MANIFEST_SUFFIX};
use crate::storage::rocksdb::{self, Backend};
use crate::storage::wal::{self, LogState, Wal};
use crate::sys::pinned_dir::UserPath;

/// Why a member cannot start on its data directory.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Directory(#[from] datadir::Error),
    #[error(transparent)]
    Backend(#[from] rocksdb::OpenError),
    #[error("the database cannot be read: {0}")]
    Read(#[from] quorate_core::backend::Error),
    #[error(transparent)]
    Wal(#[from] wal::Error),
    #[error(
        "the log continues a snapshot at entry {index}, whose database {} is missing; {REBUILD}",
        .path.user_path()
    )]
    SnapshotMissing { index: Index, path: std::path::PathBuf },
    #[error("the log continues a snapshot at entry {index}, whose database cannot be used: {source}; {REBUILD}")]
    SnapshotBad { index: Index, source: super::Error },
    #[error("the snapshot at entry {index} cannot be installed yet: {source}")]
    SnapshotWaits { index: Index, source: super::Error },
    #[error(
        "the database {} ends at entry {applied}, before the snapshot at {index} that it was created from; \
         {REBUILD}",
        .path.user_path()
    )]
    DatabaseOld { path: std::path::PathBuf, applied: Index, index: Index },
}

impl StartError {
    /// Whether the disk is full, so that opening can be retried after space was freed.
    pub fn is_no_space(&self) -> bool {
        match self {
            StartError::Directory(error) => error.is_no_space(),
            StartError::Backend(error) => error.is_no_space(),
            StartError::Wal(error) => error.opening_lacks_space(),
            StartError::SnapshotWaits { .. } => true,
            _ => false,
        }
    }

    /// Whether the data on disk is permanently unusable, so that a retry cannot help.
    pub fn is_permanent(&self) -> bool {
        match self {
            StartError::Directory(error) => error.is_permanent(),
            StartError::Backend(error) => error.is_permanent(),
            StartError::Read(error) => rocksdb::is_corruption(&error.reason),
            StartError::Wal(error) => error.is_permanent(),
            StartError::SnapshotMissing { .. } | StartError::DatabaseOld { .. } => true,
            StartError::SnapshotBad { source, .. } => source.is_permanent(),
            StartError::SnapshotWaits { .. } => false,
        }
    }
}

/// A member's open database and log.
pub struct OnDisk {
    pub backend: Backend,
    pub wal: Wal,
    /// The state of the log when it was opened. The snapshot of its marker, if any, is installed.
    pub log_state: LogState,
}

impl OnDisk {
    /// Opens the database that the pointer names, and the log. Completes an installation whose marker is durable, and
    /// removes the leftovers of earlier runs: partially received or sent snapshots, and replaced databases.
    ///
    /// # Errors
    /// The directory, database or log is unusable; each error names the remedy. Nothing was removed.
    pub fn open(directory: &Directory, database: rocksdb::Options, log: wal::Options) -> Result<OnDisk, StartError> {
        OnDisk::open_expecting(directory, database, log, 0)
    }

    /// Like `open`, for a log that has lost data if it ends before the group `synced`.
    pub(crate) fn open_expecting(
        directory: &Directory,
        database: rocksdb::Options,
        log: wal::Options,
        synced: u64,
    ) -> Result<OnDisk, StartError> {
        let name = directory.database()?;
        let path = directory.databases().join(&name);
        let ensure_not_behind = |marker: Option<&SnapshotMarker>, applied| match marker {
            Some(marker) if !marker.is_pending(&name) && marker.is_ahead_of(&name, applied) => {
                Err(StartError::DatabaseOld { path: path.clone(), applied, index: marker.meta.index })
            }
            _ => Ok(()),
        };
        if let Some(applied) = Backend::check_before_opening(&path)? {
            // RocksDB may delete the unlisted files only if the log can replace them.
            directory.check_log_is_there()?;
            let (last_group, marker) = wal::inspect(directory.log(), log, applied)?;
            ensure_not_behind(marker.as_ref(), applied)?;
            if last_group < synced {
                let reason = format!(
                    "its MANIFEST does not list all SST files, and the WAL lacks data that was synced (see {}), so acknowledged writes may be missing",
                    directory.log().join(wal::SYNCED_FILE).user_path()
                );
                return Err(rocksdb::OpenError::Damaged { path, reason }.into());
            }
        }
        let mut backend = Backend::open(&path, database)?;
        backend.keep_locked(directory);
        // RocksDB syncs the content of a new database, but not its entry in the parent directory.
        datadir::sync_directory(&directory.databases())?;
        let (applied, _) = backend.durable_applied()?;
        directory.check_log_is_there()?;
        let (wal, log_state) = Wal::open(directory.log(), log, applied)?;
        directory.check_log(log_state.last_group)?;
        ensure_not_behind(log_state.marker.as_ref(), applied)?;
        if let Some(marker) = log_state.marker.as_ref().filter(|marker| marker.is_pending(&name)) {
            backend = complete(directory, marker, backend, database)?;
        }
        backend.take_back_unfinished()?;
        datadir::labels::set_owner(backend.path(), &directory.member().disk_id);
        remove_leftovers(directory, &[directory.database()?]);
        Ok(OnDisk { backend, wal, log_state })
    }

    /// Opens the log, and an empty placeholder for a database that is unusable. That database stays until a snapshot has replaced it.
    pub(crate) fn open_without_database(
        directory: &Directory,
        database: rocksdb::Options,
        log: wal::Options,
    ) -> Result<OnDisk, StartError> {
        directory.check_log_is_there()?;
        let mut kept = vec![directory.database()?];
        // If it can still be read, it may prove that the log has lost its end. A recovering log may have been restarted.
        let old = Backend::inspect_unchecked(&directory.databases().join(&kept[0]), rocksdb::Options::INSPECTION);
        let applied =
            old.ok().and_then(|old| AppliedIndex::load(&old).ok()).filter(|_| !directory.member().recovering_log);
        let (wal, log_state) =
            Wal::open_without_database(directory.log(), log, applied.map_or(0, |applied| applied.index))?;
        directory.check_log(log_state.last_group)?;
        if let Some(marker) = log_state.marker.as_ref().filter(|marker| marker.is_pending(&kept[0])) {
            // The next database must get a higher name than the marker's.
            datadir::create(&directory.databases().join(&marker.directory))?;
            kept.extend([marker.directory.clone(), format!("{}{MANIFEST_SUFFIX}", marker.directory)]);
        }
        remove_leftovers(directory, &kept);
        let backend = Backend::open(&directory.snapshots().join("placeholder"), database)?;
        backend.keep_locked(directory);
        Ok(OnDisk { backend, wal, log_state })
    }
}

/// Installs the snapshot of a durable marker; `old` is the database that it replaces.
fn complete(
    directory: &Directory,
    marker: &SnapshotMarker,
    old: Backend,
    options: rocksdb::Options,
) -> Result<Backend, StartError> {
    let SnapshotMarker { meta, directory: name } = marker;
    let path = directory.databases().join(name);
    if !datadir::is_database_name(name) || !path.is_dir() || !manifest_path(directory, name).exists() {
        return Err(StartError::SnapshotMissing { index: meta.index, path });
    }
    let bad = |source: super::Error| match source.is_no_space() {
        true => StartError::SnapshotWaits { index: meta.index, source },
        false => StartError::SnapshotBad { index: meta.index, source },
    };
    verify(directory, name, meta).map_err(bad)?;
    drop(old);
    install(directory, name, meta, options).map_err(bad)
}

/// Removes all databases but these, and all snapshots: no transfer survives a restart.
fn remove_leftovers(directory: &Directory, kept: &[String]) {
    remove_if(&directory.databases(), |name| datadir::is_database_entry(name) && kept.iter().all(|kept| kept != name));
    remove_if(&directory.snapshots(), |_| true);
}

fn remove_if(parent: &Path, is_leftover: impl Fn(&str) -> bool) {
    let Ok(entries) = std::fs::read_dir(parent) else { return };
    for entry in entries.flatten() {
        if !is_leftover(&entry.file_name().to_string_lossy()) {
            continue;
        }
        let path = entry.path();
        let removed = if path.is_dir() { std::fs::remove_dir_all(&path) } else { std::fs::remove_file(&path) };
        match removed {
            Ok(()) => tracing::info!(path = %path.user_path(), "removed a leftover of an earlier run"),
            Err(error) => {
                tracing::warn!(path = %path.user_path(), %error, "cannot remove a leftover of an earlier run")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn shell(dir: &Path, script: &str) -> String {
        let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn a_start_changes_nothing_in_a_directory_that_has_replaced_its_own() {
        let start =
            |directory: &Directory| OnDisk::open(directory, rocksdb::Options::default(), wal::Options::new([1; 16]));
        for swap in [
            "mv data/member old; mv new/member data",
            "rm -r data/member; mv new/member data",
            "rm -r data/member/*; mv new/member/* data/member",
            "mv data old; mv new data",
        ] {
            let dir = tempfile::tempdir().unwrap();
            start(&Directory::open(&dir.path().join("new"), None).unwrap()).unwrap();
            let directory = Directory::open_pinned(&dir.path().join("data"), None).unwrap();
            directory.database().unwrap();
            shell(dir.path(), swap);
            let files = || shell(dir.path(), "find data/member -printf '%p %s %T@\\n' | sort");
            let before = files();
            if let Err(error) = start(&directory) {
                assert!(error.to_string().contains("data/member/db/0"), "{error}");
            }
            assert_eq!(files(), before, "{swap}");
            assert!(directory.check_in_place().is_err() && directory.check_subdirectories().is_err());
        }
    }
}
