//! Finds the member's files in a data directory, and rejects a `member` that is ambiguous or not Quorate's.

use std::path::{Path, PathBuf};

use super::lock::Lock;
use super::{
    DATABASES, Error, LOCK_FILE, LOG, LOST_AND_FOUND, MEMBER_DIR, MEMBER_FILE, POINTER_FILE, atomic, create, etcd,
    flat, links, names, read_format, restore,
};

/// Returns the directory that holds the member's files, and its lock. Adds any other lock to `locks`. It is `member`, which is created if necessary, or the
/// data directory itself if that has the flat layout and cannot be converted. `log` is `--wal-dir`.
pub(super) fn prepare(data: &Path, log: Option<&Path>, locks: &mut Vec<Lock>) -> Result<(PathBuf, Lock), Error> {
    let is_flat = flat::is_flat(data);
    if is_flat {
        flat::check(data)?;
    } else {
        check(data)?;
    }
    // A version that uses the flat layout knows only this lock.
    if is_flat || links::is_real(data, LOCK_FILE) {
        let lock = Lock::take(&data.join(LOCK_FILE))?;
        if is_flat && !flat::convert(data, log)? {
            return Ok((data.to_owned(), lock));
        }
        locks.push(lock);
    }
    let member_dir = data.join(MEMBER_DIR);
    create(&member_dir)?;
    let lock = Lock::take(&member_dir.join(LOCK_FILE))?;
    links::merge_changes(data)?;
    if log.is_some() {
        // `--wal-dir` must not resolve through a link that is removed while the member runs.
        links::remove_link(data, LOG)?;
    }
    Ok((member_dir, lock))
}

/// The WAL directory without `--wal-dir`. A `wal` next to `member` is a mount point or a link of the user's, and stays in use.
pub(super) fn default_log(data: &Path, member_dir: &Path) -> PathBuf {
    let inside = member_dir.join(LOG);
    if !inside.exists() && links::is_real(data, LOG) { data.join(LOG) } else { inside }
}

/// Checks a data directory that does not have the flat layout. Changes nothing.
fn check(data: &Path) -> Result<(), Error> {
    let member_dir = data.join(MEMBER_DIR);
    etcd::reject_data_of_etcd(data)?;
    // A file is the marker of a flat directory, copied without the data. A dangling link may lead to a volume that is not mounted.
    if member_dir.symlink_metadata().is_ok() && !member_dir.is_dir() {
        return Err(Error::MemberNotADirectory { path: member_dir });
    }
    if member_dir.join(MEMBER_DIR).is_dir() {
        return Err(Error::MemberNested { path: member_dir });
    }
    // Files of the flat layout without their `FORMAT`.
    if !links::is_link(data, DATABASES)
        && let Some(found) = [MEMBER_FILE, POINTER_FILE].into_iter().find(|name| links::is_real(data, name))
    {
        return Err(Error::Foreign { path: data.to_owned(), found: found.to_owned() });
    }
    if read_format(&member_dir)?.is_some() {
        return Ok(());
    }
    let note = data.join(etcd::NOT_MOVED);
    if note.exists() {
        return Err(Error::EtcdNotMoved { note });
    }
    let expected = [LOCK_FILE, LOST_AND_FOUND, LOG, etcd::SNAP, restore::UNFINISHED_FILE];
    let is_foreign = |name: &String| !expected.contains(&name.as_str()) && !atomic::is_temporary(name);
    if let Some(found) = names(&member_dir)?.into_iter().find(is_foreign) {
        return Err(Error::Foreign { path: member_dir, found });
    }
    // As in etcd, other files do not prevent a start: `mv member member.old` is a common way to wipe a member.
    let mut others = names(data)?;
    others
        .retain(|name| ![MEMBER_DIR, LOST_AND_FOUND, LOG].contains(&name.as_str()) && !links::is_leftover(data, name));
    if !others.is_empty() {
        tracing::warn!(
            path = %member_dir.display(),
            ignored = others.join(", "),
            "found no member data, so this member starts empty; the other files in the data directory are ignored"
        );
    }
    Ok(())
}
