//! Connections between members ("lines"). `membership::{Reach, Lines}`, which the server's peers also use, decide to
//! whom a member sends and on which of the two possible connections. A member dials every peer that it can reach, at
//! the address from the configuration or from that peer's announcement, and announces its own address. A connection is
//! accepted only if that very member listens there and both sides accept the handshake.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::feature;
use quorate_core::log::{Index, MemberId};
use quorate_core::membership::{self, Membership, Path, PeerAnnouncement, PeerIdentity, PeerRejection, Reach, Removal};

use crate::cluster::Cluster;
use crate::env::Env;
use crate::event::What;
use crate::host::{Host, Process};
use crate::network::Packet;
use crate::options::Bug;

/// How often a connection announces changes, as in the server's `peer/line.rs`.
const ANNOUNCE_MICROS: u64 = 1_000_000;
/// How long a connection outlives the configuration that it was made for, as in the server.
const LINGER_MICROS: u64 = 1_000_000;
/// A killed process's connections close immediately. After a power cut they close when the keepalive times out.
const KILLED_MICROS: u64 = 500;
const KEEPALIVE_MICROS: u64 = 5_000_000;
/// Probability per tick that a partitioned connection closes.
const CUT_ENDS_PERCENT: u64 = 3;
/// Probability that the next connection is then refused.
const CUT_REFUSES_PERCENT: u64 = 50;
/// The longest time from a closed connection to a refused one.
const NOTICED_MICROS_MAX: u64 = 5_000;

/// A connection to another member.
#[derive(Debug, Clone, Copy)]
struct Line {
    /// Increases over all connections of a run.
    number: u64,
    /// The boot of the process that accepted it.
    boot: u64,
    /// Index of the configuration from which this member's address was last announced.
    reported: Option<Index>,
    announces_at: u64,
}

/// The connections of one process. None of this state survives a restart.
#[derive(Debug, Default)]
pub struct Lines {
    id: MemberId,
    boot: u64,
    /// The highest feature level that its version supports.
    knows: u32,
    disk_id: String,
    /// The configuration by which others are found and recognized.
    pub known: Membership,
    reach: Reach,
    to: BTreeMap<MemberId, Line>,
    from: BTreeMap<Caller, Call>,
    /// Members that know this one by a different disk id.
    rejected_by: BTreeSet<MemberId>,
    /// Members that have accepted a connection from this process.
    accepted_by: BTreeSet<MemberId>,
}

/// A dialling process: its member and its boot.
pub type Caller = (MemberId, u64);

#[derive(Debug, Default)]
struct Call {
    /// Number of the process's newest connection.
    line: u64,
    /// `None` if it announced nothing, or has disconnected.
    visit: Option<u64>,
}

/// Whom a packet goes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Addressee {
    Member,
    Visitor,
    Stranger,
}

impl Lines {
    pub fn new(host: &Host, known: Membership) -> Lines {
        let (id, boot, knows, disk_id) = (host.id, host.dir.boot, host.knows, host.dir.disk_id());
        Lines { id, boot, knows, disk_id, known, ..Lines::default() }
    }

    pub fn is_connected(&self, to: MemberId) -> bool {
        self.to.contains_key(&to)
    }

    /// How certain the member's removal is when this peer alone reports it.
    pub fn removal(&self, by: MemberId) -> Option<Removal> {
        Removal::from_reports(&self.known, &[(by, self.accepted_by.contains(&by))], false)
    }

    /// Records a peer that rejects the member's disk. Returns whether the member keeps running without it.
    pub fn continues_without(&mut self, by: MemberId) -> bool {
        self.rejected_by.insert(by);
        self.known.can_do_without(&self.rejected_by)
    }

    /// Adopts an applied configuration.
    pub fn update(&mut self, membership: &Membership) {
        let before = std::mem::replace(&mut self.known, membership.clone());
        self.known.remember_disks(&before);
    }

    fn addressee(&self, to: MemberId) -> Addressee {
        match (self.reach.urls(self.id, &self.known, to), self.known.get(to)) {
            ([], _) => Addressee::Stranger,
            (_, Some(_)) => Addressee::Member,
            (_, None) => Addressee::Visitor,
        }
    }

    /// Whether it also sends and receives frames on connections that peers opened.
    pub fn speaks_both_ways(&self) -> bool {
        self.knows >= feature::MEMBER_DISKS
    }

