//! Corruption handling: reporting corrupt data, quarantining the member, and rebuilding its state from the leader.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::join_all;
use quorate_api::Error as ApiError;
use quorate_core::command::Request;
use quorate_core::integrity::{CLUSTER_WIDE_ALARM_ID, Point, RepairPolicy, Report, SnapshotSource};
use quorate_core::log::MemberId;
use quorate_core::{apply, integrity, mvcc};
use tokio::sync::oneshot;

use super::Health;
use crate::peer::inbox::{Input, Rebuilt};
use crate::peer::{self, Reply};
use crate::state::call::Call;
use crate::state::repair::{Change, RepairStatus};
use crate::state::serving::Operation;
use crate::storage::datadir::RepairHistory;
use crate::storage::rocksdb;

/// Interval between checks of whether a rebuilt member is serving, when no change is signalled.
const SERVING_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A repair counts as blocked if it has no source after this time, which is enough for a transfer and an election.
const SOURCE_ELECTION_TIMEOUTS: u32 = 5;
/// How long a member may take to report its hashes.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// What a member reports about its own data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Intact,
    /// Its database is intact.
    RecoveringLog,
    CorruptDatabase,
}

impl Health<'_> {
    /// Replaces this member's state with the leader's, and returns once this member serves clients from it. A started
    /// rebuild continues even if the caller goes away, because the member's alarm blocks writes in the whole cluster.
    ///
    /// # Errors
    /// The server is stopping, another rebuild superseded this one, or the new data is corrupt too.
    pub async fn rebuild(self) -> Result<Rebuilt, ApiError> {
        // An etcd leader cannot be asked for a snapshot.
        if self.store.peers().is_mixed() {
            return Err(quorate_core::command::etcd::not_finalized());
        }
        let (sender, done) = oneshot::channel();
        if !self.store.0.inbox.push(Input::Rebuild(sender)) {
            return Err(ApiError::Stopped);
        }
        let store = self.store.clone();
        let serving = tokio::spawn(async move {
            let rebuilt = done.await.map_err(|_| ApiError::Stopped)?;
            store.health().serves_again().await?;
            Ok::<Rebuilt, ApiError>(rebuilt)
        });
        serving.await.map_err(|error| ApiError::Unmapped(error.to_string()))?
    }

    /// Waits until this member has applied the entries committed during the rebuild, and its alarm is disarmed.
    async fn serves_again(self) -> Result<(), ApiError> {
        let (this, mut changes) = (self.store.identity().member_id, self.store.changes());
        let mut is_disarmed = false;
        while !self.store.0.inbox.is_closed() {
            // A member that started with corrupt data has not joined the cluster yet.
            let is_up_to_date = self.store.serving_state().check(Operation::Admit).is_ok()
                && self.store.reader(Call::internal()).linearizable_by_round().await.is_ok();
            let is_corrupt = self.store.status().alarms.is_corrupt(this);
            if self.store.serving_state().corruption_detected || (is_disarmed && is_corrupt) {
                return Err(ApiError::Corrupt);
            }
            if is_up_to_date && !is_corrupt {
                return Ok(());
            }
            if is_up_to_date {
                // This member learns only now of an alarm that was raised during the rebuild.
                is_disarmed = self.set_corrupt_alarm(false).await.is_ok();
            }
            let _ = tokio::time::timeout(SERVING_CHECK_INTERVAL, changes.changed()).await;
        }
        Err(ApiError::Stopped)
    }

    /// Records the start or end of a rebuild.
    pub fn set_rebuilding(self, rebuilding: bool) {
        let was_rebuilding = self.store.0.rebuilding.swap(rebuilding, Ordering::AcqRel);
        if rebuilding && !was_rebuilding {
            self.fail_waiting_requests();
        }
        if rebuilding != was_rebuilding {
            self.store.publisher().notify_changes();
        }
    }

    /// Reports corrupt data. This member stops serving data, and either repairs itself or raises its CORRUPT alarm.
    pub fn report_corruption(self, what: &dyn Display) {
        let database = self.store.backend().path().to_owned();
        if self.store.0.damaged.swap(true, Ordering::AcqRel) {
            return;
        }
        let remedy = if self.repairs_itself() {
            self.store.0.repair.progress().began = Instant::now();
            self.store.0.repair.store(Change::Quarantined { database, reason: what.to_string() });
            "it will be replaced from another member"
        } else if self.store.peers().is_mixed() {
            "the member exits, and must be replaced"
        } else if self.store.serving_state().has_other_voters {
            "rebuild it from the others: quoratectl member rebuild"
        } else {
            "there is no other voter, so restore a backup, or start a learner with --force-new-cluster"
        };
        let member = format!("{:x}", self.store.identity().member_id);
        tracing::error!(member, error = %what, "this member's data is corrupt and is no longer served; {remedy}");
        self.store.publisher().notify_changes();
    }

    /// Like `report_corruption`, unless that database has been replaced.
    pub fn report_corruption_of(self, database: &Path, what: &dyn Display) {
        if self.store.backend().path() == database {
            self.report_corruption(what);
        }
    }

    /// The hashes for the leader's comparison. A corrupt member has none.
    pub fn hashes(self) -> Report {
        if self.store.serving_state().corruption_detected {
            return Report::of_corrupt_member(self.store.0.repair.is_rebuild_requested.load(Ordering::Acquire));
        }
        let is_chosen = self.store.0.repair.is_source_chosen.load(Ordering::Acquire);
        let source = self.store.backend().source().map(|source| SnapshotSource { is_chosen, ..source });
        Report { source, ..self.store.integrity_report() }
    }

    /// Keeps [`SnapshotSource::is_chosen`] set from a requested rebuild until the cluster-wide alarm is disarmed.
    pub fn update_chosen_source(self, was_rebuilt: bool) {
        let is_disputed = self.store.status_ref().alarms.is_corrupt(CLUSTER_WIDE_ALARM_ID);
        if was_rebuilt || !is_disputed {
            self.store.0.repair.is_source_chosen.store(is_disputed, Ordering::Release);
        }
    }

    /// This member's reply to a request for its hashes. While it recovers its WAL, it counts as down: an empty report would tell the
    /// leader that its database can no longer dispute another.
    pub(super) async fn report_hashes(self) -> Result<Report, ApiError> {
        let report = self.store.inspect().await?.integrity;
        let is_down = self.store.serving_state().incomplete && !report.is_of_corrupt_member();
        if is_down { Err(ApiError::Unhealthy) } else { Ok(report) }
    }

    pub(super) async fn hashes_of(self, id: MemberId) -> Result<Report, ApiError> {
        if id == self.store.identity().member_id {
            return self.report_hashes().await;
        }
        if !self.store.peers().speaks_integrity(id) {
            return Err(ApiError::NotCapable);
        }
        match self.store.peers().call(id, peer::Call::Integrity, REPORT_TIMEOUT).await? {
            Reply::Integrity(report) => Ok(report),
            _ => Err(ApiError::NotCapable),
        }
    }

    /// `None` if the member does not respond.
    async fn condition_of(self, id: MemberId) -> Option<Condition> {
        match self.hashes_of(id).await {
            Ok(report) if report.is_of_corrupt_member() => Some(Condition::CorruptDatabase),
            Ok(_) => Some(Condition::Intact),
            Err(error) => (error == ApiError::Unhealthy).then_some(Condition::RecoveringLog),
        }
    }

    /// The conditions of those of these members that respond.
    pub(super) async fn conditions(self, ids: Vec<MemberId>) -> BTreeMap<MemberId, Condition> {
        let ask = |id| async move { Some((id, self.condition_of(id).await?)) };
        join_all(ids.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Whether this or another member reports a corrupt database or WAL. False if it does not respond.
    pub async fn needs_repair(self, id: MemberId) -> bool {
        self.condition_of(id).await.is_some_and(|condition| condition != Condition::Intact)
    }

    /// Any member that needs a repair.
    pub async fn member_in_repair(self) -> Option<MemberId> {
        let ids = self.store.membership().members().map(|member| member.id).collect();
        self.conditions(ids).await.into_iter().find(|(_, condition)| *condition != Condition::Intact).map(|(id, _)| id)
    }

    /// The hashes of all members that respond.
    pub async fn collect_hashes(self) -> BTreeMap<MemberId, Report> {
        let ids: Vec<MemberId> = self.store.membership().members().map(|member| member.id).collect();
        let ask = |id| async move { Some((id, self.hashes_of(id).await.ok()?)) };
        join_all(ids.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    pub(crate) fn set_rebuild_requested(self, is_requested: bool) {
        self.store.0.repair.is_rebuild_requested.store(is_requested, Ordering::Release);
    }

    /// Handles the leader's notice that a majority disagrees with this hash, which may be from before a repair.
    pub fn report_outvoted(self, point: Point) {
        if self.hashes().is_subject_of(point) {
            self.report_corruption(&format_args!(
                "its hash at revision {} differs from the majority's",
                point.revision
            ));
        }
    }

    /// What the applied state allows, regardless of `--self-repair`.
    pub fn repair_policy(self) -> RepairPolicy {
        RepairPolicy::of(
            self.store.identity().member_id,
            self.store.status_ref().feature_level,
            &self.store.membership(),
        )
    }

    /// Whether a corrupt database stops only this member.
    pub fn repairs_itself(self) -> bool {
        let repair = &self.store.0.repair;
        repair.is_enabled && (repair.is_incomplete() || self.repair_policy().database)
    }

    pub fn repair_history(self) -> RepairHistory {
        self.store.0.repair.progress().history
    }

    pub fn set_repair_history(self, history: RepairHistory) {
        self.store.0.repair.progress().history = history;
    }

    /// `None` unless a self-repair is unfinished.
    pub fn repair_status(self) -> Option<RepairStatus> {
        let (state, status) = (self.store.serving_state(), self.store.status());
        let of_database = state.corruption_detected && self.repairs_itself();
        if !of_database && !state.incomplete {
            return None;
        }
        let progress = *self.store.0.repair.progress();
        let shortage = *self.store.peers().snapshot_shortage().borrow();
        let is_alarmed = [state.leader, CLUSTER_WIDE_ALARM_ID].into_iter().any(|id| status.alarms.is_corrupt(id));
        let has_source = state.leader != 0 && !status.is_leader() && !is_alarmed;
        Some(match of_database {
            _ if !has_source && progress.began.elapsed() > SOURCE_ELECTION_TIMEOUTS * self.store.election_timeout() => {
                RepairStatus::NoSource
            }
            true => progress.database_status(shortage),
            false => RepairStatus::Log,
        })
    }

    /// Ends the recovery of the WAL, if there was one.
    pub fn log_recovered(self) {
        if self.store.0.repair.recovering_log.swap(false, Ordering::AcqRel) {
            tracing::info!("this member has everything that it may have acknowledged, and votes again");
            self.store.0.repair.store(Change::LogRecovered);
            self.part_repaired();
        }
    }

    fn part_repaired(self) {
        let state = self.store.serving_state();
        if !state.corruption_detected && !state.incomplete {
            self.store.0.repair.store(Change::Completed);
        }
        self.store.publisher().notify_changes();
    }

    /// Reports corruption if it caused this read error, and returns whether it did.
    pub fn report_read_error(self, error: &mvcc::Error) -> bool {
        let is_corruption = error.is_corruption(rocksdb::is_corruption);
        if is_corruption {
            self.report_corruption(error);
        }
        is_corruption
    }

    /// Converts a read error into the error for the client. Corruption quarantines this member; other database failures
    /// are logged.
    pub fn client_error(self, error: mvcc::Error) -> ApiError {
        if let Some(error) = error.for_client() {
            return error;
        }
        tracing::error!(%error, "a read failed");
        match self.report_read_error(&error) {
            // The cluster is intact, and the client retries at another member.
            true if self.repairs_itself() => ApiError::NoConnection,
            true => ApiError::Corrupt,
            false => ApiError::Unmapped(error.to_string()),
        }
    }

    /// Like `report_read_error`, for an error that prevented a committed entry from being applied. An invalid entry
    /// fails the same way on every member, and is not corruption of this one.
    pub fn report_apply_error(self, error: &apply::Error) -> bool {
        match error {
            apply::Error::Rows(rows) => self.report_read_error(rows),
            apply::Error::Members(_) | apply::Error::Torn { .. } => {
                self.report_corruption(error);
                true
            }
            apply::Error::Command { .. } | apply::Error::Change { .. } | apply::Error::FeatureLevel { .. } => false,
        }
    }

    /// Clears the corruption flag after the state was replaced with another member's.
    pub fn clear_corruption(self) {
        // First, so that no other thread sees corruption without the placeholder's permission to repair it.
        if !self.store.0.damaged.swap(false, Ordering::AcqRel) {
            return;
        }
        if self.store.0.repair.without_database.swap(false, Ordering::AcqRel) {
            self.store.0.repair.store(Change::PlaceholderReplaced);
        }
        self.part_repaired();
    }

    /// Raises or disarms this member's CORRUPT alarm. Does nothing if the alarm is already in that state.
    ///
    /// # Errors
    /// As `propose`.
    pub async fn set_corrupt_alarm(self, corrupt: bool) -> Result<(), ApiError> {
        let member_id = self.store.identity().member_id;
        if self.store.status().alarms.is_corrupt(member_id) == corrupt {
            return Ok(());
        }
        self.store
            .writer(Call::internal())
            .propose_own(Request::Alarm(integrity::corrupt(member_id, corrupt)))
            .await
            .map(|_| ())
    }
}
