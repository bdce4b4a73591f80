//! The Raft profile `Auto`: chooses timers that fit the round-trip times between the members. To prevent flapping, the
//! choice is based on ten minutes of samples, has a hysteresis of a factor of two, and changes at most once an hour.

use std::collections::VecDeque;

use jiff::{SignedDuration, Timestamp};

use crate::crd::RaftProfile;
use crate::crd::raft::Timers;
use crate::desired::Desired;
use crate::record::Tuning;

/// Length of the sampling window.
const WINDOW: SignedDuration = SignedDuration::from_mins(10);
/// Minimum interval between two samples.
const SAMPLE_EVERY: SignedDuration = SignedDuration::from_secs(5);
/// A longer gap between samples discards the earlier samples.
const GAP_MAX: SignedDuration = SignedDuration::from_secs(60);
/// Minimum interval between two profile changes.
const CHANGE_EVERY: SignedDuration = SignedDuration::from_hours(1);
/// Maximum number of samples in a window.
const SAMPLES_MAX: usize = 128;

/// Profiles in ascending order, each with its maximum round-trip time in microseconds. A profile's heartbeat interval
/// is at least five times that.
const PROFILES: [(RaftProfile, u64); 3] =
    [(RaftProfile::LowLatency, 10_000), (RaftProfile::CrossZone, 50_000), (RaftProfile::Wan, u64::MAX)];

/// Samples of the leader's longest round-trip time. They are kept only in memory, so a restarted operator first samples
/// for ten minutes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoundTrips {
    /// Time and round-trip microseconds, oldest first.
    samples: VecDeque<(Timestamp, u64)>,
    since: Option<Timestamp>,
}

impl RoundTrips {
    /// Records a sample, unless the previous one is too recent.
    pub fn note(&mut self, now: Timestamp, microseconds: u64) {
        if let Some((last, _)) = self.samples.back() {
            let age = now.duration_since(*last);
            if age < SAMPLE_EVERY && !age.is_negative() {
                return;
            }
            if age > GAP_MAX || age.is_negative() {
                *self = Self::default();
            }
        }
        self.since.get_or_insert(now);
        self.samples.push_back((now, microseconds));
        let is_old = |at: &Timestamp| now.duration_since(*at) > WINDOW;
        while self.samples.len() > SAMPLES_MAX || self.samples.front().is_some_and(|(at, _)| is_old(at)) {
            self.samples.pop_front();
        }
    }

    /// The 95th percentile in microseconds; `None` until a full window has been sampled.
    pub fn p95(&self, now: Timestamp) -> Option<u64> {
        self.percentile(95, now)
    }

    /// The round trip of the network itself, in microseconds. Distance delays every sample, whereas CPU contention and queues only add to
    /// some. It is not the minimum, so that a brief absence of the farthest member does not count.
    pub(crate) fn baseline(&self, now: Timestamp) -> Option<u64> {
        self.percentile(5, now)
    }

    fn percentile(&self, percent: usize, now: Timestamp) -> Option<u64> {
        let is_whole = self.since.is_some_and(|since| now.duration_since(since) >= WINDOW);
        let is_fresh = self.samples.back().is_some_and(|(last, _)| now.duration_since(*last) <= GAP_MAX);
        let mut sorted: Vec<u64> = self.samples.iter().map(|(_, microseconds)| *microseconds).collect();
        sorted.sort_unstable();
        let rank = (sorted.len() * percent).div_ceil(100);
        (is_whole && is_fresh).then(|| sorted.get(rank.max(1) - 1).copied()).flatten()
    }
}

/// Resolves the profile `Auto` to a concrete profile; other profiles are unchanged. `tuning` holds the members' current
/// settings after bootstrap.
pub fn settle(desired: Desired, tuning: Option<&Tuning>, baseline: Option<u64>, now: Timestamp) -> Desired {
    if desired.profile != RaftProfile::Auto {
        return desired;
    }
    let profile = profile(tuning, baseline, now);
    let timers = profile.timers().unwrap_or(desired.timers);
    Desired { profile, timers, ..desired }
}

fn profile(tuning: Option<&Tuning>, baseline: Option<u64>, now: Timestamp) -> RaftProfile {
    let fits = |microseconds: u64| PROFILES.iter().position(|(_, longest)| microseconds <= *longest).unwrap_or(0);
    let has = tuning.and_then(|tuning| named(tuning.timers));
    // The current timers match no profile, so the first choice applies immediately.
    let Some(has) = has else { return PROFILES[baseline.map_or(0, fits)].0 };
    let changed_at = tuning.and_then(|tuning| tuning.timers_changed_at);
    let may_change = changed_at.is_none_or(|at| now.duration_since(at) >= CHANGE_EVERY);
    let at = match baseline.filter(|_| may_change) {
        Some(baseline) if fits(baseline) > has => fits(baseline),
        Some(baseline) => has.min(fits(baseline.saturating_mul(2))),
        None => has,
    };
    PROFILES[at].0
}

/// The profile that members with these timers run with. It differs from the desired one while a change is pending.
pub(crate) fn in_effect(desired: &Desired, timers: Timers) -> RaftProfile {
    if timers == desired.timers {
        desired.profile
    } else {
        named(timers).map_or(RaftProfile::Custom, |index| PROFILES[index].0)
    }
}

