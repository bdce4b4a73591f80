//! The sweep: deletes compacted rows in small steps, with pauses between them. It does not pause while a client waits
//! for a physical compaction, and stops short of retained history. This file also resets the size that `Status` shows after a defragmentation.

use std::time::{Duration, Instant};

use quorate_core::backend::{Family, Write, WriteBatch};
use quorate_core::mvcc::{self, Peak, Position, State};
use quorate_core::node::Event;
use tokio::sync::oneshot;

use super::Storage;
use crate::peer::inbox::Input;
use crate::raft::fatal::Fatal;
use crate::storage::rocksdb::{FLUSHED_FROM_DELETED_KEYS, WRITE_RETRY_INTERVAL};
use crate::sys::clock::unix_seconds;

/// Rows examined per step. No entry is applied during a step, so it must take well under a millisecond.
const STEP_ROWS: usize = 256;
/// While entries are being applied, a sweep is spread over this fraction of the time between two compactions, up to
/// `SPREAD_MAX`. A large cluster compacts half a million revisions at a time. Deleting them at full speed would slow
/// down all requests for seconds.
const SPREAD_PART: u32 = 4;
const SPREAD_MAX: Duration = Duration::from_secs(75);
/// The longest interval between the starts of two steps, however little there is to sweep.
const STEP_INTERVAL_MAX: Duration = Duration::from_millis(30);
/// If there is too much to sweep in that time, the pause after a step is this multiple of the step's duration. Deleting
/// a row costs far less than writing it, so a fifth of the thread's time is usually enough to keep up with any load.
const REST_WHILE_BUSY: u32 = 4;
/// The same factor when nothing was applied since the last step, or when the next compaction came before the last one was swept.
const REST_SHORT: u32 = 1;
/// If other work outlasts a pause, the missed steps run back to back. They take at most this long, because they delay
/// the next work.
const CATCH_UP_MAX: Duration = Duration::from_millis(4);
/// Time between two checks whether a full disk has free space again.
const FULL_RETRY: Duration = Duration::from_secs(1);

/// Time between two checks whether retained history has expired, and whether the audit log has caught up while a caller waits.
const RETAINED_POLL: Duration = Duration::from_secs(1);
const AUDITED_POLL: Duration = Duration::from_millis(50);

/// The progress of the sweep, and when its next step is due.
#[derive(Debug, Default)]
pub(super) struct Sweeper {
    /// All rows compacted up to this revision are deleted.
    pub swept: Option<i64>,
    /// When the current sweep started.
    since: Option<Instant>,
    /// Time of the next step; `None` is now.
    rests_until: Option<Instant>,
    /// Whether anything was applied since the last step.
    busy: bool,
    /// Another compaction came before the last one was swept.
    behind: bool,
    /// When the last compaction came.
    compacted: Option<Instant>,
    /// The target duration of the current sweep while entries are being applied.
    spread: Duration,
    /// The progress of the current sweep, from 0 to 1.
    part: f64,
    /// The database did not accept a step; it is retried at this time.
    paused_until: Option<Instant>,
    /// A compaction came since `begins_to_sweep` was called last.
    begins: bool,
    /// Versions that were deleted since a sweep last asked for a flush.
    deleted: usize,
}

impl Sweeper {
    /// Records that the thread has applied entries.
    pub fn note_work(&mut self) {
        self.busy = true;
    }

    /// There is more to sweep, because a compaction was applied or retained history has expired.
    fn note_compaction(&mut self, now: Instant) {
        self.behind = self.since.is_some();
        // After startup the compaction interval is unknown. If the next compaction comes soon, the sweep speeds up
        // then.
        let between = self.compacted.replace(now).map(|before| now.saturating_duration_since(before));
        self.spread = between.map_or(SPREAD_MAX, |between| (between / SPREAD_PART).min(SPREAD_MAX));
        if !self.behind {
            (self.since, self.rests_until, self.part) = (Some(now), None, 0.0);
        }
    }

    /// Schedules the next step after one that took `took`.
    fn rest(&mut self, began: Instant, took: Duration) {
        let spreads = self.busy && !self.behind;
        let rest = if spreads { REST_WHILE_BUSY } else { REST_SHORT };
        let due = self.rests_until.map_or(began, |due| due.max(began.checked_sub(CATCH_UP_MAX).unwrap_or(began)));
        let mut until = due + took * (1 + rest);
        if spreads && let Some(since) = self.since {
            let planned = since + self.spread.mul_f64(self.part);
            until = until.max(planned.min(began + STEP_INTERVAL_MAX));
        }
        self.rests_until = Some(until);
        self.busy &= until <= began + took;
    }
}

/// The progress of a sweep at a position, from 0 to 1. It is measured in revisions, because the number of rows is
/// unknown.
fn part_done(position: &Position) -> f64 {
    let Position { next, swept, target } = *position;
    if swept >= target { 1.0 } else { ((next.main - swept) as f64 / (target - swept) as f64).clamp(0.0, 1.0) }
}

