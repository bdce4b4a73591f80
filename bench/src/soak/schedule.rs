//! The timeline of a soak. It scales with the length, so that a one-minute run has the same events as a one-hour run.

use std::time::Duration;

/// A longer run has a row for each minute, a shorter one this many rows, if none is shorter than a second.
const ROWS_MIN: u64 = 10;
/// The load of the first and of the last of this many parts is compared: ten minutes of an hour.
const PARTS: usize = 6;
/// As an API server of Kubernetes compacts.
const COMPACT_EVERY: Duration = Duration::from_secs(300);
/// Readers and watchers may lag by one compaction interval, and on a busy machine they lag by seconds.
const COMPACT_EVERY_MIN: Duration = Duration::from_secs(3);
/// The minimum numbers of compaction intervals (if these are long enough) and of defragmentation intervals in a run.
const COMPACTIONS_MIN: u64 = 12;
const DEFRAGMENTATIONS_MIN: u32 = 4;
const DEFRAGMENT_EVERY: Duration = Duration::from_secs(900);
/// A compaction discards the revisions that were old at the previous one. So the history grows for this many intervals
/// between them, and from then on it has this size before each compaction and half of it after.
const INTERVALS_OF_HISTORY: u32 = 2;
/// etcd's maximum throughput is measured over this fraction of the run, clamped to these numbers of seconds.
const WINDOW_PART: u64 = 20;
const WINDOW_SECONDS: (u64, u64) = (2, 60);
/// A lease must outlive the requests that attach events to it, also when the server stumbles.
const EVENT_TTL_MIN: Duration = Duration::from_secs(5);

/// The timing parameters of a soak.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Schedule {
    /// Duration of the unmeasured load, until the history has its full size. In whole seconds.
    pub warm_up: Duration,
    /// Duration of the measured load.
    pub length: Duration,
    /// The window in which etcd's maximum throughput is measured. It also follows a warm-up, and starts with a
    /// compaction.
    pub window: Duration,
    /// Number of result rows, which cover equal intervals.
    pub rows: usize,
    /// Between two compactions.
    pub compact_every: Duration,
    /// Between two times at which one member after the other is defragmented.
    pub defragment_every: Duration,
    /// How long an event lives, in whole seconds.
    pub event_ttl: Duration,
}

impl Schedule {
    /// The schedule for a load with the given number of measured seconds.
    pub fn of(seconds: u64) -> Self {
        let length = Duration::from_secs(seconds);
        let compact_every = Duration::from_secs(seconds / COMPACTIONS_MIN).clamp(COMPACT_EVERY_MIN, COMPACT_EVERY);
        Self {
            warm_up: compact_every * INTERVALS_OF_HISTORY,
            length,
            window: Duration::from_secs((seconds / WINDOW_PART).clamp(WINDOW_SECONDS.0, WINDOW_SECONDS.1)),
            rows: usize::try_from((seconds / 60).max(ROWS_MIN.min(seconds))).expect("the arguments allow a day"),
            compact_every,
            defragment_every: DEFRAGMENT_EVERY.min(length / DEFRAGMENTATIONS_MIN),
            event_ttl: compact_every.max(EVENT_TTL_MIN),
        }
    }

    /// The first part of this schedule: the whole warm-up, and the given number of measured seconds.
    pub fn cut(self, seconds: u64) -> Self {
        let Self { length, rows, .. } = Self::of(seconds);
        Self { length: length.min(self.length), rows: rows.min(self.rows), ..self }
    }

    /// Time from the end of the warm-up to that of a row, which are numbered from 0.
    pub fn end_of(&self, row: usize) -> Duration {
        let count = |rows: usize| u32::try_from(rows).expect("a day has 1440 rows");
        self.length * count(row + 1) / count(self.rows)
    }

    /// How many rows at the start are compared with as many at the end.
    pub fn rows_compared(&self) -> usize {
        self.rows.div_ceil(PARTS)
    }

    /// When the history is compacted, from the start of the warm-up.
    pub fn compactions(&self) -> impl Iterator<Item = Duration> + use<> {
        multiples(self.compact_every, self.warm_up + self.length)
    }

    /// When one member after the other is defragmented, from the start of the warm-up, which has none.
    pub fn defragmentations(&self) -> impl Iterator<Item = Duration> + use<> {
        let warm_up = self.warm_up;
        multiples(self.defragment_every, self.length).map(move |at| warm_up + at)
    }
}

