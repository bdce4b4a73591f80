//! Executes writes. Each reads the nodes on its path, plans the change, and commits it in one transaction, so that it takes one revision.
//! The transaction's conditions check what the plan depends on. If one fails, the write is planned again.
//!
//! The conditions are as weak as possible, because a follower would lose every race against writes at the leader.

use bytes::Bytes;
use quorate_api::etcdserverpb::compare::CompareResult::{Greater, Less};
use quorate_api::etcdserverpb::{self as pb};
use quorate_api::mvccpb::KeyValue;

use crate::backend::{Backend, Reads, delete, get, modified_at, point, put, range, read, value_is};
use crate::error::{Code, Error};
use crate::layout::{self, Record};
use crate::node::{Action, Event, Node};
use crate::path::Path;
use crate::request::Method;
use crate::write::{Found, Write};

/// Each failed attempt means that another write has changed the same node.
const ATTEMPTS_MAX: u32 = 64;
/// Limits how far the number of an in-order key skips ahead, as a power of two.
const SKIP_BITS_MAX: u32 = 12;

/// What an attempt has read.
pub(crate) struct Snapshot {
    pub found: Found,
    pub revision: i64,
    /// The revisions of the records of the parents, and then of the node; 0 for those that are missing.
    versions: Vec<i64>,
    /// For an in-order key: its number, and whether its directory has a sequence.
    in_order: Option<(i64, bool)>,
}

impl Snapshot {
    /// The reads of a node and its parents.
    pub fn reads(path: &Path) -> Vec<pb::RangeRequest> {
        path.parents().chain([path.clone()]).map(|path| point(layout::nodes(&path).start)).collect()
    }

    pub fn decode(path: &Path, reads: &mut Reads) -> Result<Snapshot, Error> {
        let kvs: Vec<Option<KeyValue>> = (0..path.depth().max(1)).map(|_| reads.one()).collect();
        let versions = kvs.iter().map(|kv| kv.as_ref().map_or(0, |kv| kv.mod_revision)).collect();
        let mut parents = kvs.iter().map(decode_node).collect::<Result<Vec<_>, _>>()?;
        let node = parents.pop().flatten();
        let found = Found { path: path.clone(), parents, node, has_children: false };
        Ok(Snapshot { found, revision: reads.revision, versions, in_order: None })
    }
}

fn decode_node(kv: &Option<KeyValue>) -> Result<Option<Node>, Error> {
    kv.as_ref().map(|kv| Ok(Record::decode(kv)?.node)).transpose()
}

fn needs_empty_dir(write: &Write) -> bool {
    write.action() == Action::Delete && write.dir && !write.recursive
}

fn reads_of(write: &Write) -> Vec<pb::RangeRequest> {
    let mut reads = Snapshot::reads(&write.path);
    if write.method == Method::Post {
        reads.push(point(layout::sequences(&write.path).start));
    } else if needs_empty_dir(write) {
        reads.push(pb::RangeRequest { keys_only: true, ..range(layout::contents(&write.path), 1) });
    }
    reads
}

/// Decodes the results of [`reads_of`]. `conflicts` counts the failed attempts.
fn snapshot_of(write: &Write, mut reads: Reads, conflicts: u32) -> Result<Snapshot, Error> {
    let mut snapshot = Snapshot::decode(&write.path, &mut reads)?;
    let (found, last) = (&mut snapshot.found, reads.one());
    if write.method != Method::Post {
        found.has_children = last.is_some();
        return Ok(snapshot);
    }
    // The number only has to exceed the sequence at the commit, so a retry skips the numbers that other writes may take until then.
    let skipped = (1 << conflicts.min(SKIP_BITS_MAX)) - 1;
    let sequence = last.as_ref().map(layout::decode_sequence).transpose()?;
    let number = sequence.unwrap_or(0).max(snapshot.revision).saturating_add(1 + skipped);
    if !write.path.is_root() {
        found.parents.push(found.node.take());
        snapshot.versions.push(0);
    }
    found.path = write.path.in_order(number);
    snapshot.in_order = Some((number, sequence.is_some()));
    Ok(snapshot)
}

