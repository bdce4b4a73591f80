//! Lets a distant follower commit without waiting for its leader. Design: `docs/design/round-trips.md`.
//!
//! If two voters are a quorum, the leader *announces* how far it has synced its log. A follower that has synced the same entry of the
//! current term knows that it is committed. The leader learns that half a round trip later, so linearizable reads wait for every
//! announced entry. If the followers cannot sync, the leader *withdraws* its announcements, and reads continue.
//!
//! | Message | Fields, which raft does not use in it |
//! |---|---|
//! | Announcement | A `MsgReadIndexResp` without a context, which earlier versions ignore. `reject_hint` is the index, and `log_term` the previous one |
//! | Withdrawal | `log_term` of a heartbeat is the last index that was announced to its receiver |
//! | Its response | `log_term` of a heartbeat response repeats that. `reject_hint` is the last entry that the follower may have committed |

use std::collections::{BTreeMap, BTreeSet};

use raft::eraftpb::{Message, MessageType};

use super::{Replica, Role};
use crate::log::{Index, MemberId, Term};

/// What this member has announced as the leader of `term`. It is kept when the member steps down, because responses to reads may still
/// be waiting in raft.
#[derive(Debug, Default)]
struct Sent {
    term: Term,
    last: Index,
    /// The last entry that each follower may commit without this leader.
    bounds: BTreeMap<MemberId, Index>,
    /// The commit index at the last tick, and for how many ticks it has stayed there, below `last`.
    stall: (Index, usize),
    is_withdrawn: bool,
}

/// The last announcement or withdrawal of the leader of `term`.
#[derive(Debug, Default)]
struct Received {
    term: Term,
    index: Index,
    is_withdrawn: bool,
    /// The last announced index that this process has missed. An earlier process may have committed it, and the log cannot refute that,
    /// because a corrupt last group looks like a torn one.
    missed: Index,
}

impl Received {
    /// Ignores a message that a later one has overtaken. `previous` was announced before it.
    fn update(&mut self, term: Term, (previous, index): (Index, Index), is_withdrawn: bool) {
        if (term, index, is_withdrawn) <= (self.term, self.index, self.is_withdrawn) {
            return;
        }
        if term > self.term {
            *self = Received::default();
        }
        let missed = if previous > self.index { previous } else { self.missed };
        *self = Received { term, index, is_withdrawn, missed };
    }
}

#[derive(Debug, Default)]
pub(super) struct EarlyCommit {
    /// The followers that would gain from announcements. Safety does not depend on them.
    distant: Vec<MemberId>,
    sent: Sent,
    received: Received,
}

impl Replica {
    pub(crate) fn set_distant_followers(&mut self, ids: Vec<MemberId>) {
        self.early_commit.distant = ids;
    }

    /// The last entry that a follower may have committed because of this member's announcements in `term`; 0 if there are none.
    pub(crate) fn announced(&self, term: Term) -> Index {
        let sent = &self.early_commit.sent;
        sent.bounds.values().max().copied().filter(|_| sent.term == term).unwrap_or(0)
    }

    /// The followers that may be ahead of this leader, now or after its next sync.
    pub(crate) fn early_committers(&self) -> Vec<MemberId> {
        let sent = &self.early_commit.sent;
        let pending = sent.bounds.iter().filter(|(_, bound)| sent.term == self.term() && **bound > self.commit());
        let ids: BTreeSet<MemberId> = pending.map(|(id, _)| *id).chain(self.recipients()).collect();
        ids.into_iter().collect()
    }

    /// The followers to which this member announces its syncs.
    fn recipients(&self) -> Vec<MemberId> {
        let distant = &self.early_commit.distant;
        let voters = if self.has_shortcuts && !distant.is_empty() { self.settled_voters() } else { None };
        let voters = voters.filter(|voters| raft::majority(voters.len()) == 2).unwrap_or_default();
        voters.into_iter().filter(|id| distant.contains(id) && self.is_replicating_to(*id)).collect()
    }

    /// Call it when more of the log is durable.
    pub(super) fn use_synced_entries(&mut self) {
        if self.role() == Role::Leader { self.announce_synced() } else { self.commit_announced() }
    }

    fn announce_synced(&mut self) {
        let (term, commit, index) = (self.term(), self.commit(), self.node.raft.raft_log.persisted);
        let recipients = self.recipients();
        if recipients.is_empty() {
            return;
        }
        let (raft, sent) = (&mut self.node.raft, &mut self.early_commit.sent);
        if sent.term != term {
            *sent = Sent { term, ..Sent::default() };
        }
        sent.is_withdrawn &= commit < sent.last;
        if sent.is_withdrawn || index <= commit.max(sent.last) {
            return;
        }
        for to in recipients {
            sent.last = index;
            let log_term = sent.bounds.insert(to, index).unwrap_or(0);
            let (msg_type, from) = (MessageType::MsgReadIndexResp, raft.id);
            raft.msgs.push(Message { msg_type, from, to, term, log_term, reject_hint: index, ..Message::default() });
        }
    }

    fn commit_announced(&mut self) {
        let (raft, received) = (&mut self.node.raft, &self.early_commit.received);
        if received.term == raft.term && !received.is_withdrawn {
            let synced_by_both = received.index.min(raft.raft_log.persisted);
            // This checks the term of the entry, which proves that the leader has the same one.
            raft.raft_log.maybe_commit(synced_by_both, received.term);
        }
    }

    /// Withdraws the announcements if nothing was committed for an election timeout.
    pub(super) fn tick_early_commit(&mut self) {
        let (commit, sent) = (self.commit(), &mut self.early_commit.sent);
        let is_stalled = commit < sent.last && commit == sent.stall.0;
        sent.stall = (commit, if is_stalled { sent.stall.1.saturating_add(1) } else { 0 });
        sent.is_withdrawn |= sent.stall.1 >= self.clock.ticks;
    }

    /// Returns whether raft may see a message.
    pub(super) fn filter_for_early_commit(&mut self, message: &Message) -> bool {
        let EarlyCommit { sent, received, .. } = &mut self.early_commit;
        match message.get_msg_type() {
            MessageType::MsgReadIndexResp if message.entries.is_empty() => {
                received.update(message.term, (message.log_term, message.reject_hint), false);
                self.commit_announced();
                return false;
            }
            MessageType::MsgHeartbeat if message.log_term > 0 => {
                received.update(message.term, (message.log_term, message.log_term), true);
            }
            MessageType::MsgHeartbeatResponse if message.term == sent.term => {
                if let Some(bound) = sent.bounds.get_mut(&message.from).filter(|bound| message.log_term >= **bound) {
                    *bound = message.reject_hint.min(*bound);
                }
            }
            _ => {}
        }
        true
    }

    /// Adds a withdrawal, its response, or the announced index that a read must wait for, to an outgoing message.
    pub(super) fn annotate_for_early_commit(&self, message: &mut Message) {
        let (commit, EarlyCommit { sent, received, .. }) = (self.commit(), &self.early_commit);
        match message.get_msg_type() {
            MessageType::MsgHeartbeat if message.term == sent.term && sent.is_withdrawn => {
                message.log_term = sent.bounds.get(&message.to).copied().filter(|bound| *bound > commit).unwrap_or(0);
            }
            MessageType::MsgHeartbeatResponse if message.term == received.term && received.is_withdrawn => {
                (message.log_term, message.reject_hint) = (received.index, received.missed.max(commit));
            }
            MessageType::MsgReadIndexResp if (1..self.announced(message.term)).contains(&message.index) => {
                message.reject_hint = self.announced(message.term);
            }
            _ => {}
        }
    }
}
