//! Scrubbing: rereads every version of every key and verifies it against the checksum in `log`. The caller sets the
//! pace. This detects corruption on disk before a client needs the data, and while another member still has a good
//! copy.
//!
//! Reading everything also verifies RocksDB's checksums.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::num::Wrapping;

use bytes::Bytes;

use super::rows::{Core, KeyRow, LogKind, LogRow, decode_value, etcd_row_checksum, etcd_tombstone};
use super::value_cursor::ValueCursor;
use super::{APPLIED_KEY, Error, Revision, keys};
use crate::backend::{Family, View};

/// [`verify_rows`] calls its throttle after this much.
const THROTTLED: ScrubLimits = ScrubLimits { versions: 4_096, bytes: 256 << 10 };

/// Limits for one step. It always reads at least one version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScrubLimits {
    pub versions: usize,
    pub bytes: usize,
}

/// The result of one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scrub {
    /// Where the next step begins; `None` if everything was read.
    pub next: Option<Revision>,
    pub versions: usize,
    /// Size of the versions that were read, measured as etcd's rows.
    pub bytes: usize,
}

/// Verifies the versions starting at `from`. The view must be a snapshot, so that `values` and `log` match.
///
/// # Errors
/// A missing or corrupt row, or a store error such as a RocksDB checksum mismatch.
pub fn scrub(view: &dyn View, from: Revision, limits: ScrubLimits) -> Result<Scrub, Error> {
    let mut cursor = view.cursor(Family::Log, &keys::log_key(from), None)?;
    let mut values = ValueCursor::new(view)?;
    let mut scrub = Scrub { next: None, versions: 0, bytes: 0 };
    while let Some(row) = cursor.next()? {
        let at = keys::read_log_key(row.key)?;
        if scrub.versions > 0 && (scrub.versions >= limits.versions || scrub.bytes >= limits.bytes) {
            return Ok(Scrub { next: Some(at), ..scrub });
        }
        let log = LogRow::decode(row.key, row.value)?;
        check_version(view, &mut values, at, &log)?;
        scrub.versions += 1;
        scrub.bytes += log.row_bytes as usize;
    }
    Ok(scrub)
}

/// Finds what a whole pass of [`scrub`] would find, but reads intact data sequentially. `throttle` gets the bytes that were read, may sleep,
/// and returns whether to continue. The result is false if it has canceled the verification.
///
/// # Errors
/// As `scrub`.
pub fn verify_rows(view: &dyn View, throttle: &dyn Fn(u64) -> bool) -> Result<bool, Error> {
    let Some(agree) = families_agree(view, throttle)? else { return Ok(false) };
    // Only the scrub can name the row.
    let mut next = (!agree).then(Revision::default);
    while let Some(from) = next {
        let step = scrub(view, from, THROTTLED)?;
        if !throttle(step.bytes as u64) {
            return Ok(false);
        }
        next = step.next;
    }
    Ok(true)
}

/// Finds the start of a lost file of `log`, given the last row key of each remaining file. That costs one seek per file.
///
/// # Errors
/// As `scrub`.
pub fn first_lost_revision(view: &dyn View, file_ends: &[Vec<u8>]) -> Result<Option<i64>, Error> {
    let Core { state, logical_bytes, .. } = Core::load(view)?;
    let compacted = state.compact_revision.max(1);
    let ends = file_ends.iter().filter_map(|key| keys::read_log_key(key).ok()).map(|end| end.main);
    let ends: BTreeSet<i64> = ends.chain([compacted]).filter(|end| (compacted..state.revision).contains(end)).collect();
    for next in ends.into_iter().map(|end| end + 1) {
        let [from, to] = [next, next + 1].map(|main| keys::log_key(Revision::new(main, 0)));
        if view.cursor(Family::Log, &from, Some(&to))?.next()?.is_none() {
            // Imported data may skip revisions, but then no bytes were counted for them.
            return Ok((logged_bytes(view)? < logical_bytes).then_some(next));
        }
    }
    Ok(None)
}

/// The size of all versions in `log`, measured as etcd's rows.
fn logged_bytes(view: &dyn View) -> Result<u64, Error> {
    let (mut cursor, mut bytes) = (view.cursor(Family::Log, &keys::log_key(Revision::default()), None)?, 0);
    while let Some(row) = cursor.next()? {
        bytes += u64::from(LogRow::decode(row.key, row.value)?.row_bytes);
    }
    Ok(bytes)
}

