//! The number of live keys, stored with every change so that it never has to be counted. It is local to each member,
//! and no decision depends on it.

use bytes::{Buf, BufMut};

use super::rows::{FORMAT, body};
use super::{Error, State};
use crate::backend::{Family, View, WriteBatch};

/// Number of keys to count between cancellation checks.
const KEYS_BETWEEN_CHECKS: u64 = 1_024;

/// The number of live keys at a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyCount {
    pub keys: u64,
    /// The revision of this count. An older version does not update this row, which then becomes stale.
    pub revision: i64,
}

impl KeyCount {
    const KEY: &'static [u8] = b"keys";

    /// Returns `None` if the count is missing or stale, so that the keys must be scanned.
    ///
    /// # Errors
    /// A backend error or a malformed row.
    pub fn load(view: &dyn View) -> Result<Option<KeyCount>, Error> {
        let revision = State::load(view)?.revision;
        if revision == State::default().revision {
            return Ok(Some(KeyCount { keys: 0, revision }));
        }
        let Some(value) = view.get(Family::Meta, KeyCount::KEY)? else { return Ok(None) };
        let mut body = body(Family::Meta, KeyCount::KEY, &value, 16)?;
        let count = KeyCount { revision: body.get_i64(), keys: body.get_u64() };
        Ok(Some(count).filter(|count| count.revision == revision))
    }

    /// Counts the keys of a view. Returns `None` if `is_wanted` returns false during the scan.
    ///
    /// # Errors
    /// A backend error.
    pub fn walk(view: &dyn View, is_wanted: impl Fn() -> bool) -> Result<Option<u64>, Error> {
        let mut keys = 0;
        let mut rows = view.cursor(Family::Keys, &[], None)?;
        while let Some(row) = rows.next()? {
            keys += u64::from(row.key != super::APPLIED_KEY);
            if keys.is_multiple_of(KEYS_BETWEEN_CHECKS) && !is_wanted() {
                return Ok(None);
            }
        }
        Ok(Some(keys))
    }

    pub fn store(self, batch: &mut WriteBatch) {
        let mut value = Vec::with_capacity(17);
        value.put_u8(FORMAT);
        value.put_i64(self.revision);
        value.put_u64(self.keys);
        batch.put(Family::Meta, KeyCount::KEY, value);
    }
}
