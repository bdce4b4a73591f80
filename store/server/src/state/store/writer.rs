//! Writes: proposes a command to Raft, and waits until this member has applied it.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::task::Poll;

use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb::{self as pb, request_op::Request as Op};
use quorate_core::apply::{EtcdState, Response};
use quorate_core::auth::Caller;
use quorate_core::command::{self, Command, CommandId, Origin, Request};
use quorate_core::node::{Payload, Proposal};
use quorate_core::{feature, mvcc};

use super::{Begun, Identity, Status, Store};
use crate::peer::inbox::Offered;
use crate::state::call::Call;
use crate::state::serving::Operation;
use crate::telemetry::write_traces::TracedWrite;

/// Writes to this cluster's log for one call.
#[derive(Clone, Copy)]
pub(crate) struct Writer<'a> {
    pub(super) store: &'a Store,
    pub(super) call: &'a Call,
}

/// Who waits for a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Proposer {
    Client,
    Member,
}

impl Writer<'_> {
    /// Replicates a command for the call's client, and waits until this member has applied it. The command
    /// takes effect at most once, and is never proposed after the caller has stopped waiting. Once handed to raft it may still take
    /// effect, so the outcome is unknown after a timeout.
    ///
    /// # Errors
    /// The command failed, was denied or is too large, there are too many requests or no space, or it timed out.
    pub async fn propose(self, request: Request) -> Result<Response, ApiError> {
        let caller = self.admit(&request).await?;
        self.ensure_quota(&request).await?;
        if let Request::Txn(txn) = &request
            && self.store.status_ref().etcd.as_ref().is_some_and(EtcdState::is_before_3_7)
        {
            Box::pin(self.ensure_revisions_exist(txn)).await?;
        }
        self.propose_for(caller, request).await
    }

    /// Rejects a transaction whose current branch reads a compacted or future revision, because etcd 3.6 would apply its writes anyway.
    async fn ensure_revisions_exist(self, txn: &pb::TxnRequest) -> Result<(), ApiError> {
        let probe = |op: &pb::RequestOp| match &op.request {
            Some(Op::RequestRange(range)) if range.revision != 0 => {
                let (key, revision) = (range.key.clone(), range.revision);
                let range = pb::RangeRequest { key, revision, count_only: true, ..Default::default() };
                Some(pb::RequestOp { request: Some(Op::RequestRange(range)) })
            }
            _ => None,
        };
        let [success, failure] =
            [&txn.success, &txn.failure].map(|ops| ops.iter().filter_map(probe).collect::<Vec<_>>());
        if success.is_empty() && failure.is_empty() {
            return Ok(());
        }
        let (reader, probes) =
            (self.store.reader(self.call), pb::TxnRequest { compare: txn.compare.clone(), success, failure });
        reader.linearizable().await?;
        let view = reader.served_view()?;
        let read = tokio::task::spawn_blocking(move || mvcc::txn_read(&*view, &view.state, &probes)).await;
        read.map_err(|_| ApiError::Stopped)?.map(drop).map_err(|error| self.store.health().client_error(error))
    }

    /// Returns the caller, if it may make this write and this member would learn the result.
    pub async fn admit(self, request: &Request) -> Result<Caller, ApiError> {
        // Checked again when the proposal is registered. Here it spares the client a wait for permissions or the quota.
        self.store.serving_state().check(Operation::Write)?;
        self.store.permissions(self.call).authorize(request).await
    }

    /// Like `propose`, but permissions and the quota are checked only when the command is applied.
    pub fn propose_for(self, caller: Caller, request: Request) -> impl Future<Output = Result<Response, ApiError>> {
        self.submit(caller, request, Proposer::Client)
    }

    /// Like `propose`, for this member's internal commands, which need no permission.
    ///
    /// # Errors
    /// As `propose`.
    pub async fn propose_own(self, request: Request) -> Result<Response, ApiError> {
        self.submit(Caller::MEMBER, request, Proposer::Member).await
    }

    /// Lets a write wait behind earlier requests, for as long as the cluster makes progress.
    ///
    /// # Errors
    /// A timeout, if no entry was applied for a whole request timeout while proposals were pending or there was no leader.
    pub async fn while_applying<T>(self, wait: impl Future<Output = T>) -> Result<T, ApiError> {
        let mut wait = pin!(wait);
        if let Poll::Ready(ready) = futures::poll!(&mut wait) {
            return Ok(ready);
        }
        // Boxed, because every write would have to hold the timer.
        Box::pin(async {
            let is_idle = |status: &Status| status.leader != 0 && self.store.pending_proposals() == 0;
            loop {
                let before = self.store.0.status.load_full();
                let (begun, was_idle) = (Begun::now(&before), is_idle(&before));
                if let Ok(ready) = tokio::time::timeout(self.store.request_timeout(), &mut wait).await {
                    return Ok(ready);
                }
                let status = self.store.0.status.load();
                if status.applied == before.applied && !was_idle {
                    return Err(begun.overdue(&status));
                }
            }
        })
        .await
    }

    /// Not an `async fn`, because its future would then hold the request while the client waits.
    fn submit(
        self,
        caller: Caller,
        request: Request,
        proposer: Proposer,
    ) -> impl Future<Output = Result<Response, ApiError>> {
        let timed = request.etcds_name().map(|kind| self.store.0.metrics.server.request(kind));
        let encoded = self.encode(caller, request);
        async move {
            let response = match encoded {
                Ok((id, data)) => self.replicate(id, data, proposer).await,
                Err(error) => Err(error),
            };
            if let Some(timed) = timed {
                timed.ended(response.is_ok());
            }
            response
        }
    }

    fn encode(self, caller: Caller, request: Request) -> Result<(CommandId, bytes::Bytes), ApiError> {
        self.store.serving_state().check(Operation::UseRaft)?;
        if self.store.peers().is_mixed() {
            command::etcd::ensure_supported(&request)?;
        }
        let id = self.next_id();
        let Caller { user, auth_revision } = caller;
        // The source of a standby may allow larger requests than this cluster, and finalizing replicates all users.
        let is_limited = !matches!(request, Request::Standby(_) | Request::Etcd(_));
        // The request is dropped here and not kept while its client waits, because its keys and values share memory with everything else
        // that the connection has read.
        let data = command::encode(&Command { id, user, auth_revision, origin: self.origin_of(&request), request });
        if is_limited
            && command::counted_bytes(&data, self.store.0.identity.member_id)
                > self.store.0.limits.load().request_bytes_max
        {
            return Err(ApiError::RequestTooLarge);
        }
        Ok((id, data))
    }

    /// The origin of a request, if it may create a revision.
    fn origin_of(self, request: &Request) -> Origin {
        let changes_keys = matches!(
            request,
            Request::Put(_) | Request::Txn(_) | Request::DeleteRange(_) | Request::LeaseRevoke { .. }
        );
        if !changes_keys || self.store.status_ref().feature_level < feature::AUTHORS {
            return Origin::default();
        }
        self.call.origin()
    }

    async fn replicate(self, id: CommandId, data: bytes::Bytes, proposer: Proposer) -> Result<Response, ApiError> {
        let _traced = self.trace(id);
        let turn = self.while_applying(self.store.0.budget.proposal_turn(self.call.share(), data.len())).await?;
        if turn.is_some() {
            // The member may have been fenced during the wait.
            self.store.serving_state().check(Operation::UseRaft)?;
        }
        let begun = Begun::now(&self.store.0.status.load());
        let until = self.call.deadline_within(self.store.request_timeout());
        let (waiting, response) = self.store.0.proposals.wait(&self.store.0.inbox, id, until);
        if proposer == Proposer::Client {
            // A rebuild fails only the proposals that are registered when it starts.
            self.store.serving_state().check(Operation::Write)?;
        }
        let patience_ms = Some(waiting.timeout_ms());
        self.enqueue(Proposal { id, payload: Payload::Command(data), patience_ms }).await?;
        let counted = self.store.0.metrics.server.proposal();
        match tokio::time::timeout_at(until, response).await {
            Ok(Ok(result)) => {
                counted.answered();
                waiting.settled();
                result
            }
            Ok(Err(_)) => Err(ApiError::Stopped),
            Err(_) => Err(begun.overdue(&self.store.0.status.load())),
        }
    }

    /// If the call is traced, starts the spans of its command here and on the peers.
    fn trace(self, id: CommandId) -> Option<Box<TracedWrite>> {
        let write = self.store.traces()?.propose(self.call.spans.clone()?, id)?;
        // A leader that receives the command relays the announcement.
        let leader = Some(self.store.0.status.load().leader).filter(|leader| ![0, id.member].contains(leader));
        self.store.0.peers.announce_trace(id, write.context(), |peer| leader.is_none_or(|leader| peer == leader));
        Some(write)
    }

    pub(super) fn next_id(self) -> CommandId {
        let Identity { member_id, boot, .. } = self.store.0.identity;
        let counter = self.store.0.counter.fetch_add(1, Ordering::Relaxed) + 1;
        CommandId { member: member_id, boot, counter }
    }

    /// Passes a proposal to the driver. As in etcd, the proposal is rejected, with no effect, if too many are queued.
    pub(super) async fn enqueue(self, proposal: Proposal) -> Result<(), ApiError> {
        match self.store.0.inbox.propose(proposal).await {
            Offered::Taken => Ok(()),
            Offered::Full(_) => Err(ApiError::RequestTooManyRequests),
            Offered::Closed => Err(ApiError::Stopped),
        }
    }
}
