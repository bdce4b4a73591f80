//! Builds a snapshot from the member's own database: copies it by hard links, modifies the copy, and installs it like a
//! snapshot from a leader. Until its marker is in the log, the original is intact and authoritative.

use std::path::{Path, PathBuf};

use super::incoming::{checksum_of, next_name, settle_files};
use super::outgoing::remove;
use super::{Error, Manifest, Received};
use crate::storage::datadir::Directory;
use crate::storage::rocksdb::{Backend, Options};

/// The subdirectory of `snapshots` in which the copy is modified. Startup removes leftovers.
const OWN: &str = "own";

/// A copy of the database in use.
#[derive(Debug)]
pub struct OwnCopy {
    directory: Directory,
    path: PathBuf,
}

impl OwnCopy {
    /// Flushes the database and links its files.
    ///
    /// # Errors
    /// A failing disk or database.
    pub fn make(directory: &Directory, backend: &Backend) -> Result<OwnCopy, Error> {
        let path = directory.snapshots().join(OWN);
        backend.checkpoint(&path)?;
        Ok(OwnCopy { directory: directory.clone(), path })
    }

    /// The place for a database that is built from other data.
    pub(crate) fn empty(directory: &Directory) -> OwnCopy {
        OwnCopy { directory: directory.clone(), path: directory.snapshots().join(OWN) }
    }

    /// The directory in which the copy can be opened and modified.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Turns the modified copy into a snapshot that is ready to install. Syncs all files and reads them once for their
    /// checksums.
    ///
    /// # Errors
    /// A failing disk or database, or files that cannot be read.
    pub fn finish(&self, changed: &Backend) -> Result<Received, Error> {
        let name = next_name(&self.directory)?;
        let path = self.directory.databases().join(&name);
        // Reopening a database modifies some of its files. A checkpoint has no such files.
        changed.checkpoint(&path)?;
        let mut manifest = Manifest::of_checkpoint(&path, Options::INSPECTION)?;
        for entry in &mut manifest.files {
            let file = path.join(&entry.name);
            entry.checksum = Some(checksum_of(&file)?);
            std::fs::File::open(&file).and_then(|file| file.sync_all()).map_err(Error::io("sync", &file))?;
        }
        settle_files(&self.directory, name, &path, &manifest)
    }
}

impl Drop for OwnCopy {
    fn drop(&mut self) {
        remove(&self.path);
    }
}
