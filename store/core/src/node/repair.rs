//! Starts a member that has lost its database or a part of its log, or whose peers may have.

use super::Node;
use crate::log::{Index, MemberId};
use crate::replica::DatabaseState;

impl Node {
    /// Keeps this member out of every quorum until it has everything that it may have acknowledged (`replica/log_recovery.rs`). Call it
    /// before the first turn, in every process until [`Node::is_recovering_log`] was false.
    pub fn recover_log(&mut self, boot: u64) {
        self.replica.recover_log(boot);
    }

    /// Protects the entries up to the log's commit hint from a leader that has lost them (`replica/loss.rs`). Call it before the first turn.
    pub fn set_hinted_commit(&mut self, index: Index) {
        self.replica.set_hinted_commit(index);
    }

    pub fn is_recovering_log(&self) -> bool {
        self.replica.is_recovering_log()
    }

    /// Whether a follower has reported a corrupt database or log to this leader.
    pub fn needs_repair(&self, id: MemberId) -> bool {
        self.replica.needs_repair(id)
    }

    /// Applies nothing until a snapshot is installed. Call it before the first turn of a node that was created with
    /// [`Start::without_database`](crate::replica::Start::without_database).
    pub fn await_database(&mut self) {
        self.apply.halted = true;
        self.replica.set_database_state(DatabaseState::Corrupt);
    }
}
