//! Keeps etcd and Quorate from starting on each other's data. Both use `member`, and each would serve an empty database next to the files of
//! the other. etcd needs the file `member/snap/db`, so Quorate has a directory with that name. Scripts that test for `member/snap` then
//! find the member, and a plain `cp` of etcd's database fails.

use std::path::Path;

use super::{Error, FORMAT_FILE, LOG, MEMBER_DIR, atomic, create, names};

/// A directory in `member`. A file with this name stops etcd too, and is left alone.
pub(super) const SNAP: &str = "snap";
pub(super) const DATABASE: &str = "db";
/// The only file in that directory.
const NOTE: &str = "README";

/// The Debian package puts this file into the data directory if it finds etcd data, so that no empty member replaces
/// that etcd.
pub(super) const NOT_MOVED: &str = "etcd_data_not_moved";

/// Also the content of the marker file of the flat layout.
pub(super) const TEXT: &[u8] = b"This directory holds the data of Quorate. etcd cannot read them, and this file keeps it from starting with an empty \
database beside them.\nThe way back to etcd: start Quorate here, `quoratectl snapshot save backup.db`, and \
`etcdutl snapshot restore backup.db --data-dir=NEW`.\n";

/// # Errors
/// `Etcd` if the `member` of this data directory was written by etcd, `PartialCopy` or `SnapshotCopied`.
pub(super) fn reject_data_of_etcd(data: &Path) -> Result<(), Error> {
    let member_dir = data.join(MEMBER_DIR);
    let (snap, database) = (member_dir.join(SNAP), member_dir.join(SNAP).join(DATABASE));
    if database.is_dir() {
        if names(&member_dir)?.iter().all(|name| [SNAP, LOG].contains(&name.as_str())) {
            return Err(Error::PartialCopy { path: member_dir });
        }
        let copied = names(&database)?.into_iter().find(|name| name != NOTE && !atomic::is_temporary(name));
        return copied.map_or(Ok(()), |name| Err(Error::SnapshotCopied { path: database.join(name) }));
    }
    // Scripts create both directories before the first start.
    let has_foreign_log =
        || Ok::<bool, Error>(!member_dir.join(FORMAT_FILE).exists() && !names(&member_dir.join(LOG))?.is_empty());
    match snap.is_dir() && (!names(&snap)?.is_empty() || has_foreign_log()?) {
        true => Err(Error::Etcd { path: data.to_owned() }),
        false => Ok(()),
    }
}

/// Creates what stops etcd in a member directory, unless it exists.
pub(super) fn keep_out(member_dir: &Path) -> Result<(), Error> {
    let database = member_dir.join(SNAP).join(DATABASE);
    if member_dir.join(SNAP).is_file() || database.join(NOTE).exists() {
        return Ok(());
    }
    create(&database)?;
    atomic::replace(&database, NOTE, TEXT)
}
