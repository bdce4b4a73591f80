//! Connections between members ("lines"). `membership::{Reach, Lines}`, which the server's peers also use, decide to
//! whom a member sends and on which of the two possible connections. A member dials every peer that it can reach, at
//! the address from the configuration or from that peer's announcement, and announces its own address. A connection is
//! accepted only if that very member listens there and both sides accept the handshake.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::feature;
use quorate_core::log::{Index, MemberId};
use quorate_core::membership::{self, Membership, Path, PeerAnnouncement, PeerIdentity, PeerRejection, Reach, Removal};

use crate::cluster::{Cluster, What};
use crate::host::Host;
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
#[derive(Debug)]
pub struct Lines {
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
    pub fn new(known: Membership) -> Lines {
        Lines {
            known,
            reach: Reach::default(),
            to: BTreeMap::new(),
            from: BTreeMap::new(),
            rejected_by: BTreeSet::new(),
            accepted_by: BTreeSet::new(),
        }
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
}

impl Host {
    fn addressee(&self, to: MemberId) -> Addressee {
        let Some(Lines { known, reach, .. }) = self.process.as_ref().map(|process| &process.lines) else {
            return Addressee::Stranger;
        };
        match (reach.urls(self.id, known, to), known.get(to)) {
            ([], _) => Addressee::Stranger,
            (_, Some(_)) => Addressee::Member,
            (_, None) => Addressee::Visitor,
        }
    }

    fn line(&self, to: MemberId) -> Option<&Line> {
        self.process.as_ref()?.lines.to.get(&to)
    }

    /// Whether it also sends and receives frames on connections that peers opened.
    pub fn speaks_both_ways(&self) -> bool {
        self.knows >= feature::MEMBER_DISKS
    }
}

impl Cluster {
    /// Sends a packet if the member can reach the receiver. Otherwise the packet is returned, as by the server's
    /// `Peers`.
    pub(crate) fn post(&mut self, host: &mut Host, to: MemberId, packet: Packet) {
        if host.addressee(to) == Addressee::Stranger {
            self.world.counts.add("messages to strangers kept back");
            return self.keep_back(host, to, packet);
        }
        let boot = self.hosts.get(&to).and_then(|peer| peer.process.as_ref()).map(|process| process.boot);
        // A connection ends with the process that accepted it, so a restarted peer is dialled again.
        let stands = host.line(to).is_some_and(|line| boot.is_none_or(|boot| line.boot == boot));
        let dialled = stands || self.call(host, to);
        match (membership::PeerConnections { dialled, accepted: self.is_called_by(host, to) }).path() {
            Some(path) => {
                if path == Path::Accepted {
                    self.world.counts.add("messages on the connection that the other opened");
                }
                if host.addressee(to) == Addressee::Visitor {
                    self.world.counts.add("messages to a visitor");
                }
                self.send(host.id, to, packet);
            }
            None => {
                self.world.counts.add("messages without a connection kept back");
                self.keep_back(host, to, packet);
            }
        }
    }

    /// Whether the other member has a connection to this one that carries frames both ways.
    fn is_called_by(&self, host: &Host, other: MemberId) -> bool {
        let Some(other) = self.hosts.get(&other).filter(|_| self.options.bug != Some(Bug::OneWayLines)) else {
            return false;
        };
        let is_this_one = |line: &Line| line.boot == host.boot;
        host.speaks_both_ways() && other.speaks_both_ways() && other.line(host.id).is_some_and(is_this_one)
    }

    fn keep_back(&mut self, host: &Host, to: MemberId, packet: Packet) {
        self.note(host.id, "does not reach {}", [to, 0, 0]);
        let (id, boot, at) = (host.id, host.boot, self.now + 500);
        match packet {
            Packet::Raft(_) => self.at(at, What::Unreachable { id, to }),
            Packet::Snapshot { boot, .. } => self.at(at, What::SnapshotSent { id, boot, to, installed: false }),
            Packet::Forward { proposals, .. } => self.at(at, What::GivenBack { id, boot, proposals }),
            Packet::Reject { .. } | Packet::Reachable { .. } => {}
            Packet::AskHashes { .. }
            | Packet::Hashes { .. }
            | Packet::AskFreeSpace { .. }
            | Packet::FreeSpace { .. } => {}
        }
    }

