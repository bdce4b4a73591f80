//! Cuts the source's key versions into chunks of bounded size. A revision may be larger than a Raft entry, but must become visible at once,
//! so its chunks form one batch.

use quorate_api::admin::{KeyVersion, ReplayChunk};

/// Half of a full Raft entry.
const CHUNK_BYTES: usize = 512 << 10;
/// The encoded size of a version besides its `kv`, rounded up.
const VERSION_BYTES: usize = 32;

/// Collects versions in order.
#[derive(Debug)]
pub struct Batcher {
    next: ReplayChunk,
    bytes: usize,
    /// The revision of the last version.
    last: i64,
}

impl Batcher {
    /// Starts after the cluster's current revision. `id` must differ from that of an earlier batcher whose chunks may still arrive.
    pub fn new(after: i64, id: u64) -> Batcher {
        Batcher { next: ReplayChunk { after, batch: id, ..Default::default() }, bytes: 0, last: after }
    }

    /// The revision of the last version that was added.
    pub fn revision(&self) -> i64 {
        self.last
    }

    /// Adds a version. Returns a chunk of earlier versions, if one is due.
    pub fn push(&mut self, version: KeyVersion) -> Option<ReplayChunk> {
        let continues = version.revision == self.last;
        // A batch that needed several chunks ends as soon as it can, so that little is staged.
        let is_due = self.bytes >= CHUNK_BYTES || (self.next.chunk > 0 && !continues);
        let chunk = is_due.then(|| self.cut(continues));
        (self.last, self.bytes) = (version.revision, self.bytes + VERSION_BYTES + version.kv.len());
        self.next.versions.push(version);
        chunk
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
