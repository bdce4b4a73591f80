//! Replaces etcd's files in `member` with Quorate's, so that a crash at any point leaves one or the other.
//!
//! Everything happens inside `member` and the WAL directory, because either may be a mount point or a symbolic link:
//!
//! ```text
//! member/converting/   a data directory in which the new member is built
//! WAL/converting/      its WAL; renamed to `converted` when etcd's segments have been moved away
//! member/etcd/         etcd's `snap` and `wal`, kept until the user removes them
//! WAL/etcd/            etcd's segments instead, if the WAL is not on the volume of `member`
//! ```
//!
//! The commit point is the rename of `member/snap` to `member/etcd/snap`. Before it, etcd's files are unchanged, and the next start begins
//! again. After it, the next start completes the remaining renames.
//!
//! Invariant: etcd's WAL is moved only after the guard in `member/snap` exists, so etcd never bootstraps an empty member here.

use std::path::{Path, PathBuf};

use super::lock::Lock;
use super::{
    Directory, Error, FORMAT_FILE, LOCK_FILE, LOG, MEMBER_DIR, atomic, check_pinned, create, etcd, flat, log, names,
    pinned, remove, sync_directory,
};

const STAGING: &str = "converting";
const STAGED_LOG: &str = "converted";
const STALE: &str = "stale";
pub(super) const KEPT: &str = "etcd";

/// A locked data directory that holds etcd's files.
#[derive(Debug)]
pub(crate) struct EtcdDirectory {
    member_dir: PathBuf,
    snap: PathBuf,
    log: PathBuf,
    /// Where `snap` and `log` were when they were pinned.
    found_at: [PathBuf; 2],
    /// Whether segments can be renamed from `log` to `member_dir`.
    is_log_inside: bool,
    _lock: Lock,
}

impl EtcdDirectory {
    /// Locks the data directory if it is etcd's, without changing it. Completes a conversion that was interrupted after its commit point,
    /// and then returns `None`, as for any other directory. `log` is `--wal-dir`.
    ///
    /// # Errors
    /// The directory is locked, or etcd's files cannot be converted in place.
    pub(crate) fn find(data: &Path, log: Option<&Path>) -> Result<Option<EtcdDirectory>, Error> {
        let member_dir = data.join(MEMBER_DIR);
        let is_committed = || member_dir.join(STAGING).exists() && member_dir.join(KEPT).join(etcd::SNAP).exists();
        if !is_etcds(data) && !is_committed() {
            return Ok(None);
        }
        let log = log.map_or_else(|| member_dir.join(LOG), Path::to_owned);
        let (lock, files) = (Lock::take_directory(data)?, pinned(&member_dir)?);
        let found = EtcdDirectory {
            snap: pinned(&files.join(etcd::SNAP))?,
            member_dir: files,
            log: pinned(&log)?,
            is_log_inside: log == member_dir.join(LOG) && !log.is_symlink() && !is_mount_point(&log),
            found_at: [member_dir.join(etcd::SNAP), log],
            _lock: lock,
        };
        // Another process may have converted the directory before it released the lock.
        if !is_etcds(data) {
            if is_committed() {
                found.finish()?;
            }
            return Ok(None);
        }
        for path in [member_dir.join(KEPT), found.log.join(KEPT)] {
            if !names(&path)?.is_empty() {
                return Err(Error::KeptFiles { path });
            }
        }
        match log::first_segment(&found.log)? {
            Some(_) => Ok(Some(found)),
            None => Err(Error::EtcdLogMissing { path: data.to_owned(), log: found.log }),
        }
    }

    /// The directory with etcd's database and Raft snapshots.
    pub(crate) fn snap(&self) -> PathBuf {
        self.snap.clone()
    }

    /// # Errors
    /// `Replaced` if etcd's files are no longer those that were read, so that the conversion would undo a restore.
    pub(crate) fn check_in_place(&self) -> Result<(), Error> {
        let [snap, log] = &self.found_at;
        check_pinned(&self.snap, snap).and_then(|()| check_pinned(&self.log, log))
    }

    /// The directory with etcd's WAL.
    pub(crate) fn log(&self) -> &Path {
        &self.log
    }

    /// Removes the files of a conversion that was not committed.
    ///
    /// # Errors
    /// They cannot be removed.
    pub(crate) fn discard_staged(&self) -> Result<(), Error> {
        remove(&self.log.join(STAGING))?;
        remove(&self.member_dir.join(STAGING))
    }

    /// Creates the empty directory in which the new member is built. End its restore, and close it before [`EtcdDirectory::commit`].
    ///
    /// # Errors
    /// A write fails.
    pub(crate) fn stage(&self) -> Result<Directory, Error> {
        Directory::begin_restore(&self.member_dir.join(STAGING), Some(&self.log.join(STAGING)))
    }

