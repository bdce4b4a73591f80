//! Creates a data directory for a restore. Until the restore is complete, `member` contains a marker file that prevents
//! a member from starting: a partial or empty state must never become a cluster.

use std::path::{Path, PathBuf};

use super::lock::Lock;
use super::member::{Member, Origin};
use super::{
    DATABASES, Directory, Error, FORMAT_FILE, Identity, LOCK_FILE, LOG, LOST_AND_FOUND, MEMBER_DIR, MEMBER_FILE,
    POINTER_FILE, SNAPSHOTS, atomic, create, etcd, flat, links, names, remove, sync_directory,
};

/// The marker file.
pub(super) const UNFINISHED_FILE: &str = "restore_unfinished";
/// Describes the snapshot, or the backups and the recovery target, from which the member was restored.
const SOURCE_FILE: &str = "RESTORED";
/// Everything that a restore creates next to the marker, except for the lock.
const CREATED: [&str; 8] = [SOURCE_FILE, LOG, DATABASES, SNAPSHOTS, POINTER_FILE, MEMBER_FILE, FORMAT_FILE, etcd::SNAP];

/// The directory that contains the marker: `member`, or the data directory if a version with the flat layout started
/// the restore.
fn unfinished(path: &Path) -> Option<PathBuf> {
    [path.to_owned(), path.join(MEMBER_DIR)].into_iter().find(|dir| dir.join(UNFINISHED_FILE).exists())
}

/// # Errors
/// `RestoreUnfinished` if the marker exists.
pub(super) fn reject_unfinished(path: &Path) -> Result<(), Error> {
    unfinished(path).map_or(Ok(()), |path| Err(Error::RestoreUnfinished { path }))
}

impl Directory {
    /// Like [`Directory::open`], for a missing or empty directory. No member can start on it before
    /// [`Directory::end_restore`].
    ///
    /// # Errors
    /// `NotEmpty` or `LogExists`, with etcd's messages, or a write fails.
    pub fn begin_restore(path: &Path, log: Option<&Path>) -> Result<Directory, Error> {
        reject_occupied(path, log)?;
        create(path)?;
        let lock = Lock::take_directory(path)?;
        // Another process may have written here before it released the lock.
        reject_occupied(path, log)?;
        links::remove(path)?;
        mark(path)?;
        Directory::open_locked(path, log, lock, super::unpinned)
    }

    /// Like [`Directory::begin_restore`], but first removes the files of an interrupted restore. A marker exists at all
    /// times, and only the holder of the lock removes or writes files.
    ///
    /// # Errors
    /// Those of `begin_restore`, or `Locked` while another restore is running.
    pub fn begin_restore_anew(path: &Path, log: Option<&Path>) -> Result<Directory, Error> {
        let Some(dir) = unfinished(path) else { return Directory::begin_restore(path, log) };
        let lock = Lock::take_directory(path)?;
        let lock_file = Lock::take(&dir.join(LOCK_FILE))?;
        // The other restore may have finished before it released the lock. Complete data are never removed, nor is a `member` that was moved
        // next to an interrupted restore of the flat layout.
        let member_dir = path.join(MEMBER_DIR);
        let has_other_member = dir == path && member_dir.join(FORMAT_FILE).exists();
        if !dir.join(UNFINISHED_FILE).exists() || has_other_member {
            return Err(Error::NotEmpty { path: path.to_owned() });
        }
        for made in outside(path, log).into_iter().chain(CREATED.map(|name| dir.join(name))) {
            remove(&made)?;
        }
        if dir == path {
            if member_dir.is_file() {
                remove(&member_dir)?;
            }
            mark(path)?;
            remove(&path.join(UNFINISHED_FILE))?;
        }
        links::remove(path)?;
        sync_directory(path)?;
        drop(lock_file);
        Directory::open_locked(path, log, lock, super::unpinned)
    }

    /// The identity of the member in this directory; `None` if there is none or its restore is unfinished.
    ///
    /// # Errors
    /// The member file is unreadable, or the marker of a flat directory is missing or replaced.
    pub fn restored(path: &Path) -> Result<Option<Identity>, Error> {
        Ok(Directory::finished_member(path)?.and_then(|member| member.identity))
    }

    /// Like [`Directory::restored`], but also `None` if the member bootstrapped its cluster, which a restored one never does.
    pub(crate) fn admitted(path: &Path) -> Result<Option<Identity>, Error> {
        let is_admitted = |member: &Member| member.admission.as_ref().is_some_and(|how| how.origin == Origin::Admitted);
        Ok(Directory::finished_member(path)?.filter(is_admitted).and_then(|member| member.identity))
    }

