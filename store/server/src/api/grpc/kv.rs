//! The KV service: Range, Put, DeleteRange, Txn and Compact.

use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use futures::{Stream, TryStreamExt};
use quorate_api::Error;
use quorate_api::etcdserverpb::{self as pb, kv_server};
use quorate_core::apply;
use quorate_core::auth::{Auth, Caller};
use quorate_core::command::Request as Command;
use quorate_core::{mvcc, validate};
use tonic::{Request, Response, Status};

use super::list_tail::Tail;
use super::memory::Read;
use super::read_pool::ReadPool;
use super::{memory, range_stream, unavailable, v2_keys};
use crate::state::store::{Permit, ReadView, Store};
use crate::sys::memory::{Charge, Share};
use crate::telemetry::metrics::Metrics;

pub struct Kv {
    store: Store,
    metrics: Arc<Metrics>,
    read_pool: ReadPool,
}

impl Kv {
    pub fn new(store: Store, metrics: Arc<Metrics>) -> Kv {
        Kv { store, metrics, read_pool: ReadPool::new() }
    }

    /// Completes a header from the core crate with the identity of this member.
    fn complete(&self, header: &mut Option<pb::ResponseHeader>) {
        let revision = header.as_ref().map_or(0, |header| header.revision);
        *header = Some(self.store.header(revision));
    }