    /// On every tick: disconnects from peers that are no longer to be reached, dials the others, and announces changes.
    /// A new address does not affect an established connection.
    pub(crate) fn keep_lines(&mut self, host: &mut Host) {
        let Some(Lines { known, reach, to: lines, .. }) = host.process.as_ref().map(|process| &process.lines) else {
            return;
        };
        let reached = reach.ids(host.id, known);
        let left: Vec<MemberId> = lines.keys().copied().filter(|id| !reached.contains(id)).collect();
        for to in left {
            self.hang_up(host, to, LINGER_MICROS);
        }
        for to in reached {
            if self.call(host, to) {
                self.announce(host, to);
            }
        }
    }

    /// Dials the peer if necessary. Returns whether there is a connection.
    pub(crate) fn call(&mut self, host: &mut Host, to: MemberId) -> bool {
        let is_cut = self.blocked.contains(&(host.id, to)) || self.blocked.contains(&(to, host.id));
        let boot = self.hosts.get(&to).and_then(|peer| peer.process.as_ref()).map(|process| process.boot);
        if boot.is_some() && host.line(to).map(|line| line.boot) == boot {
            let ends = is_cut && self.network.percent(CUT_ENDS_PERCENT);
            if ends {
                self.world.counts.add("connections ended by a partition");
                self.hang_up(host, to, 0);
                // A firewall that rejects packets makes a running peer look dead.
                if self.options.fast_failover && self.network.percent(CUT_REFUSES_PERCENT) {
                    self.at(self.now, What::PeerDown { id: host.id, peer: to });
                }
            }
            return !ends;
        }
        let is_accepted = !is_cut && self.is_accepted(host, to);
        let Some(process) = &mut host.process else { return false };
        let Some(boot) = boot.filter(|_| is_accepted) else {
            process.lines.to.remove(&to);
            return false;
        };
        self.lines += 1;
        process.lines.rejected_by.remove(&to);
        process.lines.accepted_by.insert(to);
        process.lines.to.insert(to, Line { number: self.lines, boot, reported: None, announces_at: self.now });
        true
    }

    /// Whether dialling reaches the intended member, and both sides accept the handshake.
    fn is_accepted(&mut self, host: &Host, to: MemberId) -> bool {
        let Some(Lines { known, reach, .. }) = host.process.as_ref().map(|process| &process.lines) else {
            return false;
        };
        let listens = |peer: &&Host| reach.urls(host.id, known, to).contains(&peer.url);
        let Some(peer) = self.hosts.get(&to).filter(listens) else { return false };
        if self.alone == Some(to) {
            // The split-off member's configuration contains only itself.
            self.at(self.now + 1_000, What::RemovalReported { id: host.id, boot: host.boot, by: to });
            return false;
        }
        let Some(acceptor) = &peer.process else { return false };
        let (disk_id, checks_disks) = (host.disk_id(), self.options.bug != Some(Bug::AcceptOtherDisk));
        let caller = PeerIdentity { id: host.id, feature_level: host.knows, disk_id: checks_disks.then_some(&disk_id) };
        let report = match acceptor.lines.known.check_peer(to, acceptor.machine.feature_level(), caller) {
            Ok(()) => return !checks_disks || known.accepts_disk(to, &peer.disk_id()),
            Err(PeerRejection::Disk) => What::OtherDisk { id: host.id, boot: host.boot, by: to },
            Err(PeerRejection::Removed) => What::Gone { id: host.id },
            Err(PeerRejection::FeatureLevel | PeerRejection::RemovedAccordingToLearner) => return false,
        };
        self.at(self.now + 1_000, report);
        false
    }

