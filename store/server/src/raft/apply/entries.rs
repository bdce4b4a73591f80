//! Applies committed entries. The entries that the driver passes together become one write batch. After it is written,
//! watchers and leases are updated and clients get their responses.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::alarms::Alarms;
use quorate_core::apply::{self, Applied, Limits};
use quorate_core::log::{Entry, Index};
use quorate_core::node::Event;
use quorate_core::standby::group;

use super::parts::{GivenUp, Writer, holds};
use super::{Blocking, Storage, Work, describe};
use crate::peer::inbox::Input;
use crate::raft::fatal::Fatal;
use crate::state::count_index;
use crate::storage::rocksdb::FLUSHED_FROM_DELETED_KEYS;

/// The result of applied entries that is not yet written to the database.
pub(super) struct Held {
    applied: Applied,
    /// The index of a membership change, which is applied alone.
    change: Option<Index>,
    began: Instant,
    entries: Vec<Entry>,
}

impl Storage {
    pub(super) fn apply(&mut self, entries: Vec<Entry>) -> Result<(), Fatal> {
        let began = Instant::now();
        let mut parts = Writer::new(self);
        match (self.apply_in_memory(&entries, &mut parts), parts.given_up) {
            (Ok(applied), _) => self.hold(Held { applied, change: None, began, entries }),
            (Err(error), None) => self.halt(error, entries),
            (Err(_), Some(GivenUp::ForSnapshot)) => self.give_back(entries),
            (Err(_), Some(GivenUp::Stopped)) => {
                self.is_broken_off = true;
                Ok(())
            }
            (Err(_), Some(GivenUp::Elsewhere)) => {
                // The turn has changed the state in memory.
                self.machine.reopen(&self.backend.live())?;
                self.left = Some(Work::Apply(entries));
                Ok(())
            }
        }
    }

    /// Applies entries in memory and returns the batch to write. Parts of a very large request may already be written,
    /// but no reader sees them.
    fn apply_in_memory(&mut self, entries: &[Entry], parts: &mut Writer) -> Result<Applied, apply::Error> {
        let (identity, budget) = (&self.store.identity(), &self.store.budget());
        let limits = Limits {
            quota_bytes: self.store.limits().quota_bytes,
            answer_bytes: Some(budget.left_for_responses()),
            answers_to: Some((identity.member_id, identity.boot)),
        };
        let view = self.backend.live();
        let turn = self.machine.turn(&view, limits).with_lease_ttl_min(self.store.lessor().minimum_ttl_s());
        let mut turn = turn.in_parts(holds(budget.bytes_max()), parts);
        for entry in entries {
            turn.entry(entry.index, entry.term, entry.data.clone())?;
        }
        Ok(turn.finish())
    }

    /// Stops applying because rows in the database are corrupt. The process keeps running, because a restart would find
    /// the same corruption. It serves no data, keeps the committed entries in the log, and waits to be repaired.
    fn halt(&mut self, error: apply::Error, entries: Vec<Entry>) -> Result<(), Fatal> {
        if !self.store.health().report_apply_error(&error) {
            return Err(error.into());
        }
        self.give_back(entries)?;
        self.store.access().repair().begin();
        tracing::error!(
            applied = self.machine.applied().index,
            "no further entries are applied until this member is rebuilt"
        );
        Ok(())
    }

    /// Returns entries to the node unapplied: none of them is in the database, and none will be written.
    fn give_back(&mut self, entries: Vec<Entry>) -> Result<(), Fatal> {
        // The turn may have changed the state in memory.
        self.machine.reopen(&self.backend.live())?;
        self.reports.push(Input::Event(Event::CannotApply { entries }));
        Ok(())
    }

    /// Returns the held entries to the node: a snapshot will replace the database, so they need not be written.
    pub(super) fn give_held_back(&mut self) -> Result<(), Fatal> {
        self.held.take().map_or(Ok(()), |held| self.give_back(held.entries))
    }

    pub(super) fn apply_change(&mut self, entry: Entry, payload: Bytes) -> Result<(), Fatal> {
        let began = Instant::now();
        let change = Some(entry.index);
        match self.apply_change_in_memory(&entry, payload) {
            Ok(applied) => self.hold(Held { applied, change, began, entries: vec![entry] }),
            Err(error) => self.halt(error, vec![entry]),
        }
    }

    fn apply_change_in_memory(&mut self, entry: &Entry, payload: Bytes) -> Result<Applied, apply::Error> {
        let view = self.backend.live();
        let mut turn = self.machine.turn(&view, Limits::default());
        turn.change(entry.index, entry.term, payload)?;
        Ok(turn.finish())
    }

    fn hold(&mut self, mut held: Held) -> Result<(), Fatal> {
        assert!(self.held.is_none(), "the node passes new entries only after the previous ones are applied");
        let Applied { size_peak_bytes, compact_revision, revision, keys_change, ref mut batch, .. } = held.applied;
        let is_reset = !batch.cleared().is_empty();
        if is_reset {
            self.key_counter.clear();
            self.sweeper = Default::default();
            self.store.compaction_hashes().reset();
        }
        self.note_size(size_peak_bytes, compact_revision, batch);
        if is_reset || revision > self.store.status_ref().revision {
            self.key_counter.note(keys_change, revision, batch);
        }
        self.held = Some(held);
        self.write_held()
    }

    /// How long the held batch is still delayed by the throttle (`pace`).
    pub(super) fn pause(&self) -> Option<Duration> {
        self.pace.left(Instant::now())
    }

