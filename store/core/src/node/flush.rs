//! Decides when the database is flushed. A flush bounds the replay after a restart, and allows the log to be truncated
//! (`truncate.rs`).

use super::{Effect, Node};
use crate::log::Index;

/// The limits for unflushed changes, and the length of the ticks by which the node measures time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FlushPolicy {
    /// A flush starts once this many bytes of log entries have been applied since the last one.
    pub bytes_max: usize,
    /// A flush starts once the oldest unflushed change reaches this age, however little has changed. Accurate to one
    /// tick.
    pub age_ms_max: u64,
    /// Milliseconds between two ticks, until `Event::Timers` changes it.
    pub tick_ms: u64,
}

/// A flush that was requested and has not yet been reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InProgress {
    /// A flush of the current database.
    Current,
    /// A flush of a database that a snapshot has since replaced. Its result is ignored.
    Replaced,
}

/// Tracks applied but unflushed changes. Invariant: at most one flush is in progress.
#[derive(Debug)]
pub(super) struct Flush {
    bytes_max: usize,
    age_ms_max: u64,
    /// Bytes of the log entries that were applied since the last flush began.
    bytes: usize,
    /// Age of the oldest of these changes; `None` without any.
    age_ms: Option<u64>,
    in_progress: Option<InProgress>,
}

impl Flush {
    pub fn new(policy: FlushPolicy) -> Flush {
        let FlushPolicy { bytes_max, age_ms_max, tick_ms: _ } = policy;
        Flush { bytes_max, age_ms_max, bytes: 0, age_ms: None, in_progress: None }
    }

    pub fn applied(&mut self, log_bytes: usize) {
        self.bytes = self.bytes.saturating_add(log_bytes);
        self.age_ms.get_or_insert(0);
    }

    /// Time has passed.
    pub fn pass(&mut self, ms: u64) {
        self.age_ms = self.age_ms.map(|age| age.saturating_add(ms));
    }

    /// Makes the next flush due immediately, however little there is to flush.
    pub fn hurry(&mut self) {
        self.age_ms = Some(u64::MAX);
    }

    /// A snapshot replaced the state, and is durable itself.
    pub fn replaced(&mut self) {
        (self.bytes, self.age_ms) = (0, None);
        self.in_progress = self.in_progress.map(|_| InProgress::Replaced);
    }

    fn is_due(&self) -> bool {
        let is_old = self.age_ms.is_some_and(|age| age >= self.age_ms_max);
        self.in_progress.is_none() && (is_old || self.bytes >= self.bytes_max)
    }

    fn begin(&mut self) {
        assert_eq!(self.in_progress, None, "one flush at a time");
        (self.bytes, self.age_ms) = (0, None);
        self.in_progress = Some(InProgress::Current);
    }

    /// Completes the pending flush. Returns whether it flushed the current database.
    fn end(&mut self) -> bool {
        let ended = self.in_progress.take();
        assert_ne!(ended, None, "a flush must be reported exactly once");
        ended == Some(InProgress::Current)
    }
}

impl Node {
    /// Starts a flush if one is due. A corrupt database is not flushed, because a snapshot will replace it.
    pub(super) fn start_flush(&mut self, effects: &mut Vec<Effect>) {
        if self.flush.is_due() && !self.apply.is_halted() {
            self.flush.begin();
            effects.push(Effect::Flush);
        }
    }

    pub(super) fn flushed(&mut self, applied: Index, keep_entries: u64, effects: &mut Vec<Effect>) {
        if self.flush.end() {
            self.cut_log(applied, keep_entries, effects);
        }
    }
}
