//! Symbolic links that let a version with the flat layout run on a data directory: `db` points to `member/db`, and so on. They exist while
//! the previous version may take over. Without them such a version rejects the data directory, because it takes `member` for etcd's.
//!
//! Such a version replaces small files by renaming, which overwrites their links. [`merge_changes`] copies these files back into `member`.
//!
//! Invariant: the link `FORMAT` is created last and removed first, so an earlier version finds all links or rejects the directory. The link
//! `db` is created first and removed last, so it proves that small files next to it are not those of a flat directory.

use std::path::Path;

use super::{
    DATABASES, Error, FORCED_FILE, FORMAT_FILE, FULL_FILE, LOCK_FILE, LOG, MEMBER_DIR, MEMBER_FILE, POINTER_FILE,
    SNAPSHOTS, atomic, read_if_exists, read_member, sync_directory,
};

/// In the order of creation.
const LINKED: [&str; 9] =
    [DATABASES, LOCK_FILE, SNAPSHOTS, LOG, POINTER_FILE, FULL_FILE, FORCED_FILE, MEMBER_FILE, FORMAT_FILE];
/// The files that an earlier version replaces, creates or removes.
const CHANGED: [&str; 4] = [POINTER_FILE, FULL_FILE, FORCED_FILE, MEMBER_FILE];
/// What a crash of an earlier version leaves of these files.
const TEMPORARY: [&str; 2] = ["database.json.tmp", "member.json.tmp"];

/// Whether this entry of the data directory is one of the links.
pub(super) fn is_link(data: &Path, name: &str) -> bool {
    LINKED.contains(&name) && std::fs::read_link(data.join(name)).is_ok_and(|to| to == Path::new(MEMBER_DIR).join(name))
}

/// Whether this entry of the data directory exists and is not one of the links.
pub(super) fn is_real(data: &Path, name: &str) -> bool {
    data.join(name).symlink_metadata().is_ok() && !is_link(data, name)
}

/// Whether [`remove`] removes this entry of the data directory. None of these holds keys or log entries.
pub(super) fn is_leftover(data: &Path, name: &str) -> bool {
    let is_small_file = CHANGED.contains(&name) || TEMPORARY.contains(&name);
    name == LOCK_FILE || is_link(data, name) || (is_small_file && is_link(data, DATABASES))
}

/// Creates the missing links, and removes those whose target is gone. `with_log` is whether the WAL is `member/wal`.
pub(super) fn create(data: &Path, with_log: bool) -> Result<(), Error> {
    for name in LINKED {
        let (path, target) = (data.join(name), Path::new(MEMBER_DIR).join(name));
        if (name == LOG && !with_log) || !data.join(&target).exists() {
            remove_link(data, name)?;
        } else if !is_link(data, name) {
            if name == LOCK_FILE {
                // The conversion leaves the old lock file.
                super::remove(&path)?;
            }
            std::os::unix::fs::symlink(target, &path).map_err(Error::writing("creation", &path))?;
            sync_directory(data)?;
        }
    }
    Ok(())
}

/// Removes the links, and the files that an earlier version wrote instead of them.
pub(super) fn remove(data: &Path) -> Result<(), Error> {
    for name in TEMPORARY.into_iter().chain(LINKED.into_iter().rev()) {
        let path = data.join(name);
        if path.symlink_metadata().is_ok() && is_leftover(data, name) {
            super::remove(&path)?;
            sync_directory(data)?;
        }
    }
    Ok(())
}

pub(super) fn remove_link(data: &Path, name: &str) -> Result<(), Error> {
    if !is_link(data, name) {
        return Ok(());
    }
    super::remove(&data.join(name))?;
    sync_directory(data)
}

/// Copies into `member` what an earlier version changed while it ran through the links. Discards these changes if `member` has been removed
/// or replaced by another member's since. Can be repeated after a crash.
pub(super) fn merge_changes(data: &Path) -> Result<(), Error> {
    let member_dir = data.join(MEMBER_DIR);
    if !is_link(data, DATABASES) {
        return Ok(());
    }
    let current = read_member(&member_dir)?;
    if current.is_some() && !CHANGED.iter().any(|name| is_real(data, name)) {
        return Ok(());
    }
    // Every start replaces `member.json`, and `remove` deletes it before the other files.
    let changed = if is_real(data, MEMBER_FILE) { read_member(data)? } else { None };
    if changed.zip(current).is_some_and(|(changed, current)| changed.disk_id == current.disk_id) {
        for name in CHANGED.into_iter().filter(|name| !is_link(data, name)) {
            match read_if_exists(&data.join(name))? {
                Some(bytes) => atomic::replace(&member_dir, name, &bytes)?,
                None if name == POINTER_FILE => {}
                None => super::remove(&member_dir.join(name))?,
            }
        }
    }
    remove(data)
}
