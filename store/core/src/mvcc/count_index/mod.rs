//! An in-memory index that counts the keys of a range without scanning them all.
//!
//! The keys are divided into blocks of adjacent keys, each with a known count (`blocks`). A count sums the blocks
//! inside its range, and scans only the keys of the two blocks at its ends. The index keeps these counts for many
//! revisions. For other revisions it starts from the nearest known one and corrects the result with the changes in
//! `log`.
//!
//! The index is only an optimization and is not persisted. It belongs to one database, and picks up changes some time
//! after they are written. Without a usable index, the caller scans the keys.

mod blocks;

use std::sync::Arc;

use super::walk::{walk_changes, walk_values};
use super::{APPLIED_KEY, Error, Interval, KeyCount, Position, State, keys, read};
use crate::backend::{Family, View};
use blocks::{Blocks, Cutter};

/// A count may always read this many changes, however few keys its range has.
const FEW_CHANGES: usize = 128;

/// The size limits of an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CountLimits {
    /// The number of keys in a new block, at least 2. A count visits keys of two blocks.
    pub block_keys: usize,
    /// The number of kept versions, at least 2.
    pub versions_max: usize,
    /// Approximate memory limit. If there are too many keys for it, the blocks get larger.
    pub bytes_max: usize,
}

impl CountLimits {
    /// The default limits with this memory limit.
    pub fn within(bytes_max: usize) -> CountLimits {
        CountLimits { block_keys: 32, versions_max: 512, bytes_max }
    }
}

/// The result of a count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Count {
    pub keys: usize,
    /// The number of changes that had to be read only because the index lags behind them.
    pub missing: usize,
}

/// Block counts that are valid for a range of revisions in which no key was created or deleted.
#[derive(Debug, Clone)]
struct Version {
    from: i64,
    to: i64,
    blocks: Arc<Blocks>,
    /// Approximate memory that it does not share with the previous version.
    bytes: usize,
}

/// The key count index. It is immutable: [`CountIndex::renew`] returns a new one that shares most of its memory.
#[derive(Debug, Clone)]
pub struct CountIndex {
    /// Ascending by revision; never empty.
    versions: Vec<Version>,
}

impl CountIndex {
    /// Extends `known` with the counts at the revision of `view`, which must be a snapshot. They are derived from the
    /// changes since `known`, or from a scan of all keys if that is impossible or would be slower. Returns `None` if
    /// the counts contradict the changes or the stored key count: one of them is then wrong, and the index must not be
    /// used.
    ///
    /// # Errors
    /// A store error.
    pub fn renew(
        known: Option<&CountIndex>,
        view: &dyn View,
        limits: CountLimits,
    ) -> Result<Option<CountIndex>, Error> {
        let state = State::load(view)?;
        let index = match known {
            Some(known) if known.can_follow(view, &state, limits)? => known.follow(view, &state, limits)?,
            _ => Some(CountIndex::build(known, view, &state, limits)?),
        };
        let stored = KeyCount::load(view)?;
        let agrees =
            |index: &CountIndex| stored.is_none_or(|stored| stored.keys == index.newest().blocks.keys() as u64);
        Ok(index.filter(agrees))
    }

    /// Scans all keys. The counts of earlier revisions are kept.
    fn build(
        known: Option<&CountIndex>,
        view: &dyn View,
        state: &State,
        limits: CountLimits,
    ) -> Result<CountIndex, Error> {
        // The index may grow to twice this size before it is rebuilt with larger blocks.
        let cutter = Cutter::new(&[], limits.block_keys, limits.bytes_max / 4);
        let blocks = Arc::new(Blocks::new(cut(view, &[], None, cutter)?));
        let mut versions = known.map(|known| known.versions.clone()).unwrap_or_default();
        versions.retain(|version| version.to < state.revision);
        versions.push(Version { from: state.revision, to: state.revision, blocks, bytes: 0 });
        let mut index = CountIndex { versions };
        index.forget(state.compact_revision, limits);
        Ok(index)
    }

    /// Whether an incremental update is possible: the changes up to this state are still in `log` and are faster to
    /// read than all keys, and the blocks are large enough for the number of keys.
    fn can_follow(&self, view: &dyn View, state: &State, limits: CountLimits) -> Result<bool, Error> {
        let newest = self.newest();
        // The sweep has deleted no row above its target.
        let has_changes = Position::load(view)?.target <= newest.to;
        let is_near = !is_more(state.revision - newest.to, newest.blocks.keys().max(FEW_CHANGES));
        Ok(has_changes && is_near && newest.blocks.bytes_beside(None) <= limits.bytes_max / 2)
    }

