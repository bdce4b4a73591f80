//! Empty files whose existence records a state of the member.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt;

use super::{Directory, Error, FORCED_FILE, FULL_FILE, sync_directory};

impl Directory {
    /// Whether this member raised its NOSPACE alarm for a full disk and has not disarmed it.
    pub fn is_marked_full(&self) -> bool {
        self.member_dir().join(FULL_FILE).exists()
    }

    /// Durably creates or removes the marker for `is_marked_full`. It is an empty file, because a full disk has no
    /// space for more.
    ///
    /// # Errors
    /// The marker cannot be created or removed.
    pub fn mark_full(&self, full: bool) -> Result<(), Error> {
        self.mark(FULL_FILE, full)
    }

    /// Whether the last start had `--force-new-cluster`.
    pub fn is_marked_forced(&self) -> bool {
        self.member_dir().join(FORCED_FILE).exists()
    }

    /// Durably records whether this start has `--force-new-cluster`.
    ///
    /// # Errors
    /// The marker cannot be created or removed.
    pub fn mark_forced(&self, forced: bool) -> Result<(), Error> {
        if self.is_marked_forced() == forced { Ok(()) } else { self.mark(FORCED_FILE, forced) }
    }

    fn mark(&self, name: &str, exists: bool) -> Result<(), Error> {
        let path = self.member_dir().join(name);
        let done = match exists {
            true => OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path).map(drop),
            false => std::fs::remove_file(&path).or_else(|error| match error.kind() {
                io::ErrorKind::NotFound => Ok(()),
                _ => Err(error),
            }),
        };
        done.map_err(Error::writing(if exists { "creation" } else { "removal" }, &path))?;
        sync_directory(self.member_dir())
    }
}
