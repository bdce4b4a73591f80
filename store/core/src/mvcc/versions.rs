//! Iterates over every version of every key in revision order, as etcd's database stores them. Used for backups in
//! etcd's format.
//!
//! Compacted rows are omitted even if they are not yet deleted, so the rows are the same as after a completed
//! compaction in etcd: each key keeps its newest version at the watermark, unless that is an older tombstone.

use bytes::Bytes;
use prost::Message;
use quorate_api::mvccpb::KeyValue;

use super::rows::{LogKind, LogRow, etcd_row_key};
use super::{Error, Position, Revision, State, keys};
use crate::backend::{Cursor, Family, View};

/// Which parts of the rows are needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    /// The keys, and the lengths of the values. This only reads the small rows of `log`, except for versions that the sweep has not deleted
    /// yet.
    Lengths,
    /// Keys and values, verified by their checksums.
    Values,
}

/// A row in etcd's format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version<'a> {
    pub key: &'a [u8],
    pub value_bytes: usize,
    /// Empty when only lengths are wanted.
    pub value: &'a [u8],
}

/// Visits the rows of a view, which must be a snapshot so that `values` and `log` are consistent. Both kinds of
/// `Wanted` visit the same rows.
///
/// # Errors
/// An error from `visit`, a missing or corrupt row, or a store error.
pub fn versions<E: From<Error>>(
    view: &dyn View,
    wanted: Wanted,
    mut visit: impl FnMut(Version<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let mut values = Values::new(view, wanted)?;
    let rows = view.cursor(Family::Log, &keys::log_key(Revision::default()), None);
    let mut rows = rows.map_err(Error::from)?;
    while let Some(row) = rows.next().map_err(Error::from)? {
        let at = keys::read_log_key(row.key)?;
        let log = LogRow::decode(row.key, row.value)?;
        let Some(value) = values.of(at, &log)? else { continue };
        let mut key = [0; 18];
        let key = etcd_row_key(at, &mut key, log.kind == LogKind::Delete);
        let value_bytes = (log.row_bytes as usize).saturating_sub(key.len());
        if wanted == Wanted::Lengths {
            visit(Version { key, value_bytes, value: &[] })?;
            continue;
        }
        if value.len() != value_bytes || crc32c::crc32c_append(crc32c::crc32c(key), value) != log.row_crc {
            return Err(bad(log.key, at, "its checksum does not match").into());
        }
        visit(Version { key, value_bytes, value })?;
    }
    Ok(())
}

/// A few keys that were put in the last revisions up to `revision`. It reads a bounded number of rows, so there may be none.
///
/// # Errors
/// A corrupt row, or a store error.
pub fn recently_put(view: &dyn View, revision: i64) -> Result<Vec<bytes::Bytes>, Error> {
    const REVISIONS: i64 = 16;
    const ROWS_MAX: usize = 10_000;
    const KEYS_MAX: usize = 4;
    let mut rows = view.cursor(Family::Log, &keys::log_key(Revision::new((revision - REVISIONS).max(0), 0)), None)?;
    let mut found = std::collections::VecDeque::new();
    for _ in 0..ROWS_MAX {
        let Some(row) = rows.next()? else { break };
        let log = LogRow::decode(row.key, row.value)?;
        if log.kind != LogKind::Delete {
            found.push_front(bytes::Bytes::copy_from_slice(log.key));
            found.truncate(KEYS_MAX);
        }
    }
    Ok(found.into())
}

fn bad(user_key: &[u8], at: Revision, reason: &'static str) -> Error {
    Error::malformed(Family::Values, &keys::values_key(user_key, at), reason)
}

/// Looks up the values of versions with a single cursor, because keys that were written consecutively are often
/// adjacent.
struct Values<'v> {
    rows: Box<dyn Cursor + 'v>,
    row_key: Vec<u8>,
    tombstone: Vec<u8>,
    wanted: Wanted,
    /// The watermark, if there are rows below it that the sweep has not deleted yet.
    unswept: Option<i64>,
}

impl<'v> Values<'v> {
    fn new(view: &'v dyn View, wanted: Wanted) -> Result<Values<'v>, Error> {
        let state = State::load(view)?;
        let is_swept = Position::load(view)?.is_done(&state);
        let unswept = Some(state.compact_revision).filter(|_| !is_swept);
        let rows = view.cursor(Family::Values, keys::APPLIED_KEY, None)?;
        Ok(Values { rows, row_key: Vec::new(), tombstone: Vec::new(), wanted, unswept })
    }

    /// The value of etcd's row; meaningless if only lengths are wanted. `None` if a completed compaction would remove
    /// this row.
    fn of(&mut self, at: Revision, log: &LogRow<'_>) -> Result<Option<&[u8]>, Error> {
        let tombstone = log.kind == LogKind::Delete;
        let newest = match self.unswept.filter(|watermark| at.main <= *watermark) {
            Some(watermark) if tombstone && at.main < watermark => return Ok(None),
            Some(watermark) if !tombstone => Revision::new(watermark, i64::from(u32::MAX)),
            _ if self.wanted == Wanted::Lengths => return Ok(Some(&[])),
            _ => at,
        };
        self.row_key.clear();
        keys::put_values_prefix(log.key, &mut self.row_key);
        let prefix_bytes = self.row_key.len();
        keys::put_inverted(newest, &mut self.row_key);
        let missing = || bad(log.key, at, "it is missing although the log refers to it");
        let row = self.rows.seek(&self.row_key)?;
        let row = row.filter(|row| row.key.starts_with(&self.row_key[..prefix_bytes])).ok_or_else(missing)?;
        let (_, found) = keys::split_values_key(row.key)?;
        if found > at {
            return Ok(None);
        }
        if found != at || row.value.is_empty() != tombstone {
            return Err(missing());
        }
        if !tombstone {
            return Ok(Some(row.value));
        }
        self.tombstone.clear();
        let value = KeyValue { key: Bytes::copy_from_slice(log.key), ..Default::default() };
        value.encode(&mut self.tombstone).expect("a Vec grows as needed");
        Ok(Some(&self.tombstone))
    }
}
