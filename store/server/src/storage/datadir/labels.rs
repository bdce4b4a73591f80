//! Two small files in a database's directory, which describe that copy of the data and are deleted with it. RocksDB ignores them, so no
//! checkpoint contains them.

use std::path::Path;

use quorate_core::integrity::SnapshotSource;

use super::{Error, atomic};

/// Why the database must not be served, as text.
const QUARANTINED: &str = "QUARANTINED";
/// The sender of its snapshot in hexadecimal, a space, and the snapshot's revision.
const SOURCE: &str = "SOURCE";

/// Keeps a database quarantined after a restart, when the corruption might not be detected again in time.
pub(crate) fn quarantine(database: &Path, reason: &str) -> Result<(), Error> {
    atomic::replace(database, QUARANTINED, reason.as_bytes())
}

pub(crate) fn quarantine_reason(database: &Path) -> Option<String> {
    let path = database.join(QUARANTINED);
    path.exists().then(|| format!("{} exists: {}", path.display(), std::fs::read_to_string(&path).unwrap_or_default()))
}

pub(crate) fn set_source(database: &Path, SnapshotSource { sender, revision }: SnapshotSource) -> Result<(), Error> {
    atomic::replace(database, SOURCE, format!("{sender:x} {revision}\n").as_bytes())
}

pub(crate) fn source(database: &Path) -> Option<SnapshotSource> {
    let text = std::fs::read_to_string(database.join(SOURCE)).ok()?;
    let (sender, revision) = text.trim_end().split_once(' ')?;
    Some(SnapshotSource { sender: u64::from_str_radix(sender, 16).ok()?, revision: revision.parse().ok()? })
}
