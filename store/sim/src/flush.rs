//! Flushes a member's database and truncates its log when the node requests it, like the server's `raft/driver/flush.rs`.

use quorate_core::apply::AppliedIndex;
use quorate_core::backend::{Family, Write, WriteBatch};
use quorate_core::log::Index;
use quorate_core::memory::Memory;
use quorate_core::node::Event;
use quorate_core::wal_format::Cut;

use crate::chance::Chance;
use crate::data_dir::DataDir;
use crate::env::Env;
use crate::event::What;
use crate::host::Process;
use crate::options::Bug;

/// A flush in progress.
#[derive(Debug)]
pub struct Flushing {
    /// The database that it flushes.
    name: String,
    /// Number of unflushed batches when the flush started.
    batches: usize,
    /// The applied index at that time.
    applied: Index,
    /// The last persist that was pending at that time.
    persist: Option<u64>,
}

impl Process {
    pub(crate) fn flush(&mut self, env: &mut Env, dir: &DataDir, chance: &mut Chance) {
        if std::mem::replace(&mut self.flushing, true) {
            return env.violate(format!("member {} is to flush while a flush is under way", self.id));
        }
        if self.halted {
            return env.violate(format!("member {} is to flush although its rows are damaged", self.id));
        }
        self.flush_waits = true;
        self.begin_flush(env, dir, chance);
    }

    /// Starts the pending flush, if the disk has free space.
    pub(crate) fn begin_flush(&mut self, env: &mut Env, dir: &DataDir, chance: &mut Chance) {
        if !self.flush_waits || dir.log.lock().is_full() {
            return;
        }
        self.flush_waits = false;
        let applied = self.machine.applied().index;
        let persist = self.jobs.back().map(|job| job.number).or(self.syncing);
        let flushing = Flushing { name: dir.name.clone(), batches: self.unflushed.len(), applied, persist };
        let at = env.now + chance.between(2_000, 50_000);
        env.at(at, What::Flushed { id: self.id, boot: self.boot, flushing });
    }

    pub(crate) fn flushed(&mut self, env: &mut Env, dir: &mut DataDir, flushing: Flushing) {
        // As in the server, a flush waits for the log, unless that has no space.
        if self.syncing.is_some()
            && flushing.persist.is_some_and(|awaited| self.synced < awaited)
            && !env.has(Bug::FlushUnsynced)
        {
            env.count("flushes that waited for the log");
            return env.after(20_000, What::Flushed { id: self.id, boot: self.boot, flushing });
        }
        self.flushing = false;
        let keep_entries = env.keep_entries;
        let Flushing { name, batches, applied, .. } = flushing;
        if name != dir.name {
            // A snapshot replaced the database during the flush. In the server, the old database still completes its
            // flush.
            self.events.push(Event::Flushed { applied, keep_entries });
            return;
        }
        let first_unsynced = self.jobs.iter().find_map(|job| job.entries.first());
        if first_unsynced.is_some_and(|entry| entry.index <= applied) && !dir.log.lock().is_full() {
            env.violate(format!("member {} flushes entry {applied} before its log has synced it", self.id));
        }
        for batch in self.unflushed.drain(..batches) {
            dir.database.write(&batch);
        }
        if env.has(Bug::FlushApart) {
            flush_meta_alone(self, &mut dir.database);
        }
        let applied = AppliedIndex::load(&dir.database).map_or(0, |applied| applied.index);
        self.events.push(Event::Flushed { applied, keep_entries });
    }

    /// Truncates the log. Half of all members have enough space to keep the entries that followers may still need.
    pub(crate) fn cut_log(&mut self, env: &mut Env, dir: &DataDir, below: Index, wanted_from: Index) {
        let keep_wanted_bytes = if (env.seed ^ self.id) & 2 == 0 { u64::MAX } else { 0 };
        let mut log = dir.log.lock();
        let before = log.index().first();
        let first = log.cut(Cut { below, wanted_from, keep_bytes: 0, keep_wanted_bytes });
        if first > before {
            env.count("logs cut");
        }
        self.events.push(Event::LogCut { first });
    }
}

/// The planted bug: the column family with the applied index is flushed further than the others.
fn flush_meta_alone(process: &Process, database: &mut Memory) {
    let mut meta = WriteBatch::default();
    for write in process.unflushed.iter().flat_map(WriteBatch::writes) {
        if let Write::Put { family: Family::Meta, key, value } = write {
            meta.put(Family::Meta, key.clone(), value.clone());
        }
    }
    database.write(&meta);
}