impl Storage {
    /// Updates the peak size for a batch. A batch with a compaction also stores the peak, because it could not be
    /// derived after a restart.
    pub(super) fn note_size(&mut self, size_peak_bytes: u64, compact_revision: i64, batch: &mut WriteBatch) {
        self.peak.raise(size_peak_bytes);
        let compacts = compact_revision > self.store.status_ref().compact_revision;
        if compacts {
            self.store.metrics().mvcc.compaction.last.set(i64::try_from(unix_seconds()).unwrap_or(i64::MAX));
            self.sweeper.begins = true;
            if self.is_unswept(self.sweep_limit()) {
                self.sweeper.note_compaction(Instant::now());
            }
        }
        if std::mem::take(&mut self.notes_peak) || compacts {
            self.peak.store(batch);
        }
    }

    /// Whether a compaction came since the last call.
    pub fn begins_to_sweep(&mut self) -> bool {
        std::mem::take(&mut self.sweeper.begins)
    }

    /// When the next step of the sweep is due, while there is something to sweep.
    pub fn sweep_due(&self, now: Instant) -> Option<Instant> {
        if self.held.is_some() {
            // The held batch may contain the compaction itself.
            return None;
        }
        let (is_asked, has_work) = (!self.asked.is_empty(), self.is_unswept(self.sweep_target()));
        if is_asked && !has_work && self.is_unswept(self.sweep_limit()) {
            Some(now + AUDITED_POLL)
        } else if is_asked {
            Some(self.sweeper.paused_until.unwrap_or(now))
        } else if has_work {
            Some(self.sweeper.paused_until.max(self.sweeper.rests_until).unwrap_or(now))
        } else {
            self.is_unswept(self.machine.compact_revision()).then(|| now + RETAINED_POLL)
        }
    }

    fn is_unswept(&self, revision: i64) -> bool {
        revision > self.sweeper.swept.unwrap_or(-1)
    }

    /// The watermark up to which rows are neither visible to etcd's clients nor retained.
    fn sweep_limit(&self) -> i64 {
        let purged = Some(self.machine.purged_revision()).filter(|purged| *purged > 0);
        self.store
            .retention()
            .retain_from(self.machine.history_retention())
            .max(purged.unwrap_or(-1))
            .min(self.machine.compact_revision())
    }

    /// The watermark up to which rows may be deleted now.
    fn sweep_target(&self) -> i64 {
        self.sweep_limit().min(self.store.retention().audited())
    }

    /// Runs the steps that are due.
    pub(super) fn sweep(&mut self) -> Result<(), Fatal> {
        let mut now = Instant::now();
        self.asked.retain(|(_, done)| !done.is_closed());
        while self.sweep_due(now).is_some_and(|at| at <= now) {
            if self.is_full() {
                self.sweeper.paused_until = Some(now + FULL_RETRY);
                return Ok(());
            }
            self.sweeper.paused_until = None;
            if self.sweeper.since.is_none() && self.sweeper.swept.is_some() && self.is_unswept(self.sweep_target()) {
                self.sweeper.note_compaction(now);
            }
            self.notify_swept()?;
            let asked = !self.asked.is_empty();
            if !self.sweep_step()? {
                // Dropping the senders reports the failure to the callers.
                self.asked.clear();
            }
            self.sweeper.rest(now, now.elapsed());
            if asked {
                // Let other work run between two steps.
                return self.notify_swept();
            }
            now = Instant::now();
        }
        Ok(())
    }

    /// Responds to the callers whose rows are deleted, and removes those that stopped waiting.
    fn notify_swept(&mut self) -> Result<(), Fatal> {
        if self.asked.is_empty() {
            return Ok(());
        }
        let swept = Position::load(&self.backend.live()).map_err(quorate_core::apply::Error::from)?.swept;
        for (revision, done) in std::mem::take(&mut self.asked) {
            if swept >= revision.min(self.sweep_limit()) {
                // The caller may have stopped waiting.
                let _ = done.send(());
            } else {
                self.asked.push_back((revision, done));
            }
        }
        Ok(())
    }

