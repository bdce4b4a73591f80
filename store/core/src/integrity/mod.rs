//! A running hash over every key change, which must be the same on all members. Comparing it detects a diverged member
//! when all are at the same log index, and otherwise within a thousand revisions.
//!
//! The hash is computed from the rows of `log`, whose checksums cover keys and values. It is stored in a row of `meta`,
//! so it survives restarts and is included in snapshots. A put costs one CRC-32C over its log row (about 60 bytes), and
//! a turn writes one row of up to 161 bytes.

mod compare;
mod corruption_report;
mod policy;
mod quarantine;
mod rebuild;
mod remedy;
mod source_check;

pub use crate::compat::in_integrity::*;
pub use compare::Verdict;
pub use corruption_report::CorruptionReport;
pub use policy::{RepairInputs, RepairPolicy};
pub use quarantine::Quarantine;
pub use rebuild::{Leader, Rebuild, Step};
pub use remedy::{CLUSTER_WIDE_ALARM_ID, Comparison, Judgement, corrupt};
pub use source_check::SourceCheck;

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes};

use crate::backend::{Family, View};
use crate::log::{Index, MemberId};
use crate::mvcc::{Error, Revision};

/// The hash is kept at every multiple of this many revisions; the same on all members.
pub const INTERVAL: i64 = 1_000;
/// Number of retained hashes. A member that lags further is compared once it has caught up.
pub const POINTS_MAX: usize = 8;

const KEY: &[u8] = b"integrity";
const FORMAT: u8 = 1;
const HEAD_BYTES: usize = 25;
const POINT_BYTES: usize = 16;
/// The first revision of a chain that hashes nothing until it is resumed.
const SUSPENDED: i64 = i64::MAX;

/// The hash of all changes from `Report::since` up to the end of a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Point {
    pub revision: i64,
    pub hash: u64,
}

/// The hashes that a member reports for comparison.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Report {
    /// The first revision that is hashed. Hashes with different start revisions cannot be compared.
    pub since: i64,
    /// Ascending by revision.
    pub points: Vec<Point>,
    /// `None` if the member has applied every revision itself, or runs an earlier version.
    pub source: Option<SnapshotSource>,
    /// The member's applied index, if the last point is that of its newest change.
    pub applied: Option<Index>,
}

impl Report {
    /// A member that knows of its corruption reports no hashes, but whether an administrator has chosen to rebuild it from its leader.
    pub fn of_corrupt_member(is_rebuild_requested: bool) -> Report {
        let chosen = SnapshotSource { sender: SnapshotSource::UNKNOWN_SENDER, revision: 0, is_chosen: true };
        Report { source: is_rebuild_requested.then_some(chosen), ..Report::default() }
    }

    pub fn is_of_corrupt_member(&self) -> bool {
        *self == Report::of_corrupt_member(self.source.is_some())
    }

    /// Whether the two members have different hashes at one revision, or different revisions at one log index.
    pub fn disputes(&self, other: &Report) -> bool {
        let conflicts = |point: &Point| self.points.iter().any(|own| own.revision == point.revision && own != point);
        let is_aligned = self.applied.is_some() && self.applied == other.applied;
        self.since == other.since
            && (other.points.iter().any(conflicts) || (is_aligned && self.points.last() != other.points.last()))
    }

    /// Whether the leader's notice is about this data, and not about data that a repair has replaced. Its revision may be another member's.
    pub fn is_subject_of(&self, notice: Point) -> bool {
        // The newest hash changes with the next write.
        let has_applied_since = self.points.last().is_some_and(|newest| newest.revision > notice.revision)
            && self.source.is_none_or(|source| source.revision < notice.revision)
            && self.points.iter().all(|own| own.revision != notice.revision);
        has_applied_since || self.points.iter().any(|own| own.hash == notice.hash)
    }
}

/// The snapshot that a member's database was created from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotSource {
    pub sender: MemberId,
    pub revision: i64,
    /// An administrator has requested it during the current cluster-wide alarm, and so has chosen the sender's data.
    pub is_chosen: bool,
}

impl SnapshotSource {
    /// The sender of a snapshot whose record is lost. It may be any member.
    pub const UNKNOWN_SENDER: MemberId = 0;

    pub fn new(sender: MemberId, revision: i64) -> SnapshotSource {
        SnapshotSource { sender, revision, is_chosen: false }
    }
}

