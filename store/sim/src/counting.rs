//! Index-based key counts, like the server's `count_index`. The index lags behind writes and is discarded with its
//! database.

use std::cell::Cell;

use bytes::Bytes;
use quorate_core::backend::{self, Cursor, Family, View};
use quorate_core::log::Index;
use quorate_core::memory::Memory;
use quorate_core::mvcc::{CountIndex, CountLimits, State};

/// Small limits, because a run has few keys and revisions.
const LIMITS: CountLimits = CountLimits { block_keys: 2, versions_max: 8, bytes_max: 1 << 20 };
/// The index is updated after entries whose number is a multiple of this.
const FOLLOWS_EVERY: Index = 5;

/// The index of one database.
#[derive(Default)]
pub struct Counting {
    /// `None` before the first update, and after corrupt rows were found.
    index: Option<CountIndex>,
    /// Whether the index has served a count.
    was_used: Cell<bool>,
}

impl Counting {
    /// Reports that everything up to this entry is written.
    pub fn wrote(&mut self, rows: &Memory, applied: Index) {
        if applied.is_multiple_of(FOLLOWS_EVERY) {
            self.index = CountIndex::renew(self.index.as_ref(), rows, LIMITS).ok().flatten();
        }
    }

    /// The rows of the database, for reads.
    pub fn view<'a>(&'a self, rows: &'a Memory) -> Counted<'a> {
        Counted { rows, counting: self }
    }

    /// Whether the index has served a count since the last call.
    pub fn take_used(&self) -> bool {
        self.was_used.take()
    }
}

/// See [`Counting::view`].
pub struct Counted<'a> {
    rows: &'a Memory,
    counting: &'a Counting,
}

impl View for Counted<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, backend::Error> {
        self.rows.get(family, key)
    }

    fn cursor(
        &self,
        family: Family,
        lower: &[u8],
        upper: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + '_>, backend::Error> {
        self.rows.cursor(family, lower, upper)
    }

    fn count(&self, lower: &[u8], upper: Option<&[u8]>, revision: i64) -> Option<usize> {
        let (index, state) = (self.counting.index.as_ref()?, State::load(self.rows).ok()?);
        let count = index.count(self.rows, &state, (lower, upper), revision).ok()??;
        self.counting.was_used.set(true);
        Some(count.keys)
    }
}
