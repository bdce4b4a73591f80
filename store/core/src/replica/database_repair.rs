//! Replaces a follower's database while its log stays in use. Design: `docs/design/repair.md`, "A corrupt database".
//!
//! Raft's own snapshot request (`snapshot_request.rs`) stops replication to the follower, and with it all writes if the quorum needs that
//! follower. Here raft takes no part. The follower's heartbeat responses carry the request in `request_snapshot`, and set `reject` while it
//! should not lead. If the log already contains the snapshot's last entry, only the database and raft's configuration are replaced.
//! Otherwise raft installs the snapshot as usual.

use std::collections::BTreeMap;

use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, Message, MessageType};
use raft::{INVALID_INDEX, ProgressState, ProgressTracker, Storage};

use super::{Replica, Role, clock, convert};
use crate::log::{ConfState, Index, MemberId, SnapshotMeta, Term};

/// What a member knows about its database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DatabaseState {
    #[default]
    Intact,
    /// The member sends no snapshot, and leads only if no intact member can.
    Corrupt,
    /// As `Corrupt`, and it requests the leader's database. It applies nothing while it has a leader.
    AwaitingSnapshot,
}

/// A follower that has reported a corrupt database or log to this leader.
#[derive(Debug, Default)]
struct Follower {
    is_receiving: bool,
    /// Ticks until it may get another snapshot. Requests from before the last one are still in flight.
    backoff_ticks: usize,
}

#[derive(Debug, Default)]
pub(super) struct DatabaseRepair {
    state: DatabaseState,
    /// The last entry that was dispatched to the database. An older snapshot cannot replace it.
    dispatched: Index,
    /// A snapshot that replaces only the database, until the next output.
    pub(super) accepted: Option<SnapshotMeta>,
    /// The term that `followers` belongs to.
    term: Term,
    followers: BTreeMap<MemberId, Follower>,
}

impl Replica {
    pub(crate) fn set_database_state(&mut self, state: DatabaseState) {
        self.repair.state = state;
    }

    pub(crate) fn set_dispatched(&mut self, index: Index) {
        self.repair.dispatched = index;
    }

    /// Whether this member's database and log are intact, as far as it knows.
    pub(crate) fn is_intact(&self) -> bool {
        self.repair.state == DatabaseState::Intact && !self.is_recovering_log()
    }

    /// Whether this member requests the database of a leader.
    pub(crate) fn awaits_database(&self) -> bool {
        self.repair.state == DatabaseState::AwaitingSnapshot && self.role() == Role::Follower && self.leader() != 0
    }

    /// Whether a follower has reported to this leader that it is not intact.
    pub(crate) fn needs_repair(&self, id: MemberId) -> bool {
        self.repair.term == self.term() && self.repair.followers.contains_key(&id)
    }

    /// Whether no incoming voter of this leader's joint configuration is intact.
    pub(crate) fn needs_outgoing_voters(&self) -> bool {
        let is_corrupt = |id: &MemberId| if *id == self.id() { !self.is_intact() } else { self.needs_repair(*id) };
        self.node.raft.prs().conf().to_conf_state().voters.iter().all(is_corrupt)
    }

    pub(super) fn tick_repair(&mut self) {
        for follower in self.repair.followers.values_mut() {
            follower.backoff_ticks = follower.backoff_ticks.saturating_sub(1);
        }
        // Raft forgets a silent leader only by campaigning, which this member may be unable to do.
        if !self.is_intact() && self.role() == Role::Follower && self.node.raft.election_elapsed >= clock::TIMEOUT_UNITS
        {
            self.node.raft.leader_id = raft::INVALID_ID;
        }
    }

    /// Adds the state of this member's repairs to an outgoing message.
    pub(super) fn annotate(&self, message: &mut Message) {
        self.log_recovery.annotate(&self.node.raft, message);
        self.annotate_for_early_commit(message);
        if message.get_msg_type() == MessageType::MsgHeartbeatResponse {
            message.reject = !self.is_intact();
            if self.awaits_database() && !self.is_installing() && !self.is_recovering_log() {
                message.request_snapshot = self.repair.dispatched.max(1);
            }
        }
    }