    /// Sends a packet if the member can reach the receiver. Otherwise the packet is returned, as by the server's
    /// `Peers`.
    pub(crate) fn post(&mut self, cluster: &mut Cluster, to: MemberId, packet: Packet) {
        if self.addressee(to) == Addressee::Stranger {
            cluster.env.count("messages to strangers kept back");
            return self.keep_back(&mut cluster.env, to, packet);
        }
        let boot = cluster.hosts.process(to).map(|process| process.boot);
        // A connection ends with the process that accepted it, so a restarted peer is dialled again.
        let stands = self.to.get(&to).is_some_and(|line| boot.is_none_or(|boot| line.boot == boot));
        let dialled = stands || self.call(cluster, to);
        match (membership::PeerConnections { dialled, accepted: self.is_called_by(cluster, to) }).path() {
            Some(path) => {
                if path == Path::Accepted {
                    cluster.env.count("messages on the connection that the other opened");
                }
                if self.addressee(to) == Addressee::Visitor {
                    cluster.env.count("messages to a visitor");
                }
                self.send(cluster, to, packet);
            }
            None => {
                cluster.env.count("messages without a connection kept back");
                self.keep_back(&mut cluster.env, to, packet);
            }
        }
    }

    /// Whether the other member has a connection to this one that carries frames both ways.
    fn is_called_by(&self, cluster: &Cluster, other: MemberId) -> bool {
        let Some(Process { lines: other, .. }) = cluster.hosts.process(other) else { return false };
        let is_this_one = other.to.get(&self.id).is_some_and(|line| line.boot == self.boot);
        is_this_one && self.speaks_both_ways() && other.speaks_both_ways() && !cluster.env.has(Bug::OneWayLines)
    }

    /// Sends a packet to the process that runs now, because a connection does not outlive it. Returns false if the packet is dropped immediately.
    fn send(&self, cluster: &mut Cluster, to: MemberId, packet: Packet) -> bool {
        let copy = cluster.beside.as_deref().filter(|copy| copy.id == to && cluster.env.has(Bug::AnswerCopies));
        let boot = cluster.hosts.get(&to).map(|host| copy.unwrap_or(host).dir.boot);
        cluster.network.send(&mut cluster.env, (self.id, to), boot, packet)
    }

    fn keep_back(&self, env: &mut Env, to: MemberId, packet: Packet) {
        env.note(self.id, "does not reach {}", [to, 0, 0]);
        let (id, boot, at) = (self.id, self.boot, env.now + 500);
        match packet {
            Packet::Raft(_) => env.at(at, What::Unreachable { id, to }),
            Packet::Snapshot { boot, .. } => env.at(at, What::SnapshotSent { id, boot, to, installed: false }),
            Packet::Forward { proposals, .. } => env.at(at, What::GivenBack { id, boot, proposals }),
            Packet::Reject { .. }
            | Packet::Health(_)
            | Packet::Reachable { .. }
            | Packet::AskHashes { .. }
            | Packet::Hashes { .. }
            | Packet::Outvoted(_) => {}
            Packet::AskFreeSpace { .. } | Packet::FreeSpace { .. } => {}
        }
    }

    /// On every tick: disconnects from peers that are no longer to be reached, dials the others, and announces changes.
    /// A new address does not affect an established connection.
    pub(crate) fn keep_lines(&mut self, cluster: &mut Cluster) {
        let reached = self.reach.ids(self.id, &self.known);
        let left: Vec<MemberId> = self.to.keys().copied().filter(|id| !reached.contains(id)).collect();
        for to in left {
            self.hang_up(&mut cluster.env, to, LINGER_MICROS);
        }
        for to in reached {
            if self.call(cluster, to) {
                self.announce(cluster, to);
            }
        }
    }

    /// Dials the peer if necessary. Returns whether there is a connection.
    pub(crate) fn call(&mut self, cluster: &mut Cluster, to: MemberId) -> bool {
        let is_cut = cluster.network.is_cut(self.id, to);
        let boot = cluster.hosts.process(to).map(|process| process.boot);
        if boot.is_some() && self.to.get(&to).map(|line| line.boot) == boot {
            let ends = is_cut && cluster.network.chance.percent(CUT_ENDS_PERCENT);
            if ends {
                cluster.env.count("connections ended by a partition");
                self.hang_up(&mut cluster.env, to, 0);
                // A firewall that rejects packets makes a running peer look dead.
                if cluster.env.options.fast_failover && cluster.network.chance.percent(CUT_REFUSES_PERCENT) {
                    cluster.env.at(cluster.env.now, What::PeerDown { id: self.id, peer: to });
                }
            }
            return !ends;
        }
        let is_accepted = !is_cut && self.is_accepted(cluster, to);
        let Some(boot) = boot.filter(|_| is_accepted) else {
            self.to.remove(&to);
            return false;
        };
        cluster.network.lines += 1;
        self.rejected_by.remove(&to);
        self.accepted_by.insert(to);
        self.to.insert(to, Line { number: cluster.network.lines, boot, reported: None, announces_at: cluster.env.now });
        true
    }