    /// Applies the changes up to this state. `None` if they contradict the counts.
    fn follow(&self, view: &dyn View, state: &State, limits: CountLimits) -> Result<Option<CountIndex>, Error> {
        let newest = self.newest();
        let mut blocks = Blocks::clone(&newest.blocks);
        // The first and the last revision that created or deleted a key.
        let mut changed: Option<(i64, i64)> = None;
        let fits = walk_changes(view, newest.to, state.revision, |revision, key, change| {
            if change == 0 {
                return true;
            }
            changed = Some((changed.map_or(revision, |(first, _)| first), revision));
            blocks.change(key, change)
        })?;
        let width = blocks.width();
        let divide = |start: &[u8], end: Option<&[u8]>| {
            cut(view, start, end, Cutter::new(start, width, usize::MAX)).map(Cutter::into_blocks)
        };
        if !fits || !blocks.settle(&newest.blocks, divide)? {
            return Ok(None);
        }
        let mut index = self.clone();
        let last = index.versions.last_mut().expect("an index is never empty");
        match changed {
            None => last.to = last.to.max(state.revision),
            Some((first, from)) => {
                last.to = first - 1;
                index.versions.push(Version { from, to: state.revision, blocks: Arc::new(blocks), bytes: 0 });
            }
        }
        index.forget(state.compact_revision, limits);
        Ok(Some(index))
    }

    /// The first version after a revision, or `None` if a version covers that revision.
    fn later(&self, revision: i64) -> Option<usize> {
        let later = self.versions.partition_point(|version| version.to < revision);
        self.versions.get(later).filter(|version| version.from > revision).map(|_| later)
    }

    /// The number of revisions whose changes [`CountIndex::recall`] would revert; `None` if it has nothing to do.
    pub fn revisions_back(&self, revision: i64) -> Option<i64> {
        self.later(revision).map(|later| self.versions[later].from - revision)
    }

    /// Adds the counts at an earlier revision by reverting the changes since then, unless they are compacted. `view` is
    /// the snapshot with which the index was last renewed. Returns `None` in the same cases as [`CountIndex::renew`].
    ///
    /// # Errors
    /// A store error.
    pub fn recall(mut self, view: &dyn View, revision: i64, limits: CountLimits) -> Result<Option<CountIndex>, Error> {
        let compact_revision = State::load(view)?.compact_revision;
        let Some(at) = self.later(revision).filter(|_| revision >= compact_revision) else { return Ok(Some(self)) };
        let later = &self.versions[at];
        let mut blocks = Blocks::clone(&later.blocks);
        // Revert deletes first, so that no block's count becomes negative in between.
        for kind in [-1, 1] {
            if !walk_changes(view, revision, later.from, |_, key, change| {
                change != kind || blocks.change(key, -change)
            })? {
                return Ok(None);
            }
        }
        let width = blocks.width();
        let divide = |start: &[u8], end: Option<&[u8]>| {
            let mut cutter = Cutter::new(start, width, usize::MAX);
            let pushed = walk_values(view, &Interval::between(start, end), revision, |row_key, _| {
                cutter.push(&keys::user_key(keys::split_values_key(row_key)?.0));
                Ok(true)
            });
            pushed.map(|()| cutter.into_blocks())
        };
        if !blocks.settle(&later.blocks, divide)? {
            return Ok(None);
        }
        self.versions.insert(at, Version { from: revision, to: revision, blocks: Arc::new(blocks), bytes: 0 });
        self.measure(at);
        self.measure(at + 1);
        self.forget(compact_revision, limits);
        Ok(Some(self))
    }

    fn newest(&self) -> &Version {
        self.versions.last().expect("an index is never empty")
    }

    /// The newest revision whose counts are known.
    pub fn revision(&self) -> i64 {
        self.newest().to
    }

    /// Approximate memory.
    pub fn bytes(&self) -> usize {
        self.versions.iter().map(|version| version.bytes).sum()
    }

