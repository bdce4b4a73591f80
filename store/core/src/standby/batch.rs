//! Cuts the source's key versions into chunks of bounded size. A revision may be larger than a Raft entry, but must become visible at once,
//! so its chunks form one batch.

use prost::Message;
use quorate_api::admin::{KeyVersion, ReplayChunk};
use quorate_api::mvccpb::Event;
use quorate_api::mvccpb::event::EventType;

/// Half of a full Raft entry.
const CHUNK_BYTES: usize = 512 << 10;
/// The encoded size of a version besides its `kv`, rounded up.
const VERSION_BYTES: usize = 32;

/// A watch has skipped a revision. Older versions of etcd drop the deletes of the revision at which they compact.
#[derive(Debug)]
pub struct Gap;

/// Collects versions in order.
#[derive(Debug)]
pub struct Batcher {
    next: ReplayChunk,
    bytes: usize,
    /// The revision of the last version.
    last: i64,
    /// The position of the last event within its revision.
    sub: u32,
    chunk_bytes: usize,
}

impl Batcher {
    /// Starts after the cluster's current revision. `id` must differ from that of an earlier batcher whose chunks may still arrive.
    pub fn new(after: i64, id: u64) -> Batcher {
        Batcher {
            next: ReplayChunk { after, batch: id, ..Default::default() },
            bytes: 0,
            last: after,
            sub: 0,
            chunk_bytes: CHUNK_BYTES,
        }
    }

    /// Cuts chunks at another size.
    #[must_use]
    pub fn with_chunk_bytes(self, chunk_bytes: usize) -> Batcher {
        Batcher { chunk_bytes, ..self }
    }

    /// The revision of the last version that was added.
    pub fn revision(&self) -> i64 {
        self.last
    }

    /// Adds a version. Returns a chunk of earlier versions, if one is due.
    pub fn push(&mut self, version: KeyVersion) -> Option<ReplayChunk> {
        let continues = version.revision == self.last;
        // A batch that needed several chunks ends as soon as it can, so that little is staged.
        let is_due = self.bytes >= self.chunk_bytes || (self.next.chunk > 0 && !continues);
        let chunk = is_due.then(|| self.cut(continues));
        (self.last, self.bytes) = (version.revision, self.bytes + VERSION_BYTES + version.kv.len());
        self.next.versions.push(version);
        chunk
    }

    /// Like `push`, for the next event of a watch of all keys.
    ///
    /// # Errors
    /// The event does not continue the history.
    pub fn push_event(&mut self, event: Event) -> Result<Option<ReplayChunk>, Gap> {
        let deleted = event.r#type() == EventType::Delete;
        let kv = event.kv.unwrap_or_default();
        self.sub = match kv.mod_revision - self.last {
            0 => self.sub + 1,
            1 => 0,
            _ => return Err(Gap),
        };
        Ok(self.push(KeyVersion { revision: kv.mod_revision, sub: self.sub, deleted, kv: kv.encode_to_vec().into() }))
    }

    /// Returns the remaining versions. The last revision must be complete.
    pub fn finish(&mut self) -> Option<ReplayChunk> {
        (!self.next.versions.is_empty()).then(|| self.cut(false))
    }

    fn cut(&mut self, more: bool) -> ReplayChunk {
        let ReplayChunk { after, batch, chunk, .. } = self.next;
        let (after, chunk) = if more { (after, chunk + 1) } else { (self.last, 0) };
        self.bytes = 0;
        ReplayChunk {
            more,
            ..std::mem::replace(&mut self.next, ReplayChunk { after, batch, chunk, ..Default::default() })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_ends_only_between_revisions_and_at_the_first_chance() {
        let mut batcher = Batcher::new(1, 7);
        let version = |revision| KeyVersion { revision, kv: vec![0; CHUNK_BYTES / 2].into(), ..Default::default() };
        let mut chunks: Vec<_> =
            [2, 3, 4, 4, 4, 5].into_iter().filter_map(|main| batcher.push(version(main))).collect();
        chunks.extend(batcher.finish());
        let shape: Vec<_> =
            chunks.iter().map(|chunk| (chunk.after, chunk.chunk, chunk.more, chunk.versions.len())).collect();
        assert_eq!(shape, [(1, 0, false, 2), (3, 0, true, 2), (3, 1, false, 1), (4, 0, false, 1)]);
        assert_eq!((batcher.finish(), batcher.revision()), (None, 5));
    }
}
