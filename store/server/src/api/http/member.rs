//! Implements `Probe` for the running store, for the health and metrics endpoints.

use std::time::Duration;

use futures::future::BoxFuture;
use quorate_api::Error;
use quorate_api::etcdserverpb::{AlarmMember, AlarmType, RangeRequest};
use quorate_core::mvcc;
use quorate_core::replica::Role;
use quorate_core::standby::is_fence_id;

use super::{Facts, Probe};
use crate::state::call::Call;
use crate::state::serving::Operation;
use crate::state::store::Store;
use crate::telemetry::metrics::Metrics;

fn to_i64(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

impl Probe for Store {
    fn etcd_version(&self) -> String {
        self.status().etcd_version()
    }

    fn facts(&self) -> Facts {
        let (status, state) = (self.status(), self.serving_state());
        let alarms = self.health().alarms_with_own(state.corrupt);
        Facts {
            has_leader: state.leader != 0,
            is_learner: state.learner,
            alarms: alarms.iter().filter_map(|alarm| AlarmType::try_from(alarm.alarm).ok()).collect(),
            cluster_version: Some(status.cluster_version().to_owned()),
            disk_full: status.disk_full.as_ref().map(|full| full.reason.clone()),
            left_behind: state.left_behind,
            stalled: state.stalled,
            is_only_fenced: !self.standby().role().fences.is_empty()
                && !state.corrupt
                && alarms.iter().all(|alarm| alarm.alarm() != AlarmType::Corrupt || is_fence_id(alarm.member_id)),
        }
    }

    /// Reads one key, as etcd's checks do.
    fn serializable_read(&self) -> Result<(), Error> {
        // A failed liveness probe would restart the repair.
        if self.health().repair_status().is_some() {
            return Ok(());
        }
        let view = self.reader(Call::internal()).view()?;
        let request = RangeRequest { key: "_".into(), limit: 1, ..Default::default() };
        match mvcc::range(&*view, &view.state, &request) {
            Ok(_) => Ok(()),
            Err(error) => Err(self.health().client_error(error)),
        }
    }

    fn linearizable_read(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async {
            self.serving_state().check(Operation::ProbeRead)?;
            self.reader(Call::internal()).linearizable_by_round().await?;
            self.serializable_read()
        })
    }

    fn lag(&self, timeout: Duration) -> BoxFuture<'_, Result<Option<u64>, Error>> {
        Box::pin(self.reader(Call::internal()).lag(timeout))
    }

    fn raft(&self) -> serde_json::Value {
        let status = self.status();
        let state = match status.role {
            Role::Follower => "StateFollower",
            Role::PreCandidate => "StatePreCandidate",
            Role::Candidate => "StateCandidate",
            Role::Leader => "StateLeader",
        };
        serde_json::json!({
            "id": format!("{:x}", self.identity().member_id),
            "term": status.term,
            "commit": status.committed,
            "lead": format!("{:x}", status.leader),
            "raftState": state,
            "applied": status.applied,
        })
    }

    fn observe(&self, metrics: &Metrics) {
        let status = self.status();
        let (server, state) = (&metrics.server, self.serving_state());
        server.has_leader.set(i64::from(state.leader != 0));
        server.is_leader.set(i64::from(status.is_leader()));
        server.is_learner.set(i64::from(state.learner));
        server.voters.set(to_i64(self.membership().voters() as u64));
        server.feature_level.set(status.feature_level.into());
        server.set_cluster_version(status.cluster_version());
        server.proposals_committed.set(to_i64(status.committed));
        server.proposals_applied.set(to_i64(status.applied));
        server.proposals_pending.set(to_i64(self.pending_proposals() as u64));
        let alarms: Vec<AlarmMember> = self.health().alarms().iter().collect();
        metrics.alarms.set(&alarms);
        metrics.disk.repairing.set(i64::from(self.health().repair_status().is_some()));
        metrics.disk.recent_repairs.set(to_i64(self.health().repair_history().recent as u64));
        metrics.slowness.set(&self.slowness().assessment(), state.stalled);
        metrics.memory.set(self.budget());
        server.quota_bytes.set(self.limits().quota_bytes.map_or(-1.0, |bytes| bytes as f64));
        let mvcc = &metrics.mvcc;
        mvcc.current_revision.set(status.revision);
        mvcc.compact_revision.set(status.compact_revision);
        mvcc.auth_revision.set(to_i64(self.auth().revision()));
        mvcc.db_total_bytes.iter().for_each(|gauge| gauge.set(to_i64(status.db_size)));
        mvcc.db_in_use_bytes.set(to_i64(status.db_size_in_use));
        let rocksdb = self.backend().metrics();
        metrics.mvcc.open_views.set(to_i64(rocksdb.snapshots));
        metrics.rocksdb.set(&rocksdb);
        metrics.peers.set(self.identity().member_id, &self.peers().all_links());
        let counts = self.watch_hub().counts();
        let watch = &metrics.watch;
        watch.streams.set(to_i64(counts.streams as u64));
        watch.watchers.set(to_i64(counts.watchers as u64));
        watch.slow_watchers.set(to_i64(counts.slow_watchers as u64));
        watch.pending_events.set(to_i64(counts.pending_events as u64));
        // Two concurrent scrapes may both add the same increase. A later scrape corrects a counter that is ahead.
        watch.events.inc_by(counts.events_total.saturating_sub(watch.events.get()));
    }
}