    /// Replaces etcd's files with the staged member.
    ///
    /// # Errors
    /// A rename fails. The next start repeats either the conversion or the remaining renames.
    pub(crate) fn commit(self) -> Result<(), Error> {
        let kept = self.member_dir.join(KEPT);
        create(&kept)?;
        fail::fail_point!("convert::before_commit");
        self.check_in_place()?;
        flat::rename(&self.member_dir, &kept, etcd::SNAP)?;
        fail::fail_point!("convert::after_commit");
        self.finish()
    }

    /// The steps after the commit point. They can be repeated after a crash.
    fn finish(&self) -> Result<(), Error> {
        let EtcdDirectory { member_dir, log, .. } = self;
        etcd::keep_out(member_dir)?;
        let (staging, staged_log) = (log.join(STAGING), log.join(STAGED_LOG));
        if staging.exists() {
            self.set_log_aside()?;
            std::fs::rename(&staging, &staged_log).map_err(Error::writing("renaming", &staging))?;
            sync_directory(log)?;
        }
        fail::fail_point!("convert::before_new_log");
        for name in names(&staged_log)?.iter().filter(|name| *name != LOCK_FILE) {
            flat::rename(&staged_log, log, name)?;
        }
        remove(&staged_log)?;
        sync_directory(log)?;
        // Until `FORMAT` is there, no version starts on these files.
        let staged = member_dir.join(STAGING).join(MEMBER_DIR);
        let mut files = names(&staged)?;
        files.retain(|name| ![LOCK_FILE, etcd::SNAP].contains(&name.as_str()));
        files.sort_by_key(|name| name == FORMAT_FILE);
        for name in files {
            flat::rename(&staged, member_dir, &name)?;
            fail::fail_point!("convert::between_files");
        }
        remove(&member_dir.join(STAGING))?;
        sync_directory(member_dir)
    }

    /// Moves etcd's segments, including preallocated and repaired ones, out of the way.
    fn set_log_aside(&self) -> Result<(), Error> {
        let log = &self.log;
        let kept = if self.is_log_inside { self.member_dir.join(KEPT).join(LOG) } else { log.join(KEPT) };
        create(&kept)?;
        let is_segment = |name: &&String| name.contains(".wal") || atomic::is_temporary(name);
        names(log)?.iter().filter(is_segment).try_for_each(|name| flat::rename(log, &kept, name))
    }
}

/// Whether the member in a data directory is etcd's.
pub(crate) fn is_etcds(data: &Path) -> bool {
    let member_dir = data.join(MEMBER_DIR);
    member_dir.join(etcd::SNAP).join(etcd::DATABASE).is_file()
        && !etcd::is_guarded(&member_dir)
        && !member_dir.join(FORMAT_FILE).exists()
        && !flat::is_flat(data)
}

/// Whether files cannot be renamed from this directory to its parent. A bind mount has the device of its parent, so this tries it.
fn is_mount_point(dir: &Path) -> bool {
    let Some(parent) = dir.parent() else { return true };
    // The kernel compares the mounts before it looks for the file.
    let missing = |dir: &Path| dir.join("no such file");
    std::fs::rename(missing(dir), missing(parent))
        .is_err_and(|error| error.kind() == std::io::ErrorKind::CrossesDevices)
}

/// The directories that still hold the files of the etcd that this member was converted from.
pub(crate) fn kept_files(directory: &Directory) -> Vec<PathBuf> {
    [directory.member_dir(), directory.log()].iter().map(|dir| dir.join(KEPT)).filter(|kept| kept.is_dir()).collect()
}

impl Directory {
    /// Removes etcd's files. A member of a mixed cluster votes and acknowledges entries, which an etcd on them would have forgotten.
    pub(crate) fn remove_kept_files(&self) -> Result<(), Error> {
        for kept in kept_files(self) {
            // The rename hides a partially removed directory.
            let doomed = kept.with_file_name(STALE);
            remove(&doomed)?;
            std::fs::rename(&kept, &doomed).map_err(Error::writing("renaming", &kept))?;
        }
        [self.member_dir(), self.log()].into_iter().try_for_each(|dir| {
            remove(&dir.join(STALE))?;
            sync_directory(dir)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conversion_is_not_committed_over_files_that_have_replaced_its_input() {
        for replaced in ["member", "member/snap", "member/wal"] {
            let dir = tempfile::tempdir().unwrap();
            let files = ["member/snap/db", "member/wal/0000000000000000-0000000000000000.wal"]
                .map(|name| dir.path().join(name));
            let restore = || {
                for file in &files {
                    create(file.parent().unwrap()).unwrap();
                    std::fs::write(file, "").unwrap();
                }
            };
            restore();
            let found = EtcdDirectory::find(dir.path(), None).unwrap().unwrap();
            std::fs::rename(dir.path().join(replaced), dir.path().join("old")).unwrap();
            restore();
            found.stage().unwrap().end_restore().unwrap();
            assert!(matches!(found.commit(), Err(Error::Replaced { .. })), "{replaced}");
            assert!(files.iter().all(|file| file.is_file()), "{replaced}");
        }
    }
}
