//! The timers and the fence, which the operator changes on a running member and which survive a restart. Each is
//! persisted in the member-local file, with a monotonic generation, before it takes effect. A member whose Raft is not
//! running stores it for later.

use std::time::Duration;

use quorate_api::admin;
use quorate_core::health::Preference;
use tonic::Status;

use super::{AdminService, blocking, disk, lifecycle_status};
use crate::config;
use crate::config::Timers;
use crate::state::call::Call;
use crate::state::store::Store;
use crate::storage::datadir::{self, Member, Setting};

/// How long a leader that is being fenced waits for the leadership transfer. The fence is applied either way.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

impl AdminService {
    pub(super) async fn push_timers(&self, request: admin::SetTimersRequest) -> Result<(), Status> {
        let admin::SetTimersRequest { generation, timers } = request;
        let timers = timers.ok_or_else(|| Status::invalid_argument("timers are missing"))?;
        let admin::Timers { heartbeat_milliseconds, election_milliseconds } = timers;
        let (heartbeat, election) = config::check_timers(heartbeat_milliseconds, election_milliseconds)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let pushed = datadir::Timers { heartbeat_milliseconds, election_milliseconds };
        let _one = self.changing.lock().await;
        self.keep(move |member| Setting::push(&mut member.timers, generation, pushed)).await?;
        if let Some(store) = self.lifecycle.store() {
            store.set_timers(Timers { heartbeat, election }).await?;
        }
        Ok(())
    }

    /// It is not persisted, because the member may restart in another zone.
    pub(super) fn push_leader_preference(&self, name: &str) -> Result<(), Status> {
        let preference = Preference::from_name(name).ok_or_else(|| {
            Status::invalid_argument(format!("the preference {name:?} is not one of {}", Preference::NAMES.join(", ")))
        })?;
        let store = self.lifecycle.store().ok_or_else(|| Status::failed_precondition("the member is not running"))?;
        tracing::info!(preference = name, "the leader preference changed");
        store.slowness().set_preference(preference);
        Ok(())
    }

    pub(super) async fn push_fence(&self, request: admin::FenceRequest) -> Result<(), Status> {
        let admin::FenceRequest { generation, fenced, disk_id } = request;
        if !disk_id.is_empty() {
            self.lifecycle.check_disk(&disk_id).map_err(lifecycle_status)?;
        }
        let push = move |member: &mut Member| member.set_fence(generation, fenced);
        let _one = self.changing.lock().await;
        // Validate first: a rejected request must not cost the leadership.
        let mut member = self.lifecycle.directory().map_err(lifecycle_status)?.member();
        let was_fenced = member.is_fenced();
        push(&mut member).map_err(disk)?;
        let store = self.lifecycle.store();
        if fenced && let Some(store) = &store {
            transfer_leadership(store).await;
        }
        self.keep(push).await?;
        if let Some(store) = store {
            let leaderless = store.health().set_fenced(fenced).await?;
            if fenced && !was_fenced && leaderless {
                self.keep(|member| {
                    member.fenced_leaderless = true;
                    Ok(())
                })
                .await?;
            }
        }
        Ok(())
    }

    /// Applies a change to the member-local file and persists it.
    pub(super) async fn keep(
        &self,
        change: impl FnOnce(&mut Member) -> Result<(), datadir::Error> + Send + 'static,
    ) -> Result<(), Status> {
        let directory = self.lifecycle.directory().map_err(lifecycle_status)?.clone();
        blocking(move || directory.update(change)).await?.map_err(disk)
    }
}

/// Transfers leadership, so that the other members need not wait for an election timeout.
async fn transfer_leadership(store: &Store) {
    if !store.status().is_leader() {
        return;
    }
    let Ok(successor) = store.cluster(Call::internal()).successor().await else { return };
    match tokio::time::timeout(TRANSFER_TIMEOUT, store.cluster(Call::internal()).move_leader(successor)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(%error, "cannot transfer leadership before fencing"),
        Err(_) => tracing::warn!("leadership transfer timed out before fencing"),
    }
}
