//! Backpressure: throttles database writes before RocksDB has to stall them. Data that arrives faster than RocksDB
//! flushes and compacts it piles up until all writes stall. Pauses between batches prevent that. The node then proposes
//! less (`node/space`), and clients see higher latency.

use std::time::{Duration, Instant};

use crate::storage::rocksdb::{Backend, Backlog};

/// The rate at which throttling starts. The larger the flush or compaction backlog, the lower the allowed rate.
const BYTES_PER_SECOND_MAX: f64 = (64 << 20) as f64;
/// Longest pause after a batch of any size. The node hands over 1 MiB at a time, so at least 2 MiB a second are always written.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// The fraction of memtable memory that is in use under any load: one memtable is flushed while another one fills up.
const MEMORY_NORMAL: f64 = 0.5;
/// The fraction of the L0 file limit that is normal while one large compaction runs.
const FILES_NORMAL: f64 = 0.375;
/// The backlog is measured again after this many bytes, and after each batch while there is a backlog.
const COUNT_EVERY: usize = 4 << 20;

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The next batch is written at this time or later.
    due: Option<Instant>,
    pressure: f64,
    /// Bytes written since the backlog was measured.
    bytes: usize,
}

impl Pace {
    /// How long the next batch still has to wait.
    pub fn left(&self, now: Instant) -> Option<Duration> {
        self.due.map(|due| due.saturating_duration_since(now)).filter(|left| !left.is_zero())
    }

    /// Records a written batch, and sets the earliest time for the next one.
    pub fn wrote(&mut self, bytes: usize, backend: &Backend, now: Instant) {
        self.bytes += bytes;
        if self.bytes >= COUNT_EVERY || self.pressure > 0.0 {
            self.bytes = 0;
            self.pressure = pressure(backend.backlog());
        }
        self.due = pause(bytes, self.pressure).map(|pause| now + pause);
    }
}

/// From 0 (no backlog) to 1 (RocksDB stalls writes).
fn pressure(Backlog { memory, files }: Backlog) -> f64 {
    let beyond = |part: f64, normal: f64| (part - normal) / (1.0 - normal);
    beyond(memory, MEMORY_NORMAL).max(beyond(files, FILES_NORMAL)).clamp(0.0, 1.0)
}

fn pause(bytes: usize, pressure: f64) -> Option<Duration> {
    if pressure == 0.0 {
        return None;
    }
    let seconds = bytes as f64 / (BYTES_PER_SECOND_MAX * (1.0 - pressure));
    Some(Duration::try_from_secs_f64(seconds).unwrap_or(PAUSE_MAX).min(PAUSE_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_after_a_batch_grows_with_the_backlog() {
        let after = |memory, files| pause(64 << 10, pressure(Backlog { memory, files }));
        assert_eq!(after(0.5, 0.375), None, "what any load leaves delays nobody");
        let (some, more, most) = (after(0.6, 0.0).unwrap(), after(0.9, 0.0).unwrap(), after(1.0, 0.0).unwrap());
        assert!(some > Duration::from_millis(1) && some < more && more < most, "{some:?} {more:?} {most:?}");
        assert_eq!(most, PAUSE_MAX);
        assert_eq!(after(0.0, 1.0), Some(PAUSE_MAX), "files count like memory");
        assert!(after(0.0, 0.5).is_some_and(|pause| pause < more));
    }
}
