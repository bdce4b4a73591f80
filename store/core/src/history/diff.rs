//! Compares a key range at two revisions. Each key is reported at its first change, so the cost depends on the number of changes and not
//! on the number of keys, and a page needs no memory of earlier pages.

use bytes::Bytes;
use quorate_api::admin::{CommitFilter, DiffRequest, DiffResponse, KeyDiff, LaterChange};
use quorate_api::mvccpb::KeyValue;

use super::commits::Commits;
use super::log::{Found, Page, PageLimits, Scan};
use super::{Error, Readable};
use crate::backend::{Cursor, Family, Row, View};
use crate::mvcc::rows::decode_value;
use crate::mvcc::{self, Interval, Revision, keys};

/// Serves `History.Diff`.
///
/// # Errors
/// The revisions cannot be read, or a store error.
pub fn diff(
    view: &dyn View,
    readable: Readable,
    request: &DiffRequest,
    limits: PageLimits,
) -> Result<DiffResponse, Error> {
    let (from, to) = readable.check_period(request.from_revision, request.to_revision)?;
    let interval = Interval::new(&request.key, &request.range_end);
    let mut comparer = Comparer {
        values: view.cursor(Family::Values, keys::APPLIED_KEY, None).map_err(mvcc::Error::from)?,
        commits: Commits::new(view)?,
        filter: request.filter.clone().unwrap_or_default(),
        from,
        to,
    };
    let scan = Scan { interval, after: from, until: to, start: request.start, newest_first: false };
    let mut keys = Vec::new();
    let next = scan.run(&mut Page::new(view, limits, request.limit), |page, found| {
        if let Some(diff) = comparer.compare(&found)? {
            page.add(&diff)?;
            keys.push(diff);
        }
        Ok(())
    })?;
    Ok(DiffResponse { to_revision: to, keys, next })
}

/// A version of a key; `kv` is `None` for a tombstone.
struct Version {
    at: Revision,
    kv: Option<KeyValue>,
}

/// The version in a row, if it belongs to the key with this prefix.
fn version(prefix: &[u8], row: Option<Row<'_>>) -> Result<Option<Version>, mvcc::Error> {
    let Some(row) = row.filter(|row| row.key.starts_with(prefix)) else { return Ok(None) };
    let kv = decode_value(row.key, Bytes::copy_from_slice(row.value))?;
    Ok(Some(Version { at: keys::split_values_key(row.key)?.1, kv }))
}

struct Comparer<'v> {
    values: Box<dyn Cursor + 'v>,
    commits: Commits<'v>,
    filter: CommitFilter,
    from: i64,
    to: i64,
}

impl Comparer<'_> {
    fn selects(&mut self, revision: i64) -> Result<bool, mvcc::Error> {
        Ok(revision > self.from && (self.filter.is_empty() || self.filter.matches(&self.commits.commit(revision)?)))
    }

    /// The difference of a key, if this is its first selected change.
    fn compare(&mut self, change: &Found<'_>) -> Result<Option<KeyDiff>, mvcc::Error> {
        if !self.selects(change.at.main)? || change.replaced.map_or(Ok(false), |replaced| self.selects(replaced))? {
            return Ok(None);
        }
        let (prefix, row_key) = (keys::values_prefix(change.key), keys::values_key(change.key, change.at));
        let missing =
            || mvcc::Error::malformed(Family::Values, &row_key, "it is missing although the log refers to it");
        self.values.seek(&row_key)?;
        let mut older = version(&prefix, self.values.next()?)?;
        let before = older.as_ref().and_then(|version| version.kv.clone());
        while let Some(Version { at, .. }) = older.filter(|version| version.at.main > self.from) {
            if self.selects(at.main)? {
                return Ok(None);
            }
            older = version(&prefix, self.values.next()?)?;
        }
        let newest = version(&prefix, self.values.seek(&prefix)?)?.ok_or_else(missing)?;
        let mut after = match newest.at.main <= self.to {
            true => Version { at: newest.at, kv: newest.kv.clone() },
            false => {
                let at_end = [&prefix[..], &keys::newest_at(self.to)].concat();
                version(&prefix, self.values.seek(&at_end)?)?.ok_or_else(missing)?
            }
        };
        while !self.selects(after.at.main)? {
            after = version(&prefix, self.values.next()?)?.ok_or_else(missing)?;
        }
        let (mut at, mut interleaved) = (after.at, false);
        while !self.filter.is_empty() && !interleaved && at > change.at {
            at = version(&prefix, self.values.next()?)?.ok_or_else(missing)?.at;
            interleaved = !self.selects(at.main)?;
        }
        let content = |kv: &Option<KeyValue>| kv.as_ref().map(|kv| (kv.value.clone(), kv.lease));
        if content(&before) == content(&after.kv) {
            return Ok(None);
        }
        let (revision, commit) = (after.at.main, Some(self.commits.commit(after.at.main)?));
        let later = match newest.at > after.at {
            true => {
                let commit = Some(self.commits.commit(newest.at.main)?);
                Some(LaterChange { revision: newest.at.main, commit, kv: newest.kv })
            }
            false => None,
        };
        let key = Bytes::copy_from_slice(change.key);
        Ok(Some(KeyDiff { key, before, after: after.kv, revision, commit, later, interleaved }))
    }
}