/// The conditions under which `write` has the effect that was planned for `snapshot`.
fn conditions(write: &Write, snapshot: &Snapshot) -> Vec<pb::Compare> {
    let found = &snapshot.found;
    let keys = Snapshot::reads(&found.path).into_iter().map(|read| read.key);
    let mut conditions: Vec<_> =
        keys.zip(&snapshot.versions).map(|(key, version)| modified_at(key, *version)).collect();
    let records =
        found.node.as_ref().filter(|node| !node.is_dir() && !write.refresh).and_then(|node| match write.action() {
            Action::Set | Action::Delete => Some(layout::key_records(None)),
            // A record has an explicit `created` once it was updated.
            Action::Update if node.created != node.modified => Some(layout::key_records(Some(node.created))),
            _ => None,
        });
    if let Some(records) = records {
        let key = layout::nodes(&found.path).start;
        conditions.pop();
        conditions.extend([value_is(key.clone(), Greater, records.start), value_is(key, Less, records.end)]);
    }
    if needs_empty_dir(write) {
        let contents = layout::contents(&found.path);
        conditions.push(pb::Compare { range_end: contents.end, ..modified_at(contents.start, 0) });
    }
    if let Some((number, exists)) = snapshot.in_order {
        let key = layout::sequences(&write.path).start;
        conditions.push(if exists { value_is(key, Less, layout::number(number)) } else { modified_at(key, 0) });
    }
    conditions
}

/// The operations that store a change.
fn operations(event: &Event, found: &Found, is_silent: bool) -> Vec<pb::RequestOp> {
    let (time_ns, path) = (event.time_ns, &event.node.path);
    let (queued, expiry) = (event.previous.as_ref().and_then(layout::expiry), layout::expiry(&event.node));
    let mut operations = Vec::new();
    if queued != expiry {
        operations.extend(queued.map(|key| delete(key..Bytes::new())));
    }
    if let Some(previous) = event.previous.as_ref().filter(|_| event.action.deletes()) {
        let record = Record { node: previous.clone(), action: Some(event.action), time_ns };
        operations.extend([delete(layout::nodes(path)), put(layout::last_deletion(), record.encode_deletion())]);
        operations.extend(previous.is_dir().then(|| delete(layout::sequences(path))));
        return operations;
    }
    let parents =
        found.missing_parents().map(|path| Record { node: Node { path, ..Node::default() }, action: None, time_ns });
    let own = Record { node: event.stored(), action: (!is_silent).then_some(event.action), time_ns };
    operations.extend(parents.chain([own]).map(|record| put(layout::nodes(&record.node.path).start, record.encode())));
    operations.extend(expiry.map(|key| put(key, Bytes::new())));
    operations
}

/// Executes a write linearizably.
///
/// # Errors
/// The errors of etcd's API. After `RaftInternal`, the write may have taken effect.
pub async fn write(backend: &impl Backend, write: &Write) -> Result<Event, Error> {
    let access = backend.access(&write.path, true).require_any()?;
    if write.method == Method::Post {
        access.require(&Node::default())?;
    }
    let plan = |found: &Found| {
        found.node.iter().try_for_each(|node| access.require(node))?;
        let event = write.plan(found, backend.now_ns())?;
        if write.method != Method::Post {
            access.require(&event.node)?;
        }
        Ok::<_, Error>(event)
    };
    // A stale read suffices for a write that succeeds, because the transaction checks it.
    let mut snapshot = snapshot_of(write, read(backend, reads_of(write), true).await?, 0)?;
    if plan(&snapshot.found).is_err() {
        snapshot = snapshot_of(write, read(backend, reads_of(write), false).await?, 0)?;
    }
    for conflicts in 1..=ATTEMPTS_MAX {
        let event = plan(&snapshot.found).map_err(|error| error.at(snapshot.revision))?;
        let mut success = vec![get(point(layout::nodes(&event.node.path).start))];
        success.extend(operations(&event, &snapshot.found, write.is_silent()));
        success.extend(
            snapshot.in_order.map(|(number, _)| put(layout::sequences(&write.path).start, layout::number(number))),
        );
        let (compare, failure) = (conditions(write, &snapshot), reads_of(write).into_iter().map(get).collect());
        let mut reads = Reads::of(backend.txn(pb::TxnRequest { compare, success, failure }).await?);
        if reads.succeeded {
            // Under a weak condition, the replaced key may differ from the one that was read.
            let found = Found { node: decode_node(&reads.one())?, ..snapshot.found };
            return Ok(write.plan(&found, event.time_ns)?.at(reads.revision));
        }
        snapshot = snapshot_of(write, reads, conflicts)?;
    }
    Err(Code::RaftInternal
        .because(format!("other writes changed {} in each of {ATTEMPTS_MAX} attempts; retry", write.path)))
}

