//! Reads the change log: as a stream of changes, and as the records that a backup contains. Checks a restored state against it.

use std::collections::VecDeque;

use bytes::Bytes;
use prost::Message;
use quorate_api::admin::change::Kind;
use quorate_api::admin::timeline::Cause;
use quorate_api::admin::{Change, ChangeRecord, Position, StateCheck, StateRow};
use quorate_api::changes::key_checksum;

use super::rows::rows_hash;
use super::{ChangeLog, EPOCH, RECORD, decode, last_until, record, record_key};
use crate::apply::Machine;
use crate::backend::{Cursor, Family, View};
use crate::mvcc::rows::{etcd_row_key, etcd_tombstone};
use crate::mvcc::{self, Error, LogKind, LogRow, Revision, State, keys};

/// Why the changes after a position cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("etcdserver: the cluster is no longer on timeline {0:016x}")]
    OtherTimeline(u64),
    #[error("etcdserver: the cluster has never been at position {0} of its timeline with this hash")]
    Diverged(u64),
    #[error("etcdserver: the changes after position {0} have been compacted")]
    Compacted(u64),
    #[error(transparent)]
    Rows(#[from] Error),
}

/// A cursor in the change log. It holds no view, so each read may use a newer one, and a large entry is read in pieces.
#[derive(Debug)]
pub struct Reader {
    /// The last commit that was returned.
    position: Position,
    /// What remains of the next record: its changes, then its commit.
    pending: VecDeque<Change>,
    /// The next key change.
    next_key: Revision,
}

impl Reader {
    /// Starts after a position, of which only `timeline`, `sequence`, `epoch` and `hash` are used.
    ///
    /// # Errors
    /// The position is not in this history, or its record was deleted.
    pub fn open(view: &dyn View, after: &Position) -> Result<Reader, ReadError> {
        let log = current(view, after.timeline)?;
        if !is_ancestor(view, after)? {
            return Err(ReadError::Diverged(after.sequence));
        }
        if after.sequence < log.oldest {
            return Err(ReadError::Compacted(after.sequence));
        }
        let (position, _) = record(view, after.sequence)?;

        let reader = Reader { position, pending: VecDeque::new(), next_key: Revision::new(position.revision + 1, 0) };
        reader.check_not_swept(view)?;
        Ok(reader)
    }

    /// The last commit that was returned, or the position at which the reader was opened.
    pub fn position(&self) -> Position {
        self.position
    }

    /// The next changes, of about `bytes_max` bytes; none if the view has no more.
    ///
    /// # Errors
    /// The timeline has ended, the changes were compacted, or a row is corrupt.
    pub fn read(&mut self, view: &dyn View, bytes_max: usize) -> Result<Vec<Change>, ReadError> {
        let log = current(view, self.position.timeline)?;
        if log.head.sequence <= self.position.sequence {
            return Ok(Vec::new());
        }
        if self.position.sequence + 1 < log.oldest {
            return Err(ReadError::Compacted(self.position.sequence));
        }
        self.check_not_swept(view)?;
        let mut history = view.cursor(Family::Log, &keys::log_key(self.next_key), None).map_err(Error::from)?;
        let mut key = next_key(view, &mut *history)?;
        let (mut changes, mut bytes) = (Vec::new(), 0);
        while bytes < bytes_max && self.position.sequence < log.head.sequence {
            if self.pending.is_empty() {
                let (position, record) = record(view, self.position.sequence + 1)?;
                self.pending.extend(record.changes);
                self.pending.push_back(Change { revision: position.revision, kind: Some(Kind::Commit(position)) });
            }
            let until = self.pending.front().map_or(0, |change| change.revision);
            let change = match key.take_if(|(at, _)| at.main <= until) {
                Some((at, row)) => {
                    self.next_key = Revision::new(at.main, at.sub + 1);
                    key = next_key(view, &mut *history)?;
                    Change { revision: at.main, kind: Some(Kind::Key(row)) }
                }
                None => self.pending.pop_front().expect("a record ends with its commit"),
            };
            if let Some(Kind::Commit(position)) = change.kind {
                (self.position, self.next_key) = (position, Revision::new(position.revision + 1, 0));
            }
            bytes += change.encoded_len();
            changes.push(change);
        }
        Ok(changes)
    }

    /// Compacted rows remain readable until the sweep starts to delete them.
    fn check_not_swept(&self, view: &dyn View) -> Result<(), ReadError> {
        match self.next_key.main > mvcc::Position::load(view)?.target {
            true => Ok(()),
            false => Err(ReadError::Compacted(self.position.sequence)),
        }
    }
}

/// Whether this state descends from a position of its timeline, or of an earlier timeline in the same database.
///
/// # Errors
/// A backend error or a malformed row.
pub fn is_ancestor(view: &dyn View, position: &Position) -> Result<bool, Error> {
    let (log, sequence) = (ChangeLog::load(view)?, position.sequence);
    let is_replaced =
        log.timeline.cause() == Cause::Replacement && log.timeline.start.is_none_or(|start| sequence < start.sequence);
    let epoch: Option<Position> = last_until(view, EPOCH, sequence)?;
    if is_replaced || sequence > log.head.sequence || epoch.is_none_or(|first| first.epoch != position.epoch) {
        return Ok(false);
    }
    let stored = last_until::<ChangeRecord>(view, RECORD, sequence)?.and_then(|record| record.position);
    Ok(stored.is_none_or(|stored| stored.hash == position.hash))
}

