//! Put and DeleteRange, alone or inside a transaction.

use quorate_api::etcdserverpb as pb;

use super::checks::{Checks, DELETE_BYTES_MAX, Rejection};
use super::writer::Writer;
use super::{Response, Turn};
use crate::backend::View;
use crate::mvcc::{Error, Interval, State, read};

/// `read::range`, or its variant that does not count the total.
type Read = fn(&dyn View, &State, &pb::RangeRequest) -> Result<pb::RangeResponse, Error>;

impl Turn<'_> {
    pub(super) fn put(&mut self, request: pb::PutRequest) -> Result<Response, Rejection> {
        let cost = super::quota::put_cost(&request);
        let over = self.is_over_quota(cost);
        self.checks().put(&request)?;
        let mut writer = self.writer();
        let response = writer.put_request(request)?;
        writer.finish();
        self.respond(over, Response::Put(response))
    }

    pub(super) fn delete_range(&mut self, request: &pb::DeleteRangeRequest) -> Result<Response, Rejection> {
        self.checks().delete(request)?;
        let mut writer = self.writer();
        let response = writer.delete_request(request)?;
        writer.finish();
        Ok(Response::DeleteRange(response))
    }

    pub(super) fn checks(&self) -> Checks<'_> {
        let leases = &self.machine.leases;
        Checks {
            view: &self.rows,
            state: self.machine.state(),
            leases,
            deleted: Vec::new(),
            // etcd has no such limit.
            delete_bytes_left: if self.machine.is_converting() { usize::MAX } else { DELETE_BYTES_MAX },
        }
    }
}

impl Writer<'_, '_> {
    /// Puts a key. The request has passed its checks, so a key whose value or lease must be kept exists.
    pub fn put_request(&mut self, request: pb::PutRequest) -> Result<pb::PutResponse, Error> {
        let pb::PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease } = request;
        let before = read::lookup(self.rows, &key)?;
        let returns_previous =
            prev_kv && before.as_ref().is_some_and(|row| self.reserve_for_response(row.row_bytes as usize));
        let previous = match &before {
            Some(row) if returns_previous || ignore_value => Some(read::version(self.rows, &key, row)?),
            _ => None,
        };
        let value = match &previous {
            Some(previous) if ignore_value => previous.value.clone(),
            _ => value,
        };
        let lease = match &before {
            Some(row) if ignore_lease => row.lease,
            _ => lease,
        };
        self.put(&key, &value, lease, before.as_ref());
        if ignore_value {
            // The size of the entry does not bound the values that it copies.
            self.rows.relieve()?;
        }
        Ok(pb::PutResponse { header: self.header(), prev_kv: previous.filter(|_| returns_previous) })
    }

    pub fn delete_request(&mut self, request: &pb::DeleteRangeRequest) -> Result<pb::DeleteRangeResponse, Error> {
        let interval = Interval::new(&request.key, &request.range_end);
        let prev_kvs = if request.prev_kv {
            let range = pb::RangeRequest {
                key: request.key.clone(),
                range_end: request.range_end.clone(),
                ..Default::default()
            };
            self.read(&range, read::range_uncounted)?.kvs
        } else {
            Vec::new()
        };
        let deleted = self.delete_range(&interval)?;
        Ok(pb::DeleteRangeResponse { header: self.header(), deleted, prev_kvs })
    }

    /// Whether to include a value of this size in the response. Reserves the memory if so.
    fn reserve_for_response(&self, bytes: usize) -> bool {
        let responses = &self.rows.responses;
        if responses.is_wanted() && !responses.admits(bytes) {
            responses.lose();
        }
        responses.is_wanted()
    }

    /// Reads a range for a command's response. Reads nothing if no client of this member is waiting for the response,
    /// or if there is not enough memory. Changes no state.
    pub fn read(&self, range: &pb::RangeRequest, read: Read) -> Result<pb::RangeResponse, Error> {
        if !self.rows.responses.is_wanted() {
            return Ok(pb::RangeResponse::default());
        }
        match read(self.rows, &self.state(), range) {
            Err(Error::NoRoom) => {
                self.rows.responses.lose();
                Ok(pb::RangeResponse::default())
            }
            other => other,
        }
    }
}
