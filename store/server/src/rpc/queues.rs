//! What locks and elections are made of: whoever wants a name puts the key `NAME/LEASE`, and the oldest key under the name has it. The
//! packages for this in etcd's client libraries put the same keys, so their users and those of the two services stand in one queue.
//!
//! Who waits is woken by a watch of the key right before its own, and reads only what this member has applied: keys that are older than
//! an applied one never come back, whoever leads.
//!
//! A call begins as its client, and asks for the permissions that its keys need. From then on it goes on as the same user: it may wait for
//! longer than their token lives.

use std::collections::VecDeque;

use bytes::Bytes;
use futures::StreamExt;
use prost::Message as _;
use quorate_api::Error;
use quorate_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_api::etcdserverpb::request_op::Request as Op;
use quorate_api::etcdserverpb::response_op::Response as Answer;
use quorate_api::etcdserverpb::watch_create_request::FilterType;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{self as pb};
use quorate_api::mvccpb;
use quorate_core::auth::{Auth, Caller};
use quorate_core::command::Request as Command;
use quorate_core::{apply, mvcc, validate};
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::read_pool::ReadPool;
use super::watch::Client;
use super::{leader_loss, lease};
use crate::access::Credentials;
use crate::memory::{Charge, Part};
use crate::store::{ReadView, Store};
use crate::watch_hub::Responses;

/// Time to live of a lease that the server grants to who brings none. Nobody renews it.
const SESSION_TTL_S: i64 = 60;
/// What one that waits is charged to the memory budget: its watch, its call and its connection's part.
const WAITING_BYTES: usize = 16 << 10;
/// How often it is tried to take back the key of a client that gave up; each try takes as long as a request may, so that a new leader
/// is found meanwhile. A key that stays goes with its lease.
const LEAVING_TRIES: usize = 5;

/// See the module.
#[derive(Clone)]
pub struct Queues {
    store: Store,
    read_pool: ReadPool,
}

/// A key that is put, and when it was created.
pub struct Place {
    store: Store,
    /// Whose it is; empty while there are no users.
    user: String,
    pub key: Bytes,
    pub revision: i64,
    /// When this call put it, which may be later: the same lease may have had it before.
    put: i64,
    /// For the answer.
    pub header: Option<pb::ResponseHeader>,
    /// Whether the key stays when this is dropped. An earlier call may have given the name to its client.
    kept: bool,
}

