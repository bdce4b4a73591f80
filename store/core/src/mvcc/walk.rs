//! Iterates in key order over the keys of an interval that exist at one revision, or over the changes between two
//! revisions.
//!
//! In `values`, a key's visible version is its first row at or below the revision. At the newest revision, `keys` gives
//! the next live key directly. Deleted keys therefore cost nothing, whether or not they are compacted, and neither do
//! older versions of keys whose newest value is cached.

use bytes::Bytes;
use quorate_api::mvccpb::KeyValue;

use super::keys::{self, newest_at, split_values_key};
use super::rows::{KeyRow, decode_value};
use super::{Error, Interval, Revision, State, read, walk_log};
use crate::backend::{Cursor, Family, Row, View};

/// After this many skipped rows of one key, a seek is cheaper than further steps (a step costs about a tenth of a
/// seek).
const SKIPS_MAX: usize = 8;
/// The limit used after cache hits, when the next value is likely to be cached too. It doubles with each miss.
const SKIPS_MIN: usize = 1;
/// Skipping deleted keys takes two seeks, because the next live key is also looked up in `keys`. The limit for
/// consecutive rows without a live key is therefore higher by this factor.
const DELETED_FACTOR: usize = 4;
/// After this many consecutive keys with a single version, rows are scanned even if they are cached, because stepping
/// to the next row is faster than a cache lookup.
const SINGLES_MAX: usize = 4;

/// Visits the keys that exist at the newest revision, until `visit` returns false.
pub(crate) fn walk_keys(
    view: &dyn View,
    interval: &Interval,
    mut visit: impl FnMut(&[u8], KeyRow) -> Result<bool, Error>,
) -> Result<(), Error> {
    if interval.is_empty() {
        return Ok(());
    }
    if let Some(key) = interval.as_point() {
        if let Some(row) = read::lookup(view, key)? {
            visit(key, row)?;
        }
        return Ok(());
    }
    let (lower, upper) = interval.keys_bounds();
    let mut cursor = view.cursor(Family::Keys, &lower, upper.as_deref())?;
    while let Some(row) = cursor.next()? {
        if !visit(row.key, KeyRow::decode(row.key, row.value)?)? {
            break;
        }
    }
    Ok(())
}

/// Visits the keys that exist at `revision`, until `visit` returns false. Each has its revisions, version and lease,
/// but no value.
pub(super) fn walk_bare(
    view: &dyn View,
    state: &State,
    interval: &Interval,
    revision: i64,
    mut visit: impl FnMut(&[u8], KeyValue) -> Result<bool, Error>,
) -> Result<(), Error> {
    let bare = |create_revision, mod_revision, version, lease| KeyValue {
        create_revision,
        mod_revision,
        version,
        lease,
        ..Default::default()
    };
    if revision == state.revision {
        return walk_keys(view, interval, |key, row| {
            visit(key, bare(row.create_revision, row.modified.main, row.version, row.lease))
        });
    }
    walk_values(view, interval, revision, |row_key, row| match decode_value(row_key, Bytes::copy_from_slice(row))? {
        Some(kv) => visit(&kv.key, bare(kv.create_revision, kv.mod_revision, kv.version, kv.lease)),
        None => Ok(true),
    })
}

/// Visits (row key, row) of the keys that exist at the newest revision, until `visit` returns false.
///
/// The rows of `keys` refer to the values, and recently written values are cached. After the first cache miss, the rows
/// of `values` are scanned for as long as that is fast.
pub(crate) fn walk_newest(
    view: &dyn View,
    interval: &Interval,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool, Error>,
) -> Result<(), Error> {
    if interval.is_empty() {
        return Ok(());
    }
    let (lower, upper) = interval.keys_bounds();
    let mut live_keys =
        LiveKeys { keys: view.cursor(Family::Keys, &lower, upper.as_deref())?, values_row_key: Vec::new() };
    let (lower, upper) = interval.values_bounds();
    let mut values: Option<Box<dyn Cursor + '_>> = None;
    let (mut skips_max, mut singles) = (SKIPS_MAX, 0);
    let mut next = live_keys.next()?;
    while let Some(key) = next {
        singles = if key.version == 1 { singles + 1 } else { 0 };
        if singles > SINGLES_MAX {
            skips_max = SKIPS_MAX;
        } else if let Some(value) = view.recent_value(&live_keys.values_row_key) {
            if !visit(&live_keys.values_row_key, &value)? {
                return Ok(());
            }
            skips_max = SKIPS_MIN;
            next = live_keys.next()?;
            continue;
        }
        let cursor = match &mut values {
            Some(cursor) => cursor,
            None => values.insert(view.cursor(Family::Values, &lower, upper.as_deref())?),
        };
        let Some(last) = visit_rows(cursor.as_mut(), &live_keys.values_row_key, skips_max, &mut visit)? else {
            return Ok(());
        };
        (skips_max, singles) = ((2 * skips_max).min(SKIPS_MAX), 0);
        next = live_keys.after(&last)?;
    }
    Ok(())
}