    /// Whether dialling reaches the intended member, and both sides accept the handshake.
    fn is_accepted(&self, cluster: &mut Cluster, to: MemberId) -> bool {
        let listens = |peer: &&Host| self.reach.urls(self.id, &self.known, to).contains(&peer.url);
        let Some(peer) = cluster.hosts.get(&to).filter(listens) else { return false };
        if cluster.alone == Some(to) {
            // The split-off member's configuration contains only itself.
            cluster.env.after(1_000, What::RemovalReported { id: self.id, boot: self.boot, by: to });
            return false;
        }
        let Some(acceptor) = &peer.process else { return false };
        let checks_disks = !cluster.env.has(Bug::AcceptOtherDisk);
        let caller =
            PeerIdentity { id: self.id, feature_level: self.knows, disk_id: checks_disks.then_some(&self.disk_id) };
        let is_known_disk = !checks_disks || self.known.accepts_disk(to, &acceptor.lines.disk_id);
        let report = match acceptor.lines.known.check_peer(to, acceptor.machine.feature_level(), caller) {
            Ok(()) => return is_known_disk,
            Err(PeerRejection::Disk) => What::OtherDisk { id: self.id, boot: self.boot, by: to },
            Err(PeerRejection::Removed) if is_known_disk => What::Gone { id: self.id },
            Err(PeerRejection::FeatureLevel | PeerRejection::Removed | PeerRejection::RemovedAccordingToLearner) => {
                return false;
            }
        };
        cluster.env.after(1_000, report);
        false
    }

    /// Announces the member's address if it has changed. If the announcement is lost, the connection closes.
    fn announce(&mut self, cluster: &mut Cluster, to: MemberId) {
        let Some(line) = self.to.get_mut(&to).filter(|line| line.announces_at <= cluster.env.now) else { return };
        let (number, announcement) = (line.number, PeerAnnouncement::new(self.id, &self.known, line.reported));
        line.announces_at = cluster.env.now + ANNOUNCE_MICROS;
        line.reported = announcement.as_ref().map_or(line.reported, |announcement| Some(announcement.index));
        if let Some(announcement) = announcement
            && !self.send(cluster, to, Packet::Reachable { boot: self.boot, line: number, announcement })
        {
            self.hang_up(&mut cluster.env, to, 0);
        }
    }

    fn hang_up(&mut self, env: &mut Env, to: MemberId, after_micros: u64) {
        if let Some(Line { number, .. }) = self.to.remove(&to) {
            env.after(after_micros, What::HungUp { from: (self.id, self.boot), to, line: number });
        }
    }

    /// Closes the connections of a crashed process.
    pub(crate) fn close_all(self, cluster: &mut Cluster, power: bool) {
        let after = if power { KEEPALIVE_MICROS } else { KILLED_MICROS };
        for (to, Line { number, .. }) in self.to {
            cluster.env.after(after, What::HungUp { from: (self.id, self.boot), to, line: number });
            if !power && cluster.env.options.fast_failover {
                let noticed = after + cluster.network.chance.between(0, NOTICED_MICROS_MAX);
                cluster.env.after(noticed, What::PeerDown { id: to, peer: self.id });
            }
        }
    }

    /// Handles a peer's announcement of its address.
    pub(crate) fn heard(&mut self, env: &Env, from: Caller, line: u64, announcement: PeerAnnouncement) {
        let caller = self.from.entry(from).or_default();
        let has_ended = line < caller.line || (line == caller.line && caller.visit.is_none());
        if has_ended || env.has(Bug::ForgetVisitors) {
            return;
        }
        let visit = self.reach.arrived(from.0, announcement).or(caller.visit);
        *caller = Call { line, visit };
    }

    /// Handles the close of a connection on the accepting side.
    pub(crate) fn hung_up(&mut self, from: Caller, line: u64) {
        let caller = self.from.entry(from).or_default();
        if line < caller.line {
            return;
        }
        if let Some(visit) = caller.visit {
            self.reach.left(from.0, visit);
        }
        *caller = Call { line, visit: None };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::member as listed;
    use crate::options::Options;

    fn announcement(index: Index) -> PeerAnnouncement {
        PeerAnnouncement { index, urls: vec!["http://peer-9:2380".into()] }
    }

    #[test]
    fn an_announcement_that_arrives_after_its_connection_closed_is_ignored() {
        let (env, known) = (Env::new(3, Options::default()), Membership::seeded([1, 2, 3].map(listed)));
        let mut lines = Lines::new(&Host::new(1, known.clone(), true, 3, 100_000), known);
        assert_eq!((lines.addressee(2), lines.addressee(9)), (Addressee::Member, Addressee::Stranger));
        lines.heard(&env, (9, 1), 5, announcement(50));
        assert_eq!(lines.addressee(9), Addressee::Visitor);
        lines.hung_up((9, 1), 4);
        assert_eq!(lines.addressee(9), Addressee::Visitor, "an older line ended");
        lines.hung_up((9, 1), 5);
        assert_eq!(lines.addressee(9), Addressee::Stranger);
        lines.heard(&env, (9, 1), 5, announcement(60));
        assert_eq!(lines.addressee(9), Addressee::Stranger, "it overtook nothing: its line had ended");
        lines.heard(&env, (9, 1), 6, announcement(60));
        assert_eq!(lines.addressee(9), Addressee::Visitor);
    }
}
