//! Raft in a mixed cluster, whose members speak etcd's peer protocol. They forward proposals as Raft messages, and report neither their
//! commit index nor their health.

use raft::eraftpb::{Message, MessageType};

use super::{Replica, Role, UNCOMMITTED_BYTES_MAX, convert};
use crate::log::{Entry, EntryKind};
use crate::membership::Proposed;

impl Replica {
    pub(crate) fn set_mixed(&mut self, is_mixed: bool) {
        self.is_mixed = is_mixed;
    }

    pub(crate) fn is_mixed(&self) -> bool {
        self.is_mixed
    }

    /// Whether [`Replica::propose_entries`] would append or forward an entry of this kind now.
    pub(crate) fn accepts(&self, kind: EntryKind) -> bool {
        let raft = &self.node.raft;
        match self.role() {
            Role::Leader => {
                raft.lead_transferee.is_none()
                    && (raft.uncommitted_size() as u64) < UNCOMMITTED_BYTES_MAX / 2
                    && (kind == EntryKind::Normal || !(raft.has_pending_conf() || self.is_joint()))
            }
            Role::Follower => self.is_mixed && self.leader() != raft::INVALID_ID,
            Role::PreCandidate | Role::Candidate => false,
        }
    }

    pub(crate) fn change_entry(&self, proposed: &Proposed) -> Entry {
        let is_learner = |id| self.node.raft.prs().conf().learners().contains(&id);
        let data = convert::encode_change(&proposed.change, is_learner, proposed.encode());
        Entry { index: 0, term: 0, kind: EntryKind::Membership, data }
    }

    /// Appends entries, or forwards them to the leader. As in etcd, they may be lost without notice.
    pub(crate) fn propose_entries(&mut self, entries: &[Entry]) {
        let entries = entries.iter().map(convert::raft_entry).collect();
        let message = Message { msg_type: MessageType::MsgPropose, from: self.id(), entries, ..Message::default() };
        if self.node.raft.step(message).is_ok() {
            self.commits.is_deferred = false;
        }
    }
}
