//! The flat layout of earlier versions, and its conversion. These versions store the member's files in the data directory itself. Commit
//! 3559fd1b adds a marker file `member` that stops etcd; commit 7852fcb has no marker.
//!
//! The conversion renames the files into a staging directory, and that directory to `member`. The last rename is the commit point: after a
//! crash before it, the next start moves the files back and starts over.
//!
//! Invariant: `FORMAT` leaves the data directory first and returns last. Earlier versions reject a directory that has files but no `FORMAT`,
//! so they never start on a part of the data.

use std::path::Path;

use super::{
    DATABASES, Error, FORCED_FILE, FORMAT_FILE, FULL_FILE, LOG, MEMBER_DIR, MEMBER_FILE, POINTER_FILE, SNAPSHOTS,
    START_BYTES, atomic, create, etcd, links, read_format, read_if_exists, read_member, remove, sync_directory,
};
use crate::storage::wal;

/// Must not end in `.tmp`, because earlier versions ignore such names.
pub(super) const STAGING: &str = "member.converting";
/// What the conversion moves, in this order.
pub(super) const MOVED: [&str; 8] =
    [FORMAT_FILE, MEMBER_FILE, POINTER_FILE, DATABASES, SNAPSHOTS, FULL_FILE, FORCED_FILE, LOG];
/// Commit 7852fcb counts its starts from 1. The versions that write the marker set the counter to the time in microseconds.
const COUNTED_BOOTS_MAX: u64 = 1 << 32;

/// Whether the data directory has the flat layout, or an interrupted conversion of it.
pub(super) fn is_flat(data: &Path) -> bool {
    links::is_real(data, FORMAT_FILE) || data.join(STAGING).exists()
}

/// Rejects a flat directory whose marker was removed or replaced: the user meant to wipe or restore the member, but the old data remain.
/// Changes nothing.
pub(super) fn check(data: &Path) -> Result<(), Error> {
    read_format(data)?;
    if data.join(etcd::SNAP).exists() && !data.join(MEMBER_DIR).is_file() {
        return Err(Error::MemberAsDataDirectory { path: data.to_owned() });
    }
    let (member, marker) = (read_member(data)?, data.join(MEMBER_DIR));
    if marker.symlink_metadata().is_ok() {
        // An empty file is the result of `touch`, which the errors recommend.
        let is_marker =
            marker.is_file() && read_if_exists(&marker)?.is_some_and(|text| text.is_empty() || text == etcd::TEXT);
        if is_marker && is_newer_than_last_start(data) {
            tracing::warn!(
                path = %marker.display(),
                "this marker is newer than the last start. If it was moved here from a restore by an earlier version, that restored nothing, and \
                 this member serves its old data: restore again with this version"
            );
        }
        return if is_marker { Ok(()) } else { Err(Error::MarkerReplaced { path: data.to_owned() }) };
    }
    // The conversion removes the marker itself, and a member that is in no cluster has no data.
    let Some(member) = member.filter(|member| member.identity.is_some() && !data.join(STAGING).exists()) else {
        return Ok(());
    };
    if member.boot > COUNTED_BOOTS_MAX {
        return Err(Error::MarkerMissing { path: data.to_owned() });
    }
    tracing::warn!(
        path = %data.display(),
        "serving the data of an earlier version that had no `member` in its data directory; removing `member` before this start wiped nothing"
    );
    Ok(())
}

/// Every start rewrites `member.json`, and the first one writes the marker a moment later. A copy of the directory may have any times.
fn is_newer_than_last_start(data: &Path) -> bool {
    let modified = |name: &str| data.join(name).metadata().and_then(|metadata| metadata.modified()).ok();
    modified(MEMBER_DIR)
        .zip(modified(MEMBER_FILE))
        .is_some_and(|(marker, start)| marker > start + std::time::Duration::from_secs(1))
}

/// Moves the member's files into `member`. Returns false if that is impossible, for example because `db` is a mount point; the directory is
/// then flat as before, and has its marker. `log` is `--wal-dir`. The caller holds the lock.
pub(super) fn convert(data: &Path, log: Option<&Path>) -> Result<bool, Error> {
    if log.is_none() {
        // A failure shows up below, as a lack of space.
        let _ = wal::free_spare_segments(&data.join(LOG), START_BYTES);
    }
    roll_back(data)?;
    if let Err(error) = stage(data, log).and_then(|()| commit(data)) {
        roll_back(data)?;
        tracing::warn!(
            path = %data.display(),
            %error,
            "cannot move the member's files into `member`, so they stay in the data directory; to wipe, restore or copy this member, use the \
             whole data directory"
        );
        return Ok(false);
    }
    sync_directory(data)?;
    tracing::info!(path = %data.join(MEMBER_DIR).display(), "moved the member's files into the member directory");
    Ok(true)
}

fn stage(data: &Path, log: Option<&Path>) -> Result<(), Error> {
    let staging = data.join(STAGING);
    create(&staging)?;
    etcd::keep_out(&staging)?;
    // Without symbolic links the previous version could not use the converted directory.
    let probe = staging.join("probe");
    std::os::unix::fs::symlink(etcd::SNAP, &probe).map_err(Error::writing("creation", &probe))?;
    remove(&probe)?;
    for name in MOVED.into_iter().filter(|name| links::is_real(data, name)) {
        let is_symlink = data.join(name).is_symlink();
        if name == LOG {
            // A WAL that the user has placed (by the flag, a link or a mount) stays where it is.
            if log.is_none() && !is_symlink {
                let _ = std::fs::rename(data.join(LOG), staging.join(LOG));
            }
        } else if is_symlink {
            return Err(Error::Symlink { path: data.join(name) });
        } else {
            rename(data, &staging, name)?;
        }
    }
    sync_directory(&staging)?;
    sync_directory(data)
}

fn commit(data: &Path) -> Result<(), Error> {
    let (staging, member_dir) = (data.join(STAGING), data.join(MEMBER_DIR));
    remove(&member_dir)?;
    std::fs::rename(&staging, member_dir).map_err(Error::writing("renaming", &staging))
}

/// Undoes an incomplete conversion, if there is one, and writes the marker if it is missing.
fn roll_back(data: &Path) -> Result<(), Error> {
    if !data.join(MEMBER_DIR).exists() {
        atomic::replace(data, MEMBER_DIR, etcd::TEXT)?;
    }
    let staging = data.join(STAGING);
    if !staging.exists() {
        return Ok(());
    }
    for name in MOVED.into_iter().rev().filter(|name| staging.join(name).exists()) {
        rename(&staging, data, name)?;
    }
    remove(&staging)?;
    sync_directory(data)
}

/// Durably moves an entry to another directory.
pub(super) fn rename(from: &Path, to: &Path, name: &str) -> Result<(), Error> {
    let source = from.join(name);
    std::fs::rename(&source, to.join(name)).map_err(Error::writing("renaming", &source))?;
    sync_directory(to)?;
    sync_directory(from)
}
