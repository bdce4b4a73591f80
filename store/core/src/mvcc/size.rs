//! The database size that etcd reports as `dbSizeInUse`. It is a replicated sum, so it is equal on all members. A
//! compaction lowers it immediately, although the disk space is freed later.
//!
//! The sizes of the rows that each revision replaced are summed in buckets of revisions, with one row of `meta` each. A
//! compaction subtracts whole buckets, plus the freed part of the last one (`runs`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes};

use super::Error;
use super::rows::{Core, FORMAT, NEVER_REACHED, body};
use super::runs::{Freed, Runs};
use crate::backend::{Family, RowRange, View};

/// The size of an empty database: in etcd, five pages of 4 KiB are in use.
pub const BASE_BYTES: u64 = 20_480;

/// Number of revisions in a bucket. A hundred million revisions need a hundred thousand rows.
pub(crate) const BUCKET_REVISIONS: i64 = 1_024;

const PREFIX: &[u8] = b"size";
const AFTER_PREFIX: &[u8] = b"sizf";

/// Size of etcd's rows that would remain after a completed compaction, without [`BASE_BYTES`].
///
/// # Errors
/// A backend error or a malformed row.
pub fn logical_bytes(view: &dyn View) -> Result<u64, Error> {
    Ok(Core::load(view)?.logical_bytes)
}

/// The bytes that future compactions will free, bucketed by the lowest compaction revision that frees them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Superseded {
    buckets: BTreeMap<i64, u64>,
    /// Buckets that differ from their rows.
    changed: BTreeSet<i64>,
    /// Cached sums for computing part of a bucket.
    runs: Runs,
}

impl Superseded {
    pub const ROWS: RowRange = RowRange { family: Family::Meta, lower: PREFIX, upper: Some(AFTER_PREFIX) };

    pub fn load(view: &dyn View) -> Result<Superseded, Error> {
        let mut buckets = BTreeMap::new();
        let mut cursor = view.cursor(Family::Meta, PREFIX, Some(AFTER_PREFIX))?;
        while let Some(row) = cursor.next()? {
            let bad = || Error::malformed(Family::Meta, row.key, "it is not a bucket of sizes");
            let bucket = row.key[PREFIX.len()..].try_into().map_err(|_| bad())?;
            let bucket = i64::from_be_bytes(bucket);
            let bytes = body(Family::Meta, row.key, row.value, 8)?.get_u64();
            if bytes >= NEVER_REACHED as u64 || !(0..NEVER_REACHED).contains(&bucket) {
                return Err(bad());
            }
            buckets.insert(bucket, bytes);
        }
        Ok(Superseded { buckets, changed: BTreeSet::new(), runs: Runs::default() })
    }

    /// Records that a compaction at `main` or above frees this many bytes.
    pub fn add(&mut self, main: i64, bytes: u32) {
        let bucket = main / BUCKET_REVISIONS;
        *self.buckets.entry(bucket).or_default() += u64::from(bytes);
        self.changed.insert(bucket);
    }

    /// Completes a revision that has `rows` rows in `log`. The bytes that it frees must already have been added.
    pub fn end(&mut self, revision: i64, rows: i64, freed: Freed) {
        self.runs.add(revision, rows, freed);
    }

    /// Copies the cached runs of `other` up to this revision.
    pub fn learn_until(&mut self, other: &Superseded, revision: i64) {
        self.runs = other.runs.until(revision);
    }

    /// Removes and returns the number of bytes that a compaction from the watermark `previous` to `watermark` frees.
    pub fn compact(&mut self, view: &dyn View, previous: i64, watermark: i64) -> Result<u64, Error> {
        assert!(previous < watermark);
        let last = watermark / BUCKET_REVISIONS;
        let later = self.buckets.split_off(&last);
        let whole = std::mem::replace(&mut self.buckets, later);
        let mut freed = whole.values().fold(0, |sum: u64, bytes| sum.saturating_add(*bytes));
        self.changed.extend(whole.keys());
        if let Some(bytes) = self.buckets.get_mut(&last) {
            let part = self.runs.between(view, (last * BUCKET_REVISIONS).max(previous + 1), watermark)?;
            *bytes = bytes.checked_sub(part).ok_or_else(|| {
                Error::malformed(Family::Meta, &bucket_key(last), "the log frees more bytes than this bucket holds")
            })?;
            if *bytes == 0 {
                self.buckets.remove(&last);
            }
            freed = freed.saturating_add(part);
            self.changed.insert(last);
        }
        self.runs.forget(watermark);
        Ok(freed)
    }

    /// The rows that changed since the last call; `None` = delete it.
    pub fn take_changes(&mut self) -> impl Iterator<Item = (Bytes, Option<Bytes>)> + '_ {
        let changed = std::mem::take(&mut self.changed);
        changed.into_iter().map(|bucket| {
            let value = self.buckets.get(&bucket).map(|bytes| {
                let mut value = Vec::with_capacity(9);
                value.put_u8(FORMAT);
                value.put_u64(*bytes);
                value.into()
            });
            (bucket_key(bucket), value)
        })
    }
}

fn bucket_key(bucket: i64) -> Bytes {
    [PREFIX, &bucket.to_be_bytes()].concat().into()
}
