//! Persists the node's output: log groups like the server's `raft/driver/wal_thread.rs`, and snapshots like
//! `raft/driver/install.rs`.

use quorate_core::log::{Entry, HardState, SnapshotMeta};
use quorate_core::mvcc::Revision;
use quorate_core::node::Event;
use quorate_core::wal_format::{Persist, SnapshotMarker};

use crate::cluster::{Cluster, What};
use crate::counting::Counting;
use crate::host::{Host, Received, open_machine};
use crate::log::Wrote;
use crate::options::Bug;
use crate::storage::Work;
use crate::taint;

/// The window after a sync in which the acknowledgement has arrived, but the next tick's hint is not written yet.
const DIES_WITHIN_MICROS: u64 = 40_000;

impl Cluster {
    pub(crate) fn persist(&mut self, host: &mut Host, job: Persist) {
        let bug = self.options.bug;
        let Some(process) = &mut host.process else { return };
        let number = job.number;
        if bug == Some(Bug::LoseTerm) && job.entries.is_empty() {
            process.events.push(Event::Persisted { number });
            return;
        }
        let idle = process.jobs.is_empty() && process.syncing.is_none();
        let mut inline = process.node.status().may_write_inline() && idle;
        let rises = |state: HardState| state.term > host.log.lock().hard_state().term;
        if bug == Some(Bug::EarlyTerm) && inline && job.hard_state.is_some_and(rises) {
            process.events.push(Event::Persisted { number });
            inline = false;
        }
        if !inline && bug != Some(Bug::SkipSync) {
            process.jobs.push_back(job);
            return self.begin_sync(host);
        }
        if !self.write(host, job) || self.crash_point(host) || !self.sync(host) {
            return;
        }
        if let Some(process) = &mut host.process {
            process.events.push(Event::Persisted { number });
        }
    }

    /// Writes the pending jobs as one group, and schedules the completion of its sync.
    pub(crate) fn begin_sync(&mut self, host: &mut Host) {
        let Some(process) = &mut host.process else { return };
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
        if !self.write(host, job) {
            return;
        }
        let Some(process) = &mut host.process else { return };
        process.syncing = Some(number);
        if std::mem::take(&mut host.cut_in_sync) {
            self.world.counts.add("power cuts during a sync");
            return self.crash(host, true);
        }
        let at = self.now + host.chance.between(host.fsync_micros / 4, host.fsync_micros * 2);
        self.at(at, What::Synced { id: host.id, boot: host.boot });
    }

    /// Completes the sync in progress.
    pub(crate) fn synced(&mut self, host: &mut Host) {
        let Some(process) = &mut host.process else { return };
        let Some(number) = process.syncing.take() else { return };
        if !self.sync(host) {
            return;
        }
        if let Some(process) = &mut host.process {
            process.events.push(Event::Persisted { number });
        }
        if let Some(seed) = host.dies_after_sync.take() {
            let at = self.now + host.chance.between(1_000, DIES_WITHIN_MICROS);
            self.at(at, What::Die { id: host.id, boot: host.boot, seed });
        }
        self.begin_sync(host);
    }

    /// Writes a group. Returns false if the process crashed while starting a segment, or if the disk is full, in which
    /// case the job waits.
    fn write(&mut self, host: &mut Host, job: Persist) -> bool {
        let wrote = host.log.lock().write(job.hard_state, &job.entries, None);
        match wrote {
            Wrote::Group => return true,
            Wrote::Died => self.torn_creation(host),
            Wrote::Nothing => {
                self.world.counts.add("log writes held up by a full disk");
                if let Some(process) = &mut host.process {
                    process.jobs.push_front(job);
                }
            }
        }
        false
    }

    fn torn_creation(&mut self, host: &mut Host) {
        self.world.counts.add("creations of segments torn");
        let power = host.chance.percent(70);
        self.crash(host, power);
    }

    /// Syncs the log. Returns false if the sync fails, which crashes the process.
    fn sync(&mut self, host: &mut Host) -> bool {
        if std::mem::take(&mut host.sync_fails) {
            self.world.counts.add("failed syncs");
            host.log.lock().fail_sync();
            self.mark(host.id, "cannot sync its log", [0, 0, 0]);
            self.crash(host, false);
            return false;
        }
        host.log.lock().adopt(self.options.bug != Some(Bug::SkipSync));
        true
    }

