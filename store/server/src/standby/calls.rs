//! The calls that a standby makes to its source. Reads use `Txn` and never `Range`, so that the source's count of `Range` calls shows
//! whether other clients still read from it.

use std::sync::{Arc, PoisonError};

use quorate_api::admin::{ClusterInfo, DescribeRequest, StandbyState};
use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::cluster_client::ClusterClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_core::apply::Response as Applied;
use quorate_core::auth::Auth;
use quorate_core::changes::users_hash;
use quorate_core::command::Request as Command;
use quorate_core::standby;
use tonic::{Response, Status};

use super::session::{CALL_TIMEOUT, Error, PROBE_TIMEOUT, Session, probe, revision_of};
use super::source::Source;
use crate::config::RegistryEndpoint;

/// Makes a call with a copy of the request for each try. The source limits the sizes of its responses.
macro_rules! call {
    ($source:ident.$how:ident, $timeout:expr, $client:ident.$method:ident($request:expr)) => {
        $source.$how($timeout, |session| {
            let request = session.request($request);
            let mut client = $client::new(session.channel.clone()).max_decoding_message_size(usize::MAX);
            async move { client.$method(request).await }
        })
    };
}

impl Source {
    /// The source's revision, read linearizably.
    pub async fn revision(&self) -> Result<i64, Error> {
        if self.store.serving_state().is_superseded() {
            return Err(Error::Superseded);
        }
        self.with_session(|session| async move { session.revision().await }).await
    }

    /// The status of one member. Unlike a read, this works with every fenced source, but it may be stale.
    pub(super) async fn status(&self) -> Result<pb::StatusResponse, Error> {
        self.with_session(|session| async move { session.status().await }).await
    }

    /// The source's revision, read linearizably, and the status of a member that has applied every earlier alarm.
    pub(super) async fn linearizable_status(&self) -> Result<(i64, pb::StatusResponse), Error> {
        let read_first = |session: Arc<Session>| async move {
            let read = KvClient::new(session.channel.clone()).txn(session.request(probe(0, false))).await?;
            let status =
                MaintenanceClient::new(session.channel.clone()).status(session.request(pb::StatusRequest {})).await?;
            Ok(status.map(|status| (revision_of(read.into_inner().header), status)))
        };
        self.call_checked(PROBE_TIMEOUT, read_first).await
    }

    /// Executes a client's write. Returns the response, and the revision that it reflects.
    pub async fn forward(&self, request: &Command) -> Result<(Applied, i64), Error> {
        macro_rules! forward {
            ($variant:ident, $client:ident.$method:ident($request:expr)) => {{
                let response = call!(self.call_checked, CALL_TIMEOUT, $client.$method($request)).await?;
                let revision = revision_of(response.header);
                Ok((Applied::$variant(response), revision))
            }};
        }
        match request {
            Command::Put(put) => forward!(Put, KvClient.put(put.clone())),
            Command::DeleteRange(delete) => forward!(DeleteRange, KvClient.delete_range(delete.clone())),
            Command::Txn(txn) => forward!(Txn, KvClient.txn(txn.clone())),
            Command::Compact(compact) => {
                forward!(Compact, KvClient.compact(pb::CompactionRequest { physical: false, ..*compact }))
            }
            Command::LeaseGrant(grant) => forward!(LeaseGrant, LeaseClient.lease_grant(*grant)),
            Command::LeaseRevoke { id, .. } => {
                forward!(LeaseRevoke, LeaseClient.lease_revoke(pb::LeaseRevokeRequest { id: *id }))
            }
            _ => Err(Error::Api(standby::rejection())),
        }
    }

    /// Renews a lease. Returns its TTL in seconds, or 0 if it does not exist.
    pub async fn keep_alive(&self, id: i64) -> Result<i64, Error> {
        let renew = |session: Arc<Session>| async move {
            let request = session.request(tokio_stream::once(pb::LeaseKeepAliveRequest { id }));
            let mut responses = LeaseClient::new(session.channel.clone()).lease_keep_alive(request).await?.into_inner();
            let response = responses.message().await?.ok_or_else(|| Status::unavailable("the stream ended"))?;
            // A stream that is dropped before its end is reset, which the source would log.
            let _ = responses.message().await;
            Ok(Response::new(response.ttl))
        };
        self.call_idempotent(CALL_TIMEOUT, renew).await
    }

    pub async fn time_to_live(&self, id: i64) -> Result<pb::LeaseTimeToLiveResponse, Error> {
        let query = |session: Arc<Session>| async move {
            let request = session.request(pb::LeaseTimeToLiveRequest { id, keys: false });
            LeaseClient::new(session.channel.clone()).lease_time_to_live(request).await
        };
        self.call_idempotent(CALL_TIMEOUT, query).await
    }

