//! Supports commands that change more rows than fit in memory: the turn writes them to the database in parts before it
//! finishes.
//!
//! Parts contain only rows of keys, at revisions above the database's current revision, so they are not part of the
//! state until the turn's last batch is written. If a crash interrupts the turn, its rows in `log` identify what to
//! undo (`Unfinished`), and the entries are applied again. The final rows are the same as without parts, so members
//! need not write the same parts.

use std::cell::Cell;

use bytes::Bytes;

use super::lease;
use crate::backend::{self, Family, View, WriteBatch};
use crate::membership::IN_PARTS;
use crate::mvcc::rows::{self, Core, LogKind, LogRow, decode_value};
use crate::mvcc::{Error, Event, EventKind, KeyRow, LeftOut, Revision, keys};

/// Number of keys that a command looks up at a time, and deletes before it looks up more.
pub(super) const KEYS_AT_ONCE: usize = 1_024;
/// Memory overhead of a row in the overlay and the batches, in addition to its key and value.
const ROW_BYTES: usize = 256;
/// The memory overhead of an event.
const EVENT_BYTES: usize = 256;

/// The memory limits of a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TurnMemoryLimits {
    /// Bytes of written rows.
    pub rows_bytes: usize,
    /// Bytes of events for watchers. The events of a revision that exceeds this are read from the log.
    pub events_bytes: usize,
}

/// Writes the parts of a turn.
pub trait Parts {
    /// Writes a part. Afterwards the turn's view must include it, and no other reader may see it before the turn
    /// finishes.
    ///
    /// # Errors
    /// A store error, or the turn must be aborted. Nothing more of the turn is written after an error.
    fn write(&mut self, part: WriteBatch) -> Result<(), backend::Error>;
}

/// The approximate memory for a row during a turn.
pub(super) fn row_bytes(key: &[u8], value: &[u8]) -> usize {
    ROW_BYTES + key.len() + value.len()
}

/// Buffers events for watchers, up to a memory limit.
#[derive(Debug)]
pub(super) struct EventBuffer {
    pub events: Vec<Event>,
    /// Bytes of all keys and values that were put, including those whose events were dropped.
    pub put_bytes: u64,
    /// The revisions whose events do not fit.
    pub left_out: Vec<LeftOut>,
    bytes: usize,
    pub bytes_max: usize,
}

impl Default for EventBuffer {
    fn default() -> EventBuffer {
        EventBuffer { events: Vec::new(), put_bytes: 0, left_out: Vec::new(), bytes: 0, bytes_max: usize::MAX }
    }
}

impl EventBuffer {
    pub fn push(&mut self, event: Event) {
        let revision = event.revision.main;
        if event.kind == EventKind::Put {
            self.put_bytes += (event.key.len() + event.kv.value.len()) as u64;
        }
        if let Some(left_out) = self.left_out.last_mut().filter(|left_out| left_out.revision == revision) {
            left_out.add(event.key);
            return;
        }
        self.bytes += event_bytes(&event);
        self.events.push(event);
        if self.bytes > self.bytes_max {
            self.leave_out(revision);
        }
    }

    /// Drops all events of the newest revision, because watchers must get a revision whole and from one source.
    fn leave_out(&mut self, revision: i64) {
        let first = self.events.partition_point(|event| event.revision.main < revision);
        let dropped = self.events.split_off(first);
        self.bytes -= dropped.iter().map(event_bytes).sum::<usize>();
        let mut keys = dropped.into_iter().map(|event| event.key);
        let first = keys.next().expect("an event of this revision was just added");
        let mut left_out = LeftOut { revision, last: first.clone(), first };
        keys.for_each(|key| left_out.add(key));
        self.left_out.push(left_out);
    }
}

/// The approximate memory for an event.
fn event_bytes(event: &Event) -> usize {
    EVENT_BYTES + event.key.len() + event.kv.value.len()
}

/// The memory budget for data that commands read for their responses.
#[derive(Debug)]
pub(super) struct Responses {
    left: Cell<usize>,
    /// The budget that remained when the current command started.
    before: Cell<usize>,
    state: Cell<ResponseState>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ResponseState {
    Wanted,
    /// No client of this member is waiting for the response.
    Unwanted,
    /// The response exceeded the budget.
    Lost,
}

impl Responses {
    pub fn new(bytes_max: usize) -> Responses {
        Responses { left: Cell::new(bytes_max), before: Cell::new(bytes_max), state: Cell::new(ResponseState::Wanted) }
    }

