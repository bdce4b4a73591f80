//! Reads old log entries for lagging followers, on a dedicated thread and at a limited rate, to protect client latency.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use quorate_core::log::{Entry, Index};
use quorate_core::node::Event;
use quorate_core::replica::{LOG_READS_MAX, LogRange, LogReadError, LogReader};

use super::Fatal;
use crate::peer::inbox::{Inbox, Input};
use crate::peer::{Stall, due};
use crate::storage::wal::{RaftReader, WalReader};
use crate::sys::write_pressure::WritePressure;

/// The log is read at least this many times as fast as it grows, whatever the rate limit says. Otherwise a follower could never catch up.
const GAIN: u32 = 2;

/// The log is read at this fraction of the rate at which snapshots are sent. Each entry passes through the leader's own
/// threads (read, encode, send, acknowledge), so one byte of the log slows clients down as much as several bytes of a
/// snapshot's files. `docs/design/wal.md` has the measurements.
const PART_OF_RATE: u64 = 4;

/// If the log has not grown for this long, there are no writes to protect, and it is read at the full rate.
const IDLE_FROM: Duration = Duration::from_millis(500);

/// How often a pause is interrupted to check whether commits have stalled.
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The handle to the reader thread.
pub struct LogReads {
    ranges: SyncSender<LogRange>,
}

impl LogReads {
    /// Starts the thread. The limit is shared by all followers: a fraction of `snapshot_bytes_per_second`, or none if that is `None` or
    /// commits stall.
    ///
    /// # Errors
    /// The system cannot start another thread.
    pub fn spawn(
        reader: WalReader,
        inbox: Arc<Inbox>,
        snapshot_bytes_per_second: Option<u64>,
        stall: Stall,
    ) -> std::io::Result<LogReads> {
        LogReads::spawn_with(reader, inbox, snapshot_bytes_per_second, stall, None)
    }

    /// Like `spawn`. With `pressure`, the limit applies only as far as writes are being delayed.
    pub(crate) fn spawn_with(
        reader: WalReader,
        inbox: Arc<Inbox>,
        snapshot_bytes_per_second: Option<u64>,
        stall: Stall,
        pressure: Option<WritePressure>,
    ) -> std::io::Result<LogReads> {
        let (ranges, receiver) = sync_channel(LOG_READS_MAX);
        let rate = snapshot_bytes_per_second.map(|rate| (rate / PART_OF_RATE).max(1));
        let pace = rate.map(|rate| Pace { pressure, ..Pace::new(rate, reader.last_index(), Instant::now()) });
        let thread = move || run(&reader, &inbox, pace, &stall, &receiver);
        std::thread::Builder::new().name("log-reads".into()).spawn(thread)?;
        Ok(LogReads { ranges })
    }

    /// Starts reading a range; the result arrives as an event. Never blocks, because the node requests no more ranges
    /// than the queue holds.
    ///
    /// # Errors
    /// The thread has exited.
    pub fn read(&self, range: LogRange) -> Result<(), Fatal> {
        self.ranges
            .try_send(range)
            .map_err(|error| Fatal::Told(format!("cannot send a request to the log reader thread: {error}")))
    }
}

fn run(reader: &WalReader, inbox: &Inbox, mut pace: Option<Pace>, stall: &Stall, ranges: &Receiver<LogRange>) {
    let log = RaftReader(reader.clone());
    while let Ok(range) = ranges.recv() {
        while let Some(left) = pace.as_ref().and_then(|pace| pace.due.checked_duration_since(Instant::now()))
            && !stall.lasts()
        {
            std::thread::sleep(left.min(STALL_CHECK_INTERVAL));
        }
        let read = log.entries(range.low, range.high, range.bytes_max);
        if let Err(error) = &read {
            tracing::error!(%error, "cannot read the log for a follower, which is sent a snapshot instead");
        }
        if let Some(pace) = &mut pace {
            pace.took(&read, reader.last_index(), Instant::now());
        }
        if !inbox.push(Input::Event(Event::LogRead { range, read })) {
            return;
        }
    }
}

/// Delays the next read, to keep the rate.
#[derive(Debug)]
struct Pace {
    bytes_per_second: u64,
    pressure: Option<WritePressure>,
    due: Instant,
    /// The last index of the log when the previous range was read, and the time of that.
    seen: (Index, Instant),
    /// When the log was last seen to have grown.
    grew: Instant,
}

