//! Fits the log to the size of its volume. On a small one, spare segments of the usual size would use the space that the database needs.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::{Options, SEGMENT_BYTES};
use crate::sys::volume::Volume;

/// A segment has at most this fraction of the volume, but at least `SEGMENT_BYTES_MIN`.
const SEGMENT_PART: u64 = 16;
const SEGMENT_BYTES_MIN: u64 = 4 << 20;
/// This fraction of the volume is left free for the database. It is enough for two flushes (`raft/driver/flush`).
const LEAVE_PART: u64 = 8;
const LEAVE_BYTES_MAX: u64 = 64 << 20;

/// Size of the volume of this directory, if the volume reports it. The directory need not exist yet.
pub fn volume_bytes(directory: &Path) -> Option<u64> {
    Volume::of_future(directory).map(|volume| volume.size_bytes).filter(|bytes| *bytes > 0)
}

/// Whether both directories are on one volume, so that space freed by one can be used by the other. They need not exist yet.
pub fn share_volume(log: &Path, database: &Path) -> bool {
    let device = |path: &Path| path.ancestors().find_map(|path| path.metadata().ok()).map(|found| found.dev());
    device(log) == device(database)
}

impl Options {
    /// Sets the size of segments by the volume of the log, and the space to leave free for a database on the same volume.
    pub fn on_volume(self, log: &Path, database: &Path) -> Options {
        let Some(bytes) = volume_bytes(log) else { return self };
        let leave_bytes = if share_volume(log, database) { (bytes / LEAVE_PART).min(LEAVE_BYTES_MAX) } else { 0 };
        let segment_bytes = (bytes / SEGMENT_PART).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES);
        Options { segment_bytes: 1 << segment_bytes.ilog2(), leave_bytes, ..self }
    }
}
