//! The part of the history that the state machine holds in memory: the newest block of commits, the purge watermark, and the retention.

use bytes::{Buf, BufMut, Bytes};

use super::block::{AFTER_PREFIX, Author, Block, PREFIX, row_key};
use super::commits::Commits;
use super::settings::RetentionSettings;
use crate::backend::{Family, RowRange, View};
use crate::log::Index;
use crate::mvcc::Error;
use crate::mvcc::rows::{FORMAT, body};

const PURGED_KEY: &[u8] = b"hp";
const PURGE_INDEX_KEY: &[u8] = b"hs";

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct HistoryState {
    newest: Option<Block>,
    /// Whether `newest` has changed since it was stored.
    is_dirty: bool,
    /// No member retains history below this revision; 0 if there was no purge.
    purged: i64,
    pub settings: RetentionSettings,
}

/// The Raft index of the last purge; 0 if there was none at feature level 13.
///
/// # Errors
/// A store error.
pub fn purge_index(view: &dyn View) -> Result<Index, Error> {
    let Some(value) = view.get(Family::Meta, PURGE_INDEX_KEY)? else { return Ok(0) };
    Ok(body(Family::Meta, PURGE_INDEX_KEY, &value, 8)?.get_u64())
}

pub(crate) fn purge_index_row(index: Index) -> (Bytes, Bytes) {
    (Bytes::from_static(PURGE_INDEX_KEY), [&[FORMAT][..], &index.to_be_bytes()].concat().into())
}

pub(super) fn load_purged(view: &dyn View) -> Result<i64, Error> {
    let Some(value) = view.get(Family::Meta, PURGED_KEY)? else { return Ok(0) };
    Ok(body(Family::Meta, PURGED_KEY, &value, 8)?.get_i64())
}

impl HistoryState {
    pub const ROWS: [RowRange; 2] = [
        RowRange { family: Family::Meta, lower: &PREFIX, upper: Some(&AFTER_PREFIX) },
        RowRange { family: Family::Meta, lower: PURGED_KEY, upper: Some(b"hq") },
    ];

    pub fn load(view: &dyn View) -> Result<HistoryState, Error> {
        let newest = Commits::new(view)?.block_until(i64::MAX)?;
        Ok(HistoryState {
            newest,
            is_dirty: false,
            purged: load_purged(view)?,
            settings: RetentionSettings::load(view)?,
        })
    }

    /// The newest revision that has a record; 0 if there is none.
    pub fn recorded(&self) -> i64 {
        self.newest.as_ref().map_or(0, Block::last)
    }

    pub fn purged(&self) -> i64 {
        self.purged
    }

    /// Raises the purge watermark, and returns its row.
    pub fn purge(&mut self, revision: i64) -> (Bytes, Bytes) {
        self.purged = self.purged.max(revision);
        let mut value = vec![FORMAT];
        value.put_i64(self.purged);
        (Bytes::from_static(PURGED_KEY), value.into())
    }

    /// Records a revision above `recorded`. If it starts a new block, returns the row of the previous one, unless that is stored.
    pub fn record(
        &mut self,
        revision: i64,
        time_ms: i64,
        author: &Author<'_>,
        replaced_bytes: u64,
    ) -> Option<(Bytes, Bytes)> {
        let time_ms = time_ms.max(self.newest.as_ref().map_or(0, Block::last_time_ms));
        let mut closed = None;
        if self.newest.as_ref().is_none_or(|block| block.is_full() || block.last() + 1 != revision) {
            closed = self.take_change();
            self.newest = Some(Block::new(revision, self.newest.as_ref().map_or(0, Block::replaced_after)));
        }
        self.newest.as_mut()?.push(time_ms, author, replaced_bytes);
        self.is_dirty = true;
        closed
    }

    /// The row of the newest block, if it has changed since the last call.
    pub fn take_change(&mut self) -> Option<(Bytes, Bytes)> {
        let block = self.newest.as_ref().filter(|_| std::mem::take(&mut self.is_dirty))?;
        let key = row_key(block.first);
        let mut row = Vec::with_capacity(key.len() + block.bytes_max());
        row.put_slice(&key);
        block.encode(&mut row);
        let mut value = Bytes::from(row);
        Some((value.split_to(key.len()), value))
    }
}
