//! A connection to one process of another cluster. It never reconnects, so what was verified through it stays true.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_api::Error as ApiError;
use quorate_api::admin::fence_change::Kind as FenceKind;
use quorate_api::admin::standby_client::StandbyClient;
use quorate_api::admin::{ClusterInfo, DescribeRequest, Epoch, FenceChange, NewestEpochRequest, StandbyStatusRequest};
use quorate_api::error::innermost;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::cluster_client::ClusterClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{self as pb, request_op, response_op};
use quorate_api::mvccpb::KeyValue;
use quorate_core::integrity::corrupt;
use quorate_core::log::MemberId;
use quorate_core::standby;
use tokio::sync::OnceCell;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::config::{RegistryEndpoint, RegistryUser};
use crate::net::remote::Dialer;
use crate::state::serving::Rejection;

pub(super) const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long connecting and logging in may take. Checking a password is slow on purpose.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The ping interval and timeout. etcd closes a connection that pings more often than every 5 s.
pub(super) const KEEPALIVE: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(5));
/// Longer than etcd's own request timeout with default flags.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A member of the source that does not report its revision within this time is abandoned.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// HashKV reads etcd's whole database.
pub(super) const HASH_TIMEOUT: Duration = Duration::from_secs(600);

/// Why a call to the source failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request had no effect.
    #[error("cannot reach the source: {0}")]
    Unreachable(String),
    /// The request may have had an effect.
    #[error("the source did not respond: {0}")]
    Lost(String),
    #[error(
        "the source denies access ({0}): set --standby-user and --standby-password, or --standby-cert, to a user with the root role"
    )]
    Denied(ApiError),
    #[error("the source does not support this call")]
    Unimplemented,
    /// The request had no effect. The source may be a standby that reports this of its own source.
    #[error("another standby has fenced the source: use the promoted cluster")]
    Superseded,
    #[error("the source returned an error: {0}")]
    Api(ApiError),
}

impl Error {
    /// Whether the next call needs another session.
    pub(super) fn ends_session(&self) -> bool {
        matches!(self, Error::Unreachable(_) | Error::Lost(_) | Error::Denied(_))
    }

    pub fn of(status: &Status) -> Error {
        let causes = std::iter::successors(std::error::Error::source(status), |error| error.source());
        if causes.clone().any(|cause| cause.is::<tonic::ConnectError>()) {
            return Error::Unreachable(innermost(status));
        }
        match ApiError::from_message(status.message()) {
            error @ (ApiError::NoLeader | ApiError::NoConnection | ApiError::NotSupportedForLearner) => {
                Error::Unreachable(error.to_string())
            }
            error @ (ApiError::AuthFailed
            | ApiError::UserEmpty
            | ApiError::PermissionDenied
            | ApiError::InvalidAuthToken
            | ApiError::AuthOldRevision) => Error::Denied(error),
            error if [Rejection::Superseded, Rejection::Replaced].map(ApiError::from).contains(&error) => {
                Error::Superseded
            }
            _ if causes.count() > 0 => Error::Lost(innermost(status)),
            error if matches!(status.code(), Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded) => {
                Error::Lost(error.to_string())
            }
            _ if status.code() == Code::Unimplemented => Error::Unimplemented,
            error => Error::Api(error),
        }
    }
}

