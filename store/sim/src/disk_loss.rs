//! Disk loss: a member is restarted with its old flags and an empty data directory, while others are down or lagging.
//! It must not rejoin under its old identity, because the cluster relies on what it acknowledged. The operator replaces
//! it.
//!
//! Two kinds of disks are never lost here, because the next start would look like a first start: a disk that some other
//! voter does not know of (even a voter that was removed and has not learned that), and the disk of a member that
//! bootstrapped the cluster alone, whose flags name no peer to ask.

use quorate_core::log::{EntryKind, MemberId};
use quorate_core::membership::{Change, Membership};
use quorate_core::memory::Memory;
use quorate_core::replica::LogReader;
use quorate_core::startup;

use crate::chance::Chance;
use crate::cluster::Cluster;
use crate::data_dir::DataDir;
use crate::env::Env;
use crate::event::What;
use crate::host::{Host, open_machine};
use crate::hosts::Hosts;
use crate::log::{Log, SharedLog};
use crate::loss::LastGroupCorruption;
use crate::options::Bug;

/// Share of disk losses during which another member is also down.
const OTHER_AWAY_PERCENT: u64 = 60;
/// Interval between attempts to remove a member that lost its disk, once the faults have ended.
const REMOVE_MICROS: u64 = 500_000;

impl DataDir {
    /// The id of the machine's current disk.
    pub fn disk_id(&self) -> String {
        format!("disk-{}-{}", self.id, self.disks)
    }

    /// Replaces the disk with an empty one. The machine restarts with its original flags.
    pub fn lose_disk(&mut self, seed: u64) {
        self.disks += 1;
        self.lost = true;
        self.log = SharedLog::new(Log::new(self.id, seed ^ self.disks.rotate_left(9)));
        (self.name, self.database) = (self.take_name(), Memory::default());
        (self.received, self.marked, self.backup, self.alarmed) = (None, Vec::new(), None, None);
        (self.last_group_fails, self.last_group, self.dropped) = (None, LastGroupCorruption::None, 0);
    }

    /// Records the disk ids that are in the log but not applied.
    pub fn note_disks(&self, applied: u64, known: &mut Membership) {
        let last = self.log.lock().index().last();
        startup::see_disks(known, self.log.entries(applied + 1, last + 1, u64::MAX).unwrap_or_default());
    }

    /// Whether its log has a membership change after this index.
    pub fn holds_change_after(&self, applied: u64) -> bool {
        let last = self.log.lock().index().last();
        let entries = self.log.entries((applied + 1).min(last + 1), last + 1, u64::MAX);
        entries.is_ok_and(|entries| entries.iter().any(|entry| entry.kind == EntryKind::Membership))
    }
}

impl Host {
    /// Whether it knows another member's disk id, and would still know it after a restart.
    pub(crate) fn has_heard_of_disk(&self, id: MemberId) -> bool {
        self.process.as_ref().is_none_or(|process| process.has_synced_applied(&self.dir))
            && self.has_applied(|known| known.get(id).is_some_and(|known| !known.disk_id.is_empty()))
    }

    /// Whether the membership that it has applied meets a condition.
    fn has_applied(&self, is_known: impl Fn(&Membership) -> bool) -> bool {
        match &self.process {
            Some(process) => is_known(process.machine.membership()),
            None => open_machine(&self.dir.database).is_ok_and(|machine| is_known(machine.membership())),
        }
    }
}

impl Cluster {
    pub(crate) fn lose_disk(&mut self, id: MemberId, chance: &mut Chance) {
        if !self.hosts.may_lose_disk(id) {
            return;
        }
        let others: Vec<MemberId> =
            self.hosts.values().filter(|host| host.id != id && host.process.is_some()).map(|host| host.id).collect();
        if chance.percent(OTHER_AWAY_PERCENT) && !others.is_empty() {
            let other = chance.pick(&others);
            self.with(other, |cluster, host| host.crash(cluster, false));
        }
        let seed = chance.next();
        self.with(id, |cluster, host| {
            cluster.env.count("disks lost");
            host.crash(cluster, true);
            host.dir.lose_disk(seed);
        });
    }

