//! The workloads: the requests that clients send, and the responses that they expect.

use bytes::Bytes;
use clap::ValueEnum;
use prost::Message;
use quorate_api::etcdserverpb::request_op::Request as Operation;
use quorate_api::etcdserverpb::response_op::Response;
use quorate_api::etcdserverpb::watch_create_request::FilterType;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{
    DeleteRangeRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, PutRequest, PutResponse, RangeRequest,
    RangeResponse, RequestOp, ResponseHeader, TxnRequest, TxnResponse, WatchCreateRequest, WatchRequest,
};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::grpc::frame;

/// Keys that exist before a measurement starts and that all requests are spread over.
pub const KEYS: u64 = 100_000;
/// Bytes of a value, unless the arguments say otherwise.
pub const VALUE_BYTES: u16 = 256;
/// Puts in one transaction of the preparation: etcd's default limit.
pub const KEYS_PER_TXN: u64 = 128;
/// Keys in a list.
pub const LIST_KEYS: u64 = 10_000;
/// Keys in a page of a longer list.
pub const PAGE_KEYS: u64 = 500;
/// How many times all keys are created and deleted before `list-deleted` lists them.
pub const DELETIONS: u32 = 3;
/// Keys that a transaction of `churn` replaces. With its delete and its list they stay below etcd's limit of 128 operations.
const CHURNED_KEYS: usize = 100;
/// The range of all keys.
pub const ALL: (&str, &str) = ("key-", "key.");
/// The method for watches.
pub const WATCH: &str = "/etcdserverpb.Watch/Watch";
/// Values are pieces of one random pool, larger than any window of a compressor, so that none finds two alike.
const POOL_BYTES: usize = 1 << 20;

/// One kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Overwrite a random key with 256 random bytes
    Put,
    /// Linearizable read of a random key
    Get,
    /// Serializable read of a random key
    GetSerializable,
    /// As get, while one more client reads lists
    GetBesideLists,
    /// As put, in a transaction
    TxnPut,
    /// Renew a lease, on a stream that stays open
    KeepAlive,
    /// Renew 100 000 leases in turn, each client 100 at a time
    KeepAliveMany,
    /// Read 10 000 keys with their values
    List,
    /// Read 500 keys from a random one on, with the number of all behind it
    Page,
    /// As page, at an earlier revision
    PagePinned,
    /// Count all keys
    Count,
    /// Read all keys without their values
    KeysOnly,
    /// Delete 100 keys, create 100 others and list these, in one transaction
    Churn,
    /// List all keys after they were created and deleted three times
    ListDeleted,
    /// Put a key when its last event has come to all clients, each with a watch on a stream of its own
    Watch,
    /// As watch, with all watches on one stream
    WatchOneStream,
    /// Let leases end together, each with a key
    Expiry,
}

