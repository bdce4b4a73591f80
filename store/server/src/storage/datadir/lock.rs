//! File locks that ensure that only one process uses a data directory.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::{Error, LOCK_FILE, MEMBER_DIR, atomic};
use crate::sys::pinned_dir;

/// How long to wait for the lock. A killed process holds it until the system has freed its memory, and the next process may be started
/// before that.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// An advisory lock, released when the file is closed, so also when the process dies.
#[derive(Debug)]
pub(super) struct Lock {
    file: File,
    path: PathBuf,
}

impl Lock {
    /// Locks this file, or fails after a short timeout. The file records the holder's pid.
    pub fn take(path: &Path) -> Result<Lock, Error> {
        let opened = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path);
        let mut file = opened.map_err(Error::writing("opening", path))?;
        match lock(&file) {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let directory = path.parent().unwrap_or(path).to_owned();
                return Err(Error::Locked { path: directory, holder: holder(path).unwrap_or_default() });
            }
            Err(TryLockError::Error(source)) => return Err(Error::writing("locking", path)(source)),
        }
        let written = file.set_len(0).and_then(|()| write!(file, "{}", std::process::id()));
        written.map_err(Error::writing("writing", path))?;
        Ok(Lock { file, path: path.to_owned() })
    }

    /// Locks the data directory itself. Unlike the lock file, this lock survives the removal of `member`.
    pub fn take_directory(data: &Path) -> Result<Lock, Error> {
        let file = File::open(data).map_err(Error::writing("opening", data))?;
        // Other errors mean that the file system cannot lock directories (NFS). Then only the lock file protects the data.
        if let Err(TryLockError::WouldBlock) = lock(&file) {
            let holder = holder(&data.join(MEMBER_DIR).join(LOCK_FILE)).or_else(|| holder(&data.join(LOCK_FILE)));
            return Err(Error::Locked { path: data.to_owned(), holder: holder.unwrap_or_default() });
        }
        Ok(Lock { file, path: data.to_owned() })
    }

    fn is_replaced(&self) -> bool {
        pinned_dir::is_replaced(self.file.metadata(), &self.path)
    }
}

/// A member directory with its lock file. Unlike a pinned path, the lock also shows that the directory's content was replaced.
#[derive(Debug)]
pub(super) struct LockedDir {
    pub path: PathBuf,
    pub lock: Lock,
}

impl LockedDir {
    pub fn check_in_place(&self) -> Result<(), Error> {
        if self.lock.is_replaced() { Err(Error::Replaced { path: self.path.clone() }) } else { Ok(()) }
    }

    /// Replaces a file atomically. If the content is replaced after the last check, the rename does not find its temporary file.
    pub fn replace(&self, name: &str, bytes: &[u8]) -> Result<(), Error> {
        self.check_in_place()?;
        atomic::replace_if(&self.path, name, bytes, || self.check_in_place())
    }
}

fn lock(file: &File) -> Result<(), TryLockError> {
    let began = Instant::now();
    loop {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) if began.elapsed() < TIMEOUT => std::thread::sleep(RETRY_INTERVAL),
            tried => return tried,
        }
    }
}

fn holder(lock_file: &Path) -> Option<String> {
    let text = std::fs::read_to_string(lock_file).ok().filter(|text| !text.is_empty())?;
    Some(format!(" (pid {})", text.trim()))
}