    /// Drops compacted versions, and then others until the index is within its limits.
    fn forget(&mut self, compact_revision: i64, limits: CountLimits) {
        let compacted = self.versions.partition_point(|version| version.to < compact_revision);
        self.versions.drain(..compacted);
        self.measure(0);
        self.measure(self.versions.len() - 1);
        while self.versions.len() > 1 && (self.versions.len() > limits.versions_max || self.bytes() > limits.bytes_max)
        {
            let at = self.least_needed().unwrap_or(0);
            self.versions.remove(at);
            self.measure(at);
        }
    }

    /// Recomputes a version's memory after its predecessor has changed.
    fn measure(&mut self, at: usize) {
        let before = at.checked_sub(1).map(|before| Arc::clone(&self.versions[before].blocks));
        let version = &mut self.versions[at];
        version.bytes = version.blocks.bytes_beside(before.as_deref());
    }

    /// The version with the smallest gap between its neighbours relative to its age, because recent revisions are read
    /// more often than old ones. `None` if only the oldest and the newest remain; those are kept as long as possible.
    fn least_needed(&self) -> Option<usize> {
        /// The fixed-point scale for the ratio of gap to age.
        const PARTS: i64 = 1 << 20;
        let newest = self.newest().to;
        (1..self.versions.len() - 1).min_by_key(|at| {
            let gap = self.versions[at + 1].from - self.versions[at - 1].to;
            gap.saturating_mul(PARTS) / (newest - self.versions[*at].to + 1)
        })
    }

    /// The version from which the counts at a revision can be derived with the fewest changes. `state` is that of the
    /// view from which the changes are read, which has all changes between its compaction and its newest revision.
    fn nearest(&self, state: &State, revision: i64) -> Option<&Version> {
        let later = self.versions.partition_point(|version| version.to < revision);
        let earlier = later.checked_sub(1).map(|at| &self.versions[at]);
        let earlier = earlier.filter(|version| version.to >= state.compact_revision);
        let later = self.versions.get(later).filter(|version| version.from <= state.revision);
        let distance = |version: &&Version| (version.from - revision).max(revision - version.to);
        earlier.into_iter().chain(later).min_by_key(distance)
    }

    /// The number of keys from `lower` to `upper` (exclusive; `None` = unbounded) at a revision that is readable in
    /// `view`. `view` is a snapshot of the indexed database, and `state` is its state. `None` if the index does not
    /// help.
    ///
    /// # Errors
    /// A store error.
    pub fn count(
        &self,
        view: &dyn View,
        state: &State,
        (lower, upper): (&[u8], Option<&[u8]>),
        revision: i64,
    ) -> Result<Option<Count>, Error> {
        let Some(version) = self.nearest(state, revision) else { return Ok(None) };
        let Some(inside) = version.blocks.inside(lower, upper) else { return Ok(None) };
        let (after, until, sign) = match version.to < revision {
            true => (version.to, revision, 1),
            false => (revision, version.from, -1),
        };
        // With more changes than keys, scanning the keys is faster.
        let changes_max = inside.keys.max(FEW_CHANGES);
        if is_more(until - after, changes_max) {
            return Ok(None);
        }
        let (mut change_of_keys, mut changes) = (0, 0);
        let came_to_end = walk_changes(view, after, until, |_, key, change| {
            if inside.contains(key) {
                change_of_keys += i64::from(change) * sign;
            }
            changes += 1;
            changes <= changes_max
        })?;
        if !came_to_end {
            return Ok(None);
        }
        let first_end = Interval::between(lower, Some(&inside.from));
        let last_end = inside.to.as_ref().map(|to| Interval::between(to, upper));
        let mut keys = inside.keys as i64 + change_of_keys;
        for end in [Some(first_end), last_end].into_iter().flatten() {
            keys += read::to_count(read::count_each(view, state, &end, revision)?);
        }
        let missing = if revision > self.revision() { changes } else { 0 };
        Ok(usize::try_from(keys).ok().map(|keys| Count { keys, missing }))
    }
}

/// Whether this many revisions must contain more than `changes` changes. Each revision has at least one.
fn is_more(revisions: i64, changes: usize) -> bool {
    usize::try_from(revisions).is_ok_and(|revisions| revisions > changes)
}

/// Divides the keys from `start` to `end` into blocks.
fn cut(view: &dyn View, start: &[u8], end: Option<&[u8]>, mut cutter: Cutter) -> Result<Cutter, Error> {
    let mut rows = view.cursor(Family::Keys, start, end)?;
    while let Some(row) = rows.next()? {
        if row.key != APPLIED_KEY {
            cutter.push(row.key);
        }
    }
    Ok(cutter)
}
