//! A client for all services, and text renderings of responses that can be compared between servers.

use std::fmt::Debug;
use std::time::Duration;

use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::cluster_client::ClusterClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::{self as pb};
use quorate_api::v3electionpb::election_client::ElectionClient;
use quorate_api::v3lockpb::lock_client::LockClient;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

pub use quorate_api::etcdserverpb::request_op::Request as Op;

#[derive(Clone)]
pub struct Client {
    pub kv: KvClient<Channel>,
    pub cluster: ClusterClient<Channel>,
    pub maintenance: MaintenanceClient<Channel>,
    pub auth: AuthClient<Channel>,
    pub lease: LeaseClient<Channel>,
    pub watch: WatchClient<Channel>,
    pub lock: LockClient<Channel>,
    pub election: ElectionClient<Channel>,
}

impl Client {
    pub async fn connect(address: &str) -> Client {
        let endpoint = Endpoint::try_from(format!("http://{address}")).unwrap().timeout(Duration::from_secs(120));
        Client::over(endpoint.connect().await.unwrap())
    }

    pub fn over(channel: Channel) -> Client {
        Client {
            kv: KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX),
            cluster: ClusterClient::new(channel.clone()),
            maintenance: MaintenanceClient::new(channel.clone()),
            auth: AuthClient::new(channel.clone()),
            lease: LeaseClient::new(channel.clone()),
            watch: WatchClient::new(channel.clone()),
            lock: LockClient::new(channel.clone()),
            election: ElectionClient::new(channel),
        }
    }

    pub async fn put(&mut self, key: &str, value: &str) -> pb::PutResponse {
        let request = pb::PutRequest { key: bytes(key), value: bytes(value), ..Default::default() };
        self.kv.put(request).await.unwrap().into_inner()
    }

    pub async fn get(&mut self, key: &str) -> pb::RangeResponse {
        let request = pb::RangeRequest { key: bytes(key), ..Default::default() };
        self.kv.range(request).await.unwrap().into_inner()
    }
}

pub fn bytes(text: &str) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(text.as_bytes())
}

/// Clears the cluster and member IDs, so that two servers can be compared. Revisions and terms stay.
pub trait Blank {
    fn blank(&mut self);
}

macro_rules! blank {
    ($($type:ident),*) => {
        $(impl Blank for pb::$type {
            fn blank(&mut self) {
                if let Some(header) = &mut self.header {
                    assert_ne!((header.cluster_id, header.member_id), (0, 0), "the header identifies the responding member");
                    header.cluster_id = 0;
                    header.member_id = 0;
                }
            }
        })*
    };
}

blank!(
    RangeResponse,
    PutResponse,
    DeleteRangeResponse,
    TxnResponse,
    CompactionResponse,
    HashKvResponse,
    DefragmentResponse,
    DowngradeResponse,
    MoveLeaderResponse,
    AuthStatusResponse,
    AuthenticateResponse,
    AuthEnableResponse,
    AuthDisableResponse,
    AuthUserAddResponse,
    AuthUserGetResponse,
    AuthUserListResponse,
    AuthUserDeleteResponse,
    AuthUserChangePasswordResponse,
    AuthUserGrantRoleResponse,
    AuthUserRevokeRoleResponse,
    AuthRoleAddResponse,
    AuthRoleGetResponse,
    AuthRoleListResponse,
    AuthRoleDeleteResponse,
    AuthRoleGrantPermissionResponse,
    AuthRoleRevokePermissionResponse,
    LeaseGrantResponse,
    LeaseRevokeResponse,
    LeaseTimeToLiveResponse,
    LeaseLeasesResponse
);

impl Blank for pb::RangeStreamResponse {
    fn blank(&mut self) {
        if let Some(response) = &mut self.range_response {
            response.blank();
        }
    }
}

impl Blank for pb::AlarmResponse {
    fn blank(&mut self) {
        if let Some(header) = &mut self.header {
            header.cluster_id = 0;
            header.member_id = 0;
        }
        self.alarms.iter_mut().for_each(|alarm| alarm.member_id = 0);
    }
}

/// Renders a response, or the code and text of an error.
pub fn show<T: Debug + Blank>(result: Result<tonic::Response<T>, Status>) -> String {
    match result {
        Ok(response) => {
            let mut response = response.into_inner();
            response.blank();
            format!("{response:?}")
        }
        Err(status) => show_error(&status),
    }
}

pub fn show_error(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}
