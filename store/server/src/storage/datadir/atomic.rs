//! Atomic replacement of small files. A crash leaves either the old or the new file, and the new file is durable on
//! return.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use super::Error;

pub(super) const TEMPORARY: &str = ".tmp";

/// Whether a file is the temporary file of a `replace` that a crash interrupted.
pub(super) fn is_temporary(name: &str) -> bool {
    name.ends_with(TEMPORARY)
}

/// Writes and syncs a temporary file, renames it to `directory/name`, and syncs the directory.
///
/// # Errors
/// The write fails. The old file is then still there.
pub fn replace(directory: &Path, name: &str, bytes: &[u8]) -> Result<(), Error> {
    replace_if(directory, name, bytes, || Ok(()))
}

/// Like `replace`, if `check` passes between the write and the rename.
pub(super) fn replace_if(
    directory: &Path,
    name: &str,
    bytes: &[u8],
    check: impl FnOnce() -> Result<(), Error>,
) -> Result<(), Error> {
    let temporary = directory.join(format!("{name}{TEMPORARY}"));
    let opened = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary);
    let mut file = opened.map_err(Error::writing("creation", &temporary))?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    written.map_err(Error::writing("writing", &temporary))?;
    check().inspect_err(|_| _ = std::fs::remove_file(&temporary))?;
    std::fs::rename(&temporary, directory.join(name)).map_err(Error::writing("renaming", &temporary))?;
    sync_directory(directory)
}

/// Makes the entries of a directory durable.
///
/// # Errors
/// A failing disk.
pub fn sync_directory(path: &Path) -> Result<(), Error> {
    File::open(path).and_then(|directory| directory.sync_all()).map_err(Error::writing("sync", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_that_is_moved_in_just_before_the_rename_is_not_overwritten() {
        for is_noticed in [true, false] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path();
            let swap = || {
                std::fs::write(path.join("file"), "restored").unwrap();
                if is_noticed {
                    return Err(Error::Replaced { path: path.to_owned() });
                }
                // A swap after the check takes the temporary file with it.
                std::fs::remove_file(path.join("file.tmp")).unwrap();
                Ok(())
            };
            replace_if(path, "file", b"old", swap).unwrap_err();
            assert_eq!(std::fs::read(path.join("file")).unwrap(), b"restored");
        }
    }
}