impl Workload {
    /// As on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::GetSerializable => "get-serializable",
            Self::GetBesideLists => "get-beside-lists",
            Self::TxnPut => "txn-put",
            Self::KeepAlive => "keep-alive",
            Self::KeepAliveMany => "keep-alive-many",
            Self::List => "list",
            Self::Page => "page",
            Self::PagePinned => "page-pinned",
            Self::Count => "count",
            Self::KeysOnly => "keys-only",
            Self::Churn => "churn",
            Self::ListDeleted => "list-deleted",
            Self::Watch => "watch",
            Self::WatchOneStream => "watch-one-stream",
            Self::Expiry => "expiry",
        }
    }

    /// The unit of the client count, in singular and plural.
    pub fn unit(self) -> (&'static str, &'static str) {
        match self {
            Self::Watch => ("stream", "streams"),
            Self::WatchOneStream => ("watch", "watches"),
            Self::Expiry => ("lease", "leases"),
            _ => ("client", "clients"),
        }
    }

    /// Numbers of clients, unless the arguments say otherwise.
    pub fn usual_clients(self) -> &'static [u16] {
        match self {
            Self::KeepAliveMany | Self::Churn => &[16],
            Self::Watch => &[1000],
            Self::WatchOneStream => &[10_000],
            Self::Expiry => &[20_000],
            _ if self.is_large() => &[1],
            _ => &[1, 256],
        }
    }

    /// Whether each request is a call that needs nothing of an earlier one. Only such requests can be sent at a fixed rate.
    pub fn is_independent(self) -> bool {
        !matches!(
            self,
            Self::GetBesideLists
                | Self::KeepAlive
                | Self::KeepAliveMany
                | Self::PagePinned
                | Self::Churn
                | Self::Watch
                | Self::WatchOneStream
                | Self::Expiry
        )
    }

    /// Whether a request reads many keys. Only one client at a time sends such requests, because more would measure the
    /// load generator, which has to read megabytes.
    pub fn is_large(self) -> bool {
        matches!(self, Self::List | Self::Page | Self::PagePinned | Self::Count | Self::KeysOnly | Self::ListDeleted)
    }

    /// The workload of one more client that runs at the same time and is not measured.
    pub fn beside(self) -> Option<Self> {
        (self == Self::GetBesideLists).then_some(Self::List)
    }

    /// Path of the method that it calls.
    pub fn path(self) -> &'static str {
        match self {
            Self::Put | Self::Watch | Self::WatchOneStream | Self::Expiry => "/etcdserverpb.KV/Put",
            Self::TxnPut | Self::Churn => "/etcdserverpb.KV/Txn",
            Self::KeepAlive | Self::KeepAliveMany => "/etcdserverpb.Lease/LeaseKeepAlive",
            Self::Get
            | Self::GetSerializable
            | Self::GetBesideLists
            | Self::List
            | Self::Page
            | Self::PagePinned
            | Self::Count
            | Self::KeysOnly
            | Self::ListDeleted => "/etcdserverpb.KV/Range",
        }
    }

    /// The next request with its frame header. `subject` is the client's lease for `keep-alive`, the revision to read at for `page-pinned`, and a
    /// number that no other client has for `churn`.
    pub fn request(self, source: &mut Source, subject: i64) -> Bytes {
        let all = || RangeRequest { key: ALL.0.into(), range_end: ALL.1.into(), ..Default::default() };
        let limit = |keys: u64| i64::try_from(keys).expect("a few thousand fit");
        match self {
            Self::TxnPut => {
                let put = RequestOp { request: Some(Operation::RequestPut(source.put())) };
                frame(&TxnRequest { success: vec![put], ..Default::default() })
            }
            Self::KeepAlive | Self::KeepAliveMany => frame(&LeaseKeepAliveRequest { id: subject }),
            Self::List => frame(&RangeRequest { limit: limit(LIST_KEYS), ..all() }),
            Self::Page | Self::PagePinned => {
                let key = key_named(source.below(source.keys - PAGE_KEYS));
                let revision = if self == Self::PagePinned { subject } else { 0 };
                frame(&RangeRequest { key, limit: limit(PAGE_KEYS), revision, ..all() })
            }
            Self::Count => frame(&RangeRequest { count_only: true, ..all() }),
            Self::KeysOnly => frame(&RangeRequest { keys_only: true, ..all() }),
            Self::ListDeleted => frame(&all()),
            Self::Churn => frame(&source.churn(subject)),
            // Those that wait for events are caused by puts.
            Self::Put | Self::Watch | Self::WatchOneStream | Self::Expiry => frame(&source.put()),
            Self::Get | Self::GetBesideLists => frame(&RangeRequest { key: source.key(), ..Default::default() }),
            Self::GetSerializable => {
                frame(&RangeRequest { key: source.key(), serializable: true, ..Default::default() })
            }
        }
    }

    /// Checks the response to a request from this source: a read finds its keys with whole values, a put has a
    /// revision, and a lease still exists.
    pub fn check(self, response: Bytes, source: &Source) -> Result<()> {
        let wrong = |found: String| Error::WrongAnswer { operation: self.name(), found };
        match self {
            Self::Put | Self::Watch | Self::WatchOneStream | Self::Expiry => {
                let response = PutResponse::decode(response).map_err(|error| wrong(error.to_string()))?;
                has_revision(response.header).map_err(wrong)
            }
            Self::TxnPut => {
                let response = TxnResponse::decode(response).map_err(|error| wrong(error.to_string()))?;
                has_revision(response.header).map_err(wrong)
            }
            Self::Churn => {
                let response = TxnResponse::decode(response).map_err(|error| wrong(error.to_string()))?;
                match response.responses.last().and_then(|last| last.response.as_ref()) {
                    Some(Response::ResponseRange(list)) if list.kvs.len() == CHURNED_KEYS => Ok(()),
                    Some(Response::ResponseRange(list)) => Err(wrong(format!("{} keys", list.kvs.len()))),
                    _ => Err(wrong("no list".into())),
                }
            }
            Self::KeepAlive | Self::KeepAliveMany => {
                let response = LeaseKeepAliveResponse::decode(response).map_err(|error| wrong(error.to_string()))?;
                if response.ttl > 0 { Ok(()) } else { Err(wrong(format!("lease {:x} is over", response.id))) }
            }
            Self::List | Self::Page | Self::PagePinned | Self::Count | Self::KeysOnly | Self::ListDeleted => {
                let response = RangeResponse::decode(response).map_err(|error| wrong(error.to_string()))?;
                let (pairs, value_bytes) = match self {
                    Self::List => (LIST_KEYS, source.value_bytes),
                    Self::Page | Self::PagePinned => (PAGE_KEYS, source.value_bytes),
                    Self::KeysOnly => (source.keys, 0),
                    _ => (0, 0),
                };
                let is_whole = response.kvs.iter().all(|pair| pair.value.len() == value_bytes);
                let found = u64::try_from(response.kvs.len()).expect("a length fits 64 bits");
                // After a random key there are fewer keys.
                let is_page = matches!(self, Self::Page | Self::PagePinned);
                let keys = if self == Self::ListDeleted { 0 } else { source.keys };
                let is_counted = is_page || u64::try_from(response.count) == Ok(keys);
                if found == pairs && is_whole && is_counted {
                    Ok(())
                } else {
                    Err(wrong(format!("{found} keys of {}, with whole values: {is_whole}", response.count)))
                }
            }
            Self::Get | Self::GetSerializable | Self::GetBesideLists => {
                let response = RangeResponse::decode(response).map_err(|error| wrong(error.to_string()))?;
                match response.kvs.as_slice() {
                    [pair] if pair.value.len() == source.value_bytes => Ok(()),
                    [pair] => Err(wrong(format!("a value of {} bytes", pair.value.len()))),
                    pairs => Err(wrong(format!("{} keys", pairs.len()))),
                }
            }
        }
    }
}

