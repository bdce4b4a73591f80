//! The rows that every turn writes: the applied index and term in each column family, and revisions and sizes in
//! `meta`.

use bytes::{Buf, BufMut, Bytes};

use super::overlay::Overlay;
use super::{Error, Machine};
use crate::backend::{Family, View};
use crate::log::{Index, Term};
use crate::mvcc::rows::{Core, FORMAT, body};
use crate::mvcc::{self, APPLIED_KEY};

/// The raft index and term up to which a column family is applied.
///
/// Invariant: the same in all column families. They are flushed together, and [`Machine::open`] checks it.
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

    /// Reads the applied index from every column family. Returns the default for an empty store.
    ///
    /// # Errors
    /// A backend error, a malformed row, or the column families disagree.
    pub fn load(view: &dyn View) -> Result<AppliedIndex, Error> {
        let of = |family| -> Result<AppliedIndex, Error> {
            let value = view.get(family, APPLIED_KEY)?;
            Ok(value.map(|value| AppliedIndex::decode(family, &value)).transpose()?.unwrap_or_default())
        };
        let [first, others @ ..] = Family::ALL;
        let expected = of(first)?;
        for family in others {
            let found = of(family)?;
            if found != expected {
                return Err(Error::Torn { family: family.name(), found, first: first.name(), expected });
            }
        }
        Ok(expected)
    }
}

/// Writes the state machine's metadata rows at the end of a turn.
pub(super) fn store(machine: &mut Machine, rows: &mut Overlay<'_>) {
    let value = machine.applied.encode();
    for family in Family::ALL {
        rows.put(family, Bytes::from_static(APPLIED_KEY), value.clone());
    }
    rows.put(Family::Meta, Bytes::from_static(Core::KEY), machine.core.encode());
    if let Some((key, value)) = machine.integrity.take_change() {
        rows.put(Family::Meta, key, value);
    }
    for (key, value) in machine.superseded.take_changes() {
        match value {
            Some(value) => rows.put(Family::Meta, key, value),
            None => rows.delete(Family::Meta, key),
        }
    }
}
