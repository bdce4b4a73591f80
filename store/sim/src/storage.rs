//! The storage thread, like the server's `storage`: it runs concurrently with Raft, and does the node's work in order
//! after a delay. A sole voter does the work inline. Batches that the database does not accept are `held`.

use bytes::Bytes;
use quorate_core::log::{Entry, SnapshotMeta};

use crate::chance::Chance;
use crate::cluster::Cluster;
use crate::env::Env;
use crate::event::What;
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

impl Host {
    pub(crate) fn hand_to_storage(&mut self, cluster: &mut Cluster, work: Work) {
        let Some(process) = &mut self.process else { return };
        let is_idle = !process.is_storing();
        if process.node.status().may_write_inline() && is_idle {
            self.work(cluster, work);
        } else {
            process.work.push_back(work);
        }
        // A batch that was held during inline work is retried by the storage thread.
        if is_idle && let Some(process) = self.process.as_ref().filter(|process| process.is_storing()) {
            process.work_later(&mut cluster.env, &mut self.chance);
        }
    }

    /// Retries the held batch, or does the oldest queued work.
    pub(crate) fn worked(&mut self, cluster: &mut Cluster) {
        let Some(process) = &mut self.process else { return };
        if let Some(held) = process.held.take() {
            self.retry_held(cluster, *held);
        } else if let Some(work) = process.work.pop_front() {
            self.work(cluster, work);
        }
        if let Some(process) = self.process.as_ref().filter(|process| process.is_storing()) {
            process.work_later(&mut cluster.env, &mut self.chance);
        }
        self.turn(cluster);
    }

    fn work(&mut self, cluster: &mut Cluster, work: Work) {
        match work {
            Work::Apply(entries) => self.apply(cluster, entries),
            Work::ApplyChange { entry, payload } => self.apply_change(cluster, entry, payload),
            Work::Reopen { number, meta, name } => self.reopen(cluster, number, &meta, &name),
        }
    }
}

impl Process {
    /// Whether the storage thread has something to do.
    fn is_storing(&self) -> bool {
        self.held.is_some() || !self.work.is_empty()
    }

    fn work_later(&self, env: &mut Env, chance: &mut Chance) {
        let is_held = self.held.is_some();
        let late = !is_held && env.faults && chance.percent(LATE_PERCENT);
        if late {
            env.count("batches applied late");
        }
        let (least, most) = match (is_held, late) {
            (true, _) => AGAIN_MICROS,
            (false, true) => LATE_MICROS,
            (false, false) => QUICK_MICROS,
        };
        env.after(chance.between(least, most), What::Worked { id: self.id, boot: self.boot });
    }
}
