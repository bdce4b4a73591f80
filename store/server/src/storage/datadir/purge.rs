//! What a purge of history needs from the data directory: its progress, the files that it replaces, and the copies that it leaves.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_core::log::Index;

use super::conversion::KEPT;
use super::{Directory, EXPORTS, Error, LOST_AND_FOUND, MEMBER_DIR, atomic, links, names, read_if_exists};
use crate::storage::wal::SET_ASIDE;
use crate::sys::pinned_dir::UserPath;

/// Holds the Raft index of the last finished purge, in decimal.
const PURGED_FILE: &str = "PURGED";

/// The entries of a directory; none if it cannot be listed.
fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn sst_files_below(parents: &[PathBuf]) -> Result<BTreeSet<String>, Error> {
    let mut files = BTreeSet::new();
    for parent in parents {
        for dir in names(parent)?.iter().map(|name| parent.join(name)).filter(|path| !path.is_file()) {
            files.extend(names(&dir)?.iter().filter_map(|name| Some(name.split_once(".sst")?.0.to_owned())));
        }
    }
    Ok(files)
}

impl Directory {
    /// 0 if no purge has finished.
    pub(crate) fn finished_purge(&self) -> Result<Index, Error> {
        let text = read_if_exists(&self.member_dir().join(PURGED_FILE))?.unwrap_or_default();
        Ok(String::from_utf8_lossy(&text).trim().parse().unwrap_or(0))
    }

    pub(crate) fn set_finished_purge(&self, index: Index) -> Result<(), Error> {
        atomic::replace(self.member_dir(), PURGED_FILE, format!("{index}\n").as_bytes())
    }

    /// The names of the SST files in all databases and Raft snapshots. A checkpoint links a file under the same name.
    pub(crate) fn sst_files(&self) -> Result<BTreeSet<String>, Error> {
        sst_files_below(&[self.databases(), self.snapshots()])
    }

    /// Paths that may hold old values, and that only an administrator may delete: etcd's files, the exports of a standby, and anything
    /// next to `member`.
    pub(crate) fn other_copies(&self) -> Vec<String> {
        let (data, log) = (self.path(), self.log());
        let mut paths =
            vec![self.member_dir().join(KEPT), self.member_dir().join(EXPORTS), log.join(KEPT), log.join(SET_ASIDE)];
        let is_other =
            |name: &String| ![MEMBER_DIR, LOST_AND_FOUND].contains(&name.as_str()) && !links::is_leftover(data, name);
        if self.shared.member_dir != self.shared.path {
            paths.extend(names(data).unwrap_or_default().into_iter().filter(is_other).map(|name| data.join(name)));
        }
        paths.retain(|path| *path != self.shared.log && (path.is_file() || entries(path).next().is_some()));
        let set_aside = format!("{}.set-aside-", data.display());
        paths.extend(
            data.parent().into_iter().flat_map(entries).filter(|path| path.to_string_lossy().starts_with(&set_aside)),
        );
        paths.iter().map(|path| path.user_path().to_string()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_cannot_be_listed_is_not_empty() {
        let dir = tempfile::tempdir().unwrap();
        let cycle = dir.path().join("cycle");
        std::os::unix::fs::symlink(&cycle, &cycle).unwrap();
        assert!(sst_files_below(&[cycle]).is_err() && sst_files_below(&[dir.path().to_owned()]).is_err());
    }
}
