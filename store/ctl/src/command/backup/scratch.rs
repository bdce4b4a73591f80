//! A temporary directory for a restore. It contains all keys in plain text, so it must not be left behind, even if the
//! process is killed: the next process removes any such directory that is not locked.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::unistd::geteuid;

use crate::Error;

/// The name prefix of these directories.
const NAME: &str = "quorate-verify-";
const LOCK: &str = "lock";

/// A temporary directory that is removed on drop.
pub struct Scratch {
    dir: PathBuf,
    _lock: File,
}

impl Scratch {
    /// Creates the directory in `below`, or in the system's temporary directory if `below` is empty.
    ///
    /// # Errors
    /// The parent directory does not exist or is not writable.
    pub fn new(below: &str) -> Result<Scratch, Error> {
        let below = if below.is_empty() { std::env::temp_dir() } else { below.into() };
        remove_abandoned(&below);
        let dir = below.join(format!("{NAME}{:016x}", rand::random::<u64>()));
        let lock = std::fs::create_dir(&dir).and_then(|()| File::create(dir.join(LOCK)));
        let lock = lock.and_then(|lock| lock.lock().map(|()| lock));
        match lock {
            Ok(lock) => Ok(Scratch { dir, _lock: lock }),
            Err(source) => {
                // It may be empty, or may not exist.
                let _ = std::fs::remove_dir_all(&dir);
                Err(Error::Scratch { path: below.display().to_string(), source })
            }
        }
    }

    /// The path of an entry in the directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.dir) {
            eprintln!("Cannot remove {}, which contains unencrypted keys: {error}", self.dir.display());
        }
    }
}

/// Removes this user's scratch directories whose processes have exited. Failures are ignored: a leftover only wastes
/// disk space.
fn remove_abandoned(below: &Path) {
    for entry in std::fs::read_dir(below).into_iter().flatten().flatten() {
        let is_ours = entry.file_name().to_string_lossy().starts_with(NAME)
            && entry.metadata().is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw());
        // The lock is held until everything is removed.
        if is_ours
            && let Ok(lock) = File::open(entry.path().join(LOCK))
            && lock.try_lock().is_ok()
        {
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_abandoned_directory_is_removed_and_a_locked_one_is_kept() {
        let below = tempfile::tempdir().unwrap();
        let parent = below.path().to_str().unwrap();
        let working = Scratch::new(parent).unwrap();
        let left = below.path().join(format!("{NAME}left"));
        std::fs::create_dir(&left).unwrap();
        File::create(left.join(LOCK)).unwrap();
        let next = Scratch::new(parent).unwrap();
        assert!(!left.exists() && working.path(LOCK).exists() && next.path(LOCK).exists());
        drop((working, next));
        assert_eq!(std::fs::read_dir(below.path()).unwrap().count(), 0);
        assert!(
            Scratch::new("/nonexistent/folder").is_err_and(|error| error.to_string().contains("/nonexistent/folder"))
        );
    }
}
