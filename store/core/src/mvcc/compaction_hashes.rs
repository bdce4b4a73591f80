//! The hashes of the most recent compactions. HashKV responds with them, so that the hash of a revision stays the same
//! after that revision is compacted. Members or backups can be compared at that revision for as long as its hash is
//! kept.

use super::HashKv;

/// The same number as etcd keeps.
const KEPT: usize = 10;

/// The hashes of recent compactions, ascending by revision.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CompactionHashes(Vec<HashKv>);

impl CompactionHashes {
    /// Adds the hash of a compaction, and removes the oldest one.
    pub fn keep(&mut self, hash: HashKv) {
        let at = self.0.partition_point(|kept| kept.hash_revision <= hash.hash_revision);
        self.0.insert(at, hash);
        let surplus = self.0.len().saturating_sub(KEPT);
        self.0.drain(..surplus);
    }

    pub fn at(&self, revision: i64) -> Option<HashKv> {
        self.0.iter().find(|kept| kept.hash_revision == revision).copied()
    }
}
