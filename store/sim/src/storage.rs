//! The storage thread, like the server's `storage`: it runs concurrently with Raft, and does the node's work in order
//! after a delay. A sole voter does the work inline. Batches that the database does not accept are `held`.

use bytes::Bytes;
use quorate_core::log::{Entry, SnapshotMeta};

use crate::cluster::{Cluster, What};
use crate::host::{Host, Process};

/// Work queued for the database.
pub enum Work {
    Apply(Vec<Entry>),
    ApplyChange {
        entry: Entry,
        payload: Bytes,
    },
    /// Replace the database with the snapshot of this name.
    Reopen {
        number: u64,
        meta: SnapshotMeta,
        name: String,
    },
}

/// Duration of a work item: normally, and when the disk is slow or RocksDB stalls.
const QUICK_MICROS: (u64, u64) = (10, 1_000);
const LATE_MICROS: (u64, u64) = (50_000, 2_500_000);
const LATE_PERCENT: u64 = 2;
/// Interval between two attempts to write a held batch.
const AGAIN_MICROS: (u64, u64) = (5_000, 50_000);

impl Cluster {
    pub(crate) fn hand_to_storage(&mut self, host: &mut Host, work: Work) {
        let Some(process) = &mut host.process else { return };
        let is_idle = !process.is_storing();
        if process.node.status().may_write_inline() && is_idle {
            self.work(host, work);
        } else {
            process.work.push_back(work);
        }
        // A batch that was held during inline work is retried by the storage thread.
        if is_idle && host.process.as_ref().is_some_and(|process| process.is_storing()) {
            self.work_later(host);
        }
    }

    fn work_later(&mut self, host: &mut Host) {
        let is_held = host.process.as_ref().is_some_and(|process| process.held.is_some());
        let late = !is_held && self.faults && host.chance.percent(LATE_PERCENT);
        if late {
            self.world.counts.add("batches applied late");
        }
        let (least, most) = match (is_held, late) {
            (true, _) => AGAIN_MICROS,
            (false, true) => LATE_MICROS,
            (false, false) => QUICK_MICROS,
        };
        let at = self.now + host.chance.between(least, most);
        self.at(at, What::Worked { id: host.id, boot: host.boot });
    }

    /// Retries the held batch, or does the oldest queued work.
    pub(crate) fn worked(&mut self, host: &mut Host) {
        let Some(process) = &mut host.process else { return };
        if let Some(held) = process.held.take() {
            self.retry_held(host, *held);
        } else if let Some(work) = process.work.pop_front() {
            self.work(host, work);
        }
        if host.process.as_ref().is_some_and(|process| process.is_storing()) {
            self.work_later(host);
        }
        self.turn(host);
    }

    fn work(&mut self, host: &mut Host, work: Work) {
        match work {
            Work::Apply(entries) => self.apply(host, entries),
            Work::ApplyChange { entry, payload } => self.apply_change(host, entry, payload),
            Work::Reopen { number, meta, name } => self.reopen(host, number, &meta, &name),
        }
    }
}

impl Process {
    /// Whether the storage thread has something to do.
    fn is_storing(&self) -> bool {
        self.held.is_some() || !self.work.is_empty()
    }
}