    /// Writes the held batch if the database accepts writes now, and publishes the result.
    pub(super) fn write_held(&mut self) -> Result<(), Fatal> {
        if self.is_full() || self.pause().is_some() {
            return Ok(());
        }
        let Some(mut held) = self.held.take() else { return Ok(()) };
        // Set the new permissions before the rows become visible, so that no client reads them with older permissions.
        if let Some(auth) = held.applied.auth.take() {
            self.store.access().set(auth);
        }
        if held.applied.skips_history {
            let (hub, before) = (self.store.watch_hub(), self.store.standby().role().state);
            if group(&before).resets == group(self.machine.standby()).resets { hub.close() } else { hub.discard() }
        }
        fail::fail_point!("apply::before_write");
        let began = Instant::now();
        let (bytes, is_reset) = (held.applied.batch.bytes(), !held.applied.batch.cleared().is_empty());
        let is_written = self.backend.try_defer(&mut held.applied.batch)
            || self.blocking != Blocking::Never && self.backend.try_write(&held.applied.batch)?;
        if !is_written {
            self.held = Some(held);
            return Ok(());
        }
        self.backend.end_parts();
        fail::fail_point!("apply::after_write");
        let now = Instant::now();
        self.store.metrics().disk.committed(now - began);
        self.pace.wrote(bytes, &self.backend, now);
        self.sweeper.note_work();
        let Held { mut applied, change, began, entries } = held;
        let index = applied.at.index;
        self.store.write_pressure().applied(index, now);
        self.store.metrics().server.applied(&applied.outcomes, began.elapsed());
        let deleted_keys = if is_reset { i64::MAX } else { -applied.keys_change };
        match change {
            None => {
                self.finish(applied, began.elapsed());
                self.reports.push(Input::Event(Event::Applied { index }));
            }
            Some(index) => {
                let outcome = applied.change.take().expect("a turn with a membership change has its outcome");
                let before = self.store.membership();
                self.finish(applied, began.elapsed());
                let change = describe::changes(&before, &self.store.membership());
                let error = outcome.result.as_ref().err().map(ToString::to_string);
                tracing::info!(index, change, refused = error, "applied a membership change");
                self.reports.push(Input::ChangeApplied { index, outcome });
            }
        }
        // RocksDB flushes automatically after a cursor has skipped this many tombstones, but only at the second write
        // after that, which may never come.
        if deleted_keys >= FLUSHED_FROM_DELETED_KEYS {
            self.reports.push(Input::Event(Event::Flush));
        }
        let took = began.elapsed();
        if took > self.warning_apply {
            self.store.metrics().server.slow_apply.inc();
            let bytes = entries.iter().map(|entry| entry.data.len()).sum::<usize>();
            let (largest, entries) = (describe::largest(&entries), entries.len());
            tracing::warn!(entries, bytes, largest, took = ?took, "apply request took too long");
        }
        Ok(())
    }

    /// Publishes the written state. Watchers and leases are updated before the responses are sent, so that a client
    /// that has its response finds them up to date.
    fn finish(&mut self, applied: Applied, took: Duration) {
        let Applied {
            batch: _,
            outcomes,
            events,
            left_out,
            put_bytes,
            leases,
            change: _,
            at,
            revision,
            compact_revision,
            alarms_changed,
            auth: _,
            tokens,
            members_changed,
            compactions,
            size_peak_bytes: _,
            keys_change,
            no_space,
            skips_history,
        } = applied;
        let store = &self.store;
        self.key_counter.changed(keys_change);
        store.compaction_hashes().compacted(store, at.index, &compactions, &self.backend);
        if !compactions.is_empty() {
            // This fails while no stream of the change log is open.
            let _ = store.compacted_views().send(Arc::new(self.backend.snapshot().past_the_cache()));
        }
        count_index::compacted(store, &self.backend, &compactions, revision);
        // The events of a large range delete are left out.
        let changes = events.len().max(keys_change.unsigned_abs() as usize);
        self.update_count_index((!skips_history).then_some(changes));
        store.metrics().mvcc.applied(&outcomes);
        store.metrics().mvcc.put_bytes.add(i64::try_from(put_bytes).unwrap_or(i64::MAX));
        store.metrics().lease.applied(&leases);
        if members_changed {
            store.publisher().publish_membership(self.machine.membership().clone());
        }
        store.lessor().apply(&leases, took);
        store.access().apply(tokens);
        if skips_history {
            self.reset_watches();
        } else {
            store.watch_hub().publish(revision, compact_revision, events, &left_out);
        }
        let level_changed = store.status_ref().feature_level != self.machine.feature_level();
        if alarms_changed {
            log_alarms(&store.status().alarms, self.machine.alarms());
        }
        self.publish(at.index);
        if alarms_changed || members_changed || level_changed {
            store.publisher().notify_changes();
        }
        store.proposals().respond(store.identity().member_id, store.identity().boot, outcomes);
        store.read_waiters().applied(at.index);
        if no_space {
            store.health().raise_no_space();
        }
    }
}

/// Logs the alarms that were raised or disarmed.
fn log_alarms(before: &Alarms, after: &Alarms) {
    for (change, present, absent) in [("raised", after, before), ("disarmed", before, after)] {
        for alarm in present.iter().filter(|alarm| absent.iter().all(|other| other != *alarm)) {
            let from = format!("{:x}", alarm.member_id);
            tracing::warn!(alarm = alarm.alarm().as_str_name(), from, "alarm {change}");
        }
    }
}