    /// `None` if an earlier version has restored the member.
    pub(crate) fn restore_source(path: &Path) -> Result<Option<String>, Error> {
        let member_dir = path.join(MEMBER_DIR);
        let text = if member_dir.is_dir() { super::read_if_exists(&member_dir.join(SOURCE_FILE))? } else { None };
        Ok(text.map(|text| String::from_utf8_lossy(&text).into_owned()))
    }

    /// Names the database or the WAL of a restored member, if it was deleted. The member may be running, so neither is opened.
    pub(crate) fn missing_data(path: &Path, log: Option<&Path>) -> Result<Option<&'static str>, Error> {
        let member_dir = path.join(MEMBER_DIR);
        let database = member_dir.join(DATABASES).join(super::read_pointer(&member_dir)?);
        let is_filled = |file: PathBuf| file.metadata().is_ok_and(|file| file.len() > 0);
        let has = |dir: &Path, suffix: &str| {
            names(dir).map(|names| names.iter().any(|name| name.ends_with(suffix) && is_filled(dir.join(name))))
        };
        if !(has(&database, "CURRENT")? && has(&database, ".sst")?) {
            return Ok(Some("database"));
        }
        Ok((!has(log.unwrap_or(&member_dir.join(LOG)), ".wal")?).then_some("WAL"))
    }

    pub(crate) fn set_restore_source(&self, source: &str) -> Result<(), Error> {
        atomic::replace(self.member_dir(), SOURCE_FILE, source.as_bytes())
    }

    fn finished_member(path: &Path) -> Result<Option<Member>, Error> {
        if unfinished(path).is_some() {
            return Ok(None);
        }
        let dirs = if flat::is_flat(path) {
            flat::check(path)?;
            vec![path.to_owned(), path.join(flat::STAGING)]
        } else {
            vec![path.join(MEMBER_DIR)]
        };
        let Some(dir) =
            dirs.iter().find(|dir| dir.is_dir() && !matches!(dir.join(MEMBER_FILE).try_exists(), Ok(false)))
        else {
            return Ok(None);
        };
        super::read_member(dir)
    }

    /// Removes the marker, so that a member can start. Call it when all data is durable.
    ///
    /// # Errors
    /// The marker cannot be removed.
    pub fn end_restore(&self) -> Result<(), Error> {
        let mark = self.member_dir().join(UNFINISHED_FILE);
        std::fs::remove_file(&mark).map_err(Error::writing("removal", &mark))?;
        sync_directory(self.member_dir())
    }

    /// Removes the files of a failed restore, so that it can be retried. If a removal fails, the marker stays. The lock
    /// is held until everything else is removed, so that a concurrent new restore cannot lose its files.
    pub fn give_up_restore(self) {
        let dir = self.member_dir();
        let made = CREATED.into_iter().chain([LOCK_FILE, UNFINISHED_FILE]).map(|name| dir.join(name));
        let _ = outside(self.path(), Some(self.log())).into_iter().chain(made).try_for_each(|made| remove(&made));
        // Fails for a mount point or a symbolic link, which must stay.
        let _ = std::fs::remove_dir(dir);
    }
}

fn mark(path: &Path) -> Result<(), Error> {
    let member_dir = path.join(MEMBER_DIR);
    create(&member_dir)?;
    atomic::replace(&member_dir, UNFINISHED_FILE, b"")
}

/// The WAL directory, unless removing it would remove `member` too.
fn outside(path: &Path, log: Option<&Path>) -> Option<PathBuf> {
    log.filter(|log| !path.join(MEMBER_DIR).starts_with(log)).map(Path::to_owned)
}

fn reject_occupied(path: &Path, log: Option<&Path>) -> Result<(), Error> {
    reject_unfinished(path)?;
    // A restore that was interrupted at its very start leaves the temporary file of its marker.
    let is_temporary_marker = |name: &str| name.starts_with(UNFINISHED_FILE) && atomic::is_temporary(name);
    let is_nothing = |name: &str| name == LOST_AND_FOUND || is_temporary_marker(name);
    let has_only = |dir: &Path, allowed: &dyn Fn(&str) -> bool| {
        names(dir).is_ok_and(|names| names.iter().all(|name| allowed(name)))
    };
    // An empty `member` may be a mount point or a symbolic link.
    let member_dir = path.join(MEMBER_DIR);
    let is_empty_member = |name: &str| name == MEMBER_DIR && member_dir.is_dir() && has_only(&member_dir, &is_nothing);
    if !has_only(path, &|name| is_nothing(name) || is_empty_member(name) || links::is_leftover(path, name)) {
        return Err(Error::NotEmpty { path: path.to_owned() });
    }
    match log.filter(|log| log.exists()) {
        Some(log) => Err(Error::LogExists { path: log.to_owned() }),
        None => Ok(()),
    }
}