/// The running hash and its recent checkpoints.
///
/// Invariant: between turns it equals what [`Chain::load`] reads from its row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chain {
    interval: i64,
    since: i64,
    /// The revision of the last change that was added.
    at: i64,
    hash: u64,
    points: VecDeque<Point>,
    /// Whether it must be stored.
    changed: bool,
}

impl Chain {
    /// Loads the hash; `revision` is the store's current revision. For a store from a version without this hash,
    /// hashing starts at the next multiple of `interval`.
    pub(crate) fn load(view: &dyn View, revision: i64, interval: i64) -> Result<Chain, Error> {
        match view.get(Family::Meta, KEY)? {
            Some(row) => Chain::decode(&row, revision, interval),
            None => {
                let since = if revision <= 1 { 2 } else { (revision / interval + 1) * interval + 1 };
                Ok(Chain { interval, since, at: revision, hash: 0, points: VecDeque::new(), changed: false })
            }
        }
    }

    fn decode(row: &[u8], newest: i64, interval: i64) -> Result<Chain, Error> {
        let bad = |reason| Error::malformed(Family::Meta, KEY, reason);
        let Some((head, mut points)) = row.split_at_checked(HEAD_BYTES) else { return Err(bad("it is too short")) };
        if head[0] != FORMAT {
            return Err(bad("its format is unknown to this version"));
        }
        let mut head = &head[1..];
        let (since, at, hash) = (head.get_i64(), head.get_i64(), head.get_u64());
        if points.len() % POINT_BYTES != 0 || points.len() / POINT_BYTES > POINTS_MAX {
            return Err(bad("it has the wrong length"));
        }
        let mut read = VecDeque::with_capacity(POINTS_MAX + 1);
        while points.has_remaining() {
            read.push_back(Point { revision: points.get_i64(), hash: points.get_u64() });
        }
        let ascends = read.iter().map(|point| point.revision).is_sorted_by(|a, b| a < b);
        if at > newest || !ascends || read.back().is_some_and(|last| last.revision > at) {
            return Err(bad("it is ahead of the store's revision"));
        }
        Ok(Chain { interval, since, at, hash, points: read, changed: false })
    }

    /// Makes this turn store the hash, even if it changes no key.
    pub(crate) fn begin(&mut self) {
        self.changed = true;
    }

    /// Discards all hashes, and computes none until [`Chain::resume`].
    pub(crate) fn suspend(&mut self) {
        (self.since, self.hash, self.changed) = (SUSPENDED, 0, true);
        self.points.clear();
    }

    /// Starts again with an empty store at this log index. The negative start differs from every earlier one, so that no hash is compared
    /// with that of a member which still has the previous history.
    pub(crate) fn restart(&mut self, index: Index) {
        (self.since, self.at, self.hash, self.changed) = (-index.cast_signed(), 1, 0, true);
        self.points.clear();
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.since == SUSPENDED
    }

    /// Starts hashing again at the store's current revision, with a digest of its state. The digest is reported as the hash at revision 1,
    /// so that members compare it even if their revisions differ.
    pub(crate) fn resume(&mut self, revision: i64, digest: u64) {
        (self.since, self.at, self.hash, self.changed) = (2, revision, digest, true);
        self.points.push_back(Point { revision: 1, hash: digest });
    }

    /// Adds a change, given as its row of `log`. Changes must arrive in revision order.
    pub(crate) fn add(&mut self, revision: Revision, log_key: &[u8], log_row: &[u8]) {
        assert!(revision.main >= self.at, "revision {} after {}: revisions must not decrease", revision.main, self.at);
        self.changed = true;
        if revision.main > self.at {
            self.close();
            self.at = revision.main;
        }
        if revision.main >= self.since {
            let crc = crc32c::crc32c_append(crc32c::crc32c(log_key), log_row);
            // Multiplying by an odd number and rotating lose no information about earlier changes.
            self.hash = (self.hash ^ u64::from(crc)).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
        }
    }

    /// Completes the last revision, and saves its hash if it is a multiple of the interval.
    fn close(&mut self) {
        if self.at < self.since || self.at % self.interval != 0 {
            return;
        }
        self.points.push_back(Point { revision: self.at, hash: self.hash });
        if self.points.len() > POINTS_MAX {
            self.points.pop_front();
        }
    }

