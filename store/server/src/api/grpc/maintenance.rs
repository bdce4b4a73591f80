//! The Maintenance service: status, alarms, defragmentation, hashes, snapshots, leadership transfer and downgrades.

use std::pin::Pin;
use std::sync::Arc;

use futures::Stream;
use quorate_api::Error;
use quorate_api::etcdserverpb::{self as pb, AlarmType, maintenance_server};
use quorate_core::command::Request as Command;
use quorate_core::{apply, mvcc};
use tonic::{Request, Response, Status};

use super::downgrade;
use super::read_pool::ReadPool;
use super::request::accept;
use crate::etcd::snapshot::Snapshots;
use crate::state::serving::ServingState;
use crate::state::store::{ReadView, Store};
use crate::telemetry::metrics::Metrics;

pub struct Maintenance {
    store: Store,
    metrics: Arc<Metrics>,
    read_pool: ReadPool,
    snapshots: Snapshots,
}

impl Maintenance {
    pub fn new(store: Store, metrics: Arc<Metrics>) -> Maintenance {
        Maintenance { store, metrics, read_pool: ReadPool::for_hashes(), snapshots: Snapshots::default() }
    }
}

/// This member's current errors, in etcd's format.
fn errors(store: &Store, state: &ServingState) -> Vec<String> {
    let mut errors = Vec::new();
    if state.leader == 0 {
        errors.push(Error::NoLeader.to_string());
    }
    errors.extend(store.health().alarms().iter().map(|alarm| {
        let kind = AlarmType::try_from(alarm.alarm).map_or("UNKNOWN", |kind| kind.as_str_name());
        // As in Go's text format for a message, zero fields are omitted.
        if alarm.member_id == 0 {
            format!("alarm:{kind}")
        } else {
            format!("memberID:{} alarm:{kind}", alarm.member_id)
        }
    }));
    errors.extend(store.status().disk_full.as_ref().map(|full| format!("the disk is full: {}", full.reason)));
    errors.extend(store.health().repair_status().map(|repair| repair.to_string()));
    errors
}

fn downgrade_info(status: &crate::state::store::Status) -> pb::DowngradeInfo {
    match &status.downgrade {
        Some(downgrade) if status.is_downgrading() => {
            pb::DowngradeInfo { enabled: true, target_version: downgrade.target.clone() }
        }
        // In a mixed cluster, an etcd member may have enabled it.
        _ => {
            let target_version = status.mixed_downgrade_target().unwrap_or_default().to_owned();
            pb::DowngradeInfo { enabled: !target_version.is_empty(), target_version }
        }
    }
}

fn to_i64(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

#[tonic::async_trait]
impl maintenance_server::Maintenance for Maintenance {
    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Result<Response<pb::AlarmResponse>, Status> {
        let (call, request) = accept(request);
        match self.store.writer(&call).propose(Command::Alarm(request)).await? {
            apply::Response::Alarm(mut response) => {
                let revision = response.header.as_ref().map_or(0, |header| header.revision);
                response.header = Some(self.store.header(revision));
                Ok(Response::new(response))
            }
            other => unreachable!("unexpected response to an alarm request: {other:?}"),
        }
    }

    async fn status(&self, _: Request<pb::StatusRequest>) -> Result<Response<pb::StatusResponse>, Status> {
        let (status, state) = (self.store.status(), self.store.serving_state());
        Ok(Response::new(pb::StatusResponse {
            header: Some(self.store.header(0)),
            version: status.etcd_version(),
            db_size: to_i64(status.db_size),
            leader: state.leader,
            raft_index: status.committed,
            raft_term: state.term,
            raft_applied_index: status.applied,
            errors: errors(&self.store, &state),
            db_size_in_use: to_i64(status.db_size_in_use),
            is_learner: state.learner,
            storage_version: status.storage_version(),
            db_size_quota: self.store.limits().quota_bytes.map_or(-1, to_i64),
            downgrade_info: Some(downgrade_info(&status)),
        }))
    }

    async fn defragment(&self, _: Request<pb::DefragmentRequest>) -> Result<Response<pb::DefragmentResponse>, Status> {
        self.store.defragment().await?;
        Ok(Response::new(pb::DefragmentResponse { header: None }))
    }

    async fn hash(&self, request: Request<pb::HashRequest>) -> Result<Response<pb::HashResponse>, Status> {
        let (call, _) = accept(request);
        let started = std::time::Instant::now();
        let read = |view: &ReadView| Ok((mvcc::hash_all(&**view)?, view.state.revision));
        let (hash, current) = self.read_pool.walk(&self.store, &call, read).await?;
        self.metrics.mvcc.hash.observe(started.elapsed().as_secs_f64());
        Ok(Response::new(pb::HashResponse { header: Some(self.store.header(current)), hash }))
    }

    async fn hash_kv(&self, request: Request<pb::HashKvRequest>) -> Result<Response<pb::HashKvResponse>, Status> {
        let (call, request) = accept(request);
        let revision = request.revision;
        let started = std::time::Instant::now();
        let kept = if revision > 0 { self.store.compaction_hashes().at(revision).await } else { None };
        let read = move |view: &ReadView| Ok((mvcc::hash_kv(&**view, &view.state, revision)?, view.state.revision));
        let (hashed, current) = match kept {
            Some(hashed) => (hashed, self.store.status().revision),
            None => self.read_pool.walk(&self.store, &call, read).await?,
        };
        let mvcc::HashKv { hash, compact_revision, hash_revision } = hashed;
        self.metrics.mvcc.hash_rev.observe(started.elapsed().as_secs_f64());
        let header = Some(self.store.header(current));
        Ok(Response::new(pb::HashKvResponse { header, hash, compact_revision, hash_revision }))
    }

    type SnapshotStream = Pin<Box<dyn Stream<Item = Result<pb::SnapshotResponse, Status>> + Send>>;

    async fn snapshot(&self, request: Request<pb::SnapshotRequest>) -> Result<Response<Self::SnapshotStream>, Status> {
        let (call, _) = accept(request);
        // An outdated member must fail, or a nightly backup would silently stop changing.
        let state = self.store.serving_state();
        // A full disk may hold back entries before the member counts as left behind.
        let may_lag = state.others_have_space;
        if state.is_outdated()
            || (may_lag && state.leader != 0 && self.store.reader(&call).linearizable().await.is_err())
        {
            // After Unavailable, `etcdctl snapshot save` would retry indefinitely.
            return Err(Status::failed_precondition(super::admission::BEHIND));
        }
        Ok(Response::new(Box::pin(self.snapshots.start(&self.store, &call)?)))
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Result<Response<pb::MoveLeaderResponse>, Status> {
        let (call, request) = accept(request);
        self.store.cluster(&call).move_leader(request.target_id).await?;
        Ok(Response::new(pb::MoveLeaderResponse { header: None }))
    }

    async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Result<Response<pb::DowngradeResponse>, Status> {
        let (call, request) = accept(request);
        let version = downgrade::serve(&self.store, &call, request).await?;
        Ok(Response::new(pb::DowngradeResponse { header: Some(self.store.header(0)), version }))
    }
}
