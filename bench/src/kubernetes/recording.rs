//! A recording of the objects that an API server has stored, and of its writes during one window.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_api::etcdserverpb as pb;
use quorate_api::mvccpb::KeyValue;

use crate::error::Result;
use crate::grpc::{Channel, Endpoint, Stream, frame};
use crate::soak::connection::{read, wrong};
use crate::workload::{WATCH, Workload};

const REGISTRY: &str = "/registry/";
/// The page size with which the API server fills its caches.
const PAGE_KEYS: i64 = 10_000;

/// One write of a key: its time since the start, and the new value or `None` for a delete.
pub(super) type Write = (Duration, Option<Bytes>);

pub(super) struct Recording {
    /// The objects at the start, in key order.
    pub objects: Vec<KeyValue>,
    /// The writes of each key, in order.
    pub writes: BTreeMap<Bytes, Vec<Write>>,
}

impl Recording {
    /// Records until `load` has finished.
    pub async fn of<T>(endpoint: Endpoint, load: impl Future<Output = Result<T>>) -> Result<Self> {
        let (mut channel, mut objects) = (Channel::open(endpoint).await?, Vec::new());
        let revision = list(&mut channel, |page| objects.extend(page)).await?;
        let mut stream = watch(&mut channel, REGISTRY.as_bytes(), revision + 1).await?;
        let (mut writes, began) = (BTreeMap::<Bytes, Vec<Write>>::new(), Instant::now());
        let record = async {
            loop {
                for kv in events(&mut stream).await? {
                    writes.entry(kv.key).or_default().push((began.elapsed(), (kv.version > 0).then_some(kv.value)));
                }
            }
        };
        tokio::select! {
            loaded = load => loaded?,
            failed = record => return failed,
        };
        Ok(Self { objects, writes })
    }
}

/// The end of the range of all keys with this prefix, which ends with a slash.
fn range_end(prefix: &[u8]) -> Bytes {
    [&prefix[..prefix.len() - 1], b"0"].concat().into()
}

/// Lists all objects in pages at one revision, and returns that revision.
pub(super) async fn list(channel: &mut Channel, mut visit: impl FnMut(Vec<KeyValue>)) -> Result<i64> {
    let (method, range_end) = (channel.method(Workload::List.path()), range_end(REGISTRY.as_bytes()));
    let mut request = pb::RangeRequest { key: REGISTRY.into(), range_end, limit: PAGE_KEYS, ..Default::default() };
    loop {
        let page: pb::RangeResponse = read(channel.call(&method, frame(&request)).await?)?;
        if request.revision == 0 {
            request.revision = page.header.unwrap_or_default().revision;
        }
        let next = page.kvs.last().filter(|_| page.more).map(|last| [&last.key[..], &[0]].concat());
        visit(page.kvs);
        let Some(next) = next else { return Ok(request.revision) };
        request.key = next.into();
    }
}

/// Watches a prefix with previous values, as the API server does.
pub(super) async fn watch(channel: &mut Channel, prefix: &[u8], start_revision: i64) -> Result<Stream> {
    let (key, range_end) = (Bytes::copy_from_slice(prefix), range_end(prefix));
    let create = pb::WatchCreateRequest { key, range_end, start_revision, prev_kv: true, ..Default::default() };
    let request = pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    channel.stream(&channel.method(WATCH), frame(&request)).await
}

/// The changed keys of the next response. A deleted key has version 0.
pub(super) async fn events(stream: &mut Stream) -> Result<Vec<KeyValue>> {
    let response: pb::WatchResponse = read(stream.next().await?)?;
    if response.canceled {
        return Err(wrong("a watch", format!("it was canceled: {}", response.cancel_reason)));
    }
    Ok(response.events.into_iter().filter_map(|event| event.kv).collect())
}
