//! The simulated network: it drops, delays, duplicates and reorders packets, and can be partitioned in one or both
//! directions.
//!
//! Raft messages may be reordered and duplicated. Forwarded proposals and their rejections arrive in order and at most
//! once, because peer connections guarantee that and the node relies on it. A packet never reaches a later process than
//! the one that it was sent to.

use bytes::Bytes;
use quorate_core::integrity::Report;
use quorate_core::log::{MemberId, SnapshotMeta, Term};
use quorate_core::membership::{DiskSpaceReport, PeerAnnouncement, PeerRejection};
use quorate_core::memory::Memory;
use quorate_core::node::{Event, Proposal};
use quorate_core::replica::Message;

use crate::cluster::{Cluster, What};
use crate::host::{Host, Received};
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
    /// The leader wants the member's hashes.
    AskHashes {
        boot: u64,
        asked_ms: u64,
    },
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

/// The current degradation of the network. All zero means healthy.
#[derive(Debug, Clone, Copy, Default)]
pub struct NetworkFaults {
    pub loss_percent: u64,
    pub duplicate_percent: u64,
    pub delay_micros: u64,
}

impl Cluster {
    /// Sends a packet. Returns false if it is dropped immediately.
    pub(crate) fn send(&mut self, from: MemberId, to: MemberId, packet: Packet) -> bool {
        let size = if let Packet::Raft(bytes) = &packet { bytes.len() as u64 } else { 0 };
        self.note(from, "sends {} bytes to {}", [size, to, 0]);
        if !self.hosts.contains_key(&to) {
            return false;
        }
        let lost = self.network_faults.loss_percent > 0 && self.network.percent(self.network_faults.loss_percent);
        if lost || self.blocked.contains(&(from, to)) {
            self.world.counts.add("messages lost");
            if let Packet::Snapshot { boot, .. } = packet {
                self.snapshot_lost(from, boot, to);
            }
            return false;
        }
        if let Packet::Raft(_) = packet
            && self.network_faults.duplicate_percent > 0
            && self.network.percent(self.network_faults.duplicate_percent)
        {
            self.world.counts.add("messages duplicated");
            self.dispatch(from, to, packet.clone());
        }
        self.dispatch(from, to, packet);
        true
    }

    fn dispatch(&mut self, from: MemberId, to: MemberId, packet: Packet) {
        let mut delay = self.network.between(200, 2_000);
        if self.network_faults.delay_micros > 0 {
            self.world.counts.add("messages delayed");
            delay += self.network.between(0, self.network_faults.delay_micros);
        }
        if let Packet::Snapshot { boot, .. } = packet
            && self.faults
            && self.network.percent(SNAPSHOT_BREAKS_PERCENT)
        {
            return self.snapshot_lost(from, boot, to);
        }
        let ordered = !matches!(packet, Packet::Raft(_) | Packet::Snapshot { .. });
        if let Packet::Snapshot { .. } = packet {
            delay += self.network.between(10_000, 400_000);
        }
        let mut at = self.now + delay;
        let last = self.arrivals.entry((from, to, ordered)).or_default();
        if ordered {
            at = at.max(*last + 1);
        } else if at < *last {
            self.world.counts.add("messages reordered");
        }
        *last = at.max(*last);
        // The receiver's boot: a connection does not outlive the process.
        let copy = self.beside.as_deref().filter(|copy| copy.id == to && self.options.bug == Some(Bug::AnswerCopies));
        let boot = copy.or(self.hosts.get(&to)).map_or(0, |host| host.boot);
        self.at(at, What::Deliver { from, to, boot, packet });
    }

    fn snapshot_lost(&mut self, from: MemberId, boot: u64, to: MemberId) {
        self.world.counts.add("snapshots lost on the way");
        self.at(self.now + 1_000_000, What::SnapshotSent { id: from, boot, to, installed: false });
    }

    /// A packet reaches a machine.
    pub(crate) fn deliver(&mut self, host: &mut Host, from: MemberId, boot: u64, packet: Packet) {
        self.note_pause(host);
        let Some(process) = &mut host.process else {
            match packet {
                Packet::Snapshot { boot, .. } => self.snapshot_lost(from, boot, host.id),
                _ if self.network.percent(30) => self.at(self.now + 500, What::Unreachable { id: from, to: host.id }),
                _ => {}
            }
            return;
        };
        if boot != host.boot {
            if let Packet::Snapshot { boot, .. } = packet {
                self.snapshot_lost(from, boot, host.id);
            }
            return;
        }
        if let Err(rejection) = process.lines.known.ensure_not_removed(host.id, from) {
            // The connection closes, and the next handshake notifies the removed member.
            if rejection == PeerRejection::Removed {
                self.at(self.now + 1_000, What::Gone { id: from });
            }
            return;
        }
        match packet {
            Packet::Raft(mut bytes) => {
                if self.options.bug == Some(Bug::ReuseContext) {
                    bytes = process.contexts.incoming(bytes);
                }
                match Message::decode(bytes) {
                    Ok(message) => process.events.push(Event::Message(message)),
                    Err(error) => self.world.violate(format!("a message does not decode: {error}")),
                }
            }
            Packet::Snapshot { boot, message, meta, mut rows } => {
                if !self.faults {
                    rows.repair();
                }
                let Ok(message) = Message::decode(message) else { return };
                process.events.push(Event::Message(message));
                let name = host.take_name();
                host.received = Some(Received { name, meta, rows: *rows });
                self.at(self.now + 1_000, What::SnapshotSent { id: from, boot, to: host.id, installed: true });
            }
            Packet::Forward { boot: sender, sequence, term, proposals } => {
                process.events.push(Event::Forwarded { from, boot: sender, sequence, term, proposals });
            }
            Packet::Reject { proposals } => {
                let proposals = self.keep_wanted(host, proposals);
                if let Some(process) = &mut host.process {
                    process.events.push(Event::Refused { proposals });
                }
            }
            Packet::Reachable { boot: sender, line, announcement } => {
                self.heard(host, (from, sender), line, announcement)
            }
            Packet::AskHashes { boot: sender, asked_ms } => self.report_hashes(host, from, sender, asked_ms),
            // Responses to an earlier process's requests are ignored.
            Packet::Hashes { boot, asked_ms, report } if boot == host.boot => {
                self.take_hashes(host, from, asked_ms, report);
            }
            Packet::AskFreeSpace { boot: sender } => self.report_free_space(host, from, sender),
            Packet::FreeSpace { boot, report } if boot == host.boot => self.receive_free_space(host, from, report),
            Packet::Hashes { .. } | Packet::FreeSpace { .. } => {}
        }
        self.turn(host);
    }
}
