//! Small files in a database's directory, which describe that copy of the data and are deleted with it. RocksDB ignores them, so no
//! checkpoint contains them.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use quorate_core::integrity::SnapshotSource;

use super::{Error, atomic, create};
use crate::sys::pinned_dir::UserPath;

/// Why the database must not be served, as text.
const QUARANTINED: &str = "QUARANTINED";
/// The sender of its snapshot in hexadecimal, the snapshot's revision, and a crc32c of both, separated by spaces.
const SOURCE: &str = "SOURCE";
/// The name of an empty file, followed by the disk ID of the data directory.
const OWNER: &str = "OWNER-";
/// The checksums of the MANIFEST's records after a flush, and a crc32c of its name and these. Each has four bytes, in little-endian order.
pub(crate) const RECORDS: &str = "RECORDS";

/// The file is not synced, and a failure is ignored: an older or invalid one only detects less.
pub(crate) fn set_manifest_records(database: &Path, manifest: &str, checksums: &[u8]) {
    let _ = std::fs::write(database.join(RECORDS), [checksums, &seal(manifest, checksums)].concat());
}

/// Call it before RocksDB starts a MANIFEST at startup. After a rollback, that one may get a name that was used before.
pub(crate) fn remove_manifest_records(database: &Path) {
    let _ = std::fs::remove_file(database.join(RECORDS));
}

/// `None` if the file is missing, corrupt, or about another MANIFEST.
pub(crate) fn manifest_records(database: &Path, manifest: &str) -> Option<Vec<u8>> {
    let content = std::fs::read(database.join(RECORDS)).ok()?;
    let (checksums, stored) = content.split_last_chunk()?;
    (*stored == seal(manifest, checksums)).then(|| checksums.to_vec())
}

fn seal(manifest: &str, checksums: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(manifest.as_bytes()), checksums).to_le_bytes()
}

/// A failure is ignored, because the next start recognizes the database by its contents, and tries again.
pub(crate) fn set_owner(database: &Path, disk_id: &str) {
    let _ = File::create_new(database.join(format!("{OWNER}{disk_id}")));
}

/// Rejects a database that was copied from another data directory, whose log it continues. Returns false if it has no such label.
pub(crate) fn check_owner(database: &Path, disk_id: &str) -> Result<bool, Error> {
    // Opening the database reports an unreadable directory.
    let names = std::fs::read_dir(database).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let owners = names.filter_map(|name| Some(name.to_str()?.strip_prefix(OWNER)?.to_owned()));
    match owners.max_by_key(|owner| owner != disk_id) {
        Some(found) if found != disk_id => {
            Err(Error::ForeignDatabase { path: database.to_owned(), found, expected: disk_id.to_owned() })
        }
        found => Ok(found.is_some()),
    }
}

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
    path.exists()
        .then(|| format!("{} exists: {}", path.user_path(), std::fs::read_to_string(&path).unwrap_or_default()))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_labels_keep_their_meaning() {
        let database = tempfile::tempdir().unwrap();
        let path = database.path();
        assert!(!check_owner(path, "08").unwrap());
        std::fs::write(path.join("OWNER-07"), "").unwrap();
        assert!(check_owner(path, "07").unwrap());
        assert!(matches!(check_owner(path, "08"), Err(Error::ForeignDatabase { .. })));
        std::fs::write(path.join("RECORDS"), b"6789\x83\x92\x06\xe3").unwrap();
        assert_eq!([manifest_records(path, "12345"), manifest_records(path, "1")], [Some(b"6789".to_vec()), None]);
        for (text, expected) in [("a 12 8ad1e2b5\n", Some(SnapshotSource::new(10, 12))), ("a 13 8ad1e2b5\n", None)] {
            std::fs::write(path.join("SOURCE"), text).unwrap();
            assert_eq!(source(path), expected);
        }
    }
}
