//! The KV service: Range, Put, DeleteRange, Txn and Compact.

use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use futures::{Stream, TryStreamExt};
use quorate_api::Error;
use quorate_api::etcdserverpb::{self as pb, kv_server};
use quorate_core::auth::{Auth, Caller};
use quorate_core::command::Request as Command;
use quorate_core::{apply, mvcc, validate};
use tonic::{Request, Response, Status};

use super::list_tail::Tail;
use super::memory::Read;
use super::read_pool::ReadPool;
use super::request::accept;
use super::{admission, memory, range_stream};
use crate::methods::Data;
use crate::standby::Primary;
use crate::state::call::Call;
use crate::state::serving::Operation;
use crate::state::store::{Permit, ReadView, Store};
use crate::sys::memory::Charge;
use crate::telemetry::metrics::Metrics;

pub struct Kv {
    store: Store,
    primary: Primary,
    metrics: Arc<Metrics>,
    read_pool: ReadPool,
}

impl Kv {
    pub fn new(primary: Primary, metrics: Arc<Metrics>) -> Kv {
        Kv { store: primary.store().clone(), primary, metrics, read_pool: ReadPool::new() }
    }

    /// Completes a header from the core crate with the identity of this member.
    fn complete(&self, header: &mut Option<pb::ResponseHeader>) {
        let revision = header.as_ref().map_or(0, |header| header.revision);
        *header = Some(self.store.header(revision));
    }

