//! The calls that change the settings and the users of running members.

use quorate_api::admin as proto;

use super::{CALL_TIMEOUT, CHANGE_TIMEOUT, Error, Member, timed};
use crate::crd::id::Id;
use crate::crd::raft::Timers;
use crate::desired::Limits;

impl Member {
    /// Sets the Raft timers.
    pub async fn set_timers(&mut self, generation: u64, timers: Timers) -> Result<(), Error> {
        let timers = proto::Timers {
            heartbeat_milliseconds: timers.heartbeat_milliseconds,
            election_milliseconds: timers.election_milliseconds,
        };
        self.client
            .set_timers(timed(proto::SetTimersRequest { generation, timers: Some(timers) }, CALL_TIMEOUT))
            .await?;
        Ok(())
    }

    /// Sets the limits.
    pub async fn set_limits(&mut self, generation: u64, limits: Limits) -> Result<(), Error> {
        let limits = proto::Limits {
            quota_bytes: limits.quota_bytes,
            request_bytes_max: limits.request_bytes_max,
            txn_ops_max: limits.txn_ops_max,
        };
        self.client
            .set_limits(timed(proto::SetLimitsRequest { generation, limits: Some(limits) }, CALL_TIMEOUT))
            .await?;
        Ok(())
    }

    /// Overrides the log level; an empty one removes the override.
    pub(crate) async fn set_log_level(&mut self, generation: u64, level: &str) -> Result<(), Error> {
        self.client
            .set_log_level(timed(proto::SetLogLevelRequest { generation, level: level.to_owned() }, CALL_TIMEOUT))
            .await?;
        Ok(())
    }

    pub(crate) async fn set_leader_preference(&mut self, preference: &str) -> Result<(), Error> {
        let request = proto::SetLeaderPreferenceRequest { preference: preference.to_owned() };
        self.client.set_leader_preference(timed(request, CALL_TIMEOUT)).await?;
        Ok(())
    }

    /// Enables or disables authentication.
    pub(crate) async fn set_auth(&mut self, enabled: bool) -> Result<(), Error> {
        self.client.set_auth(timed(proto::SetAuthRequest { enabled }, CHANGE_TIMEOUT)).await?;
        Ok(())
    }

    /// Ends the member's wait for its users.
    pub(crate) async fn serve_clients(&mut self, cluster: Id) -> Result<(), Error> {
        self.client.serve_clients(timed(proto::ServeClientsRequest { cluster_id: cluster.0 }, CALL_TIMEOUT)).await?;
        Ok(())
    }

    /// What `set_users` would change.
    pub(crate) async fn compare_users(
        &mut self,
        request: proto::SetUsersRequest,
    ) -> Result<proto::CompareUsersResponse, Error> {
        Ok(self.client.compare_users(timed(request, CHANGE_TIMEOUT)).await?.into_inner())
    }

    /// Replaces all managed users. Returns whether authentication is enabled.
    pub(crate) async fn set_users(&mut self, request: proto::SetUsersRequest) -> Result<bool, Error> {
        Ok(self.client.set_users(timed(request, CHANGE_TIMEOUT)).await?.into_inner().auth_enabled)
    }
}
