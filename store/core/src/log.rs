//! The basic types of the raft log: entries, hard state, configuration state and follower progress. They are defined
//! here so that the WAL, the peer protocol and the simulator do not depend on the raft crate's generated types. Only
//! `replica` converts between the two.

use bytes::Bytes;

/// Position in the raft log; 0 = before the first entry.
pub type Index = u64;
/// Raft term; 0 = never voted.
pub type Term = u64;
/// Member id, computed as in etcd; 0 = no member.
pub type MemberId = u64;

/// The kind of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryKind {
    /// A batch of commands (`command`), or nothing for a new leader's first entry.
    Normal,
    /// A membership change (`membership::Change`). It is alone in its entry, and it is applied alone.
    Membership,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub index: Index,
    pub term: Term,
    pub kind: EntryKind,
    pub data: Bytes,
}

/// The state that raft must recover after a restart (Raft paper, figure 2, persistent state).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HardState {
    pub term: Term,
    /// 0 = no vote in this term.
    pub vote: MemberId,
    pub commit: Index,
}

/// The voters and learners. `outgoing` has members only in a joint configuration. All lists are in ascending order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ConfState {
    pub voters: Vec<MemberId>,
    pub learners: Vec<MemberId>,
    pub outgoing: Vec<MemberId>,
    pub learners_next: Vec<MemberId>,
    pub auto_leave: bool,
}

impl ConfState {
    /// Whether the member is in any part of this configuration.
    pub fn names(&self, id: MemberId) -> bool {
        [&self.voters, &self.learners, &self.outgoing, &self.learners_next].iter().any(|ids| ids.contains(&id))
    }
}

/// The position in the log whose state a snapshot contains.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SnapshotMeta {
    pub index: Index,
    pub term: Term,
    pub conf_state: ConfState,
}

/// A follower as its leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    pub id: MemberId,
    pub match_index: Index,
    /// It has responded recently, and has not reported that it needs a repair.
    pub recently_active: bool,
}