/// Checks that the response to a write has a revision.
fn has_revision(header: Option<ResponseHeader>) -> std::result::Result<(), String> {
    let revision = header.map_or(0, |header| header.revision);
    if revision > 1 { Ok(()) } else { Err(format!("revision {revision}")) }
}

/// A transaction that writes up to [`KEYS_PER_TXN`] keys from `first` on.
pub fn preparation(first: u64, source: &mut Source) -> Bytes {
    let last = (first + KEYS_PER_TXN).min(source.keys);
    let success = (first..last)
        .map(|key| PutRequest { key: key_named(key), value: source.value(), ..Default::default() })
        .map(|put| RequestOp { request: Some(Operation::RequestPut(put)) })
        .collect();
    frame(&TxnRequest { success, ..Default::default() })
}

/// The request for a watch of a range from a revision on, 0 being the next one.
pub fn watch((key, range_end): (&'static str, &'static str), start_revision: i64, without: &[FilterType]) -> Bytes {
    let create = WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        start_revision,
        filters: without.iter().map(|filter| i32::from(*filter)).collect(),
        ..Default::default()
    };
    frame(&WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) })
}

/// Random keys and values of one client, the same in every run (splitmix64).
#[derive(Debug, Clone)]
pub struct Source {
    state: u64,
    pool: Bytes,
    /// The number of keys.
    keys: u64,
    value_bytes: usize,
    /// Values start at multiples of this offset in the pool.
    alignment: usize,
    /// How often keys were replaced.
    turn: u64,
}