    /// Makes all pending jobs durable. Returns false if the process crashed. On a full disk the member would block here
    /// until there is free space, so the simulation frees it immediately.
    fn sync_all(&mut self, host: &mut Host) -> bool {
        loop {
            while host.process.as_ref().is_some_and(|process| process.syncing.is_some()) {
                self.synced(host);
            }
            match &host.process {
                None => return false,
                Some(process) if process.jobs.is_empty() => return true,
                Some(_) => {}
            }
            self.free_space(host);
            self.begin_sync(host);
        }
    }

    pub(crate) fn install(
        &mut self,
        host: &mut Host,
        number: u64,
        meta: SnapshotMeta,
        hard_state: Option<HardState>,
        entries: &[Entry],
    ) {
        let is_it = |received: &Received| received.meta.index == meta.index && received.meta.term == meta.term;
        let Some(received) = host.received.take_if(|received| is_it(received)) else {
            return self.world.violate(format!("member {} took a snapshot that did not arrive", host.id));
        };
        if !self.sync_all(host) {
            return;
        }
        let marker = SnapshotMarker { meta: meta.clone(), directory: received.name.clone() };
        let name = received.name.clone();
        host.marked.push(received);
        if host.log.lock().write(hard_state, entries, Some(&marker)) == Wrote::Died {
            return self.torn_creation(host);
        }
        if self.faults && host.chance.percent(20) {
            self.world.counts.add("crashes during an installation");
            let power = host.chance.percent(50);
            return self.crash(host, power);
        }
        if !self.sync(host) {
            return;
        }
        if let Some(process) = &mut host.process {
            process.events.push(Event::Persisted { number });
        }
        self.hand_to_storage(host, Work::Reopen { number, meta, name });
    }

    /// Replaces the database with the snapshot, once its marker is durable.
    pub(crate) fn reopen(&mut self, host: &mut Host, number: u64, meta: &SnapshotMeta, name: &str) {
        // Crash between marker and pointer, at the pointer (a power cut may leave the old one), or after it.
        let strikes = self.faults && host.chance.percent(20);
        let moved = !strikes || host.chance.percent(50);
        if moved {
            let at = host.marked.iter().position(|marked| marked.name == name).expect("it was marked");
            let Received { name, rows, .. } = host.marked.swap_remove(at);
            (host.name, host.database) = (name, rows);
        }
        if strikes {
            self.world.counts.add("crashes during an installation");
            let power = host.chance.percent(50);
            return self.crash(host, power);
        }
        let live = host.database.clone();
        let machine = match open_machine(&live) {
            Ok(machine) => machine,
            Err(error) => return self.fail(host, &format!("cannot open an installed snapshot: {error}")),
        };
        assert_eq!(machine.applied().index, meta.index, "the installed database stands at the snapshot's point");
        assert_eq!(machine.conf_state(), meta.conf_state, "and holds the snapshot's configuration");
        self.world.counts.add("snapshots installed");
        host.was_sent_snapshot = true;
        self.mark(host.id, "installed the snapshot at {}", [meta.index, 0, 0]);
        if !taint::is_diverged(&live) {
            self.world.applied(host.id, meta.index, machine.revision(), machine.compact_revision());
        }
        if host.process.as_ref().is_some_and(|process| machine.revision() < process.machine.revision()) {
            // The member's data was corrupt, and its streams have reported changes that never happened.
            self.world.counts.add("snapshots that went back");
            self.end_streams(host);
        }
        let Some(process) = &mut host.process else { return };
        process.halted = false;
        process.integrity.scrub_from = Revision::default();
        if process.integrity.rebuild.installed() {
            process.integrity.is_corrupt = false;
            self.world.counts.add("damaged members rebuilt in place");
        }
        (process.machine, process.live, process.counting) = (machine, live, Counting::default());
        process.lines.update(process.machine.membership());
        process.hub.reset(process.machine.revision(), process.machine.compact_revision());
        process.lessor.reset(&process.machine, self.now);
        process.unflushed.clear();
        process.events.push(Event::Installed { number });
        self.serve_applied(host);
    }
}
