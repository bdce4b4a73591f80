//! Throttles the scan that reads a member's data for a backup. The scan competes with writers for CPU and disk, and so
//! does its client if it runs on the same machine. So while writes are slower than usual, the scan sleeps after each
//! chunk (`sys/write_pressure`). Otherwise it runs as fast as its client reads.
//!
//! Rows that are deleted during the scan stay on disk until it finishes, in the worst case all rows that existed at its
//! start. So the scan is throttled only while the disk has that much free space.

use std::cell::RefCell;
use std::thread::Builder;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::backend::{Cursor, Error, Family, Row, View};
use tokio::sync::mpsc;
use tonic::Status;

use crate::state::store::{ReadView, Store};
use crate::state::throttle::throttled;
use crate::sys::sched::on_thread_with_lower_priority;
use crate::sys::write_pressure::WritePressure;

/// Under the highest write pressure, a sleep lasts this many times as long as the preceding work.
const SLEEP_FACTOR: u32 = 4;
/// The minimum read rate, because the backup of a large database must not take hours.
const BYTES_PER_SECOND_MIN: f64 = (20 << 20) as f64;
/// The limits of a chunk, which is read between two sleeps: less than a millisecond of work.
const PIECE_BYTES: usize = 64 << 10;
const PIECE_ROWS: u32 = 512;
/// For a client with a deadline, the rate allows reading this multiple of the data size in time. Some rows are read up
/// to three times, and small rows take more space than the size accounts for.
const DEADLINE_MARGIN: f64 = 4.0;

/// Decides when to sleep. The caller supplies the time and the free disk space.
struct Pace {
    size: u64,
    bytes_per_second_min: f64,
    pressure: WritePressure,
    /// When the current chunk was due to start.
    began: Instant,
}

impl Pace {
    /// Creates a throttle for `size` bytes of data and a client with the given timeout.
    fn new(size: u64, timeout: Option<Duration>, pressure: WritePressure, now: Instant) -> Pace {
        let needed = timeout.map_or(0.0, |timeout| DEADLINE_MARGIN * size as f64 / timeout.as_secs_f64());
        Pace { size, bytes_per_second_min: BYTES_PER_SECOND_MIN.max(needed), pressure, began: now }
    }

    /// How long to sleep after a chunk of `bytes` bytes.
    fn rest(&mut self, bytes: usize, free_bytes: impl FnOnce() -> u64, now: Instant) -> Duration {
        let took = now.saturating_duration_since(self.began);
        let longest = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second_min);
        let rest = self.pressure.scale(longest.saturating_sub(took).min(took * SLEEP_FACTOR), now);
        let rest = if rest.is_zero() || free_bytes() < self.size { Duration::ZERO } else { rest };
        // A thread wakes up late. The delay counts as work of the next chunk, whose sleep is shorter in return.
        self.began = now + rest;
        rest
    }
}

/// A view whose cursors share one throttle. They fail once the backup is canceled. Otherwise a scan could continue for
/// many minutes after its client disconnected, keeping old rows on disk and occupying a backup slot.
pub(super) struct ThrottledView<'a> {
    view: &'a dyn View,
    free_bytes: Box<dyn Fn() -> u64 + 'a>,
    is_wanted: Box<dyn Fn() -> bool + 'a>,
    walk: RefCell<Walk>,
}

struct Walk {
    pace: Pace,
    /// Read since the last sleep.
    rows: u32,
    bytes: usize,
}

impl<'a> ThrottledView<'a> {
    /// `timeout` is the client's, if it has set one. The scan is canceled when `is_there` returns false, the database
    /// is replaced, or the member stops.
    pub fn new(
        view: &'a ReadView,
        store: &'a Store,
        timeout: Option<Duration>,
        is_there: impl Fn() -> bool + 'a,
    ) -> ThrottledView<'a> {
        let pace = Pace::new(store.status().db_size_in_use, timeout, store.write_pressure().clone(), Instant::now());
        let is_wanted = move || is_there() && !view.is_replaced() && !store.read_waiters().is_closed();
        ThrottledView::of(view, pace, || store.backend().free_bytes(), is_wanted)
    }

    fn of(
        view: &'a dyn View,
        pace: Pace,
        free_bytes: impl Fn() -> u64 + 'a,
        is_wanted: impl Fn() -> bool + 'a,
    ) -> ThrottledView<'a> {
        let walk = RefCell::new(Walk { pace, rows: 0, bytes: 0 });
        ThrottledView { view, free_bytes: Box::new(free_bytes), is_wanted: Box::new(is_wanted), walk }
    }

    /// Counts a row. At the end of a chunk it sleeps, or fails if the backup was canceled.
    fn count_row(&self, row: Option<Row<'_>>) -> Result<(), Error> {
        let mut walk = self.walk.borrow_mut();
        walk.rows += 1;
        walk.bytes += row.map_or(0, |row| row.key.len() + row.value.len());
        if walk.rows < PIECE_ROWS && walk.bytes < PIECE_BYTES {
            return Ok(());
        }
        let bytes = std::mem::take(&mut walk.bytes);
        walk.rows = 0;
        if !(self.is_wanted)() {
            let reason = "the backup was canceled".to_owned();
            return Err(Error { operation: "cursor", family: "all", reason });
        }
        let rest = walk.pace.rest(bytes, &self.free_bytes, Instant::now());
        if !rest.is_zero() {
            std::thread::sleep(rest);
        }
        Ok(())
    }
}

