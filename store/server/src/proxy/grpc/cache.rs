//! The cache of serializable reads. Each entry has a watch from its revision on, and is dropped at the first event, when that watch
//! fails, or when a write through this proxy may have changed it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use prometheus::{IntCounter, IntGauge};
use quorate_api::etcdserverpb as pb;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Status;

use super::upstream::Upstream;
use super::wire::{self, DELETE, PUT, RANGE, TXN};
use crate::telemetry::metrics::ProxyMetrics;

/// The same as in etcd's proxy. Further reads are forwarded until entries expire.
const ENTRIES_MAX: usize = 2_048;
/// With [`ENTRIES_MAX`], this limits the cache to 128 MiB.
const ENTRY_BYTES_MAX: usize = 64 << 10;
/// Bounds the staleness that a watch does not reveal, such as that of a revoked permission or an expired token.
const AGE_MAX: Duration = Duration::from_secs(10);

/// The client's token, and its request.
type Key = (Option<HeaderValue>, Bytes);

struct Entry {
    key: Bytes,
    range_end: Bytes,
    /// `None` while the read is in flight. A write that completes in that time removes the entry too.
    response: Option<Bytes>,
    _removed: DropGuard,
}

pub(super) struct Cache {
    upstream: Arc<Upstream>,
    entries: Mutex<HashMap<Key, Entry>>,
    hits: IntCounter,
    misses: IntCounter,
    keys: IntGauge,
}

/// Removes an entry when it is dropped, unless it was already removed.
struct Registration {
    cache: Arc<Cache>,
    key: Key,
    removed: CancellationToken,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut entries = self.cache.lock();
        if !self.removed.is_cancelled() {
            entries.remove(&self.key);
        }
        self.cache.keys.set(entries.len() as i64);
    }
}

/// Whether two ranges in the notation of requests have a key in common.
fn overlap(a: (&[u8], &[u8]), b: (&[u8], &[u8])) -> bool {
    let starts_before_end = |start: &[u8], (key, end): (&[u8], &[u8])| match end {
        [] => start <= key,
        [0] => true,
        end => start < end,
    };
    starts_before_end(a.0, b) && starts_before_end(b.0, a)
}

/// The ranges that a transaction may write.
fn written_by(txn: pb::TxnRequest, ranges: &mut Vec<(Bytes, Bytes)>) {
    for op in txn.success.into_iter().chain(txn.failure).filter_map(|op| op.request) {
        match op {
            pb::request_op::Request::RequestPut(put) => ranges.push((put.key, Bytes::new())),
            pb::request_op::Request::RequestDeleteRange(delete) => ranges.push((delete.key, delete.range_end)),
            pb::request_op::Request::RequestTxn(nested) => written_by(nested, ranges),
            pb::request_op::Request::RequestRange(_) => {}
        }
    }
}

impl Cache {
    pub fn new(upstream: Arc<Upstream>, metrics: &ProxyMetrics) -> Cache {
        Cache {
            upstream,
            entries: Mutex::default(),
            hits: metrics.counter("etcd_grpc_proxy_cache_hits_total", "Serializable reads that the cache has served."),
            misses: metrics.counter("etcd_grpc_proxy_cache_misses_total", "Serializable reads that were forwarded."),
            keys: metrics.gauge("etcd_grpc_proxy_cache_keys_total", "Entries in the cache."),
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Key, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a range request is cached. One for a past revision is not, because no watch reports its compaction.
    pub fn keeps(request: &Bytes) -> bool {
        request.len() <= ENTRY_BYTES_MAX / 2
            && wire::decode::<pb::RangeRequest>(request.clone())
                .is_ok_and(|range| range.serializable && range.revision <= 0)
    }

    /// The response to a request that the cache [keeps](Cache::keeps).
    pub async fn read(self: &Arc<Self>, metadata: &HeaderMap, request: Bytes) -> Result<Bytes, Status> {
        let key = (wire::token(metadata), Bytes::copy_from_slice(&request));
        let range: pb::RangeRequest = wire::decode(key.1.clone())?;
        let registration = {
            let mut entries = self.lock();
            if let Some(response) = entries.get(&key).and_then(|entry| entry.response.clone()) {
                self.hits.inc();
                return Ok(response);
            }
            (entries.len() < ENTRIES_MAX && !entries.contains_key(&key)).then(|| {
                let removed = CancellationToken::new();
                let (range_end, _removed) = (range.range_end.clone(), removed.clone().drop_guard());
                entries.insert(key.clone(), Entry { key: range.key.clone(), range_end, response: None, _removed });
                self.keys.set(entries.len() as i64);
                Registration { cache: self.clone(), key, removed }
            })
        };
        self.misses.inc();
        let response = self.upstream.unary(RANGE, metadata, request.clone()).await?.0;
        if let Some(registration) = registration.filter(|_| request.len() + response.len() <= ENTRY_BYTES_MAX) {
            let revision =
                wire::decode::<pb::RangeResponse>(response.clone())?.header.map_or(0, |header| header.revision);
            if let Some(entry) = self.lock().get_mut(&registration.key).filter(|_| !registration.removed.is_cancelled())
            {
                entry.response = Some(Bytes::copy_from_slice(&response));
            }
            let (key, range_end, start_revision) = (range.key, range.range_end, revision + 1);
            tokio::spawn(keep_until_changed(
                registration,
                pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() },
            ));
        }
        Ok(response)
    }

    /// Called when a forwarded call has returned, before its client gets the response.
    pub fn invalidate_written(&self, path: &str, request: Bytes) {
        if self.lock().is_empty() {
            return;
        }
        let mut ranges = Vec::new();
        match path {
            PUT => ranges.extend(wire::decode(request).map(|put: pb::PutRequest| (put.key, Bytes::new()))),
            DELETE => ranges
                .extend(wire::decode(request).map(|delete: pb::DeleteRangeRequest| (delete.key, delete.range_end))),
            TXN => written_by(wire::decode(request).unwrap_or_default(), &mut ranges),
            // The keys of a lease are not known here.
            "/etcdserverpb.Lease/LeaseRevoke" => ranges.push((Bytes::new(), Bytes::from_static(&[0]))),
            _ => return,
        }
        self.lock()
            .retain(|_, entry| !ranges.iter().any(|(key, end)| overlap((key, end), (&entry.key, &entry.range_end))));
    }
}

async fn keep_until_changed(registration: Registration, create: pb::WatchCreateRequest) {
    let changed = async {
        let (mut watch, created) = registration.cache.upstream.watch(registration.key.0.as_ref(), create).await?;
        if !created.canceled {
            watch.next().await?;
        }
        Ok::<(), Status>(())
    };
    registration.removed.run_until_cancelled(tokio::time::timeout(AGE_MAX, changed)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_ranges_and_open_ranges_overlap_only_if_they_share_a_key() {
        for (a, b, expected) in [
            (("b", ""), ("b", ""), true),
            (("b", ""), ("a", ""), false),
            (("b", ""), ("a", "b"), false),
            (("b", ""), ("b", "c"), true),
            (("a", "c"), ("b", "\0"), true),
            (("a", "b"), ("b", "\0"), false),
        ] {
            let [a, b] = [a, b].map(|(key, end): (&str, &str)| (key.as_bytes(), end.as_bytes()));
            assert_eq!((overlap(a, b), overlap(b, a)), (expected, expected), "{a:?} {b:?}");
        }
    }
}
