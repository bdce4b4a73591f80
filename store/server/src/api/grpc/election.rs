//! etcd's Election service. The oldest key under an election's name is the leader, and its value is what the leader
//! proclaims.

use std::pin::Pin;

use futures::Stream;
use quorate_api::Error;
use quorate_api::etcdserverpb::ResponseHeader;
use quorate_api::mvccpb::event::EventType;
use quorate_api::v3electionpb::{self as election, election_server};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use super::queues::{Events, Queues, queue_error_status};
use super::request::accept;
use crate::state::call::Call;

pub struct Election {
    queues: Queues,
}

impl Election {
    pub fn new(queues: Queues) -> Election {
        Election { queues }
    }
}

/// The leader key of a request, which is required.
fn require_leader_key(leader: Option<election::LeaderKey>) -> Result<election::LeaderKey, Status> {
    leader.ok_or_else(|| Error::LeaderKeyMissing.into())
}

#[tonic::async_trait]
impl election_server::Election for Election {
    async fn campaign(
        &self,
        request: Request<election::CampaignRequest>,
    ) -> Result<Response<election::CampaignResponse>, Status> {
        let (call, election::CampaignRequest { name, lease, value }) = accept(request);
        let lease = self.queues.session(&call, lease).await.map_err(queue_error_status)?;
        let mut entry = self.queues.enter(&call, &name, lease, Some(value)).await.map_err(queue_error_status)?;
        if self.queues.turn(&call, &name, &mut entry).await?
            && self.queues.confirm(&call, &entry).await.map_err(queue_error_status)?.is_none()
        {
            // The lease expired during the wait, so another candidate leads or will lead.
            entry.keep();
            return Err(Error::ElectionNotLeader.into());
        }
        let (header, rev) = (entry.header, entry.revision);
        let leader = election::LeaderKey { name, key: entry.keep(), rev, lease };
        Ok(Response::new(election::CampaignResponse { header, leader: Some(leader) }))
    }

    async fn proclaim(
        &self,
        request: Request<election::ProclaimRequest>,
    ) -> Result<Response<election::ProclaimResponse>, Status> {
        let (call, election::ProclaimRequest { leader, value }) = accept(request);
        let election::LeaderKey { name: _, key, rev, lease } = require_leader_key(leader)?;
        let lease = self.queues.session(&call, lease).await.map_err(queue_error_status)?;
        match self.queues.proclaim(&call, &key, rev, lease, value).await.map_err(queue_error_status)? {
            None => Err(Error::ElectionNotLeader.into()),
            header => Ok(Response::new(election::ProclaimResponse { header })),
        }
    }

    async fn leader(
        &self,
        request: Request<election::LeaderRequest>,
    ) -> Result<Response<election::LeaderResponse>, Status> {
        let (call, request) = accept(request);
        let name = request.name;
        self.queues.primary().linearizable(&call).await.map_err(queue_error_status)?;
        let user = self.queues.authorize(&call, &name).await.map_err(queue_error_status)?;
        match self.queues.oldest(&call, &user, &name).await.map_err(queue_error_status)? {
            (_, None) => Err(Error::ElectionNoLeader.into()),
            (revision, kv) => {
                let header = Some(self.queues.store().header(revision));
                Ok(Response::new(election::LeaderResponse { header, kv }))
            }
        }
    }

    type ObserveStream = Pin<Box<dyn Stream<Item = Result<election::LeaderResponse, Status>> + Send>>;

    async fn observe(
        &self,
        request: Request<election::LeaderRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let metadata = request.metadata().clone();
        let (call, request) = accept(request);
        self.queues.primary().linearizable(&call).await.map_err(queue_error_status)?;
        let (queues, name) = (self.queues.clone(), request.name);
        let observer = Observer { queues, name, metadata, call: call.detached(), user: None, leader: None };
        let leaders = futures::stream::unfold(Some(observer), |observer| async {
            let mut observer = observer?;
            let next = observer.next().await;
            let continues = next.is_ok();
            Some((next, continues.then_some(observer)))
        });
        Ok(Response::new(Box::pin(leaders)))
    }

    async fn resign(
        &self,
        request: Request<election::ResignRequest>,
    ) -> Result<Response<election::ResignResponse>, Status> {
        let (call, request) = accept(request);
        let election::LeaderKey { key, rev, .. } = require_leader_key(request.leader)?;
        let header = self.queues.leave(&call, &key, rev).await.map_err(queue_error_status)?;
        Ok(Response::new(election::ResignResponse { header }))
    }
}

/// Streams each leader and its proclamations. A very short-lived leader may be skipped, but the latest one never is.
struct Observer {
    queues: Queues,
    name: bytes::Bytes,
    metadata: MetadataMap,
    call: Call,
    /// The observing user; `None` before the first lookup. It is kept because the token may expire before the next
    /// leader is elected.
    user: Option<String>,
    /// Events on the key of the last reported leader.
    leader: Option<Events>,
}

impl Observer {
    async fn next(&mut self) -> Result<election::LeaderResponse, Status> {
        loop {
            let Some(events) = &mut self.leader else { return self.elected().await };
            match events.next().await? {
                Some((header, event)) if event.r#type() == EventType::Put => {
                    return Ok(election::LeaderResponse { header, kv: event.kv });
                }
                // The key no longer leads, or its state is unknown.
                _ => self.leader = None,
            }
        }
    }

    /// Returns the leader, waiting until there is one. A client without permission to read its key gets an error; etcd
    /// ends the stream without one.
    async fn elected(&mut self) -> Result<election::LeaderResponse, Status> {
        let call = &self.call;
        let user = match self.user.take() {
            Some(user) => user,
            None => self.queues.authorize(call, &self.name).await?,
        };
        let user = &*self.user.insert(user);
        loop {
            let (revision, found) = self.queues.oldest(call, user, &self.name).await?;
            let (header, kv) = match found {
                Some(kv) => (self.queues.store().header(revision), kv),
                None => {
                    let mut events = self.queues.watch_all(call, user, &self.name, revision + 1, &self.metadata);
                    let Some((header, event)) = events.next().await? else { continue };
                    let Some(kv) = event.kv else { continue };
                    (ResponseHeader { revision: kv.mod_revision, ..header.unwrap_or_default() }, kv)
                }
            };
            self.leader = Some(self.queues.watch_one(call, user, kv.key.clone(), header.revision + 1, &self.metadata));
            return Ok(election::LeaderResponse { header: Some(header), kv: Some(kv) });
        }
    }
}