    /// The ids of the source's leases, read linearizably.
    pub async fn leases(&self) -> Result<Vec<i64>, Error> {
        let list = |session: Arc<Session>| async move {
            // A member lists the leases that it has applied. Listing the alarms goes through Raft, and unlike a read works on a fenced source.
            MaintenanceClient::new(session.channel.clone()).alarm(session.request(pb::AlarmRequest::default())).await?;
            let mut client = LeaseClient::new(session.channel.clone()).max_decoding_message_size(usize::MAX);
            client.lease_leases(session.request(pb::LeaseLeasesRequest {})).await
        };
        let response = self.call_idempotent(CALL_TIMEOUT, list).await?;
        Ok(response.leases.into_iter().map(|lease| lease.id).collect())
    }

    /// Whether authentication is enabled, and the auth revision. `None` for etcd 3.4, which does not report them.
    pub async fn auth_status(&self) -> Result<Option<(bool, u64)>, Error> {
        match call!(self.call, CALL_TIMEOUT, AuthClient.auth_status(pb::AuthStatusRequest {})).await {
            Ok(status) => Ok(Some((status.enabled, status.auth_revision.max(1)))),
            Err(Error::Unimplemented) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub async fn has_users(&self) -> Result<bool, Error> {
        Ok(!call!(self.call, CALL_TIMEOUT, AuthClient.user_list(pb::AuthUserListRequest {})).await?.users.is_empty())
    }

    /// Returns the affected alarms, and the revision at which the request was applied.
    pub async fn alarm(&self, request: pb::AlarmRequest) -> Result<(Vec<pb::AlarmMember>, i64), Error> {
        let alarm = |session: Arc<Session>| async move {
            let mut client = MaintenanceClient::new(session.channel.clone());
            let mut response = client.alarm(session.request(request)).await?;
            // etcd 3.4 sends no header. This member has applied the request, but another one might not have.
            if revision_of(response.get_ref().header) == 0 {
                response.get_mut().header =
                    client.status(session.request(pb::StatusRequest {})).await?.into_inner().header;
            }
            Ok(response)
        };
        let response = self.call(CALL_TIMEOUT, alarm).await?;
        Ok((response.alarms, revision_of(response.header)))
    }

    pub async fn hash_kv(&self, revision: i64) -> Result<pb::HashKvResponse, Error> {
        self.with_session(|session| async move { session.hash_kv(revision).await }).await
    }

    /// The HashKV of each endpoint that can report it.
    pub async fn hashes_of_members(&self, revision: i64) -> Vec<(String, pb::HashKvResponse)> {
        self.ask_each(|session| async move { session.hash_kv(revision).await }).await
    }

    /// The response of each endpoint that gives one. A single endpoint is not asked, because there is nothing to compare it with.
    pub(super) async fn ask_each<T, F: Future<Output = Result<T, Error>>>(
        &self,
        ask: impl Fn(Session) -> F,
    ) -> Vec<(String, T)> {
        let endpoints = &self.settings().endpoints;
        let Some(dialer) = Source::dialer(self.settings()).ok().filter(|_| endpoints.len() > 1) else {
            return Vec::new();
        };
        let (dialer, ask) = (&dialer, &ask);
        let responses = endpoints.iter().map(|endpoint| async move {
            let session = tokio::time::timeout(PROBE_TIMEOUT, self.open(dialer, endpoint)).await.ok()?.ok()?;
            Some((endpoint.to_string(), ask(session).await.ok()?))
        });
        futures::future::join_all(responses).await.into_iter().flatten().collect()
    }

    /// The source's own standby state. That of etcd is the default.
    pub async fn standby_state(&self) -> Result<StandbyState, Error> {
        Ok(self.with_session(|session| async move { session.cluster_info().await }).await?.state.unwrap_or_default())
    }

    /// `None` for etcd and for earlier versions.
    pub async fn describe(&self, request: DescribeRequest) -> Result<Option<ClusterInfo>, Error> {
        self.with_session(|session| async move { session.describe(request).await }).await
    }

    /// Whether the source has exactly these users and roles; `None` if it does not report their hash.
    pub(super) async fn has_users_of(&self, auth: &Auth) -> Result<Option<bool>, Error> {
        Ok(self.describe(DescribeRequest::default()).await?.map(|info| info.users_hash == users_hash(auth)))
    }

    /// Returns the number of the source's members, and remembers their client URLs.
    pub async fn list_members(&self) -> Result<usize, Error> {
        let members =
            call!(self.call, CALL_TIMEOUT, ClusterClient.member_list(pb::MemberListRequest::default())).await?.members;
        let urls =
            members.iter().flat_map(|member| &member.client_ur_ls).filter_map(|url| RegistryEndpoint::from_url(url));
        // These would name this machine.
        let remote = urls.filter(|url| !["localhost", "0.0.0.0", "::"].contains(&url.host.as_str()));
        *self.advertised.lock().unwrap_or_else(PoisonError::into_inner) = remote.collect();
        Ok(members.len())
    }
}
