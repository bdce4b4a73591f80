//! Recognizes entries that can be applied without reading anything but cached rows of `keys`. Such a turn cannot block on a disk, so the
//! thread that learns of the commit can run it. These are the writes that most clients repeat: a put of a recently written key, alone or
//! conditional on its revision.

use bytes::Bytes;
use quorate_api::etcdserverpb::{self as pb, request_op::Request as Operation};

use super::Machine;
use crate::backend::{Cursor, Error, Family, View};
use crate::command::{self, Request};
use crate::log::Entry;
use crate::mvcc::txn;

/// Larger batches are worth a thread of their own, and would delay the caller's other work.
const BYTES_MAX: usize = 16 << 10;
const PUTS_MAX: usize = 8;

/// The cached rows of `keys`, without those that earlier commands of the turn have changed. Every other read fails.
struct Cached<'a> {
    row: &'a dyn Fn(&[u8]) -> Option<Bytes>,
    written: Vec<Bytes>,
    has_auth: bool,
}

fn missed(family: Family) -> Error {
    Error { operation: "read from the cache", family: family.name(), reason: String::new() }
}

impl View for Cached<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let is_current = family == Family::Keys && self.written.iter().all(|written| written != key);
        is_current.then(|| (self.row)(key)).flatten().map(Some).ok_or_else(|| missed(family))
    }

    fn cursor(&self, family: Family, _lower: &[u8], _upper: Option<&[u8]>) -> Result<Box<dyn Cursor + '_>, Error> {
        Err(missed(family))
    }
}

impl Cached<'_> {
    fn request(&mut self, request: &Request) -> bool {
        match request {
            Request::CommitTime { .. } => true,
            Request::Put(put) => self.put(put),
            Request::Txn(request) => self.txn(request),
            _ => false,
        }
    }

    fn put(&mut self, put: &pb::PutRequest) -> bool {
        self.written.push(put.key.clone());
        // The permission to use a lease depends on all its keys.
        let reads_more = put.prev_kv || put.ignore_value || self.has_auth && put.lease != 0;
        !reads_more && self.written.len() <= PUTS_MAX && (self.row)(&put.key).is_some()
    }

    fn txn(&mut self, request: &pb::TxnRequest) -> bool {
        let mut path = txn::Path::new();
        if txn::decide(self, request, &mut path).is_err() {
            return false;
        }
        let [succeeded] = path[..] else { return false };
        let may_use_lease = |operation: &pb::RequestOp| match &operation.request {
            Some(Operation::RequestPut(put)) => put.lease != 0,
            other => matches!(other, Some(Operation::RequestTxn(_))),
        };
        // Permissions are checked for both branches.
        !(self.has_auth && txn::branch(request, !succeeded).iter().any(may_use_lease))
            && txn::branch(request, succeeded)
                .iter()
                .all(|operation| matches!(&operation.request, Some(Operation::RequestPut(put)) if self.put(put)))
    }
}

impl Machine {
    /// Whether these entries are few, and a turn that applies them reads only rows of `keys` that `cached_row` returns.
    pub fn reads_only_cached(&self, entries: &[Entry], cached_row: &dyn Fn(&[u8]) -> Option<Bytes>) -> bool {
        let mut cached = Cached { row: cached_row, written: Vec::new(), has_auth: self.auth.is_enabled() };
        self.etcd.is_none()
            && !self.is_converting()
            && entries.iter().map(|entry| entry.data.len()).sum::<usize>() <= BYTES_MAX
            && entries.iter().all(|entry| {
                let commands = command::decode(entry.data.clone());
                commands.is_ok_and(|commands| commands.iter().all(|command| cached.request(&command.request)))
            })
    }
}
