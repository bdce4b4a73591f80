//! The size and free space of a volume, as its file system reports them, and helpers for its errors.

use std::io;
use std::path::Path;

use nix::sys::statvfs::statvfs;

/// A volume at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Volume {
    /// 0 on some file systems, which do not report it.
    pub size_bytes: u64,
    /// The space available to this process.
    pub free_bytes: u64,
}

impl Volume {
    /// The volume that contains this file or directory.
    ///
    /// # Errors
    /// There is no such file, or its volume is gone.
    pub fn of(path: &Path) -> io::Result<Volume> {
        let found = statvfs(path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size());
        Ok(Volume { size_bytes: bytes(found.blocks()), free_bytes: bytes(found.blocks_available()) })
    }

    /// Like `of`, for a file or directory that need not exist yet.
    pub fn of_future(path: &Path) -> Option<Volume> {
        path.ancestors().find_map(|path| Volume::of(path).ok())
    }
}

/// Whether an error means a full disk or an exceeded disk quota.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The remedy for a file system that became read-only while the member was running.
pub const MADE_READ_ONLY: &str = "the file system became read-only, which the kernel does after an error on it (see the kernel log): repair it, \
    mount it again, then start this member";
