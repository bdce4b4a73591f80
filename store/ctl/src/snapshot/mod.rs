//! The status of a saved snapshot, read from the file alone, as `etcdutl snapshot status` prints it.

mod hash;

pub use hash::HashKv;
pub(crate) use hash::main_revision;

use std::collections::HashSet;
use std::fs::{File, TryLockError};
use std::io::{BufRead, BufReader, Read, Seek};
use std::time::{Duration, Instant};

use prost::Message;
use quorate_api::mvccpb::KeyValue;
use quorate_bolt::{Database, HASH_BYTES, ReadAt};
use sha2::{Digest, Sha256};

use crate::Error;

/// Interval between attempts to take the file lock, as in bbolt.
const LOCK_INTERVAL: Duration = Duration::from_millis(50);

/// Opens a file with a shared lock. An etcd that is using the file holds an exclusive lock; this waits for it up to
/// `timeout`, or indefinitely if that is zero.
///
/// # Errors
/// The file does not exist, or is still in use.
pub fn open(path: String, timeout: Duration) -> Result<File, Error> {
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(source) => return Err(Error::SnapshotFile { path, source }),
    };
    let began = Instant::now();
    while let Err(TryLockError::WouldBlock) = file.try_lock_shared() {
        if !timeout.is_zero() && began.elapsed() >= timeout {
            return Err(Error::SnapshotInUse { path });
        }
        std::thread::sleep(LOCK_INTERVAL);
    }
    // On a file system without locks there is none to wait for.
    Ok(file)
}

/// Returns the file, if it ends with the checksum of its content.
pub(crate) fn verified(mut file: File) -> Result<File, Error> {
    file.rewind()?;
    let (mut hash, mut expected) = (Sha256::new(), Vec::new());
    let mut content = BufReader::new((&file).take(file.metadata()?.len().saturating_sub(HASH_BYTES)));
    while let length @ 1.. = content.fill_buf()?.len() {
        hash.update(content.buffer());
        content.consume(length);
    }
    file.read_to_end(&mut expected)?;
    if hash.finalize()[..] == expected { Ok(file) } else { Err(Error::Checksum) }
}

/// Fails unless the snapshot was taken after a rejoin had stopped all changes. Behind a load balancer, it may come from a lagging member.
pub(crate) fn ensure_export(file: File) -> Result<(), Error> {
    let database = Database::open(file)?;
    for (_, bucket) in database.buckets()?.iter().filter(|(name, _)| name == b"meta") {
        let mut rows = database.rows(bucket)?;
        while let Some((key, _)) = rows.next()? {
            if key == quorate_api::FORK_REVISION_KEY.as_bytes() {
                return Ok(());
            }
        }
    }
    Err(Error::Arguments("the snapshot predates the rejoin: set --endpoints to one member"))
}

/// The hash, revision, size and version of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Status {
    /// The hash of every row of every bucket.
    pub hash: u32,
    /// The revision of the newest row.
    pub revision: i64,
    /// The number of live keys.
    pub total_keys: usize,
    /// The size of the database, without the trailing checksum.
    pub total_bytes: u64,
    /// The storage version; empty before etcd 3.6.
    pub version: String,
}

/// etcd's key of a version: main revision, `_`, sub revision, and a `t` for a tombstone.
const VERSION_KEY_BYTES: usize = 17;

impl Status {
    /// Reads the whole file.
    ///
    /// # Errors
    /// The file is corrupt, or is not a snapshot.
    pub fn read(file: impl ReadAt) -> Result<Status, Error> {
        let database = Database::open(file).map_err(Error::Database)?;
        let mut status = Status { total_bytes: database.bytes(), ..Status::default() };
        let mut keys = HashSet::new();
        for (name, bucket) in database.buckets()? {
            status.hash = crc32c::crc32c_append(status.hash, &name);
            let mut rows = database.rows(&bucket)?;
            while let Some((key, value)) = rows.next()? {
                status.hash = crc32c::crc32c_append(crc32c::crc32c_append(status.hash, key), value);
                match &name[..] {
                    b"key" => status.count(&mut keys, key, value)?,
                    b"meta" if key == b"storageVersion" => status.version = String::from_utf8_lossy(value).into_owned(),
                    _ => {}
                }
            }
        }
        status.total_keys = keys.len();
        Ok(status)
    }

    fn count(&mut self, keys: &mut HashSet<Vec<u8>>, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.revision = hash::main_revision(key)?;
        let user_key = KeyValue::decode(value).map_err(|_| Error::NoRevision)?.key;
        if key.len() == VERSION_KEY_BYTES {
            keys.insert(user_key.to_vec());
        } else {
            keys.remove(&user_key[..]);
        }
        Ok(())
    }
}
