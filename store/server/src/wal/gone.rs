//! Files of segments that were cut from the log. The file system needs milliseconds to delete one, and dozens may go at once. So they are left
//! to the caller, who does not hold the log meanwhile.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use super::{Error, segment};

/// Files to delete, the oldest first. Those of an earlier cut must be deleted before those of a later one.
#[derive(Debug)]
#[must_use = "the files stay on the disk until they are deleted"]
pub struct Gone {
    files: Vec<PathBuf>,
    /// Files that stay as spares. Only their pages in the cache go, which takes time, too.
    recycled: Vec<PathBuf>,
    /// The folder, which is open already: the process may have no descriptor left when they go.
    directory: Arc<File>,
    pending: Pending,
}

/// Counts the cuts whose files are not deleted yet.
///
/// Invariant: no file of a segment goes before an older one. After a crash in between, the log would have a gap.
#[derive(Debug, Clone, Default)]
pub(super) struct Pending(Arc<()>);

impl Pending {
    pub fn is_empty(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }

    pub fn add(&self, files: Vec<PathBuf>, directory: &Arc<File>) -> Gone {
        Gone { files, recycled: Vec::new(), directory: directory.clone(), pending: self.clone() }
    }
}

impl Gone {
    pub(super) fn and_recycled(self, recycled: Vec<PathBuf>) -> Gone {
        Gone { recycled, ..self }
    }

    /// Deletes them for good.
    ///
    /// # Errors
    /// A failing disk; the process must end.
    pub fn delete(self) -> Result<(), Error> {
        // One that cannot be opened is a segment again already.
        self.recycled.iter().flat_map(File::open).for_each(|file| segment::forget_all(&file));
        for path in &self.files {
            if let Err(source) = std::fs::remove_file(path) {
                // It counts for ever, so that nothing newer goes.
                std::mem::forget(self.pending);
                return Err(Error::io("removal", path)(source));
            }
        }
        let Some(directory) = self.files.first().and_then(|path| path.parent()) else { return Ok(()) };
        self.directory.sync_all().map_err(Error::io("sync", directory))
    }
}
