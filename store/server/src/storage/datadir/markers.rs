//! Empty files whose existence records a state of the member.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::{Directory, Error, FORCED_FILE, FULL_FILE, MEMBER_DIR, sync_directory};

const REJECTED_FILE: &str = "force_new_cluster_rejected";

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
        mark(self.member_dir(), FULL_FILE, full)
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
        if self.is_marked_forced() == forced { Ok(()) } else { mark(self.member_dir(), FORCED_FILE, forced) }
    }

    /// The rejection in this directory, wherever it has been moved.
    pub(crate) fn force_rejection(&self) -> ForceRejection {
        ForceRejection { member_dir: self.member_dir().to_owned() }
    }
}

/// Keeps `--force-new-cluster` rejected until the member has a leader again. Otherwise a supervisor would repeat the start until it meets a
/// restart of another member, and the new cluster would lack all writes since the first attempt.
pub(crate) struct ForceRejection {
    member_dir: PathBuf,
}

impl ForceRejection {
    /// The rejection in a data directory, which may still be etcd's.
    pub(crate) fn of(data: &Path) -> ForceRejection {
        ForceRejection { member_dir: data.join(MEMBER_DIR) }
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.member_dir.join(REJECTED_FILE)
    }

    pub(crate) fn is_stored(&self) -> bool {
        self.path().exists()
    }

    /// Durably creates or removes the marker.
    pub(crate) fn store(&self, is_rejected: bool) -> Result<(), Error> {
        if self.is_stored() == is_rejected { Ok(()) } else { mark(&self.member_dir, REJECTED_FILE, is_rejected) }
    }
}

fn mark(member_dir: &Path, name: &str, exists: bool) -> Result<(), Error> {
    let path = member_dir.join(name);
    let done = match exists {
        true => OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path).map(drop),
        false => std::fs::remove_file(&path).or_else(|error| match error.kind() {
            io::ErrorKind::NotFound => Ok(()),
            _ => Err(error),
        }),
    };
    done.map_err(Error::writing(if exists { "creation" } else { "removal" }, &path))?;
    sync_directory(member_dir)
}
