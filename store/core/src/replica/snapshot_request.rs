//! Snapshots that a member requests because its database is corrupt, although its log has no gap. They are used below
//! `feature::SELF_REPAIR`, where the leader may lack `database_repair.rs`. Raft 0.7 supports such requests, but leaves three problems.
//!
//! First: after the request the member accepts no entries, and the snapshot must reach the end of its log at that time,
//! or acknowledged entries would be lost. Suppose the leader needs this member to commit those entries, and its
//! acknowledgement was lost. The leader can then neither commit them nor build such a snapshot, and both deadlock. A
//! request beyond the committed entries is therefore abandoned on both sides after an election timeout. The entries are
//! sent and acknowledged again, and once they are committed the member repeats its request.
//!
//! Second: the next leader may need this member to commit entries that this member knows to be committed. A request
//! therefore expires with its leader's term. The member first accepts the new leader's entries, and then repeats its
//! request.
//!
//! Third: a snapshot for a request from before a restart may arrive late, and end before entries that the member has
//! acknowledged since. Raft would accept it while it waits for a snapshot, and drop those entries. Such a snapshot is
//! therefore treated as unrequested.
//!
//! Each request gets one snapshot. The member repeats its request in every response to its leader until it has the
//! snapshot, and the leader must not mistake the last of these for a new request.

use std::collections::BTreeMap;

use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_INDEX, ProgressState, StateRole};

use super::{Raft, RawNode, Replica};
use crate::log::{Index, MemberId, Term};

/// The state of snapshot requests.
#[derive(Debug, Default)]
pub(super) struct Asked {
    /// The term of this member's last request.
    term: Term,
    /// Number of consecutive ticks with a pending request beyond the committed entries, by this member or by a
    /// follower.
    waiting_ticks: usize,
    /// The end of the log at this member's last abandoned request.
    lapsed: Index,
    /// Followers that have received their requested snapshot but not yet acknowledged it, each with the number of ticks
    /// for which its requests still count as stale.
    served: BTreeMap<MemberId, usize>,
}

impl Replica {
    /// Requests a snapshot that reaches the end of this member's log. No entry is accepted until it arrives. May be
    /// called repeatedly. It does nothing without a leader, before an entry of the leader's term has arrived, before
    /// the entries of an abandoned request are committed, or while a snapshot is being installed, because that one is
    /// new enough.
    pub fn request_snapshot(&mut self) {
        if self.is_installing() {
            return;
        }
        // A new leader may have replaced the end of the log. In that case the whole current log must be committed.
        if self.commit() >= self.asked.lapsed.min(self.last_index()) && self.node.request_snapshot().is_ok() {
            self.asked.term = self.term();
        }
    }
}

impl Asked {
    /// Records that the snapshot for this follower has arrived or failed. Call it before reporting that to raft.
    pub(super) fn note_arrival(&mut self, raft: &Raft, election_ticks: usize, id: MemberId, installed: bool) {
        let is_requested = |progress: &raft::Progress| {
            progress.state == ProgressState::Snapshot && progress.pending_request_snapshot != INVALID_INDEX
        };
        if installed && raft.prs().get(id).is_some_and(is_requested) {
            self.served.insert(id, election_ticks);
        }
    }

    /// Inspects a follower's response to this leader. Returns false for a request that was already served, which must
    /// not reach raft.
    pub(super) fn on_response(&mut self, raft: &mut Raft, message: &Message) -> bool {
        if raft.state != StateRole::Leader || message.get_msg_type() != MessageType::MsgAppendResponse {
            return true;
        }
        if message.reject {
            return message.request_snapshot == INVALID_INDEX || !self.served.contains_key(&message.from);
        }
        self.served.remove(&message.from);
        // The follower's acknowledgement may precede the report that the snapshot has arrived. Raft would then serve
        // the same request again.
        if let Some(progress) = raft.mut_prs().get_mut(message.from)
            && progress.state == ProgressState::Snapshot
            && message.index >= progress.pending_snapshot
        {
            progress.pending_request_snapshot = INVALID_INDEX;
        }
        true
    }

    /// Abandons a request to the leader of an earlier term. Call it before passing a message to raft.
    pub(super) fn drop_former_request(&self, raft: &mut Raft, message: &Message) {
        use MessageType::{MsgAppend, MsgHeartbeat, MsgSnapshot};
        let is_leaders = matches!(message.get_msg_type(), MsgAppend | MsgHeartbeat | MsgSnapshot);
        let term = if is_leaders { raft.term.max(message.term) } else { raft.term };
        if term > self.term {
            raft.pending_request_snapshot = INVALID_INDEX;
        }
    }

    /// Abandons requests that have waited an election timeout for entries that cannot be committed. Call it at every
    /// tick.
    pub(super) fn lapse_requests(&mut self, raft: &mut Raft, election_ticks: usize) {
        self.served.retain(|_, ticks| {
            *ticks = ticks.saturating_sub(1);
            *ticks > 0
        });
        let (commit, leads) = (raft.raft_log.committed, raft.state == StateRole::Leader);
        let of_follower =
            |raft: &Raft| leads && raft.prs().iter().any(|(_, progress)| progress.pending_request_snapshot > commit);
        if raft.pending_request_snapshot <= commit && !of_follower(raft) {
            self.waiting_ticks = 0;
            return;
        }
        self.waiting_ticks += 1;
        if self.waiting_ticks < election_ticks {
            return;
        }
        self.waiting_ticks = 0;
        if raft.pending_request_snapshot > commit {
            self.lapsed = std::mem::replace(&mut raft.pending_request_snapshot, INVALID_INDEX);
        }
        if leads {
            for (_, progress) in raft.mut_prs().iter_mut().filter(|(_, one)| one.pending_request_snapshot > commit) {
                progress.pending_request_snapshot = INVALID_INDEX;
                // The follower accepted no entries during its request, so its progress is probed again. A snapshot in
                // flight is completed by its report.
                if progress.state != ProgressState::Snapshot {
                    progress.become_probe();
                }
            }
        }
    }
}

/// Responds to a heartbeat while a snapshot is requested. Raft would respond only with the request, which the
/// leader accepts neither as a read confirmation nor as a sign of liveness.
pub(super) fn respond_to_heartbeat(node: &mut RawNode, message: &Message) {
    let raft = &mut node.raft;
    let waits = raft.state == StateRole::Follower && raft.pending_request_snapshot != INVALID_INDEX;
    if !waits || message.get_msg_type() != MessageType::MsgHeartbeat {
        return;
    }
    let request = std::mem::replace(&mut raft.pending_request_snapshot, INVALID_INDEX);
    // An error means that raft ignores the message.
    let _ = node.step(message.clone());
    node.raft.pending_request_snapshot = request;
}

/// Passes a message to raft. A snapshot that ends before the end of this member's log is treated as unrequested, so
/// that it cannot replace a log that agrees with it.
pub(super) fn step_asked(node: &mut RawNode, message: Message) {
    let raft = &mut node.raft;
    let is_early = message.get_msg_type() == MessageType::MsgSnapshot
        && message.get_snapshot().get_metadata().index < raft.raft_log.last_index();
    let request = if is_early { std::mem::take(&mut raft.pending_request_snapshot) } else { INVALID_INDEX };
    // An error means that the message was local or from a peer outside the configuration, or that a proposal was dropped; proposals
    // never arrive here.
    let _ = node.step(message);
    if request != INVALID_INDEX && node.snap().is_none() {
        node.raft.pending_request_snapshot = request;
    }
}