    /// The row to write when something changed.
    pub(crate) fn take_change(&mut self) -> Option<(Bytes, Bytes)> {
        if !std::mem::take(&mut self.changed) {
            return None;
        }
        let mut row = Vec::with_capacity(HEAD_BYTES + POINT_BYTES * self.points.len());
        row.put_u8(FORMAT);
        row.put_i64(self.since);
        row.put_i64(self.at);
        row.put_u64(self.hash);
        for point in &self.points {
            row.put_i64(point.revision);
            row.put_u64(point.hash);
        }
        Some((Bytes::from_static(KEY), row.into()))
    }

    pub fn report(&self) -> Report {
        Report { since: self.since, points: self.points.iter().copied().collect(), ..Report::default() }
    }

    /// Also reports the hash at the newest revision, which must be complete.
    pub(crate) fn report_with_newest(&self, applied: Index) -> Report {
        let newest = (self.at >= self.since).then_some(Point { revision: self.at, hash: self.hash });
        let points = self.points.iter().copied().chain(newest).collect();
        Report { since: self.since, points, source: None, applied: newest.map(|_| applied) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::WriteBatch;
    use crate::memory::Memory;

    #[test]
    fn a_notice_applies_after_later_writes_but_not_after_a_repair() {
        let is_subject = |revision, hash, snapshot| {
            let (points, source) = (vec![Point { revision, hash }], Some(SnapshotSource::new(1, snapshot)));
            Report { since: 2, points, source, applied: Some(70) }.is_subject_of(Point { revision: 50, hash: 7 })
        };
        assert!(is_subject(50, 7, 10) && is_subject(51, 8, 10));
        assert!(!is_subject(51, 8, 50) && !is_subject(50, 8, 10) && !is_subject(49, 8, 10));
    }

    fn run(chain: &mut Chain, revisions: std::ops::RangeInclusive<i64>, odd: Option<i64>) {
        for main in revisions {
            let row = if odd == Some(main) { "damaged" } else { "row" };
            chain.add(Revision::new(main, 0), &main.to_be_bytes(), row.as_bytes());
        }
    }

    #[test]
    fn a_restart_anywhere_changes_nothing() {
        let mut whole = Chain::load(&Memory::default(), 1, INTERVAL).unwrap();
        run(&mut whole, 2..=12_345, None);
        let mut memory = Memory::default();
        let mut at = 1;
        for end in [2, 999, 1_000, 1_001, 5_000, 12_345] {
            let mut chain = Chain::load(&memory, at, INTERVAL).unwrap();
            run(&mut chain, at + 1..=end, None);
            at = end;
            let (key, row) = chain.take_change().unwrap();
            let mut batch = WriteBatch::default();
            batch.put(Family::Meta, key, row);
            memory.write(&batch);
            assert_eq!(Chain::load(&memory, at, INTERVAL).unwrap(), chain);
        }
        whole.take_change();
        assert_eq!(Chain::load(&memory, at, INTERVAL).unwrap(), whole);
        let points = whole.report().points;
        assert_eq!(
            points.iter().map(|point| point.revision / INTERVAL).collect::<Vec<_>>(),
            (5..=12).collect::<Vec<_>>()
        );
    }

    #[test]
    fn one_differing_row_changes_every_later_hash() {
        let hashes = |odd| {
            let mut chain = Chain::load(&Memory::default(), 1, INTERVAL).unwrap();
            run(&mut chain, 2..=5_001, odd);
            chain.report().points
        };
        let (sound, corrupt) = (hashes(None), hashes(Some(2_500)));
        assert_eq!(sound[..2], corrupt[..2]);
        assert!(sound[2..].iter().zip(&corrupt[2..]).all(|(a, b)| a.hash != b.hash));
    }

    #[test]
    fn an_older_store_starts_hashing_at_the_next_multiple_and_an_invalid_row_is_rejected() {
        let mut chain = Chain::load(&Memory::default(), 1_500, INTERVAL).unwrap();
        run(&mut chain, 1_501..=3_001, None);
        assert_eq!(chain.report().since, 2_001);
        assert_eq!(chain.report().points.iter().map(|point| point.revision).collect::<Vec<_>>(), [3_000]);
        for row in [&[][..], &[2; HEAD_BYTES], &[1; HEAD_BYTES + 1]] {
            assert!(Chain::decode(row, i64::MAX, INTERVAL).is_err(), "{row:?}");
        }
        let (_, row) = chain.take_change().unwrap();
        assert!(
            Chain::decode(&row, 3_001, INTERVAL).is_ok() && Chain::decode(&row, 3_000, INTERVAL).is_err(),
            "the row is ahead of the store"
        );
    }
}
