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

use crate::chance::Chance;
use crate::cluster::Cluster;
use crate::data_dir::DataDir;
use crate::env::Env;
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
    /// `None` if the batch cannot be delayed, and the process already has the new state.
    machine: Option<Machine>,
    parts: Vec<WriteBatch>,
    applied: Applied,
    entries: Vec<Entry>,
    /// The payload, if the entry is a membership change.
    change: Option<Bytes>,
    /// When the database accepts the batch, if its disk has free space.
    due: u64,
}

impl Held {
    pub fn new(machine: Option<Machine>, (applied, parts): (Applied, Vec<WriteBatch>), entries: Vec<Entry>) -> Held {
        Held { machine, parts, applied, entries, change: None, due: 0 }
    }

    pub fn of_change(machine: Machine, applied: Applied, entry: Entry, payload: Bytes) -> Held {
        Held { change: Some(payload), ..Held::new(Some(machine), (applied, Vec::new()), vec![entry]) }
    }
}

impl Host {
    pub(crate) fn hold(&mut self, cluster: &mut Cluster, mut held: Held) {
        let Some(process) = &mut self.process else { return };
        process.unflushed.extend(held.parts.iter().cloned());
        let is_in_parts = !held.parts.is_empty();
        if is_in_parts {
            cluster.env.count("requests written in parts");
        }
        if cluster.env.has(Bug::ShowParts) {
            held.parts.iter().for_each(|part| process.live.write(part));
        }
        let percent = if is_in_parts { IN_PARTS_HELD_PERCENT } else { HELD_PERCENT };
        if cluster.env.faults && cluster.env.falls_behind && self.chance.percent(percent) {
            held.due = cluster.env.now + self.chance.between(HELD_MICROS.start, HELD_MICROS.end);
        }
        self.try_held(cluster, held);
        if self.process.as_ref().is_some_and(|process| process.held.is_some()) {
            cluster.env.count("batches held");
        }
    }

    /// Retries the held batch, unless a snapshot is waiting to replace the database.
    pub(crate) fn retry_held(&mut self, cluster: &mut Cluster, held: Held) {
        let Some(process) = &self.process else { return };
        if process.work.iter().any(|work| matches!(work, Work::Reopen { .. })) {
            return self.give_back(cluster, held);
        }
        self.try_held(cluster, held);
    }

    /// Writes the held batch, unless the database is still blocked.
    fn try_held(&mut self, cluster: &mut Cluster, held: Held) {
        let is_full = self.dir.database_is_full();
        let Some(process) = &mut self.process else { return };
        if is_full || cluster.env.now < held.due {
            process.held = Some(Box::new(held));
            return;
        }
        let Held { machine, parts, applied, mut entries, change, due: _ } = held;
        let before = machine.map(|machine| std::mem::replace(&mut process.machine, machine));
        parts.iter().for_each(|part| process.live.write(part));
        match (change, entries.pop(), before) {
            (Some(payload), Some(entry), Some(before)) => {
                self.change_applied(cluster, &entry, (before.membership(), payload), applied)
            }
            _ => self.applied(cluster, applied),
        }
    }

    /// Drops the held batch and returns its entries to the node.
    fn give_back(&mut self, cluster: &mut Cluster, held: Held) {
        let Held { parts, applied, entries, .. } = held;
        cluster.env.count("held batches given back");
        cluster.env.mark(self.id, "gives back {} entries that its database did not take", [entries.len() as u64, 0, 0]);
        let Some(process) = &mut self.process else { return };
        // Like the server, which finds the parts in its database.
        let mut rows = process.live.clone();
        parts.iter().for_each(|part| rows.write(part));
        match open_machine(&rows) {
            Ok(machine) => process.machine = machine,
            Err(error) => return self.fail(cluster, &format!("cannot give entries back: {error}")),
        }
        if cluster.env.has(Bug::KeepHeld) {
            self.dir.marked.iter_mut().for_each(|marked| marked.rows.write(&applied.batch));
        }
        process.events.push(Event::CannotApply { entries });
    }
}

impl Process {
    /// Whether the log has synced every applied entry.
    pub(crate) fn has_synced_applied(&self, dir: &DataDir) -> bool {
        self.machine.applied().index <= dir.log.lock().index().last()
    }

    /// After a crash in the middle of a request, makes a random prefix of its parts durable. Like any flush, that waits for the log.
    pub(crate) fn flush_some(&self, env: &mut Env, dir: &mut DataDir, chance: &mut Chance) {
        let parts = self.held.as_ref().map_or(0, |held| held.parts.len());
        if parts == 0 || !chance.percent(FLUSHED_PERCENT) || !self.has_synced_applied(dir) {
            return;
        }
        let lost = chance.between(0, parts as u64) as usize;
        let flushed = self.unflushed.len().saturating_sub(lost);
        self.unflushed[..flushed].iter().for_each(|batch| dir.database.write(batch));
        env.count("members that ended in the middle of a request");
    }
}