/// Adds a hash of each row of `log` and `keys`, and subtracts those of the rows that follow from `values`. `None` if the throttle cancels.
fn families_agree(view: &dyn View, throttle: &dyn Fn(u64) -> bool) -> Result<Option<bool>, Error> {
    let (mut balance, mut bytes) = (Wrapping(0), 0);
    let (mut prefix, mut key) = (Vec::new(), Vec::new());
    for family in [Family::Log, Family::Keys, Family::Values] {
        let mut cursor = view.cursor(family, &[], None)?;
        while let Some(row) = cursor.next()? {
            bytes += row.key.len() + row.value.len();
            if bytes >= THROTTLED.bytes && !throttle(std::mem::take(&mut bytes) as u64) {
                return Ok(None);
            }
            match family {
                _ if row.key == APPLIED_KEY => {}
                Family::Log => {
                    let (at, log) = (keys::read_log_key(row.key)?, LogRow::decode(row.key, row.value)?);
                    balance += hash(log.key, at, (log.kind == LogKind::Delete, log.row_bytes as usize, log.row_crc));
                }
                Family::Keys => {
                    let found = KeyRow::decode(row.key, row.value)?;
                    let fields = (found.create_revision, found.version, found.lease, found.row_bytes as usize);
                    balance += hash(row.key, found.modified, fields);
                }
                _ => {
                    let (own_prefix, at) = keys::split_values_key(row.key)?;
                    let is_newest = own_prefix != prefix;
                    if is_newest {
                        own_prefix.clone_into(&mut prefix);
                        key = keys::user_key(own_prefix);
                    }
                    let (row_bytes, row_crc) = checksum(&key, at, row.value);
                    balance -= hash(&key, at, (row.value.is_empty(), row_bytes, row_crc));
                    if is_newest && let Some(kv) = decode_value(&key, Bytes::copy_from_slice(row.value))? {
                        balance -= hash(&key, at, (kv.create_revision, kv.version, kv.lease, row_bytes));
                    }
                }
            }
        }
    }
    Ok(Some(balance.0 == 0))
}

fn hash(key: &[u8], at: Revision, fields: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((key, at.main, at.sub, fields))
}

/// The length and checksum of etcd's row for a row of `values`.
fn checksum(key: &[u8], at: Revision, value: &[u8]) -> (usize, u32) {
    match value {
        [] => etcd_row_checksum(at, true, &etcd_tombstone(Bytes::copy_from_slice(key))),
        _ => etcd_row_checksum(at, false, value),
    }
}

/// Checks a version's value, and that the row of `keys` describes this version exactly if it is the newest.
fn check_version(view: &dyn View, values: &mut ValueCursor<'_>, at: Revision, log: &LogRow<'_>) -> Result<(), Error> {
    let row_key = keys::values_key(log.key, at);
    let row = view.get(Family::Keys, log.key)?.map(|row| KeyRow::decode(log.key, &row)).transpose()?;
    // Two point reads cost less than a seek, because they use the filters.
    let is_superseded = match &row {
        Some(row) if row.modified > at => view.get(Family::Values, &keys::values_key(log.key, row.modified))?.is_some(),
        _ => false,
    };
    let newest = if is_superseded { None } else { value_if_newest(values, &row_key)? };
    let bad = |reason| Error::malformed(Family::Keys, log.key, reason);
    let Some(value) = newest else {
        let missing = || Error::malformed(Family::Values, &row_key, "it is missing");
        check_value(at, log, &view.get(Family::Values, &row_key)?.ok_or_else(missing)?)?;
        return match row {
            Some(row) if row.modified <= at => Err(bad("it refers to a version that is not the newest")),
            _ => Ok(()),
        };
    };
    check_value(at, log, &value)?;
    let found = decode_value(log.key, value)?.map(|kv| (at, kv.create_revision, kv.version, kv.lease, log.row_bytes));
    let shown = row.map(|row| (row.modified, row.create_revision, row.version, row.lease, row.row_bytes));
    if found == shown { Ok(()) } else { Err(bad("it is not the row of the newest version")) }
}

/// The value of a row of `values`, if it is the first of its key's rows.
fn value_if_newest(values: &mut ValueCursor<'_>, row_key: &[u8]) -> Result<Option<Bytes>, Error> {
    let (prefix, _) = keys::split_values_key(row_key)?;
    values.read(prefix, false, |first| {
        Ok(first.filter(|row| row.key == row_key).map(|row| Bytes::copy_from_slice(row.value)))
    })
}

fn check_value(at: Revision, log: &LogRow<'_>, value: &Bytes) -> Result<(), Error> {
    let bad = |reason| Error::malformed(Family::Values, &keys::values_key(log.key, at), reason);
    let tombstone = log.kind == LogKind::Delete;
    if value.is_empty() != tombstone {
        return Err(bad("it disagrees with its log row on whether it is a tombstone"));
    }
    if checksum(log.key, at, value) != (log.row_bytes as usize, log.row_crc) {
        return Err(bad("its checksum does not match"));
    }
    Ok(())
}