/// Index of the profile that has these timers.
fn named(timers: Timers) -> Option<usize> {
    PROFILES.iter().position(|(profile, _)| profile.timers() == Some(timers))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

    fn tuning(profile: RaftProfile, changed_at: Option<i64>) -> Tuning {
        let desired = fixture::desired(3);
        let timers = profile.timers().unwrap();
        let timers_changed_at = changed_at.map(at);
        Tuning { generation: 1, timers_generation: 1, timers, timers_changed_at, limits: desired.limits }
    }

    fn chosen(has: RaftProfile, changed_at: Option<i64>, baseline_milliseconds: Option<u64>) -> RaftProfile {
        let baseline = baseline_milliseconds.map(|milliseconds| milliseconds * 1_000);
        profile(Some(&tuning(has, changed_at)), baseline, at(10_000))
    }

    #[test]
    fn a_profile_steps_up_above_its_maximum_round_trip_and_down_at_half_of_it() {
        use RaftProfile::{CrossZone, LowLatency, Wan};
        for (has, milliseconds, expected) in [
            (LowLatency, 2, LowLatency),
            (LowLatency, 10, LowLatency),
            (LowLatency, 11, CrossZone),
            (LowLatency, 90, Wan),
            (CrossZone, 6, CrossZone),
            (CrossZone, 5, LowLatency),
            (CrossZone, 50, CrossZone),
            (CrossZone, 51, Wan),
            (Wan, 26, Wan),
            (Wan, 25, CrossZone),
            (Wan, 1, LowLatency),
        ] {
            assert_eq!(chosen(has, None, Some(milliseconds)), expected, "{has:?} at {milliseconds} ms");
        }
    }

    #[test]
    fn a_change_waits_for_a_whole_window_and_for_an_hour_after_the_last() {
        use RaftProfile::{CrossZone, LowLatency, Wan};
        assert_eq!(chosen(CrossZone, None, None), CrossZone);
        assert_eq!(chosen(LowLatency, Some(6_401), Some(90)), LowLatency);
        assert_eq!(chosen(LowLatency, Some(6_400), Some(90)), Wan);
        assert_eq!(profile(None, None, at(0)), LowLatency, "of a cluster that is to be founded");
    }

    #[test]
    fn custom_timers_are_replaced_immediately() {
        let desired = Desired { profile: RaftProfile::Auto, ..fixture::desired(3) };
        let custom = Timers { heartbeat_milliseconds: 70, election_milliseconds: 700 };
        let tuning = Tuning { timers: custom, ..tuning(RaftProfile::Wan, Some(9_999)) };
        let settled = |baseline| settle(desired.clone(), Some(&tuning), baseline, at(10_000));
        assert_eq!(settled(None).profile, RaftProfile::LowLatency);
        assert_eq!(settled(Some(60_000)).profile, RaftProfile::Wan);
        assert_eq!(Some(settled(Some(60_000)).timers), RaftProfile::Wan.timers());
        assert_eq!(settled(Some(60_000)).template, desired.template, "what an empty directory starts with stays");
    }

    #[test]
    fn other_profiles_are_unchanged() {
        let desired = Desired { profile: RaftProfile::CrossZone, ..fixture::desired(3) };
        assert_eq!(settle(desired.clone(), None, Some(90_000), at(0)), desired);
    }

    #[test]
    fn the_95th_percentile_is_of_ten_whole_minutes_without_a_gap() {
        let mut seen = RoundTrips::default();
        for second in 0..600 {
            assert_eq!(seen.p95(at(second)), None, "after {second} s");
            seen.note(at(second), if second % 100 == 0 { 90 } else { 3 });
        }
        assert_eq!(seen.samples.len(), 120, "one in 5 s");
        assert_eq!(seen.p95(at(600)), Some(3), "6 of 120 are longer");
        (600..1_400).for_each(|second| seen.note(at(second), 90));
        assert_eq!(seen.p95(at(1_400)), Some(90));
        assert!(seen.samples.len() <= SAMPLES_MAX);
        assert_eq!(seen.p95(at(1_500)), None, "nothing was seen of late");
        seen.note(at(1_500), 3);
        assert_eq!((seen.p95(at(1_501)), seen.samples.len()), (None, 1), "the sampling restarts");
        seen.note(at(1_000), 3);
        assert_eq!(seen.since, Some(at(1_000)), "it also restarts if the clock jumps back");
    }

    #[test]
    fn cpu_contention_is_not_taken_for_distance() {
        for (network, expected) in [(300, RaftProfile::LowLatency), (70_000, RaftProfile::Wan)] {
            let mut seen = RoundTrips::default();
            (0..=120)
                .for_each(|sample| seen.note(at(5 * sample), network + if sample % 10 == 0 { 0 } else { 200_000 }));
            for has in [RaftProfile::LowLatency, RaftProfile::Wan] {
                assert_eq!(profile(Some(&tuning(has, None)), seen.baseline(at(600)), at(600)), expected);
            }
        }
    }
}
