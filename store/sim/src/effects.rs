//! Performs the node's effects in the same order as the server's driver: `raft/driver/mod.rs`, `apply.rs`, `install.rs`,
//! `wal_thread.rs`.

use bytes::{Bytes, BytesMut};
use quorate_core::health::TransferReason;
use quorate_core::log::SnapshotMeta;
use quorate_core::mvcc::verify_rows;
use quorate_core::node::{Effect, Event};
use quorate_core::replica::{Loss, Message, Role};
use quorate_core::wal_format::Persist;

use crate::cluster::Cluster;
use crate::event::What;
use crate::guard;
use crate::host::{Host, Process};
use crate::network::Packet;
use crate::options::Bug;
use crate::shortcuts;
use crate::storage::Work;

/// Enough for most messages, so that their buffer never grows.
const MESSAGE_BYTES: usize = 256;

impl Host {
    /// Keeps an event for the node's next turn, if the process is still running.
    pub(crate) fn enqueue(&mut self, event: Event) {
        if let Some(process) = &mut self.process {
            process.events.push(event);
        }
    }

    pub(crate) fn notify(&mut self, cluster: &mut Cluster, event: Event) {
        self.enqueue(event);
        self.turn(cluster);
    }

    /// Runs the node until it has no more events to process.
    pub(crate) fn turn(&mut self, cluster: &mut Cluster) {
        self.process.iter_mut().for_each(|process| process.note_pause(cluster.env.now, self.tick_micros));
        loop {
            let Some(process) = &mut self.process else { return };
            let events = std::mem::take(&mut process.events);
            for event in &events {
                if let Event::Read { token } = event {
                    process.reads.requested(*token, cluster.env.world.last());
                }
            }
            let node = &mut process.node;
            node.set_clock(cluster.env.now.cast_signed(), process.machine.feature_level());
            node.set_monotonic_clock(cluster.env.now);
            let effects = if self.dir.log.lock().is_corrupt() {
                guard::catch(|| node.turn(events))
            } else {
                Ok(node.turn(events))
            };
            let effects = match effects {
                Ok(effects) => effects,
                Err(message) => return self.stop_on_corruption(cluster, &message),
            };
            for effect in effects {
                if self.crash_point(cluster) {
                    return;
                }
                self.perform(cluster, effect);
                if self.process.is_none() || cluster.env.world.violation.is_some() {
                    return;
                }
            }
            let Some(process) = &self.process else { return };
            if process.events.is_empty() {
                break;
            }
        }
        let Some(process) = &mut self.process else { return };
        let status = process.node.status();
        if status.role == Role::Leader {
            cluster.env.world.leads(self.id, status.term);
            let own = process.machine.membership().get(self.id);
            if own.is_some_and(|member| member.learner) {
                cluster.env.violate(format!("member {} leads as a learner", self.id));
            }
        }
        process.notify_lessor(&mut cluster.env);
    }

    /// Crashes the process, because Raft cannot continue when a log entry is unreadable.
    fn stop_on_corruption(&mut self, cluster: &mut Cluster, message: &str) {
        if !message.contains("cannot be read") {
            return cluster.env.violate(format!("member {}: an assertion failed: {message}", self.id));
        }
        cluster.env.count("damaged entries met while running");
        cluster.env.mark(self.id, "meets a damaged entry", [0, 0, 0]);
        self.crash(cluster, false);
    }

    /// Returns whether the process died here.
    pub(crate) fn crash_point(&mut self, cluster: &mut Cluster) -> bool {
        let Some((left, power)) = self.crash_in else { return false };
        if left > 0 {
            self.crash_in = Some((left - 1, power));
            return false;
        }
        cluster.env.count("crashes between two effects");
        self.crash(cluster, power);
        true
    }

