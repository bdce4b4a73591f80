//! What the v2 layer needs from a v3 store, and builders for the requests that it sends.

use std::ops::Range;

use bytes::Bytes;
use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_api::etcdserverpb::{self as pb, request_op, response_op};
use quorate_api::mvccpb::KeyValue;

use crate::error::Error;
use crate::node::Node;
use crate::path::Path;

/// A v3 store, on behalf of one client.
pub trait Backend: Sync {
    /// Executes a transaction with access to all keys.
    fn txn(&self, request: pb::TxnRequest) -> impl Future<Output = Result<pb::TxnResponse, ApiError>> + Send;

    /// Nanoseconds since 1970.
    fn now_ns(&self) -> i64;

    /// What the client may currently read at this path, or both read and write.
    fn access(&self, _path: &Path, _writes: bool) -> Access {
        Access { key: true, contents: true }
    }

    /// Accounts for memory that a listing holds.
    ///
    /// # Errors
    /// The listing does not fit.
    fn reserve(&self, _bytes: usize) -> Result<(), ApiError> {
        Ok(())
    }

    /// Releases what was reserved, because the listing starts again.
    fn release(&self) {}
}

/// A client's permissions for a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Access {
    /// For a key with this path.
    pub key: bool,
    /// For a directory with this path, and everything in it.
    pub contents: bool,
}

impl Access {
    /// Fails if the client has neither permission.
    pub(crate) fn require_any(self) -> Result<Access, Error> {
        if self.key || self.contents { Ok(self) } else { Err(Error::unauthorized()) }
    }

    pub(crate) fn require(self, node: &Node) -> Result<(), Error> {
        let is_allowed = if node.is_dir() { self.contents } else { self.key };
        if is_allowed { Ok(()) } else { Err(Error::unauthorized()) }
    }
}

/// The results of the reads in a transaction.
pub(crate) struct Reads {
    pub revision: i64,
    pub succeeded: bool,
    ranges: std::vec::IntoIter<pb::ResponseOp>,
}

impl Reads {
    pub fn of(response: pb::TxnResponse) -> Reads {
        let revision = response.header.map_or(0, |header| header.revision);
        Reads { revision, succeeded: response.succeeded, ranges: response.responses.into_iter() }
    }

    /// The keys that the next read has returned.
    pub fn page(&mut self) -> Vec<KeyValue> {
        match self.ranges.next().and_then(|op| op.response) {
            Some(response_op::Response::ResponseRange(range)) => range.kvs,
            _ => Vec::new(),
        }
    }

    pub fn one(&mut self) -> Option<KeyValue> {
        self.page().pop()
    }
}

pub(crate) async fn read(
    backend: &impl Backend,
    ranges: Vec<pb::RangeRequest>,
    serializable: bool,
) -> Result<Reads, ApiError> {
    let success = ranges.into_iter().map(|range| get(pb::RangeRequest { serializable, ..range })).collect();
    Ok(Reads::of(backend.txn(pb::TxnRequest { success, ..Default::default() }).await?))
}

pub(crate) fn point(key: Bytes) -> pb::RangeRequest {
    pb::RangeRequest { key, ..Default::default() }
}

pub(crate) fn range(keys: Range<Bytes>, limit: usize) -> pb::RangeRequest {
    pb::RangeRequest { key: keys.start, range_end: keys.end, limit: limit as i64, ..Default::default() }
}

pub(crate) fn get(range: pb::RangeRequest) -> pb::RequestOp {
    pb::RequestOp { request: Some(request_op::Request::RequestRange(range)) }
}

pub(crate) fn put(key: Bytes, value: Bytes) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request_op::Request::RequestPut(pb::PutRequest { key, value, ..Default::default() })),
    }
}

/// An empty end deletes one key.
pub(crate) fn delete(keys: Range<Bytes>) -> pb::RequestOp {
    let delete = pb::DeleteRangeRequest { key: keys.start, range_end: keys.end, prev_kv: false };
    pb::RequestOp { request: Some(request_op::Request::RequestDeleteRange(delete)) }
}

/// Holds if the key was last written at this revision, or does not exist for 0.
pub(crate) fn modified_at(key: Bytes, revision: i64) -> pb::Compare {
    let (target, target_union) = (CompareTarget::Mod.into(), Some(TargetUnion::ModRevision(revision)));
    pb::Compare { key, target, target_union, ..Default::default() }
}

/// Holds if the key exists, and its value compares like this.
pub(crate) fn value_is(key: Bytes, result: CompareResult, value: Bytes) -> pb::Compare {
    let (target, target_union) = (CompareTarget::Value.into(), Some(TargetUnion::Value(value)));
    pb::Compare { key, result: result.into(), target, target_union, ..Default::default() }
}
