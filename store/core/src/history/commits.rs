//! Finds the commit of a revision, and the revision of a time, in the stored blocks.

use quorate_api::admin::Commit;

use super::Readable;
use super::block::{AFTER_PREFIX, Block, PREFIX, row_key};
use crate::backend::{Cursor, Family, View, WriteBatch};
use crate::mvcc::Error;

/// Reads the blocks of one view.
pub(super) struct Commits<'v> {
    rows: Box<dyn Cursor + 'v>,
    /// The result of the last lookup, and the revisions for which it is the same.
    cached: Option<(Option<Block>, i64, i64)>,
}

impl<'v> Commits<'v> {
    pub fn new(view: &'v dyn View) -> Result<Commits<'v>, Error> {
        Ok(Commits { rows: view.cursor(Family::Meta, &PREFIX, Some(&AFTER_PREFIX))?, cached: None })
    }

    /// The last block that starts at or before a revision.
    pub fn block_until(&mut self, revision: i64) -> Result<Option<Block>, Error> {
        self.rows.seek_back(&row_key(revision))?.map(Block::decode).transpose()
    }

    /// The block with this revision or, if there is none, the next block.
    pub fn block_from(&mut self, revision: i64) -> Result<Option<Block>, Error> {
        match self.block_until(revision)? {
            Some(block) if block.last() >= revision => Ok(Some(block)),
            _ => self.rows.seek(&row_key(revision))?.map(Block::decode).transpose(),
        }
    }

    /// The commit of a revision. Its cause is unknown if it was not recorded.
    pub fn commit(&mut self, revision: i64) -> Result<Commit, Error> {
        if self.cached.as_ref().is_none_or(|(_, from, to)| !(*from..=*to).contains(&revision)) {
            let block = self.block_from(revision)?;
            let (from, to) =
                block.as_ref().map_or((revision, i64::MAX), |block| (block.first.min(revision), block.last()));
            self.cached = Some((block, from, to));
        }
        let block = self.cached.as_ref().and_then(|(block, ..)| block.as_ref());
        Ok(block.and_then(|block| block.commit(revision)).unwrap_or_default())
    }

    /// The last block between two revisions that satisfies `holds`, which must be true up to some block and false after it.
    pub fn last_where(&mut self, from: i64, to: i64, holds: impl Fn(&Block) -> bool) -> Result<Option<Block>, Error> {
        let Some(mut found) = self.block_from(from)?.filter(|block| block.first <= to && holds(block)) else {
            return Ok(None);
        };
        let (mut low, mut high) = (found.last() + 1, to);
        while low <= high {
            let middle = low.midpoint(high);
            match self.block_until(middle)? {
                Some(block) if !holds(&block) => high = block.first - 1,
                block => {
                    found = block.unwrap_or(found);
                    low = middle.max(found.last()) + 1;
                }
            }
        }
        Ok(Some(found))
    }

    /// The last revision from `from` on whose recorded time is at most `time_ms`.
    pub fn last_until(&mut self, from: i64, to: i64, time_ms: i64) -> Result<Option<i64>, Error> {
        let block = self.last_where(from, to, |block| block.last_until(time_ms).is_some())?;
        Ok(block.and_then(|block| block.last_until(time_ms)).filter(|revision| *revision >= from))
    }
}

/// The newest revision at a time. `None` if that revision is not readable, or cannot be told because commit times are missing.
///
/// # Errors
/// A store error.
pub fn revision_at(view: &dyn View, readable: Readable, time_ms: i64) -> Result<Option<i64>, Error> {
    let mut commits = Commits::new(view)?;
    // Revision 1 is the empty store, which has always existed.
    let found = commits.last_until(readable.oldest, readable.newest, time_ms)?.or((readable.oldest == 1).then_some(1));
    let Some(revision) = found else { return Ok(None) };
    let is_certain = revision == readable.newest || commits.commit(revision + 1)?.time_ms > time_ms.max(0);
    Ok(is_certain.then_some(revision))
}

/// The recorded time of the oldest readable revision that has one.
///
/// # Errors
/// A store error.
pub fn oldest_time_ms(view: &dyn View, readable: Readable) -> Result<Option<i64>, Error> {
    let block = Commits::new(view)?.block_from(readable.oldest)?;
    Ok(block.and_then(|block| block.time_ms(readable.oldest.max(block.first))))
}

/// Deletes the blocks that a sweep leaves behind when it advances from one revision to another. The block that starts last up to `to`
/// stays, so the newest block is never deleted.
pub(crate) fn sweep_commits(view: &dyn View, from: i64, to: i64, batch: &mut WriteBatch) -> Result<(), Error> {
    let mut rows = view.cursor(Family::Meta, &PREFIX, Some(&row_key(to.saturating_add(1))))?;
    let mut previous = rows.seek_back(&row_key(from))?.map(|row| row.key.to_vec());
    let mut row = rows.seek(&row_key(from.saturating_add(1)))?;
    while let Some(found) = row {
        if let Some(key) = previous.replace(found.key.to_vec()) {
            batch.delete(Family::Meta, key);
        }
        row = rows.next()?;
    }
    Ok(())
}
