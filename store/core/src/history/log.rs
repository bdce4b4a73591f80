//! Lists the changes of a key range in pages, each of which reads a bounded number of rows.

use bytes::Bytes;
use prost::Message;
use quorate_api::admin::key_change::Kind;
use quorate_api::admin::{ChangeId, KeyChange, LogRequest, LogResponse};
use quorate_api::mvccpb::KeyValue;

use super::commits::Commits;
use super::{Error, Readable};
use crate::backend::{Family, View};
use crate::mvcc::rows::decode_value;
use crate::mvcc::{self, Interval, LogKind, LogRow, Revision, keys};

/// Limits after which a page ends. It always makes progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PageLimits {
    /// Changes that are examined, whether or not they are returned.
    pub rows: usize,
    pub items: usize,
    pub bytes: usize,
}

/// What remains of a page's limits.
pub(super) struct Page<'v> {
    view: &'v dyn View,
    left: PageLimits,
}

impl<'v> Page<'v> {
    /// `limit` is that of the request; 0 if it has none.
    pub fn new(view: &'v dyn View, limits: PageLimits, limit: u32) -> Page<'v> {
        let items = if limit == 0 { limits.items } else { limits.items.min(limit as usize) };
        Page { view, left: PageLimits { items, ..limits } }
    }

    /// Counts an item, and reserves its memory.
    pub fn add<M: Message>(&mut self, item: &M) -> Result<(), mvcc::Error> {
        let bytes = size_of::<M>() + item.encoded_len();
        (self.left.items, self.left.bytes) = (self.left.items - 1, self.left.bytes.saturating_sub(bytes));
        if self.view.admits(bytes) { Ok(()) } else { Err(mvcc::Error::NoRoom) }
    }

    /// Counts a row, unless the page is full.
    fn takes_row(&mut self) -> bool {
        let PageLimits { rows, items, bytes } = self.left;
        self.left.rows = rows.saturating_sub(1);
        rows > 0 && items > 0 && bytes > 0
    }
}

/// The changes that a page visits.
pub(super) struct Scan {
    pub interval: Interval,
    pub after: i64,
    pub until: i64,
    pub start: Option<ChangeId>,
    pub newest_first: bool,
}

/// A change without its values.
pub(super) struct Found<'a> {
    pub at: Revision,
    pub key: &'a [u8],
    pub kind: Kind,
    /// The revision of the version that it replaced, if that is known without a lookup.
    pub replaced: Option<i64>,
}

fn id(at: Revision) -> ChangeId {
    ChangeId { revision: at.main, index: u32::try_from(at.sub).expect("a row key has 32 bits for the sub-revision") }
}

impl Scan {
    /// Visits changes until the page is full, and returns where the next page starts.
    pub fn run(
        &self,
        page: &mut Page<'_>,
        mut visit: impl FnMut(&mut Page<'_>, Found<'_>) -> Result<(), mvcc::Error>,
    ) -> Result<Option<ChangeId>, mvcc::Error> {
        let (mut first, mut last) = (Revision::new(self.after + 1, 0), Revision::new(self.until, u32::MAX.into()));
        match self.start.map(|start| Revision::new(start.revision, start.index.into())) {
            Some(start) if self.newest_first => last = last.min(start),
            Some(start) => first = first.max(start),
            None => {}
        }
        if first > last || self.interval.is_empty() {
            return Ok(None);
        }
        let (view, point) = (page.view, self.interval.as_point());
        // The versions of one key are adjacent in `values`, newest first, so `log` need not be searched for them.
        let (family, lower, mut upper, is_forward) = match point {
            Some(key) => (Family::Values, keys::values_key(key, last), keys::values_key(key, first), self.newest_first),
            None => (Family::Log, keys::log_key(first).to_vec(), keys::log_key(last).to_vec(), !self.newest_first),
        };
        upper.push(0);
        let mut rows = view.cursor(family, &lower, Some(&upper))?;
        while let Some(row) = if is_forward { rows.next()? } else { rows.back()? } {
            let found = match point {
                Some(key) => {
                    let kind = match decode_value(row.key, Bytes::copy_from_slice(row.value))? {
                        None => Kind::Delete,
                        Some(KeyValue { version: 1, .. }) => Kind::Create,
                        Some(_) => Kind::Update,
                    };
                    Found { at: keys::split_values_key(row.key)?.1, key, kind, replaced: None }
                }
                None => {
                    let log = LogRow::decode(row.key, row.value)?;
                    let kind = match log.kind {
                        LogKind::Create => Kind::Create,
                        LogKind::Update => Kind::Update,
                        LogKind::Delete => Kind::Delete,
                    };
                    let replaced = log.superseded.filter(|row| row.row_bytes > 0).map(|row| row.revision.main);
                    Found { at: keys::read_log_key(row.key)?, key: log.key, kind, replaced }
                }
            };
            if !page.takes_row() {
                return Ok(Some(id(found.at)));
            }
            if self.interval.contains(found.key) {
                visit(page, found)?;
            }
        }
        Ok(None)
    }
}

/// Serves `History.Log`.
///
/// # Errors
/// The revisions cannot be read, or a store error.
pub fn log(
    view: &dyn View,
    readable: Readable,
    request: &LogRequest,
    limits: PageLimits,
) -> Result<LogResponse, Error> {
    // The sweep may have passed the start of the period while the earlier pages were read.
    let resumed = request.start.filter(|_| !request.newest_first).map(|start| start.revision.saturating_sub(1).max(1));
    let after = resumed.unwrap_or(if request.after_revision == 0 { readable.oldest } else { request.after_revision });
    let (after, until) = readable.check_period(after, request.until_revision)?;
    let interval = Interval::new(&request.key, &request.range_end);
    let scan = Scan { interval, after, until, start: request.start, newest_first: request.newest_first };
    let (filter, mut commits, mut changes) =
        (request.filter.clone().unwrap_or_default(), Commits::new(view)?, Vec::new());
    let next = scan.run(&mut Page::new(view, limits, request.limit), |page, Found { at, key, kind, .. }| {
        let commit = commits.commit(at.main)?;
        if !filter.matches(&commit) {
            return Ok(());
        }
        let (kv, prev_kv) = if request.with_values { versions(view, key, at)? } else { (None, None) };
        let key = Bytes::copy_from_slice(key);
        let change = KeyChange { id: Some(id(at)), key, kind: kind.into(), commit: Some(commit), kv, prev_kv };
        page.add(&change)?;
        changes.push(change);
        Ok(())
    })?;
    Ok(LogResponse { after_revision: after, until_revision: until, changes, next, resets: 0 })
}

/// The key after and before a change.
fn versions(view: &dyn View, key: &[u8], at: Revision) -> Result<(Option<KeyValue>, Option<KeyValue>), mvcc::Error> {
    let mut rows = view.cursor(Family::Values, &keys::values_key(key, at), Some(&keys::values_after(key)))?;
    let mut next = || rows.next()?.map_or(Ok(None), |row| decode_value(row.key, Bytes::copy_from_slice(row.value)));
    Ok((next()?, next()?))
}
