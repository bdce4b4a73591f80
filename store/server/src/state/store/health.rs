//! Gathers the [`ServingState`], and changes its inputs. `corruption` and `no_space` handle those two faults.

use std::sync::atomic::Ordering;

use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb::{AlarmMember, AlarmType};
use quorate_core::alarms::Alarms;
use quorate_core::integrity::Quarantine;
use tokio::sync::oneshot;

use super::{Inner, ServingState, Store};
use crate::peer::inbox::Input;
use crate::state::repair::RepairStatus;

/// Observes and changes whether this member serves.
#[derive(Clone, Copy)]
pub(crate) struct Health<'a> {
    pub(super) store: &'a Store,
}

impl Health<'_> {
    /// Waits until the serving state satisfies `wanted`, which may be never, and returns it.
    pub async fn until(self, wanted: impl Fn(&ServingState) -> bool) -> ServingState {
        let mut changes = self.store.0.standing.subscribe();
        loop {
            let state = self.store.serving_state();
            if wanted(&state) {
                return state;
            }
            changes.changed().await.expect("the store holds the sender");
        }
    }

    /// The cluster's alarms, and corruption that only this member knows of, unless its repair is proceeding.
    pub fn alarms(self) -> Alarms {
        let is_detected = self.store.serving_state().corruption_detected;
        self.alarms_with_own(
            self.repair_status().map_or(is_detected && !self.repairs_itself(), RepairStatus::is_blocked),
        )
    }

    /// The cluster's alarms, and this member's CORRUPT alarm if `is_corrupt`.
    pub fn alarms_with_own(self, is_corrupt: bool) -> Alarms {
        let own = AlarmMember { member_id: self.store.identity().member_id, alarm: AlarmType::Corrupt.into() };
        self.store.status().alarms.iter().chain(is_corrupt.then_some(own)).collect()
    }

    /// Whether a quorum has confirmed a commit index to this member since it started.
    pub fn has_read_index(self) -> bool {
        self.store.0.read_waiters.confirmed_alone().is_some() || self.store.0.read_waiters.heard().is_some()
    }

    /// The number of entries that this member knows to be committed but has not applied.
    pub fn known_lag(self) -> u64 {
        let status = self.store.status();
        status.committed.max(self.store.0.read_waiters.heard().unwrap_or(0)).saturating_sub(status.applied)
    }

    /// Starts serving clients, unless the member is fenced.
    pub fn start_serving(self) {
        self.store.0.open.store(true, Ordering::Release);
        self.store.publisher().notify_changes();
    }

    /// Takes effect immediately for clients, and at the next tick for raft.
    pub(crate) fn set_moved(self, moved: bool) {
        self.store.0.moved.store(moved, Ordering::Release);
        self.store.publisher().notify_changes();
    }

    /// Returns the previous value.
    pub(crate) fn set_stalled(self, stalled: bool) -> bool {
        let was_stalled = self.store.0.stalled.swap(stalled, Ordering::AcqRel);
        match (was_stalled, stalled) {
            (false, true) => tracing::warn!(
                "this member cannot keep up with the others, and sends its clients to them: check its disk, CPU and network"
            ),
            (true, false) => tracing::info!("this member has caught up, and serves clients again"),
            _ => return was_stalled,
        }
        self.store.publisher().notify_changes();
        was_stalled
    }

    /// Fails the requests that wait for an entry, which this member will not apply soon.
    pub(crate) fn fail_waiting_requests(self) {
        self.store.0.read_waiters.give_up();
        // These proposals may already have reached the leader.
        self.store.0.proposals.give_up(&ApiError::TimeoutDueToConnectionLost);
    }

    /// Fences this member off from raft, or lifts the fence. The change is in effect on return: a fenced member sends
    /// nothing from then on. The caller must persist the setting first. Returns whether the member had heard from no
    /// leader for an election timeout.
    ///
    /// # Errors
    /// The server is stopping.
    pub async fn set_fenced(self, fenced: bool) -> Result<bool, ApiError> {
        let (done, changed) = oneshot::channel();
        if !self.store.0.inbox.push(Input::Fence { fenced, done }) {
            return Err(ApiError::Stopped);
        }
        changed.await.map_err(|_| ApiError::Stopped)
    }
}

impl Inner {
    #[inline]
    pub(super) fn serving_state(&self) -> ServingState {
        let (status, this) = (self.status.load(), self.identity.member_id);
        let corruption_detected = self.damaged.load(Ordering::Acquire);
        let incomplete = self.repair.is_incomplete();
        let quarantine = Quarantine::of(this, corruption_detected || incomplete, &status.alarms);
        ServingState {
            leader: status.leader,
            term: status.term,
            has_other_voters: self.has_other_voters.load(Ordering::Relaxed),
            learner: status.is_learner,
            joining: !self.open.load(Ordering::Acquire),
            fenced: self.fenced.load(Ordering::Acquire),
            moved: self.moved.load(Ordering::Acquire),
            corruption_detected,
            incomplete,
            corrupt: quarantine.is_corrupt,
            quarantined: quarantine.is_active,
            rebuilding: self.rebuilding.load(Ordering::Acquire),
            lacks_space: status.disk_full.as_ref().is_some_and(|full| full.refuses_growth),
            others_have_space: status.disk_full.as_ref().is_some_and(|full| full.sends_away),
            stalled: self.stalled.load(Ordering::Acquire),
            left_behind: status.is_left_behind(),
            standby: self.standby.replication(),
        }
    }

    /// Notifies the subscribers of the published status, and those of the serving state if it changed.
    pub(crate) fn notify_changes(&self) {
        self.changed.send_modify(|version| *version += 1);
        // Computed under the channel's lock, so that the later of two concurrent callers sees both changes.
        self.standing.send_if_modified(|state| std::mem::replace(state, self.serving_state()) != *state);
    }
}
