//! Measures whether background work delays writes, so that its throttles apply only as far as necessary.
//!
//! One Raft entry at a time is timed, from its append to its apply. When background work starts, the recent latencies
//! set a limit. The time by which later entries exceed that limit raises the *pressure*, which then decays. The
//! pressure is stable when writes are late for 1 % of the time, so the p99 latency stays near the limit.
//!
//! Work that runs in short bursts, such as a continuous backup, may never finish. The writes between its bursts set the limit again.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_core::log::Index;

/// The number of latencies that determine the limit.
const SAMPLES_MAX: usize = 256;
/// The limit is this multiple of this percentile of them.
const LIMIT_FACTOR: u32 = 2;
const LIMIT_PERCENTILE: usize = 95;
/// The lowest limit. Any thread that competes for a core causes shorter delays.
const LIMIT_MIN: Duration = Duration::from_millis(2);
/// Writes may be late for this fraction of the time.
const LATE_PART: u32 = 100;
/// The time in which the highest pressure decays to zero.
const DECAY: Duration = Duration::from_secs(2);
/// After a long delay, the pressure stays at its highest value, but for at most this long.
const HOLD_MAX: Duration = Duration::from_secs(10);
/// Background work counts as finished when it has not asked for a pause for this long.
const FINISHED_AFTER: Duration = Duration::from_secs(2);
/// After this long, it counts as idle. Running work asks about once a millisecond.
const IDLE_AFTER: Duration = Duration::from_millis(100);

/// The pressure on one member's writes. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct WritePressure(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The entry that is being timed, and when it was appended.
    timed: Option<(Index, Instant)>,
    /// The latest latencies that were measured without background work, oldest first.
    quiet: VecDeque<Duration>,
    background: Option<Background>,
}

/// The state while background work runs.
#[derive(Debug, Clone, Copy)]
struct Background {
    limit: Duration,
    last_asked: Instant,
    /// When the pressure reaches zero. It is highest while this is `DECAY` or more ahead.
    calm_at: Instant,
}

impl WritePressure {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reports that the entries up to `index` were passed to the WAL.
    pub(crate) fn appended(&self, index: Index, now: Instant) {
        self.lock().timed.get_or_insert((index, now));
    }

    /// Reports that the entries up to `index` are applied.
    pub(crate) fn applied(&self, index: Index, now: Instant) {
        let mut state = self.lock();
        let Some((_, appended)) = state.timed.take_if(|(timed, _)| *timed <= index) else { return };
        let latency = now.saturating_duration_since(appended);
        if let Some(background) = state.running(now) {
            let late = latency.saturating_sub(background.limit).min(HOLD_MAX);
            background.calm_at = (background.calm_at.max(now) + late * LATE_PART).min(now + HOLD_MAX + DECAY);
            if !background.is_idle(appended) {
                return;
            }
        }
        if state.quiet.len() == SAMPLES_MAX {
            state.quiet.pop_front();
        }
        state.quiet.push_back(latency);
    }

    /// The part of a throttle's pause that background work must take now: nothing while writes are as fast as before
    /// the work started, and all of it under the highest pressure.
    pub(crate) fn scale(&self, pause: Duration, now: Instant) -> Duration {
        let mut state = self.lock();
        let mut background = match state.running(now).copied() {
            Some(background) if !background.is_idle(now) => background,
            idle => {
                Background { limit: state.limit(), last_asked: now, calm_at: idle.map_or(now, |idle| idle.calm_at) }
            }
        };
        let scaled = pause.mul_f64(background.calm_at.saturating_duration_since(now).div_duration_f64(DECAY).min(1.0));
        background.last_asked = background.last_asked.max(now + scaled);
        state.background = Some(background);
        scaled
    }

    /// Sets the highest pressure.
    #[cfg(test)]
    pub(crate) fn saturate(&self, now: Instant) {
        self.lock().background = Some(Background { limit: LIMIT_MIN, last_asked: now, calm_at: now + DECAY });
    }
}

impl Background {
    fn is_idle(&self, at: Instant) -> bool {
        at >= self.last_asked + IDLE_AFTER
    }
}

