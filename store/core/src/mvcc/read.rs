//! Reading keys at one revision: ranges with all options of the request, counts, single keys.
//!
//! Lists of keys are read from `values`, at any revision by the same code. Requests that need no values and read the newest revision
//! (counts, keys only, existence) use the small rows of `keys`.

use std::cmp::Ordering;

use bytes::Bytes;
use prost::Message;
use quorate_api::etcdserverpb::{self as pb, range_request::SortOrder, range_request::SortTarget};
use quorate_api::mvccpb::KeyValue;

use super::keys::{self, newest_at};
use super::rows::{KeyRow, decode_value};
use super::walk::{walk_bare, walk_changes, walk_keys, walk_newest, walk_values};
use super::{Error, Interval, State};
use crate::backend::{Family, View};

/// Serves a range request. Only `revision` is set in the header.
///
/// # Errors
/// Compacted, FutureRevision, or a store error.
pub fn range(view: &dyn View, state: &State, request: &pb::RangeRequest) -> Result<pb::RangeResponse, Error> {
    range_counting(view, state, request, true, usize::MAX)
}

/// Like [`range`], but `count` is only the number of keys that were read: for pages whose total is known or not needed.
///
/// # Errors
/// Same as [`range`].
pub fn range_uncounted(view: &dyn View, state: &State, request: &pb::RangeRequest) -> Result<pb::RangeResponse, Error> {
    range_counting(view, state, request, false, usize::MAX)
}

/// Like [`range`], but the response may be truncated, which sets `more`. It ends when it holds `bytes_max`, or when
/// there is no memory for another key. Unless `total` is set, `count` is only the number of keys that were read.
///
/// # Errors
/// Same as [`range`], but `NoRoom` only if not even one key fits in memory.
pub fn range_part(
    view: &dyn View,
    state: &State,
    request: &pb::RangeRequest,
    bytes_max: usize,
    total: bool,
) -> Result<pb::RangeResponse, Error> {
    range_counting(view, state, request, total, bytes_max)
}

fn range_counting(
    view: &dyn View,
    state: &State,
    request: &pb::RangeRequest,
    total: bool,
    bytes_max: usize,
) -> Result<pb::RangeResponse, Error> {
    let revision = state.readable(request.revision)?;
    let interval = Interval::new(&request.key, &request.range_end);
    let header = Some(pb::ResponseHeader { revision: state.revision, ..Default::default() });
    if request.count_only {
        let count = count(view, state, &interval, revision)?;
        return Ok(pb::RangeResponse { header, count: to_count(count), ..Default::default() });
    }
    let limit = usize::try_from(request.limit).unwrap_or(0);
    let fetch_max = fetch_max(request);
    let mut picked = Picked::new(view, request, bytes_max);
    match reads_values(request) {
        true => fetch(view, state, &interval, revision, fetch_max, &mut picked)?,
        false => fetch_without_values(view, state, &interval, revision, fetch_max, &mut picked)?,
    }
    let Picked { mut kvs, passed: mut found, is_cut, .. } = picked;
    if total && (found == fetch_max || is_cut) && interval.as_point().is_none() {
        let last = &kvs.last().expect("a read that ends early has a key").key;
        found += count(view, state, &interval.after(last), revision)?;
    }
    sort(&mut kvs, request);
    let is_beyond = limit > 0 && kvs.len() > limit;
    if is_beyond {
        kvs.truncate(limit);
    }
    if request.keys_only {
        kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
    }
    Ok(pb::RangeResponse { header, kvs, more: is_beyond || is_cut, count: to_count(found) })
}

pub(crate) fn to_count(keys: usize) -> i64 {
    i64::try_from(keys).expect("fewer than 2^63 keys")
}

/// The number of keys to read: one more than requested, to know whether there are more.
pub(crate) fn fetch_max(request: &pb::RangeRequest) -> usize {
    match usize::try_from(request.limit) {
        Ok(limit) if limit > 0 && !reads_all(request) => limit.saturating_add(1),
        _ => usize::MAX,
    }
}

pub(crate) fn reads_values(request: &pb::RangeRequest) -> bool {
    !request.keys_only || request.sort_target == SortTarget::Value as i32
}

/// If a request has a sort target but no order, the read treats it as unsorted, although the result is sorted later. This is etcd's rule.
pub(crate) fn reads_all(request: &pb::RangeRequest) -> bool {
    let default_order = request.sort_order == SortOrder::None as i32
        || request.sort_target == SortTarget::Key as i32 && request.sort_order == SortOrder::Ascend as i32;
    !default_order || has_filters(request)
}

pub(crate) fn has_filters(request: &pb::RangeRequest) -> bool {
    let filters =
        [request.min_mod_revision, request.max_mod_revision, request.min_create_revision, request.max_create_revision];
    filters != [0; 4]
}

/// Whether the read may keep fewer keys than it visits (`Picked`). The selection is known only after they are read.
pub(crate) fn picks(request: &pb::RangeRequest) -> bool {
    has_filters(request) || request.limit > 0 && reads_all(request)
}

