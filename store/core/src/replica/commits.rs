//! Broadcasts the commit index to followers.
//!
//! Raft 0.7 sends a separate message whenever the commit index rises, and each follower responds to it. This module
//! defers the broadcast to the end of the leader's turn. If an entry is proposed by then, its append carries the commit
//! index instead.

use super::{Replica, Role};

impl Replica {
    /// Runs a raft step that may raise the commit index.
    pub(super) fn advance(&mut self, step: impl FnOnce(&mut Replica)) {
        // Do not defer during a leadership transfer: once the target is told to campaign, it accepts nothing more from
        // this leader.
        self.node.skip_bcast_commit(self.transferring_to().is_none());
        let before = self.commit();
        step(self);
        // Raft also broadcasts immediately while a membership change is pending.
        self.commit_deferred |= self.commit() > before && !self.node.raft.should_bcast_commit();
    }

    /// Broadcasts the commit index now, because earlier messages withheld it.
    pub fn resend_commit(&mut self) {
        self.commit_deferred = true;
        self.announce_commit();
    }

    /// Sends a deferred broadcast. Call it before raft's messages are taken, and before a leadership transfer.
    pub(super) fn announce_commit(&mut self) {
        if std::mem::take(&mut self.commit_deferred) && self.role() == Role::Leader {
            self.node.raft.bcast_append();
        }
    }
}