    /// Runs one step now. Returns false if it found corrupt rows.
    fn sweep_step(&mut self) -> Result<bool, Fatal> {
        let view = self.backend.live();
        let state = State { compact_revision: self.sweep_target(), ..self.machine.state() };
        let began = Instant::now();
        let made = Position::load(&view).and_then(|position| mvcc::sweep(&view, &state, position, STEP_ROWS));
        let step = match made {
            Ok(step) => step,
            // As when an applied command finds corruption: the member serves no data, and the sweep stops until the
            // rows are replaced.
            Err(error) if self.store.health().report_read_error(&error) => {
                self.sweeper.swept = Some(self.machine.compact_revision());
                return Ok(false);
            }
            Err(error) => return Err(quorate_core::apply::Error::from(error).into()),
        };
        let metrics = &self.store.metrics().mvcc;
        if !step.batch.is_empty() {
            fail::fail_point!("sweep::before_write");
            if !self.backend.try_write(&step.batch)? {
                // Nothing was written: the same step is repeated later.
                self.sweeper.paused_until = Some(began + WRITE_RETRY_INTERVAL);
                return Ok(true);
            }
            fail::fail_point!("sweep::after_write");
            let is_version = |write: &&Write| matches!(write, Write::Delete { family: Family::Values, .. });
            let versions = step.batch.writes().iter().filter(is_version).count();
            self.sweeper.deleted += versions;
            metrics.compaction.deleted_versions.inc_by(versions as u64);
            metrics.compaction.paused(began);
        }
        metrics.swept_revision.set(step.position.swept);
        self.sweeper.part = part_done(&step.position);
        if step.done {
            self.sweeper.swept = Some(state.compact_revision);
            self.sweeper.behind = false;
            // As after a request that deletes this many keys: lists would scan all these tombstones until the next
            // flush.
            if i64::try_from(self.sweeper.deleted).is_ok_and(|deleted| deleted >= FLUSHED_FROM_DELETED_KEYS) {
                self.sweeper.deleted = 0;
                self.reports.push(Input::Event(Event::Flush));
            }
            if let Some(since) = self.sweeper.since.take() {
                metrics.compaction.done(since);
                let (compact_revision, took) = (state.compact_revision, format!("{:?}", since.elapsed()));
                tracing::info!(compact_revision, took, "finished scheduled compaction");
            }
        }
        Ok(true)
    }

    /// Resets the peak size after a defragmentation has rewritten the database.
    pub(super) fn defragmented(&mut self, done: oneshot::Sender<()>) -> Result<(), Fatal> {
        self.peak = Peak::new(self.machine.size_in_use_bytes());
        let mut batch = WriteBatch::default();
        self.peak.store(&mut batch);
        // Do not wait for a full disk; a later batch stores the peak.
        self.notes_peak = self.is_full() || !self.backend.try_write(&batch)?;
        self.publish(self.machine.applied().index);
        // The caller may have stopped waiting.
        let _ = done.send(());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::mvcc::Revision;

    use super::*;

    const STEP: Duration = Duration::from_millis(1);

    fn steps(rows: u32) -> u32 {
        rows / STEP_ROWS as u32 + 1
    }

    /// The duration of a sweep of `rows` under constant load, if the previous compaction was `seconds_ago`.
    fn lasts(rows: u32, seconds_ago: Option<u64>) -> Duration {
        let mut sweeper = Sweeper::default();
        let mut began = Instant::now();
        if let Some(seconds) = seconds_ago {
            sweeper.note_compaction(began);
            sweeper.since = None;
            began += Duration::from_secs(seconds);
        }
        sweeper.note_compaction(began);
        let mut now = began;
        for step in 1..=steps(rows) {
            sweeper.note_work();
            sweeper.part = f64::from(step) / f64::from(steps(rows));
            sweeper.rest(now, STEP);
            now = sweeper.rests_until.unwrap();
        }
        now - began
    }

    #[test]
    fn under_load_a_sweep_is_spread_over_a_fraction_of_the_compaction_interval() {
        let minute = Duration::from_secs(60);
        for seconds_ago in [Some(300), None] {
            let of_a_large_cluster = lasts(630_000, seconds_ago);
            assert!(of_a_large_cluster > minute && of_a_large_cluster <= SPREAD_MAX, "{of_a_large_cluster:?}");
        }
        assert!(lasts(630_000, Some(86_400)) <= SPREAD_MAX, "nobody waits for hours for the space");
        assert_eq!(lasts(1_000, Some(300)), STEP_INTERVAL_MAX * steps(1_000), "little is swept soon");
        let too_much = 10_000_000;
        assert_eq!(lasts(too_much, Some(300)), STEP * (1 + REST_WHILE_BUSY) * steps(too_much), "and much keeps up");
    }

    #[test]
    fn a_sweep_speeds_up_when_idle_and_when_the_next_compaction_has_arrived() {
        let (mut sweeper, now) = (Sweeper::default(), Instant::now());
        sweeper.note_compaction(now);
        let soon = STEP * (1 + REST_SHORT);
        sweeper.rest(now, STEP);
        assert_eq!(sweeper.rests_until, Some(now + soon), "nothing was applied");
        sweeper.part = 0.5;
        sweeper.note_compaction(now);
        sweeper.note_work();
        sweeper.rest(now + soon, STEP);
        assert_eq!(sweeper.rests_until, Some(now + 2 * soon));
    }

    #[test]
    fn the_progress_of_a_sweep_is_measured_in_revisions() {
        let at = |next, swept, target| part_done(&Position { next: Revision::new(next, 0), swept, target });
        assert_eq!([at(0, -1, 3), at(150, 100, 200), at(200, 100, 200), at(200, 200, 200)], [0.25, 0.5, 1.0, 1.0]);
    }
}
