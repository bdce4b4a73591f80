//! Holds the result of applied entries until the database accepts it, like the server's `raft/apply/entries`. The database
//! accepts nothing while its disk is full, and occasionally stalls. Parts that were already written are in the database
//! but invisible. A member that crashes in this state rolls them back at startup. A member that receives a snapshot
//! returns the entries to the node.

use std::ops::Range;

use bytes::Bytes;
use quorate_core::apply::{Applied, Machine};
use quorate_core::backend::WriteBatch;
use quorate_core::log::Entry;
use quorate_core::node::Event;

use crate::cluster::Cluster;
use crate::host::{Host, Process, open_machine};
use crate::options::Bug;
use crate::storage::Work;

/// Share of batches that are delayed, and for how long. Requests written in parts are slow, so they are delayed more
/// often.
const HELD_PERCENT: u64 = 1;
const IN_PARTS_HELD_PERCENT: u64 = 15;
const HELD_MICROS: Range<u64> = 20_000..2_500_000;
/// Share of members that have some parts on disk when they crash in the middle of a request. RocksDB also flushes
/// automatically.
const FLUSHED_PERCENT: u64 = 70;

/// The result of applied entries that the database has not accepted yet.
pub struct Held {
    /// The state after these entries. The process keeps the previous state, which is the visible one.
    machine: Machine,
    parts: Vec<WriteBatch>,
    applied: Applied,
    entries: Vec<Entry>,
    /// The payload, if the entry is a membership change.
    change: Option<Bytes>,
    /// When the database accepts the batch, if its disk has free space.
    due: u64,
}

impl Held {
    pub fn new(machine: Machine, (applied, parts): (Applied, Vec<WriteBatch>), entries: Vec<Entry>) -> Held {
        Held { machine, parts, applied, entries, change: None, due: 0 }
    }

    pub fn of_change(machine: Machine, applied: Applied, entry: Entry, payload: Bytes) -> Held {
        Held { change: Some(payload), ..Held::new(machine, (applied, Vec::new()), vec![entry]) }
    }
}

impl Cluster {
    pub(crate) fn hold(&mut self, host: &mut Host, mut held: Held) {
        let Some(process) = &mut host.process else { return };
        process.unflushed.extend(held.parts.iter().cloned());
        let is_in_parts = !held.parts.is_empty();
        if is_in_parts {
            self.world.counts.add("requests written in parts");
        }
        if self.options.bug == Some(Bug::ShowParts) {
            held.parts.iter().for_each(|part| process.live.write(part));
        }
        let percent = if is_in_parts { IN_PARTS_HELD_PERCENT } else { HELD_PERCENT };
        if self.faults && self.falls_behind && host.chance.percent(percent) {
            held.due = self.now + host.chance.between(HELD_MICROS.start, HELD_MICROS.end);
        }
        self.try_held(host, held);
        if host.process.as_ref().is_some_and(|process| process.held.is_some()) {
            self.world.counts.add("batches held");
        }
    }

    /// Retries the held batch, unless a snapshot is waiting to replace the database.
    pub(crate) fn retry_held(&mut self, host: &mut Host, held: Held) {
        let Some(process) = &host.process else { return };
        if process.work.iter().any(|work| matches!(work, Work::Reopen { .. })) {
            return self.give_back(host, held);
        }
        self.try_held(host, held);
    }

    /// Writes the held batch, unless the database is still blocked.
    fn try_held(&mut self, host: &mut Host, held: Held) {
        let is_full = host.database_is_full();
        let Some(process) = &mut host.process else { return };
        if is_full || self.now < held.due {
            process.held = Some(Box::new(held));
            return;
        }
        let Held { machine, parts, applied, mut entries, change, due: _ } = held;
        let before = std::mem::replace(&mut process.machine, machine);
        parts.iter().for_each(|part| process.live.write(part));
        match (change, entries.pop()) {
            (Some(payload), Some(entry)) => self.change_applied(host, &entry, (before.membership(), payload), applied),
            _ => self.applied(host, applied),
        }
    }

    /// Drops the held batch and returns its entries to the node.
    fn give_back(&mut self, host: &mut Host, held: Held) {
        let Held { parts, applied, entries, .. } = held;
        self.world.counts.add("held batches given back");
        self.mark(host.id, "gives back {} entries that its database did not take", [entries.len() as u64, 0, 0]);
        let Some(process) = &mut host.process else { return };
        // Like the server, which finds the parts in its database.
        let mut rows = process.live.clone();
        parts.iter().for_each(|part| rows.write(part));
        match open_machine(&rows) {
            Ok(machine) => process.machine = machine,
            Err(error) => return self.fail(host, &format!("cannot give entries back: {error}")),
        }
        if self.options.bug == Some(Bug::KeepHeld) {
            host.marked.iter_mut().for_each(|marked| marked.rows.write(&applied.batch));
        }
        process.events.push(Event::CannotApply { entries });
    }

    /// After a crash in the middle of a request, makes a random prefix of its parts durable.
    pub(crate) fn flush_some(&mut self, host: &mut Host, process: &Process) {
        let parts = process.held.as_ref().map_or(0, |held| held.parts.len());
        if parts == 0 || !host.chance.percent(FLUSHED_PERCENT) {
            return;
        }
        let lost = host.chance.between(0, parts as u64) as usize;
        let flushed = process.unflushed.len().saturating_sub(lost);
        process.unflushed[..flushed].iter().for_each(|batch| host.database.write(batch));
        self.world.counts.add("members that ended in the middle of a request");
    }
}
