//! `--namespace`: adds a prefix to the keys in requests, and removes it from those in responses.

use bytes::{Buf, Bytes};
use futures::StreamExt;
use http::Response;
use prost::Message;
use quorate_api::etcdserverpb::{self as pb, request_op, response_op};
use quorate_api::mvccpb::KeyValue;
use quorate_api::{v3electionpb as election, v3lockpb as lock};
use tonic::Status;
use tonic::body::Body;

use super::wire::{self, DELETE, PUT, RANGE, TXN};

const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";
const LOCK: &str = "/v3lockpb.Lock/Lock";
const CAMPAIGN: &str = "/v3electionpb.Election/Campaign";
const LEADER: &str = "/v3electionpb.Election/Leader";
const OBSERVE: &str = "/v3electionpb.Election/Observe";

/// Empty for none.
#[derive(Clone)]
pub(super) struct Namespace(Bytes);

fn rewrite<M: Message + Default>(message: Bytes, change: impl FnOnce(&mut M)) -> Result<Bytes, Status> {
    let mut message = wire::decode(message)?;
    change(&mut message);
    Ok(wire::encode(&message))
}

impl Namespace {
    pub fn new(prefix: &str) -> Namespace {
        Namespace(Bytes::copy_from_slice(prefix.as_bytes()))
    }

    fn prefix(&self, key: &mut Bytes) {
        *key = [&self.0[..], key].concat().into();
    }

    /// An empty key stays empty, so that the member rejects it.
    fn key(&self, key: &mut Bytes) {
        if !key.is_empty() {
            self.prefix(key);
        }
    }

    pub fn range(&self, key: &mut Bytes, end: &mut Bytes) {
        if self.0.is_empty() || end.is_empty() {
            return self.key(key);
        }
        self.prefix(key);
        if end[..] != [0] {
            return self.prefix(end);
        }
        // The last byte of UTF-8 is never 0xff.
        let mut after = self.0.to_vec();
        after.last_mut().into_iter().for_each(|last| *last += 1);
        *end = after.into();
    }

    fn txn(&self, txn: &mut pb::TxnRequest) {
        txn.compare.iter_mut().for_each(|compare| self.range(&mut compare.key, &mut compare.range_end));
        for op in txn.success.iter_mut().chain(&mut txn.failure).filter_map(|op| op.request.as_mut()) {
            match op {
                request_op::Request::RequestRange(range) => self.range(&mut range.key, &mut range.range_end),
                request_op::Request::RequestPut(put) => self.key(&mut put.key),
                request_op::Request::RequestDeleteRange(delete) => self.range(&mut delete.key, &mut delete.range_end),
                request_op::Request::RequestTxn(nested) => self.txn(nested),
            }
        }
    }

    fn leader(&self, leader: &mut Option<election::LeaderKey>) {
        leader.iter_mut().flat_map(|leader| [&mut leader.name, &mut leader.key]).for_each(|key| self.key(key));
    }

    /// The request of the call with this path, for the member.
    pub fn add(&self, path: &str, request: Bytes) -> Result<Bytes, Status> {
        match path {
            _ if self.0.is_empty() => Ok(request),
            _ if ["/quorate.v1.History/", "/quorate.v1.Usage/"].iter().any(|service| path.starts_with(service)) => Err(
                Status::failed_precondition("a proxy with a namespace does not serve the history: connect to a member"),
            ),
            RANGE | RANGE_STREAM => {
                rewrite(request, |range: &mut pb::RangeRequest| self.range(&mut range.key, &mut range.range_end))
            }
            PUT => rewrite(request, |put: &mut pb::PutRequest| self.key(&mut put.key)),
            DELETE => rewrite(request, |delete: &mut pb::DeleteRangeRequest| {
                self.range(&mut delete.key, &mut delete.range_end)
            }),
            TXN => rewrite(request, |txn| self.txn(txn)),
            LOCK => rewrite(request, |lock: &mut lock::LockRequest| self.prefix(&mut lock.name)),
            "/v3lockpb.Lock/Unlock" => rewrite(request, |unlock: &mut lock::UnlockRequest| self.key(&mut unlock.key)),
            CAMPAIGN => rewrite(request, |campaign: &mut election::CampaignRequest| self.prefix(&mut campaign.name)),
            LEADER | OBSERVE => rewrite(request, |leader: &mut election::LeaderRequest| self.prefix(&mut leader.name)),
            "/v3electionpb.Election/Proclaim" => {
                rewrite(request, |proclaim: &mut election::ProclaimRequest| self.leader(&mut proclaim.leader))
            }
            "/v3electionpb.Election/Resign" => {
                rewrite(request, |resign: &mut election::ResignRequest| self.leader(&mut resign.leader))
            }
            _ => Ok(request),
        }
    }

