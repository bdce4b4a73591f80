//! Corruption handling: reporting corrupt data, quarantining the member, and rebuilding its state from the leader.

use std::fmt::Display;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_api::Error as ApiError;
use quorate_core::apply;
use quorate_core::command::Request;
use quorate_core::integrity;
use quorate_core::log::MemberId;
use quorate_core::mvcc;
use tokio::sync::oneshot;

use super::{ReadView, Store};
use crate::peer::inbox::{Input, Rebuilt};
use crate::storage::rocksdb::{self, Newest};

/// Interval between checks of whether a rebuilt member is serving, when no change is signalled.
const SERVING_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Store {
    /// Replaces this member's state with the leader's, and returns once this member serves clients from it. A started
    /// rebuild continues even if the caller goes away, because the member's alarm blocks writes in the whole cluster.
    ///
    /// # Errors
    /// The server is stopping, another rebuild superseded this one, or the new data is corrupt too.
    pub async fn rebuild(&self) -> Result<Rebuilt, ApiError> {
        let (sender, done) = oneshot::channel();
        if !self.0.inbox.push(Input::Rebuild(sender)) {
            return Err(ApiError::Stopped);
        }
        let store = self.clone();
        let serving = tokio::spawn(async move {
            let rebuilt = done.await.map_err(|_| ApiError::Stopped)?;
            store.serves_again().await?;
            Ok::<Rebuilt, ApiError>(rebuilt)
        });
        serving.await.map_err(|error| ApiError::Unmapped(error.to_string()))?
    }

    /// Waits until this member has applied the entries committed during the rebuild, and its alarm is disarmed.
    async fn serves_again(&self) -> Result<(), ApiError> {
        let (this, mut changes) = (self.identity().member_id, self.changes());
        let mut is_disarmed = false;
        while !self.0.inbox.is_closed() {
            // A member that started with corrupt data has not joined the cluster yet.
            let is_up_to_date = self.closed().is_none() && self.linearizable_by_round().await.is_ok();
            let is_corrupt = self.is_corrupt(this);
            if self.is_damaged() || (is_disarmed && is_corrupt) {
                return Err(ApiError::Corrupt);
            }
            if is_up_to_date && !is_corrupt {
                return Ok(());
            }
            if is_up_to_date {
                // This member learns only now of an alarm that was raised during the rebuild.
                is_disarmed = self.set_corrupt(false).await.is_ok();
            }
            let _ = tokio::time::timeout(SERVING_CHECK_INTERVAL, changes.changed()).await;
        }
        Err(ApiError::Stopped)
    }

    /// Whether this member is waiting for the leader's data. It applies nothing until then, so requests that would wait
    /// for that are sent to another member.
    pub fn is_rebuilding(&self) -> bool {
        self.0.rebuilding.load(Ordering::Acquire)
    }

    /// Records the start or end of a rebuild.
    pub fn set_rebuilding(&self, rebuilding: bool) {
        let was_rebuilding = self.0.rebuilding.swap(rebuilding, Ordering::AcqRel);
        if rebuilding && !was_rebuilding {
            self.0.read_waiters.give_up();
            // These proposals may already have reached the leader.
            self.0.proposals.give_up(&ApiError::TimeoutDueToConnectionLost);
        }
    }

    /// Whether a member's CORRUPT alarm is raised; see also `integrity::NOBODY`.
    pub fn is_corrupt(&self, member: MemberId) -> bool {
        self.status().alarms.is_corrupt(member)
    }

    /// Whether this member's data is known to be corrupt: its CORRUPT alarm is raised, or it has detected corruption
    /// that other members may not know of yet.
    pub fn is_wrong(&self) -> bool {
        self.is_damaged() || self.is_corrupt(self.identity().member_id)
    }

    /// Whether this member serves no data, because its data is corrupt, or members diverge and it is unknown which is
    /// correct.
    pub fn is_quarantined(&self) -> bool {
        self.standing().quarantined
    }

    /// Like `view`, for data that is served to clients.
    ///
    /// # Errors
    /// As `view`. A quarantined member also fails requests that arrived before the quarantine.
    pub fn served_view(&self) -> Result<ReadView, ApiError> {
        if self.is_quarantined() { Err(ApiError::Corrupt) } else { self.view() }
    }

    /// Runs a small read on the rows that `served_view` would currently show.
    ///
    /// # Errors
    /// As `served_view`.
    pub fn look<T>(&self, read: impl FnOnce(&Newest<'_>, &mvcc::State) -> T) -> Result<T, ApiError> {
        if self.is_quarantined() {
            return Err(ApiError::Corrupt);
        }
        self.0.backend.load().look(|rows| {
            let state = rows.state().map_err(|error| ApiError::Unmapped(error.to_string()))?;
            Ok(read(rows, &state))
        })
    }

    /// Completes when this member is quarantined, which may be never.
    pub async fn quarantined(&self) {
        self.until_standing(|standing| standing.quarantined).await;
    }

    /// Reports corrupt data. This member stops serving data, and CORRUPT is raised (`integrity::confess`).
    pub fn report_damage(&self, what: &dyn Display) {
        if self.0.damaged.swap(true, Ordering::AcqRel) {
            return;
        }
        tracing::error!(
            member = format!("{:x}", self.identity().member_id),
            error = %what,
            "this member's data is corrupt and is no longer served; rebuild it from the others: quoratectl \
             member rebuild"
        );
        self.0.tell_changes();
    }

    /// Reports corruption if it caused this read error, and returns whether it did.
    pub fn report_damage_of(&self, error: &mvcc::Error) -> bool {
        let damage = error.is_damage(rocksdb::is_corruption);
        if damage {
            self.report_damage(error);
        }
        damage
    }

    /// Converts a read error into the error for the client. Corruption quarantines this member; other database failures
    /// are logged.
    pub fn told(&self, error: mvcc::Error) -> ApiError {
        if let Some(told) = error.for_client() {
            return told;
        }
        tracing::error!(%error, "a read failed");
        match self.report_damage_of(&error) {
            true => ApiError::Corrupt,
            false => ApiError::Unmapped(error.to_string()),
        }
    }

    /// Like `report_damage_of`, for an error that prevented a committed entry from being applied. An invalid entry
    /// fails the same way on every member, and is not corruption of this one.
    pub fn report_damage_to_apply(&self, error: &apply::Error) -> bool {
        match error {
            apply::Error::Rows(rows) => self.report_damage_of(rows),
            apply::Error::Members(_) | apply::Error::Torn { .. } => {
                self.report_damage(error);
                true
            }
            apply::Error::Command { .. } | apply::Error::Change { .. } | apply::Error::FeatureLevel { .. } => false,
        }
    }

    /// Clears the corruption flag after the state was replaced with another member's.
    pub fn damage_is_healed(&self) {
        self.0.damaged.store(false, Ordering::Release);
        self.0.tell_changes();
    }

    /// Whether corruption was detected locally and has not been repaired yet.
    pub fn is_damaged(&self) -> bool {
        self.0.damaged.load(Ordering::Acquire)
    }

    /// Raises or disarms this member's CORRUPT alarm. Does nothing if the alarm is already in that state.
    ///
    /// # Errors
    /// As `propose`.
    pub async fn set_corrupt(&self, corrupt: bool) -> Result<(), ApiError> {
        let member_id = self.identity().member_id;
        if self.is_corrupt(member_id) == corrupt {
            return Ok(());
        }
        self.propose_own(Request::Alarm(integrity::corrupt(member_id, corrupt))).await.map(|_| ())
    }
}
