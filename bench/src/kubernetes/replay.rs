//! Replays several copies of a recording, for a cluster that is larger than this machine's API server could serve.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hdrhistogram::Histogram;
use quorate_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::{self as pb, RequestOp};
use tokio::task::JoinSet;

use super::recording::{self, Recording, Write};
use super::{RENEWAL, store_costs, store_usage};
use crate::error::{Error, Result};
use crate::grpc::{Channel, frame};
use crate::job::newest_revision;
use crate::machine::write_back;
use crate::process::until_quiet;
use crate::results::Column;
use crate::server::Kind;
use crate::soak::cluster::{Cluster, Shape};
use crate::soak::connection::{read, wrong};
use crate::soak::row::milliseconds;
use crate::statistics::{float, mebibytes};
use crate::tasks::all_well;
use crate::window::{histogram, nanoseconds};
use crate::workload::Workload;

/// Objects in one transaction of the initial load, which must stay below the request limit of 1.5 MiB.
const OBJECTS_PER_TXN: usize = 64;
const SETTLE_LIMIT: Duration = Duration::from_secs(600);
/// How long the last responses and events may take after the window.
const DRAIN_LIMIT: Duration = Duration::from_secs(120);

/// The prefix of a key's resource, such as `/registry/pods/`.
fn resource(key: &[u8]) -> &[u8] {
    let slashes = key.iter().enumerate().filter(|(_, byte)| **byte == b'/');
    &key[..slashes.take(3).last().map_or(0, |(at, _)| at + 1)]
}

/// The key of one copy. The copies of an object are far apart, so their equal values do not help compression.
fn copied(key: &[u8], copy: u32) -> Bytes {
    let prefix = resource(key);
    [prefix, format!("{copy:04}-").as_bytes(), &key[prefix.len()..]].concat().into()
}

fn operation(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

fn put(key: Bytes, value: Bytes) -> RequestOp {
    operation(Request::RequestPut(pb::PutRequest { key, value, ..Default::default() }))
}

/// Commits a transaction whose comparison must succeed, and returns its revision.
async fn commit(channel: &mut Channel, txn: &pb::TxnRequest) -> Result<i64> {
    let method = channel.method(Workload::TxnPut.path());
    let response: pb::TxnResponse = read(channel.call_until_taken(&method, frame(txn), || ()).await?)?;
    let revision = response.header.unwrap_or_default().revision;
    if response.succeeded { Ok(revision) } else { Err(wrong("a transaction", "the key has another revision")) }
}

/// Stores all copies of the objects. Returns the revision of each key that will be written again.
async fn load(channel: &mut Channel, recording: &Recording, copies: u32) -> Result<BTreeMap<Bytes, i64>> {
    let mut revisions = BTreeMap::new();
    for copy in 0..copies {
        for objects in recording.objects.chunks(OBJECTS_PER_TXN) {
            let success = objects.iter().map(|kv| put(copied(&kv.key, copy), kv.value.clone())).collect();
            let revision = commit(channel, &pb::TxnRequest { success, ..Default::default() }).await?;
            let written = objects.iter().filter(|kv| recording.writes.contains_key(&kv.key));
            revisions.extend(written.map(|kv| (copied(&kv.key, copy), revision)));
        }
    }
    Ok(revisions)
}

/// The writer of one key. Like the API server, it makes each write conditional on the key's last revision.
struct Writer {
    channel: Channel,
    key: Bytes,
    /// 0 while the key does not exist.
    revision: i64,
    began: Instant,
    latencies: Rc<RefCell<Histogram<u64>>>,
}

impl Writer {
    async fn run(mut self, writes: Vec<Write>) -> Result<()> {
        for (after, value) in writes {
            let due = self.began + after;
            tokio::time::sleep_until(due.into()).await;
            let key = || self.key.clone();
            let compare = pb::Compare {
                key: key(),
                target: CompareTarget::Mod.into(),
                target_union: Some(TargetUnion::ModRevision(self.revision)),
                ..Default::default()
            };
            let write = match &value {
                Some(value) => put(key(), value.clone()),
                None => {
                    operation(Request::RequestDeleteRange(pb::DeleteRangeRequest { key: key(), ..Default::default() }))
                }
            };
            let get = operation(Request::RequestRange(pb::RangeRequest { key: key(), ..Default::default() }));
            let txn = pb::TxnRequest { compare: vec![compare], success: vec![write], failure: vec![get] };
            let revision = commit(&mut self.channel, &txn).await?;
            self.latencies.borrow_mut().saturating_record(nanoseconds(due.elapsed()));
            self.revision = if value.is_some() { revision } else { 0 };
        }
        Ok(())
    }
}

/// Watches each written resource on each member, until every write has arrived as an event.
async fn watch_all(
    channels: &mut [Channel],
    recording: &Recording,
    copies: u32,
    tasks: &mut JoinSet<Result<()>>,
) -> Result<()> {
    let mut expected = BTreeMap::<&[u8], usize>::new();
    for (key, writes) in &recording.writes {
        *expected.entry(resource(key)).or_default() += writes.len() * copies as usize;
    }
    for channel in channels {
        let start = newest_revision(channel).await? + 1;
        for (prefix, &(mut left)) in &expected {
            let mut stream = recording::watch(channel, prefix, start).await?;
            tasks.spawn_local(async move {
                while left > 0 {
                    left = left.saturating_sub(recording::events(&mut stream).await?.len());
                }
                Ok(())
            });
        }
    }
    Ok(())
}

async fn compact_after(mut channel: Channel, delay: Duration) -> Result<()> {
    let revision = newest_revision(&mut channel).await?;
    tokio::time::sleep(delay).await;
    // Watchers must not lose their revisions, so the newer half stays.
    let revision = revision.midpoint(newest_revision(&mut channel).await?);
    let method = channel.method("/etcdserverpb.KV/Compact");
    channel.call(&method, frame(&pb::CompactionRequest { revision, physical: false })).await.map(drop)
}

/// Several copies of a recording of this length.
#[derive(Clone, Copy)]
pub(super) struct Replay<'a> {
    pub recording: &'a Recording,
    pub copies: u32,
    pub length: Duration,
}

