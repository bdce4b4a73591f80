//! Connects the node to its health monitor (`crate::health`): supplies its state, sends its reports, and performs its transfers.

use super::{Effect, Node};
use crate::health::{Assessment, Situation};
use crate::log::MemberId;
use crate::replica::Role;

impl Node {
    /// Sets a monotonic clock for the next turns. Without it, the member measures and reports nothing.
    pub fn set_monotonic_clock(&mut self, now_us: u64) {
        self.health.set_time(now_us);
    }

    pub fn assessment(&self) -> Assessment {
        Assessment { early_committers: self.replica.early_committers(), ..self.health.assessment() }
    }

    /// Whether this member should send its clients elsewhere, because it cannot keep up with a majority that serves.
    pub fn is_stalled(&self) -> bool {
        self.health.is_stalled() && !self.fenced
    }

    pub(super) fn tick_health(&mut self, effects: &mut Vec<Effect>) {
        let (this, conf) = (self.replica.id(), self.replica.conf_state());
        let (is_voter, leads) = (conf.voters.contains(&this), self.replica.role() == Role::Leader);
        let mut others = [&conf.voters[..], &conf.learners, &conf.outgoing].concat();
        others.sort_unstable();
        others.dedup();
        others.retain(|id| *id != this);
        let (election_ticks, tick_us) = (self.replica.election_ticks() as u64, self.tick_ms * 1_000);
        let apply_ticks = self.apply.waits_since().map_or(0, |since| self.ticks - since);
        let situation = Situation {
            voters: conf.voters,
            is_voter,
            others,
            applied: self.apply.applied(),
            election_us: election_ticks * tick_us,
            has_leader: !self.is_leaderless(),
            has_usable_disk: is_voter
                && self.has_usable_disk()
                && !self.space.is_full()
                && !self.replica.is_installing(),
            stalled_apply_us: if apply_ticks > election_ticks { apply_ticks * tick_us } else { 0 },
            is_log_stalled: self.is_log_stalled(),
            // A leader is about to transfer leadership, and cannot sync the next term.
            needs_log: leads || !self.replica.may_apply_unsynced(),
        };
        effects
            .extend(self.health.tick(&situation).into_iter().map(|(to, report)| Effect::ReportHealth { to, report }));
        self.replica.set_distant_followers(self.health.distant_voters().to_vec());
        if self.replica.leads_with_commit() && self.replica.transferring_to().is_none() && !self.replica.is_joint() {
            self.transfer_to_better_member(&situation.voters, effects);
        }
    }

    fn transfer_to_better_member(&mut self, voters: &[MemberId], effects: &mut Vec<Effect>) {
        let (replica, can_elect) = (&self.replica, self.health.can_elect(voters));
        let is_available =
            |id| can_elect && voters.contains(&id) && replica.is_replicating_to(id) && !replica.has_unapplied_change();
        // The transfer would abort a snapshot.
        if let Some((to, reason)) = self.health.choose_transfer(replica.term(), replica.sends_snapshot(), is_available)
        {
            self.replica.transfer_leader(to);
            effects.push(Effect::Transferring { to, reason });
        }
    }
}
