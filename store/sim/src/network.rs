//! The simulated network: it drops, delays, duplicates and reorders packets, and can be partitioned in one or both
//! directions.
//!
//! Raft messages may be reordered and duplicated. Forwarded proposals and their rejections arrive in order and at most
//! once, because peer connections guarantee that and the node relies on it. A packet never reaches a later process than
//! the one that it was sent to.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use quorate_core::integrity::{Point, Report, SnapshotSource};
use quorate_core::log::{MemberId, SnapshotMeta, Term};
use quorate_core::membership::{DiskSpaceReport, PeerAnnouncement, PeerRejection};
use quorate_core::memory::Memory;
use quorate_core::mvcc;
use quorate_core::node::{Event, Proposal};
use quorate_core::replica::Message;

use crate::chance::Chance;
use crate::cluster::Cluster;
use crate::data_dir::Received;
use crate::env::Env;
use crate::event::What;
use crate::host::Host;
use crate::options::Bug;

#[derive(Clone)]
pub enum Packet {
    Raft(Bytes),
    Snapshot {
        /// The boot of the sender, which is notified of the result.
        boot: u64,
        message: Bytes,
        meta: SnapshotMeta,
        rows: Box<Memory>,
    },
    Forward {
        boot: u64,
        sequence: u64,
        term: Term,
        proposals: Vec<Proposal>,
    },
    Reject {
        proposals: Vec<Proposal>,
    },
    Health(quorate_core::health::Report),
    /// The leader wants the member's hashes.
    AskHashes {
        boot: u64,
        asked_ms: u64,
    },
    /// A majority disagrees with this hash of the receiver.
    Outvoted(Point),
    /// The response to `AskHashes`, with the requester's boot and request time.
    Hashes {
        boot: u64,
        asked_ms: u64,
        report: Report,
    },
    /// The sender's disk is full, and it asks whether this member has free space.
    AskFreeSpace {
        boot: u64,
    },
    /// The response to `AskFreeSpace` from the process with this boot.
    FreeSpace {
        boot: u64,
        report: DiskSpaceReport,
    },
    /// Announces the sender's address on this connection.
    Reachable {
        /// The sender's boot.
        boot: u64,
        line: u64,
        announcement: PeerAnnouncement,
    },
}

/// Share of snapshot transfers that break during the fault phase. They take long.
const SNAPSHOT_BREAKS_PERCENT: u64 = 15;

/// How long a partition or a degradation lasts.
const HEALS_MICROS: Range<u64> = 200_000..5_000_000;

/// The current degradation of the network. All zero means healthy.
#[derive(Debug, Clone, Copy, Default)]
struct NetworkFaults {
    loss_percent: u64,
    duplicate_percent: u64,
    delay_micros: u64,
}

#[derive(Default)]
pub struct Network {
    pub chance: Chance,
    faults: NetworkFaults,
    fault_number: u64,
    /// One-way cuts (from, to).
    blocked: BTreeSet<(MemberId, MemberId)>,
    cut_number: u64,
    /// Last arrival by (from, to, ordered).
    arrivals: BTreeMap<(MemberId, MemberId, bool), u64>,
    /// Number of connections opened so far.
    pub lines: u64,
}

impl Network {
    pub fn new(seed: u64) -> Network {
        Network { chance: Chance::new(seed ^ 0x6e65_7477), ..Network::default() }
    }

    /// Whether either direction is blocked.
    pub fn is_cut(&self, one: MemberId, other: MemberId) -> bool {
        self.blocked.contains(&(one, other)) || self.blocked.contains(&(other, one))
    }