/// The filters of the request; bounds are inclusive, 0 = off.
fn is_wanted(kv: &KeyValue, request: &pb::RangeRequest) -> bool {
    let within = |value: i64, min: i64, max: i64| (min == 0 || value >= min) && (max == 0 || value <= max);
    within(kv.mod_revision, request.min_mod_revision, request.max_mod_revision)
        && within(kv.create_revision, request.min_create_revision, request.max_create_revision)
}

/// Selects the keys of a response while a read visits them, so that only the selected keys need memory.
struct Picked<'a> {
    view: &'a dyn View,
    request: &'a pb::RangeRequest,
    /// The number of keys to keep: one more than requested, to know whether there are more.
    keys_max: usize,
    /// The response may be truncated once it holds this many bytes; `usize::MAX` = it must be complete.
    bytes_max: usize,
    /// Whether the response was truncated before the last visited key.
    is_cut: bool,
    /// In key order, until there were too many and they were sorted as requested.
    kvs: Vec<KeyValue>,
    /// Number of visited keys, including those that the filters exclude, but not the key at which the response was
    /// truncated.
    passed: usize,
    /// The current size of `kvs` in bytes.
    held: usize,
    /// The peak size of `kvs`, which is the amount reserved from the view.
    admitted: usize,
}

impl<'a> Picked<'a> {
    /// `kvs` may exceed `keys_max` by this fraction before it is sorted and truncated, because sorting after each key
    /// would be slow.
    const BEYOND_DIVISOR: usize = 8;

    fn new(view: &'a dyn View, request: &'a pb::RangeRequest, bytes_max: usize) -> Picked<'a> {
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0);
        let keys_max = limit.map_or(usize::MAX, |limit| limit.saturating_add(1));
        Picked { view, request, keys_max, bytes_max, is_cut: false, kvs: Vec::new(), passed: 0, held: 0, admitted: 0 }
    }

    /// Whether to visit another key, given the limit on visits.
    fn wants_more(&self, visits_max: usize) -> bool {
        self.passed < visits_max && !self.is_cut
    }

    /// Adds the next visited key, unless the response is truncated before it.
    fn pass(&mut self, kv: KeyValue) -> Result<(), Error> {
        if !is_wanted(&kv, self.request) {
            self.passed += 1;
            return Ok(());
        }
        let held = self.held + held_bytes(&kv);
        let is_long = self.held >= self.bytes_max;
        if is_long || (held > self.admitted && !self.view.admits(held - self.admitted)) {
            if self.bytes_max == usize::MAX || self.kvs.is_empty() {
                return Err(Error::NoRoom);
            }
            self.is_cut = true;
            return Ok(());
        }
        self.passed += 1;
        self.held = held;
        self.admitted = self.admitted.max(held);
        self.kvs.push(kv);
        if self.kvs.len() > self.keys_max.saturating_add(self.keys_max / Self::BEYOND_DIVISOR) {
            // The stable sort keeps equal elements in key order, because later keys are appended after them.
            sort(&mut self.kvs, self.request);
            let dropped: usize = self.kvs.drain(self.keys_max..).map(|kv| held_bytes(&kv)).sum();
            self.held -= dropped;
        }
        Ok(())
    }
}

fn held_bytes(kv: &KeyValue) -> usize {
    size_of::<KeyValue>() + kv.key.len() + kv.value.len()
}

/// Equal elements stay in key order in both directions.
fn sort(kvs: &mut [KeyValue], request: &pb::RangeRequest) {
    let compare: fn(&KeyValue, &KeyValue) -> Ordering = match SortTarget::try_from(request.sort_target) {
        Ok(SortTarget::Key) => |a, b| a.key.cmp(&b.key),
        Ok(SortTarget::Version) => |a, b| a.version.cmp(&b.version),
        Ok(SortTarget::Create) => |a, b| a.create_revision.cmp(&b.create_revision),
        Ok(SortTarget::Mod) => |a, b| a.mod_revision.cmp(&b.mod_revision),
        Ok(SortTarget::Value) => |a, b| a.value.cmp(&b.value),
        // Validation has already rejected this.
        Err(_) => return,
    };
    if request.sort_order == SortOrder::Descend as i32 {
        kvs.sort_by(|a, b| compare(b, a));
    } else if request.sort_target != SortTarget::Key as i32 {
        kvs.sort_by(compare);
    }
}

/// The number of live keys in the interval at `revision`, which must be readable.
///
/// # Errors
/// A store error.
pub fn count(view: &dyn View, state: &State, interval: &Interval, revision: i64) -> Result<usize, Error> {
    if interval.as_point().is_some() || interval.is_empty() {
        return count_each(view, state, interval, revision);
    }
    let (lower, upper) = interval.keys_bounds();
    if let Some(keys) = view.count(&lower, upper.as_deref(), revision) {
        return Ok(keys);
    }
    let keys = match count_back(view, state, interval, revision)? {
        Some(keys) => keys,
        None => count_each(view, state, interval, revision)?,
    };
    view.visited(keys);
    Ok(keys)
}

