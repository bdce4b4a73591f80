//! The wait queues behind locks and elections. A contender puts the key `NAME/LEASE`, and the oldest key under the name
//! owns the name. The concurrency packages of etcd's client libraries put the same keys, so their users share one queue
//! with users of the two services.
//!
//! A waiter is woken by a watch on the key directly before its own, and reads only what this member has applied: keys
//! that are older than an applied key never reappear, regardless of which member leads.
//!
//! A call first checks the client's permissions for its keys. It then continues as the same user, because it may wait
//! for longer than the token is valid.

use std::collections::VecDeque;

use bytes::Bytes;
use futures::StreamExt;
use prost::Message as _;
use quorate_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_api::etcdserverpb::request_op::Request as Op;
use quorate_api::etcdserverpb::response_op::Response as OpResponse;
use quorate_api::etcdserverpb::watch_create_request::FilterType;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{self as pb};
use quorate_api::{Error, mvccpb};
use quorate_core::auth::{Auth, Caller};
use quorate_core::command::Request as Command;
use quorate_core::{apply, mvcc, validate};
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::read_pool::ReadPool;
use super::watch::Client;
use super::{leader_loss, lease};
use crate::standby::Primary;
use crate::state::call::Call;
use crate::state::store::{ReadView, Store};
use crate::state::watch::Responses;
use crate::sys::memory::{Charge, Part};

/// TTL of the lease that the server grants to a client that provides none. It is never renewed.
const SESSION_TTL_S: i64 = 60;
/// The memory charged for a waiter: its watch, its call and its part of the connection.
const WAITING_BYTES: usize = 16 << 10;
/// Number of attempts to delete the key of a client that canceled its call. Each attempt may take a full request
/// timeout, which gives the cluster time to elect a new leader. A key that remains is deleted with its lease.
const LEAVING_TRIES: usize = 5;

/// The queue operations shared by the Lock and Election services.
#[derive(Clone)]
pub struct Queues {
    store: Store,
    primary: Primary,
    read_pool: ReadPool,
}

/// A contender's key in a queue, with its create revision.
pub struct QueueEntry {
    primary: Primary,
    call: Call,
    /// The user who owns the key; empty while authentication is disabled.
    user: String,
    pub key: Bytes,
    pub revision: i64,
    /// The revision at which this call put the key. It is later than `revision` if the same lease already had the key.
    put: i64,
    /// The header for the response.
    pub header: Option<pb::ResponseHeader>,
    /// Whether the key stays when this value is dropped. An earlier call may already have given the name to the same
    /// client.
    kept: bool,
}

/// Converts the error of an underlying operation to the status that these services return. etcd's services call their
/// own server as a client, which loses the error's code.
pub fn queue_error_status(error: Error) -> Status {
    match error {
        Error::ContextCanceled | Error::ContextDeadlineExceeded => error.into(),
        error => Status::unknown(error.message()),
    }
}

/// All keys under a name.
fn under(name: &[u8]) -> (Bytes, Bytes) {
    // '0' follows '/'.
    ([name, b"/"].concat().into(), [name, b"0"].concat().into())
}

/// A request for the key that owns the name.
fn oldest_under(name: &[u8]) -> pb::RangeRequest {
    let (key, range_end) = under(name);
    pb::RangeRequest {
        key,
        range_end,
        limit: 1,
        sort_target: SortTarget::Create.into(),
        sort_order: SortOrder::Ascend.into(),
        ..Default::default()
    }
}

/// True while the key created at this revision exists; for 0, while the key does not exist.
fn created_at(key: &Bytes, revision: i64) -> pb::Compare {
    equals(key, CompareTarget::Create, TargetUnion::CreateRevision(revision))
}

/// True until the key is put or deleted after this revision.
fn put_at(key: &Bytes, revision: i64) -> pb::Compare {
    equals(key, CompareTarget::Mod, TargetUnion::ModRevision(revision))
}

fn equals(key: &Bytes, target: CompareTarget, revision: TargetUnion) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: key.clone(),
        range_end: Bytes::new(),
        target_union: Some(revision),
    }
}