    /// Sends a packet to the process with this boot; `None` = there is no such machine. Returns false if it is dropped immediately.
    pub fn send(&mut self, env: &mut Env, (from, to): (MemberId, MemberId), boot: Option<u64>, packet: Packet) -> bool {
        let size = if let Packet::Raft(bytes) = &packet { bytes.len() as u64 } else { 0 };
        env.note(from, "sends {} bytes to {}", [size, to, 0]);
        let Some(boot) = boot else { return false };
        let lost = self.faults.loss_percent > 0 && self.chance.percent(self.faults.loss_percent);
        if lost || self.blocked.contains(&(from, to)) {
            env.count("messages lost");
            if let Packet::Snapshot { boot, .. } = packet {
                snapshot_lost(env, from, boot, to);
            }
            return false;
        }
        if let Packet::Raft(_) = packet
            && self.faults.duplicate_percent > 0
            && self.chance.percent(self.faults.duplicate_percent)
        {
            env.count("messages duplicated");
            self.dispatch(env, (from, to), boot, packet.clone());
        }
        self.dispatch(env, (from, to), boot, packet);
        true
    }

    fn dispatch(&mut self, env: &mut Env, (from, to): (MemberId, MemberId), boot: u64, packet: Packet) {
        let mut delay = self.chance.between(200, 2_000) + env.options.distance_micros / 2;
        if self.faults.delay_micros > 0 {
            env.count("messages delayed");
            delay += self.chance.between(0, self.faults.delay_micros);
        }
        if let Packet::Snapshot { boot, .. } = packet
            && env.faults
            && self.chance.percent(SNAPSHOT_BREAKS_PERCENT)
        {
            return snapshot_lost(env, from, boot, to);
        }
        let ordered = !matches!(packet, Packet::Raft(_) | Packet::Snapshot { .. });
        if let Packet::Snapshot { .. } = packet {
            delay += self.chance.between(10_000, 400_000);
        }
        let mut at = env.now + delay;
        let last = self.arrivals.entry((from, to, ordered)).or_default();
        if ordered {
            at = at.max(*last + 1);
        } else if at < *last {
            env.count("messages reordered");
        }
        *last = at.max(*last);

        env.at(at, What::Deliver { from, to, boot, packet });
    }

    /// Partitions off a random set of members, in both directions.
    pub(crate) fn partition(&mut self, env: &mut Env, ids: &[MemberId], with: MemberId, chance: &mut Chance) {
        let mut side = vec![with];
        for id in ids {
            if *id != with && chance.percent(25) {
                side.push(*id);
            }
        }
        self.blocked.clear();
        for from in ids {
            for to in ids {
                if side.contains(from) != side.contains(to) {
                    self.blocked.insert((*from, *to));
                }
            }
        }
        self.begin_cut(env, "symmetric partitions", with, chance);
    }

    pub(crate) fn isolate(&mut self, env: &mut Env, ids: &[MemberId], alone: MemberId, chance: &mut Chance) {
        self.blocked = ids.iter().filter(|id| **id != alone).flat_map(|id| [(alone, *id), (*id, alone)]).collect();
        self.begin_cut(env, "leaders cut off alone", alone, chance);
    }

    /// Drops messages from this member, messages to it, or only its messages to one peer.
    pub(crate) fn one_way(&mut self, env: &mut Env, ids: &[MemberId], with: MemberId, chance: &mut Chance) {
        self.blocked.clear();
        let kind = chance.between(0, 3);
        let other = chance.pick(ids);
        for id in ids.iter().filter(|id| **id != with) {
            match kind {
                0 => self.blocked.insert((with, *id)),
                1 => self.blocked.insert((*id, with)),
                _ => *id == other && self.blocked.insert((with, *id)),
            };
        }
        self.begin_cut(env, "one-way partitions", with, chance);
    }

    fn begin_cut(&mut self, env: &mut Env, name: &'static str, with: MemberId, chance: &mut Chance) {
        if self.blocked.is_empty() {
            return;
        }
        env.count(name);
        env.mark(with, "is cut off ({} directions)", [self.blocked.len() as u64, 0, 0]);
        self.cut_number += 1;
        env.after(chance.between(HEALS_MICROS.start, HEALS_MICROS.end), What::Heal { number: 2 * self.cut_number });
    }

    pub(crate) fn storm(&mut self, env: &mut Env, chance: &mut Chance) {
        self.faults = NetworkFaults {
            loss_percent: chance.pick(&[0, 5, 30]),
            duplicate_percent: chance.pick(&[0, 10, 40]),
            delay_micros: chance.pick(&[0, 20_000, 400_000]),
        };
        self.fault_number += 1;
        env.after(
            chance.between(HEALS_MICROS.start, HEALS_MICROS.end),
            What::Heal { number: 2 * self.fault_number + 1 },
        );
    }

