//! Serves etcd's peer routes outside `/raft`, and the promise that finalizing needs.
//!
//! Invariant: no route responds with 403 or 410, on which etcd exits, and only a lease or a member that does not exist causes a 404.

use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, request};
use http_body_util::{BodyExt as _, Limited};
use prost::Message as _;
use quorate_api::{Error as ApiError, etcdserverpb as pb, leasepb};
use quorate_core::membership::Change;
use quorate_etcd::formats::MemberJson;
use quorate_etcd::release::Versions;
use quorate_etcd::transport::{Body, Identity, body};

use super::{hashes, versions};
use crate::peer::Promise;
use crate::state::auth::Credentials;
use crate::state::call::Call;
use crate::state::store::Store;

/// As in etcd.
const REQUEST_BYTES_MAX: usize = 64 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A status and its text.
type Rejection = (StatusCode, String);

fn bad_request(error: impl ToString) -> Rejection {
    (StatusCode::BAD_REQUEST, error.to_string())
}

fn unavailable(error: impl ToString) -> Rejection {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

fn json(value: &impl serde::Serialize) -> Result<Vec<u8>, Rejection> {
    serde_json::to_vec(value).map_err(unavailable)
}

pub(super) struct Routes {
    pub store: Store,
    pub identity: Identity,
}

impl Routes {
    pub async fn serve(&self, request: Request<Body>) -> Response<Body> {
        let (status, content) = match self.route(request).await {
            Ok(content) => (StatusCode::OK, content),
            Err((status, text)) => (status, (text + "\n").into_bytes()),
        };
        let mut response = Response::new(body(content));
        (*response.status_mut(), *response.headers_mut()) = (status, self.identity.headers());
        response
    }

    async fn route(&self, request: Request<Body>) -> Result<Vec<u8>, Rejection> {
        let (request, content) = request.into_parts();
        if self.identity.is_other_cluster(&request.headers) {
            return Err((StatusCode::PRECONDITION_FAILED, "cluster ID mismatch".to_owned()));
        }
        let content = tokio::time::timeout(REQUEST_TIMEOUT, Limited::new(content, REQUEST_BYTES_MAX).collect()).await;
        let content = content.map_err(bad_request)?.map_err(bad_request)?.to_bytes();
        let (status, segments) = (self.store.status(), request.uri.path().split('/').skip(1).collect::<Vec<_>>());
        match (&request.method, &segments[..]) {
            (&Method::POST, ["leases"]) => self.renew(content).await,
            (&Method::POST, ["leases", "internal"]) => self.time_to_live(content).await,
            (&Method::POST, ["members", "promote", id]) => self.promote(&request, id).await,
            // A starting member must not take this one for a member of a mixed cluster.
            _ if status.feature_level > 0 || !self.store.peers().is_mixed() => {
                Err(unavailable("the cluster is finalized"))
            }
            (&Method::GET, ["version"]) => {
                let cluster = status.mixed_cluster_version().unwrap_or("not_decided").to_owned();
                let quorate = Some(versions::own(&self.store));
                json(&Versions { server: self.identity.version.to_string(), cluster, quorate })
            }
            (&Method::GET, ["members"]) => self.members(),
            (&Method::GET, ["members", "hashkv"]) => {
                let hashes::Query { revision } = serde_json::from_slice(&content).map_err(bad_request)?;
                if revision == 0 {
                    // etcd's leader asks for it only after a compaction at revision 0, and would raise an alarm for the current hash.
                    return Err(bad_request(quorate_api::Error::Compacted));
                }
                json(&hashes::own(&self.store, revision).await.map_err(bad_request)?)
            }
            (&Method::GET, ["downgrade", "enabled"]) => json(&status.mixed_downgrade_target().is_some()),
            (&Method::POST, ["quorate", "promise", rest @ ..]) if self.identity.is_receiver(&request.headers) => {
                let mode = if rest.is_empty() { Promise::Store } else { Promise::Check };
                self.store.peers().promise(mode).await.map(|()| Vec::new()).map_err(unavailable)
            }
            _ => Err(bad_request("unknown route")),
        }
    }

    fn members(&self) -> Result<Vec<u8>, Rejection> {
        json(&self.store.peers().local().membership.load().members().map(MemberJson::from).collect::<Vec<_>>())
    }

    async fn renew(&self, content: Bytes) -> Result<Vec<u8>, Rejection> {
        let pb::LeaseKeepAliveRequest { id } = pb::LeaseKeepAliveRequest::decode(content).map_err(bad_request)?;
        match self.store.lessor().keep_alive_here(&self.store, id).await.map_err(unavailable)? {
            0 => Err((StatusCode::NOT_FOUND, "lease not found".to_owned())),
            ttl => Ok(pb::LeaseKeepAliveResponse { header: None, id, ttl }.encode_to_vec()),
        }
    }

    async fn time_to_live(&self, content: Bytes) -> Result<Vec<u8>, Rejection> {
        let request = leasepb::LeaseInternalRequest::decode(content).map_err(bad_request)?;
        let pb::LeaseTimeToLiveRequest { id, keys } = request.lease_time_to_live_request.unwrap_or_default();
        let lease = self.store.lessor().time_to_live_here(&self.store, id, keys).await.map_err(unavailable)?;
        if lease.ttl_seconds < 0 {
            return Err((StatusCode::NOT_FOUND, "lease not found".to_owned()));
        }
        // etcd fills in the header, and panics without one.
        let (header, ttl, granted_ttl) =
            (Some(pb::ResponseHeader::default()), lease.ttl_seconds, lease.granted_seconds);
        let response = pb::LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys: lease.keys };
        Ok(leasepb::LeaseInternalResponse { lease_time_to_live_response: Some(response) }.encode_to_vec())
    }

    /// etcd recognizes the texts of 412.
    async fn promote(&self, request: &request::Parts, id: &str) -> Result<Vec<u8>, Rejection> {
        let id = id.parse().map_err(bad_request)?;
        let call = Call {
            credentials: Credentials::of_call(request).unwrap_or(Credentials::NONE),
            ..Call::internal().clone()
        };
        let promoted = async {
            self.store.reader(&call).confirm_leadership().await?;
            self.store.permissions(&call).require_root().await?;
            self.store.cluster(&call).change_membership(Change::Promote(id)).await
        };
        match promoted.await {
            Ok(_) => self.members(),
            Err(error @ ApiError::MemberNotFound) => Err((StatusCode::NOT_FOUND, error.to_string())),
            Err(error @ ApiError::LearnerNotReady) => Err((StatusCode::PRECONDITION_FAILED, error.to_string())),
            Err(ApiError::MemberNotLearner) => {
                Err((StatusCode::PRECONDITION_FAILED, "membership: can only promote a learner member".to_owned()))
            }
            Err(error) => Err(unavailable(error)),
        }
    }
}
