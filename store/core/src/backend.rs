//! The state machine's interface to the ordered store: column families, consistent views, and atomic write batches.
//!
//! Two implementations exist: RocksDB in the server and an ordered map in the simulator and the tests.

use bytes::Bytes;

/// A column family. All are flushed together, so after a crash they have the same applied index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// user key → newest mod revision, create revision, version, lease (small rows: existence, compares, counts).
    Keys,
    /// (escaped user key, newest revision first) → KeyValue in wire format, or a tombstone.
    Values,
    /// revision → the kind of change, its key, and the version that it replaced. Used by lagging watchers, compaction
    /// and HashKV.
    Log,
    /// leases, and the keys attached to each.
    Lease,
    /// users, roles and the auth-enabled flag.
    Auth,
    /// the members of the configuration and the ids of removed ones.
    Members,
    /// single rows: applied index and term, ConfState, revision, compact revision, alarms, feature level, sizes.
    Meta,
}

impl Family {
    /// Every column family, in the order in which their names appear on disk.
    pub const ALL: [Family; 7] =
        [Family::Keys, Family::Values, Family::Log, Family::Lease, Family::Auth, Family::Members, Family::Meta];

    /// The name on disk. It is part of the on-disk format and never changes.
    pub fn name(self) -> &'static str {
        match self {
            Family::Keys => "keys",
            Family::Values => "values",
            Family::Log => "log",
            Family::Lease => "lease",
            Family::Auth => "auth",
            Family::Members => "members",
            Family::Meta => "meta",
        }
    }
}

/// A failure of the store, never caused by the caller. It is not retried: the member exits, because the on-disk state
/// is unknown after a disk error.
#[derive(Debug, thiserror::Error)]
#[error("backend: {operation} in family {family}: {reason}")]
pub struct Error {
    pub operation: &'static str,
    pub family: &'static str,
    pub reason: String,
}

/// The rows at one point in time. A snapshot view does not show later writes. The view used for applying is live, but
/// there is no concurrent writer.
pub trait View {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error>;

    /// A cursor over `lower <= key < upper` (`None` = to the end of the column family). It starts before the first row.
    fn cursor(&self, family: Family, lower: &[u8], upper: Option<&[u8]>) -> Result<Box<dyn Cursor + '_>, Error>;

    /// The row of `Values` with this key, if it is cached (`mvcc::RecentValues`). Call it only for a version that a row
    /// of `Keys` in this view refers to, because the cache also holds rows that the view does not show.
    fn recent_value(&self, _row_key: &[u8]) -> Option<Bytes> {
        None
    }

    /// Reserves memory for response data before it is read. Returns false if that many bytes are not available.
    fn admits(&self, _bytes: usize) -> bool {
        true
    }

    /// The number of keys from `lower` to `upper` (exclusive; `None` = unbounded) that existed at a revision, if it is
    /// known without a scan. Otherwise the caller scans.
    fn count(&self, _lower: &[u8], _upper: Option<&[u8]>, _revision: i64) -> Option<usize> {
        None
    }

    /// Reports how many keys were scanned because `count` returned `None`.
    fn visited(&self, _keys: usize) {}
}

/// Iterates over the rows of one column family within fixed bounds, in either direction.
pub trait Cursor {
    /// Moves to the first row at or after `key` (clamped to the bounds); `None` when there is none.
    fn seek(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, Error>;
    /// Moves to the last row at or before `key` (clamped to the bounds).
    fn seek_back(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, Error>;
    /// Moves to the row after the current one; the first row when the cursor was never moved.
    fn next(&mut self) -> Result<Option<Row<'_>>, Error>;
    /// Moves to the row before the current one; the last row when the cursor was never moved.
    fn back(&mut self) -> Result<Option<Row<'_>>, Error>;
}

/// A borrowed row; valid until the cursor moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Row<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
}

/// One change of one row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    Put { family: Family, key: Bytes, value: Bytes },
    Delete { family: Family, key: Bytes },
}

/// The rows with `lower <= key < upper` (`None` = to the end of the column family).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RowRange {
    pub family: Family,
    pub lower: &'static [u8],
    pub upper: Option<&'static [u8]>,
}

impl RowRange {
    pub(crate) fn contains(&self, family: Family, key: &[u8]) -> bool {
        family == self.family && self.lower <= key && self.upper.is_none_or(|upper| key < upper)
    }
}

/// Changes that become visible and durable together, in order (a later change of a row wins).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriteBatch {
    cleared: Vec<RowRange>,
    writes: Vec<Write>,
    bytes: usize,
}

impl WriteBatch {
    /// A batch that first deletes these ranges.
    pub(crate) fn clearing(cleared: Vec<RowRange>) -> WriteBatch {
        WriteBatch { cleared, ..WriteBatch::default() }
    }

    /// The ranges that are deleted before the writes. If there are any, the revisions start again, so everything that is cached by
    /// revision is invalid.
    pub fn cleared(&self) -> &[RowRange] {
        &self.cleared
    }

    pub fn put(&mut self, family: Family, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        let (key, value) = (key.into(), value.into());
        self.bytes += key.len() + value.len();
        self.writes.push(Write::Put { family, key, value });
    }

    pub fn delete(&mut self, family: Family, key: impl Into<Bytes>) {
        let key = key.into();
        self.bytes += key.len();
        self.writes.push(Write::Delete { family, key });
    }

    pub fn writes(&self) -> &[Write] {
        &self.writes
    }

    /// The total size of keys and values, for memory accounting.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.cleared.is_empty()
    }

    /// Appends the changes of `other` after those of this batch.
    pub fn append(&mut self, other: WriteBatch) {
        assert!(other.cleared.is_empty(), "ranges are deleted only at the start of a batch");
        self.bytes += other.bytes;
        self.writes.extend(other.writes);
    }
}
