//! Settings that the operator changes on a running member: the raft timers, and the fence that excludes the member from
//! raft.

use std::sync::atomic::Ordering;

use quorate_api::Error as ApiError;
use tokio::sync::oneshot;

use super::Store;
use crate::config::Timers;
use crate::peer::inbox::Input;

/// The error for every request to a fenced member.
pub const FENCED: &str =
    "etcdserver: this member is fenced: its operator keeps it out of the cluster; use another endpoint";
/// The error for requests to a member that has not joined the cluster yet.
const JOINING: &str = "etcdserver: this member is catching up with its cluster; try again, or use another endpoint";

impl Store {
    /// Applies new timers without restarting raft. The caller must persist them first.
    ///
    /// # Errors
    /// The server is stopping.
    pub async fn set_timers(&self, timers: Timers) -> Result<(), ApiError> {
        let (done, changed) = oneshot::channel();
        if !self.0.inbox.push(Input::SetTimers { timers, done }) {
            return Err(ApiError::Stopped);
        }
        changed.await.map_err(|_| ApiError::Stopped)
    }

    /// Fences this member off from raft, or lifts the fence. The change is in effect on return: a fenced member sends
    /// nothing from then on. The caller must persist the setting first. Returns whether the member had heard from no
    /// leader for an election timeout.
    ///
    /// # Errors
    /// The server is stopping.
    pub async fn set_fenced(&self, fenced: bool) -> Result<bool, ApiError> {
        let (done, changed) = oneshot::channel();
        if !self.0.inbox.push(Input::Fence { fenced, done }) {
            return Err(ApiError::Stopped);
        }
        changed.await.map_err(|_| ApiError::Stopped)
    }

    pub fn is_fenced(&self) -> bool {
        self.0.fenced.load(Ordering::Acquire)
    }

    /// Completes when this member is fenced, which may be never.
    pub async fn fenced(&self) {
        self.until_standing(|standing| standing.fenced).await;
    }

    /// Completes when this member is not fenced.
    pub async fn unfenced(&self) {
        self.until_standing(|standing| !standing.fenced).await;
    }

    pub(super) fn refuse_fenced(&self) -> Result<(), ApiError> {
        if self.is_fenced() { Err(ApiError::Unmapped(FENCED.to_owned())) } else { Ok(()) }
    }

    /// Whether there is another voter that clients can use.
    pub fn has_others(&self) -> bool {
        self.membership().voter_ids().any(|id| id != self.identity().member_id)
    }

    /// Starts serving clients, unless the member is fenced.
    pub fn open_doors(&self) {
        self.0.open.store(true, Ordering::Release);
    }

    /// Why clients are currently not served. A quarantined member may never join, so it counts as open: it rejects
    /// requests for data separately, and must be reachable for other requests.
    pub fn closed(&self) -> Option<&'static str> {
        if self.is_fenced() {
            Some(FENCED)
        } else if !self.0.open.load(Ordering::Acquire) && !self.is_quarantined() {
            Some(JOINING)
        } else {
            None
        }
    }
}