/// Waits for the response to a call.
pub(super) async fn within<T>(
    timeout: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Error> {
    match tokio::time::timeout(timeout, call).await {
        Ok(result) => result.map(Response::into_inner).map_err(|status| Error::of(&status)),
        Err(_) => Err(Error::Lost(format!("timeout after {} s", timeout.as_secs()))),
    }
}

/// The future is boxed, because every caller up to the leader's task would otherwise hold it. The source limits the sizes of its responses.
macro_rules! call {
    ($session:expr, $timeout:expr, $client:ident.$method:ident($request:expr)) => {{
        let mut client = $client::new($session.channel.clone()).max_decoding_message_size(usize::MAX);
        within($timeout, Box::pin(client.$method($session.request($request)))).await
    }};
}

pub(super) fn revision_of(header: Option<pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

/// A transaction that reads nothing.
pub(super) fn probe(revision: i64, serializable: bool) -> pb::TxnRequest {
    txn(pb::RangeRequest { key: "\0".into(), count_only: true, revision, serializable, ..Default::default() })
}

fn txn(range: pb::RangeRequest) -> pb::TxnRequest {
    let success = vec![pb::RequestOp { request: Some(request_op::Request::RequestRange(range)) }];
    pb::TxnRequest { success, ..Default::default() }
}

/// The ids of the standbys' fences among the alarms in a status.
pub(super) fn fences(status: &pb::StatusResponse) -> impl Iterator<Item = MemberId> {
    let corrupt_member = |error: &String| {
        let id = error.split_once("memberID:").filter(|_| error.contains("CORRUPT"))?.1;
        id.split_whitespace().next()?.parse().ok()
    };
    status.errors.iter().filter_map(corrupt_member).filter(|id| standby::is_fence_id(*id))
}

/// Asks an endpoint for its newest epoch, without logging in.
pub(super) async fn newest_epoch(dialer: &Dialer, endpoint: &RegistryEndpoint) -> Result<Epoch, Error> {
    let channel = dialer.connection(endpoint, DIAL_TIMEOUT, KEEPALIVE).await;
    let mut client = StandbyClient::new(channel.map_err(|error| Error::Unreachable(innermost(&error)))?);
    within(PROBE_TIMEOUT, client.newest_epoch(NewestEpochRequest {})).await
}

#[derive(Debug)]
pub struct Session {
    pub channel: Channel,
    pub token: Option<MetadataValue<Ascii>>,
    pub cluster_id: u64,
    /// Set once this member has found no sign of another history.
    pub checked: OnceCell<()>,
    /// Set once the process is known to lack the Standby service.
    is_etcd: AtomicBool,
}

impl Session {
    /// Connects and logs in. The caller sets a timeout.
    pub async fn open(
        dialer: &Dialer,
        endpoint: &RegistryEndpoint,
        user: Option<&RegistryUser>,
    ) -> Result<Session, Error> {
        let channel = dialer.connection(endpoint, DIAL_TIMEOUT, KEEPALIVE).await;
        let channel = channel.map_err(|error| Error::Unreachable(innermost(&error)))?;
        let mut session =
            Session { channel, token: None, cluster_id: 0, checked: OnceCell::new(), is_etcd: AtomicBool::new(false) };
        if let Some(RegistryUser { name, password }) = user.cloned() {
            session.token = match call!(
                session,
                CONNECT_TIMEOUT,
                AuthClient.authenticate(pb::AuthenticateRequest { name, password })
            ) {
                Err(Error::Api(ApiError::AuthNotEnabled)) => None,
                response => response?.token.parse().ok(),
            };
        }
        let status = session.status().await?;
        session.cluster_id = status.header.map_or(0, |header| header.cluster_id);
        if status.is_learner { Err(Error::Unreachable("it is a learner".to_owned())) } else { Ok(session) }
    }

    /// A request that a member without a leader rejects, instead of letting it time out.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        request.metadata_mut().insert(quorate_v2::layout::ALL_KEYS, MetadataValue::from_static("true"));
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    pub async fn status(&self) -> Result<pb::StatusResponse, Error> {
        call!(self, PROBE_TIMEOUT, MaintenanceClient.status(pb::StatusRequest {}))
    }

    /// The client URLs of the members, by their IDs, as this member knows them.
    pub(super) async fn members(&self) -> Result<BTreeMap<MemberId, Vec<String>>, Error> {
        let listed = call!(self, PROBE_TIMEOUT, ClusterClient.member_list(pb::MemberListRequest::default()))?;
        Ok(listed.members.into_iter().map(|member| (member.id, member.client_ur_ls)).collect())
    }

    /// Whether the process of an earlier session still runs, and has the same leader. The cluster was then not restored in between.
    pub async fn continues(&self, earlier: &Session) -> bool {
        // The earlier token may have expired.
        let mut client = MaintenanceClient::new(earlier.channel.clone());
        let theirs = within(PROBE_TIMEOUT / 3, Box::pin(client.status(self.request(pb::StatusRequest {}))));
        matches!(futures::join!(self.status(), theirs), (Ok(ours), Ok(theirs))
            if self.cluster_id == earlier.cluster_id && ours.leader != 0 && (ours.leader, ours.raft_term) == (theirs.leader, theirs.raft_term))
    }

    /// `None` for etcd and for earlier versions.
    pub async fn describe(&self, request: DescribeRequest) -> Result<Option<ClusterInfo>, Error> {
        if self.is_etcd.load(Ordering::Relaxed) {
            return Ok(None);
        }
        unless_unimplemented(call!(self, PROBE_TIMEOUT, StandbyClient.describe(request)))
    }

    /// Like `describe`, for any cluster. The revision and the fences of an etcd may be stale.
    pub async fn cluster_info(&self) -> Result<ClusterInfo, Error> {
        if let Some(info) = self.describe(DescribeRequest::default()).await? {
            return Ok(info);
        }
        // The alarms are read first: a cluster that becomes a standby in between must not look like a primary without its fence.
        let status = self.status().await?;
        let standby = match self.is_etcd.load(Ordering::Relaxed) {
            true => None,
            false => unless_unimplemented(call!(self, CALL_TIMEOUT, StandbyClient.status(StandbyStatusRequest {})))?,
        };
        self.is_etcd.store(standby.is_none(), Ordering::Relaxed);
        let (state, revision) = (standby.and_then(|standby| standby.state), revision_of(status.header));
        Ok(ClusterInfo {
            cluster_id: self.cluster_id,
            state,
            revision,
            fences: fences(&status).collect(),
            ..Default::default()
        })
    }

    /// Returns the cluster's revision, or `None` if only an alarm can fence it.
    pub async fn change_fence(&self, change: FenceKind) -> Result<Option<i64>, Error> {
        let response = call!(self, CALL_TIMEOUT, StandbyClient.fence(FenceChange { kind: Some(change) }));
        Ok(unless_unimplemented(response)?.map(|response| response.revision))
    }

    /// Like the fences of `cluster_info`, but read through Raft.
    pub async fn current_fences(&self) -> Result<Vec<MemberId>, Error> {
        let alarms = call!(self, CALL_TIMEOUT, MaintenanceClient.alarm(pb::AlarmRequest::default()))?.alarms;
        Ok(alarms.iter().map(|alarm| alarm.member_id).filter(|id| standby::is_fence_id(*id)).collect())
    }

    pub async fn set_alarm(&self, id: MemberId, raised: bool) -> Result<(), Error> {
        call!(self, CALL_TIMEOUT, MaintenanceClient.alarm(corrupt(id, raised))).map(drop)
    }

    /// Whether a write would be applied. No lease has the id 0, so revoking it changes nothing.
    pub async fn applies_writes(&self) -> Result<bool, Error> {
        match call!(self, CALL_TIMEOUT, LeaseClient.lease_revoke(pb::LeaseRevokeRequest { id: 0 })) {
            Err(Error::Api(ApiError::Corrupt)) => Ok(false),
            Ok(_) | Err(Error::Api(ApiError::LeaseNotFound)) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// The revision, read linearizably.
    pub async fn revision(&self) -> Result<i64, Error> {
        Ok(revision_of(call!(self, PROBE_TIMEOUT, KvClient.txn(probe(0, false)))?.header))
    }

    /// Fails with `Compacted` if the history starts after this revision.
    pub async fn read_at(&self, revision: i64) -> Result<(), Error> {
        call!(self, PROBE_TIMEOUT, KvClient.txn(probe(revision, true))).map(drop)
    }

    /// A serializable read.
    pub async fn read(&self, range: pb::RangeRequest) -> Result<Vec<KeyValue>, Error> {
        match call!(self, CALL_TIMEOUT, KvClient.txn(txn(pb::RangeRequest { serializable: true, ..range })))?
            .responses
            .pop()
        {
            Some(pb::ResponseOp { response: Some(response_op::Response::ResponseRange(range)) }) => Ok(range.kvs),
            _ => Err(Error::Lost("its response is incomplete".to_owned())),
        }
    }

    pub async fn hash_kv(&self, revision: i64) -> Result<pb::HashKvResponse, Error> {
        call!(self, HASH_TIMEOUT, MaintenanceClient.hash_kv(pb::HashKvRequest { revision }))
    }

    pub async fn snapshot(&self) -> Result<Streaming<pb::SnapshotResponse>, Error> {
        call!(self, HASH_TIMEOUT, MaintenanceClient.snapshot(pb::SnapshotRequest {}))
    }

    pub async fn watch(&self, create: pb::WatchCreateRequest) -> Result<Streaming<pb::WatchResponse>, Error> {
        // The watch outlives its request stream. An open request stream would keep it alive after the responses are dropped.
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        call!(self, CALL_TIMEOUT, WatchClient.watch(tokio_stream::once(request)))
    }
}

fn unless_unimplemented<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Unimplemented) => Ok(None),
        result => result.map(Some),
    }
}