    /// Heals a fault, unless a later one of the same kind has replaced it. Even numbers are partitions, odd ones
    /// network degradation.
    pub(crate) fn heal(&mut self, number: u64) {
        if number == 2 * self.cut_number {
            self.blocked.clear();
        } else if number == 2 * self.fault_number + 1 {
            self.faults = NetworkFaults::default();
        }
    }

    pub(crate) fn heal_all(&mut self) {
        self.blocked.clear();
        self.faults = NetworkFaults::default();
    }
}

fn snapshot_lost(env: &mut Env, from: MemberId, boot: u64, to: MemberId) {
    env.count("snapshots lost on the way");
    env.after(1_000_000, What::SnapshotSent { id: from, boot, to, installed: false });
}

impl Host {
    /// A packet reaches a machine.
    pub(crate) fn deliver(&mut self, cluster: &mut Cluster, from: MemberId, boot: u64, packet: Packet) {
        let Some(process) = &mut self.process else {
            match packet {
                Packet::Snapshot { boot, .. } => snapshot_lost(&mut cluster.env, from, boot, self.id),
                _ if cluster.network.chance.percent(30) => {
                    cluster.env.after(500, What::Unreachable { id: from, to: self.id })
                }
                _ => {}
            }
            return;
        };
        process.note_pause(cluster.env.now, self.tick_micros);
        if boot != self.dir.boot {
            if let Packet::Snapshot { boot, .. } = packet {
                snapshot_lost(&mut cluster.env, from, boot, self.id);
            }
            return;
        }
        if let Err(rejection) = process.lines.known.ensure_not_removed(self.id, from) {
            // The connection closes, and the next handshake notifies the removed member.
            if rejection == PeerRejection::Removed {
                cluster.env.after(1_000, What::Gone { id: from });
            }
            return;
        }
        match packet {
            Packet::Raft(mut bytes) => {
                if cluster.env.has(Bug::ReuseContext) {
                    bytes = process.contexts.incoming(bytes);
                }
                match Message::decode(bytes) {
                    Ok(message) => process.events.push(Event::Message(message)),
                    Err(error) => cluster.env.violate(format!("a message does not decode: {error}")),
                }
            }
            Packet::Snapshot { boot, message, meta, rows } => {
                let source = mvcc::State::load(&*rows).ok().map(|state| SnapshotSource::new(from, state.revision));
                let Ok(message) = Message::decode(message) else { return };
                process.events.push(Event::Message(message));
                let name = self.dir.take_name();
                self.dir.received = Some(Received { name, meta, rows: *rows, source });
                cluster.env.after(1_000, What::SnapshotSent { id: from, boot, to: self.id, installed: true });
            }
            Packet::Forward { boot: sender, sequence, term, proposals } => {
                process.events.push(Event::Forwarded { from, boot: sender, sequence, term, proposals });
            }
            Packet::Reject { proposals } => {
                let proposals = process.keep_wanted(cluster, proposals);
                process.events.push(Event::Refused { proposals });
            }
            Packet::Health(report) => process.events.push(Event::Health { from, report }),
            Packet::Reachable { boot: sender, line, announcement } => {
                process.lines.heard(&cluster.env, (from, sender), line, announcement)
            }
            Packet::AskHashes { boot: sender, asked_ms } => process.report_hashes(cluster, from, sender, asked_ms),
            // Responses to an earlier process's requests are ignored.
            Packet::Hashes { boot, asked_ms, report } if boot == self.dir.boot => {
                process.integrity.take_hashes(from, asked_ms, report);
            }
            Packet::Outvoted(point) => process.outvoted(cluster, point),
            Packet::AskFreeSpace { boot: sender } => process.report_free_space(cluster, &self.dir, from, sender),
            Packet::FreeSpace { boot, report } if boot == self.dir.boot => process.disk.others.answered(from, report),
            Packet::Hashes { .. } | Packet::FreeSpace { .. } => {}
        }
        self.turn(cluster);
    }
}
