//! Self-repair at a member's start, and the faults that only it can survive: a database that does not open, and a lost log.
//!
//! A log may be lost at any moment, even if its member and the leader hold the only copies of an entry.

use std::collections::BTreeMap;

use quorate_core::apply::AppliedIndex;
use quorate_core::integrity::RepairPolicy;
use quorate_core::log::MemberId;

use crate::chance::Chance;
use crate::cluster::Cluster;
use crate::env::Env;
use crate::host::{Host, Process};
use crate::hosts::Hosts;
use crate::loss::LastGroupCorruption;
use crate::options::Bug;

/// What a data directory stores for self-repair.
#[derive(Debug, Clone, Default)]
pub struct RepairRecord {
    pub policy: RepairPolicy,
    pub peer_urls: BTreeMap<MemberId, Vec<String>>,
    pub disk_ids: BTreeMap<MemberId, String>,
    pub recovering_log: bool,
    /// The database is not opened.
    pub quarantined: bool,
}

impl RepairRecord {
    pub fn is_intact(&self) -> bool {
        !self.recovering_log && !self.quarantined
    }
}

impl Process {
    /// A third of the clusters run with `--self-repair=false`.
    fn repair_policy(&self, env: &Env) -> RepairPolicy {
        let level = if env.seed.is_multiple_of(3) { 0 } else { self.machine.feature_level() };
        RepairPolicy::of(self.id, level, self.machine.membership())
    }

    pub(crate) fn is_incomplete(&self) -> bool {
        self.integrity.without_database || self.node.is_recovering_log()
    }

    pub(crate) fn repairs_itself(&self, env: &Env) -> bool {
        self.is_incomplete() || self.repair_policy(env).database
    }

    /// Called at every tick.
    pub(crate) fn update_repair_record(&self, env: &mut Env, record: &mut RepairRecord) {
        // A joining member may still be replaying old configurations.
        if !self.is_incomplete() && self.readiness.is_open() {
            (record.policy, record.peer_urls) = (self.repair_policy(env), self.machine.membership().peer_urls());
            record.disk_ids = self.machine.membership().disk_ids();
        }
        if !self.node.is_recovering_log() && std::mem::take(&mut record.recovering_log) {
            env.count("self-repair: logs recovered");
            env.mark(self.id, "has recovered its log", [0, 0, 0]);
        }
        record.quarantined |= self.integrity.is_corrupt && self.repairs_itself(env);
    }
}

impl Host {
    /// Also without self-repair, because a corrupt leader sends no snapshot, even if its quorum needs one.
    fn needs_repair(&self) -> bool {
        !self.dir.repair.is_intact() || self.process.as_ref().is_some_and(|process| process.quarantine().is_corrupt)
    }

    /// A voter that knows of its own committed removal never campaigns again.
    fn can_lead(&self) -> bool {
        let Some(status) = self.process.as_ref().map(|process| process.node.status()) else { return false };
        !self.needs_repair()
            && !self.dir.lost
            && (status.applied >= status.commit || !self.dir.holds_change_after(status.applied))
    }

    fn is_changing(&self) -> bool {
        let Some(machine) = self.process.as_ref().map(|process| &process.machine) else { return false };
        machine.membership().is_joint() || self.dir.holds_change_after(machine.applied().index)
    }

    /// Whether this corrupt member votes, and still has the entries that the candidate lacks.
    fn can_elect(&self, candidate: &Host) -> bool {
        let votes = self.process.as_ref().is_some_and(|process| !process.node.is_recovering_log());
        votes && self.needs_repair() && self.has_entries_for(candidate)
    }

    /// Whether another member can catch up from this log, without a snapshot.
    fn has_entries_for(&self, other: &Host) -> bool {
        let (own, theirs) = (self.dir.log.lock(), other.dir.log.lock());
        let truncated = own.index().first() - 1;
        truncated < theirs.index().first() || own.index().term(truncated) == theirs.index().term(truncated)
    }

