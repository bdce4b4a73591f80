//! A second record of the term, the vote and the last synced group, outside the segments. Without it, a truncated segment or a corrupt last
//! group looks like a torn write.
//!
//! Invariant: it is written after the group's sync, so it is never ahead of an intact log. It is synced only for a new term or vote, so
//! its group may be behind.
//!
//! Format: group, term and vote as u64, then a crc32c of the disk id and these three, all little-endian.

use std::fs::File;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Buf;
use quorate_core::log::{MemberId, Term};

use crate::sys::pinned_dir::UserPath;

/// Sorts before the segments, so that rsync copies it first from a running member.
pub(crate) const SYNCED_FILE: &str = "0.synced";
/// Under load, a new group alone is recorded at most this often.
const INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Synced {
    pub group: u64,
    pub term: Term,
    pub vote: MemberId,
}

impl Synced {
    /// `None` if the file is missing, corrupt, or of another data directory.
    pub fn read(directory: &Path, disk_id: [u8; 16]) -> Option<Synced> {
        let bytes = std::fs::read(directory.join(SYNCED_FILE)).ok()?;
        let mut rest = &bytes[..];
        let mut next = || rest.try_get_u64_le().ok();
        Some(Synced { group: next()?, term: next()?, vote: next()? }).filter(|synced| synced.encode(disk_id) == bytes)
    }

    fn encode(self, disk_id: [u8; 16]) -> Vec<u8> {
        let mut bytes = [self.group, self.term, self.vote].map(u64::to_le_bytes).concat();
        bytes.extend(crc32c::crc32c_append(crc32c::crc32c(&disk_id), &bytes).to_le_bytes());
        bytes
    }
}

/// Writes the record. A failed write only leaves it behind.
pub(super) struct SyncedFile {
    path: PathBuf,
    file: File,
    disk_id: [u8; 16],
    latest: Synced,
    written: (Synced, Instant),
}

impl SyncedFile {
    /// Durably replaces the previous record, which may be ahead of a log that has lost data.
    pub fn create(directory: &Path, disk_id: [u8; 16], latest: Synced) -> std::io::Result<SyncedFile> {
        let path = directory.join(SYNCED_FILE);
        if Synced::read(directory, disk_id).is_none() {
            let _ = std::fs::remove_file(&path);
        }
        let file = open(&path)?;
        file.write_all_at(&latest.encode(disk_id), 0)?;
        file.sync_data()?;
        Ok(SyncedFile { path, file, disk_id, latest, written: (latest, Instant::now()) })
    }

    pub fn update(&mut self, latest: Synced, now: Instant) {
        self.latest = latest;
        let (written, at) = self.written;
        if (written.term, written.vote) != (latest.term, latest.vote) {
            // This restores a deleted file.
            if let Ok(file) = open(&self.path) {
                self.file = file;
            }
            self.write();
            if let Err(error) = self.file.sync_data() {
                tracing::warn!(file = %self.path.user_path(), %error, "cannot sync the second record of the term and vote");
            }
        } else if now >= at + INTERVAL {
            self.write();
        }
    }

    pub fn write(&mut self) {
        if self.written.0 != self.latest {
            let _ = self.file.write_all_at(&self.latest.encode(self.disk_id), 0);
            self.written = (self.latest, Instant::now());
        }
    }
}

fn open(path: &Path) -> std::io::Result<File> {
    File::options().write(true).create(true).truncate(false).mode(0o600).open(path)
}

impl Drop for SyncedFile {
    fn drop(&mut self) {
        self.write();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vote_is_recorded_immediately_even_if_the_file_was_deleted() {
        let (dir, voted) = (tempfile::tempdir().unwrap(), Synced { group: 1, term: 2, vote: 3 });
        let mut file = SyncedFile::create(dir.path(), [7; 16], Synced::default()).unwrap();
        std::fs::remove_file(&file.path).unwrap();
        file.update(voted, file.written.1);
        assert_eq!(Synced::read(dir.path(), [7; 16]), Some(voted));
    }

    #[test]
    fn a_stored_record_is_read_only_for_its_own_disk() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(
            dir.path().join(SYNCED_FILE),
            hex::decode("09000000000000000200000000000000030000000000000074d8cad6").unwrap(),
        )
        .unwrap();
        assert_eq!(Synced::read(dir.path(), [7; 16]), Some(Synced { group: 9, term: 2, vote: 3 }));
        assert_eq!(Synced::read(dir.path(), [8; 16]), None);
    }
}