/// Visits (row key, row) of live keys, starting at the newest row of one of them, until too many rows are skipped
/// (`SKIPS_MAX`, `DELETED_FACTOR`). Returns the prefix of the last visited key, or `None` if there are no more keys or
/// `visit` returned false.
fn visit_rows(
    cursor: &mut dyn Cursor,
    from: &[u8],
    skips_max: usize,
    visit: &mut impl FnMut(&[u8], &[u8]) -> Result<bool, Error>,
) -> Result<Option<Vec<u8>>, Error> {
    let mut last = split_values_key(from)?.0.to_vec();
    // Invariant: the newest version of this key was found. Its following rows are older and are skipped.
    let mut decided: Vec<u8> = Vec::new();
    // Number of skipped rows: of the current key, and since the last live key.
    let (mut passed, mut since_live) = (0, 0);
    let mut row = cursor.seek(from)?;
    while let Some(found) = row {
        let (prefix, _) = split_values_key(found.key)?;
        since_live += 1;
        if prefix == decided {
            passed += 1;
        } else {
            passed = 0;
            decided.clear();
            decided.extend_from_slice(prefix);
            if !found.value.is_empty() {
                if !visit(found.key, found.value)? {
                    return Ok(None);
                }
                last.clone_from(&decided);
                since_live = 0;
            }
        }
        if passed >= skips_max || since_live >= DELETED_FACTOR * skips_max {
            return Ok(Some(last));
        }
        row = cursor.next()?;
    }
    Ok(None)
}

/// Visits (row key, row) of the keys that exist at `revision`, until `visit` returns false.
pub(crate) fn walk_values(
    view: &dyn View,
    interval: &Interval,
    revision: i64,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool, Error>,
) -> Result<(), Error> {
    if interval.is_empty() {
        return Ok(());
    }
    let (lower, upper) = interval.values_bounds();
    let mut target = Vec::new();
    let mut cursor = view.cursor(Family::Values, &lower, upper.as_deref())?;
    // Invariant: the visible version of the key `decided` was found. Its following rows are older and are skipped.
    let mut decided: Vec<u8> = Vec::new();
    // Number of skipped rows of the current key.
    let mut passed = 0;
    let mut row = cursor.next()?;
    while let Some(found) = row {
        let (prefix, version) = split_values_key(found.key)?;
        let skip = if prefix == decided {
            Some(Skip::Older)
        } else if version.main > revision {
            Some(Skip::Newer)
        } else {
            if !found.value.is_empty() && !visit(found.key, found.value)? {
                return Ok(());
            }
            decided.clear();
            decided.extend_from_slice(prefix);
            None
        };
        passed = if skip.is_some() { passed + 1 } else { 0 };
        row = match skip {
            Some(skip) if passed >= SKIPS_MAX => {
                passed = 0;
                target.clear();
                target.extend_from_slice(prefix);
                match skip {
                    Skip::Older => keys::prefix_to_after(&mut target),
                    Skip::Newer => target.extend_from_slice(&newest_at(revision)),
                }
                cursor.seek(&target)?
            }
            _ => cursor.next()?,
        };
    }
    Ok(())
}

/// Visits the rows of `log` above `after` and up to `until`, with the revision, the key, and the change in the number
/// of keys. Returns false as soon as `visit` does.
pub(super) fn walk_changes(
    view: &dyn View,
    after: i64,
    until: i64,
    mut visit: impl FnMut(i64, &[u8], i32) -> bool,
) -> Result<bool, Error> {
    walk_log(view, Revision::new(after + 1, 0), until, |change| {
        Ok(visit(change.revision.main, change.key, change.keys_added()))
    })
}

/// Why a row is skipped.
enum Skip {
    /// It is older than the visible version.
    Older,
    /// It is newer than the revision at which to read.
    Newer,
}

/// The rows of `keys`, one for each existing key.
struct LiveKeys<'v> {
    keys: Box<dyn Cursor + 'v>,
    /// The row key in `values` of the newest version of the last key found.
    values_row_key: Vec<u8>,
}

impl LiveKeys<'_> {
    /// Finds the next existing key.
    fn next(&mut self) -> Result<Option<KeyRow>, Error> {
        find_values_row(self.keys.next()?, &mut self.values_row_key)
    }

    /// Finds the first existing key after the one whose rows have this prefix.
    fn after(&mut self, prefix: &[u8]) -> Result<Option<KeyRow>, Error> {
        if self.values_row_key.starts_with(prefix) {
            return self.next();
        }
        let mut key = keys::user_key(prefix);
        key.push(0);
        find_values_row(self.keys.seek(&key)?, &mut self.values_row_key)
    }
}

fn find_values_row(row: Option<Row<'_>>, values_row_key: &mut Vec<u8>) -> Result<Option<KeyRow>, Error> {
    let Some(Row { key, value }) = row else { return Ok(None) };
    let row = KeyRow::decode(key, value)?;
    values_row_key.clear();
    keys::put_values_prefix(key, values_row_key);
    keys::put_inverted(row.modified, values_row_key);
    Ok(Some(row))
}
