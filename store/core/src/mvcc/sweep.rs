//! The sweep, which deletes compacted versions in steps. The caller sets the pace.
//!
//! A compaction itself only raises the watermark (the compact revision). The sweep then reads the rows of `log` from
//! the previous watermark (inclusive) to the new one. For each row it deletes the replaced version, and the row itself
//! if it is a tombstone below the watermark. It keeps the same rows as etcd's compaction. Invariant: a row is deleted
//! only after the watermark that allows it was written, and the new position is in the same batch.

use bytes::{Buf, BufMut, Bytes};

use super::rows::{FORMAT, LogKind, LogRow, NEVER_REACHED, body};
use super::{Error, Revision, State, keys};
use crate::backend::{Family, View, WriteBatch};
use crate::history::sweep_commits;

/// The progress of the sweep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The next row of `log` to look at.
    pub next: Revision,
    /// The watermark up to which everything is swept; -1 = none.
    pub swept: i64,
    /// The watermark of the current sweep; equal to `swept` when idle. A later watermark waits for the next sweep,
    /// because tombstones exactly at the target are kept.
    pub target: i64,
}

impl Position {
    const KEY: &'static [u8] = b"sweep";

    /// # Errors
    /// A backend error or a malformed row.
    pub fn load(view: &dyn View) -> Result<Position, Error> {
        let Some(value) = view.get(Family::Meta, Position::KEY)? else {
            return Ok(Position { next: Revision::default(), swept: -1, target: -1 });
        };
        let mut body = body(Family::Meta, Position::KEY, &value, 28)?;
        let next = Revision { main: body.get_i64(), sub: i64::from(body.get_u32()) };
        let position = Position { next, swept: body.get_i64(), target: body.get_i64() };
        let counts = -1..NEVER_REACHED;
        let ordered = next.main >= 0 && position.swept <= position.target;
        if !ordered || ![next.main, position.swept, position.target].iter().all(|main| counts.contains(main)) {
            return Err(Error::malformed(Family::Meta, Position::KEY, "its revisions contradict each other"));
        }
        Ok(position)
    }

    /// Whether nothing remains to be swept.
    pub fn is_done(&self, state: &State) -> bool {
        self.swept >= state.compact_revision
    }

    /// The position after a sweep to this watermark. The next sweep reads the rows of this revision again, because its tombstones can be
    /// deleted then.
    pub(crate) fn behind(watermark: i64) -> Position {
        Position { next: Revision::new(watermark.max(0), 0), swept: watermark, target: watermark }
    }

    /// The position of a sweep that has started toward a later watermark; `None` if the current target is at least as high. Readers
    /// treat everything below the target as deleted.
    pub(crate) fn committed_to(&self, watermark: i64) -> Option<Position> {
        (watermark > self.target.max(0)).then(|| Position { target: watermark, ..Position::behind(self.swept) })
    }

    /// Its row of `meta`.
    pub(crate) fn row(&self) -> (Bytes, Bytes) {
        let mut value = Vec::with_capacity(29);
        value.put_u8(FORMAT);
        value.put_slice(&keys::log_key(self.next));
        value.put_i64(self.swept);
        value.put_i64(self.target);
        (Bytes::from_static(Position::KEY), value.into())
    }
}

/// The deletes of one step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sweep {
    /// The batch to write. It contains the new position.
    pub batch: WriteBatch,
    pub position: Position,
    /// Everything below the watermark is deleted.
    pub done: bool,
    /// Size of the deleted versions, measured as etcd's rows. It is lower if a step is repeated after a crash.
    pub row_bytes: u64,
}

/// Computes the next step, reading at most `rows_max` rows of `log` (at least one).
///
/// # Errors
/// A store error.
pub fn sweep(view: &dyn View, state: &State, position: Position, rows_max: usize) -> Result<Sweep, Error> {
    let mut sweep = Sweep { batch: WriteBatch::default(), position, done: true, row_bytes: 0 };
    if position.is_done(state) {
        return Ok(sweep);
    }
    let target = if position.swept < position.target { position.target } else { state.compact_revision };
    let upper = keys::log_key(Revision::new(target + 1, 0));
    let mut cursor = view.cursor(Family::Log, &keys::log_key(position.next), Some(&upper))?;
    let mut rows = 0;
    sweep.position = Position::behind(target);
    sweep.done = target == state.compact_revision;
    while let Some(row) = cursor.next()? {
        let revision = keys::read_log_key(row.key)?;
        if rows == rows_max.max(1) {
            sweep.position = Position { next: revision, swept: position.swept, target };
            sweep.done = false;
            break;
        }
        rows += 1;
        let log = LogRow::decode(row.key, row.value)?;
        if let Some(superseded) = log.superseded
            && revision.main > position.swept
        {
            sweep.delete(log.key, superseded.revision, superseded.row_bytes);
        }
        if log.kind == LogKind::Delete && revision.main < target {
            sweep.delete(log.key, revision, log.row_bytes);
        }
    }
    sweep_commits(view, position.next.main, sweep.position.next.main, &mut sweep.batch)?;
    let (key, value) = sweep.position.row();
    sweep.batch.put(Family::Meta, key, value);
    Ok(sweep)
}

impl Sweep {
    fn delete(&mut self, key: &[u8], revision: Revision, row_bytes: u32) {
        self.batch.delete(Family::Values, keys::values_key(key, revision));
        self.batch.delete(Family::Log, keys::log_key(revision).to_vec());
        self.row_bytes += u64::from(row_bytes);
    }
}
