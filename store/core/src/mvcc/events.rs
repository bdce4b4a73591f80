//! Reads events from `log` in revision order, for watchers that are catching up.

use bytes::Bytes;
use quorate_api::mvccpb::KeyValue;

use super::read::value_at;
use super::rows::{LogKind, LogRow, Superseded, decode_value};
use super::{Error, Revision, keys};
use crate::backend::{Family, View};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    Put,
    Delete,
}

/// One change of one key.
#[derive(Debug, Clone, PartialEq)]
pub struct Event {
    pub revision: Revision,
    pub kind: EventKind,
    pub key: Bytes,
    /// For a delete only key and mod_revision are set.
    pub kv: KeyValue,
    /// The version that this change replaced; `None` exactly for a put of a key that did not exist.
    pub replaced: Option<Superseded>,
}

impl Event {
    pub(crate) fn delete(key: Bytes, revision: Revision, replaced: Option<Superseded>) -> Event {
        let kv = KeyValue { key: key.clone(), mod_revision: revision.main, ..Default::default() };
        Event { revision, kind: EventKind::Delete, key, kv, replaced }
    }
}

/// A revision with too many events to hold in memory. They must be read from `log`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftOut {
    pub revision: i64,
    /// The lowest and the highest of the changed keys.
    pub first: Bytes,
    pub last: Bytes,
}

impl LeftOut {
    pub(crate) fn add(&mut self, key: Bytes) {
        if key < self.first {
            self.first = key;
        } else if key > self.last {
            self.last = key;
        }
    }
}

/// Which parts of an event are needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Interest {
    Nothing,
    Event,
    /// The event and the previous value of the key.
    WithPrevious,
}

/// A change as stored in `log`, without the value.
#[derive(Debug, Clone, Copy)]
pub struct Change<'a> {
    pub revision: Revision,
    pub kind: EventKind,
    pub key: &'a [u8],
    row_bytes: u32,
    replaced: Option<Superseded>,
}

impl<'a> Change<'a> {
    fn new(revision: Revision, log: &LogRow<'a>) -> Change<'a> {
        let kind = if log.kind == LogKind::Delete { EventKind::Delete } else { EventKind::Put };
        Change { revision, kind, key: log.key, row_bytes: log.row_bytes, replaced: log.superseded }
    }

    /// The change in the number of live keys.
    pub(super) fn keys_added(&self) -> i32 {
        match self.kind {
            EventKind::Put => i32::from(self.replaced.is_none()),
            // State imported from etcd may have tombstones for keys whose versions are compacted. They replace nothing.
            EventKind::Delete => -i32::from(self.replaced.is_some_and(|replaced| replaced.row_bytes > 0)),
        }
    }

    pub(crate) fn keyless(&self) -> Keyless {
        let replaced = self.replaced.unwrap_or(Superseded { revision: Revision::default(), row_bytes: 0 });
        Keyless {
            mains: [self.revision.main, replaced.revision.main],
            subs: [self.revision, replaced.revision].map(keys::sub_bits),
            row_bytes: [self.row_bytes, replaced.row_bytes],
            kind: self.kind,
        }
    }

    /// The approximate memory for its event.
    pub fn held_bytes(&self, interest: Interest) -> usize {
        match interest {
            Interest::Nothing => 0,
            Interest::Event => size_of::<Event>() + self.row_bytes as usize,
            Interest::WithPrevious => {
                self.held_bytes(Interest::Event) + self.replaced.map_or(0, |replaced| replaced.row_bytes as usize)
            }
        }
    }
}

/// A change without its key, in half the memory. In each pair, the first item describes the change and the second the
/// replaced version (or is 0).
#[derive(Debug, Clone, Copy)]
pub(crate) struct Keyless {
    mains: [i64; 2],
    subs: [u32; 2],
    row_bytes: [u32; 2],
    kind: EventKind,
}

impl Keyless {
    pub fn revision(&self) -> Revision {
        Revision::new(self.mains[0], self.subs[0].into())
    }

    pub fn with_key<'k>(&self, key: &'k [u8]) -> Change<'k> {
        let revision = Revision::new(self.mains[1], self.subs[1].into());
        let replaced = (revision.main > 0).then_some(Superseded { revision, row_bytes: self.row_bytes[1] });
        Change { revision: self.revision(), kind: self.kind, key, row_bytes: self.row_bytes[0], replaced }
    }
}

/// Limits after which a read of events stops. It always reads a main revision to its end.
#[derive(Debug, Clone, Copy)]
pub struct EventLimits {
    pub events_max: usize,
    /// The memory for all events (`Change::held_bytes`).
    pub bytes_max: usize,
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct Events {
    /// Ascending by revision.
    pub events: Vec<Event>,
    /// The main revision at which to continue. It is above `to_main` if everything was read.
    pub next_main: i64,
}

/// Builds events from changes in log order, until it reaches a limit or runs out of memory.
pub(crate) struct Collector<'v> {
    view: &'v dyn View,
    from: i64,
    limits: EventLimits,
    events: Vec<Event>,
    bytes: usize,
    /// The revision before which collection stopped.
    stopped: Option<i64>,
}