    /// Announces the member's address if it has changed. If the announcement is lost, the connection closes.
    fn announce(&mut self, host: &mut Host, to: MemberId) {
        let Some(Lines { known, to: lines, .. }) = host.process.as_mut().map(|process| &mut process.lines) else {
            return;
        };
        let Some(line) = lines.get_mut(&to).filter(|line| line.announces_at <= self.now) else { return };
        let (number, announcement) = (line.number, PeerAnnouncement::new(host.id, known, line.reported));
        line.announces_at = self.now + ANNOUNCE_MICROS;
        line.reported = announcement.as_ref().map_or(line.reported, |announcement| Some(announcement.index));
        if let Some(announcement) = announcement
            && !self.send(host.id, to, Packet::Reachable { boot: host.boot, line: number, announcement })
        {
            self.hang_up(host, to, 0);
        }
    }

    fn hang_up(&mut self, host: &mut Host, to: MemberId, after_micros: u64) {
        let line = host.process.as_mut().and_then(|process| process.lines.to.remove(&to));
        if let Some(Line { number, .. }) = line {
            self.at(self.now + after_micros, What::HungUp { from: (host.id, host.boot), to, line: number });
        }
    }

    /// Closes the connections of a crashed process.
    pub(crate) fn drop_lines(&mut self, from: Caller, lines: Lines, power: bool) {
        let after = if power { KEEPALIVE_MICROS } else { KILLED_MICROS };
        for (to, Line { number, .. }) in lines.to {
            self.at(self.now + after, What::HungUp { from, to, line: number });
            if !power && self.options.fast_failover {
                let noticed = self.now + after + self.network.between(0, NOTICED_MICROS_MAX);
                self.at(noticed, What::PeerDown { id: to, peer: from.0 });
            }
        }
    }

    /// Handles a peer's announcement of its address.
    pub(crate) fn heard(&mut self, host: &mut Host, from: Caller, line: u64, announcement: PeerAnnouncement) {
        let Some(process) = &mut host.process else { return };
        let Lines { reach, from: callers, .. } = &mut process.lines;
        let caller = callers.entry(from).or_default();
        let has_ended = line < caller.line || (line == caller.line && caller.visit.is_none());
        if has_ended || self.options.bug == Some(Bug::ForgetVisitors) {
            return;
        }
        let visit = reach.arrived(from.0, announcement).or(caller.visit);
        *caller = Call { line, visit };
    }

    /// Handles the close of a connection on the accepting side.
    pub(crate) fn hung_up(&mut self, host: &mut Host, from: Caller, line: u64) {
        let Some(process) = &mut host.process else { return };
        let Lines { reach, from: callers, .. } = &mut process.lines;
        let caller = callers.entry(from).or_default();
        if line < caller.line {
            return;
        }
        if let Some(visit) = caller.visit {
            reach.left(from.0, visit);
        }
        *caller = Call { line, visit: None };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Options;

    fn announcement(index: Index) -> PeerAnnouncement {
        PeerAnnouncement { index, urls: vec!["http://peer-9:2380".into()] }
    }

    /// A cluster bootstrapped with members 1, 2 and 3, in which member 1 is running.
    fn running() -> (Cluster, Host) {
        let mut cluster = Cluster::new(3, Options::default());
        let mut host = Host::new(1, Host::initial_members(&[1, 2, 3]), true, 3, 100_000);
        host.open(3, 0, cluster.options.flush).unwrap();
        cluster.hosts.remove(&1);
        (cluster, host)
    }

    #[test]
    fn an_announcement_that_arrives_after_its_connection_closed_is_ignored() {
        let (mut cluster, mut host) = running();
        assert_eq!((host.addressee(2), host.addressee(9)), (Addressee::Member, Addressee::Stranger));
        cluster.heard(&mut host, (9, 1), 5, announcement(50));
        assert_eq!(host.addressee(9), Addressee::Visitor);
        cluster.hung_up(&mut host, (9, 1), 4);
        assert_eq!(host.addressee(9), Addressee::Visitor, "an older line ended");
        cluster.hung_up(&mut host, (9, 1), 5);
        assert_eq!(host.addressee(9), Addressee::Stranger);
        cluster.heard(&mut host, (9, 1), 5, announcement(60));
        assert_eq!(host.addressee(9), Addressee::Stranger, "it overtook nothing: its line had ended");
        cluster.heard(&mut host, (9, 1), 6, announcement(60));
        assert_eq!(host.addressee(9), Addressee::Visitor);
    }
}
