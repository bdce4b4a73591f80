//! Sets aside the data directory of a removed member, and its WAL directory if that is separate, by renaming them.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::{Error, sync_directory};

/// Renames both directories, the WAL first, so that a new data directory never finds the old WAL. Returns the data
/// directory's new name.
///
/// # Errors
/// A directory cannot be renamed. The call may be repeated, also after a crash.
pub(super) fn rename(path: &Path, log: &Path, disk_id: &str) -> Result<PathBuf, Error> {
    let suffix = format!(".set-aside-{disk_id}");
    if !log.starts_with(path) && log.exists() {
        let (log, name) = path_and_new_name(log, &suffix)?;
        // After a crash between the two renames, the WAL is already set aside, and this is the empty directory that the
        // restart created.
        if !log.with_file_name(&name).exists() {
            rename_to(&log, &name)?;
        }
    }
    let (path, name) = path_and_new_name(path, &suffix)?;
    rename_to(&path, &name)?;
    Ok(PathBuf::from(name))
}

/// The canonical path of a directory, and its new name.
fn path_and_new_name(path: &Path, suffix: &str) -> Result<(PathBuf, OsString), Error> {
    let path = path.canonicalize().map_err(Error::writing("renaming", path))?;
    let mut name = path.file_name().ok_or_else(|| Error::NotADirectory { path: path.clone() })?.to_owned();
    name.push(suffix);
    Ok((path, name))
}

fn rename_to(path: &Path, name: &OsString) -> Result<(), Error> {
    let renamed = std::fs::rename(path, path.with_file_name(name));
    renamed.map_err(|source| Error::SetAside { path: path.to_owned(), source })?;
    sync_directory(path.parent().unwrap_or(path))
}