impl Source {
    /// A source whose values are pieces of a fresh pool.
    pub fn new(seed: u64) -> Self {
        let mut source = Self {
            state: seed,
            pool: Bytes::new(),
            keys: KEYS,
            value_bytes: VALUE_BYTES.into(),
            alignment: 1,
            turn: 0,
        };
        let words = (0..POOL_BYTES / size_of::<u64>()).flat_map(|_| source.next().to_le_bytes()).collect::<Vec<u8>>();
        source.pool = words.into();
        source
    }

    /// Another source over the same pool.
    pub fn fork(&self, seed: u64) -> Self {
        Self { state: seed.wrapping_mul(0xd134_2543_de82_ef95), ..self.clone() }
    }

    /// The same source with this number of keys, which must be enough for a list and a page, and with values of this size.
    pub fn over(self, keys: u64, value_bytes: u16) -> Self {
        assert!(keys >= LIST_KEYS, "the arguments say how many there are at least");
        Self { keys, value_bytes: value_bytes.into(), ..self }
    }

    /// A source that picks its values from these, which all have the same length. It has enough keys for `bytes` of values.
    pub(crate) fn of_values(self, values: &[Vec<u8>], bytes: u64) -> Self {
        let value_bytes = values[0].len();
        let keys = bytes.div_ceil(value_bytes as u64).max(LIST_KEYS);
        Self { pool: values.concat().into(), keys, value_bytes, alignment: value_bytes, ..self }
    }

    /// The number of keys.
    pub fn keys(&self) -> u64 {
        self.keys
    }

    fn put(&mut self) -> PutRequest {
        PutRequest { key: self.key(), value: self.value(), ..Default::default() }
    }

    /// Replaces the keys that the client made in the last turn, and lists those that it has then.
    fn churn(&mut self, client: i64) -> TxnRequest {
        let all = format!("churn-{client:016}");
        let below = |prefix: &str| (Bytes::from(format!("{prefix}-")), Bytes::from(format!("{prefix}.")));
        let (key, range_end) = below(&format!("{all}-{:012}", self.turn));
        let delete = DeleteRangeRequest { key, range_end, ..Default::default() };
        self.turn += 1;
        let turn = self.turn;
        let create = (0..CHURNED_KEYS).map(|number| {
            let key = format!("{all}-{turn:012}-{number:03}").into();
            Operation::RequestPut(PutRequest { key, value: self.value(), ..Default::default() })
        });
        let (key, range_end) = below(&all);
        let list = RangeRequest { key, range_end, keys_only: true, ..Default::default() };
        let operations = std::iter::once(Operation::RequestDeleteRange(delete))
            .chain(create)
            .chain([Operation::RequestRange(list)])
            .map(|operation| RequestOp { request: Some(operation) });
        TxnRequest { success: operations.collect(), ..Default::default() }
    }

    fn key(&mut self) -> Bytes {
        key_named(self.next() % self.keys)
    }

    fn value(&mut self) -> Bytes {
        self.bytes(self.value_bytes)
    }

    /// This many random bytes from the pool, which is much larger.
    pub fn bytes(&mut self, length: usize) -> Bytes {
        let offsets = u64::try_from(self.pool.len() - length).expect("a length fits 64 bits");
        let start = usize::try_from(self.below(offsets)).expect("it is below the length of the pool");
        let start = start - start % self.alignment;
        self.pool.slice(start..start + length)
    }

    /// A random number below the bound, which is not zero.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mixed(self.state)
    }
}