    /// Asks the peers whether a member with an empty data directory has run before.
    /// `None` if no peer responds.
    pub(crate) fn has_run_before(&self, host: &Host) -> Option<bool> {
        if matches!(self.env.options.bug, Some(Bug::AcceptOtherDisk | Bug::EmptyDisk)) {
            return Some(false);
        }
        let responds = |peer: &&Host| {
            let is_cut = self.network.is_cut(host.id, peer.id);
            let listed = host.seeds.get(peer.id).is_some_and(|listed| listed.peer_urls.contains(&peer.url));
            listed && !is_cut && peer.paused_until <= self.env.now
        };
        let known = self.hosts.values().filter(responds).filter_map(|peer| Some(&peer.process.as_ref()?.lines.known));
        let has_been_there = |known: &Membership| {
            known.get(host.id).is_some_and(|own| {
                startup::has_run_before(&own.client_urls, known.disk_id(host.id), &host.dir.disk_id())
            })
        };
        known.map(has_been_there).reduce(|one, other| one || other)
    }

    /// The operator removes members that lost their disk, even after the faults have ended.
    pub(crate) fn remove_lost(&mut self) {
        let Some(id) = self.hosts.values().find(|host| host.dir.lost && !host.removed).map(|host| host.id) else {
            return;
        };
        if let Some(seen) = self.hosts.see() {
            self.propose_change(&seen, Change::Remove(id));
        }
        self.env.after(REMOVE_MICROS, What::RemoveLost);
    }
}

impl Hosts {
    /// Only one disk is lost at a time, and only if the cluster tolerates it: all others are sound and know the disk,
    /// and no membership change is in progress.
    fn may_lose_disk(&self, id: MemberId) -> bool {
        let Some(leader) = self.leading() else { return false };
        let (applied, membership) = (leader.machine.applied().index, leader.machine.membership());
        let mut others = membership.members().filter(|member| member.id != id);
        // A member that has not applied the promotion of the third voter still needs the votes of the first two.
        let knows = |host: &Host| {
            !host.dir.holds_change_after(applied)
                && host.has_heard_of_disk(id)
                && host.has_applied(|known| known.voters() >= 3)
        };
        let mut strays = self.values().filter(|host| !host.removed && membership.get(host.id).is_none());
        self[&id].seeds.members().nth(1).is_some()
            && self.may_corrupt(id, 3)
            && !self[&id].dir.holds_change_after(applied)
            && others.all(|member| member.learner || self.get(&member.id).is_some_and(knows))
            && strays.all(|host| host.has_heard_of_disk(id))
    }

    /// Abandons the run if a change that was decided before a disk loss leaves no quorum of intact disks.
    pub(crate) fn check_disks_left(&self, env: &mut Env, membership: &Membership) {
        let is_left = |id: &&MemberId| self.get(id).is_none_or(|host| !host.dir.lost);
        let has_quorum =
            |voters: &[MemberId]| voters.is_empty() || 2 * voters.iter().filter(is_left).count() > voters.len();
        let (configuration, is_any_lost) = (membership.conf_state(), self.values().any(|host| host.dir.lost));
        if is_any_lost && !(has_quorum(&configuration.voters) && has_quorum(&configuration.outgoing)) {
            env.mark(0, "too few disks are left: the run is given up", [0, 0, 0]);
            env.world.give_up();
        }
    }
}

impl Host {
    /// Handles a report that the member had a different disk. If the peers that it asks at startup report this, it
    /// exits. If a peer that it dials does, it exits unless a majority remains without the rejecting peers.
    pub(crate) fn other_disk(&mut self, cluster: &mut Cluster, by: Option<MemberId>) {
        if !self.dir.lost {
            return cluster
                .env
                .violate(format!("member {} is refused for its disk, which is the one that it had", self.id));
        }
        if let (Some(by), Some(process)) = (by, &mut self.process)
            && process.lines.continues_without(by)
        {
            return;
        }
        cluster.env.count("empty disks refused");
        cluster.env.mark(self.id, "is told that it had another disk, and ends", [0, 0, 0]);
        self.crash(cluster, false);
        self.broken = Some("its disk was lost".to_owned());
    }
}
