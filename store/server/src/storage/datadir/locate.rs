//! Finds files in a data directory without opening it, which would lock and change it.

use std::path::{Path, PathBuf};

use super::conversion::KEPT;
use super::etcd::{SNAP, is_guarded};
use super::{DATABASES, LOG, MEMBER_DIR, MEMBER_FILE, read_pointer, volume_of};

/// Whether a data directory has the files of a member, of any version or of etcd.
pub(crate) fn has_member(data: &Path) -> bool {
    [MEMBER_DIR, MEMBER_FILE].iter().any(|name| data.join(name).exists())
}

/// The WAL directory of a member without `--wal-dir`.
pub(crate) fn default_log_of(data: &Path) -> PathBuf {
    volume_of(data).join(LOG)
}

/// The database in use, or the newest one if the pointer to it is unreadable. `data` may also be a database itself.
pub(crate) fn database_of(data: &Path) -> Option<PathBuf> {
    let (member_dir, is_database) = (volume_of(data), |dir: &PathBuf| dir.join("CURRENT").exists());
    let pointer = read_pointer(&member_dir).ok();
    let newest =
        std::fs::read_dir(member_dir.join(DATABASES)).into_iter().flatten().flatten().map(|entry| entry.path()).max();
    let pointed = pointer.map(|pointer| member_dir.join(DATABASES).join(pointer));
    [Some(data.to_owned()), pointed, newest].into_iter().flatten().find(is_database)
}

/// etcd's `snap` and WAL directories, also after a conversion has moved them aside. `log` is `--wal-dir`.
pub(crate) fn etcd_files_of(data: &Path, log: Option<&Path>) -> (PathBuf, PathBuf) {
    let member_dir = volume_of(data);
    let log = log.map_or_else(|| member_dir.join(LOG), Path::to_owned);
    match is_guarded(&member_dir) {
        true => (
            member_dir.join(KEPT).join(SNAP),
            Some(log.join(KEPT)).filter(|kept| kept.is_dir()).unwrap_or(member_dir.join(KEPT).join(LOG)),
        ),
        false => (member_dir.join(SNAP), log),
    }
}
