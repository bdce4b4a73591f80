//! The member's serving state: its leader, and whether anything prevents it from serving. Every client stream waits for
//! changes to this state, because `Store::changes` would wake the streams on every write.

use std::sync::atomic::Ordering;

use quorate_core::integrity::CLUSTER_WIDE_ALARM_ID;
use quorate_core::log::{MemberId, Term};

use super::{Inner, Store};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ServingState {
    /// 0 when unknown.
    pub leader: MemberId,
    pub term: Term,
    /// The member's disk is full, and it has stopped following the leader.
    pub left_behind: bool,
    /// The operator has fenced the member off from raft.
    pub fenced: bool,
    /// The member serves no data, because its data is corrupt, or members diverge and it is unknown which is correct.
    pub quarantined: bool,
}

impl ServingState {
    /// Whether the member is receiving committed entries from a leader.
    pub fn follows(&self) -> bool {
        self.leader != 0 && !self.left_behind
    }
}

impl Inner {
    fn standing(&self) -> ServingState {
        let status = self.status.load();
        let is_wrong = self.damaged.load(Ordering::Acquire) || status.alarms.is_corrupt(self.identity.member_id);
        ServingState {
            leader: status.leader,
            term: status.term,
            left_behind: status.is_left_behind(),
            fenced: self.fenced.load(Ordering::Acquire),
            quarantined: is_wrong || status.alarms.is_corrupt(CLUSTER_WIDE_ALARM_ID),
        }
    }

    /// Notifies the subscribers of the published status, and those of the serving state if it changed.
    pub fn tell_changes(&self) {
        self.changed.send_modify(|version| *version += 1);
        // Computed under the channel's lock, so that the later of two concurrent callers sees both changes.
        self.standing.send_if_modified(|standing| {
            let before = std::mem::replace(standing, self.standing());
            before != *standing
        });
    }
}

impl Store {
    pub fn standing(&self) -> ServingState {
        self.0.standing()
    }

    /// Completes when the serving state satisfies `ends`, which may be never.
    pub async fn until_standing(&self, ends: impl Fn(&ServingState) -> bool) {
        let mut changes = self.0.standing.subscribe();
        while !ends(&self.standing()) {
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}
