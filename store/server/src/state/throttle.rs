//! Throttled views for background scans of the whole database. Their cursors sleep most of the time to leave CPU and
//! disk to other work, and fail when the result is no longer needed.

use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::backend::{Cursor, Error, Family, Row, View};

use crate::state::store::Store;
use crate::storage::rocksdb::Snapshot;

/// Rows between two sleeps: about a millisecond of work.
const ROWS: u32 = 2_048;
/// The longest sleep, however slow the disk was.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// A snapshot whose cursors are throttled.
pub struct Throttled<'a> {
    view: &'a Snapshot,
    store: &'a Store,
    rest: fn(&Store) -> u32,
    is_adaptive: bool,
}

impl<'a> Throttled<'a> {
    /// `rest` is called before each sleep, and returns its length as a multiple of the preceding work.
    pub fn new(view: &'a Snapshot, store: &'a Store, rest: fn(&Store) -> u32) -> Throttled<'a> {
        Throttled { view, store, rest, is_adaptive: false }
    }

    /// The same view, but it sleeps only as far as writes are being delayed.
    pub(crate) fn adaptive(self) -> Throttled<'a> {
        Throttled { is_adaptive: true, ..self }
    }

    /// How long to sleep after this much work.
    fn pause(&self, work: Duration) -> Duration {
        let longest = (work * (self.rest)(self.store)).min(SLEEP_MAX);
        if self.is_adaptive { self.store.write_pressure().scale(longest, Instant::now()) } else { longest }
    }

    /// Whether the result is no longer needed, because the member is stopping or the database was replaced.
    pub fn is_over(&self) -> bool {
        self.store.is_stopping() || self.view.is_replaced()
    }
}

impl View for Throttled<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.view.get(family, key)
    }

    fn cursor(&self, family: Family, lower: &[u8], upper: Option<&[u8]>) -> Result<Box<dyn Cursor + '_>, Error> {
        let (mut left, mut since) = (ROWS, Instant::now());
        Ok(throttled(self.view.cursor(family, lower, upper)?, move |_| {
            left -= 1;
            if left == 0 {
                std::thread::sleep(self.pause(since.elapsed()));
                (left, since) = (ROWS, Instant::now());
                if self.is_over() {
                    let reason = "the member is stopping, or its database was replaced".to_owned();
                    return Err(Error { operation: "cursor", family: family.name(), reason });
                }
            }
            Ok(())
        }))
    }
}

/// Wraps a cursor so that `after_move` sees each row. `after_move` may sleep, or cancel the scan with an error.
pub(crate) fn throttled<'a>(
    rows: Box<dyn Cursor + 'a>,
    after_move: impl FnMut(Option<Row<'_>>) -> Result<(), Error> + 'a,
) -> Box<dyn Cursor + 'a> {
    Box::new(ThrottledRows { rows, after_move })
}

struct ThrottledRows<'a, F> {
    rows: Box<dyn Cursor + 'a>,
    after_move: F,
}

impl<F: FnMut(Option<Row<'_>>) -> Result<(), Error>> Cursor for ThrottledRows<'_, F> {
    fn seek(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, Error> {
        let row = self.rows.seek(key)?;
        (self.after_move)(row).map(|()| row)
    }

    fn seek_back(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, Error> {
        let row = self.rows.seek_back(key)?;
        (self.after_move)(row).map(|()| row)
    }

    fn next(&mut self) -> Result<Option<Row<'_>>, Error> {
        let row = self.rows.next()?;
        (self.after_move)(row).map(|()| row)
    }

    fn back(&mut self) -> Result<Option<Row<'_>>, Error> {
        let row = self.rows.back()?;
        (self.after_move)(row).map(|()| row)
    }
}