    /// Validates and times a range request, and executes it with `read`.
    async fn read_range<T: Send + 'static>(
        &self,
        mut request: pb::RangeRequest,
        read: impl Fn(&ReadView, &pb::RangeRequest) -> Result<T, mvcc::Error> + Send + 'static,
    ) -> Result<Read<T>, Error> {
        validate::range(&request)?;
        v2_keys::exclude(&request.key, &mut request.range_end);
        let timed = self.metrics.server.request("Range");
        let answer = self.read_valid_range(request, read).await;
        timed.ended(answer.is_ok());
        answer
    }

    async fn read_valid_range<T: Send + 'static>(
        &self,
        request: pb::RangeRequest,
        read: impl Fn(&ReadView, &pb::RangeRequest) -> Result<T, mvcc::Error> + Send + 'static,
    ) -> Result<Read<T>, Error> {
        let permit = self.permit_range(&request).await?;
        let started = Instant::now();
        let found = if request.range_end.is_empty() {
            self.read_key(&request, read).await
        } else {
            let read = move |view: &ReadView| read(view, &request);
            self.read_pool.answer(&self.store, Store::served_view, read).await
        };
        self.metrics.server.ranged(started, found.is_ok());
        permit.confirm(&self.store)?;
        found
    }

    /// Completes when the read is authorized and this member has applied everything that the response must reflect.
    async fn permit_range(&self, request: &pb::RangeRequest) -> Result<Permit, Error> {
        if !request.serializable {
            if self.store.is_learner() {
                return Err(Error::NotSupportedForLearner);
            }
            self.store.linearizable_keys().await?;
        }
        if let Some(share) = Share::backlogged() {
            Box::pin(share.drained()).await;
        }
        let check = |auth: &Auth, caller: &Caller| auth.permit_read(caller, &request.key, &request.range_end);
        let permit = self.store.permit(check).await?;
        self.metrics.mvcc.ranges.inc();
        Ok(permit)
    }

    async fn read_point(&self, request: &pb::RangeRequest) -> Result<Read<mvcc::List>, Error> {
        let permit = self.permit_range(request).await?;
        let started = Instant::now();
        let found = self.find_point(request).await;
        self.metrics.server.ranged(started, found.is_ok());
        permit.confirm(&self.store)?;
        found
    }

    async fn find_point(&self, request: &pb::RangeRequest) -> Result<Read<mvcc::List>, Error> {
        match self.store.look(|rows, state| mvcc::point(rows, state, request))? {
            Err(mvcc::Error::NoRoom) => {
                Box::pin(self.read_key(request, |view, request| mvcc::point(view, &view.state, request))).await
            }
            found => found.map(|found| Read::new(found, None)).map_err(|error| self.store.told(error)),
        }
    }

    /// Reads a single key on this thread, unless the read must wait for memory.
    async fn read_key<T: Send + 'static>(
        &self,
        request: &pb::RangeRequest,
        read: impl Fn(&ReadView, &pb::RangeRequest) -> Result<T, mvcc::Error> + Send + 'static,
    ) -> Result<Read<T>, Error> {
        {
            let view = self.store.served_view()?;
            view.room().allow_deferral();
            match read(&view, request) {
                Ok(found) => return Ok(Read::new(found, view.into_charge())),
                Err(mvcc::Error::NoRoom) => {}
                Err(error) => return Err(self.store.told(error)),
            }
        }
        let request = request.clone();
        Box::pin(self.read_pool.answer(&self.store, Store::served_view, move |view| read(view, &request))).await
    }

    /// A read-only transaction bypasses the Raft log.
    async fn read_txn(&self, request: pb::TxnRequest) -> Result<Read<pb::TxnResponse>, Error> {
        let timed = self.metrics.server.request("ReadonlyTxn");
        let answer = self.read_only_txn(request).await;
        timed.ended(answer.is_ok());
        answer
    }

    async fn read_only_txn(&self, request: pb::TxnRequest) -> Result<Read<pb::TxnResponse>, Error> {
        if !mvcc::is_serializable(&request) {
            self.store.linearizable_keys().await?;
        }
        let permit = self.store.permit(|auth, caller| auth.permit_txn(caller, &request)).await?;
        let read = move |view: &ReadView| mvcc::txn_read(view, &view.state, &request);
        let mut response = self.read_pool.answer(&self.store, Store::served_view, read).await?;
        permit.confirm(&self.store)?;
        self.metrics.mvcc.txn(&response.answer);
        self.complete(&mut response.answer.header);
        Ok(response)
    }

    /// Proposes a write when there is memory for its response, which cannot wait once the write is committed.
    async fn write(&self, mut request: Command) -> Result<(apply::Response, Option<Charge>), Error> {
        let (budget, mut keys, mut room, mut _unmeasured) = (self.store.budget(), 0_usize, None, None);
        apply::each_returned_key(&request, &mut |_| keys += 1);
        if apply::reads_ranges(&request) {
            let (measured, charge) =
                Box::pin(self.store.while_applying(self.reserve_response_memory(request))).await??;
            (request, room) = (measured, Some(charge));
        } else if keys > 0 {
            _unmeasured = budget.skip_measuring(keys.saturating_mul(self.store.limits().request_bytes_max));
            if _unmeasured.is_none() {
                self.store.authorize(&request).await?;
                let bytes = self.store.look(|rows, _| apply::returned_bytes(rows, &request))?;
                room = Some(Box::pin(self.store.while_applying(budget.promise(bytes))).await?);
            }
        }
        Ok((self.store.propose(request).await?, room.map(Charge::kept)))
    }

    /// Reserves memory for what a write will read for its response. If that does not fit, the write is rejected now,
    /// because it cannot be rejected later.
    async fn reserve_response_memory(&self, request: Command) -> Result<(Command, Charge), Error> {
        self.store.authorize(&request).await?;
        let request = Arc::new(request);
        let asked = Arc::clone(&request);
        let admit = move |view: &ReadView| {
            apply::admit_response(view, &asked)?;
            Ok(view.room().promise())
        };
        let room = self.read_pool.walk(&self.store, Store::served_view, admit).await?;
        Ok((Arc::unwrap_or_clone(request), room))
    }

    async fn write_txn(&self, request: pb::TxnRequest) -> Result<Read<pb::TxnResponse>, Error> {
        match self.write(Command::Txn(request)).await? {
            (apply::Response::Txn(mut response), charge) => {
                self.complete(&mut response.header);
                Ok(Read::new(response, charge))
            }
            other => unreachable!("unexpected response to a transaction: {other:?}"),
        }
    }

    pub async fn answer_range(&self, request: pb::RangeRequest) -> Result<Read<pb::RangeResponse>, Status> {
        let read = self.read_range(request, |view, request| mvcc::range(view, &view.state, request));
        let mut response = read.await?;
        self.complete(&mut response.answer.header);
        Ok(response)
    }

    /// Responds to a request that [`mvcc::is_list`], except for the header. The keys beyond `head_bytes` are read while they are sent.
    pub(super) async fn answer_list(
        &self,
        request: pb::RangeRequest,
        head_bytes: RangeInclusive<usize>,
    ) -> Result<Read<(mvcc::List, Option<Tail>)>, Status> {
        let read = self.read_range(request, move |view, request| {
            let (list, tail) = mvcc::list_head(view, &view.state, request, head_bytes.clone())?;
            Ok((list, tail.map(|tail| Box::new((view.fork(), tail)))))
        });
        let spawn = |(view, tail)| Tail::spawn(self.store.clone(), self.read_pool.clone(), view, tail);
        Ok(read.await?.map(|(list, tail)| (list, tail.map(|tail| spawn(*tail)))))
    }

    pub(super) async fn answer_stream(
        &self,
        mut request: pb::RangeRequest,
    ) -> Result<impl Stream<Item = Result<Read<pb::RangeStreamResponse>, Status>> + use<>, Status> {
        range_stream::check(&request)?;
        v2_keys::exclude(&request.key, &mut request.range_end);
        if !request.serializable {
            let confirmed = self.store.linearizable_keys().await;
            confirmed.map_err(|error| match error {
                Error::NoConnection => unavailable::refuse(unavailable::RANGE_STREAM, unavailable::BEHIND),
                error => error.into(),
            })?;
        }
        self.metrics.mvcc.ranges.inc();
        Ok(range_stream::stream(self.store.clone(), self.read_pool.clone(), request))
    }

    /// Responds to a request that [`mvcc::is_point`], except for the header.
    pub async fn answer_point(&self, request: &pb::RangeRequest) -> Result<Read<mvcc::List>, Status> {
        validate::range(request)?;
        let timed = self.metrics.server.request("Range");
        let answer = self.read_point(request).await;
        timed.ended(answer.is_ok());
        answer.map_err(Into::into)
    }

    pub async fn answer_put(&self, request: pb::PutRequest) -> Result<Read<pb::PutResponse>, Status> {
        validate::put(&request)?;
        match self.write(Command::Put(request)).await? {
            (apply::Response::Put(mut response), charge) => {
                self.complete(&mut response.header);
                Ok(Read::new(response, charge))
            }
            other => unreachable!("unexpected response to a put: {other:?}"),
        }
    }

    pub async fn answer_delete(
        &self,
        mut request: pb::DeleteRangeRequest,
    ) -> Result<Read<pb::DeleteRangeResponse>, Status> {
        validate::delete_range(&request)?;
        v2_keys::exclude(&request.key, &mut request.range_end);
        match self.write(Command::DeleteRange(request)).await? {
            (apply::Response::DeleteRange(mut response), charge) => {
                self.complete(&mut response.header);
                Ok(Read::new(response, charge))
            }
            other => unreachable!("unexpected response to a delete: {other:?}"),
        }
    }

    pub async fn answer_txn(&self, mut request: pb::TxnRequest) -> Result<Read<pb::TxnResponse>, Status> {
        validate::txn(&request, self.store.limits().txn_ops_max)?;
        if v2_keys::are_hidden() {
            v2_keys::exclude_from_txn(&mut request);
        }
        Ok(match mvcc::is_read_only(&request) {
            true => self.read_txn(request).await?,
            false => self.write_txn(request).await?,
        })
    }
}

