//! Detects that another standby has fenced the source, and so may be the primary. The standby records that in its replicated state,
//! because the source is usually stopped soon afterwards, and a restarted member could not find out again.

use quorate_api::etcdserverpb as pb;
use quorate_core::log::MemberId;
use quorate_core::standby::{self, Step};

use super::propose_step;
use super::session::{Error, fences};
use super::source::Source;
use crate::state::call::Call;

impl Source {
    /// The source's revision, read linearizably. Also proves that no other standby had fenced the source before this call: etcd 3.6 and
    /// later serve reads while they are fenced.
    pub async fn unfenced_revision(&self) -> Result<i64, Error> {
        match self.linearizable_status().await {
            Ok((revision, status)) => self.ensure_no_other_fence(&status).await.map(|()| revision),
            // The source is a standby, and does not report the id of its own source's fence.
            Err(Error::Superseded) => Err(self.record_fence(standby::fence_id(0, 0)).await),
            Err(error) => Err(error),
        }
    }

    /// Like `unfenced_revision`, but also finds the fence of a source that rejects reads, and forgets a fence that was disarmed.
    pub(super) async fn probe_fences(&self) -> Result<i64, Error> {
        self.ensure_no_other_fence(&self.status().await?).await?;
        let recorded = self.store.standby().role().state.source_fence;
        let revision = self.unfenced_revision().await?;
        if recorded != 0 {
            self.replicate(Step::SourceUnfenced(recorded)).await;
        }
        self.set_superseded(false);
        Ok(revision)
    }

    async fn ensure_no_other_fence(&self, status: &pb::StatusResponse) -> Result<(), Error> {
        let other_fence = || {
            let state = self.store.standby().role().state;
            // A source that was rolled back is fenced by its own promotion.
            let followed = standby::group(&state).epochs.last().map(|epoch| epoch.id);
            fences(status).find(|id| standby::attempt_of(state.fence_owner, *id).is_none() && Some(*id) != followed)
        };
        if other_fence().is_none() {
            return Ok(());
        }
        // A lagging member may not recognize the fence of its own cluster yet.
        self.store.reader(Call::internal()).linearizable().await.map_err(Error::Api)?;
        if status.header.is_some_and(|header| header.cluster_id != self.store.standby().role().state.source_cluster_id)
        {
            return Err(Error::Unreachable("it is a former source".to_owned()));
        }
        match other_fence() {
            Some(fence) => Err(self.record_fence(fence).await),
            None => Ok(()),
        }
    }

    async fn record_fence(&self, fence: MemberId) -> Error {
        // First, so that the fence is durable once this member reports it.
        if self.store.standby().role().state.source_fence != fence {
            self.replicate(Step::SourceFenced(fence)).await;
        }
        self.set_superseded(true);
        Error::Superseded
    }

    /// Below the feature level, each member knows only what it has seen since its start. After a failure, the next probe repeats the step.
    async fn replicate(&self, step: Step) {
        let _ = propose_step(&self.store, Call::internal(), 0, step).await;
    }

    fn set_superseded(&self, is_superseded: bool) {
        if self.store.standby().set_superseded(is_superseded) {
            self.store.publisher().notify_changes();
        }
    }
}