    fn perform(&mut self, cluster: &mut Cluster, effect: Effect) {
        let Some(process) = &mut self.process else { return };
        match effect {
            Effect::Send(message) => match message.snapshot() {
                Some(meta) => process.send_snapshot(cluster, &message, &meta),
                None => {
                    if message.has_entries() && !message.goes_without_commit() {
                        cluster.env.count("self-repair: entries sent to a candidate");
                    }
                    let message = shortcuts::outgoing(&mut cluster.env, message, process.node.last_index());
                    let mut bytes = encode(&message);
                    if cluster.env.has(Bug::ReuseContext) {
                        bytes = process.contexts.outgoing(bytes);
                    }
                    process.lines.post(cluster, message.to(), Packet::Raft(bytes));
                }
            },
            Effect::Forward { to, sequence, term, proposals } => {
                if cluster.env.has(Bug::ForwardTwice) && self.chance.percent(20) {
                    process.events.extend(proposals.iter().cloned().map(Event::Propose));
                }
                let (boot, proposals) = (self.dir.boot, process.keep_wanted(cluster, proposals));
                process.lines.post(cluster, to, Packet::Forward { boot, sequence, term, proposals });
            }
            Effect::ReportHealth { to, report } if process.lines.is_connected(to) => {
                process.lines.post(cluster, to, Packet::Health(report));
            }
            Effect::ReportHealth { .. } => {}
            Effect::Transferring { reason: TransferReason::Slow(_), .. } => {
                cluster.env.count("transfers from slow leaders")
            }
            Effect::Transferring { .. } => {}
            Effect::Refuse { to, proposals } => process.lines.post(cluster, to, Packet::Reject { proposals }),
            Effect::Persist { number, hard_state, entries, snapshot } => {
                cluster.env.note(self.id, "persists {} with {} entries", [number, entries.len() as u64, 0]);
                match snapshot {
                    Some(meta) => self.install(cluster, Persist { number, hard_state, entries }, meta, true),
                    None => {
                        process.judge_proposed(&mut cluster.env, &entries);
                        self.persist(cluster, Persist { number, hard_state, entries });
                    }
                }
            }
            Effect::ReplaceDatabase { number, hard_state, entries, snapshot } => {
                cluster.env.count("self-repair: databases replaced without their log");
                self.install(cluster, Persist { number, hard_state, entries }, snapshot, false);
            }
            Effect::Apply(entries) => {
                let (world, last) = (&mut cluster.env.world, entries.last().map_or(0, |last| last.index));
                if last > world.last()
                    && let Err(why) = world.syncs.ensure_durable(self.id, last, process.machine.membership())
                {
                    return cluster.env.violate(why);
                }
                let first_unsynced = process.jobs.iter().find_map(|job| job.entries.first());
                if first_unsynced.zip(entries.last()).is_some_and(|(unsynced, last)| unsynced.index <= last.index) {
                    cluster.env.count("batches applied before their sync");
                }
                self.hand_to_storage(cluster, Work::Apply(entries));
            }
            Effect::ApplyChange { entry, payload } => {
                self.hand_to_storage(cluster, Work::ApplyChange { entry, payload });
            }
            Effect::ReadReady { token, index, term, leads } => {
                if let Err(why) = process.reads.confirmed(self.id, token, index) {
                    cluster.env.violate(why);
                }
                self.confirm_reads(cluster, token, index, leads.then_some(term));
            }
            Effect::Overloaded(id) => cluster.env.violate(format!("{id:?} refused, the queue is far from full")),
            Effect::OutcomeUnknown(_) => cluster.env.count("writes failed after a leader change"),
            Effect::ReadLog(range) => {
                // The entries are read at a random one of two moments: now, or when the result is delivered.
                cluster.env.count("old entries read for followers");
                let read = self.chance.percent(50).then(|| self.dir.read_log(range));
                cluster.env.after(
                    self.chance.between(100, 30_000),
                    What::LogRead { id: self.id, boot: process.boot, range, read },
                );
            }
            Effect::CutLog { below, wanted_from } => process.cut_log(&mut cluster.env, &self.dir, below, wanted_from),
            Effect::BuildSnapshot => {
                cluster.env.after(
                    self.chance.between(5_000, 200_000),
                    What::SnapshotBuilt { id: self.id, boot: self.dir.boot },
                );
            }
            Effect::DropSnapshot => process.built = None,
            Effect::Flush => process.flush(&mut cluster.env, &self.dir, &mut self.chance),
            Effect::End(_) if cluster.env.has(Bug::IgnoreLoss) => {}
            Effect::End(Loss::Others { .. }) if cluster.env.has(Bug::IgnoreForgotten) => {}
            Effect::End(loss) => self.end_on_loss(cluster, &loss),
        }
    }
}

impl Process {
    pub(crate) fn snapshot_built(&mut self, cluster: &mut Cluster) {
        if self.live.is_damaged() || (!cluster.env.has(Bug::SkipScrub) && verify_rows(&self.live, &|_| true).is_err()) {
            self.report_corruption(cluster, "its snapshot fails the verification");
            return self.events.push(Event::SnapshotFailed);
        }
        let (applied, conf_state) = (self.machine.applied(), self.machine.conf_state());
        let meta = SnapshotMeta { index: applied.index, term: applied.term, conf_state };
        self.built = Some((meta.clone(), self.live.clone()));
        cluster.env.note(self.id, "built a snapshot at {}", [meta.index, 0, 0]);
        self.events.push(Event::SnapshotBuilt { meta });
    }

    fn send_snapshot(&mut self, cluster: &mut Cluster, message: &Message, meta: &SnapshotMeta) {
        let to = message.to();
        match self.built.clone().filter(|(built, _)| built.index == meta.index) {
            Some((meta, rows)) => {
                let packet = Packet::Snapshot { boot: self.boot, message: encode(message), meta, rows: Box::new(rows) };
                self.lines.post(cluster, to, packet);
            }
            None => cluster.env.after(1_000, What::SnapshotSent { id: self.id, boot: self.boot, to, installed: false }),
        }
    }
}

fn encode(message: &Message) -> Bytes {
    let mut data = BytesMut::with_capacity(MESSAGE_BYTES);
    message.encode(&mut data);
    data.freeze()
}
