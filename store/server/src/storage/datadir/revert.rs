//! Replaces Quorate's files in `member` with etcd's, so that a crash at any point leaves one or the other. It mirrors `conversion`:
//!
//! ```text
//! member/reverting/   the files of etcd's `snap`; renamed to `reverted` at the commit point
//! WAL/reverting/      etcd's WAL; renamed to `reverted` when Quorate's segments have been removed
//! ```
//!
//! Invariant: the guard in `member/snap` is removed last, so etcd starts only on complete files.

use std::path::{Path, PathBuf};

use super::lock::Lock;
use super::{
    Directory, Error, LOCK_FILE, LOG, LOST_AND_FOUND, MEMBER_DIR, create, etcd, flat, log, names, remove,
    sync_directory,
};

const STAGING: &str = "reverting";
const STAGED: &str = "reverted";

/// The empty directories in which etcd's files are built.
pub(crate) struct Reversal {
    pub snap: PathBuf,
    pub wal: PathBuf,
}

impl Directory {
    /// # Errors
    /// A write fails.
    pub(crate) fn begin_reversal(&self) -> Result<Reversal, Error> {
        self.discard_reversal()?;
        let staged = Reversal { snap: self.member_dir().join(STAGING), wal: self.log().join(STAGING) };
        create(&staged.snap)?;
        create(&staged.wal)?;
        Ok(staged)
    }

    /// Removes the files of a reversal that was not committed.
    pub(crate) fn discard_reversal(&self) -> Result<(), Error> {
        [self.member_dir(), self.log()].into_iter().try_for_each(|dir| remove(&dir.join(STAGING)))
    }

    /// Replaces the member with the staged files, which must be synced. Close its database and WAL first.
    ///
    /// # Errors
    /// A rename fails. [`finish_reversal`] then completes the rest.
    pub(crate) fn commit_reversal(self, Reversal { snap, wal }: Reversal) -> Result<(), Error> {
        self.set_links(false);
        sync_directory(&snap)?;
        sync_directory(&wal)?;
        fail::fail_point!("revert::before_commit");
        std::fs::rename(&snap, self.member_dir().join(STAGED)).map_err(Error::writing("renaming", &snap))?;
        sync_directory(self.member_dir())?;
        finish(self.path(), self.log())
    }
}

/// Completes a reversal that was interrupted after its commit point. Returns whether there was one. `log` is `--wal-dir`.
///
/// # Errors
/// The directory is locked, `log` is not the reversal's, or a rename fails.
pub(crate) fn finish_reversal(data: &Path, log: Option<&Path>) -> Result<bool, Error> {
    let member_dir = data.join(MEMBER_DIR);
    if !member_dir.join(STAGED).exists() {
        return Ok(false);
    }
    let _lock = Lock::take_directory(data)?;
    finish(data, &log.map_or_else(|| member_dir.join(LOG), Path::to_owned)).map(|()| true)
}

/// The steps after the commit point. They can be repeated after a crash.
fn finish(data: &Path, log: &Path) -> Result<(), Error> {
    let member_dir = data.join(MEMBER_DIR);
    let (staged, snap) = (member_dir.join(STAGED), member_dir.join(etcd::SNAP));
    if staged.exists() && etcd::is_guarded(&member_dir) {
        fail::fail_point!("revert::after_commit");
        replace_log(log)?;
        if log::first_segment(log)?.is_none() {
            return Err(Error::EtcdLogMissing { path: data.to_owned(), log: log.to_owned() });
        }
        let log = log.canonicalize().map_err(Error::writing("opening", log))?;
        let holds_log = |name: &str| member_dir.join(name).canonicalize().is_ok_and(|path| log.starts_with(path));
        let is_kept = |name: &str| [etcd::SNAP, STAGED, LOST_AND_FOUND].contains(&name) || holds_log(name);
        names(&member_dir)?.iter().filter(|name| !is_kept(name)).try_for_each(|name| remove(&member_dir.join(name)))?;
        sync_directory(&member_dir)?;
        fail::fail_point!("revert::before_database");
        etcd::remove_former_guard(&member_dir)?;
        names(&staged)?.iter().try_for_each(|name| flat::rename(&staged, &snap, name))?;
        fail::fail_point!("revert::before_guard");
        etcd::remove_guard(&member_dir)?;
        sync_directory(&snap)?;
    }
    remove(&staged)?;
    sync_directory(&member_dir)
}

fn replace_log(log: &Path) -> Result<(), Error> {
    let (staging, staged) = (log.join(STAGING), log.join(STAGED));
    if staging.exists() {
        let is_kept = |name: &&String| [STAGING, LOCK_FILE, LOST_AND_FOUND].contains(&name.as_str());
        names(log)?.iter().filter(|name| !is_kept(name)).try_for_each(|name| remove(&log.join(name)))?;
        sync_directory(log)?;
        std::fs::rename(&staging, &staged).map_err(Error::writing("renaming", &staging))?;
        sync_directory(log)?;
    }
    fail::fail_point!("revert::before_new_log");
    names(&staged)?.iter().try_for_each(|name| flat::rename(&staged, log, name))?;
    remove(&staged)?;
    remove(&log.join(LOCK_FILE))
}
