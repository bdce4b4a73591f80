//! Tracks a change that removes voters, from its commit until it is applied: which voters remain, which leave, and
//! which know of the commit.
//!
//! A voter must not leave too early. If only the leaving voters know of the commit, the remaining ones still count them
//! as voters and may never reach a majority of the old configuration again; with two voters, the remaining one would
//! wait indefinitely for the other's vote. A leader therefore announces the commit to the leaving voters only when a
//! majority of the remaining ones knows of it, and a leaving member (`node/apply.rs`) leaves only after that
//! announcement. This knowledge is durable: a member syncs the commit index before it acknowledges it
//! (`node/persist.rs`).

use raft::StateRole;
use raft::eraftpb::{self, MessageType};

use super::clock::ElectionClock;
use super::{Raft, Replica, Role, convert};
use crate::log::{Entry, EntryKind, Index, MemberId};

/// A committed change that removes voters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Departure {
    /// The index of the change.
    pub index: Index,
    /// The voters after the change.
    pub staying: Vec<MemberId>,
    /// The voters that the change removes.
    pub leaving: Vec<MemberId>,
}

impl Replica {
    /// The voters that a committed change removes, if it is the next to be applied. `None` if it removes none, or all
    /// of them (which the state machine rejects), and in a mixed cluster, because etcd does not report its commit index.
    pub fn departure(&self, entry: &Entry) -> Option<Departure> {
        departure(&self.node.raft, entry).filter(|_| !self.is_mixed)
    }

    /// Whether this leader knows that a majority of the remaining voters knows of the commit. Its own knowledge must be durable.
    pub fn is_known(&self, departure: &Departure) -> bool {
        let progress = self.node.raft.prs();
        let knows = |id: &&MemberId| {
            **id == self.id() || progress.get(**id).is_some_and(|peer| peer.committed_index >= departure.index)
        };
        let count = departure.staying.iter().filter(knows).count();
        self.role() == Role::Leader && count >= raft::majority(departure.staying.len())
    }

    /// Whether this leader may announce the commit of the change at `index` to the removed voters.
    pub fn announces(&self, index: Index) -> bool {
        self.announcements.announced >= index
    }

    /// Announces the commit of the change at `index` to all voters, including the removed ones.
    pub fn announce(&mut self, index: Index) {
        self.announcements.announced = self.announcements.announced.max(index);
        self.node.raft.ping();
    }

    /// The highest commit index received in a leader's append or heartbeat.
    pub fn heard_commit(&self) -> Index {
        self.announcements.heard_commit
    }
}

/// What this member has announced to leaving voters, and what its leaders have announced to it.
#[derive(Default)]
pub(super) struct Announcements {
    /// Changes up to this index may be announced to the voters that they remove.
    announced: Index,
    heard_commit: Index,
}

impl Announcements {
    pub(super) fn hear_commit(&mut self, raft: &Raft, kind: MessageType, term: u64, commit: Index) {
        let announces = matches!(kind, MessageType::MsgAppend | MessageType::MsgHeartbeat);
        // Ignore a former leader: entries that it did not commit itself may have been replaced.
        if announces && term >= raft.term {
            self.heard_commit = self.heard_commit.max(commit);
        }
    }

    /// Lowers the commit index in messages to removed voters until the change may be announced to them.
    pub(super) fn withhold(&self, raft: &Raft, messages: &mut [eraftpb::Message]) {
        let store = &raft.raft_log.store;
        let Some(index) = store.first_change_above(self.announced.max(raft.raft_log.applied)) else { return };
        let Some(departure) = store.change_at(index).and_then(|entry| departure(raft, &entry)) else { return };
        for message in messages {
            let announces = matches!(message.get_msg_type(), MessageType::MsgAppend | MessageType::MsgHeartbeat);
            if announces && departure.leaving.contains(&message.to) {
                message.commit = message.commit.min(index - 1);
            }
        }
    }
}

fn departure(raft: &Raft, entry: &Entry) -> Option<Departure> {
    if entry.kind != EntryKind::Membership {
        return None;
    }
    let change = convert::decode_change(&entry.data).ok()?.raft;
    let conf = raft.prs().conf().to_conf_state();
    let now = convert::conf_state(&conf);
    let removed: Vec<MemberId> = change
        .get_changes()
        .iter()
        .filter(|one| one.get_change_type() == eraftpb::ConfChangeType::RemoveNode)
        .map(|one| one.node_id)
        .collect();
    let (staying, leaving): (Vec<MemberId>, Vec<MemberId>) = if change.leave_joint() {
        let gone = now.outgoing.iter().filter(|id| !now.voters.contains(id)).copied().collect();
        (now.voters.clone(), gone)
    } else if change.enter_joint().is_some() {
        // The old voters still vote until the joint configuration ends.
        return None;
    } else {
        now.voters.iter().partition(|id| !removed.contains(id))
    };
    (!leaving.is_empty() && !staying.is_empty()).then_some(Departure { index: entry.index, staying, leaving })
}

/// Accepts the commit index in a vote rejection even if the voter is in an earlier term; raft would drop that
/// message. A removed voter rejects a candidate with a shorter log, and does not campaign itself. If no other
/// member knows of the commit, this is the only way for the others to learn of it.
pub(super) fn on_rejection(raft: &Raft, message: &mut eraftpb::Message) {
    if message.get_msg_type() == MessageType::MsgRequestPreVoteResponse && message.reject {
        message.term = message.term.max(raft.term);
    }
}

/// Makes a leader that has applied its own removal step down, and tells the remaining voter with the longest log to
/// campaign immediately.
///
/// Raft 0.7 keeps leading after its own removal, and panics when the next sync or append response makes it look up
/// its own progress.
pub(super) fn depart(raft: &mut Raft, clock: &mut ElectionClock) {
    if raft.state != StateRole::Leader || raft.prs().get(raft.id).is_some() {
        return;
    }
    let voters = raft.prs().conf().voters();
    let staying = raft.prs().iter().filter(|(id, _)| voters.contains(**id));
    let successor = staying.max_by_key(|(id, progress)| (progress.matched, **id)).map(|(id, _)| *id);
    if let Some(successor) = successor {
        raft.send_timeout_now(successor);
    }
    let term = raft.term;
    raft.become_follower(term, raft::INVALID_ID);
    clock.overwrite_timeout(raft);
}
