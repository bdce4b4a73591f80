//! Reads a key, or lists a directory in pages at one revision.

use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;

use crate::backend::{Backend, range, read};
use crate::error::Error;
use crate::keys::Snapshot;
use crate::layout::{self, Record};
use crate::node::Node;
use crate::request::Get;

/// A page may reach into a subdirectory whose large values the listing skips. So pages start small, and grow only while their keys are used.
const PAGE_KEYS_MIN: usize = 8;
const PAGE_KEYS_MAX: usize = 256;
const PAGE_GROWTH: usize = 4;
/// A listing starts again if a compaction passes its revision.
const ATTEMPTS_MAX: usize = 8;
/// The memory of a node besides its path and value.
const NODE_BYTES: usize = 256;

/// A node and its visible contents.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    pub node: Node,
    /// Each directory is followed directly by its contents.
    pub contents: Vec<Node>,
    pub index: i64,
}

/// # Errors
/// The errors of etcd's API.
pub async fn get(backend: &impl Backend, get: &Get) -> Result<Listing, Error> {
    for _ in 1..ATTEMPTS_MAX {
        match list(backend, get).await {
            Err(error) if error == ApiError::Compacted.into() => backend.release(),
            listed => return listed,
        }
    }
    list(backend, get).await
}

async fn list(backend: &impl Backend, get: &Get) -> Result<Listing, Error> {
    let Get { path, recursive, quorum } = get;
    let access = backend.access(path, false).require_any()?;
    let mut reads = Snapshot::reads(path);
    reads.extend(access.contents.then(|| range(layout::contents(path), PAGE_KEYS_MIN)));
    let mut reads = read(backend, reads, !quorum).await?;
    let (index, snapshot) = (reads.revision, Snapshot::decode(path, &mut reads)?);
    let node = snapshot.found.existing().map_err(|error| error.at(index))?;
    access.require(&node)?;
    let (mut contents, mut page, mut rest) = (Vec::new(), reads.page(), layout::contents(path));
    let mut limit = PAGE_KEYS_MIN;
    loop {
        let listed = contents.len();
        for kv in &page {
            if kv.key < rest.start {
                continue;
            }
            let child = Record::decode(kv)?.node;
            let is_hidden = child.path.is_hidden_from(path);
            rest.start = match *recursive && !is_hidden {
                true => layout::contents(&child.path).start,
                false => layout::nodes(&child.path).end,
            };
            if rest.start <= kv.key {
                return Err(layout::malformed(kv));
            }
            if !is_hidden {
                backend.reserve(NODE_BYTES + kv.key.len() + kv.value.len())?;
                // A slice would keep the skipped keys of its page in memory.
                contents.push(Node { value: child.value.as_deref().map(bytes::Bytes::copy_from_slice), ..child });
            }
        }
        if page.len() < limit {
            return Ok(Listing { node, contents, index });
        }
        limit = ((contents.len() - listed) * PAGE_GROWTH).clamp(PAGE_KEYS_MIN, PAGE_KEYS_MAX);
        let next =
            |limit| read(backend, vec![pb::RangeRequest { revision: index, ..range(rest.clone(), limit) }], true);
        page = match next(limit).await {
            // The page may exceed the memory budget although the listing does not.
            Err(_) if limit > PAGE_KEYS_MIN => {
                limit = PAGE_KEYS_MIN;
                next(limit).await
            }
            reads => reads,
        }?
        .page();
    }
}