    /// Validates and times a range request, and executes it with `read`.
    async fn read_range<T: Send + 'static>(
        &self,
        call: &Call,
        request: pb::RangeRequest,
        read: impl Fn(&ReadView, &pb::RangeRequest) -> Result<T, mvcc::Error> + Send + 'static,
    ) -> Result<Read<T>, Error> {
        validate::range(&request)?;
        let timed = self.metrics.server.request("Range");
        let result = self.read_valid_range(call, request, read).await;
        timed.ended(result.is_ok());
        result
    }

    async fn read_valid_range<T: Send + 'static>(
        &self,
        call: &Call,
        request: pb::RangeRequest,
        read: impl Fn(&ReadView, &pb::RangeRequest) -> Result<T, mvcc::Error> + Send + 'static,
    ) -> Result<Read<T>, Error> {
        let permit = self.permit_range(call, &request).await?;
        let started = Instant::now();
        let found = if request.range_end.is_empty() {
            self.read_key(call, &request, read).await
        } else {
            let read = move |view: &ReadView| read(view, &request);
            self.read_pool.read(&self.store, call, read).await
        };
        self.metrics.server.ranged(started, found.is_ok());
        permit.confirm(&self.store)?;
        found
    }

    /// Completes when the read is authorized and this member has applied everything that the response must reflect.
    async fn permit_range(&self, call: &Call, request: &pb::RangeRequest) -> Result<Permit, Error> {
        if !request.serializable {
            self.store.serving_state().check(Operation::ServeAsVoter)?;
            self.primary.linearizable(call).await?;
        }
        if let Some(share) = call.share().filter(|share| share.is_backlogged()) {
            Box::pin(share.drained()).await;
        }
        let check = |auth: &Auth, caller: &Caller| auth.permit_read(caller, &request.key, &request.range_end);
        let permit = self.store.permissions(call).permit(check).await?;
        self.metrics.mvcc.ranges.inc();
        Ok(permit)
    }

    async fn read_point(&self, call: &Call, request: &pb::RangeRequest) -> Result<Read<mvcc::List>, Error> {
        let permit = self.permit_range(call, request).await?;
        let started = Instant::now();
        let found = self.find_point(call, request).await;
        self.metrics.server.ranged(started, found.is_ok());
        permit.confirm(&self.store)?;
        found
    }

    async fn find_point(&self, call: &Call, request: &pb::RangeRequest) -> Result<Read<mvcc::List>, Error> {
        match self.store.reader(call).read_newest(|rows, state| mvcc::point(rows, state, request))? {
            Err(mvcc::Error::NoRoom) => {
                Box::pin(self.read_key(call, request, |view, request| mvcc::point(view, &view.state, request))).await
            }
            found => found.map(|found| Read::new(found, None)).map_err(|error| self.store.health().client_error(error)),
        }
    }

    /// Reads a single key on this thread, unless the read must wait for memory.
    async fn read_key<T: Send + 'static>(
        &self,
        call: &Call,
        request: &pb::RangeRequest,
        read: impl Fn(&ReadView, &pb::RangeRequest) -> Result<T, mvcc::Error> + Send + 'static,
    ) -> Result<Read<T>, Error> {
        {
            let view = self.store.reader(call).served_view()?;
            view.allowance().allow_deferral();
            match read(&view, request) {
                Ok(found) => return Ok(Read::new(found, view.into_charge())),
                Err(mvcc::Error::NoRoom) => {}
                Err(error) => return Err(self.store.health().client_error(error)),
            }
        }
        let request = request.clone();
        Box::pin(self.read_pool.read(&self.store, call, move |view| read(view, &request))).await
    }

    /// A read-only transaction bypasses the Raft log.
    async fn read_txn(&self, call: &Call, request: pb::TxnRequest) -> Result<Read<pb::TxnResponse>, Error> {
        let timed = self.metrics.server.request("ReadonlyTxn");
        let result = self.read_only_txn(call, request).await;
        timed.ended(result.is_ok());
        result
    }

    async fn read_only_txn(&self, call: &Call, request: pb::TxnRequest) -> Result<Read<pb::TxnResponse>, Error> {
        if !mvcc::is_serializable(&request) {
            self.primary.linearizable(call).await?;
        }
        let permit = self.store.permissions(call).permit(|auth, caller| auth.permit_txn(caller, &request)).await?;
        let read = move |view: &ReadView| mvcc::txn_read(view, &view.state, &request);
        let mut response = self.read_pool.read(&self.store, call, read).await?;
        permit.confirm(&self.store)?;
        self.metrics.mvcc.txn(&response.value);
        self.complete(&mut response.value.header);
        Ok(response)
    }

    /// Proposes a write when there is memory for its response, which cannot wait once the write is committed.
    async fn write(&self, call: &Call, mut request: Command) -> Result<(apply::Response, Option<Charge>), Error> {
        let (budget, mut keys, mut reserved, mut _unmeasured) = (self.store.budget(), 0_usize, None, None);
        apply::each_returned_key(&request, &mut |_| keys += 1);
        if apply::reads_ranges(&request) {
            let (measured, charge) =
                Box::pin(self.store.writer(call).while_applying(self.reserve_response_memory(call, request))).await??;
            (request, reserved) = (measured, Some(charge));
        } else if keys > 0 {
            _unmeasured =
                budget.skip_measuring(call.share(), keys.saturating_mul(self.store.limits().request_bytes_max));
            if _unmeasured.is_none() {
                self.store.permissions(call).authorize(&request).await?;
                let bytes = self.store.reader(call).read_newest(|rows, _| apply::returned_bytes(rows, &request))?;
                reserved =
                    Some(Box::pin(self.store.writer(call).while_applying(budget.promise(call.share(), bytes))).await?);
            }
        }
        Ok((self.primary.propose(call, request).await?, reserved.map(Charge::kept)))
    }

    /// Reserves memory for what a write will read for its response. If that does not fit, the write is rejected now,
    /// because it cannot be rejected later.
    async fn reserve_response_memory(&self, call: &Call, request: Command) -> Result<(Command, Charge), Error> {
        self.store.permissions(call).authorize(&request).await?;
        let request = Arc::new(request);
        let asked = Arc::clone(&request);
        let admit = move |view: &ReadView| {
            apply::admit_response(view, &asked)?;
            Ok(view.allowance().promise())
        };
        let reserved = self.read_pool.walk(&self.store, call, admit).await?;
        Ok((Arc::unwrap_or_clone(request), reserved))
    }

    async fn write_txn(&self, call: &Call, request: pb::TxnRequest) -> Result<Read<pb::TxnResponse>, Error> {
        match self.write(call, Command::Txn(request)).await? {
            (apply::Response::Txn(mut response), charge) => {
                self.complete(&mut response.header);
                Ok(Read::new(response, charge))
            }
            other => unreachable!("unexpected response to a transaction: {other:?}"),
        }
    }

    pub async fn serve_range(&self, call: &Call, request: pb::RangeRequest) -> Result<Read<pb::RangeResponse>, Status> {
        let read = self.read_range(call, request, |view, request| mvcc::range(view, &view.state, request));
        let mut response = read.await?;
        self.complete(&mut response.value.header);
        Ok(response)
    }

    /// Responds to a request that [`mvcc::is_list`], except for the header. The keys beyond `head_bytes` are read while they are sent.
    pub(super) async fn serve_list(
        &self,
        call: &Call,
        request: pb::RangeRequest,
        head_bytes: RangeInclusive<usize>,
    ) -> Result<Read<(mvcc::List, Option<Tail>)>, Status> {
        let read = self.read_range(call, request, move |view, request| {
            let (list, tail) = mvcc::list_head(view, &view.state, request, head_bytes.clone())?;
            Ok((list, tail.map(|tail| Box::new((view.fork(), tail)))))
        });
        let spawn = |(view, tail)| Tail::spawn(self.store.clone(), call, self.read_pool.clone(), view, tail);
        Ok(read.await?.map(|(list, tail)| (list, tail.map(|tail| spawn(*tail)))))
    }

    pub(super) async fn serve_stream(
        &self,
        call: &Call,
        request: pb::RangeRequest,
    ) -> Result<impl Stream<Item = Result<Read<pb::RangeStreamResponse>, Status>> + use<>, Status> {
        range_stream::check(&request)?;
        if !request.serializable {
            let confirmed = self.primary.linearizable(call).await;
            confirmed.map_err(|error| match error {
                Error::NoConnection => admission::fail_over(Data::Lists, admission::BEHIND),
                error => error.into(),
            })?;
        }
        self.metrics.mvcc.ranges.inc();
        Ok(range_stream::stream(self.store.clone(), call.detached(), self.read_pool.clone(), request))
    }

    /// Responds to a request that [`mvcc::is_point`], except for the header.
    pub async fn serve_point(&self, call: &Call, request: &pb::RangeRequest) -> Result<Read<mvcc::List>, Status> {
        validate::range(request)?;
        let timed = self.metrics.server.request("Range");
        let result = self.read_point(call, request).await;
        timed.ended(result.is_ok());
        result.map_err(Into::into)
    }

    pub async fn serve_put(&self, call: &Call, request: pb::PutRequest) -> Result<Read<pb::PutResponse>, Status> {
        validate::put(&request)?;
        match self.write(call, Command::Put(request)).await? {
            (apply::Response::Put(mut response), charge) => {
                self.complete(&mut response.header);
                Ok(Read::new(response, charge))
            }
            other => unreachable!("unexpected response to a put: {other:?}"),
        }
    }

    pub async fn serve_delete(
        &self,
        call: &Call,
        request: pb::DeleteRangeRequest,
    ) -> Result<Read<pb::DeleteRangeResponse>, Status> {
        validate::delete_range(&request)?;
        match self.write(call, Command::DeleteRange(request)).await? {
            (apply::Response::DeleteRange(mut response), charge) => {
                self.complete(&mut response.header);
                Ok(Read::new(response, charge))
            }
            other => unreachable!("unexpected response to a delete: {other:?}"),
        }
    }

    pub async fn serve_txn(&self, call: &Call, request: pb::TxnRequest) -> Result<Read<pb::TxnResponse>, Status> {
        validate::txn(&request, self.store.limits().txn_ops_max)?;

        Ok(match mvcc::is_read_only(&request) {
            true => self.read_txn(call, request).await?,
            false => self.write_txn(call, request).await?,
        })
    }
}

/// The calls that `direct` does not serve, and compressed requests.
#[tonic::async_trait]
impl kv_server::Kv for Kv {
    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        let (call, request) = accept(request);
        Ok(memory::respond(self.store.budget(), call.share(), self.serve_range(&call, request).await?))
    }

    type RangeStreamStream = Pin<Box<dyn Stream<Item = Result<pb::RangeStreamResponse, Status>> + Send>>;

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let (call, request) = accept(request);
        Ok(Response::new(Box::pin(self.serve_stream(&call, request).await?.map_ok(|read| read.value))))
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        let (call, request) = accept(request);
        Ok(memory::respond(self.store.budget(), call.share(), self.serve_put(&call, request).await?))
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        let (call, request) = accept(request);
        Ok(memory::respond(self.store.budget(), call.share(), self.serve_delete(&call, request).await?))
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        let (call, request) = accept(request);
        Ok(memory::respond(self.store.budget(), call.share(), self.serve_txn(&call, request).await?))
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        let (call, request) = accept(request);
        let (revision, physical) = (request.revision, request.physical);
        match self.primary.propose(&call, Command::Compact(request)).await? {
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