    /// Returns whether the key was in the namespace.
    fn strip_key(&self, key: &mut Bytes) -> bool {
        let is_inside = key.starts_with(&self.0);
        key.advance(if is_inside { self.0.len() } else { 0 });
        is_inside
    }

    pub fn strip_kvs<'a>(&self, kvs: impl IntoIterator<Item = &'a mut KeyValue>) {
        kvs.into_iter().for_each(|kv| _ = self.strip_key(&mut kv.key));
    }

    fn strip_txn(&self, txn: &mut pb::TxnResponse) {
        for op in txn.responses.iter_mut().filter_map(|op| op.response.as_mut()) {
            match op {
                response_op::Response::ResponseRange(range) => self.strip_kvs(&mut range.kvs),
                response_op::Response::ResponsePut(put) => self.strip_kvs(&mut put.prev_kv),
                response_op::Response::ResponseDeleteRange(delete) => self.strip_kvs(&mut delete.prev_kvs),
                response_op::Response::ResponseTxn(nested) => self.strip_txn(nested),
            }
        }
    }

    /// The response of the call with this path, for the client.
    pub fn strip(&self, path: &str, response: Response<Body>, bytes_max: usize) -> Response<Body> {
        let strip: fn(&Namespace, Bytes) -> Result<Bytes, Status> = match path {
            _ if self.0.is_empty() => return response,
            RANGE => |this, message| rewrite(message, |range: &mut pb::RangeResponse| this.strip_kvs(&mut range.kvs)),
            RANGE_STREAM => |this, message| {
                rewrite(message, |part: &mut pb::RangeStreamResponse| {
                    this.strip_kvs(part.range_response.iter_mut().flat_map(|range| &mut range.kvs))
                })
            },
            PUT => |this, message| rewrite(message, |put: &mut pb::PutResponse| this.strip_kvs(&mut put.prev_kv)),
            DELETE => |this, message| {
                rewrite(message, |delete: &mut pb::DeleteRangeResponse| this.strip_kvs(&mut delete.prev_kvs))
            },
            TXN => |this, message| rewrite(message, |txn| this.strip_txn(txn)),
            "/etcdserverpb.Lease/LeaseTimeToLive" => |this, message| {
                rewrite(message, |lease: &mut pb::LeaseTimeToLiveResponse| {
                    lease.keys.retain_mut(|key| this.strip_key(key))
                })
            },
            LOCK => |this, message| rewrite(message, |lock: &mut lock::LockResponse| _ = this.strip_key(&mut lock.key)),
            CAMPAIGN => |this, message| {
                rewrite(message, |won: &mut election::CampaignResponse| {
                    won.leader
                        .iter_mut()
                        .flat_map(|leader| [&mut leader.name, &mut leader.key])
                        .for_each(|key| _ = this.strip_key(key));
                })
            },
            LEADER | OBSERVE => {
                |this, message| rewrite(message, |leader: &mut election::LeaderResponse| this.strip_kvs(&mut leader.kv))
            }
            _ => return response,
        };
        let this = self.clone();
        match wire::responses(response, bytes_max) {
            Ok(messages) => wire::respond_with(messages.map(move |message| strip(&this, message?))),
            Err(status) => status.into_http(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_calls_are_rejected_in_a_namespace_because_their_keys_are_not_rewritten() {
        for path in ["/quorate.v1.History/Diff", "/quorate.v1.Usage/Browse"] {
            assert!(
                Namespace::new("tenant/").add(path, Bytes::new()).is_err()
                    && Namespace::new("").add(path, Bytes::new()).is_ok()
            );
        }
    }
}
