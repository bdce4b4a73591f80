//! The `quorate.v1.Usage` service: the key tree, sizes by prefix, and samples of this member's calls.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_api::admin::readable_response::Range;
use quorate_api::admin::{self as api, usage_server};
use quorate_api::authpb::permission::Type;
use quorate_core::mvcc::{self, Interval};
use tonic::{Request, Response, Status};

use super::memory;
use super::read_pool::ReadPool;
use super::request::{accept, prefix_range};
use crate::state::call::Call;
use crate::state::store::{ReadView, Store};

const ENTRIES_MAX: usize = 1_000;
/// A page of sizes takes about 50 ms.
const SIZED_KEYS_MAX: usize = 200_000;
const SAMPLE_MILLISECONDS: RangeInclusive<u32> = 100..=60_000;

pub(super) struct Usage {
    store: Store,
    read_pool: ReadPool,
}

impl Usage {
    pub fn new(store: Store) -> Usage {
        Usage { store, read_pool: ReadPool::new() }
    }

    /// Reads the keys with a prefix.
    async fn read<T: Message + 'static>(
        &self,
        call: &Call,
        prefix: Bytes,
        serializable: bool,
        read: impl Fn(&ReadView, &Interval) -> Result<T, mvcc::Error> + Send + 'static,
    ) -> Result<Response<T>, Status> {
        let (key, range_end) = prefix_range(call, &prefix);
        if !serializable {
            self.store.reader(call).linearizable().await?;
        }
        let permit =
            self.store.permissions(call).permit(|auth, caller| auth.permit_read(caller, &key, &range_end)).await?;
        let interval = Interval::new(&key, &range_end);
        let found = self.read_pool.read(&self.store, call, move |view| read(view, &interval)).await?;
        permit.confirm(&self.store)?;
        Ok(memory::respond(self.store.budget(), call.share(), found))
    }
}

#[tonic::async_trait]
impl usage_server::Usage for Usage {
    async fn browse(&self, request: Request<api::BrowseRequest>) -> Result<Response<api::BrowseResponse>, Status> {
        let (call, api::BrowseRequest { prefix, start, limit, serializable }) = accept(request);
        let limit = if limit == 0 { ENTRIES_MAX } else { ENTRIES_MAX.min(limit as usize) };
        self.read(&call, prefix.clone(), serializable, move |view, keys| {
            mvcc::browse(view, &view.state, (&prefix, keys), &start, limit)
        })
        .await
    }

    async fn sizes(&self, request: Request<api::SizesRequest>) -> Result<Response<api::SizesResponse>, Status> {
        let (call, api::SizesRequest { grouping, start }) = accept(request);
        let grouping = grouping.unwrap_or_default();
        self.read(&call, grouping.prefix.clone(), false, move |view, keys| {
            mvcc::sizes(view, (&grouping, keys), &start, SIZED_KEYS_MAX)
        })
        .await
    }

    async fn readable(
        &self,
        request: Request<api::ReadableRequest>,
    ) -> Result<Response<api::ReadableResponse>, Status> {
        let (call, _) = accept(request);
        let Some((auth, caller)) = self.store.permissions(&call).limited_reader().await? else {
            return Ok(Response::new(api::ReadableResponse::default()));
        };
        let roles = auth.to_user(&caller.user).into_iter().flat_map(|user| user.roles);
        let permissions = roles.filter_map(|role| auth.to_role(&role)).flat_map(|role| role.key_permission);
        let ranges = permissions
            .filter(|one| one.perm_type() != Type::Write)
            .map(|one| Range { key: one.key, range_end: one.range_end });
        Ok(Response::new(api::ReadableResponse { is_restricted: true, ranges: ranges.collect() }))
    }

    async fn activity(
        &self,
        request: Request<api::ActivityRequest>,
    ) -> Result<Response<api::ActivityResponse>, Status> {
        let api::ActivityRequest { grouping, duration_ms } = request.into_inner();
        if !SAMPLE_MILLISECONDS.contains(&duration_ms) {
            return Err(Status::invalid_argument(format!(
                "the period is {duration_ms} ms, but must be from 100 ms to 60 s"
            )));
        }
        let sample = self.store.activity().sample(grouping.unwrap_or_default());
        let sample =
            sample.ok_or_else(|| Status::resource_exhausted("too many clients are sampling this member: close one"))?;
        self.store.watch_hub().count_watchers(&sample);
        tokio::time::sleep(Duration::from_millis(duration_ms.into())).await;
        let (rows, truncated) = sample.finish();
        Ok(Response::new(api::ActivityResponse { member_id: self.store.identity().member_id, rows, truncated }))
    }
}
