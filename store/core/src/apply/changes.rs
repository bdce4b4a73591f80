//! Appends the effects of each entry to the change log ([`crate::changes`]), and starts and ends timelines.

use bytes::Bytes;
use quorate_api::admin::change::Kind;
use quorate_api::admin::timeline::Cause;
use quorate_api::admin::{Change, ChangeRecord, Position, RowChange, Timeline};
use quorate_api::changes::row_hash;

use super::{AppliedIndex, Lease, Machine, Turn};
use crate::auth::{Auth, Touched};
use crate::backend::Family;
use crate::changes::{LEASES, TIMELINE_KEY, epoch_key, lease_row, record_key, rows_hash, touched_rows};
use crate::feature;
use crate::mvcc::rows::encode;

/// The log keeps two records for each uncompacted revision, because entries that change only leases or users need
/// records too, plus this many (about 6 MB). The size of the history therefore bounds the size of the log under any
/// workload.
pub(super) const SPARE_RECORDS: u64 = 1 << 16;
/// Maximum number of old records deleted for each new one. More than one, so that the log shrinks after a compaction.
const DELETES_MAX: u64 = 8;

/// What the current entry has changed so far.
#[derive(Debug, Default)]
pub(super) struct EntryChanges {
    /// The head of the log, with these changes added.
    pub position: Position,
    changes: Vec<Change>,
    pub time_ms: Option<i64>,
    /// The hash of the entry's commands, if the entry may start a timeline. Their ids contain the microsecond at which their member
    /// started, so two clusters get different timelines even if both start one at the same index in the same millisecond.
    seed: u64,
}

impl Machine {
    fn is_recording(&self) -> bool {
        self.change_log.timeline.start.is_some()
    }

    fn awaits_timeline(&self) -> bool {
        !self.is_recording() && self.feature_level() >= feature::CHANGE_LOG && !self.is_seeding()
    }
}

impl Turn<'_> {
    pub(super) fn begin_changes(&mut self, commands: &[u8]) {
        let seed = if self.machine.awaits_timeline() { row_hash("", &[], commands) } else { 0 };
        self.entry = EntryChanges { position: self.machine.change_log.head, seed, ..EntryChanges::default() };
    }

    /// Sets the entry's commit time; only the first call for an entry has an effect. Starts a timeline if none is open.
    pub(super) fn set_commit_time(&mut self, unix_ms: i64) {
        let time_ms = *self.entry.time_ms.get_or_insert(unix_ms);
        if !self.machine.awaits_timeline() {
            return;
        }
        let (head, AppliedIndex { index, term }) = (self.machine.change_log.head, self.machine.applied);
        let (revision, rows_hash) = (self.machine.revision(), rows_hash(self.machine));
        let (sequence, time_ms) = (head.sequence + 1, time_ms.max(head.time_ms));
        let hash = head.hash ^ self.entry.seed;
        let start =
            Position { sequence, index, term, time_ms, revision, hash, rows_hash, ..head }.into_timeline_start();
        self.store_timeline(Timeline { start: Some(start), ..self.machine.change_log.timeline });
        self.append(start, Vec::new());
        self.entry = EntryChanges { position: start, time_ms: Some(time_ms), ..EntryChanges::default() };
    }

    /// Ends the timeline at its last record. The next commit time starts another one, with this cause.
    pub(super) fn end_timeline(&mut self, cause: Cause) {
        if let Some((_, head)) = self.machine.change_log.current() {
            self.store_timeline(Timeline { cause: cause.into(), start: None, fork: Some(head) });
        } else if let Some(ended) = self.machine.change_log.timeline()
            && cause == Cause::Recovery
            && self.machine.feature_level() < feature::CHANGE_LOG
        {
            // Nothing else distinguishes a forced copy of a downgraded cluster from the original.
            self.store_timeline(Timeline { cause: cause.into(), ..ended });
        }
    }

    /// Records that a state from etcd, which has no timeline yet, was recovered. It then takes over no backup destination automatically.
    pub(super) fn note_recovery(&mut self) {
        self.store_timeline(Timeline { cause: Cause::Recovery.into(), start: None, fork: None });
    }

    /// Records that this state was restored, from this position if it is known.
    ///
    /// Invariant: the fork is part of no hash, because each member is restored separately.
    pub fn adopt_timeline(&mut self, fork: Option<Position>) {
        self.store_timeline(Timeline { cause: Cause::Restore.into(), start: None, fork });
    }

    pub(super) fn record_lease(&mut self, id: i64, before: Option<Lease>, after: Option<Lease>) {
        let value = |lease: Option<Lease>| lease.map_or(Bytes::new(), |lease| lease_row(id, lease).1.into());
        let key = Bytes::copy_from_slice(&id.to_be_bytes());
        self.record(|| {
            Kind::Row(RowChange { bucket: LEASES.to_owned(), key, value: value(after), previous: value(before) })
        });
    }

    pub(super) fn record_auth(&mut self, before: &Auth, touched: &Touched) {
        let rows = touched_rows(before, touched).into_iter().zip(touched_rows(&self.machine.auth, touched));
        for ((.., previous), (bucket, key, value)) in rows.filter(|(before, after)| before != after) {
            self.record(|| Kind::Row(RowChange { bucket: bucket.to_owned(), key, value, previous }));
        }
    }

    pub(super) fn record_compaction(&mut self, revision: i64) {
        self.record(|| Kind::Compaction(revision));
    }

    /// Appends the record of the current entry, if it has changed anything. An entry has no commit time if its leader had not yet applied
    /// the feature level; it gets the time of the previous record.
    pub(super) fn commit_changes(&mut self) {
        let EntryChanges { mut position, changes, time_ms, .. } = std::mem::take(&mut self.entry);
        let (revision, AppliedIndex { index, term }) = (self.machine.revision(), self.machine.applied);
        if self.machine.is_recording() && (revision != position.revision || !changes.is_empty()) {
            position.commit(index, term, time_ms.unwrap_or(position.time_ms), revision);
            self.append(position, changes);
        }
    }

    fn record(&mut self, kind: impl FnOnce() -> Kind) {
        if self.machine.is_recording() {
            let change = Change { revision: self.machine.revision(), kind: Some(kind()) };
            self.entry.position.add(&change);
            self.entry.changes.push(change);
        }
    }

    fn store_timeline(&mut self, timeline: Timeline) {
        self.machine.change_log.timeline = timeline;
        self.rows.put(Family::Meta, Bytes::from_static(TIMELINE_KEY), encode(&timeline));
    }

    fn append(&mut self, position: Position, changes: Vec<Change>) {
        let uncompacted = self.machine.revision().abs_diff(self.machine.compact_revision());
        let needed_from = position.sequence.saturating_sub(uncompacted.saturating_mul(2).saturating_add(SPARE_RECORDS));
        let log = &mut self.machine.change_log;
        let before = log.oldest.max(1);
        log.oldest = needed_from.clamp(before, before + DELETES_MAX);
        for sequence in before..log.oldest {
            self.rows.delete(Family::Meta, Bytes::copy_from_slice(&record_key(sequence)));
        }
        if position.epoch != log.head.epoch {
            self.rows.put(Family::Meta, Bytes::copy_from_slice(&epoch_key(position.sequence)), encode(&position));
        }
        log.head = position;
        let record = ChangeRecord { position: Some(position), changes, oldest: log.oldest };
        self.rows.put(Family::Meta, Bytes::copy_from_slice(&record_key(position.sequence)), encode(&record));
    }
}
