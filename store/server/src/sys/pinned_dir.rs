//! Paths that keep referring to one directory after it is renamed, removed or replaced.
//!
//! RocksDB opens files by path, so a pinned path is `/proc/self/fd/N` instead of a descriptor for `openat`. Messages must show the original
//! path, through [`UserPath`] or [`with_user_paths`].

use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

const PREFIX: &str = "/proc/self/fd/";

/// Each descriptor with its original path. None is ever closed, because copies of its path would then refer to another file.
static PINS: Mutex<Vec<(File, PathBuf)>> = Mutex::new(Vec::new());

fn pins() -> MutexGuard<'static, Vec<(File, PathBuf)>> {
    PINS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn path_of(directory: &File) -> PathBuf {
    format!("{PREFIX}{}", directory.as_raw_fd()).into()
}

fn inode(path: &Path) -> io::Result<(u64, u64)> {
    path.metadata().map(|found| (found.dev(), found.ino()))
}

/// Pins a directory until the process exits. Returns `path` itself if it is not a directory.
pub(crate) fn pin(path: &Path) -> io::Result<PathBuf> {
    if !Path::new(PREFIX).is_dir() {
        return Err(io::Error::other("a member opens its files through /proc, so mount /proc for this process"));
    }
    if !path.is_dir() {
        return Ok(path.to_owned());
    }
    let (directory, original) = (File::open(path)?, PathBuf::from(path.user_path()));
    let pinned = path_of(&directory);
    let (wanted, earlier) = (inode(&pinned)?, Vec::from_iter(pins().iter().map(|(directory, _)| path_of(directory))));
    // A start is retried for as long as the disk is full.
    if let Some(same) = earlier.into_iter().find(|earlier| inode(earlier).is_ok_and(|found| found == wanted)) {
        return Ok(same);
    }
    pins().push((directory, original));
    Ok(pinned)
}

/// Whether `path` no longer leads to the open file or pinned directory `held`. False if a failing disk prevents the check.
pub(crate) fn is_replaced(held: io::Result<Metadata>, path: &Path) -> bool {
    match (held, inode(path)) {
        (Ok(held), Ok(found)) => (held.dev(), held.ino()) != found,
        // A directory that was missing from the start is not pinned.
        (Err(error), _) if error.kind() == io::ErrorKind::NotFound => false,
        (_, Err(error)) => matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory),
        (Err(_), Ok(_)) => false,
    }
}

/// Replaces the pinned paths in a message with the original ones.
pub(crate) fn with_user_paths(message: impl ToString) -> String {
    let (message, pins) = (message.to_string(), pins());
    let mut parts = message.split(PREFIX);
    let start = parts.next().unwrap_or_default().to_owned();
    parts.fold(start, |text, part| {
        let (number, rest) = part.split_at(part.bytes().take_while(u8::is_ascii_digit).count());
        match pins.iter().find(|(directory, _)| number.parse() == Ok(directory.as_raw_fd())) {
            Some((_, original)) => format!("{text}{}{rest}", original.display()),
            None => format!("{text}{PREFIX}{part}"),
        }
    })
}

/// `Path::display` for a path that may be pinned.
pub(crate) trait UserPath {
    fn user_path(&self) -> String;
}

impl UserPath for Path {
    fn user_path(&self) -> String {
        with_user_paths(self.display())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pinned_path_never_leads_into_a_replacement() {
        let dir = tempfile::tempdir().unwrap();
        let [path, moved] = ["member", "moved"].map(|name| dir.path().join(name));
        std::fs::create_dir(&path).unwrap();
        let pinned = pin(&path).unwrap();
        assert_eq!(pin(&path).unwrap(), pinned);
        assert!(!is_replaced(pinned.metadata(), &path));

        std::fs::rename(&path, &moved).unwrap();
        assert!(is_replaced(pinned.metadata(), &path));
        std::fs::create_dir(&path).unwrap();
        std::fs::write(pinned.join("file"), "").unwrap();
        assert!(moved.join("file").exists() && is_replaced(pinned.metadata(), &path));

        std::fs::remove_dir_all(&moved).unwrap();
        std::fs::create_dir_all(pinned.join("db")).unwrap_err();
        assert_eq!(std::fs::read_dir(&path).unwrap().count(), 0);
    }

    #[test]
    fn messages_show_the_original_paths() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("db")).unwrap();
        let nested = pin(&pin(dir.path()).unwrap().join("db")).unwrap();
        let (pinned, original) = (nested.display(), dir.path().display());
        assert_eq!(
            with_user_paths(format!("{pinned}/7.sst in {pinned}, not {pinned}00000")),
            format!("{original}/db/7.sst in {original}/db, not {pinned}00000")
        );
    }
}
