//! Files of truncated WAL segments, pending deletion. Deleting one takes milliseconds, and a truncation may drop
//! dozens. So the caller deletes them without holding the WAL's lock.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use super::{Error, segment};

/// Files to delete, oldest first. Those of an earlier truncation must be deleted before those of a later one.
#[derive(Debug)]
#[must_use = "the files stay on the disk until they are deleted"]
pub struct ObsoleteSegments {
    files: Vec<PathBuf>,
    /// Files that are kept as spares. They are only evicted from the page cache, which also takes time.
    recycled: Vec<PathBuf>,
    /// The WAL directory, opened in advance because the process may have no file descriptor left at deletion time.
    directory: Arc<File>,
    pending: Pending,
}

/// Counts the truncations whose files are not deleted yet.
///
/// Invariant: no segment file is deleted before an older one. Otherwise a crash in between would leave a gap in the
/// log.
#[derive(Debug, Clone, Default)]
pub(super) struct Pending(Arc<()>);

impl Pending {
    pub fn is_empty(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }

    pub fn add(&self, files: Vec<PathBuf>, directory: &Arc<File>) -> ObsoleteSegments {
        ObsoleteSegments { files, recycled: Vec::new(), directory: directory.clone(), pending: self.clone() }
    }
}

impl ObsoleteSegments {
    pub(super) fn and_recycled(self, recycled: Vec<PathBuf>) -> ObsoleteSegments {
        ObsoleteSegments { recycled, ..self }
    }

    /// Deletes the files durably.
    ///
    /// # Errors
    /// A failing disk; the process must exit.
    pub fn delete(self) -> Result<(), Error> {
        // A file that cannot be opened has already become a segment again.
        self.recycled.iter().flat_map(File::open).for_each(|file| segment::forget_all(&file));
        for path in &self.files {
            if let Err(source) = std::fs::remove_file(path)
                && source.kind() != std::io::ErrorKind::NotFound
            {
                // This truncation stays pending permanently, so that no newer file is removed.
                std::mem::forget(self.pending);
                return Err(Error::io("removal", path)(source));
            }
        }
        let Some(directory) = self.files.first().and_then(|path| path.parent()) else { return Ok(()) };
        self.directory.sync_all().map_err(Error::io("sync", directory))
    }
}