    /// Marks the log as recovering, if the policy allows it. Only one member does so at a time, because two would usually end the run
    /// without a quorum.
    pub(crate) fn begin_log_recovery(&mut self, cluster: &mut Cluster) -> bool {
        let begins = self.dir.repair.policy.log && cluster.hosts.are_intact();
        if begins {
            cluster.env.mark(self.id, "recovers its log", [0, 0, 0]);
            self.dir.repair.recovering_log = !cluster.env.has(Bug::VoteAfterLoss);
        }
        begins
    }

    /// Replaces the log of a stopped member with an empty one that even lacks the term and the vote.
    pub(crate) fn restart_log(&mut self) {
        let applied = AppliedIndex::load(&self.dir.database).ok().filter(|_| !self.dir.repair.quarantined);
        self.dir.repair.quarantined = applied.is_none();
        self.dir.last_group = LastGroupCorruption::None;
        let mut log = self.dir.log.lock();
        self.dir.dropped = self.dir.dropped.max(log.index().last());
        log.restart(applied.map_or((0, 0), |applied| (applied.index, applied.term)));
    }
}

impl Hosts {
    pub(crate) fn are_intact(&self) -> bool {
        self.present().all(|host| host.dir.repair.is_intact() && !host.dir.lost && host.broken.is_none())
    }
}

impl Cluster {
    /// Crashes a member and destroys its database or its log, if it may repair them.
    pub(crate) fn destroy_files(&mut self, id: MemberId, chance: &mut Chance) {
        self.with(id, |cluster, host| {
            if host.process.is_none() || !host.dir.repair.policy.database || !cluster.hosts.are_intact() {
                return;
            }
            // During a membership change, the loss often leaves no majority, and then liveness is not checked.
            if cluster.hosts.present().any(Host::is_changing) && chance.percent(80) {
                return;
            }
            host.crash(cluster, true);
            if !host.dir.repair.policy.log || chance.percent(30) {
                cluster.env.count("self-repair: databases destroyed");
                cluster.env.mark(id, "loses its database", [0, 0, 0]);
                host.dir.repair.quarantined = true;
            } else if host.begin_log_recovery(cluster) {
                cluster.env.count("self-repair: logs destroyed");
                host.restart_log();
            }
        });
    }

    /// Ends a run in which a repair is still waiting, because some configuration has no intact majority.
    pub(crate) fn give_up_without_intact_majority(&mut self) {
        let leader = self.hosts.leading().and_then(|process| self.hosts.get(&process.id));
        // The corrupt voters follow such a leader, so they elect no candidate, and it sends no snapshot.
        let is_blocked =
            |candidate: &Host| leader.is_some_and(|host| host.needs_repair() && !host.has_entries_for(candidate));
        let lacks_majority = |ids: &[MemberId]| {
            let hosts = || ids.iter().filter_map(|id| self.hosts.get(id));
            let votes_for = |candidate: &Host| {
                hosts().filter(|host| host.can_lead() || (host.can_elect(candidate) && !is_blocked(candidate))).count()
            };
            let votes = hosts().filter(|host| host.can_lead()).map(votes_for).max().unwrap_or(0);
            !ids.is_empty() && 2 * votes <= ids.len()
        };
        let known =
            self.hosts.present().filter_map(|host| host.process.as_ref()).filter(|process| !process.is_incomplete());
        let configurations: Vec<_> =
            known.map(|process| process.machine.conf_state()).filter(|one| !one.voters.is_empty()).collect();
        // The only intact member may be one that has missed its removal.
        let mut all = configurations.iter().chain([&self.newest_configuration.1]);
        let is_stuck =
            configurations.is_empty() || all.any(|one| lacks_majority(&one.voters) || lacks_majority(&one.outgoing));
        if is_stuck && self.hosts.present().any(Host::needs_repair) {
            self.env.count("self-repair: runs without an intact majority");
            self.env.world.give_up();
        }
    }
}
