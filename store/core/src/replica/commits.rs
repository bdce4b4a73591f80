//! Broadcasts the commit index to followers.
//!
//! Raft 0.7 sends a separate message whenever the commit index rises, and each follower responds to it. This module
//! defers the broadcast to the end of the leader's turn. If an entry is proposed by then, its append carries the commit
//! index instead. Otherwise `reject`, which raft does not use in an append, tells the follower not to respond.

use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, StateRole};

use super::{RawNode, Replica};

impl Replica {
    /// Broadcasts the commit index now, because earlier messages withheld it.
    pub fn resend_commit(&mut self) {
        self.commits.is_deferred = true;
        self.send_deferred_commit();
    }

    /// Call it before raft's messages are taken, and before a leadership transfer.
    pub(super) fn send_deferred_commit(&mut self) {
        let raft = &mut self.node.raft;
        if !std::mem::take(&mut self.commits.is_deferred) || raft.state != StateRole::Leader {
            return;
        }
        let first = raft.msgs.len();
        raft.bcast_append();
        // During a membership change, the leader waits until its followers know of the commit (`departure.rs`).
        if !self.has_shortcuts || raft.has_pending_conf() {
            return;
        }
        for at in first..raft.msgs.len() {
            let message = &raft.msgs[at];
            let is_replicating = raft.prs().get(message.to).is_some_and(|peer| peer.state == ProgressState::Replicate);
            raft.msgs[at].reject = is_replicating && is_empty_append(message);
        }
    }
}

fn is_empty_append(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgAppend && message.entries.is_empty()
}

/// Lets `step` pass a message to raft, and drops an acknowledgement that the leader does not want. It would repeat an earlier one. If that
/// was lost, the next heartbeat response makes the leader ask again.
pub(super) fn step_quietly(node: &mut RawNode, message: Message, step: impl FnOnce(&mut RawNode, Message)) {
    let is_quiet = message.reject && is_empty_append(&message) && message.term == node.raft.term;
    let before = node.raft.msgs.len();
    step(node, message);
    if is_quiet && node.raft.msgs.len() > before {
        node.raft.msgs.pop_if(|last| last.get_msg_type() == MessageType::MsgAppendResponse && !last.reject);
    }
}

/// Whether the commit index has yet to be broadcast.
#[derive(Default)]
pub(super) struct CommitBroadcast {
    pub is_deferred: bool,
}

impl CommitBroadcast {
    /// Runs a raft step that may raise the commit index.
    pub(super) fn advance(&mut self, node: &mut RawNode, step: impl FnOnce(&mut RawNode)) {
        // Do not defer during a leadership transfer: once the target is told to campaign, it accepts nothing more from
        // this leader.
        node.skip_bcast_commit(node.raft.lead_transferee.is_none());
        let before = node.raft.raft_log.committed;
        step(node);
        // Raft also broadcasts immediately while a membership change is pending.
        self.is_deferred |= node.raft.raft_log.committed > before && !node.raft.should_bcast_commit();
    }
}