impl Queues {
    pub fn new(primary: Primary) -> Queues {
        Queues { store: primary.store().clone(), primary, read_pool: ReadPool::new() }
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    pub fn primary(&self) -> &Primary {
        &self.primary
    }

    /// The lease to put a key with: the given one, or a new one for 0.
    ///
    /// # Errors
    /// The errors of a lease grant.
    pub async fn session(&self, call: &Call, lease: i64) -> Result<i64, Error> {
        match lease {
            0 => Ok(lease::grant(&self.primary, call, pb::LeaseGrantRequest { ttl: SESSION_TTL_S, id: 0 }).await?.id),
            given => Ok(given),
        }
    }

    /// Puts the key of this lease, with the value to proclaim, if any. If the key already exists, it keeps its position
    /// in the queue.
    ///
    /// The key gets a new mod revision even then. An earlier call for the same lease may be about to delete it, because
    /// the client canceled that call and is retrying here. That call does not delete a key that was put after its own
    /// put.
    ///
    /// # Errors
    /// The lease does not exist, permission is denied, or the put fails.
    pub async fn enter(
        &self,
        call: &Call,
        name: &[u8],
        lease: i64,
        proclaimed: Option<Bytes>,
    ) -> Result<QueueEntry, Error> {
        let user = self.authorize(call, name).await?;
        let entering =
            enqueue(self.primary.clone(), call.detached(), user, Bytes::copy_from_slice(name), lease, proclaimed);
        // The task continues if the client cancels. Its result is then dropped, which deletes the key as soon as it
        // exists.
        tokio::spawn(entering).await.unwrap_or(Err(Error::Stopped))
    }

    /// Checks that the client may read all keys under a name, and returns the user. This precedes entering the queue,
    /// because waiting needs that permission.
    ///
    /// # Errors
    /// Permission is denied, or the check times out without a quorum.
    pub async fn authorize(&self, call: &Call, name: &[u8]) -> Result<String, Error> {
        let (key, range_end) = under(name);
        let check = |auth: &Auth, caller: &Caller| auth.permit_read(caller, &key, &range_end);
        if self.store.permissions(call).permit(check).await.is_err() {
            // A permission that was just granted may not be applied here yet.
            self.store.reader(call).linearizable().await?;
            self.store.permissions(call).permit(check).await.map(drop)?;
        }
        Ok(self.store.permissions(call).caller().await?.user)
    }

    /// Replaces the value of the key that was created at this revision; `None` if that key no longer exists.
    ///
    /// # Errors
    /// The errors of any transaction.
    pub async fn proclaim(
        &self,
        call: &Call,
        key: &Bytes,
        revision: i64,
        lease: i64,
        value: Bytes,
    ) -> Result<Option<pb::ResponseHeader>, Error> {
        let put = pb::PutRequest { key: key.clone(), value, lease, ..Default::default() };
        let response =
            transact(&self.primary, call, None, created_at(key, revision), Op::RequestPut(put), Vec::new()).await?;
        Ok(response.header.filter(|_| response.succeeded))
    }

    /// Deletes a key if it is the one that was created at this revision.
    ///
    /// # Errors
    /// The errors of any transaction.
    pub async fn leave(&self, call: &Call, key: &Bytes, revision: i64) -> Result<Option<pb::ResponseHeader>, Error> {
        leave(&self.primary, call, None, key, created_at(key, revision)).await
    }

    /// Waits until no key under the name is older than the entry, and returns whether there was one. The entry itself
    /// may be deleted by then: see `confirm`.
    ///
    /// # Errors
    /// This member stops or no longer serves data, or the user may no longer read these keys.
    pub async fn turn(&self, call: &Call, name: &[u8], entry: &mut QueueEntry) -> Result<bool, Status> {
        let (key, range_end) = under(name);
        let before = pb::RangeRequest {
            key,
            range_end,
            limit: 1,
            sort_target: SortTarget::Create.into(),
            sort_order: SortOrder::Descend.into(),
            max_create_revision: entry.revision - 1,
            keys_only: true,
            ..Default::default()
        };
        let mut waited = false;
        loop {
            let (revision, next) = self.applied(call, &entry.user, before.clone()).await.map_err(queue_error_status)?;
            let Some(next) = next else { return Ok(waited) };
            waited = true;
            entry.kept = false;
            let deletion = pb::WatchCreateRequest {
                key: next.key,
                start_revision: revision + 1,
                filters: vec![FilterType::Noput.into()],
                ..Default::default()
            };
            // This returns no event after a compaction or a revoked permission. The loop then reads the keys again.
            self.watch(call, &entry.user, deletion, &MetadataMap::new()).next().await?;
        }
    }

    /// Checks with a linearizable read that the entry still exists, and if so returns a header.
    ///
    /// # Errors
    /// The errors of any linearizable read.
    pub async fn confirm(&self, call: &Call, entry: &QueueEntry) -> Result<Option<pb::ResponseHeader>, Error> {
        self.primary.linearizable(call).await?;
        let request = pb::RangeRequest { key: entry.key.clone(), keys_only: true, ..Default::default() };
        let (revision, found) = self.applied(call, &entry.user, request).await?;
        let is_there = found.is_some_and(|kv| kv.create_revision == entry.revision);
        Ok(is_there.then(|| self.store.header(revision)))
    }

    /// The oldest key under a name in this member's applied state, and the revision that was read. `user` comes from
    /// `authorize`.
    ///
    /// # Errors
    /// The errors of any read.
    pub async fn oldest(&self, call: &Call, user: &str, name: &[u8]) -> Result<(i64, Option<mvccpb::KeyValue>), Error> {
        self.applied(call, user, oldest_under(name)).await
    }

    async fn applied(
        &self,
        call: &Call,
        user: &str,
        request: pb::RangeRequest,
    ) -> Result<(i64, Option<mvccpb::KeyValue>), Error> {
        let check = |auth: &Auth, caller: &Caller| auth.permit_read(caller, &request.key, &request.range_end);
        // Repeats only if users or roles changed during the read, so that the user may have lost access to these keys.
        loop {
            let permit = self.store.permissions(call).permit_known(user, check)?;
            let request = request.clone();
            let read = move |view: &ReadView| {
                let found = mvcc::range(view, &view.state, &request)?;
                Ok((view.state.revision, found.kvs.into_iter().next()))
            };
            let found = self.read_pool.walk(&self.store, call, read).await?;
            if permit.confirm(&self.store).is_ok() {
                return Ok(found);
            }
        }
    }

    /// Watches the keys under a name from a revision on. `user` comes from `authorize`, and `metadata` is the call's.
    pub fn watch_all(&self, call: &Call, user: &str, name: &[u8], revision: i64, metadata: &MetadataMap) -> Events {
        let (key, range_end) = under(name);
        let create = pb::WatchCreateRequest { key, range_end, start_revision: revision, ..Default::default() };
        self.watch(call, user, create, metadata)
    }

    /// Like `watch_all`, for one key.
    pub fn watch_one(&self, call: &Call, user: &str, key: Bytes, revision: i64, metadata: &MetadataMap) -> Events {
        self.watch(call, user, pb::WatchCreateRequest { key, start_revision: revision, ..Default::default() }, metadata)
    }

    fn watch(&self, call: &Call, user: &str, create: pb::WatchCreateRequest, metadata: &MetadataMap) -> Events {
        let lost = leader_loss::lost(self.store.clone(), metadata, false);
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let client = Client::known(self.store.clone(), user);
        Events {
            messages: self.store.watch_hub().serve_for(
                call.share(),
                client,
                futures::stream::iter([Ok(request)]),
                lost,
            ),
            waiting: VecDeque::new(),
            _charge: self.store.budget().charge(Part::Watches, WAITING_BYTES),
        }
    }
}

/// Runs a transaction as `caller`, or as the call's client if that is `None`.
async fn transact(
    primary: &Primary,
    call: &Call,
    caller: Option<Caller>,
    condition: pb::Compare,
    then: Op,
    otherwise: Vec<Op>,
) -> Result<pb::TxnResponse, Error> {
    let store = primary.store();
    let op = |request| pb::RequestOp { request: Some(request) };
    let request = pb::TxnRequest {
        compare: vec![condition],
        success: vec![op(then)],
        failure: otherwise.into_iter().map(op).collect(),
    };
    validate::txn(&request, store.limits().txn_ops_max)?;
    let response = match caller {
        None => primary.propose(call, Command::Txn(request)).await?,
        Some(caller) => primary.propose_for(call, caller, Command::Txn(request)).await?,
    };
    match response {
        apply::Response::Txn(mut response) => {
            let revision = response.header.as_ref().map_or(0, |header| header.revision);
            response.header = Some(store.header(revision));
            Ok(response)
        }
        other => unreachable!("unexpected response to a transaction: {other:?}"),
    }
}

/// See `Queues::enter`.
async fn enqueue(
    primary: Primary,
    call: Call,
    user: String,
    name: Bytes,
    lease: i64,
    proclaimed: Option<Bytes>,
) -> Result<QueueEntry, Error> {
    let key = Bytes::from([&name[..], format!("/{lease:x}").as_bytes()].concat());
    let (keeps_value, value) = (proclaimed.is_none(), proclaimed.unwrap_or_default());
    let first = pb::PutRequest { key: key.clone(), value, lease, ..Default::default() };
    let again = match keeps_value {
        true => pb::PutRequest { ignore_value: true, ignore_lease: true, lease: 0, ..first.clone() },
        false => first.clone(),
    };
    let again = Op::RequestPut(pb::PutRequest { prev_kv: true, ..again });
    let oldest = Op::RequestRange(pb::RangeRequest { keys_only: true, ..oldest_under(&name) });
    let response =
        transact(&primary, &call, None, created_at(&key, 0), Op::RequestPut(first), vec![again, oldest]).await?;
    let put = response.header.as_ref().map_or(0, |header| header.revision);
    let (mut before, mut oldest) = (None, None);
    for response in response.responses {
        match response.response {
            Some(OpResponse::ResponsePut(again)) => before = again.prev_kv,
            Some(OpResponse::ResponseRange(found)) => oldest = found.kvs.into_iter().next(),
            _ => {}
        }
    }
    // As in etcd, a client that already had the key gets a header from before its proclamation.
    let header = if before.is_some() { Some(primary.store().header(put - 1)) } else { response.header };
    let revision = before.map_or(put, |kv| kv.create_revision);
    let kept = oldest.is_some_and(|kv| kv.create_revision == revision);
    Ok(QueueEntry { primary, call, user, key, revision, put, header, kept })
}

async fn leave(
    primary: &Primary,
    call: &Call,
    caller: Option<Caller>,
    key: &Bytes,
    condition: pb::Compare,
) -> Result<Option<pb::ResponseHeader>, Error> {
    let delete = pb::DeleteRangeRequest { key: key.clone(), ..Default::default() };
    Ok(transact(primary, call, caller, condition, Op::RequestDeleteRange(delete), Vec::new()).await?.header)
}

impl QueueEntry {
    /// Returns the key without deleting it: the client will receive it, or it is already deleted.
    pub fn keep(mut self) -> Bytes {
        self.kept = true;
        std::mem::take(&mut self.key)
    }
}

impl Drop for QueueEntry {
    /// Deletes the key, unless the client has retried since. The client will never learn that it owns the name, so the
    /// next waiter must not wait for it.
    fn drop(&mut self) {
        if self.kept {
            return;
        }
        let (primary, key, put) = (self.primary.clone(), std::mem::take(&mut self.key), self.put);
        let (user, call) = (std::mem::take(&mut self.user), self.call.clone());
        self.primary.store().runtime().spawn(async move {
            let store = primary.store();
            for _ in 0..LEAVING_TRIES {
                match leave(&primary, &call, Some(Store::known_to(&store.auth(), &user)), &key, put_at(&key, put)).await
                {
                    Ok(_) | Err(Error::Stopped) => return,
                    Err(error) => tracing::debug!(%error, "cannot delete the key of a canceled lock or campaign call"),
                }
                tokio::time::sleep(store.election_timeout()).await;
            }
        });
    }
}

/// The events of a watch, one at a time.
pub struct Events {
    messages: Responses,
    waiting: VecDeque<(Option<pb::ResponseHeader>, mvccpb::Event)>,
    _charge: Charge,
}

impl Events {
    /// Returns the next event, with the header of its message. `None` means that the revision is compacted or
    /// permission is denied; reading the keys again reveals which.
    ///
    /// # Errors
    /// The watch has ended.
    pub async fn next(&mut self) -> Result<Option<(Option<pb::ResponseHeader>, mvccpb::Event)>, Status> {
        loop {
            if let Some(event) = self.waiting.pop_front() {
                return Ok(Some(event));
            }
            let message = self.messages.next().await.unwrap_or_else(|| Err(Error::Stopped.into()))?;
            if message.head.canceled {
                return Ok(None);
            }
            for event in message.events {
                let event = mvccpb::Event::decode(event.body).map_err(|error| Status::internal(error.to_string()))?;
                self.waiting.push_back((message.head.header, event));
            }
        }
    }
}
