//! Broadcasts the commit index to followers.
//!
//! Raft 0.7 sends a separate message whenever the commit index rises, and each follower responds to it. This module
//! defers the broadcast to the end of the leader's turn. If an entry is proposed by then, its append carries the commit
//! index instead.

use raft::StateRole;

use super::{RawNode, Replica};

impl Replica {
    /// Broadcasts the commit index now, because earlier messages withheld it.
    pub fn resend_commit(&mut self) {
        self.commits.is_deferred = true;
        self.commits.send(&mut self.node);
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

    /// Sends a deferred broadcast. Call it before raft's messages are taken, and before a leadership transfer.
    pub(super) fn send(&mut self, node: &mut RawNode) {
        if std::mem::take(&mut self.is_deferred) && node.raft.state == StateRole::Leader {
            node.raft.bcast_append();
        }
    }
}
