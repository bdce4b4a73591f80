//! Keeps etcd and Quorate from starting on each other's data. Both use `member`, and each would serve an empty database next to the files of
//! the other. etcd first tests whether it can write `member/snap/.touch`, so Quorate has a directory with that name: the guard. Scripts that
//! test for `member/snap` then find the member, and every copy of `member/snap/db` fails.
//!
//! Earlier versions use a directory `member/snap/db` instead, and take a `snap` without it for etcd's. It exists while they may take over.

use std::path::Path;

use super::{Error, FORMAT_FILE, LOG, MEMBER_DIR, atomic, create, names, remove};

/// A directory in `member`. A file with this name stops etcd too, and is left alone.
pub(super) const SNAP: &str = "snap";
pub(super) const DATABASE: &str = "db";
const GUARD: &str = ".touch";
/// The only file in a guard.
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
    if is_guarded(&member_dir) {
        if names(&member_dir)?.iter().all(|name| [SNAP, LOG].contains(&name.as_str())) {
            return Err(Error::PartialCopy { path: member_dir });
        }
        if database.is_file() {
            return Err(Error::SnapshotCopied { path: database });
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

/// Whether `snap` in a member directory is Quorate's.
pub(super) fn is_guarded(member_dir: &Path) -> bool {
    [GUARD, DATABASE].iter().any(|name| member_dir.join(SNAP).join(name).is_dir())
}

/// Creates the guard in a member directory, unless it exists.
pub(super) fn keep_out(member_dir: &Path) -> Result<(), Error> {
    create_guard(member_dir, GUARD)
}

pub(super) fn create_former_guard(member_dir: &Path) -> Result<(), Error> {
    create_guard(member_dir, DATABASE)
}

/// A file that was copied there stays, and fails the next start.
pub(super) fn remove_former_guard(member_dir: &Path) -> Result<(), Error> {
    let guard = member_dir.join(SNAP).join(DATABASE);
    if guard.is_dir() && names(&guard)?.iter().all(|name| name == NOTE) { remove(&guard) } else { Ok(()) }
}

pub(super) fn remove_guard(member_dir: &Path) -> Result<(), Error> {
    remove(&member_dir.join(SNAP).join(GUARD))
}

fn create_guard(member_dir: &Path, name: &str) -> Result<(), Error> {
    let guard = member_dir.join(SNAP).join(name);
    if member_dir.join(SNAP).is_file() || guard.join(NOTE).exists() {
        return Ok(());
    }
    create(&guard)?;
    atomic::replace(&guard, NOTE, TEXT)
}
