//! HashKV of a saved snapshot, computed from the file alone. It matches `etcdutl hashkv`, and a member with the same
//! data.

use std::collections::HashMap;

use prost::Message;
use quorate_api::mvccpb::KeyValue;
use quorate_bolt::{Database, ReadAt};

use super::VERSION_KEY_BYTES;
use crate::Error;

/// The hash of a snapshot's keys, with the revisions that it covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashKv {
    pub hash: u32,
    /// The revision up to which rows were hashed.
    pub hash_revision: i64,
    /// -1 when never compacted.
    pub compact_revision: i64,
}

const KEYS: &[u8] = b"key";
/// A scheduled compaction counts, because any server that opens the file finishes it.
const COMPACTED: [&[u8]; 2] = [b"scheduledCompactRev", b"finishedCompactRev"];

impl HashKv {
    /// Reads the whole file, for all rows up to `revision`; 0 = the newest.
    ///
    /// # Errors
    /// The file is corrupt or is not a snapshot; or the revision is compacted or does not exist yet.
    pub fn read(file: impl ReadAt, revision: i64) -> Result<HashKv, Error> {
        let database = Database::open(file).map_err(Error::Database)?;
        let (mut compact_revision, mut newest) = (-1, 1);
        // The last version of each key up to the revision, and whether it is a tombstone.
        let mut last = HashMap::new();
        let buckets = database.buckets()?;
        for (name, bucket) in &buckets {
            let mut rows = database.rows(bucket)?;
            while let Some((key, value)) = rows.next()? {
                match &name[..] {
                    KEYS => {
                        let main = main_revision(key)?;
                        newest = newest.max(main);
                        if revision == 0 || main <= revision {
                            let user_key = KeyValue::decode(value).map_err(|_| Error::NoRevision)?.key;
                            last.insert(user_key, key.to_vec());
                        }
                    }
                    b"meta" if COMPACTED.contains(&key) => {
                        compact_revision = compact_revision.max(main_revision(value)?);
                    }
                    _ => {}
                }
            }
        }
        let newest = newest.max(compact_revision);
        if revision > 0 && revision < compact_revision {
            return Err(Error::Revision("mvcc: required revision has been compacted"));
        } else if revision > newest {
            return Err(Error::Revision("mvcc: required revision is a future revision"));
        }
        let hash_revision = if revision == 0 { newest } else { revision };
        last.retain(|_, key| key.len() == VERSION_KEY_BYTES);
        let mut hash = crc32c::crc32c(KEYS);
        for (_, bucket) in buckets.iter().filter(|(name, _)| name[..] == *KEYS) {
            let mut rows = database.rows(bucket)?;
            while let Some((key, value)) = rows.next()? {
                let main = main_revision(key)?;
                let is_tombstone = key.len() > VERSION_KEY_BYTES;
                // Skip the rows that compaction would remove, unless it would keep nothing at all.
                let gone = main <= compact_revision && !last.is_empty() && {
                    let user_key = KeyValue::decode(value).map_err(|_| Error::NoRevision)?.key;
                    last.get(&user_key).is_none_or(|kept| kept != key)
                };
                if main <= hash_revision && !gone && !(is_tombstone && main == compact_revision) {
                    hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, key), value);
                }
            }
        }
        Ok(HashKv { hash, hash_revision, compact_revision })
    }
}

/// The main revision at the start of a row's key.
pub(crate) fn main_revision(key: &[u8]) -> Result<i64, Error> {
    let main = key.first_chunk().filter(|_| key.len() >= VERSION_KEY_BYTES).ok_or(Error::NoRevision)?;
    Ok(i64::from_be_bytes(*main))
}
