//! Fast failover. A follower that knows that its leader's process is gone starts a pre-vote immediately, instead of after an election timeout.
//!
//! The other members ignore a pre-vote until they have lost that leader too. A healthy leader therefore stays unless a majority can
//! neither keep nor reopen a connection to it. Safety does not depend on the evidence, because this only changes when elections start.
//!
//! All followers notice at the same moment, so they would split the vote. For half an election timeout they therefore support only the
//! best candidate that they know: the one with the newest log, and among these the lowest id. If that one fails, the election timeout
//! expires as usual.

use std::cmp::Reverse;

use raft::eraftpb::{Message, MessageType};

use super::{Replica, Role};
use crate::log::{Index, MemberId, Term};

/// The greatest is the best candidate.
type Rank = (Term, Index, Reverse<MemberId>);

/// An early election that is in progress.
#[derive(Debug, Clone, Copy)]
pub(super) struct Failover {
    /// The term of the lost leader.
    term: Term,
    ticks_left: usize,
    /// The best candidate so far, which may be this member.
    best: Option<Rank>,
}

impl Replica {
    /// Reports that a member's process is gone. `can_lead` is whether this member's disk would let it lead.
    pub fn report_down(&mut self, id: MemberId, can_lead: bool) {
        // Without pre-vote, a campaign would depose a leader that only this member has lost.
        if !self.pre_vote || self.role() != Role::Follower || self.leader() != id || id == raft::INVALID_ID {
            return;
        }
        // This ends the promise to ignore other candidates, and keeps proposals in the queue.
        self.node.raft.leader_id = raft::INVALID_ID;
        if can_lead && self.may_campaign() && self.node.raft.promotable() && !self.is_sole_voter() {
            // Raft declines while a membership change is not applied.
            let _ = self.node.campaign();
        }
        let best = (self.role() == Role::PreCandidate).then(|| self.rank());
        self.failover = Some(Failover { term: self.term(), ticks_left: self.clock.ticks / 2, best });
    }

    fn rank(&self) -> Rank {
        (self.last_term(), self.last_index(), Reverse(self.id()))
    }

    /// The early election, unless it has timed out, a real vote has started, or there is a leader again.
    fn failover(&mut self) -> Option<Failover> {
        let (term, leader) = (self.term(), self.leader());
        self.failover = self
            .failover
            .filter(|failover| failover.term == term && leader == raft::INVALID_ID && failover.ticks_left > 0);
        self.failover
    }

    /// Sends this member's pre-vote again if it is the best candidate, because members that still had a leader have ignored it.
    fn repeat_pre_vote(&mut self, failover: Failover) {
        if failover.best == Some(self.rank()) && self.role() == Role::PreCandidate && self.may_campaign() {
            let _ = self.node.campaign();
        }
    }

    pub(super) fn tick_failover(&mut self) {
        let Some(failover) = self.failover() else { return };
        self.failover = Some(Failover { ticks_left: failover.ticks_left - 1, ..failover });
        self.repeat_pre_vote(failover);
    }

    /// Whether raft must not see a message, because it would help a candidate that is not the best.
    pub(super) fn is_for_worse_candidate(&mut self, message: &Message) -> bool {
        let Some(failover) = self.failover() else { return false };
        match message.get_msg_type() {
            MessageType::MsgRequestPreVote if message.term > failover.term => {
                let rank = Some((message.log_term, message.index, Reverse(message.from)));
                self.failover = Some(Failover { best: failover.best.max(rank), ..failover });
                let is_worse = rank < failover.best;
                if is_worse {
                    // Its sender has lost the leader by now.
                    self.repeat_pre_vote(failover);
                }
                is_worse
            }
            MessageType::MsgRequestPreVoteResponse => !message.reject && failover.best != Some(self.rank()),
            _ => false,
        }
    }
}