/// Counts the current keys and reverts the changes since `revision`. This avoids reading values, which may total
/// gigabytes. `None` if there are more changes than keys.
fn count_back(view: &dyn View, state: &State, interval: &Interval, revision: i64) -> Result<Option<usize>, Error> {
    let now = to_count(count_each(view, state, interval, state.revision)?);
    // Each revision has at least one change.
    if state.revision - revision > now {
        return Ok(None);
    }
    let (mut keys, mut changes) = (now, 0);
    let came_to_end = walk_changes(view, revision, state.revision, |_, key, change| {
        if interval.contains(key) {
            keys -= i64::from(change);
        }
        changes += 1;
        changes <= now
    })?;
    Ok(usize::try_from(keys).ok().filter(|_| came_to_end))
}

/// Like [`count`], but visits the keys.
pub(crate) fn count_each(view: &dyn View, state: &State, interval: &Interval, revision: i64) -> Result<usize, Error> {
    let mut count = 0;
    if revision == state.revision {
        walk_keys(view, interval, |_, _| {
            count += 1;
            Ok(true)
        })?;
    } else {
        walk_values(view, interval, revision, |_, _| {
            count += 1;
            Ok(true)
        })?;
    }
    Ok(count)
}

/// Feeds `picked` at most `keys_max` keys with their values, in key order.
fn fetch(
    view: &dyn View,
    state: &State,
    interval: &Interval,
    revision: i64,
    keys_max: usize,
    picked: &mut Picked<'_>,
) -> Result<(), Error> {
    if let Some(key) = interval.as_point() {
        let kv = if revision == state.revision { current(view, key)? } else { value_at(view, key, revision)? };
        return kv.map_or(Ok(()), |kv| picked.pass(kv));
    }
    let visit = |row_key: &[u8], value: &[u8]| {
        if let Some(kv) = decode_value(row_key, Bytes::copy_from_slice(value))? {
            picked.pass(kv)?;
        }
        Ok(picked.wants_more(keys_max))
    };
    match revision == state.revision {
        true => walk_newest(view, interval, visit),
        false => walk_values(view, interval, revision, visit),
    }
}

/// Like `fetch`, but without values.
fn fetch_without_values(
    view: &dyn View,
    state: &State,
    interval: &Interval,
    revision: i64,
    keys_max: usize,
    picked: &mut Picked<'_>,
) -> Result<(), Error> {
    walk_bare(view, state, interval, revision, |key, kv| {
        picked.pass(KeyValue { key: Bytes::copy_from_slice(key), ..kv })?;
        Ok(picked.wants_more(keys_max))
    })
}

/// The row in `keys` of an existing key, at the newest revision of the view.
///
/// # Errors
/// A store error.
pub fn lookup(view: &dyn View, key: &[u8]) -> Result<Option<KeyRow>, Error> {
    view.get(Family::Keys, key)?.map(|value| KeyRow::decode(key, &value)).transpose()
}

/// The newest version of a key, if the key exists.
pub(crate) fn current(view: &dyn View, key: &[u8]) -> Result<Option<KeyValue>, Error> {
    match lookup(view, key)? {
        Some(row) => Ok(Some(version(view, key, &row)?)),
        None => Ok(None),
    }
}

/// The version of a key that its row in `keys` refers to.
pub(crate) fn version(view: &dyn View, key: &[u8], row: &KeyRow) -> Result<KeyValue, Error> {
    let value = stored(view, key, row)?;
    KeyValue::decode(value)
        .map_err(|_| Error::malformed(Family::Values, &keys::values_key(key, row.modified), "it is not a KeyValue"))
}

/// Like `version`, but returns the stored bytes: a KeyValue in wire format.
pub(crate) fn stored(view: &dyn View, key: &[u8], row: &KeyRow) -> Result<Bytes, Error> {
    let row_key = keys::values_key(key, row.modified);
    if let Some(value) = view.recent_value(&row_key) {
        return Ok(value);
    }
    let value = view.get(Family::Values, &row_key)?.filter(|value| !value.is_empty());
    value.ok_or_else(|| Error::malformed(Family::Values, &row_key, "it is missing although the key exists"))
}

/// The version of a key at a main revision, also below the watermark (for `prev_kv` of watches). `None` if the key did not exist then.
///
/// # Errors
/// A store error.
pub fn value_at(view: &dyn View, key: &[u8], revision: i64) -> Result<Option<KeyValue>, Error> {
    let mut lower = keys::values_prefix(key);
    lower.extend_from_slice(&newest_at(revision));
    let mut cursor = view.cursor(Family::Values, &lower, Some(&keys::values_after(key)))?;
    match cursor.next()? {
        Some(row) => decode_value(row.key, Bytes::copy_from_slice(row.value)),
        None => Ok(None),
    }
}
