//! Segment files. They are preallocated, written at given offsets, and synced without metadata.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, PosixFadviseAdvice, fallocate, posix_fadvise};
use quorate_core::wal_format::{self as format, SegmentName, SegmentStart, Tail};

use super::Error;
use crate::storage::verify::Checksum;

/// How much of a new file is filled with zeros at a time.
const FILL_BYTES: usize = 1 << 20;

/// A segment of the log.
#[derive(Debug)]
pub(super) struct SegmentFile {
    pub name: SegmentName,
    pub id: u64,
    pub path: PathBuf,
    pub file: File,
    pub bytes: u64,
    /// Covers the header and all groups. With it the scrub need not hold a segment in memory.
    pub checksum: Mutex<Checksum>,
}

impl SegmentFile {
    pub fn checksum(&self) -> MutexGuard<'_, Checksum> {
        self.checksum.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn extend_checksum(&self, written: &[u8]) {
        let mut checksum = self.checksum();
        *checksum = checksum.append(written);
    }

    pub fn write(&self, bytes: &[u8], offset: u64) -> Result<(), Error> {
        self.file.write_all_at(bytes, offset).map_err(Error::io("write", &self.path))
    }

    /// Calls fdatasync. All blocks were allocated and written before, so normally the file system has no metadata to write.
    pub fn sync(&self) -> Result<(), Error> {
        self.file.sync_data().map_err(Error::io("sync", &self.path))
    }

    /// Writes zeros from `offset` to the end and syncs.
    pub fn erase(&self, offset: u64) -> Result<(), Error> {
        fill(&self.file, offset, self.bytes).map_err(Error::io("write", &self.path))?;
        self.sync()
    }
}

/// Never 0, because a file of zeros must not look like a segment.
pub(super) fn random_id() -> u64 {
    rand::random::<u64>().max(1)
}

/// Writes the segment header `start` into a spare file. Invariant: the caller syncs it before `name`, so a file that is
/// named as a segment always has a valid header.
pub(super) fn begin(
    directory: &Path,
    spare: Spare,
    start: &SegmentStart,
    previous: Option<&Tail>,
    buffer: &mut Vec<u8>,
) -> Result<(SegmentFile, Tail), Error> {
    buffer.clear();
    let tail = format::encode_segment(start, previous, buffer);
    let checksum = Mutex::new(Checksum::default().append(buffer));
    format::pad_to_page(buffer, 0, spare.bytes);
    let path = directory.join(start.name.to_string());
    let segment = SegmentFile { name: start.name, id: start.id, path, file: spare.file, bytes: spare.bytes, checksum };
    segment.write(buffer, 0)?;
    Ok((segment, tail))
}

/// Renames the spare file at `from` to its segment name. The caller syncs the directory.
pub(super) fn name(segment: &SegmentFile, from: &Path) -> Result<(), Error> {
    std::fs::rename(from, &segment.path).map_err(Error::io("rename", from))
}

/// Whether an open file has not been deleted or replaced.
pub(super) fn is_at(file: &File, path: &Path) -> bool {
    matches!((file.metadata(), path.metadata()), (Ok(open), Ok(named)) if open.ino() == named.ino())
}

pub(super) fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).open(path).inspect(disable_readahead)
}

fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
        .inspect(disable_readahead)
}

/// Disables readahead. Otherwise reading the log for a follower would load the space after its end into the page cache,
/// in large folios (see `fill`).
fn disable_readahead(file: &File) {
    let _ = posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_RANDOM);
}

/// Creates a file whose `bytes` are only reserved. This is immediate, whereas `create_filled` has to write them.
///
/// # Errors
/// The disk is full, or the file system does not support `fallocate`.
pub(super) fn create_reserved(path: &Path, bytes: u64) -> io::Result<File> {
    let file = create(path)?;
    fallocate(&file, FallocateFlags::empty(), 0, i64::try_from(bytes).map_err(|_| Errno::EFBIG)?)?;
    Ok(file)
}

/// Creates a file of `bytes` zeros that are really written: a sync of data in a merely reserved block commits metadata, which
/// doubles its time (measured on ext4: 101-114 µs filled, 117-266 µs reserved).
pub(super) fn create_filled(path: &Path, bytes: u64) -> io::Result<File> {
    let file = create(path)?;
    extend(&file, 0, bytes)?;
    Ok(file)
}

/// Grows a file from `from` to `bytes`. Reserves all the space first, so that a full disk is noticed before anything is
/// written. The zeros are synced in pieces: one sync of a whole segment delayed every other sync on the disk, including
/// this log's, by 40 ms.
pub(super) fn extend(file: &File, from: u64, bytes: u64) -> io::Result<()> {
    let length = i64::try_from(bytes - from).map_err(|_| Errno::EFBIG)?;
    let offset = i64::try_from(from).map_err(|_| Errno::EFBIG)?;
    match fallocate(file, FallocateFlags::empty(), offset, length) {
        // Some network file systems cannot reserve space. There the fill detects a full disk.
        Ok(()) | Err(Errno::EOPNOTSUPP | Errno::ENOSYS) => {}
        Err(errno) => return Err(errno.into()),
    }
    fill(file, from, bytes)?;
    file.sync_all()
}

/// Fills the file and removes it from the page cache. Otherwise the cache would hold it in large folios, and each small write would make a
/// whole one dirty. Measured on ext4 with 4 KiB and a sync: 67 µs and 26 µs of CPU instead of 54 and 18, and the kernel counted 1 MiB as
/// written for each such write.
fn fill(file: &File, from: u64, to: u64) -> io::Result<()> {
    let zeros = vec![0; FILL_BYTES];
    let mut offset = from;
    while offset < to {
        let length = FILL_BYTES.min(usize::try_from(to - offset).unwrap_or(FILL_BYTES));
        file.write_all_at(&zeros[..length], offset)?;
        file.sync_data()?;
        forget(file, offset, length);
        offset += length as u64;
    }
    Ok(())
}

/// Removes a file that will be written again from the page cache, where a scan or large groups have left it in large folios (see `fill`).
pub(super) fn forget_all(file: &File) {
    const TO_THE_END: usize = 0;
    forget(file, 0, TO_THE_END);
}

/// Asks the kernel to drop clean pages from its cache. This only makes later writes faster.
fn forget(file: &File, offset: u64, length: usize) {
    if let (Ok(offset), Ok(length)) = (i64::try_from(offset), i64::try_from(length)) {
        let _ = posix_fadvise(file, offset, length, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    }
}

/// A file of `bytes` bytes with written blocks. Its content does not matter.
pub(super) struct Spare {
    pub path: PathBuf,
    pub file: File,
    pub bytes: u64,
}