/// The calls that `direct` does not serve, and compressed requests.
#[tonic::async_trait]
impl kv_server::Kv for Kv {
    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        Ok(memory::answer(self.store.budget(), self.answer_range(request.into_inner()).await?))
    }

    type RangeStreamStream = Pin<Box<dyn Stream<Item = Result<pb::RangeStreamResponse, Status>> + Send>>;

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        Ok(Response::new(Box::pin(self.answer_stream(request.into_inner()).await?.map_ok(|read| read.answer))))
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        Ok(memory::answer(self.store.budget(), self.answer_put(request.into_inner()).await?))
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        Ok(memory::answer(self.store.budget(), self.answer_delete(request.into_inner()).await?))
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        Ok(memory::answer(self.store.budget(), self.answer_txn(request.into_inner()).await?))
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        let request = request.into_inner();
        let (revision, physical) = (request.revision, request.physical);
        match self.store.propose(Command::Compact(request)).await? {
            apply::Response::Compact(mut response) => {
                if physical {
                    // This has no separate timeout: the call ends when the client disconnects or its deadline passes.
                    self.store.swept(revision).await?;
                }
                self.complete(&mut response.header);
                Ok(Response::new(response))
            }
            other => unreachable!("unexpected response to a compaction: {other:?}"),
        }
    }
}
