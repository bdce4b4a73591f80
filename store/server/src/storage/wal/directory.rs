//! Creates the directory of a log, and lists its files.

use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use quorate_core::wal_format::SegmentName;

use super::spares::classify;
use super::{Error, SYNCED_FILE};
use crate::sys::pinned_dir::UserPath;

/// The subdirectory with the segments of a corrupt log, until the member has recovered.
pub(crate) const SET_ASIDE: &str = "corrupt";
/// Its name while a reversible move in either direction is unfinished. All segments, inside and outside, are then of the old log.
pub(super) const MOVING: &str = "corrupt.moving";
pub(super) const REVERSIBLE: &str = "REVERSIBLE";

/// The files of a log's directory.
#[derive(Default)]
pub(super) struct Listing {
    pub segments: Vec<SegmentName>,
    pub spares: Vec<PathBuf>,
    pub unfinished: Vec<PathBuf>,
}

pub(super) fn create(directory: &Path) -> Result<(), Error> {
    if directory.is_dir() {
        return Ok(());
    }
    let made = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    made.map_err(Error::io("creation", directory))?;
    sync(directory.parent().unwrap_or(directory))
}

pub(super) fn sync(directory: &Path) -> Result<(), Error> {
    File::open(directory).and_then(|handle| handle.sync_all()).map_err(Error::io("sync", directory))
}

pub(super) fn segment_names(directory: &Path) -> Result<Vec<String>, Error> {
    Ok(list(directory)?.segments.iter().map(SegmentName::to_string).collect())
}

pub(super) fn list(directory: &Path) -> Result<Listing, Error> {
    let mut listing = Listing::default();
    for entry in std::fs::read_dir(directory).map_err(Error::io("listing", directory))? {
        let entry = entry.map_err(Error::io("listing", directory))?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        match (SegmentName::parse(&name), classify(&name)) {
            (Some(segment), _) => listing.segments.push(segment),
            (None, Some(true)) => listing.spares.push(entry.path()),
            (None, Some(false)) => listing.unfinished.push(entry.path()),
            // If the log is in another directory: the lock file of the data directory, and the segments of a converted etcd.
            (None, None) if name == "LOCK" || name == "etcd" => {}
            (None, None) if [SYNCED_FILE, SET_ASIDE, MOVING, REVERSIBLE].contains(&&*name) => {}
            (None, None) => {
                tracing::warn!(file = %entry.path().user_path(), "ignored an unknown file in the WAL directory")
            }
        }
    }
    listing.segments.sort_unstable();
    listing.spares.sort_unstable();
    Ok(listing)
}
