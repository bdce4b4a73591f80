//! Flushes a member's database and truncates its log when the node requests it, like the server's `raft/driver/flush.rs`.

use quorate_core::apply::AppliedIndex;
use quorate_core::backend::{Family, Write, WriteBatch};
use quorate_core::log::Index;
use quorate_core::memory::Memory;
use quorate_core::node::Event;
use quorate_core::wal_format::Cut;

use crate::cluster::{Cluster, What};
use crate::host::{Host, Process};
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
}

impl Cluster {
    pub(crate) fn flush(&mut self, host: &mut Host) {
        let Some(process) = &mut host.process else { return };
        if std::mem::replace(&mut process.flushing, true) {
            return self.world.violate(format!("member {} is to flush while a flush is under way", host.id));
        }
        if process.halted {
            return self.world.violate(format!("member {} is to flush although its rows are damaged", host.id));
        }
        process.flush_waits = true;
        self.begin_flush(host);
    }

    /// Starts the pending flush, if the disk has free space.
    pub(crate) fn begin_flush(&mut self, host: &mut Host) {
        let Some(process) = &mut host.process else { return };
        if !process.flush_waits || host.log.lock().is_full() {
            return;
        }
        process.flush_waits = false;
        let applied = process.machine.applied().index;
        let flushing = Flushing { name: host.name.clone(), batches: process.unflushed.len(), applied };
        let at = self.now + host.chance.between(2_000, 50_000);
        self.at(at, What::Flushed { id: host.id, boot: host.boot, flushing });
    }

    pub(crate) fn flushed(&mut self, host: &mut Host, flushing: Flushing) {
        let Some(process) = &mut host.process else { return };
        process.flushing = false;
        let keep_entries = self.keep_entries;
        let Flushing { name, batches, applied } = flushing;
        if name != host.name {
            // A snapshot replaced the database during the flush. In the server, the old database still completes its
            // flush.
            process.events.push(Event::Flushed { applied, keep_entries });
            return;
        }
        for batch in process.unflushed.drain(..batches) {
            host.database.write(&batch);
        }
        if self.options.bug == Some(Bug::FlushApart) {
            flush_meta_alone(process, &mut host.database);
        }
        let applied = AppliedIndex::load(&host.database).map_or(0, |applied| applied.index);
        process.events.push(Event::Flushed { applied, keep_entries });
    }

    /// Truncates the log. Half of all members have enough space to keep the entries that followers may still need.
    pub(crate) fn cut_log(&mut self, host: &mut Host, below: Index, wanted_from: Index) {
        let keep_wanted_bytes = if (self.seed ^ host.id) & 2 == 0 { u64::MAX } else { 0 };
        let Some(process) = &mut host.process else { return };
        let mut log = host.log.lock();
        let before = log.index().first();
        let first = log.cut(Cut { below, wanted_from, keep_bytes: 0, keep_wanted_bytes });
        if first > before {
            self.world.counts.add("logs cut");
        }
        process.events.push(Event::LogCut { first });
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
