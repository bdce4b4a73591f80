//! Two small files in a database's directory, which describe that copy of the data and are deleted with it. RocksDB ignores them, so no
//! checkpoint contains them.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use quorate_core::integrity::SnapshotSource;

use super::{Error, atomic, create};

/// Why the database must not be served, as text.
const QUARANTINED: &str = "QUARANTINED";
/// The sender of its snapshot in hexadecimal, the snapshot's revision, and a crc32c of both, separated by spaces.
const SOURCE: &str = "SOURCE";

/// Keeps a database quarantined after a restart, when the corruption might not be detected again in time.
pub(crate) fn quarantine(database: &Path, reason: &str) -> Result<(), Error> {
    create(database)?;
    // An empty file suffices, and fits on a full disk.
    let path = database.join(QUARANTINED);
    let mut file = File::create(&path).map_err(Error::writing("creation", &path))?;
    let _ = file.write_all(reason.as_bytes());
    atomic::sync_directory(database)
}

pub(crate) fn quarantine_reason(database: &Path) -> Option<String> {
    let path = database.join(QUARANTINED);
    path.exists().then(|| format!("{} exists: {}", path.display(), std::fs::read_to_string(&path).unwrap_or_default()))
}

pub(crate) fn set_source(database: &Path, source: SnapshotSource) -> Result<(), Error> {
    atomic::replace(database, SOURCE, encode(source).as_bytes())
}

/// `None` if the file is missing or corrupt.
pub(crate) fn source(database: &Path) -> Option<SnapshotSource> {
    let text = std::fs::read_to_string(database.join(SOURCE)).ok()?;
    let mut fields = text.split(' ');
    let source = SnapshotSource::new(u64::from_str_radix(fields.next()?, 16).ok()?, fields.next()?.parse().ok()?);
    (encode(source) == text).then_some(source)
}

fn encode(SnapshotSource { sender, revision, .. }: SnapshotSource) -> String {
    let fields = format!("{sender:x} {revision}");
    format!("{fields} {:08x}\n", crc32c::crc32c(fields.as_bytes()))
}
