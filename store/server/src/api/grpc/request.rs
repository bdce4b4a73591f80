//! How a handler receives a request: with its [`Call`], and with its ranges limited to the keys that the call may see.
//!
//! While `--enable-v2` is set, the keys that store v2 data are kept out of v3 clients' open-ended ranges. A handler gets the `Call`
//! only from [`accept`], which does not compile until the message has declared its ranges here.

use bytes::Bytes;
use quorate_api::etcdserverpb::request_op::Request as Op;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::{admin, etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use quorate_v2::layout::exclude;

use crate::state::call::Call;

/// Splits a request that the router has passed to a generated service. Any other request is anonymous.
pub(crate) fn accept<T: Ranges>(mut request: tonic::Request<T>) -> (Call, T) {
    let call = request.extensions_mut().remove().unwrap_or_else(|| Call::of_connection(None));
    let message = request.into_inner().visible_to(&call);
    (call, message)
}

/// The key and range end for the visible keys with a prefix.
pub(super) fn prefix_range(call: &Call, prefix: &Bytes) -> (Bytes, Bytes) {
    let zero = Bytes::from_static(&[0]);
    let end =
        prefix.iter().rposition(|byte| *byte < u8::MAX).map(|last| [&prefix[..last], &[prefix[last] + 1]].concat());
    let key = if prefix.is_empty() { zero.clone() } else { prefix.clone() };
    let range =
        pb::RangeRequest { key, range_end: end.map_or(zero, Bytes::from), ..Default::default() }.visible_to(call);
    (range.key, range.range_end)
}

/// A request message, which may contain key ranges.
pub(crate) trait Ranges: Sized {
    fn exclude_v2_keys(&mut self);

    fn visible_to(mut self, call: &Call) -> Self {
        if call.hides_v2_keys {
            self.exclude_v2_keys();
        }
        self
    }
}

/// The decoder limits the nesting.
impl Ranges for pb::TxnRequest {
    fn exclude_v2_keys(&mut self) {
        self.compare.iter_mut().for_each(Ranges::exclude_v2_keys);
        for op in self.success.iter_mut().chain(&mut self.failure) {
            match &mut op.request {
                Some(Op::RequestRange(range)) => range.exclude_v2_keys(),
                Some(Op::RequestDeleteRange(delete)) => delete.exclude_v2_keys(),
                Some(Op::RequestTxn(nested)) => nested.exclude_v2_keys(),
                Some(Op::RequestPut(_)) | None => {}
            }
        }
    }
}

impl Ranges for pb::WatchRequest {
    fn exclude_v2_keys(&mut self) {
        if let Some(RequestUnion::CreateRequest(create)) = &mut self.request_union {
            create.exclude_v2_keys();
        }
    }
}

macro_rules! ranges {
    (one: $($one:ty),*; none: $($none:ty),*;) => {
        $(impl Ranges for $one {
            fn exclude_v2_keys(&mut self) {
                exclude(&self.key, &mut self.range_end);
            }
        })*
        $(impl Ranges for $none {
            fn exclude_v2_keys(&mut self) {}
        })*
    };
}

ranges! {
    one: pb::RangeRequest, pb::DeleteRangeRequest, pb::Compare, pb::WatchCreateRequest, admin::LogRequest, admin::DiffRequest;
    none: admin::AttachRequest, admin::DescribeRequest, admin::DetachRequest, admin::FenceChange, admin::RejoinRequest,
        admin::Attempt, admin::BrowseRequest, admin::ChangeMembershipRequest, admin::CompactRequest,
        admin::ConfigurationRequest, admin::DisarmRequest, admin::HandOverRequest, admin::HistoryStatusRequest,
        admin::PromoteRequest, admin::PurgeRequest, admin::AncestryRequest, admin::ReadableRequest, admin::ReadChangesRequest,
        admin::ReadStateRequest, admin::RevisionAtRequest, admin::ServeClientsRequest, admin::SetAuthRequest, admin::SizesRequest,
        admin::StandbyStatusRequest, election::CampaignRequest, election::LeaderRequest, election::ProclaimRequest,
        election::ResignRequest, lock::LockRequest, lock::UnlockRequest, pb::AlarmRequest, pb::AuthDisableRequest,
        pb::AuthEnableRequest, pb::AuthRoleAddRequest, pb::AuthRoleDeleteRequest, pb::AuthRoleGetRequest,
        pb::AuthRoleGrantPermissionRequest, pb::AuthRoleListRequest, pb::AuthRoleRevokePermissionRequest,
        pb::AuthStatusRequest, pb::AuthUserAddRequest, pb::AuthUserChangePasswordRequest, pb::AuthUserDeleteRequest,
        pb::AuthUserGetRequest, pb::AuthUserGrantRoleRequest, pb::AuthUserListRequest, pb::AuthUserRevokeRoleRequest,
        pb::AuthenticateRequest, pb::CompactionRequest, pb::DowngradeRequest, pb::HashKvRequest, pb::HashRequest,
        pb::LeaseGrantRequest, pb::LeaseLeasesRequest, pb::LeaseRevokeRequest, pb::LeaseTimeToLiveRequest,
        pb::MemberAddRequest, pb::MemberListRequest, pb::MemberPromoteRequest, pb::MemberRemoveRequest,
        pb::MemberUpdateRequest, pb::MoveLeaderRequest, pb::PutRequest, pb::SnapshotRequest,
        tonic::Streaming<pb::LeaseKeepAliveRequest>;
}
