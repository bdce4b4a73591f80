//! Visits the keys of an interval that exist at one revision, in key order, and skips everything else; or the changes between two revisions.
//!
//! In `values` the first row of a key at or below the revision is the right one. At the newest revision, `keys` shows where the next
//! existing key is, so deleted keys cost nothing, whether or not they are compacted, and neither do older versions of keys whose newest
//! value is in memory.

use bytes::Bytes;
use quorate_api::mvccpb::KeyValue;

use super::keys::{self, newest_at, split_values_key};
use super::rows::{KeyRow, decode_value};
use super::{Error, Interval, Revision, State, read, walk_log};
use crate::backend::{Cursor, Family, Row, View};

/// After so many skipped rows of one key, a seek is cheaper than further single steps (a step costs about a tenth of a seek).
const SKIPS_MAX: usize = 8;
/// After so many, if the values before were in memory: then the next one is likely there, too. Each time that it is not, twice as many are skipped.
const SKIPS_MIN: usize = 1;
/// To pass over deleted keys takes two seeks, because the next existing one is searched for in `keys`, too. So it is done after so many times as many
/// rows without an existing key.
const DELETED_FACTOR: usize = 4;
/// After so many keys that have only one version, the rows are visited, although the values are in memory: a step to the next row is quicker than
/// finding it there.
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

/// Visits the keys that exist at `revision`, until `visit` returns false. Each comes with its revisions and version, and without value and lease: etcd
/// answers requests for keys from its index, which has neither.
pub(super) fn walk_bare(
    view: &dyn View,
    state: &State,
    interval: &Interval,
    revision: i64,
    mut visit: impl FnMut(&[u8], KeyValue) -> Result<bool, Error>,
) -> Result<(), Error> {
    let bare = |create_revision, mod_revision, version| KeyValue {
        create_revision,
        mod_revision,
        version,
        ..Default::default()
    };
    if revision == state.revision {
        return walk_keys(view, interval, |key, row| {
            visit(key, bare(row.create_revision, row.modified.main, row.version))
        });
    }
    walk_values(view, interval, revision, |row_key, row| match decode_value(row_key, Bytes::copy_from_slice(row))? {
        Some(kv) => visit(&kv.key, bare(kv.create_revision, kv.mod_revision, kv.version)),
        None => Ok(true),
    })
}

/// Visits (row key, row) of the keys that exist at the newest revision, until `visit` returns false.
///
/// The rows of `keys` name the values, and those that were written lately are in memory. From the first one that is not, the rows of `values` are
/// visited as long as that is quick.
pub(crate) fn walk_newest(
    view: &dyn View,
    interval: &Interval,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool, Error>,
) -> Result<(), Error> {
    if interval.is_empty() {
        return Ok(());
    }
    let (lower, upper) = interval.keys_bounds();
    let mut living = Living { keys: view.cursor(Family::Keys, &lower, upper.as_deref())?, place: Vec::new() };
    let (lower, upper) = interval.values_bounds();
    let mut values: Option<Box<dyn Cursor + '_>> = None;
    let (mut skips_max, mut singles) = (SKIPS_MAX, 0);
    let mut next = living.next()?;
    while let Some(key) = next {
        singles = if key.version == 1 { singles + 1 } else { 0 };
        if singles > SINGLES_MAX {
            skips_max = SKIPS_MAX;
        } else if let Some(value) = view.recent_value(&living.place) {
            if !visit(&living.place, &value)? {
                return Ok(());
            }
            skips_max = SKIPS_MIN;
            next = living.next()?;
            continue;
        }
        let cursor = match &mut values {
            Some(cursor) => cursor,
            None => values.insert(view.cursor(Family::Values, &lower, upper.as_deref())?),
        };
        let Some(last) = visit_rows(cursor.as_mut(), &living.place, skips_max, &mut visit)? else { return Ok(()) };
        (skips_max, singles) = ((2 * skips_max).min(SKIPS_MAX), 0);
        next = living.after(&last)?;
    }
    Ok(())
}

/// Visits (row key, row) of existing keys from the newest row of one of them on, until too many rows in between are skipped (`SKIPS_MAX`,
/// `DELETED_FACTOR`). Returns the prefix of the key that was visited last. `None` = there are no more, or `visit` returned false.
fn visit_rows(
    cursor: &mut dyn Cursor,
    from: &[u8],
    skips_max: usize,
    visit: &mut impl FnMut(&[u8], &[u8]) -> Result<bool, Error>,
) -> Result<Option<Vec<u8>>, Error> {
    let mut last = split_values_key(from)?.0.to_vec();
    // Invariant: the newest version of this key was found. The following rows of this key are older and do not count.
    let mut decided: Vec<u8> = Vec::new();
    // Number of skipped rows: of the present key, and since the last existing key.
    let (mut passed, mut barren) = (0, 0);
    let mut row = cursor.seek(from)?;
    while let Some(found) = row {
        let (prefix, _) = split_values_key(found.key)?;
        barren += 1;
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
                barren = 0;
            }
        }
        if passed >= skips_max || barren >= DELETED_FACTOR * skips_max {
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
    // Invariant: the right version of the key `decided` was found. The following rows of this key are older and do not count.
    let mut decided: Vec<u8> = Vec::new();
    // Number of skipped rows of the present key.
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

/// Visits the rows of `log` above one revision and up to another: the revision, the key, and the change of the number of keys. Returns false as
/// soon as `visit` does.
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

/// Why a row does not count.
enum Skip {
    /// It is older than the right version.
    Older,
    /// It is newer than the revision at which to read.
    Newer,
}

/// The rows of `keys`, one for each existing key.
struct Living<'v> {
    keys: Box<dyn Cursor + 'v>,
    /// The place in `values` of the newest version of the key that was found last.
    place: Vec<u8>,
}

impl Living<'_> {
    /// Finds the next existing key.
    fn next(&mut self) -> Result<Option<KeyRow>, Error> {
        find_place(self.keys.next()?, &mut self.place)
    }

    /// Finds the first existing key after the one whose rows have this prefix.
    fn after(&mut self, prefix: &[u8]) -> Result<Option<KeyRow>, Error> {
        if self.place.starts_with(prefix) {
            return self.next();
        }
        let mut key = keys::user_key(prefix);
        key.push(0);
        find_place(self.keys.seek(&key)?, &mut self.place)
    }
}

fn find_place(row: Option<Row<'_>>, place: &mut Vec<u8>) -> Result<Option<KeyRow>, Error> {
    let Some(Row { key, value }) = row else { return Ok(None) };
    let row = KeyRow::decode(key, value)?;
    place.clear();
    keys::put_values_prefix(key, place);
    keys::put_turned(row.modified, place);
    Ok(Some(row))
}
