//! Fencing. A fenced member does not participate in raft: it sends, receives and proposes nothing, and raft's clock
//! stops. Entries that were already dispatched to the log and the state machine are still written, applied and flushed.
//! When the fence is lifted, the member resumes where it was. To raft and the other members this looks like a process
//! pause.

use std::collections::BTreeMap;

use super::{Effect, Event, Node, Proposal};
use crate::log::MemberId;
use crate::replica::Role;

impl Node {
    pub(super) fn fence(&mut self, fenced: bool, effects: &mut Vec<Effect>) {
        if fenced == self.fenced {
            return;
        }
        self.fenced = fenced;
        if !fenced {
            // Time without a leader before the fence does not carry over.
            self.leaderless_ticks = 0;
        }
        if fenced {
            self.reads.abandon();
            // These proposals never reached raft, and their clients will have timed out by the time the fence is
            // lifted.
            let waiting = self.proposals.take_all();
            self.reject_proposals(waiting, effects);
        } else if self.replica.role() == Role::Leader {
            // All messages sent while this member was fenced are lost, including snapshots.
            for progress in self.replica.progress() {
                self.replica.report_snapshot(progress.id, false);
                self.replica.report_unreachable(progress.id);
            }
        }
    }

    /// Whether this member has had no leader for a whole election timeout while participating in raft. For a fenced
    /// member: whether that was true when it was fenced. It is true on every member of a cluster that has lost quorum,
    /// and false on every member that a leader reaches.
    pub fn is_leaderless(&self) -> bool {
        self.replica.leader() == 0 && self.leaderless_ticks >= self.replica.election_ticks() as u64
    }

    /// Handles an event while fenced. Results from the log and the state machine are processed; peer messages are
    /// dropped.
    pub(super) fn step_fenced(&mut self, event: Event, effects: &mut Vec<Effect>) {
        match event {
            // Unflushed changes still grow older.
            Event::Tick => self.flush.pass(self.tick_ms),
            Event::Message(_)
            | Event::Health { .. }
            | Event::Measured(_)
            | Event::Transfer { .. }
            | Event::PeerDown { .. } => {}
            Event::Propose(proposal) => self.reject_proposals(vec![proposal], effects),
            Event::Forwarded { proposals, .. } => self.reject_proposals(proposals, effects),
            Event::Refused { proposals } => {
                self.take_back(proposals, effects);
                let returned = self.proposals.take_all();
                self.reject_proposals(returned, effects);
            }
            other => self.step(other, effects),
        }
    }

    /// Notifies the originating members that these proposals were not proposed.
    pub(super) fn reject_proposals(&self, proposals: Vec<Proposal>, effects: &mut Vec<Effect>) {
        let this = self.replica.id();
        let mut of_others: BTreeMap<MemberId, Vec<Proposal>> = BTreeMap::new();
        for proposal in proposals {
            match proposal.id.member {
                own if own == this => effects.push(Effect::Overloaded(proposal.id)),
                other => of_others.entry(other).or_default().push(proposal),
            }
        }
        effects.extend(of_others.into_iter().map(|(to, proposals)| Effect::Refuse { to, proposals }));
    }
}

/// Removes the effects that a fenced member must not perform. Rejecting forwarded proposals is allowed, because it is
/// not part of raft.
pub(super) fn silence(effects: &mut Vec<Effect>) {
    effects.retain(|effect| !matches!(effect, Effect::Send(_) | Effect::Forward { .. }));
}
