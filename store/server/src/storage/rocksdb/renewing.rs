//! A cursor for long scans, which reopens its RocksDB iterator from time to time.
//!
//! An iterator pins the memtables and the files that existed when it was opened. During a scan of many minutes,
//! compactions can replace all files, and the database would then need twice its disk space. A snapshot pins only the
//! rows that it shows, so a new iterator of the same snapshot continues with the same rows.

use std::time::{Duration, Instant};

use quorate_core::backend::{Cursor, Error, Row};

/// The age at which an iterator is reopened. That costs one seek.
pub(super) const AGE_MAX: Duration = Duration::from_secs(1);
/// The clock is read once in this many moves.
const CLOCK_MOVES: u32 = 16;

/// `open` must return cursors over the same rows.
pub(super) struct Renewing<'a, F> {
    open: F,
    rows: Box<dyn Cursor + 'a>,
    opened: Instant,
    age_max: Duration,
    moves: u32,
}

impl<'a, F: Fn() -> Box<dyn Cursor + 'a>> Renewing<'a, F> {
    pub(super) fn new(open: F, age_max: Duration) -> Self {
        Renewing { rows: open(), open, opened: Instant::now(), age_max, moves: 0 }
    }

    /// Makes a move. If the iterator is too old, a new one continues from the row that the move has reached.
    fn step(
        &mut self,
        step: impl for<'c> FnOnce(&'c mut (dyn Cursor + 'a)) -> Result<Option<Row<'c>>, Error>,
    ) -> Result<Option<Row<'_>>, Error> {
        self.moves = self.moves.wrapping_add(1);
        if !self.moves.is_multiple_of(CLOCK_MOVES) || self.opened.elapsed() < self.age_max {
            return step(self.rows.as_mut());
        }
        let Some(key) = step(self.rows.as_mut())?.map(|row| row.key.to_vec()) else { return Ok(None) };
        (self.rows, self.opened) = ((self.open)(), Instant::now());
        self.rows.seek(&key)
    }
}

impl<'a, F: Fn() -> Box<dyn Cursor + 'a>> Cursor for Renewing<'a, F> {
    fn seek(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, Error> {
        self.step(|rows| rows.seek(key))
    }

    fn seek_back(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, Error> {
        self.step(|rows| rows.seek_back(key))
    }

    fn next(&mut self) -> Result<Option<Row<'_>>, Error> {
        self.step(|rows| rows.next())
    }

    fn back(&mut self) -> Result<Option<Row<'_>>, Error> {
        self.step(|rows| rows.back())
    }
}
