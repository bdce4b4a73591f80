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
pub struct Paced<'a> {
    view: &'a Snapshot,
    store: &'a Store,
    rest: fn(&Store) -> u32,
}

impl<'a> Paced<'a> {
    /// `rest` is called before each sleep, and returns its length as a multiple of the preceding work.
    pub fn new(view: &'a Snapshot, store: &'a Store, rest: fn(&Store) -> u32) -> Paced<'a> {
        Paced { view, store, rest }
    }

    /// Whether the result is no longer needed, because the member is stopping or the database was replaced.
    pub fn is_over(&self) -> bool {
        self.store.0.inbox.is_closed() || self.view.is_replaced()
    }
}

impl View for Paced<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.view.get(family, key)
    }

    fn cursor(&self, family: Family, lower: &[u8], upper: Option<&[u8]>) -> Result<Box<dyn Cursor + '_>, Error> {
        let rows = self.view.cursor(family, lower, upper)?;
        Ok(Box::new(PacedRows { rows, family, view: self, left: ROWS, since: Instant::now() }))
    }
}

struct PacedRows<'a> {
    rows: Box<dyn Cursor + 'a>,
    family: Family,
    view: &'a Paced<'a>,
    /// Rows until the next sleep.
    left: u32,
    since: Instant,
}

impl PacedRows<'_> {
    fn pace(&mut self) -> Result<(), Error> {
        self.left -= 1;
        if self.left == 0 {
            let rest = self.since.elapsed() * (self.view.rest)(self.view.store);
            std::thread::sleep(rest.min(SLEEP_MAX));
            (self.left, self.since) = (ROWS, Instant::now());
            if self.view.is_over() {
                let reason = "the member is stopping, or its database was replaced".to_owned();
                return Err(Error { operation: "cursor", family: self.family.name(), reason });
            }
        }
        Ok(())
    }
}

impl Cursor for PacedRows<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, Error> {
        self.pace()?;
        self.rows.seek(key)
    }

    fn seek_back(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, Error> {
        self.pace()?;
        self.rows.seek_back(key)
    }

    fn next(&mut self) -> Result<Option<Row<'_>>, Error> {
        self.pace()?;
        self.rows.next()
    }

    fn back(&mut self) -> Result<Option<Row<'_>>, Error> {
        self.pace()?;
        self.rows.back()
    }
}
