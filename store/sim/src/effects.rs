//! Performs the node's effects in the same order as the server's driver: `raft/driver/mod.rs`, `apply.rs`, `install.rs`,
//! `wal_thread.rs`.

use bytes::{Bytes, BytesMut};
use quorate_core::log::{Entry, SnapshotMeta};
use quorate_core::node::{Effect, Event};
use quorate_core::replica::{LogRange, LogReadError, LogReader, Loss, Message, Role};
use quorate_core::wal_format::Persist;

use crate::cluster::{Cluster, What};
use crate::guard;
use crate::host::Host;
use crate::network::Packet;
use crate::options::Bug;
use crate::storage::Work;

impl Cluster {
    /// Runs the node until it has no more events to process.
    pub(crate) fn turn(&mut self, host: &mut Host) {
        self.note_pause(host);
        loop {
            let Some(process) = &mut host.process else { return };
            let events = std::mem::take(&mut process.events);
            let node = &mut process.node;
            node.set_clock(self.now.cast_signed(), process.machine.feature_level());
            let effects =
                if host.log.lock().is_corrupt() { guard::catch(|| node.turn(events)) } else { Ok(node.turn(events)) };
            let effects = match effects {
                Ok(effects) => effects,
                Err(message) => return self.stop_on_corruption(host, &message),
            };
            for effect in effects {
                if self.crash_point(host) {
                    return;
                }
                self.perform(host, effect);
                if host.process.is_none() || self.world.violation.is_some() {
                    return;
                }
            }
            let Some(process) = &host.process else { return };
            if process.events.is_empty() {
                break;
            }
        }
        let Some(process) = &host.process else { return };
        let status = process.node.status();
        if status.role == Role::Leader {
            self.world.leads(host.id, status.term);
            let own = process.machine.membership().get(host.id);
            if own.is_some_and(|member| member.learner) {
                self.world.violate(format!("member {} leads as a learner", host.id));
            }
        }
        self.notify_lessor(host);
    }

    /// Crashes the process, because Raft cannot continue when a log entry is unreadable.
    fn stop_on_corruption(&mut self, host: &mut Host, message: &str) {
        if !message.contains("cannot be read") {
            return self.world.violate(format!("member {}: an assertion failed: {message}", host.id));
        }
        self.world.counts.add("damaged entries met while running");
        self.mark(host.id, "meets a damaged entry", [0, 0, 0]);
        self.crash(host, false);
    }

    /// Returns whether the process died here.
    pub(crate) fn crash_point(&mut self, host: &mut Host) -> bool {
        let Some((left, power)) = host.crash_in else { return false };
        if left > 0 {
            host.crash_in = Some((left - 1, power));
            return false;
        }
        self.world.counts.add("crashes between two effects");
        self.crash(host, power);
        true
    }

    fn perform(&mut self, host: &mut Host, effect: Effect) {
        match effect {
            Effect::Send(message) => match message.snapshot() {
                Some(meta) => self.send_snapshot(host, &message, &meta),
                None => {
                    let mut bytes = encode(&message);
                    if self.options.bug == Some(Bug::ReuseContext)
                        && let Some(process) = &mut host.process
                    {
                        bytes = process.contexts.outgoing(bytes);
                    }
                    self.post(host, message.to(), Packet::Raft(bytes));
                }
            },
            Effect::Forward { to, sequence, term, proposals } => {
                if self.options.bug == Some(Bug::ForwardTwice)
                    && host.chance.percent(20)
                    && let Some(process) = &mut host.process
                {
                    process.events.extend(proposals.iter().cloned().map(Event::Propose));
                }
                let (boot, proposals) = (host.boot, self.keep_wanted(host, proposals));
                self.post(host, to, Packet::Forward { boot, sequence, term, proposals });
            }
            Effect::Refuse { to, proposals } => self.post(host, to, Packet::Reject { proposals }),
            Effect::Persist { number, hard_state, entries, snapshot } => {
                self.note(host.id, "persists {} with {} entries", [number, entries.len() as u64, 0]);
                match snapshot {
                    Some(meta) => self.install(host, number, meta, hard_state, &entries),
                    None => {
                        self.judge_proposed(host, &entries);
                        self.persist(host, Persist { number, hard_state, entries });
                    }
                }
            }
            Effect::Apply(entries) => self.hand_to_storage(host, Work::Apply(entries)),
            Effect::ApplyChange { entry, payload } => {
                self.hand_to_storage(host, Work::ApplyChange { entry, payload });
            }
            Effect::ReadReady { token, index, term, leads } => {
                self.confirm_reads(host, token, index, leads.then_some(term));
            }
            Effect::Overloaded(id) => self.world.violate(format!("{id:?} refused, the queue is far from full")),
            Effect::ReadLog(range) => self.read_log_for_follower(host, range),
            Effect::CutLog { below, wanted_from } => self.cut_log(host, below, wanted_from),
            Effect::BuildSnapshot => {
                let at = self.now + host.chance.between(5_000, 200_000);
                self.at(at, What::SnapshotBuilt { id: host.id, boot: host.boot });
            }
            Effect::DropSnapshot => {
                if let Some(process) = &mut host.process {
                    process.built = None;
                }
            }
            Effect::Flush => self.flush(host),
            Effect::End(_) if self.options.bug == Some(Bug::IgnoreLoss) => {}
            Effect::End(Loss::Others { .. }) if self.options.bug == Some(Bug::IgnoreForgotten) => {}
            Effect::End(loss) => self.end_on_loss(host, &loss),
        }
    }

    /// Reads the entries at a random one of two moments: now, or when the result is delivered.
    fn read_log_for_follower(&mut self, host: &mut Host, range: LogRange) {
        self.world.counts.add("old entries read for followers");
        let read = host.chance.percent(50).then(|| read_log(host, range));
        let at = self.now + host.chance.between(100, 30_000);
        self.at(at, What::LogRead { id: host.id, boot: host.boot, range, read });
    }

    fn send_snapshot(&mut self, host: &mut Host, message: &Message, meta: &SnapshotMeta) {
        let to = message.to();
        let built = host.process.as_ref().and_then(|process| process.built.clone());
        match built.filter(|(built, _)| built.index == meta.index) {
            Some((meta, rows)) => {
                let packet = Packet::Snapshot { boot: host.boot, message: encode(message), meta, rows: Box::new(rows) };
                self.post(host, to, packet);
            }
            None => {
                self.at(self.now + 1_000, What::SnapshotSent { id: host.id, boot: host.boot, to, installed: false })
            }
        }
    }
}

/// Reads log entries for a follower.
pub(crate) fn read_log(host: &Host, range: LogRange) -> Result<Vec<Entry>, LogReadError> {
    host.log.entries(range.low, range.high, range.bytes_max)
}

fn encode(message: &Message) -> Bytes {
    let mut data = BytesMut::new();
    message.encode(&mut data);
    data.freeze()
}
