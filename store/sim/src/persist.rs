//! Persists the node's output: log groups like the server's `raft/driver/wal_thread.rs`, and snapshots like
//! `raft/driver/install.rs`.

use quorate_core::log::{HardState, SnapshotMeta};
use quorate_core::mvcc::Revision;
use quorate_core::node::Event;
use quorate_core::wal_format::{Persist, SnapshotMarker};

use crate::cluster::Cluster;
use crate::counting::Counting;
use crate::data_dir::Received;
use crate::event::What;
use crate::host::{Host, open_machine};
use crate::log::Wrote;
use crate::options::Bug;
use crate::storage::Work;
use crate::taint;

/// The window after a sync in which the acknowledgement has arrived, but the next tick's hint is not written yet.
const DIES_WITHIN_MICROS: u64 = 40_000;

impl Host {
    pub(crate) fn persist(&mut self, cluster: &mut Cluster, job: Persist) {
        let bug = cluster.env.options.bug;
        let Some(process) = &mut self.process else { return };
        let number = job.number;
        if bug == Some(Bug::LoseTerm) && job.entries.is_empty() {
            process.events.push(Event::Persisted { number });
            return;
        }
        let idle = process.jobs.is_empty() && process.syncing.is_none();
        let mut inline = process.node.status().may_write_inline() && idle;
        let rises = |state: HardState| state.term > self.dir.log.lock().hard_state().term;
        if bug == Some(Bug::EarlyTerm) && inline && job.hard_state.is_some_and(rises) {
            process.events.push(Event::Persisted { number });
            inline = false;
        }
        if !inline && bug != Some(Bug::SkipSync) {
            process.jobs.push_back(job);
            return self.begin_sync(cluster);
        }
        if !self.write(cluster, job) || self.crash_point(cluster) || !self.sync(cluster) {
            return;
        }
        self.enqueue(Event::Persisted { number });
    }

    /// Writes the pending jobs as one group, and schedules the completion of its sync.
    pub(crate) fn begin_sync(&mut self, cluster: &mut Cluster) {
        let Some(process) = &mut self.process else { return };
        if process.syncing.is_some() {
            return;
        }
        let Some(mut job) = process.jobs.pop_front() else { return };
        while let Some(next) = process.jobs.pop_front() {
            if let Err(next) = job.merge(next) {
                process.jobs.push_front(next);
                break;
            }
        }
        let number = job.number;
        if !self.write(cluster, job) {
            return;
        }
        let Some(process) = &mut self.process else { return };
        process.syncing = Some(number);
        if std::mem::take(&mut self.cut_in_sync) {
            cluster.env.count("power cuts during a sync");
            return self.crash(cluster, true);
        }
        cluster.env.after(
            self.chance.between(self.fsync_micros / 4, self.fsync_micros * 2),
            What::Synced { id: self.id, boot: self.dir.boot },
        );
    }

    /// Completes the sync in progress.
    pub(crate) fn synced(&mut self, cluster: &mut Cluster) {
        let Some(process) = &mut self.process else { return };
        let Some(number) = process.syncing.take() else { return };
        process.synced = number;
        if !self.sync(cluster) {
            return;
        }
        self.enqueue(Event::Persisted { number });
        if let Some(seed) = self.dies_after_sync.take() {
            let at = cluster.env.now + self.chance.between(1_000, DIES_WITHIN_MICROS);
            cluster.env.at(at, What::Die { id: self.id, boot: self.dir.boot, seed });
        }
        self.begin_sync(cluster);
    }

    /// Writes a group. Returns false if the process crashed while starting a segment, or if the disk is full, in which
    /// case the job waits.
    fn write(&mut self, cluster: &mut Cluster, job: Persist) -> bool {
        let wrote = self.dir.log.lock().write(job.hard_state, &job.entries, None);
        match wrote {
            Wrote::Group => return true,
            Wrote::Died => self.torn_creation(cluster),
            Wrote::Nothing => {
                cluster.env.count("log writes held up by a full disk");
                if let Some(process) = &mut self.process {
                    process.jobs.push_front(job);
                }
            }
        }
        false
    }

    fn torn_creation(&mut self, cluster: &mut Cluster) {
        cluster.env.count("creations of segments torn");
        let power = self.chance.percent(70);
        self.crash(cluster, power);
    }

    /// Syncs the log. Returns false if the sync fails, which crashes the process.
    fn sync(&mut self, cluster: &mut Cluster) -> bool {
        if std::mem::take(&mut self.sync_fails) {
            cluster.env.count("failed syncs");
            self.dir.log.lock().fail_sync();
            cluster.env.mark(self.id, "cannot sync its log", [0, 0, 0]);
            self.crash(cluster, false);
            return false;
        }
        self.dir.log.lock().adopt(!cluster.env.has(Bug::SkipSync));
        self.note_synced(cluster);
        true
    }