/// Each number as another one that looks random.
pub fn mixed(number: u64) -> u64 {
    let mixed = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// 16 bytes.
fn key_named(key: u64) -> Bytes {
    format!("key-{key:012}").into()
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use quorate_api::mvccpb::KeyValue;

    use super::*;

    fn found(values: &[usize]) -> Bytes {
        let kvs =
            values.iter().map(|length| KeyValue { value: vec![1; *length].into(), ..Default::default() }).collect();
        RangeResponse { kvs, ..Default::default() }.encode_to_vec().into()
    }

    #[test]
    fn a_read_must_find_one_whole_value() {
        let source = Source::new(1).over(KEYS, 100);
        assert!(Workload::Get.check(found(&[100]), &source).is_ok());
        for wrong in [&[][..], &[99], &[100, 100]] {
            assert!(Workload::GetSerializable.check(found(wrong), &source).is_err(), "{wrong:?} was taken");
        }
    }

    #[test]
    fn a_list_must_hold_all_requested_keys_and_report_their_count() {
        let response = |keys: u64, value: usize, count: u64| {
            let pair = KeyValue { value: vec![1; value].into(), ..Default::default() };
            let kvs = vec![pair; usize::try_from(keys).unwrap()];
            let count = i64::try_from(count).unwrap();
            Bytes::from(RangeResponse { kvs, count, ..Default::default() }.encode_to_vec())
        };
        let source = Source::new(1).over(KEYS, 100);
        for (workload, response, is_right) in [
            (Workload::Page, response(PAGE_KEYS, 100, 700), true),
            (Workload::PagePinned, response(PAGE_KEYS, 100, 700), true),
            (Workload::PagePinned, response(PAGE_KEYS - 1, 100, 700), false),
            (Workload::Count, response(0, 0, KEYS), true),
            (Workload::Count, response(0, 0, KEYS - 1), false),
            (Workload::List, response(LIST_KEYS, 100, KEYS), true),
            (Workload::List, response(LIST_KEYS, 0, KEYS), false),
            (Workload::List, response(LIST_KEYS - 1, 100, KEYS), false),
        ] {
            assert_eq!(workload.check(response, &source).is_ok(), is_right, "{workload:?}");
        }
    }

    #[test]
    fn each_turn_of_a_churn_replaces_the_keys_of_the_last() {
        let mut source = Source::new(1);
        let mut turn = || {
            let TxnRequest { success, .. } = source.churn(7);
            let mut operations = success.into_iter().map(|operation| operation.request.unwrap());
            let Some(Operation::RequestDeleteRange(delete)) = operations.next() else { panic!("not a delete") };
            let Some(Operation::RequestRange(list)) = operations.next_back() else { panic!("not a list") };
            let keys: Vec<Bytes> = operations
                .map(|operation| match operation {
                    Operation::RequestPut(put) => put.key,
                    other => panic!("{other:?}"),
                })
                .collect();
            assert!(keys.iter().all(|key| list.key <= *key && *key < list.range_end), "{list:?}");
            (delete.key..delete.range_end, keys)
        };
        let ((_, old), (deleted, new)) = (turn(), turn());
        assert_eq!((old.len(), new.len()), (CHURNED_KEYS, CHURNED_KEYS));
        assert!(old.iter().all(|key| deleted.contains(key)) && !new.iter().any(|key| deleted.contains(key)));
    }

    #[test]
    fn a_put_must_have_a_revision() {
        let response = |revision| {
            let header = Some(ResponseHeader { revision, ..Default::default() });
            Bytes::from(PutResponse { header, ..Default::default() }.encode_to_vec())
        };
        let source = Source::new(1);
        assert!(Workload::Put.check(response(2), &source).is_ok());
        assert!(Workload::Put.check(response(0), &source).is_err());
    }

    #[test]
    fn the_preparation_writes_every_key_once() {
        let mut source = Source::new(1);
        let mut keys = HashSet::new();
        for first in (0..KEYS).step_by(usize::try_from(KEYS_PER_TXN).unwrap()) {
            let txn = TxnRequest::decode(preparation(first, &mut source).slice(5..)).unwrap();
            for operation in txn.success {
                let Some(Operation::RequestPut(put)) = operation.request else { panic!("not a put") };
                assert!(keys.insert(put.key), "a key was written twice");
            }
        }
        assert_eq!(keys.len(), usize::try_from(KEYS).unwrap());
    }

    #[test]
    fn clients_ask_for_different_keys_spread_over_all() {
        let source = Source::new(1);
        let (mut one, mut two) = (source.fork(1), source.fork(2));
        let keys: HashSet<Bytes> = (0..1000).flat_map(|_| [one.key(), two.key()]).collect();
        assert!(keys.len() > 1900, "{} different keys in 2000", keys.len());
        assert!(keys.iter().all(|key| key.len() == 16));
    }
}
