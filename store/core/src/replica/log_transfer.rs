//! Lets a candidate win although a corrupt voter has a newer log. Design: `docs/design/repair.md`, "A corrupt member with the newest log".
//!
//! That voter must reject the candidate, but may be unable to lead. So its rejection carries the entries that the candidate lacks, with
//! `index` and `log_term` as in an append. The candidate stores them, acknowledges them to no member, and campaigns again.
//! A learner without a leader asks in the same way, because a quorum recovery may have to use it.
//!
//! Invariant: the candidate's log only becomes more up to date (Raft thesis 3.6.1), and stays a prefix of the log of its last term's leader.

use std::collections::BTreeSet;

use raft::eraftpb::{Message, MessageType};
use raft::{GetEntriesContext, Storage};

use super::start::MESSAGE_BYTES_MAX;
use super::{Raft, Replica, clock};

fn is_rejected_vote(message: &Message) -> bool {
    use MessageType::{MsgRequestPreVoteResponse, MsgRequestVoteResponse};
    message.reject && matches!(message.get_msg_type(), MsgRequestPreVoteResponse | MsgRequestVoteResponse)
}

impl Replica {
    /// Whether [`Replica::transfer_log`] needs this message.
    pub(super) fn is_for_log_transfer(&self, message: &Message) -> bool {
        match message.get_msg_type() {
            MessageType::MsgRequestPreVote | MessageType::MsgRequestVote => !self.is_intact(),
            // Also for a candidate that is not intact: its rebuild, like every repair, needs a leader.
            _ => is_rejected_vote(message) && !message.entries.is_empty(),
        }
    }

    /// Raft never makes a learner forget a silent leader.
    fn is_leaderless_learner(&self) -> bool {
        let raft = &self.node.raft;
        raft.election_elapsed >= clock::TIMEOUT_UNITS && raft.prs().conf().learners().contains(&raft.id)
    }

    /// Sends such a learner's pre-vote requests. They are for the current term, so no member takes them for a campaign.
    pub(super) fn tick_log_transfer(&mut self) {
        let (from, term, commit) = (self.id(), self.term(), self.commit());
        let is_synced = self.node.raft.raft_log.persisted >= self.last_index() && !self.is_installing();
        if !self.is_leaderless_learner() || !self.is_intact() || !is_synced || term == 0 || self.is_mixed {
            return;
        }
        let (msg_type, index, log_term) = (MessageType::MsgRequestPreVote, self.last_index(), self.last_term());
        let request = |to| Message { msg_type, from, to, term, index, log_term, commit, ..Message::default() };
        let voters: BTreeSet<_> = self.node.raft.prs().conf().voters().ids().iter().collect();
        self.node.raft.msgs.extend(voters.into_iter().map(request));
    }

    /// Call it after raft has handled the message.
    pub(super) fn transfer_log(&mut self, message: &Message) {
        if (self.leader() != raft::INVALID_ID && !self.is_leaderless_learner()) || self.is_installing() {
            return;
        }
        let raft = &mut self.node.raft;
        if !is_rejected_vote(message) {
            attach_entries(raft, message);
        } else if append_entries(raft, message) {
            self.clock.draw_timeout(raft);
            raft.election_elapsed = raft.randomized_election_timeout();
        }
    }
}

/// Adds entries to the rejection that raft has just queued. `None` if this log has none that the candidate can append.
fn attach_entries(raft: &mut Raft, request: &Message) -> Option<()> {
    let log = &raft.r.raft_log;
    let rejection = raft.msgs.last_mut().filter(|last| last.to == request.from && is_rejected_vote(last))?;
    if log.is_up_to_date(request.index, request.log_term) || !log.unstable_entries().is_empty() {
        return None;
    }
    let common = match log.find_conflict_by_term(request.index.min(log.last_index()), request.log_term) {
        (index, Some(term)) if term == request.log_term => index,
        _ => request.commit,
    };
    // Not through `log`, which panics if a read fails.
    let term = log.store.term(common).ok()?;
    let entries =
        log.store.entries(common + 1, log.last_index() + 1, MESSAGE_BYTES_MAX, GetEntriesContext::empty(false));
    rejection.set_entries(entries.ok()?.into());
    // With the commit index, the candidate applies all membership changes but the last before it campaigns.
    (rejection.index, rejection.log_term, rejection.commit) = (common, term, log.committed);
    Some(())
}

/// Returns whether the log has changed.
fn append_entries(raft: &mut Raft, rejection: &Message) -> bool {
    let (log, Some(last)) = (&raft.raft_log, rejection.entries.last()) else { return false };
    let first_new = log.find_conflict(&rejection.entries);
    if (last.term, last.index) <= (log.last_term(), log.last_index())
        || last.term > raft.term
        || first_new <= log.committed
        || !log.match_term(rejection.index, rejection.log_term)
    {
        return false;
    }
    // The leader of this term may have an acknowledgement of the entries that are replaced, so this member leaves the term.
    let term = raft.term + u64::from(first_new <= log.last_index());
    raft.become_follower(term, raft::INVALID_ID);
    raft.raft_log.maybe_append(rejection.index, rejection.log_term, rejection.commit, &rejection.entries).is_some()
}