/// Whether the store has no key or directory, not even a hidden one.
///
/// # Errors
/// The store cannot be read.
pub async fn is_empty(backend: &impl Backend) -> Result<bool, Error> {
    let first = pb::RangeRequest { keys_only: true, ..range(layout::contents(&Path::default()), 1) };
    Ok(read(backend, vec![first], false).await?.one().is_none())
}

/// Whether this member has a node, or the record of a deleted one.
///
/// # Errors
/// The store cannot be read.
pub async fn was_written(backend: &impl Backend) -> Result<bool, Error> {
    let keys = Bytes::from_static(layout::PREFIX)..Bytes::from_static(&[0]);
    let first = pb::RangeRequest { keys_only: true, ..range(keys, 1) };
    Ok(read(backend, vec![first], true).await?.one().is_some())
}

/// An entry of the expiry queue whose time has passed.
#[derive(Debug)]
pub struct Due(KeyValue);

/// Up to `limit` entries that are due, oldest first.
///
/// # Errors
/// The store cannot be read.
pub async fn due(backend: &impl Backend, limit: usize) -> Result<Vec<Due>, Error> {
    let mut reads = read(backend, vec![range(layout::expiries_until(backend.now_ns()), limit)], true).await?;
    Ok(reads.page().into_iter().map(Due).collect())
}

/// Removes an entry from the queue, and deletes its node if that still has this expiration. Returns whether a node was deleted. If the node
/// changes concurrently, nothing happens, and the entry stays due.
///
/// # Errors
/// The store failed.
pub async fn expire(backend: &impl Backend, Due(entry): &Due) -> Result<bool, Error> {
    let (expires_ns, path) = layout::decode_expiry(entry).unwrap_or_default();
    let key = layout::nodes(&path).start;
    let kv = read(backend, vec![point(key.clone())], true).await?.one();
    let compare = vec![modified_at(key, kv.as_ref().map_or(0, |kv| kv.mod_revision))];
    // A malformed record must not block the queue.
    let expired = decode_node(&kv).ok().flatten().filter(|node| node.expires_ns == Some(expires_ns));
    let success = match expired.clone() {
        Some(node) => operations(&Event::deletion(Action::Expire, node, backend.now_ns()), &Found::default(), false),
        None => vec![delete(entry.key.clone()..Bytes::new())],
    };
    Ok(backend.txn(pb::TxnRequest { compare, success, failure: Vec::new() }).await?.succeeded && expired.is_some())
}

/// Makes a directory's later in-order keys sort after the one with this number, which was imported.
///
/// # Errors
/// The store failed.
pub async fn raise_sequence(backend: &impl Backend, dir: &Path, number: i64) -> Result<(), Error> {
    let (key, value) = (layout::sequences(dir).start, layout::number(number));
    let (compare, failure) = (vec![value_is(key.clone(), Greater, value.clone())], vec![put(key, value)]);
    backend.txn(pb::TxnRequest { compare, success: Vec::new(), failure }).await?;
    Ok(())
}
