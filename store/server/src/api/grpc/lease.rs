//! The Lease service. Grants and revocations are replicated; keep-alives and remaining TTLs are served from the
//! leader's memory.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use quorate_api::Error;
use quorate_api::etcdserverpb as pb;
use quorate_core::apply::{attached_keys, each_attached};
use quorate_core::command::Request as Command;
use quorate_core::lease::effective_ttl_s;
use tonic::{Request, Response, Status, Streaming};

use super::memory::Read;
use super::read_pool::ReadPool;
use super::renewals::{Leases, Renewals};
use super::request::accept;
use super::{leader_loss, memory};
use crate::standby::Primary;
use crate::state::call::Call;
use crate::state::lease::TimeToLive;
use crate::state::store::{ReadView, Store};

#[derive(Clone)]
pub struct Lease {
    store: Store,
    primary: Primary,
    read_pool: ReadPool,
}

impl Lease {
    pub fn new(primary: Primary) -> Lease {
        Lease { store: primary.store().clone(), primary, read_pool: ReadPool::new() }
    }

    /// Returns these leases, or an error if the caller may not read one of the keys that are attached to them.
    async fn permitted(&self, call: &Call, leases: Vec<i64>) -> Result<Vec<i64>, Error> {
        let Some((auth, caller)) = self.store.permissions(call).limited_reader().await? else { return Ok(leases) };
        let check = move |view: &ReadView| {
            let mut outcome = Ok(());
            for lease in &leases {
                each_attached(view, *lease, &[], |key| {
                    outcome = auth.permit_read(&caller, key, &[]);
                    Ok(outcome.is_ok())
                })?;
                if outcome.is_err() {
                    break;
                }
            }
            Ok(outcome.map(|()| leases.clone()))
        };
        self.read_pool.walk(&self.store, call, check).await?
    }
}

/// This member's response header, with the revision at which the command was applied.
fn header(store: &Store, applied: Option<pb::ResponseHeader>) -> Option<pb::ResponseHeader> {
    Some(store.header(applied.map_or(0, |header| header.revision)))
}

/// Grants a lease. An ID of 0 is replaced with a random one.
///
/// # Errors
/// The errors of any proposal, or the ID is in use.
pub(super) async fn grant(
    primary: &Primary,
    call: &Call,
    request: pb::LeaseGrantRequest,
) -> Result<pb::LeaseGrantResponse, Error> {
    let pb::LeaseGrantRequest { ttl, id } = request;
    let store = primary.store();
    let minimum_s = store.lessor().minimum_ttl_s();
    // A TTL that is too large is rejected at apply time, so that errors caused by alarms take precedence.
    let ttl = effective_ttl_s(ttl, minimum_s).unwrap_or(ttl);
    let id = if id == 0 { rand::random_range(1..=i64::MAX) } else { id };
    match primary.propose(call, Command::LeaseGrant(pb::LeaseGrantRequest { ttl, id })).await? {
        quorate_core::apply::Response::LeaseGrant(granted) => {
            Ok(pb::LeaseGrantResponse { header: header(store, granted.header), ..granted })
        }
        other => unreachable!("unexpected response to a lease grant: {other:?}"),
    }
}

fn unexpected(response: &quorate_core::apply::Response) -> Status {
    Status::internal(format!("unexpected response to a lease command: {response:?}; please report this as a bug"))
}

#[tonic::async_trait]
impl pb::lease_server::Lease for Lease {
    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        let (call, request) = accept(request);
        Ok(Response::new(grant(&self.primary, &call, request).await?))
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        let (call, request) = accept(request);
        let command = Command::LeaseRevoke { id: request.id, expiry: None };
        match self.primary.propose(&call, command).await? {
            quorate_core::apply::Response::LeaseRevoke(revoked) => {
                Ok(Response::new(pb::LeaseRevokeResponse { header: header(&self.store, revoked.header) }))
            }
            other => Err(unexpected(&other)),
        }
    }

    type LeaseKeepAliveStream = Renewals<Leases>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let store = &self.store;
        let lost = leader_loss::lost(store.clone(), request.metadata(), false);
        let (call, requests) = accept(request);
        let ended = {
            let lessor = store.lessor().clone();
            async move {
                tokio::select! {
                    status = lost => status,
                    // Go clients fail over after this error; "no leader" would end the keep-alives of clients that
                    // require a leader.
                    () = lessor.stopped() => Error::Stopped.into(),
                }
            }
        };
        let failures = store.metrics().streams.keep_alive_receive.clone();
        let requests = requests.inspect_err(move |error| {
            tracing::warn!(%error, "failed to receive lease keepalive request from gRPC stream");
            failures.inc();
        });
        let requests = requests.map_ok(|request| request.id).boxed();
        let leases = Leases { primary: self.primary.clone(), call: Arc::new(call.detached()) };
        Ok(Response::new(Renewals::new(leases, requests, Box::pin(ended))))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        let (call, pb::LeaseTimeToLiveRequest { id, keys }) = accept(request);
        self.store.permissions(&call).require_user().await?;
        let TimeToLive { ttl_seconds, granted_seconds, .. } = self.primary.time_to_live(&call, id).await?;
        let found = if keys && ttl_seconds >= 0 {
            self.primary.linearizable(&call).await?;
            // There may be any number of attached keys.
            self.read_pool.read(&self.store, &call, move |view| attached_keys(view, id)).await?
        } else {
            Read::new(Vec::new(), None)
        };
        self.store.permissions(&call).permit_keys(&found.value).await?;
        let header = Some(self.store.header(0));
        let (ttl, granted_ttl) = (ttl_seconds, granted_seconds);
        let response = found.map(|keys| pb::LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys });
        Ok(memory::respond(self.store.budget(), call.share(), response))
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        let (call, _) = accept(request);
        self.store.reader(&call).catch_up_with_followers().await;
        let leases = self.permitted(&call, self.primary.leases(&call).await?).await?;
        let leases = leases.into_iter().map(|id| pb::LeaseStatus { id }).collect();
        Ok(Response::new(pb::LeaseLeasesResponse { header: Some(self.store.header(0)), leases }))
    }
}