impl<'v> Collector<'v> {
    pub fn new(view: &'v dyn View, from: i64, limits: EventLimits) -> Collector<'v> {
        Collector { view, from, limits, events: Vec::new(), bytes: 0, stopped: None }
    }

    /// Returns whether to continue. Fails with `NoRoom` if the events of the first revision do not fit in memory.
    pub fn take(&mut self, change: &Change<'_>, interest: Interest) -> Result<bool, Error> {
        if interest == Interest::Nothing {
            return Ok(true);
        }
        let (main, held_bytes) = (change.revision.main, change.held_bytes(interest));
        let full = self.events.len() >= self.limits.events_max.max(1) || self.bytes >= self.limits.bytes_max.max(1);
        let ends = full && self.events.last().is_some_and(|last| last.revision.main < main);
        if ends || !self.view.admits(held_bytes) {
            if main <= self.from {
                return Err(Error::NoRoom);
            }
            self.events.retain(|event| event.revision.main < main);
            self.stopped = Some(main);
            return Ok(false);
        }
        self.bytes += held_bytes;
        self.events.push(event(self.view, change)?);
        Ok(true)
    }

    /// Call this after all wanted changes below `next_main` were offered, or after the collector stopped.
    pub fn finish(self, next_main: i64) -> Events {
        Events { events: self.events, next_main: self.stopped.unwrap_or(next_main) }
    }
}

/// Events from `from` to the end of the main revision `to_main`. Never splits a main revision. Below the watermark events may be
/// missing: compare with the state of the same view.
///
/// # Errors
/// A store error, or `NoRoom` if the events of `from.main` alone do not fit (`View::admits`).
pub fn events(view: &dyn View, from: Revision, to_main: i64, limits: EventLimits) -> Result<Events, Error> {
    events_where(view, from, to_main, limits, &mut |_| Interest::Event)
}

/// Like [`events`], but returns only the `wanted` events. Others are skipped without reading their values, even after a
/// limit is reached. The size of a wanted event's previous value is counted, but the caller reads that value.
///
/// # Errors
/// Same as [`events`].
pub fn events_where(
    view: &dyn View,
    from: Revision,
    to_main: i64,
    limits: EventLimits,
    wanted: &mut dyn FnMut(&Change<'_>) -> Interest,
) -> Result<Events, Error> {
    let mut collector = Collector::new(view, from.main, limits);
    walk_log(view, from, to_main, |change| collector.take(change, wanted(change)))?;
    Ok(collector.finish(to_main.saturating_add(1)))
}

/// Visits the changes from `from` to the end of the main revision `to_main`. Returns false as soon as `visit` does.
pub(crate) fn walk_log(
    view: &dyn View,
    from: Revision,
    to_main: i64,
    mut visit: impl FnMut(&Change<'_>) -> Result<bool, Error>,
) -> Result<bool, Error> {
    if from.main > to_main {
        return Ok(true);
    }
    let lower = keys::log_key(Revision { main: from.main.max(0), ..from });
    let upper = keys::log_key(Revision::new(to_main.saturating_add(1), 0));
    let mut cursor = view.cursor(Family::Log, &lower, Some(&upper))?;
    while let Some(row) = cursor.next()? {
        if !visit(&Change::new(keys::read_log_key(row.key)?, &LogRow::decode(row.key, row.value)?))? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn event(view: &dyn View, change: &Change<'_>) -> Result<Event, Error> {
    let Change { revision, key, replaced, .. } = *change;
    if change.kind == EventKind::Delete {
        return Ok(Event::delete(Bytes::copy_from_slice(key), revision, replaced));
    }
    let row_key = keys::values_key(key, revision);
    let missing = || Error::malformed(Family::Values, &row_key, "it is missing although the log refers to it");
    let value = view.get(Family::Values, &row_key)?.ok_or_else(missing)?;
    let kv = decode_value(&row_key, value)?.ok_or_else(missing)?;
    Ok(Event { revision, kind: EventKind::Put, key: kv.key.clone(), kv, replaced })
}

/// The version that a key had at the revision before `main`, which must not be compacted in the view. `replaced` is the
/// version that the change at `main` replaced. It is read by its exact revision, because a seek for the newest version
/// touches every file of the database.
///
/// # Errors
/// A store error.
pub fn value_before(view: &dyn View, key: &[u8], main: i64, replaced: Superseded) -> Result<Option<KeyValue>, Error> {
    if replaced.revision.main >= main {
        // An earlier change of the same revision wrote it.
        return value_at(view, key, main - 1);
    }
    let row_key = keys::values_key(key, replaced.revision);
    let missing = || Error::malformed(Family::Values, &row_key, "it is missing although a later change refers to it");
    decode_value(&row_key, view.get(Family::Values, &row_key)?.ok_or_else(missing)?)
}