    /// Records what a follower reports to this leader, and sends the snapshot that it requests.
    pub(super) fn serve_repair(&mut self, response: &Message) {
        let (id, term, is_intact) = (response.from, self.term(), self.is_intact());
        if response.get_msg_type() != MessageType::MsgHeartbeatResponse
            || self.role() != Role::Leader
            || response.term != term
        {
            return;
        }
        let (raft, repair) = (&mut self.node.raft, &mut self.repair);
        if std::mem::replace(&mut repair.term, term) != term {
            repair.followers.clear();
        }
        let Some(progress) = response.reject.then(|| raft.prs().get(id)).flatten() else {
            repair.followers.remove(&id);
            return;
        };
        let follower = repair.followers.entry(id).or_default();
        let is_busy = follower.is_receiving || follower.backoff_ticks > 0 || progress.state == ProgressState::Snapshot;
        if is_busy || !is_intact || !(1..=raft.raft_log.applied).contains(&response.request_snapshot) {
            return;
        }
        // Without a snapshot that is new enough, this makes the node build one.
        if let Ok(snapshot) = raft.raft_log.store.snapshot(response.request_snapshot, id) {
            let mut message =
                Message { msg_type: MessageType::MsgSnapshot, from: raft.id, to: id, term, ..Message::default() };
            message.set_snapshot(snapshot);
            raft.msgs.push(message);
            follower.is_receiving = true;
        }
    }

    /// Accepts a snapshot that raft will ignore because the log already contains it. Call it before raft sees the message: raft then
    /// commits the snapshot's entries and responds, so that there is an output.
    pub(super) fn accept_database(&mut self, message: &Message) {
        let raft = &self.node.raft;
        if message.get_msg_type() != MessageType::MsgSnapshot
            || message.term != raft.term
            || raft.pending_request_snapshot != INVALID_INDEX
            || !self.awaits_database()
            || self.is_installing()
        {
            return;
        }
        let meta = convert::snapshot_meta(message.get_snapshot());
        if meta.index >= self.repair.dispatched
            && raft.raft_log.match_term(meta.index, meta.term)
            && meta.conf_state.names(raft.id)
        {
            self.set_configuration(&meta.conf_state);
            self.repair.accepted = Some(meta);
        }
    }

    /// Replaces raft's configuration, because the changes up to the snapshot are never applied. Raft does not export its own function.
    fn set_configuration(&mut self, target: &ConfState) {
        let each = |change_type, ids: &[MemberId]| -> Vec<ConfChangeSingle> {
            ids.iter().map(|id| ConfChangeSingle { change_type, node_id: *id, ..Default::default() }).collect()
        };
        let incoming =
            [each(ConfChangeType::AddNode, &target.voters), each(ConfChangeType::AddLearnerNode, &target.learners)]
                .concat();
        let (simple, joint) = match &target.outgoing[..] {
            [] => (incoming, None),
            outgoing => (
                each(ConfChangeType::AddNode, outgoing),
                Some([each(ConfChangeType::RemoveNode, outgoing), incoming].concat()),
            ),
        };
        let simple = simple.into_iter().map(|change| (ConfChangeTransition::Auto, vec![change]));
        *self.node.raft.mut_prs() = ProgressTracker::new(self.window.messages_max);
        for (transition, changes) in simple.chain(joint.map(|changes| (ConfChangeTransition::Explicit, changes))) {
            let change = ConfChangeV2 { transition, changes: changes.into(), ..Default::default() };
            self.node.apply_conf_change(&change).expect("the leader's raft has the same configuration");
        }
        assert_eq!(
            convert::conf_state(&self.node.raft.prs().conf().to_conf_state()),
            *target,
            "raft has the snapshot's configuration"
        );
    }
}

impl DatabaseRepair {
    /// Records that a transfer has succeeded or failed.
    pub(super) fn snapshot_sent(&mut self, id: MemberId, backoff_ticks: usize) {
        self.followers.entry(id).and_modify(|follower| *follower = Follower { is_receiving: false, backoff_ticks });
    }

    pub(super) fn is_sending(&self) -> bool {
        self.followers.values().any(|follower| follower.is_receiving)
    }
}
