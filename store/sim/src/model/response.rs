//! A flattened response, so that the model and the core can be compared field by field.

use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb::{self as pb, response_op::Response as OpResponse};
use quorate_api::mvccpb::KeyValue;
use quorate_core::apply::Response as Applied;

/// A response in flattened form.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Response {
    pub revision: i64,
    /// All numeric results, in the order of the operations: whether a put had a previous row, deleted, succeeded, count
    /// and more.
    pub numbers: Vec<i64>,
    /// The rows of all ranges, and the previous rows where they were requested.
    pub kvs: Vec<KeyValue>,
    pub error: Option<ApiError>,
}

impl Response {
    pub fn of_error(error: ApiError) -> Response {
        Response { error: Some(error), ..Response::default() }
    }

    pub(super) fn of_put(before: Option<KeyValue>) -> Response {
        let mut response = Response::default();
        response.add_put(before.as_ref());
        response
    }

    pub(super) fn of_delete(gone: Vec<KeyValue>, prev_kv_wanted: bool) -> Response {
        let deleted = gone.len() as i64;
        Response { numbers: vec![deleted], kvs: if prev_kv_wanted { gone } else { Vec::new() }, ..Response::default() }
    }

    pub fn of(result: &Result<Applied, ApiError>) -> Response {
        let mut response = Response::default();
        let header = match result {
            Err(error) => return Response::of_error(error.clone()),
            Ok(Applied::Put(put)) => {
                response.add_put(put.prev_kv.as_ref());
                &put.header
            }
            Ok(Applied::DeleteRange(delete)) => {
                response.add_delete(delete);
                &delete.header
            }
            Ok(Applied::Txn(txn)) => {
                response.add_txn(txn);
                &txn.header
            }
            Ok(Applied::Compact(compact)) => &compact.header,
            Ok(Applied::LeaseGrant(granted)) => {
                response.numbers = vec![granted.id, granted.ttl];
                &granted.header
            }
            Ok(Applied::LeaseRevoke(revoked)) => &revoked.header,
            Ok(Applied::Alarm(alarm)) => {
                let numbers = alarm.alarms.iter().flat_map(|a| [i64::from(a.alarm), a.member_id.cast_signed()]);
                response.numbers = numbers.collect();
                &alarm.header
            }
            Ok(Applied::Auth(header)) => header,
            Ok(Applied::Authenticate(authenticated)) => &authenticated.header,
            Ok(Applied::Done) => return response,
        };
        response.revision = header.as_ref().map_or(0, |header| header.revision);
        response
    }

    pub fn of_range(range: &pb::RangeResponse) -> Response {
        let mut response = Response::default();
        response.add_range(range);
        response.revision = range.header.as_ref().map_or(0, |header| header.revision);
        response
    }

    fn add_put(&mut self, before: Option<&KeyValue>) {
        self.numbers.push(i64::from(before.is_some()));
        self.kvs.extend(before.cloned());
    }

    fn add_delete(&mut self, delete: &pb::DeleteRangeResponse) {
        self.numbers.push(delete.deleted);
        self.kvs.extend(delete.prev_kvs.iter().cloned());
    }

    fn add_range(&mut self, range: &pb::RangeResponse) {
        self.numbers.extend([range.count, i64::from(range.more)]);
        self.kvs.extend(range.kvs.iter().cloned());
    }

    fn add_txn(&mut self, txn: &pb::TxnResponse) {
        self.numbers.push(i64::from(txn.succeeded));
        for operation in &txn.responses {
            match &operation.response {
                Some(OpResponse::ResponseRange(range)) => self.add_range(range),
                Some(OpResponse::ResponsePut(put)) => self.add_put(put.prev_kv.as_ref()),
                Some(OpResponse::ResponseDeleteRange(delete)) => self.add_delete(delete),
                Some(OpResponse::ResponseTxn(nested)) => self.add_txn(nested),
                None => {}
            }
        }
    }

    /// Appends the response of a later operation of the same transaction.
    pub(super) fn join(&mut self, other: Response) {
        self.numbers.extend(other.numbers);
        self.kvs.extend(other.kvs);
    }
}
