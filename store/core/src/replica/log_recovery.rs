//! Readmits a member whose log has lost entries or votes. Design: `docs/design/repair.md`, "A corrupt WAL".
//!
//! Such a member cannot know what it has promised. So it neither votes nor acknowledges anything, and responds to heartbeats only with a
//! nonce. The leader then resets its progress, and appends an empty entry: the *barrier*. When the other members have committed the barrier,
//! the leader's heartbeats name it, and the member accepts entries again. It has recovered when the barrier is durable in its log:
//!
//! - Every entry that was committed with a forgotten acknowledgement precedes the barrier.
//! - A candidate that holds a forgotten vote lacks the barrier, so the majority that committed the barrier rejects it.
//!
//! The nonce is sent in `commit_term`, which raft uses only in votes, and the barrier in the `index` of a heartbeat.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, StateRole};

use super::{Raft, Replica};
use crate::log::{Index, MemberId, Term};

/// This member's recovery.
#[derive(Debug, Clone, Copy)]
struct Own {
    nonce: u64,
    /// `None` until a leader has committed it.
    barrier: Option<(Index, Term)>,
}

/// A follower's latest recovery in this leader's term.
#[derive(Debug, Clone, Copy)]
struct Follower {
    nonce: u64,
    barrier: Index,
}

#[derive(Debug, Default)]
pub(super) struct LogRecovery {
    own: Option<Own>,
    /// The term that `followers` belongs to.
    term: Term,
    /// Kept after a recovery, because an acknowledgement from before it may still arrive.
    followers: BTreeMap<MemberId, Follower>,
}

impl Replica {
    /// Starts the recovery. Call it before the first step. `nonce` is not 0, and no earlier process of this member has used it.
    pub(crate) fn recover_log(&mut self, nonce: u64) {
        assert_ne!(nonce, 0, "0 marks the messages of an intact member");
        self.log_recovery.own = Some(Own { nonce, barrier: None });
    }

    pub(crate) fn is_recovering_log(&self) -> bool {
        self.log_recovery.own.is_some()
    }

    /// Returns whether raft may see a message.
    pub(super) fn filter_for_log_recovery(&mut self, message: &mut Message) -> bool {
        let raft = &self.node.raft;
        match &mut self.log_recovery.own {
            Some(own) => own.filter(raft, message),
            None if raft.state == StateRole::Leader && message.term == raft.term => self.filter_response(message),
            None => true,
        }
    }

    fn filter_response(&mut self, message: &Message) -> bool {
        let (nonce, follower) = (message.commit_term, self.log_recovery.follower(&self.node.raft, message.from));
        match (message.get_msg_type(), follower) {
            (MessageType::MsgHeartbeatResponse, Some(known)) if known.nonce == nonce => known.barrier <= self.commit(),
            (MessageType::MsgHeartbeatResponse, _) if nonce != 0 => {
                self.append_barrier(message.from, nonce);
                false
            }
            // It may acknowledge entries that were lost afterwards.
            (MessageType::MsgAppendResponse, Some(known))
                if known.nonce != nonce && !message.reject && (1..known.barrier).contains(&message.index) =>
            {
                // Or the follower has recovered, and responds to an early probe with its commit index.
                let progress = self.node.raft.mut_prs().get_mut(message.from);
                if let Some(progress) = progress.filter(|progress| progress.state == ProgressState::Probe) {
                    progress.next_idx = progress.next_idx.max(known.barrier + 1);
                }
                false
            }
            _ => true,
        }
    }

    /// Does nothing if raft rejects the proposal. The next heartbeat response repeats the request.
    fn append_barrier(&mut self, id: MemberId, nonce: u64) {
        if self.node.raft.prs().get(id).is_none() || self.propose(Bytes::new()).is_err() {
            return;
        }
        let (term, barrier) = (self.term(), self.last_index());
        if let Some(progress) = self.node.raft.mut_prs().get_mut(id) {
            *progress = raft::Progress::new(barrier, self.window.messages_max);
        }
        if std::mem::replace(&mut self.log_recovery.term, term) != term {
            self.log_recovery.followers.clear();
        }
        self.log_recovery.followers.insert(id, Follower { nonce, barrier });
    }
}

impl Own {
    fn filter(&mut self, raft: &Raft, message: &mut Message) -> bool {
        match message.get_msg_type() {
            MessageType::MsgHeartbeat => {
                if message.commit_term == self.nonce {
                    self.barrier.get_or_insert((message.index, message.term));
                }
                // The commit index may rest on lost acknowledgements. Without the context, the response confirms no read.
                message.commit = message.commit.min(raft.raft_log.committed);
                message.context.clear();
                true
            }
            MessageType::MsgAppend | MessageType::MsgSnapshot => self.barrier.is_some(),
            _ => false,
        }
    }
}

impl LogRecovery {
    fn follower(&self, raft: &Raft, id: MemberId) -> Option<Follower> {
        self.followers.get(&id).copied().filter(|_| self.term == raft.term)
    }

    /// Adds this member's nonce, or a follower's committed barrier, to an outgoing message.
    pub(super) fn annotate(&self, raft: &Raft, message: &mut Message) {
        match message.get_msg_type() {
            MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse => {
                message.commit_term = self.own.map_or(0, |own| own.nonce);
            }
            MessageType::MsgHeartbeat if message.term == self.term => {
                let follower = self.follower(raft, message.to);
                if let Some(Follower { nonce, barrier }) = follower.filter(|one| one.barrier <= raft.raft_log.committed)
                {
                    (message.commit_term, message.index) = (nonce, barrier);
                }
            }
            _ => {}
        }
    }

    /// Ends this member's recovery if the barrier is durable.
    pub(super) fn finish_if_durable(&mut self, raft: &Raft) {
        let log = &raft.raft_log;
        let is_durable =
            |(index, term)| log.persisted >= index && (log.committed >= index || log.match_term(index, term));
        self.own.take_if(|own| own.barrier.is_some_and(is_durable));
    }
}