    pub(crate) fn note_synced(&self, cluster: &mut Cluster) {
        cluster.env.world.syncs.synced(self.id, self.dir.log.lock().index().last());
    }

    /// Makes all pending jobs durable. Returns false if the process crashed. On a full disk the member would block here
    /// until there is free space, so the simulation frees it immediately.
    fn sync_all(&mut self, cluster: &mut Cluster) -> bool {
        loop {
            while self.process.as_ref().is_some_and(|process| process.syncing.is_some()) {
                self.synced(cluster);
            }
            match &self.process {
                None => return false,
                Some(process) if process.jobs.is_empty() => return true,
                Some(_) => {}
            }
            self.free_space(&mut cluster.env);
            self.begin_sync(cluster);
        }
    }

    pub(crate) fn install(&mut self, cluster: &mut Cluster, job: Persist, meta: SnapshotMeta, replaces_log: bool) {
        let Persist { number, hard_state, entries } = job;
        let is_it = |received: &Received| received.meta.index == meta.index && received.meta.term == meta.term;
        let Some(received) = self.dir.received.take_if(|received| is_it(received)) else {
            return cluster.env.violate(format!("member {} took a snapshot that did not arrive", self.id));
        };
        if !self.sync_all(cluster) {
            return;
        }
        let marker = SnapshotMarker { meta: meta.clone(), directory: received.name.clone() };
        let name = received.name.clone();
        self.dir.marked.push(received);
        if !replaces_log {
            // The group would wait for free space.
            self.free_space(&mut cluster.env);
        }
        if self.dir.log.lock().write(hard_state, &entries, replaces_log.then_some(&marker)) == Wrote::Died {
            return self.torn_creation(cluster);
        }
        if cluster.env.faults && self.chance.percent(20) {
            cluster.env.count("crashes during an installation");
            let power = self.chance.percent(50);
            return self.crash(cluster, power);
        }
        if !self.sync(cluster) {
            return;
        }
        self.enqueue(Event::Persisted { number });
        self.hand_to_storage(cluster, Work::Reopen { number, meta, name });
    }

    /// Replaces the database with the snapshot, once its marker is durable.
    pub(crate) fn reopen(&mut self, cluster: &mut Cluster, number: u64, meta: &SnapshotMeta, name: &str) {
        // Crash between marker and pointer, at the pointer (a power cut may leave the old one), or after it.
        let strikes = cluster.env.faults && self.chance.percent(20);
        let moved = !strikes || self.chance.percent(50);
        if moved {
            let at = self.dir.marked.iter().position(|marked| marked.name == name).expect("it was marked");
            let Received { name, rows, source, .. } = self.dir.marked.swap_remove(at);
            (self.dir.name, self.dir.database, self.dir.source) = (name, rows, source);
            self.dir.repair.quarantined = false;
        }
        if strikes {
            cluster.env.count("crashes during an installation");
            let power = self.chance.percent(50);
            return self.crash(cluster, power);
        }
        let live = self.dir.database.clone();
        let machine = match open_machine(&live) {
            Ok(machine) => machine,
            Err(error) => return self.fail(cluster, &format!("cannot open an installed snapshot: {error}")),
        };
        assert_eq!(machine.applied().index, meta.index, "the installed database stands at the snapshot's point");
        assert_eq!(machine.conf_state(), meta.conf_state, "and holds the snapshot's configuration");
        cluster.env.count("snapshots installed");
        self.was_sent_snapshot = true;
        cluster.env.mark(self.id, "installed the snapshot at {}", [meta.index, 0, 0]);
        if !taint::is_diverged(&live) {
            cluster.env.world.applied(self.id, meta.index, machine.revision(), machine.compact_revision());
        }
        let Some(process) = &mut self.process else { return };
        if machine.revision() < process.machine.revision() {
            // The member's data was corrupt, and its streams have reported changes that never happened.
            cluster.env.count("snapshots that went back");
            process.end_streams(cluster);
        }
        process.halted = false;
        process.integrity.scrub_from = Revision::default();
        (process.integrity.without_database, process.integrity.source) = (false, self.dir.source);
        let was_corrupt = std::mem::take(&mut process.integrity.is_corrupt);
        if process.integrity.rebuild.installed() || was_corrupt {
            cluster.env.count("damaged members rebuilt in place");
        }
        (process.machine, process.live, process.counting) = (machine, live, Counting::default());
        process.lines.update(process.machine.membership());
        process.hub.reset(process.machine.revision(), process.machine.compact_revision());
        process.lessor.reset(&process.machine, cluster.env.now);
        process.unflushed.clear();
        process.events.push(Event::Installed { number });
        self.serve_applied(cluster);
    }
}
