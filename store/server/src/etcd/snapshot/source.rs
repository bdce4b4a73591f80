//! Opens the snapshot file of a restore, after checking that it is intact and not in use.

use std::fs::{File, TryLockError};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use quorate_bolt::{Database, HASH_BYTES, Progress, has_hash};
use sha2::{Digest, Sha256};

use crate::sys::pinned_dir::UserPath;

const READ_BYTES: usize = 1 << 20;
/// The magic numbers of gzip, zstd, xz and bzip2. A database starts with zeros.
const COMPRESSED: [&[u8]; 4] = [b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"\xfd7zXZ", b"BZh"];

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("open {}: {source}", .path.user_path())]
    Open { path: PathBuf, source: io::Error },
    #[error("read {}: {source}", .path.user_path())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} is in use: stop the etcd that runs on it with SIGTERM, or save a snapshot of it (`etcdctl snapshot save`)", .path.user_path())]
    InUse { path: PathBuf },
    #[error("{} is compressed: decompress it first, with `gunzip` or the matching tool", .path.user_path())]
    Compressed { path: PathBuf },
    #[error(
        "snapshot missing hash but --skip-hash-check=false: {} was copied from a data directory, or is \
         truncated; use --skip-hash-check if you know that it is complete",
        .path.user_path()
    )]
    NoHash { path: PathBuf },
    #[error(
        "expected sha256 {expected}, got {found}: {} was changed after it was saved, for example by `etcdutl \
         hashkv`: copy it again, or use --skip-hash-check if there is no other copy",
        .path.user_path()
    )]
    Hash { path: PathBuf, expected: String, found: String },
    #[error("{} is not an etcd or Quorate snapshot: {source}", .path.user_path())]
    File { path: PathBuf, source: quorate_bolt::Error },
}

/// Opens the file and verifies its checksum, unless `skip_hash_check` is set.
///
/// # Errors
/// The file is missing, in use, compressed or corrupt.
pub fn open(path: &Path, skip_hash_check: bool) -> Result<Database<File>, Error> {
    let file = File::open(path).map_err(|source| Error::Open { path: path.to_owned(), source })?;
    let read = |source| Error::Read { path: path.to_owned(), source };
    // A running etcd holds a lock on its database. This lock is released when the file is closed.
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => return Err(Error::InUse { path: path.to_owned() }),
        // The error means that the file system does not support locks.
        Ok(()) | Err(TryLockError::Error(_)) => {}
    }
    let mut begin = [0; 8];
    let length = file.read_at(&mut begin, 0).map_err(read)?;
    if COMPRESSED.iter().any(|sign| begin[..length].starts_with(sign)) {
        return Err(Error::Compressed { path: path.to_owned() });
    }
    let bytes = file.metadata().map_err(read)?.len();
    let has_hash = has_hash(bytes);
    if !has_hash && !skip_hash_check {
        return Err(Error::NoHash { path: path.to_owned() });
    }
    if has_hash && !skip_hash_check {
        let (expected, found) = hashes(&file, bytes - HASH_BYTES).map_err(read)?;
        if expected != found {
            return Err(Error::Hash { path: path.to_owned(), expected, found });
        }
    }
    Database::open(file).map_err(|source| Error::File { path: path.to_owned(), source })
}

/// Returns the hash stored after the first `bytes` bytes, and the hash computed over them.
fn hashes(mut file: &File, bytes: u64) -> io::Result<(String, String)> {
    let mut progress = Progress::new("checking", bytes);
    let (mut hash, mut read) = (Sha256::new(), 0);
    let mut buffer = vec![0; READ_BYTES];
    let mut pages = file.take(bytes);
    loop {
        match pages.read(&mut buffer)? {
            0 => break,
            length => {
                hash.update(&buffer[..length]);
                read += length as u64;
                progress.at(read);
            }
        }
    }
    let mut expected = Vec::new();
    file.read_to_end(&mut expected)?;
    Ok((hex::encode(expected), hex::encode(hash.finalize())))
}
