//! HashKV. For the same history the hash equals etcd's, so that a migration can be verified. It combines the row
//! checksums stored in `log`, and reads no values.
//!
//! etcd hashes the bytes `key`, and then every row (key and value) in revision order. This code reads the rows
//! backwards. Each row of `log` refers to the row that it replaced, so one pass is enough to know which rows are
//! superseded.

use std::collections::BTreeSet;

use super::crc::Suffix;
use super::rows::{LogKind, LogRow};
use super::{Error, Revision, State, keys};
use crate::backend::{Family, View};

/// The name of etcd's bucket, hashed before its rows.
const SEED: &[u8] = b"key";
/// Maximum number of superseded revisions in memory, about 25 MB. Older ones are looked up again when needed.
const SUPERSEDED_MAX: usize = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashKv {
    pub hash: u32,
    /// -1 when never compacted.
    pub compact_revision: i64,
    /// The revision up to which rows were hashed.
    pub hash_revision: i64,
}

/// Hashes the rows up to `revision` (0 = the newest) that etcd would hash: all above the watermark, and below it those of keys that exist
/// at `revision`. If no key exists then, it uses those of keys that exist at the watermark. Tombstones at the watermark never count.
///
/// # Errors
/// Compacted, FutureRevision, or a store error.
pub fn hash_kv(view: &dyn View, state: &State, revision: i64) -> Result<HashKv, Error> {
    if revision > 0 {
        state.readable(revision)?;
    }
    let hash_revision = if revision == 0 { state.revision } else { revision };
    let compact_revision = state.compact_revision;
    let rows =
        Rows { view, compact_revision, revision: hash_revision, compacts: false, superseded_max: SUPERSEDED_MAX };
    Ok(HashKv { hash: rows.hash()?, compact_revision, hash_revision })
}

/// The hash that etcd computes during a compaction at `revision` that follows one at `previous` (-1 = none). The view
/// must still contain all rows above `previous`.
///
/// # Errors
/// A store error.
pub fn hash_compaction(view: &dyn View, previous: i64, revision: i64) -> Result<HashKv, Error> {
    hash_compaction_within(view, previous, revision, SUPERSEDED_MAX)
}

pub(crate) fn hash_compaction_within(
    view: &dyn View,
    previous: i64,
    revision: i64,
    superseded_max: usize,
) -> Result<HashKv, Error> {
    let rows = Rows { view, compact_revision: previous, revision, compacts: true, superseded_max };
    Ok(HashKv { hash: rows.hash()?, compact_revision: previous, hash_revision: revision })
}

/// The rows to hash.
struct Rows<'a> {
    view: &'a dyn View,
    compact_revision: i64,
    revision: i64,
    /// Set for the hash of a compaction. It keeps the tombstones at `revision`, so something may be kept even if no key exists.
    compacts: bool,
    superseded_max: usize,
}

impl Rows<'_> {
    fn hash(&self) -> Result<u32, Error> {
        let mut suffix = Suffix::empty();
        let anything_kept = self.hash_back(self.revision, &mut suffix)?;
        if !anything_kept && self.compact_revision > 0 {
            // In this case etcd skips no rows, so all rows below the watermark that the compaction has left count, too.
            suffix = Suffix::empty();
            self.hash_above(&mut suffix)?;
            self.hash_back(self.revision.min(self.compact_revision), &mut suffix)?;
        }
        let seed_bytes = u32::try_from(SEED.len()).expect("three bytes");
        suffix.prepend(crc32c::crc32c(SEED), seed_bytes);
        Ok(suffix.crc())
    }

    /// Adds the rows that belong in the hash, from `revision` back to the first. Returns whether etcd would keep any
    /// row.
    fn hash_back(&self, revision: i64, suffix: &mut Suffix) -> Result<bool, Error> {
        let mut superseded = Superseded::new(self.superseded_max);
        let mut anything_kept = false;
        walk_back(self.view, Revision::default(), revision, |at, log| {
            if at <= superseded.forgotten {
                superseded = self.superseded_up_to(at, revision)?;
            }
            if let Some(row) = log.superseded
                // Above the watermark every row counts. There, superseded rows only matter until the first existing key is found.
                && (!anything_kept || row.revision.main <= self.compact_revision)
            {
                superseded.note(row.revision);
            }
            let newest = !superseded.revisions.remove(&at);
            let tombstone = log.kind == LogKind::Delete;
            let lives = newest && !tombstone;
            anything_kept |= lives || (self.compacts && tombstone && at.main == self.revision);
            let above = at.main > self.compact_revision;
            if above || lives {
                suffix.prepend(log.row_crc, log.row_bytes);
            }
            Ok(())
        })?;
        Ok(anything_kept)
    }

    /// The newest revisions up to `at` that rows between `at` and `revision` have superseded.
    fn superseded_up_to(&self, at: Revision, revision: i64) -> Result<Superseded, Error> {
        let mut superseded = Superseded::new(self.superseded_max);
        walk_back(self.view, at, revision, |_, log| {
            if let Some(row) = log.superseded.filter(|row| row.revision <= at) {
                superseded.note(row.revision);
            }
            Ok(())
        })?;
        Ok(superseded)
    }

    fn hash_above(&self, suffix: &mut Suffix) -> Result<(), Error> {
        walk_back(self.view, Revision::default(), self.revision, |at, log| {
            if at.main > self.compact_revision {
                suffix.prepend(log.row_crc, log.row_bytes);
            }
            Ok(())
        })
    }
}

/// Revisions that later rows have superseded. If there are too many, only the newest are kept.
struct Superseded {
    revisions: BTreeSet<Revision>,
    max: usize,
    /// Superseded revisions up to this one are not in memory.
    forgotten: Revision,
}

impl Superseded {
    fn new(max: usize) -> Superseded {
        Superseded { revisions: BTreeSet::new(), max, forgotten: Revision::default() }
    }

    fn note(&mut self, revision: Revision) {
        if revision <= self.forgotten {
            return;
        }
        self.revisions.insert(revision);
        if self.revisions.len() > self.max
            && let Some(oldest) = self.revisions.pop_first()
        {
            self.forgotten = oldest;
        }
    }
}

/// Visits the rows from main revision `revision` back to `lower`.
fn walk_back(
    view: &dyn View,
    lower: Revision,
    revision: i64,
    mut visit: impl FnMut(Revision, &LogRow<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    if revision < 1 {
        return Ok(());
    }
    let upper = keys::log_key(Revision::new(revision.saturating_add(1), 0));
    let mut cursor = view.cursor(Family::Log, &keys::log_key(lower), Some(&upper))?;
    while let Some(row) = cursor.back()? {
        visit(keys::read_log_key(row.key)?, &LogRow::decode(row.key, row.value)?)?;
    }
    Ok(())
}
