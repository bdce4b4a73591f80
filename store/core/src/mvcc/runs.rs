//! In-memory sums of the bytes that compacting runs of consecutive revisions will free, accumulated during apply. A
//! compaction needs the exact size of part of a bucket (`size`), in which a single revision may have changed millions
//! of keys. Without these sums it would block apply while it reads all their rows.
//!
//! The sums are only an optimization, and no decision depends on them. Revisions that are not covered, such as those
//! from before a restart, are read from `log` with the same result.

use std::collections::BTreeMap;

use super::rows::{LogKind, LogRow};
use super::{Error, Revision, keys};
use crate::backend::{Family, View};

/// Maximum number of rows in a run, unless it is a single revision. A compaction reads parts of two runs.
const ROWS_MAX: i64 = 1_024;

/// The bytes that compactions free from the versions that consecutive revisions replaced or deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Freed {
    /// Freed by a compaction at the last of these revisions.
    pub now: u64,
    /// Freed by the next compaction: the tombstones of the last revision.
    pub later: u64,
}

impl Freed {
    /// Adds the revisions that follow.
    fn then(self, next: Freed) -> Freed {
        Freed { now: self.now + self.later + next.now, later: next.later }
    }
}

#[derive(Debug, Clone, Copy)]
struct Run {
    last: i64,
    rows: i64,
    freed: Freed,
}

/// The known runs, keyed by their first revision. Runs do not overlap, and there may be gaps between them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Runs(BTreeMap<i64, Run>);

/// Runs are only a cache, so they do not affect whether two states are equal.
impl PartialEq for Runs {
    fn eq(&self, _: &Runs) -> bool {
        true
    }
}

impl Eq for Runs {}

impl Runs {
    /// Adds the newest revision, which has `rows` rows in `log`.
    pub fn add(&mut self, revision: i64, rows: i64, freed: Freed) {
        if let Some(mut newest) = self.0.last_entry() {
            let run = newest.get_mut();
            if run.last + 1 == revision && run.rows + rows <= ROWS_MAX {
                *run = Run { last: revision, rows: run.rows + rows, freed: run.freed.then(freed) };
                return;
            }
        }
        self.0.insert(revision, Run { last: revision, rows, freed });
    }

    /// The runs up to this revision. Later ones belong to an aborted turn.
    pub fn until(&self, revision: i64) -> Runs {
        Runs(self.0.iter().filter(|(_, run)| run.last <= revision).map(|(first, run)| (*first, *run)).collect())
    }

    /// Drops the runs that a compaction at `watermark` has freed. The tombstones of that revision remain for the next
    /// compaction.
    pub fn forget(&mut self, watermark: i64) {
        let of_watermark = self.0.range(..=watermark).next_back().map(|(first, _)| *first);
        if let Some(first) = of_watermark {
            self.0 = self.0.split_off(&first);
        }
    }

    /// The bytes that compactions at `from..=to` free. All rows of `log` from revision `from - 1` on must still exist: the sweep deletes only those
    /// below the previous compaction.
    pub fn between(&self, view: &dyn View, from: i64, to: i64) -> Result<u64, Error> {
        let mut freed = Freed { now: 0, later: self.tombstones(view, from - 1)? };
        let mut next = from;
        for (first, run) in self.0.range(from..=to) {
            if run.last > to {
                break;
            }
            if *first > next {
                freed = freed.then(read(view, next, *first - 1)?);
            }
            freed = freed.then(run.freed);
            next = run.last + 1;
        }
        if next <= to {
            freed = freed.then(read(view, next, to)?);
        }
        Ok(freed.now)
    }

    /// The bytes of the tombstones of a revision.
    fn tombstones(&self, view: &dyn View, revision: i64) -> Result<u64, Error> {
        match self.0.range(..=revision).next_back() {
            Some((_, run)) if run.last == revision => Ok(run.freed.later),
            _ => Ok(read(view, revision, revision)?.later),
        }
    }
}

/// Reads from `log` the bytes that compacting the revisions `first..=last` frees.
fn read(view: &dyn View, first: i64, last: i64) -> Result<Freed, Error> {
    let mut freed = Freed::default();
    if last < 0 {
        return Ok(freed);
    }
    let lower = keys::log_key(Revision::new(first.max(0), 0));
    let upper = keys::log_key(Revision::new(last + 1, 0));
    let mut cursor = view.cursor(Family::Log, &lower, Some(&upper))?;
    while let Some(row) = cursor.next()? {
        let main = keys::read_log_key(row.key)?.main;
        let log = LogRow::decode(row.key, row.value)?;
        freed.now += log.superseded.map_or(0, |superseded| u64::from(superseded.row_bytes));
        if log.kind == LogKind::Delete {
            let tombstones = if main == last { &mut freed.later } else { &mut freed.now };
            *tombstones += u64::from(log.row_bytes);
        }
    }
    Ok(freed)
}
