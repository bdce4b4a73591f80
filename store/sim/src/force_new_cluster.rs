//! Scenario: a member is started with `--force-new-cluster` while the others are still running. Its configuration
//! contains only itself, so it tells every peer that connects that the peer was removed. The others still have a quorum
//! and must keep running (`core/membership/removal.rs`). The split-off member itself is not simulated further.

use quorate_core::log::MemberId;

use crate::cluster::Cluster;
use crate::host::Host;
use crate::hosts::Hosts;
use crate::options::Bug;

/// How long the others receive the removal claim, before and after a leadership transfer. They would believe it only
/// after a minute without a leader.
const CLAIM_MICROS: u64 = 2_000_000;

impl Cluster {
    pub(crate) fn force_new_cluster(&mut self) {
        let Some((leader, voters)) = self.hosts.voters_at_rest() else { return };
        let followers: Vec<MemberId> = voters.iter().copied().filter(|id| *id != leader).collect();
        let [alone, next, ..] = followers[..] else { return };
        let others: Vec<MemberId> = voters.into_iter().filter(|id| *id != alone).collect();
        let before = self.hosts.boots(&others);
        self.env.count("members that went on alone by mistake");
        self.env.mark(alone, "is started with --force-new-cluster by mistake", [0, 0, 0]);
        self.with(alone, |cluster, host| {
            host.crash(cluster, false);
            host.broken = Some("it continues alone".to_owned());
        });
        self.alone = Some(alone);
        self.run_until(self.env.now + CLAIM_MICROS);
        // The transfer leaves the cluster briefly without a leader.
        self.transfer_leadership(next);
        self.run_until(self.env.now + CLAIM_MICROS);
        if self.hosts.boots(&others) != before {
            self.env.violate(format!("not all of {others:?} continue when member {alone} says that they were removed"));
        } else if self.hosts.leader().is_none() {
            self.env.violate(format!("nobody leads {others:?} when member {alone} says that they were removed"));
        }
    }
}

impl Hosts {
    /// The boot numbers of these members' running processes.
    fn boots(&self, ids: &[MemberId]) -> Vec<Option<u64>> {
        ids.iter().map(|id| self.process(*id).map(|process| process.boot)).collect()
    }
}

impl Host {
    /// The split-off member claims that this member was removed. A member that believes it exits, and asks again after
    /// its restart.
    pub(crate) fn removal_reported(&mut self, cluster: &mut Cluster, by: MemberId) {
        let Some(process) = &self.process else { return };
        let grace = process.lines.removal(by).and_then(|removal| removal.grace(process.node.status().leader != 0));
        let outlasts_scenario = grace.is_none_or(|grace| grace.as_micros() > u128::from(2 * CLAIM_MICROS));
        if outlasts_scenario && !cluster.env.has(Bug::BelieveAnybody) {
            return cluster.env.count("members that were said to be removed, and went on");
        }
        cluster.env.mark(self.id, "is told by {} that it was removed, and ends", [by, 0, 0]);
        self.crash(cluster, false);
    }
}