impl Pace {
    fn new(bytes_per_second: u64, last_index: Index, now: Instant) -> Pace {
        Pace { bytes_per_second, pressure: None, due: now, seen: (last_index, now), grew: now }
    }

    fn took(&mut self, read: &Result<Vec<Entry>, LogReadError>, last_index: Index, now: Instant) {
        let Ok(entries) = read else { return };
        let bytes = entries.iter().map(|entry| entry.data.len() as u64).sum();
        let (seen, at) = std::mem::replace(&mut self.seen, (last_index, now));
        let growth = Growth { entries: last_index.saturating_sub(seen), within: now.saturating_duration_since(at) };
        if growth.entries > 0 {
            self.grew = now;
        }
        let times = if now.saturating_duration_since(self.grew) >= IDLE_FROM { PART_OF_RATE } else { 1 };
        let longest = wait(bytes, entries.len() as u64, self.bytes_per_second.saturating_mul(times), growth);
        self.due = now + self.pressure.as_ref().map_or(longest, |pressure| pressure.scale(longest, now));
    }
}

/// How much the log has grown.
#[derive(Debug, Clone, Copy)]
struct Growth {
    entries: u64,
    within: Duration,
}

/// How long to wait after reading a range of this size.
fn wait(bytes: u64, entries: u64, bytes_per_second: u64, growth: Growth) -> Duration {
    let by_rate = due(bytes, bytes_per_second);
    match growth.entries {
        0 => by_rate,
        grown => by_rate.min(growth.within.mul_f64(entries as f64 / grown as f64) / GAIN),
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::log::EntryKind;

    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_quiet_log_is_read_at_the_rate() {
        let growth = Growth { entries: 0, within: Duration::from_secs(1) };
        assert_eq!(wait(MIB, 4_000, 32 * MIB, growth), Duration::from_millis(1_000) / 32);
        let slow = Growth { entries: 10, within: Duration::from_secs(1) };
        assert_eq!(wait(MIB, 4_000, 32 * MIB, slow), Duration::from_millis(1_000) / 32);
    }

    #[test]
    fn a_log_that_grows_fast_is_read_twice_as_fast_as_it_grows() {
        let growth = Growth { entries: 40_000, within: Duration::from_millis(200) };
        // 4 000 entries were written within 20 ms.
        assert_eq!(wait(MIB, 4_000, MIB, growth), Duration::from_millis(10));
    }

    #[test]
    fn an_idle_log_is_read_at_the_rate_of_snapshots() {
        let began = Instant::now();
        let mut pace = Pace::new(MIB, 7, began);
        let mut pause = |after: Duration, last_index| {
            let entry = Entry { index: 1, term: 1, kind: EntryKind::Normal, data: vec![0; 1 << 20].into() };
            pace.took(&Ok(vec![entry]), last_index, began + after);
            (pace.due - began - after).as_millis()
        };
        assert_eq!([pause(IDLE_FROM / 2, 7), pause(IDLE_FROM, 7), pause(10 * IDLE_FROM, 8)], [1_000, 250, 1_000]);
    }

    #[test]
    fn an_adaptive_limit_applies_only_while_writes_are_slow() {
        let (now, pressure) = (Instant::now(), WritePressure::default());
        let mut pace = Pace { pressure: Some(pressure.clone()), ..Pace::new(MIB, 7, now) };
        let read = Ok(vec![Entry { index: 1, term: 1, kind: EntryKind::Normal, data: vec![0; 1 << 20].into() }]);
        pace.took(&read, 7, now);
        assert_eq!(pace.due, now);
        pressure.saturate(now);
        pace.took(&read, 7, now);
        assert_eq!(pace.due, now + Duration::from_secs(1));
    }

    #[test]
    fn a_failed_read_is_not_waited_for() {
        let now = Instant::now();
        let mut pace = Pace::new(MIB, 1, now);
        let failed = LogReadError { low: 1, high: 2, reason: "gone".to_owned() };
        pace.took(&Err(failed), 1, now + Duration::from_secs(1));
        assert_eq!(pace.due, now);
    }
}
