//! RangeStream: sends one range in messages of a bounded size, all at one revision.
//!
//! Each chunk reads a separate snapshot at the pinned revision, so that a slow client holds no snapshot open. If a
//! compaction passes that revision during the stream, the stream ends with Compacted.

use bytes::{BufMut, Bytes, BytesMut};
use futures::Stream;
use prost::Message;
use quorate_api::Error;
use quorate_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_api::etcdserverpb::{self as pb};
use quorate_core::auth::{Auth, Caller};
use quorate_core::{mvcc, validate};
use tonic::Status;

use super::memory::Read;
use super::read_pool::ReadPool;
use crate::state::call::Call;
use crate::state::store::Store;

/// Number of keys in the first message, before their size is known. The same as etcd's.
const FIRST_KEYS: i64 = 10;

/// A message ends at this size: its key count may have been chosen for small values, and thousands of large ones may
/// follow. With the default limits, the first message always has all its keys.
const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// The same as a fraction of a small budget.
const MESSAGE_PART: usize = 32;

/// Rejects options that RangeStream does not support.
///
/// # Errors
/// Unimplemented for sort orders and filters, or the argument errors of Range.
pub fn check(request: &pb::RangeRequest) -> Result<(), Status> {
    validate::range(request)?;
    let ordered = request.sort_order != SortOrder::None as i32;
    let by_key = request.sort_target == SortTarget::Key as i32 && request.sort_order == SortOrder::Ascend as i32;
    if ordered && !by_key {
        return Err(Status::unimplemented("RangeStream does not support custom sort orders"));
    }
    let filters =
        [request.min_mod_revision, request.max_mod_revision, request.min_create_revision, request.max_create_revision];
    if filters != [0; 4] {
        return Err(Status::unimplemented("RangeStream does not support revision filters"));
    }
    Ok(())
}

/// The state of a stream.
struct Progress {
    store: Store,
    call: Call,
    read_pool: ReadPool,
    /// The request for the rest of the range. The first chunk pins its revision.
    request: pb::RangeRequest,
    /// Keys that may still be sent; `None` without a limit.
    left: Option<i64>,
    chunk_keys: i64,
    /// Keys that were sent.
    sent: i64,
    /// The store's revision when the first chunk was read; 0 before.
    revision: i64,
    done: bool,
}

/// The messages of a range whose request was checked and, unless serializable, linearized.
pub fn stream(
    store: Store,
    call: Call,
    read_pool: ReadPool,
    request: pb::RangeRequest,
) -> impl Stream<Item = Result<Read<pb::RangeStreamResponse>, Status>> {
    let left = Some(request.limit).filter(|limit| *limit > 0);
    // A negative limit means no limit, and etcd then sends a single message.
    let chunk_keys = if request.limit < 0 { i64::MAX } else { FIRST_KEYS };

    let (sent, revision, done) = (0, 0, false);
    let progress = Progress { store, call, read_pool, request, left, chunk_keys, sent, revision, done };
    futures::stream::try_unfold(progress, |mut progress| async move {
        if progress.done {
            return Ok(None);
        }
        let response = progress.next().await?;
        Ok(Some((response.map(|range| pb::RangeStreamResponse { range_response: Some(range) }), progress)))
    })
}

impl Progress {
    async fn next(&mut self) -> Result<Read<pb::RangeResponse>, Error> {
        let mut request = self.request.clone();
        request.limit = self.left.map_or(self.chunk_keys, |left| left.min(self.chunk_keys));
        // Only the last message has the total count. If it reaches the end of the range, no keys remain to be counted.
        let may_leave_keys = self.left.is_some_and(|left| left <= self.chunk_keys);
        // Each chunk is a separate read, so revoking the permission ends the stream.
        let check = |auth: &Auth, caller: &Caller| auth.permit_read(caller, &request.key, &request.range_end);
        let permit = self.store.permissions(&self.call).permit(check).await?;
        let bytes_max = (self.store.budget().bytes_max() / MESSAGE_PART).clamp(1, MESSAGE_BYTES_MAX);
        let read = self
            .read_pool
            .read(&self.store, &self.call, move |view| {
                mvcc::range_part(view, &view.state, &request, bytes_max, may_leave_keys)
            })
            .await?;
        let (mut response, charge) = read.into_parts();
        permit.confirm(&self.store)?;
        if self.revision == 0 {
            self.revision = response.header.as_ref().map_or(0, |header| header.revision);
        }
        if self.request.revision <= 0 {
            self.request.revision = self.revision;
        }
        let sent = i64::try_from(response.kvs.len()).expect("a message holds far fewer than 2^63 keys");
        self.left = self.left.map(|left| left - sent);
        self.done = !response.more || self.left == Some(0);
        if self.done {
            response.header = Some(self.store.header(self.revision));
            response.count += self.sent;
        } else {
            self.resume_after(&response.kvs.last().expect("a chunk with more keys to follow is not empty").key);
            self.sent += sent;
            // Less than before if the message has ended early.
            self.chunk_keys = sent;
            self.resize(response.encoded_len());
            response = pb::RangeResponse { kvs: response.kvs, ..Default::default() };
        }
        Ok(Read::new(response, charge))
    }

    fn resume_after(&mut self, key: &Bytes) {
        let mut next = BytesMut::with_capacity(key.len() + 1);
        next.put_slice(key);
        next.put_u8(0);
        self.request.key = next.freeze();
    }

    /// Doubles or halves the chunk so that messages stay within half and twice the largest request.
    fn resize(&mut self, bytes: usize) {
        let target = self.store.limits().request_bytes_max;
        if bytes > target * 2 {
            self.chunk_keys = (self.chunk_keys / 2).max(1);
        } else if bytes < target / 2 {
            self.chunk_keys = self.chunk_keys.saturating_mul(2);
        }
    }
}
