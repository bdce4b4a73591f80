//! A recording of the objects that an API server has stored, and of its writes during one window.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use quorate_api::etcdserverpb as pb;
use quorate_api::mvccpb::KeyValue;

use crate::error::{Error, Result};
use crate::grpc::{Channel, Endpoint, Stream, frame};
use crate::soak::connection::{read, wrong};
use crate::window::nanoseconds;
use crate::workload::{WATCH, Workload};

const REGISTRY: &str = "/registry/";
/// The page size with which the API server fills its caches.
const PAGE_KEYS: i64 = 10_000;

/// One write of a key: its time since the start, and the new value or `None` for a delete.
pub(super) type Write = (Duration, Option<Bytes>);

#[derive(Debug, PartialEq)]
pub(super) struct Recording {
    /// The objects at the start, in key order.
    pub objects: Vec<KeyValue>,
    /// The writes of each key, in order.
    pub writes: BTreeMap<Bytes, Vec<Write>>,
}

/// A recording in a file.
#[derive(Message)]
struct Stored {
    #[prost(message, repeated, tag = "1")]
    objects: Vec<KeyValue>,
    #[prost(message, repeated, tag = "2")]
    writes: Vec<StoredWrite>,
}

#[derive(Message)]
struct StoredWrite {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(uint64, tag = "2")]
    after_ns: u64,
    #[prost(bytes = "bytes", optional, tag = "3")]
    value: Option<Bytes>,
}

impl Recording {
    pub fn save(&self, path: &Path) -> Result<()> {
        let mut stored = Stored { objects: self.objects.clone(), writes: Vec::new() };
        for (key, writes) in &self.writes {
            let write = |(after, value): &Write| StoredWrite {
                key: key.clone(),
                after_ns: nanoseconds(*after),
                value: value.clone(),
            };
            stored.writes.extend(writes.iter().map(write));
        }
        std::fs::write(path, stored.encode_to_vec()).map_err(Error::file(path))
    }

    pub fn load(path: &Path) -> Result<Self> {
        let bytes = Bytes::from(std::fs::read(path).map_err(Error::file(path))?);
        let stored = Stored::decode(bytes).map_err(|error| Error::file(path)(error.into()))?;
        let mut writes = BTreeMap::<Bytes, Vec<Write>>::new();
        for StoredWrite { key, after_ns, value } in stored.writes {
            writes.entry(key).or_default().push((Duration::from_nanos(after_ns), value));
        }
        Ok(Self { objects: stored.objects, writes })
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_recording_distinguishes_an_empty_value_from_a_delete() {
        let writes = vec![(Duration::from_millis(1), Some(Bytes::new())), (Duration::from_secs(2), None)];
        let objects = vec![KeyValue { key: "a".into(), value: "1".into(), ..Default::default() }];
        let recording = Recording { objects, writes: BTreeMap::from([("b".into(), writes)]) };
        let file = tempfile::NamedTempFile::new().unwrap();
        recording.save(file.path()).unwrap();
        assert_eq!(Recording::load(file.path()).unwrap(), recording);
    }
}