    /// Starts the response of the next command.
    pub fn begin(&self, is_wanted: bool) {
        self.state.set(if is_wanted { ResponseState::Wanted } else { ResponseState::Unwanted });
        self.before.set(self.left.get());
    }

    pub fn is_wanted(&self) -> bool {
        self.state.get() == ResponseState::Wanted
    }

    /// Reserves memory for the current response. Returns false if there is not enough.
    pub fn admits(&self, bytes: usize) -> bool {
        let left = self.left.get().checked_sub(bytes);
        self.left.set(left.unwrap_or(self.left.get()));
        left.is_some()
    }

    /// Abandons the current response for lack of memory. Nothing more is read for it.
    pub fn lose(&self) {
        self.state.set(ResponseState::Lost);
        self.left.set(self.before.get());
    }

    pub fn is_lost(&self) -> bool {
        self.state.get() == ResponseState::Lost
    }
}

/// Undoes the parts of an interrupted turn, newest first.
#[derive(Debug, Default)]
pub struct Unfinished {
    /// The rows of `log` from this key onwards are already undone. The next scan ends before it, because skipping
    /// tombstones is slow.
    end: Option<Bytes>,
}

impl Unfinished {
    /// Undoes up to `changes_max` key changes, or returns `None` if nothing is left to undo. Write the returned batch
    /// and repeat until `None`, before anything is read or applied.
    ///
    /// # Errors
    /// A store error or malformed rows.
    pub fn take_back(&mut self, view: &dyn View, changes_max: usize) -> Result<Option<WriteBatch>, Error> {
        let Some(mark) = view.get(Family::Members, IN_PARTS)? else { return Ok(None) };
        rows::body(Family::Members, IN_PARTS, &mark, 0)?;
        let state = Core::load(view)?.state;
        let from = keys::log_key(Revision::new(state.revision + 1, 0));
        let mut cursor = view.cursor(Family::Log, &from, self.end.as_deref())?;
        let mut batch = WriteBatch::default();
        for _ in 0..changes_max.max(1) {
            let Some(row) = cursor.back()? else {
                batch.delete(Family::Members, IN_PARTS);
                break;
            };
            let revision = keys::read_log_key(row.key)?;
            let log = LogRow::decode(row.key, row.value)?;
            undo(view, revision, &log, &mut batch)?;
            let log_key = Bytes::copy_from_slice(row.key);
            batch.delete(Family::Log, log_key.clone());
            self.end = Some(log_key);
        }
        Ok(Some(batch))
    }
}

/// Restores the rows of a key as they were before its newest change.
fn undo(view: &dyn View, revision: Revision, log: &LogRow<'_>, batch: &mut WriteBatch) -> Result<(), Error> {
    let version = |revision: Revision| {
        let row_key = keys::values_key(log.key, revision);
        let missing = || Error::malformed(Family::Values, &row_key, "it is missing although the log refers to it");
        decode_value(&row_key, view.get(Family::Values, &row_key)?.ok_or_else(missing)?)
    };
    let key = Bytes::copy_from_slice(log.key);
    let lease = match log.kind {
        LogKind::Delete => 0,
        LogKind::Create | LogKind::Update => version(revision)?.map_or(0, |kv| kv.lease),
    };
    // An imported tombstone may supersede a version that was never stored (`adopt`).
    let before = match log.superseded.filter(|superseded| superseded.row_bytes > 0) {
        None => None,
        Some(superseded) => version(superseded.revision)?.map(|kv| KeyRow {
            modified: superseded.revision,
            create_revision: kv.create_revision,
            version: kv.version,
            lease: kv.lease,
            row_bytes: superseded.row_bytes,
        }),
    };
    batch.delete(Family::Values, keys::values_key(log.key, revision));
    match &before {
        Some(row) => {
            let mut value = Vec::with_capacity(KeyRow::BYTES);
            row.encode(&mut value);
            batch.put(Family::Keys, key.clone(), value);
        }
        None => batch.delete(Family::Keys, key.clone()),
    }
    let lease_before = before.map_or(0, |row| row.lease);
    if lease != 0 {
        batch.delete(Family::Lease, lease::attached_key(lease, &key));
    }
    // A key imported from etcd may refer to a lease that no longer exists (`adopt`). A later lease with the same id
    // must not delete it.
    if lease_before != 0 && view.get(Family::Lease, &lease::row_key(lease_before))?.is_some() {
        batch.put(Family::Lease, lease::attached_key(lease_before, &key), Bytes::new());
    }
    Ok(())
}