/// Those of a time that are below an end.
fn multiples(time: Duration, end: Duration) -> impl Iterator<Item = Duration> {
    (1..).map(move |number| time * number).take_while(move |at| *at < end)
}

/// When a request is due, in whole ms from the start: `rate` in each second, evenly, numbered from 0.
pub fn due(rate: u64, number: u64) -> Duration {
    Duration::from_millis(((number + 1) * 1000).div_ceil(rate))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In whole seconds.
    fn seconds(times: impl Iterator<Item = Duration>) -> Vec<u64> {
        times.map(|at| at.as_secs()).collect()
    }

    #[test]
    fn an_hour_has_the_times_of_a_kubernetes_cluster_and_a_row_a_minute() {
        let hour = Schedule::of(3600);
        assert_eq!((hour.rows, hour.rows_compared()), (60, 10));
        assert_eq!((hour.end_of(0), hour.end_of(59)), (Duration::from_secs(60), hour.length));
        assert_eq!((hour.warm_up.as_secs(), hour.window.as_secs()), (600, 60));
        assert_eq!(seconds(hour.compactions()), (1..14).map(|number| number * 300).collect::<Vec<u64>>());
        assert_eq!(seconds(hour.defragmentations()), [1500, 2400, 3300]);
        assert_eq!(hour.event_ttl, Duration::from_secs(300));
        let day = Schedule::of(86_400);
        assert_eq!((day.compact_every, day.warm_up, day.window), (hour.compact_every, hour.warm_up, hour.window));
    }

    #[test]
    fn the_last_sixth_of_hours_has_as_many_compactions_and_defragmentations_as_the_first() {
        for length in [3600, 7200] {
            let schedule = Schedule::of(length);
            let sixth = schedule.end_of(schedule.rows_compared() - 1);
            let within = |times: Vec<Duration>, start: Duration| {
                times.into_iter().filter(|at| (start..start + sixth).contains(at)).count()
            };
            let (first, last) = (schedule.warm_up, schedule.warm_up + schedule.length - sixth);
            for times in [schedule.compactions().collect::<Vec<_>>(), schedule.defragmentations().collect()] {
                assert_eq!(within(times.clone(), first), within(times, last), "{length} s");
            }
        }
    }

    #[test]
    fn the_most_is_counted_while_the_first_full_history_is_compacted() {
        for length in [5, 10, 24, 60, 100, 1200, 3600, 86_400] {
            let schedule = Schedule::of(length);
            let window = schedule.warm_up..schedule.warm_up + schedule.window;
            let held: Vec<Duration> = schedule.compactions().filter(|at| window.contains(at)).collect();
            assert_eq!(held, [schedule.warm_up], "{length} s");
            assert_eq!(schedule.warm_up.subsec_nanos(), 0, "{length} s");
        }
    }

    #[test]
    fn a_part_of_a_run_has_the_times_of_the_whole() {
        let (hour, part) = (Schedule::of(3600), Schedule::of(3600).cut(1200));
        assert_eq!((part.length, part.rows), (Duration::from_secs(1200), 20));
        assert_eq!(seconds(part.compactions()), [300, 600, 900, 1200, 1500]);
        assert_eq!((part.warm_up, part.event_ttl), (hour.warm_up, hour.event_ttl));
        assert_eq!(hour.cut(86_400), hour);
    }

    #[test]
    fn a_short_run_has_everything_closer_together() {
        let short = Schedule::of(24);
        assert_eq!((short.rows, short.rows_compared()), (10, 2));
        assert_eq!(seconds(short.compactions()), [3, 6, 9, 12, 15, 18, 21, 24, 27]);
        assert_eq!(seconds(short.defragmentations()), [12, 18, 24]);
        assert_eq!(short.event_ttl, EVENT_TTL_MIN);
        assert_eq!(
            (Schedule::of(120).compact_every, Schedule::of(120).warm_up.as_secs()),
            (Duration::from_secs(10), 20)
        );
        assert_eq!(Schedule::of(5).rows, 5);
    }

    #[test]
    fn each_second_has_as_many_requests_as_the_rate_says() {
        for rate in [1, 7, 999, 1000, 2500, 100_000] {
            let within = |second| (0..3 * rate).filter(move |number| due(rate, *number) <= Duration::from_secs(second));
            assert_eq!([1, 2, 3].map(|second| within(second).count() as u64), [rate, 2 * rate, 3 * rate], "{rate}");
        }
    }
}