/// What the services answer with an error of the calls that they are made of. etcd's make them as a client of their own server, and what
/// such a client gets has lost its code.
pub fn told(error: Error) -> Status {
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

/// Finds the key that has the name.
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

/// Holds as long as the key that was created at this revision lives; 0: as long as there is none.
fn created_at(key: &Bytes, revision: i64) -> pb::Compare {
    equals(key, CompareTarget::Create, TargetUnion::CreateRevision(revision))
}

/// Holds until somebody puts or deletes the key after this revision.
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
    pub fn new(store: Store) -> Queues {
        Queues { store, read_pool: ReadPool::new() }
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The lease to put a key with: the given one, or a new one for 0.
    ///
    /// # Errors
    /// As a grant.
    pub async fn session(&self, lease: i64) -> Result<i64, Error> {
        match lease {
            0 => Ok(lease::grant(&self.store, pb::LeaseGrantRequest { ttl: SESSION_TTL_S, id: 0 }).await?.id),
            given => Ok(given),
        }
    }

    /// Puts the key of this lease, with the value to proclaim, if there is one. Who has the key already keeps their place in the queue.
    ///
    /// The key gets a new revision also then. An earlier call for the same lease may be about to take it back, because its client gave up
    /// there and asks again here: it leaves a key that was put after its own.
    ///
    /// # Errors
    /// There is no such lease, not permitted, or as any put.
    pub async fn enter(&self, name: &[u8], lease: i64, proclaimed: Option<Bytes>) -> Result<Place, Error> {
        let user = self.authorize(name).await?;
        let entering = take_place(self.store.clone(), user, Bytes::copy_from_slice(name), lease, proclaimed);
        // This goes on when the client gives up meanwhile. Then nobody takes the place, and its key is deleted as soon as it is there.
        let entering = tokio::spawn(Credentials::current().scope(entering));
        entering.await.unwrap_or(Err(Error::Stopped))
    }

    /// Asks whether the client may read all keys under a name; returns the user. A place is taken only after that, because it would be waited
    /// for in vain.
    ///
    /// # Errors
    /// Not permitted, or a time-out without a quorum.
    pub async fn authorize(&self, name: &[u8]) -> Result<String, Error> {
        let (key, range_end) = under(name);
        let check = |auth: &Auth, caller: &Caller| auth.permit_read(caller, &key, &range_end);
        if self.store.permit(check).await.is_err() {
            // A permission that was just given may not have come here yet.
            self.store.linearizable().await?;
            self.store.permit(check).await.map(drop)?;
        }
        Ok(self.store.caller().await?.user)
    }

    /// Replaces the value of a key that was created at this revision; `None` when it is not there any more.
    ///
    /// # Errors
    /// As any transaction.
    pub async fn proclaim(
        &self,
        key: &Bytes,
        revision: i64,
        lease: i64,
        value: Bytes,
    ) -> Result<Option<pb::ResponseHeader>, Error> {
        let put = pb::PutRequest { key: key.clone(), value, lease, ..Default::default() };
        let answer = transact(&self.store, None, created_at(key, revision), Op::RequestPut(put), Vec::new()).await?;
        Ok(answer.header.filter(|_| answer.succeeded))
    }

    /// Deletes a key if it is the one that was created at this revision.
    ///
    /// # Errors
    /// As any transaction.
    pub async fn leave(&self, key: &Bytes, revision: i64) -> Result<Option<pb::ResponseHeader>, Error> {
        leave(&self.store, None, key, created_at(key, revision)).await
    }

    /// Waits until no key under the name is older than the place, and returns whether there was one. The place itself may be gone by then:
    /// see `confirm`.
    ///
    /// # Errors
    /// This member stops, or serves no data any more, or the user may not read these keys any more.
    pub async fn turn(&self, name: &[u8], place: &mut Place) -> Result<bool, Status> {
        let (key, range_end) = under(name);
        let before = pb::RangeRequest {
            key,
            range_end,
            limit: 1,
            sort_target: SortTarget::Create.into(),
            sort_order: SortOrder::Descend.into(),
            max_create_revision: place.revision - 1,
            keys_only: true,
            ..Default::default()
        };
        let mut waited = false;
        loop {
            let (revision, next) = self.applied(&place.user, before.clone()).await.map_err(told)?;
            let Some(next) = next else { return Ok(waited) };
            waited = true;
            place.kept = false;
            let deletion = pb::WatchCreateRequest {
                key: next.key,
                start_revision: revision + 1,
                filters: vec![FilterType::Noput.into()],
                ..Default::default()
            };
            // Nothing when it was compacted away, or when the permission went: the keys are looked at once more.
            self.watch(&place.user, deletion, &MetadataMap::new()).next().await?;
        }
    }

    /// Asks the cluster whether the place is still there; then its header.
    ///
    /// # Errors
    /// As any linearizable read.
    pub async fn confirm(&self, place: &Place) -> Result<Option<pb::ResponseHeader>, Error> {
        self.store.linearizable().await?;
        let request = pb::RangeRequest { key: place.key.clone(), keys_only: true, ..Default::default() };
        let (revision, found) = self.applied(&place.user, request).await?;
        let is_there = found.is_some_and(|kv| kv.create_revision == place.revision);
        Ok(is_there.then(|| self.store.header(revision)))
    }

    /// The oldest key under a name in what this member has applied, and the revision that was read; for a user whom `authorize` has named.
    ///
    /// # Errors
    /// As any read.
    pub async fn oldest(&self, user: &str, name: &[u8]) -> Result<(i64, Option<mvccpb::KeyValue>), Error> {
        self.applied(user, oldest_under(name)).await
    }

    async fn applied(&self, user: &str, request: pb::RangeRequest) -> Result<(i64, Option<mvccpb::KeyValue>), Error> {
        let check = |auth: &Auth, caller: &Caller| auth.permit_read(caller, &request.key, &request.range_end);
        // Once more only when users or roles have changed during a read, so that the user may not read these keys any more.
        loop {
            let permit = self.store.permit_known(user, check)?;
            let request = request.clone();
            let read = move |view: &ReadView| {
                let found = mvcc::range(view, &view.state, &request)?;
                Ok((view.state.revision, found.kvs.into_iter().next()))
            };
            let found = self.read_pool.walk(&self.store, Store::served_view, read).await?;
            if permit.confirm(&self.store).is_ok() {
                return Ok(found);
            }
        }
    }

    /// What happens to the keys under a name from a revision on, for a user whom `authorize` has named; `metadata` is that of the call.
    pub fn watch_all(&self, user: &str, name: &[u8], revision: i64, metadata: &MetadataMap) -> Events {
        let (key, range_end) = under(name);
        let create = pb::WatchCreateRequest { key, range_end, start_revision: revision, ..Default::default() };
        self.watch(user, create, metadata)
    }

    /// As `watch_all`, of one key.
    pub fn watch_one(&self, user: &str, key: Bytes, revision: i64, metadata: &MetadataMap) -> Events {
        self.watch(user, pb::WatchCreateRequest { key, start_revision: revision, ..Default::default() }, metadata)
    }

    fn watch(&self, user: &str, create: pb::WatchCreateRequest, metadata: &MetadataMap) -> Events {
        let lost = leader_loss::lost(self.store.clone(), metadata, false);
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let client = Client::known(self.store.clone(), user);
        Events {
            messages: self.store.watch_hub().serve(client, futures::stream::iter([Ok(request)]), lost),
            waiting: VecDeque::new(),
            _charge: self.store.budget().charge(Part::Watches, WAITING_BYTES),
        }
    }
}

/// Runs a transaction for the client of the call at hand, or for this one.
async fn transact(
    store: &Store,
    caller: Option<Caller>,
    condition: pb::Compare,
    then: Op,
    otherwise: Vec<Op>,
) -> Result<pb::TxnResponse, Error> {
    let op = |request| pb::RequestOp { request: Some(request) };
    let request = pb::TxnRequest {
        compare: vec![condition],
        success: vec![op(then)],
        failure: otherwise.into_iter().map(op).collect(),
    };
    validate::txn(&request, store.limits().txn_ops_max)?;
    let answer = match caller {
        None => store.propose(Command::Txn(request)).await?,
        Some(caller) => store.propose_for(caller, Command::Txn(request)).await?,
    };
    match answer {
        apply::Response::Txn(mut answer) => {
            let revision = answer.header.as_ref().map_or(0, |header| header.revision);
            answer.header = Some(store.header(revision));
            Ok(answer)
        }
        other => unreachable!("a transaction is answered with {other:?}"),
    }
}

/// See `Queues::enter`.
async fn take_place(
    store: Store,
    user: String,
    name: Bytes,
    lease: i64,
    proclaimed: Option<Bytes>,
) -> Result<Place, Error> {
    let key = Bytes::from([&name[..], format!("/{lease:x}").as_bytes()].concat());
    let (keeps_value, value) = (proclaimed.is_none(), proclaimed.unwrap_or_default());
    let first = pb::PutRequest { key: key.clone(), value, lease, ..Default::default() };
    let again = match keeps_value {
        true => pb::PutRequest { ignore_value: true, ignore_lease: true, lease: 0, ..first.clone() },
        false => first.clone(),
    };
    let again = Op::RequestPut(pb::PutRequest { prev_kv: true, ..again });
    let oldest = Op::RequestRange(pb::RangeRequest { keys_only: true, ..oldest_under(&name) });
    let answer = transact(&store, None, created_at(&key, 0), Op::RequestPut(first), vec![again, oldest]).await?;
    let put = answer.header.as_ref().map_or(0, |header| header.revision);
    let (mut before, mut oldest) = (None, None);
    for answer in answer.responses {
        match answer.response {
            Some(Answer::ResponsePut(again)) => before = again.prev_kv,
            Some(Answer::ResponseRange(found)) => oldest = found.kvs.into_iter().next(),
            _ => {}
        }
    }
    // What etcd answers to who has the key already is older than what they proclaim.
    let header = if before.is_some() { Some(store.header(put - 1)) } else { answer.header };
    let revision = before.map_or(put, |kv| kv.create_revision);
    let kept = oldest.is_some_and(|kv| kv.create_revision == revision);
    Ok(Place { store, user, key, revision, put, header, kept })
}

async fn leave(
    store: &Store,
    caller: Option<Caller>,
    key: &Bytes,
    condition: pb::Compare,
) -> Result<Option<pb::ResponseHeader>, Error> {
    let delete = pb::DeleteRangeRequest { key: key.clone(), ..Default::default() };
    Ok(transact(store, caller, condition, Op::RequestDeleteRange(delete), Vec::new()).await?.header)
}

impl Place {
    /// The key stays: its client is told of it, or it is gone already.
    pub fn keep(mut self) -> Bytes {
        self.kept = true;
        std::mem::take(&mut self.key)
    }
}

impl Drop for Place {
    /// Nobody will hear that the name is theirs, so the next in the queue must not wait for them; unless the client has asked again since.
    fn drop(&mut self) {
        if self.kept {
            return;
        }
        let (store, key, put) = (self.store.clone(), std::mem::take(&mut self.key), self.put);
        let user = std::mem::take(&mut self.user);
        self.store.0.runtime.spawn(async move {
            for _ in 0..LEAVING_TRIES {
                match leave(&store, Some(store.known(&user)), &key, put_at(&key, put)).await {
                    Ok(_) | Err(Error::Stopped) => return,
                    Err(error) => tracing::debug!(%error, "a key of a client that gave up is still there"),
                }
                tokio::time::sleep(store.election_timeout()).await;
            }
        });
    }
}

/// Events of a watch, one after the other.
pub struct Events {
    messages: Responses,
    waiting: VecDeque<(Option<pb::ResponseHeader>, mvccpb::Event)>,
    _charge: Charge,
}

impl Events {
    /// The next one, with the header of the message that brought it; `None` when it is compacted or not permitted: look at the keys
    /// again, which says so.
    ///
    /// # Errors
    /// The watch is over.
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
