//! The calls that a standby makes to its source. Reads use `Txn` and never `Range`, so that the source's count of `Range` calls shows
//! whether other clients still read from it.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use quorate_api::admin::standby_client::StandbyClient;
use quorate_api::admin::{StandbyState, StandbyStatusRequest};
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::cluster_client::ClusterClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{self as pb, request_op, response_op};
use quorate_api::mvccpb::KeyValue;
use quorate_core::apply::Response as Applied;
use quorate_core::command::Request as Command;
use quorate_core::standby;
use tonic::{Response, Status, Streaming};

use super::source::{Error, Session, Source};
use crate::config::RegistryEndpoint;

/// Longer than etcd's own request timeout with default flags.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A member of the source that does not report its revision within this time is abandoned.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// HashKV reads etcd's whole database.
const HASH_TIMEOUT: Duration = Duration::from_secs(600);

/// Makes a call with a copy of the request for each try. The source limits the sizes of its responses.
macro_rules! call {
    ($source:expr, $timeout:expr, $client:ident.$method:ident($request:expr)) => {
        $source.call($timeout, |session| {
            let request = session.request($request);
            let mut client = $client::new(session.channel.clone()).max_decoding_message_size(usize::MAX);
            async move { client.$method(request).await }
        })
    };
}

fn revision_of(header: Option<pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

/// A transaction that reads nothing.
fn probe(revision: i64, serializable: bool) -> pb::TxnRequest {
    txn(pb::RangeRequest { key: "\0".into(), count_only: true, revision, serializable, ..Default::default() })
}

fn txn(range: pb::RangeRequest) -> pb::TxnRequest {
    let success = vec![pb::RequestOp { request: Some(request_op::Request::RequestRange(range)) }];
    pb::TxnRequest { success, ..Default::default() }
}

impl Source {
    /// The source's revision, read linearizably.
    pub async fn revision(&self) -> Result<i64, Error> {
        if self.store.serving_state().is_superseded() {
            return Err(Error::Superseded);
        }
        Ok(revision_of(call!(self, PROBE_TIMEOUT, KvClient.txn(probe(0, false))).await?.header))
    }

    /// The status of one member. Unlike a read, this works with every fenced source, but it may be stale.
    pub(super) async fn status(&self) -> Result<pb::StatusResponse, Error> {
        call!(self, PROBE_TIMEOUT, MaintenanceClient.status(pb::StatusRequest {})).await
    }

    /// The source's revision, read linearizably, and the status of a member that has applied every earlier alarm.
    pub(super) async fn linearizable_status(&self) -> Result<(i64, pb::StatusResponse), Error> {
        let read_first = |session: Arc<Session>| async move {
            let read = KvClient::new(session.channel.clone()).txn(session.request(probe(0, false))).await?;
            let status =
                MaintenanceClient::new(session.channel.clone()).status(session.request(pb::StatusRequest {})).await?;
            Ok(status.map(|status| (revision_of(read.into_inner().header), status)))
        };
        self.call(PROBE_TIMEOUT, read_first).await
    }

    pub async fn read(&self, range: pb::RangeRequest) -> Result<Vec<KeyValue>, Error> {
        match call!(self, CALL_TIMEOUT, KvClient.txn(txn(range.clone()))).await?.responses.pop() {
            Some(pb::ResponseOp { response: Some(response_op::Response::ResponseRange(range)) }) => Ok(range.kvs),
            _ => Err(Error::Lost("its response is incomplete".to_owned())),
        }
    }

    /// Fails with `Compacted` if the source's history starts after this revision.
    pub async fn read_at(&self, revision: i64) -> Result<(), Error> {
        call!(self, PROBE_TIMEOUT, KvClient.txn(probe(revision, true))).await.map(drop)
    }

    /// Executes a client's write. Returns the response, and the revision that it reflects.
    pub async fn forward(&self, request: &Command) -> Result<(Applied, i64), Error> {
        macro_rules! forward {
            ($variant:ident, $client:ident.$method:ident($request:expr)) => {{
                let response = call!(self, CALL_TIMEOUT, $client.$method($request)).await?;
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
        match call!(self, CALL_TIMEOUT, AuthClient.auth_status(pb::AuthStatusRequest {})).await {
            Ok(status) => Ok(Some((status.enabled, status.auth_revision.max(1)))),
            Err(Error::Unimplemented) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub async fn has_users(&self) -> Result<bool, Error> {
        Ok(!call!(self, CALL_TIMEOUT, AuthClient.user_list(pb::AuthUserListRequest {})).await?.users.is_empty())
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
        call!(self, HASH_TIMEOUT, MaintenanceClient.hash_kv(pb::HashKvRequest { revision })).await
    }

    /// The HashKV of each endpoint that can report it. A single endpoint is not asked, because there is nothing to compare it with.
    pub async fn hashes_of_members(&self, revision: i64) -> Vec<(String, pb::HashKvResponse)> {
        let endpoints = &self.settings().endpoints;
        let Some(dialer) = Source::dialer(self.settings()).ok().filter(|_| endpoints.len() > 1) else {
            return Vec::new();
        };
        let dialer = &dialer;
        let hashes = endpoints.iter().map(|endpoint| async move {
            let session = tokio::time::timeout(PROBE_TIMEOUT, self.open(dialer, endpoint)).await.ok()?.ok()?;
            let mut client = MaintenanceClient::new(session.channel.clone());
            let hash =
                tokio::time::timeout(HASH_TIMEOUT, client.hash_kv(session.request(pb::HashKvRequest { revision })));
            Some((endpoint.to_string(), hash.await.ok()?.ok()?.into_inner()))
        });
        futures::future::join_all(hashes).await.into_iter().flatten().collect()
    }

    pub async fn snapshot(&self) -> Result<Streaming<pb::SnapshotResponse>, Error> {
        call!(self, HASH_TIMEOUT, MaintenanceClient.snapshot(pb::SnapshotRequest {})).await
    }

    /// A snapshot that includes everything that the source had committed before this call. It needs a quorum.
    pub(crate) async fn linearizable_snapshot(&self) -> Result<Streaming<pb::SnapshotResponse>, Error> {
        let read_first = |session: Arc<Session>| async move {
            KvClient::new(session.channel.clone()).txn(session.request(probe(0, false))).await?;
            MaintenanceClient::new(session.channel.clone()).snapshot(session.request(pb::SnapshotRequest {})).await
        };
        self.call(HASH_TIMEOUT, read_first).await
    }

    /// The source's own standby state. That of etcd is the default.
    pub async fn standby_state(&self) -> Result<StandbyState, Error> {
        match call!(self, CALL_TIMEOUT, StandbyClient.status(StandbyStatusRequest {})).await {
            Err(Error::Unimplemented) => Ok(StandbyState::default()),
            status => Ok(status?.state.unwrap_or_default()),
        }
    }

    /// Returns the number of the source's members, and remembers their client URLs.
    pub async fn list_members(&self) -> Result<usize, Error> {
        let members =
            call!(self, CALL_TIMEOUT, ClusterClient.member_list(pb::MemberListRequest::default())).await?.members;
        let urls =
            members.iter().flat_map(|member| &member.client_ur_ls).filter_map(|url| RegistryEndpoint::from_url(url));
        // These would name this machine.
        let remote = urls.filter(|url| !["localhost", "0.0.0.0", "::"].contains(&url.host.as_str()));
        *self.advertised.lock().unwrap_or_else(PoisonError::into_inner) = remote.collect();
        Ok(members.len())
    }

    /// Starts a watch. Returns its responses, and the session that they arrive on.
    pub async fn watch(
        &self,
        create: &pb::WatchCreateRequest,
    ) -> Result<(Streaming<pb::WatchResponse>, Arc<Session>), Error> {
        let open = |session: Arc<Session>| {
            let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create.clone())) };
            // The watch outlives its request stream. An open request stream would keep it alive after the responses are dropped.
            let requests = session.request(tokio_stream::once(request));
            let mut client = WatchClient::new(session.channel.clone()).max_decoding_message_size(usize::MAX);
            async move { Ok(client.watch(requests).await?.map(|responses| (responses, session))) }
        };
        self.call(CALL_TIMEOUT, open).await
    }
}
