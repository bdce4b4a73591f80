//! The change log: every committed change of keys, leases, users and roles, and every compaction, in Raft order.
//!
//! Each Raft entry with an effect appends one record, with its position (`quorate_api::changes`) and the changes that the history of the
//! keys does not show. `apply/changes.rs` writes the records, and [`Reader`] merges them with that history.
//!
//! Rows of `meta`, each a format byte and a message:
//!
//! | key | message |
//! |---|---|
//! | `zc` ∥ sequence | the `ChangeRecord` |
//! | `ze` ∥ sequence | the first `Position` of each Raft term. These rows are never deleted, so a fork is detected after its records are gone |
//! | `zt` | the `Timeline`. Without `start`, the next entry with a commit time starts it |
//!
//! Invariant: all members have the same records, and the positions of a timeline are consecutive.

mod read;
mod rows;

pub use read::{ReadError, Reader, is_ancestor, mismatch, position_at, uncompacted_records};
pub(crate) use rows::{LEASES, rows_hash, touched_rows};
pub use rows::{auth_rows, lease_row, leases_hash, users_hash};

use prost::Message;
use quorate_api::admin::{ChangeRecord, Position, Timeline};

use crate::backend::{Family, View};
use crate::mvcc::Error;
use crate::mvcc::rows::FORMAT;

const RECORD: [u8; 2] = *b"zc";
const EPOCH: [u8; 2] = *b"ze";
pub(crate) const TIMELINE_KEY: &[u8] = b"zt";

/// The in-memory state of the change log: its timeline and bounds.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ChangeLog {
    pub(crate) timeline: Timeline,
    /// The position of the last record; the default if there is none.
    pub(crate) head: Position,
    /// The sequence number of the oldest record; 0 if there is none.
    pub(crate) oldest: u64,
}

impl ChangeLog {
    /// # Errors
    /// A backend error or a malformed row.
    pub fn load(view: &dyn View) -> Result<ChangeLog, Error> {
        let Some(value) = view.get(Family::Meta, TIMELINE_KEY)? else { return Ok(ChangeLog::default()) };
        let timeline = decode(TIMELINE_KEY, &value)?;
        let last: ChangeRecord = last_until(view, RECORD, u64::MAX)?.unwrap_or_default();
        Ok(ChangeLog { timeline, head: last.position.unwrap_or_default(), oldest: last.oldest })
    }

    /// The current timeline or, after a downgrade, one without a start whose fork is the end of the last. A recovered mixed
    /// cluster has one with only its cause.
    pub fn timeline(&self) -> Option<Timeline> {
        let is_recovered = self.timeline.cause() == quorate_api::admin::timeline::Cause::Recovery;
        Some(self.timeline).filter(|timeline| is_recovered || timeline.start.or(timeline.fork).is_some())
    }

    /// The current timeline and its last position; `None` while changes are not recorded.
    pub fn current(&self) -> Option<(Timeline, Position)> {
        self.timeline.start.map(|_| (self.timeline, self.head))
    }
}

fn key(prefix: [u8; 2], sequence: u64) -> [u8; 10] {
    let mut key = [0; 10];
    key[..2].copy_from_slice(&prefix);
    key[2..].copy_from_slice(&sequence.to_be_bytes());
    key
}

pub(crate) fn record_key(sequence: u64) -> [u8; 10] {
    key(RECORD, sequence)
}

pub(crate) fn epoch_key(sequence: u64) -> [u8; 10] {
    key(EPOCH, sequence)
}

fn decode<M: Message + Default>(key: &[u8], value: &[u8]) -> Result<M, Error> {
    let message = value.strip_prefix(&[FORMAT]).and_then(|message| M::decode(message).ok());
    message.ok_or_else(|| Error::malformed(Family::Meta, key, "it is not a row of the change log"))
}

/// The last row with this prefix whose sequence number is at most `sequence`.
fn last_until<M: Message + Default>(view: &dyn View, prefix: [u8; 2], sequence: u64) -> Result<Option<M>, Error> {
    let mut cursor = view.cursor(Family::Meta, &prefix, Some(&[prefix[0], prefix[1] + 1]))?;
    cursor.seek_back(&key(prefix, sequence))?.map(|row| decode(row.key, row.value)).transpose()
}

/// A record between the oldest one and the head, with its position.
fn record(view: &dyn View, sequence: u64) -> Result<(Position, ChangeRecord), Error> {
    let key = record_key(sequence);
    let missing = || Error::malformed(Family::Meta, &key, "it is missing from the change log");
    let record: ChangeRecord = decode(&key, &view.get(Family::Meta, &key)?.ok_or_else(missing)?)?;
    Ok((record.position.ok_or_else(missing)?, record))
}