/// An idle store that holds the objects of all copies.
pub(super) struct Loaded {
    store: Cluster,
    channels: Vec<Channel>,
    revisions: BTreeMap<Bytes, i64>,
    column: Column,
}

impl Replay<'_> {
    /// Starts a store in a subdirectory of `data`, and loads it.
    pub async fn load(self, kind: Kind, program: &Path, data: &Path) -> Result<Loaded> {
        let shape = Shape { is_secure: true, ..Shape::default() };
        let store = Cluster::of(shape, kind, program, &data.join(kind.name())).await?;
        let (mut channels, mut column) = (Vec::new(), Column::new(kind.name()));
        for member in &store.members {
            channels.push(Channel::open(member.endpoint()).await?);
        }
        let revisions = load(&mut channels[0], self.recording, self.copies).await?;
        let bytes: usize = self.recording.objects.iter().map(|kv| kv.value.len()).sum();
        column.add("size of all objects", "MiB", mebibytes(bytes as u64 * u64::from(self.copies)));
        until_quiet(&store.pids(), SETTLE_LIMIT).await?;
        write_back(&store.members[0].data())?;
        Ok(Loaded { store, channels, revisions, column })
    }

    /// Replays the writes, lists all objects, and stops the store.
    pub async fn measure(self, loaded: Loaded) -> Result<Column> {
        let (Replay { recording, copies, length }, Loaded { store, mut channels, revisions, mut column }) =
            (self, loaded);
        let (mut tasks, latencies) = (JoinSet::new(), Rc::new(RefCell::new(histogram())));
        watch_all(&mut channels, recording, copies, &mut tasks).await?;
        let (before, began) = (store_usage(&store)?, Instant::now());
        tasks.spawn_local(compact_after(channels[0].clone(), length / 2));
        let keys = (0..copies).flat_map(|copy| recording.writes.iter().map(move |writes| (copy, writes)));
        for ((copy, (key, writes)), channel) in keys.zip(channels.iter().cycle()) {
            let (key, began) = (copied(key, copy), began + RENEWAL * copy / copies);
            let revision = revisions.get(&key).copied().unwrap_or(0);
            let writer = Writer { channel: channel.clone(), key, revision, began, latencies: latencies.clone() };
            tasks.spawn_local(writer.run(writes.clone()));
        }
        let limit = length + RENEWAL + DRAIN_LIMIT;
        tokio::time::timeout(limit, all_well(tasks))
            .await
            .map_err(|_| Error::NoAnswer { seconds: limit.as_secs() })??;
        let latencies = latencies.replace(histogram());
        store_costs(&store, (before, began), latencies.len(), &mut column)?;
        for (name, quantile) in [("write p50", 0.5), ("write p99", 0.99), ("slowest write", 1.0)] {
            column.add(name, "ms", milliseconds(latencies.value_at_quantile(quantile)));
        }

        let (before, began) = (store_usage(&store)?, Instant::now());
        recording::list(&mut channels[0], drop).await?;
        let after = store_usage(&store)?;
        column.add("list of all objects", "s", began.elapsed().as_secs_f64());
        column.add("store CPU during the list", "s", float(after.cpu_us() - before.cpu_us()) / 1e6);
        column.add("store peak RSS after the list", "MiB", mebibytes(after.peak_rss_bytes));
        Ok(column)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_a_key_stays_in_its_resource() {
        assert_eq!(copied(b"/registry/pods/default/a", 7), "/registry/pods/0007-default/a");
        assert_eq!(copied(b"/registry/minions/node", 12), "/registry/minions/0012-node");
        assert_eq!(resource(b"/registry/health"), b"/registry/");
    }
}
