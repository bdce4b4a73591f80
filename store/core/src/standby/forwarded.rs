//! Decides whether a standby has a write that it forwarded, and so may acknowledge it. Having its revision is not enough, because a
//! restored source reuses revisions.

use quorate_api::admin::{LeaseUpdate, SourceLease, SourceLeases};
use quorate_api::etcdserverpb::request_op::Request as Op;
use quorate_api::etcdserverpb::response_op::Response as OpResponse;
use quorate_api::etcdserverpb::{self as pb};

use super::Step;
use crate::apply::Response;
use crate::backend::View;
use crate::command::Request;
use crate::mvcc::{self, Error, Interval, State};

/// A put or a delete that the source has executed.
enum Effect<'a> {
    Put(&'a pb::PutRequest),
    Delete(&'a pb::DeleteRangeRequest),
}

fn collect<'a>(txn: &'a pb::TxnRequest, response: &pb::TxnResponse, effects: &mut Vec<Effect<'a>>) {
    for (op, result) in if response.succeeded { &txn.success } else { &txn.failure }.iter().zip(&response.responses) {
        match (&op.request, &result.response) {
            (Some(Op::RequestPut(put)), _) => effects.push(Effect::Put(put)),
            (Some(Op::RequestDeleteRange(delete)), _) => effects.push(Effect::Delete(delete)),
            (Some(Op::RequestTxn(nested)), Some(OpResponse::ResponseTxn(result))) => collect(nested, result, effects),
            _ => {}
        }
    }
}

/// Whether the keys of `view` at `revision` are as the write has left them.
///
/// # Errors
/// The revision is compacted or was not reached, or the rows are unreadable.
pub fn has_effects(view: &dyn View, request: &Request, response: &Response, revision: i64) -> Result<bool, Error> {
    let mut effects = Vec::new();
    match (request, response) {
        (Request::Put(put), _) => effects.push(Effect::Put(put)),
        (Request::DeleteRange(delete), _) => effects.push(Effect::Delete(delete)),
        (Request::Txn(txn), Response::Txn(response)) => collect(txn, response, &mut effects),
        _ => {}
    }
    // Compacted versions are readable until the sweep starts to delete them.
    let state = State { compact_revision: mvcc::Position::load(view)?.target, ..State::load(view)? };
    let read = |request| Ok::<_, Error>(mvcc::range(view, &state, &pb::RangeRequest { revision, ..request })?.kvs);
    for (at, effect) in effects.iter().enumerate() {
        let is_present = match effect {
            Effect::Put(put) => {
                let is_written =
                    read(pb::RangeRequest { key: put.key.clone(), ..Default::default() })?.iter().any(|kv| {
                        kv.mod_revision == revision
                            && (put.ignore_value || kv.value == put.value)
                            && (put.ignore_lease || kv.lease == put.lease)
                    });
                // etcd does not reject every transaction that changes a key twice.
                is_written
                    || effects[at + 1..].iter().any(|later| match later {
                        Effect::Put(later) => later.key == put.key,
                        Effect::Delete(later) => Interval::new(&later.key, &later.range_end).contains(&put.key),
                    })
            }
            Effect::Delete(delete) => {
                let (key, range_end, limit) = (delete.key.clone(), delete.range_end.clone(), effects.len() as i64);
                let left = read(pb::RangeRequest { key, range_end, limit, keys_only: true, ..Default::default() })?;
                left.iter().all(|kv| {
                    effects[at + 1..].iter().any(|later| matches!(later, Effect::Put(put) if put.key == kv.key))
                })
            }
        };
        if !is_present {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The step that records a forwarded grant or revocation, which no watch reports. `seen` is `GroupState::lease_changes` before the request
/// was sent, or `None` below feature level 12.
pub fn lease_step(request: &Request, response: &Response, seen: Option<u64>) -> Option<Step> {
    let (granted, revoked) = match (request, response) {
        (_, Response::LeaseGrant(lease)) => (vec![SourceLease { id: lease.id, ttl: lease.ttl }], Vec::new()),
        (Request::LeaseRevoke { id, .. }, _) => (Vec::new(), vec![*id]),
        _ => return None,
    };
    Some(update_leases(SourceLeases { granted, revoked }, seen, true))
}

pub(super) fn update_leases(leases: SourceLeases, seen: Option<u64>, forwarded: bool) -> Step {
    match seen {
        Some(seen) => Step::LeaseUpdate(LeaseUpdate { leases: Some(leases), seen, forwarded }),
        None => Step::Leases(leases),
    }
}
