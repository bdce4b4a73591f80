//! An optional last phase of a run, after all other checks: an administrator's mistake, after which members must not
//! trust what their peers claim. Each scenario has its own guarantees and does not affect the earlier part of the run.

use quorate_core::log::MemberId;

use crate::chance::Chance;
use crate::cluster::Cluster;
use crate::env::CALM_MICROS;
use crate::event::What;
use crate::hosts::Hosts;
use crate::majority_rollback::COPIED_MICROS;
use crate::options::Bug;

/// With fewer voters, the cluster cannot tolerate the loss of one.
const VOTERS_MIN: usize = 3;

/// The mistake that is simulated at the end of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aftermath {
    Nothing,
    /// One member is started with `--force-new-cluster` (`alone`).
    Alone,
    /// A majority is rolled back to old disk copies (`forgotten`).
    Forgotten,
}

impl Aftermath {
    /// The scenario for this seed, or the one that exposes the planted bug. Other planted bugs must be found before
    /// this phase.
    pub fn of(seed: u64, bug: Option<Bug>) -> Aftermath {
        match (bug, Chance::new(seed ^ 0x6166_7465).between(0, 4)) {
            (None, 0) | (Some(Bug::BelieveAnybody), _) => Aftermath::Alone,
            (None, 1) | (Some(Bug::IgnoreForgotten), _) => Aftermath::Forgotten,
            _ => Aftermath::Nothing,
        }
    }
}

impl Cluster {
    pub(crate) fn prepare_aftermath(&mut self) {
        if self.aftermath == Aftermath::Forgotten {
            self.env.at(self.env.settled_at() + CALM_MICROS - COPIED_MICROS, What::CopyAll);
        }
    }

    pub(crate) fn suffer_aftermath(&mut self) {
        match self.aftermath {
            Aftermath::Nothing => {}
            Aftermath::Alone => self.force_new_cluster(),
            Aftermath::Forgotten => self.most_forget(),
        }
    }
}

impl Hosts {
    /// The leader and all voters, if every member is running with correct data and the quorum survives the loss of one
    /// voter.
    pub(crate) fn voters_at_rest(&self) -> Option<(MemberId, Vec<MemberId>)> {
        let leader = self.leader()?;
        let membership = leader.process.as_ref()?.machine.membership();
        let serves = |id: MemberId| {
            self.get(&id).is_some_and(|host| {
                !host.removed && host.process.as_ref().is_some_and(|process| !process.is_quarantined())
            })
        };
        let all_serve = membership.members().all(|member| serves(member.id));
        let at_rest = all_serve && self.may_corrupt(leader.id, VOTERS_MIN);
        at_rest.then(|| (leader.id, membership.voter_ids().collect()))
    }
}