impl State {
    fn running(&mut self, now: Instant) -> Option<&mut Background> {
        self.background.as_mut().filter(|background| now < background.last_asked + FINISHED_AFTER)
    }

    fn limit(&self) -> Duration {
        let mut sorted: Vec<Duration> = self.quiet.iter().copied().collect();
        sorted.sort_unstable();
        let usual = sorted.get(sorted.len() * LIMIT_PERCENTILE / 100).copied().unwrap_or_default();
        (usual * LIMIT_FACTOR).max(LIMIT_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Duration = Duration::from_millis(100);

    /// A member with one writer and a simulated clock.
    struct Member {
        pressure: WritePressure,
        index: Index,
        now: Instant,
    }

    impl Member {
        /// A member whose writes have taken this long so far.
        fn with_latency(ms: u64) -> Member {
            let mut member = Member { pressure: WritePressure::default(), index: 0, now: Instant::now() };
            (0..2 * SAMPLES_MAX).for_each(|_| member.write(ms));
            member
        }

        fn write(&mut self, ms: u64) {
            self.index += 1;
            self.pressure.appended(self.index, self.now);
            self.now += Duration::from_millis(ms);
            self.pressure.applied(self.index, self.now);
        }

        /// The percentage of its pause that background work takes after these writes.
        fn pause_after(&mut self, latencies_ms: impl IntoIterator<Item = u64>) -> u128 {
            for ms in latencies_ms {
                self.pressure.scale(PAUSE, self.now);
                self.write(ms);
            }
            self.pressure.scale(PAUSE, self.now).as_millis()
        }
    }

    #[test]
    fn background_work_does_not_pause_while_writes_are_as_fast_as_usual_for_this_disk() {
        assert_eq!(Member::with_latency(1).pause_after([1; 1_000]), 0);
        assert_eq!(Member::with_latency(30).pause_after([50; 1_000]), 0);
    }

    #[test]
    fn background_work_backs_off_when_writes_slow_down_and_recovers_afterwards() {
        let mut member = Member::with_latency(1);
        assert_eq!(member.pause_after([12]), 50);
        assert_eq!(member.pause_after([12; 1_000]), 100, "the limit does not follow the slow writes");
        assert_eq!(member.pause_after([1; 11_000]), 50);
        assert_eq!(member.pause_after([1; 1_000]), 0);
    }

    #[test]
    fn one_long_stall_keeps_the_pressure_up_longer_than_a_short_one() {
        let after_stall = |ms| Member::with_latency(1).pause_after([ms].into_iter().chain([1; 5_000]));
        assert_eq!([after_stall(30), after_stall(300)], [0, 100]);
    }

    #[test]
    fn the_pressure_grows_only_if_writes_are_late_for_more_than_a_hundredth_of_the_time() {
        let late_every = |writes: u64| (1..=20_000).map(move |write| if write % writes == 0 { 3 } else { 1 });
        assert!(Member::with_latency(1).pause_after(late_every(200)) <= 5);
        assert!(Member::with_latency(1).pause_after(late_every(50)) >= 95);
    }

    #[test]
    fn the_next_background_work_gets_a_limit_from_the_writes_since_the_last() {
        let mut member = Member::with_latency(1);
        assert_eq!(member.pause_after([20; 10]), 100);
        (0..2 * SAMPLES_MAX).for_each(|_| member.write(20));
        assert_eq!(member.pause_after([20; 10]), 0);
    }

    #[test]
    fn work_that_runs_in_short_bursts_does_not_keep_an_outdated_limit() {
        let mut member = Member::with_latency(1);
        for _second in 0..60 {
            member.pause_after([]);
            (0..50).for_each(|_| member.write(20));
        }
        assert_eq!(member.pause_after([20; 10]), 0);
        assert_eq!(member.pause_after([60; 10]), 100);
    }

    #[test]
    fn an_entry_is_timed_until_it_is_applied_itself() {
        let mut member = Member::with_latency(1);
        assert_eq!(member.pause_after([]), 0);
        member.pressure.appended(member.index + 2, member.now);
        assert_eq!(member.pause_after([11]), 0);
        assert_eq!(member.pause_after([1]), 50);
    }
}
