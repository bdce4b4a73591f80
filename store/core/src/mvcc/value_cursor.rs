//! Looks up many rows of `values` with one cursor, for scans that follow `log`.
//!
//! Keys that were written consecutively are often adjacent, so the cursor tries the next row before it seeks. In
//! RocksDB, a seek reads a block of every level.

use super::{Error, keys};
use crate::backend::{Cursor, Family, Row, View};

pub(super) struct ValueCursor<'v> {
    rows: Box<dyn Cursor + 'v>,
    /// The key of the cursor's row. Empty if there is none.
    position: Vec<u8>,
    /// Lookups since a step last reached its target. Steps are tried with exponential backoff, because a useless one
    /// may read a large value.
    misses: u8,
    seeks: usize,
}

impl<'v> ValueCursor<'v> {
    pub fn new(view: &'v dyn View) -> Result<ValueCursor<'v>, Error> {
        let rows = view.cursor(Family::Values, keys::APPLIED_KEY, None)?;
        Ok(ValueCursor { rows, position: Vec::new(), misses: 0, seeks: 0 })
    }

    /// The number of lookups that needed a seek.
    pub fn seeks(&self) -> usize {
        self.seeks
    }

    /// Calls `read` with the first row at or after `target`.
    pub fn read<T>(
        &mut self,
        target: &[u8],
        read: impl FnOnce(Option<Row<'_>>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let is_ahead = !self.position.is_empty() && self.position[..] < *target;
        let next = if is_ahead && self.misses.count_ones() <= 1 { self.rows.next()? } else { None };
        let row = if next.is_some_and(|row| row.key >= target) {
            self.misses = 0;
            next
        } else {
            (self.misses, self.seeks) = (self.misses.wrapping_add(1), self.seeks + 1);
            self.rows.seek(target)?
        };
        row.map_or(&[][..], |row| row.key).clone_into(&mut self.position);
        read(row)
    }
}
