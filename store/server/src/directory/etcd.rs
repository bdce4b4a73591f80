//! Keeps etcd and Quorate from starting on each other's data. Both use `member`, and each would serve an empty database next to the files of
//! the other. etcd needs the directory `member/snap`, so Quorate stores a file with that name.

use std::path::Path;

use super::{Error, MEMBER_DIR, atomic};

/// A directory in etcd's `member`, a file in Quorate's.
pub(super) const SNAP: &str = "snap";

/// The Debian package puts this file into the data directory if it finds data of an etcd, so that no empty member takes its place.
pub(super) const NOT_MOVED: &str = "etcd_data_not_moved";

/// Also the content of the marker file of the flat layout.
pub(super) const TEXT: &[u8] = b"This directory holds the data of Quorate. etcd cannot read them, and this file keeps it from starting with an empty \
database beside them.\nThe way back to etcd: start Quorate here, `quoratectl snapshot save backup.db`, and \
`etcdutl snapshot restore backup.db --data-dir=NEW`.\n";

/// # Errors
/// `Etcd` if the `member` of this data directory was written by etcd.
pub(super) fn reject_data_of_etcd(data: &Path) -> Result<(), Error> {
    match data.join(MEMBER_DIR).join(SNAP).is_dir() {
        true => Err(Error::Etcd { path: data.to_owned() }),
        false => Ok(()),
    }
}

/// Writes the file that stops etcd into a member directory, unless it exists.
pub(super) fn keep_out(member_dir: &Path) -> Result<(), Error> {
    if member_dir.join(SNAP).exists() { Ok(()) } else { atomic::replace(member_dir, SNAP, TEXT) }
}