impl View for ThrottledView<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let value = self.view.get(family, key)?;
        self.count_row(value.as_deref().map(|value| Row { key, value }))?;
        Ok(value)
    }

    fn cursor(&self, family: Family, lower: &[u8], upper: Option<&[u8]>) -> Result<Box<dyn Cursor + '_>, Error> {
        Ok(throttled(self.view.cursor(family, lower, upper)?, |row| self.count_row(row)))
    }
}

/// Runs `work` on a thread with lower priority than those that serve clients. If the thread cannot be started, the
/// client gets an error.
pub(super) fn spawn<T: Send + 'static>(
    responses: mpsc::Sender<Result<T, Status>>,
    work: impl FnOnce() + Send + 'static,
) {
    tokio::task::spawn_blocking(move || {
        if let Err(error) = on_thread_with_lower_priority(Builder::new().name("backup".to_owned()), work) {
            let reason = format!("cannot start a thread to read the data: {error}; raise the limit of tasks");
            // The client may have disconnected.
            let _ = responses.blocking_send(Err(Status::unavailable(reason)));
        }
    });
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use quorate_core::backend::WriteBatch;
    use quorate_core::memory::Memory;

    use super::*;

    const PIECES: u32 = 1_000;
    const MIB: u64 = 1 << 20;

    const SIZE: u64 = 1_000 * MIB;

    fn pace(timeout: Option<Duration>, now: Instant) -> Pace {
        Pace::new(SIZE, timeout, WritePressure::default(), now)
    }

    /// The average duration of a chunk including its sleep, under the highest pressure, if reading it takes `work`.
    fn lasts(timeout: Option<Duration>, work: Duration, wakes_late: Duration) -> Duration {
        let start = Instant::now();
        let (mut pace, mut now, mut planned) = (pace(timeout, start), start, start);
        for _ in 0..PIECES {
            now += work;
            pace.pressure.saturate(now);
            let rest = pace.rest(PIECE_BYTES, || SIZE, now);
            planned = now + rest;
            now = if rest.is_zero() { planned } else { planned + wakes_late };
        }
        (planned - start) / PIECES
    }

    #[test]
    fn writers_get_most_of_the_time_but_a_backup_keeps_a_minimum_rate() {
        let micros = Duration::from_micros;
        let slowest = micros(3_125);
        for (work, expected) in [(100, micros(500)), (700, slowest), (3_000, slowest), (5_000, micros(5_000))] {
            assert_eq!(lasts(None, micros(work), Duration::ZERO), expected, "{work} µs of work");
        }
        assert_eq!(lasts(None, micros(700), micros(1_000)), slowest, "a late thread makes up for it");
    }

    #[test]
    fn a_backup_is_throttled_only_while_writes_are_slow() {
        let (start, work) = (Instant::now(), Duration::from_millis(1));
        let mut pace = pace(None, start);
        assert_eq!(pace.rest(PIECE_BYTES, || SIZE, start + work), Duration::ZERO);
        pace.pressure.saturate(start + 2 * work);
        assert!(pace.rest(PIECE_BYTES, || SIZE, start + 2 * work) > work);
    }

    #[test]
    fn a_backup_is_not_throttled_while_the_disk_lacks_space_for_the_rows_that_it_pins() {
        let (start, work) = (Instant::now(), Duration::from_millis(1));
        let mut pace = pace(None, start);
        pace.pressure.saturate(start + work);
        assert_eq!(pace.rest(PIECE_BYTES, || SIZE - 1, start + work), Duration::ZERO);
        assert!(pace.rest(PIECE_BYTES, || SIZE, start + 2 * work) > work);
    }

    #[test]
    fn a_scan_stops_soon_after_its_client_has_disconnected() {
        let (mut stored, mut batch) = (Memory::default(), WriteBatch::default());
        (0..3 * PIECE_ROWS).for_each(|key| batch.put(Family::Values, key.to_be_bytes().to_vec(), &b"row"[..]));
        stored.write(&batch);
        let is_there = Cell::new(true);
        let view = ThrottledView::of(&stored, pace(None, Instant::now()), || SIZE, || is_there.get());
        let mut cursor = view.cursor(Family::Values, &[], None).unwrap();
        (0..=PIECE_ROWS).for_each(|_| assert!(cursor.next().unwrap().is_some()));
        is_there.set(false);
        assert!((0..PIECE_ROWS).any(|_| cursor.next().is_err()));
    }

    #[test]
    fn a_client_with_a_deadline_gets_its_backup_in_time() {
        let (work, timeout) = (Duration::from_micros(300), Duration::from_secs(20));
        let in_time = lasts(Some(timeout), work, Duration::ZERO);
        let pieces = u32::try_from(1_000 * MIB / PIECE_BYTES as u64).unwrap();
        assert!(in_time * pieces * 3 < timeout, "{in_time:?}");
        assert_eq!(lasts(Some(Duration::ZERO), work, Duration::ZERO), work);
        let hours = Some(Duration::from_secs(7_200));
        assert_eq!(lasts(hours, work, Duration::ZERO), lasts(None, work, Duration::ZERO));
    }
}
