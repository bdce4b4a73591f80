//! Looks up many rows of `values` in key order, for scans that follow `log`.
//!
//! Keys that were written consecutively are often close, so the cursor first tries the next rows. In RocksDB, a seek reads a block of
//! every level, and a point read only the block that has the row.

use super::{Error, keys};
use crate::backend::{Cursor, Family, Row, View};

/// How far the cursor steps toward a target: about one block.
const STEP_BYTES_MAX: usize = 16 << 10;
const STEPS_MAX: usize = 16;

pub(super) struct ValueCursor<'v> {
    view: &'v dyn View,
    rows: Box<dyn Cursor + 'v>,
    /// The key of the cursor's row. Empty if there is none.
    position: Vec<u8>,
    /// Lookups since steps last reached their target. Steps are tried with exponential backoff, because useless ones
    /// may read large values.
    misses: u8,
    jumps: usize,
}

impl<'v> ValueCursor<'v> {
    pub fn new(view: &'v dyn View) -> Result<ValueCursor<'v>, Error> {
        let rows = view.cursor(Family::Values, keys::APPLIED_KEY, None)?;
        Ok(ValueCursor { view, rows, position: Vec::new(), misses: 0, jumps: 0 })
    }

    /// The number of lookups whose row was not the next one.
    pub fn jumps(&self) -> usize {
        self.jumps
    }

    /// Calls `read` with the first row at or after `target`. `should_exist` says that `target` is expected to be a row's key.
    pub fn read<T>(
        &mut self,
        target: &[u8],
        should_exist: bool,
        read: impl FnOnce(Option<Row<'_>>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let tries_steps = |misses: u8| misses.count_ones() <= 1;
        if !self.position.is_empty() && self.position[..] < *target && tries_steps(self.misses) {
            let mut bytes = 0;
            for step in 0..STEPS_MAX {
                let Some(row) = self.rows.next()? else { break };
                if row.key >= target {
                    (self.misses, self.jumps) = (0, self.jumps + usize::from(step > 0));
                    row.key.clone_into(&mut self.position);
                    return read(Some(row));
                }
                bytes += row.value.len();
                if bytes >= STEP_BYTES_MAX {
                    break;
                }
            }
        }
        (self.misses, self.jumps) = (self.misses.wrapping_add(1), self.jumps + 1);
        // The cursor must be here only if the next lookup steps from it.
        if should_exist
            && !tries_steps(self.misses)
            && let Some(value) = self.view.get(Family::Values, target)?
        {
            return read(Some(Row { key: target, value: &value }));
        }
        let row = self.rows.seek(target)?;
        row.map_or(&[][..], |row| row.key).clone_into(&mut self.position);
        read(row)
    }
}
