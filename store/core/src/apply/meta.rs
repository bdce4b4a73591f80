//! The rows that every turn writes to `meta`: the applied index and term, revisions and sizes.
//!
//! Below [`feature::SINGLE_APPLIED_ROW`], every other column family has a copy of the applied row, which earlier
//! versions require. Its key sorts first, so it makes each flushed file overlap all earlier ones, and RocksDB has to
//! rewrite files that it could otherwise move.

use bytes::{Buf, BufMut, Bytes};

use super::overlay::Overlay;
use super::{Error, Machine};
use crate::backend::{Family, View};
use crate::feature;
use crate::log::{Index, Term};
use crate::mvcc::rows::{Core, FORMAT, body};
use crate::mvcc::{self, APPLIED_KEY};

/// The raft index and term up to which the database is applied.
///
/// Invariant: all column families are at this index, because they are flushed atomically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AppliedIndex {
    pub index: Index,
    pub term: Term,
}

impl AppliedIndex {
    const BYTES: usize = 17;

    /// Decodes the value of [`APPLIED_KEY`]; also for code that reads it without the state machine, such as the flush.
    ///
    /// # Errors
    /// A malformed row.
    pub fn decode(family: Family, value: &[u8]) -> Result<AppliedIndex, mvcc::Error> {
        let mut body = body(family, APPLIED_KEY, value, AppliedIndex::BYTES - 1)?;
        Ok(AppliedIndex { index: body.get_u64(), term: body.get_u64() })
    }

    /// The value of [`APPLIED_KEY`].
    pub fn encode(&self) -> Bytes {
        let mut value = Vec::with_capacity(AppliedIndex::BYTES);
        value.put_u8(FORMAT);
        value.put_u64(self.index);
        value.put_u64(self.term);
        value.into()
    }

    /// Reads the applied index, and compares it with its copies if there are any. Returns the default for an empty
    /// store.
    ///
    /// # Errors
    /// A backend error, a malformed row, or the column families disagree.
    pub fn load(view: &dyn View) -> Result<AppliedIndex, Error> {
        let of = |family| -> Result<AppliedIndex, Error> {
            let value = view.get(family, APPLIED_KEY)?;
            Ok(value.map(|value| AppliedIndex::decode(family, &value)).transpose()?.unwrap_or_default())
        };
        let expected = of(Family::Meta)?;
        if has_copies(Core::load(view)?.feature_level) {
            for family in other_families() {
                let found = of(family)?;
                if found != expected {
                    return Err(Error::Torn { family: family.name(), found, first: Family::Meta.name(), expected });
                }
            }
        }
        Ok(expected)
    }
}

fn has_copies(feature_level: u32) -> bool {
    feature_level < feature::SINGLE_APPLIED_ROW
}

fn other_families() -> impl Iterator<Item = Family> {
    Family::ALL.into_iter().filter(|family| *family != Family::Meta)
}

/// Writes the state machine's metadata rows at the end of a turn that started at `level_before`.
pub(super) fn store(machine: &mut Machine, rows: &mut Overlay<'_>, level_before: u32) {
    let (key, value) = (Bytes::from_static(APPLIED_KEY), machine.applied.encode());
    if has_copies(machine.core.feature_level) {
        // A missing copy reads as the default. An import keeps that index until its end, so its files do not overlap.
        if machine.applied != AppliedIndex::default() {
            other_families().for_each(|family| rows.put(family, key.clone(), value.clone()));
        }
    } else if has_copies(level_before) {
        other_families().for_each(|family| rows.delete(family, key.clone()));
    }
    rows.put(Family::Meta, key, value);
    rows.put(Family::Meta, Bytes::from_static(Core::KEY), machine.core.encode());
    for (key, value) in [machine.integrity.take_change(), machine.history.take_change()].into_iter().flatten() {
        rows.put(Family::Meta, key, value);
    }
    for (key, value) in machine.superseded.take_changes() {
        match value {
            Some(value) => rows.put(Family::Meta, key, value),
            None => rows.delete(Family::Meta, key),
        }
    }
}