/// The log of a view that is on this timeline.
fn current(view: &dyn View, timeline: u64) -> Result<ChangeLog, ReadError> {
    let log = ChangeLog::load(view)?;
    match log.current() {
        Some((_, head)) if head.timeline == timeline => Ok(log),
        _ => Err(ReadError::OtherTimeline(timeline)),
    }
}

/// The next key change as an etcd row, verified by its checksum.
fn next_key(view: &dyn View, history: &mut dyn Cursor) -> Result<Option<(Revision, StateRow)>, Error> {
    let Some(row) = history.next()? else { return Ok(None) };
    let (at, log) = (keys::read_log_key(row.key)?, LogRow::decode(row.key, row.value)?);
    let (is_delete, values_key) = (log.kind == LogKind::Delete, keys::values_key(log.key, at));
    let value = match is_delete {
        true => etcd_tombstone(Bytes::copy_from_slice(log.key)).into(),
        false => view.get(Family::Values, &values_key)?.unwrap_or_default(),
    };
    let row = StateRow { key: Bytes::copy_from_slice(etcd_row_key(at, &mut [0; 18], is_delete)), value };
    if key_checksum(&row) != log.row_crc {
        return Err(Error::malformed(Family::Values, &values_key, "it is missing or has the wrong checksum"));
    }
    Ok(Some((at, row)))
}

/// Visits the records of the current timeline that lead through the uncompacted history, starting with the last one at or before the
/// compaction. With them, a backup can be rewound to any revision that it contains.
///
/// # Errors
/// An error from `visit` or the backend, or a malformed row.
pub fn uncompacted_records<E: From<Error>>(
    view: &dyn View,
    mut visit: impl FnMut(u64, &ChangeRecord) -> Result<(), E>,
) -> Result<(), E> {
    let log = ChangeLog::load(view)?;
    let Some(start) = log.timeline.start else { return Ok(()) };
    let first = sequence_at(view, &log, &start, State::load(view)?.compact_revision)?;
    let cursor = view.cursor(Family::Meta, &record_key(first), Some(&[RECORD[0], RECORD[1] + 1]));
    let mut cursor = cursor.map_err(Error::from)?;
    while let Some(row) = cursor.next().map_err(Error::from)? {
        let record: ChangeRecord = decode(row.key, row.value)?;
        visit(record.position.unwrap_or_default().sequence, &record)?;
    }
    Ok(())
}

/// Compares a restored state with what its cluster has reported, and names the part that differs.
///
/// # Errors
/// A backend error or a malformed row.
pub fn mismatch(view: &dyn View, machine: &Machine, check: &StateCheck) -> Result<Option<&'static str>, Error> {
    if machine.revision() != check.revision {
        return Ok(Some("revision"));
    }
    if rows_hash(machine) != check.rows_hash {
        return Ok(Some("hash of leases, users and roles"));
    }
    let Some((mut position, until)) = check.keys_after.zip(check.keys_until) else { return Ok(None) };
    add_keys(view, &mut position, until.revision)?;
    Ok((position.keys_hash != until.keys_hash).then_some("hash of the key changes"))
}

/// The `timeline`, `revision` and `keys_hash` at a revision, which may be within an entry. `None` if the log does not cover it.
///
/// # Errors
/// A backend error or a malformed row.
pub fn position_at(view: &dyn View, revision: i64) -> Result<Option<Position>, Error> {
    let log = ChangeLog::load(view)?;
    let Some(start) = log.timeline.start.filter(|_| revision <= log.head.revision) else { return Ok(None) };
    let (mut position, _) = record(view, sequence_at(view, &log, &start, revision)?)?;
    if position.revision != revision && !(mvcc::Position::load(view)?.target..revision).contains(&position.revision) {
        return Ok(None);
    }
    add_keys(view, &mut position, revision)?;
    Ok(Some(Position { timeline: position.timeline, revision, keys_hash: position.keys_hash, ..Default::default() }))
}

/// The first record of the timeline at this revision, or else the last before it, or else the oldest.
fn sequence_at(view: &dyn View, log: &ChangeLog, start: &Position, revision: i64) -> Result<u64, Error> {
    let oldest = log.oldest.max(start.sequence);
    let (mut first, mut last) = (oldest, log.head.sequence);
    while first < last {
        let middle = first.midpoint(last);
        if record(view, middle)?.0.revision < revision { first = middle + 1 } else { last = middle }
    }
    Ok(first - u64::from(first > oldest && record(view, first)?.0.revision > revision))
}

/// Adds the key changes after a position, up to this revision, to its hashes.
fn add_keys(view: &dyn View, position: &mut Position, until: i64) -> Result<(), Error> {
    let after = |revision: i64| keys::log_key(Revision::new(revision.max(0).saturating_add(1), 0));
    if position.revision < until {
        let mut cursor = view.cursor(Family::Log, &after(position.revision), Some(&after(until)))?;
        while let Some(row) = cursor.next()? {
            position.add_key(LogRow::decode(row.key, row.value)?.row_crc);
        }
    }
    Ok(())
}
