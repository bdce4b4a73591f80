//! Samples a member's own delays, and summarizes the last seconds.

use std::collections::VecDeque;

use super::loss::{self, RETRANSMISSION_US};
use super::peers::{Links, Report};
use super::{Cause, Delays, Local, MILLISECOND_US, SECOND_US};

/// A sample is taken at the first tick after this time, which is every second tick with the default timers.
const INTERVAL_US: u64 = 180 * MILLISECOND_US;
const SAMPLES: usize = 12;
/// A delay is sustained if all but this many samples have it. A spike below two seconds is therefore ignored.
const EXCEPTIONS: usize = 2;
/// A late sample also stands for the ones that were missed, up to this number in all.
const WEIGHT_MAX: u64 = 3;
/// Without new work, the last durations stay valid for this long.
const MEMORY_US: u64 = 10 * SECOND_US;
const CPU_WAIT_PERCENT_MAX: u64 = 35;

/// The durations of one kind of work, which an idle member does not do.
#[derive(Debug, Default)]
struct Durations {
    sum_us: u64,
    count: u64,
    last_two_us: [u64; 2],
    measured_us: u64,
}

impl Durations {
    fn record(&mut self, duration_us: u64) {
        (self.sum_us, self.count) = (self.sum_us + duration_us, self.count + 1);
        self.last_two_us = [self.last_two_us[1], duration_us];
    }

    /// The mean since the last call. A single outlier is not repeated while the member is idle.
    fn take(&mut self, now_us: u64) -> u64 {
        match std::mem::take(&mut self.sum_us).checked_div(std::mem::take(&mut self.count)) {
            Some(mean_us) => {
                self.measured_us = now_us;
                mean_us
            }
            None if now_us < self.measured_us + MEMORY_US => self.last_two_us[0].min(self.last_two_us[1]),
            None => 0,
        }
    }
}

/// All zero until there are enough samples.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Summary {
    /// Each delay as far as it was sustained.
    pub delays: Delays,
    /// Their sum, as far as it was sustained. A leader is judged by this.
    pub sustained_us: u64,
    /// The second highest sum. A successor is judged by this.
    pub peak_us: u64,
    pub distance_us: u64,
    pub reached_min: u32,
    pub reached_max: u32,
    /// As in `Links`.
    pub is_lossy: bool,
    pub losses: u32,
    /// The median share of the time in which the member waited for a CPU.
    cpu_wait_percent: u64,
    /// Over all samples, because an irregular delay has a low sustained value.
    is_mostly_network: bool,
}

impl Summary {
    /// The delay by which this member is compared with another one. Loss is random, so it counts only against a member that has
    /// clearly less.
    pub fn compared_with_us(&self, other: &Report) -> u64 {
        if loss::are_comparable(self.losses, other.losses) {
            self.sustained_us.min(self.delays.total_us() - self.delays.network_us)
        } else {
            self.sustained_us.max(self.retransmission_us())
        }
    }

    fn retransmission_us(&self) -> u64 {
        if self.is_lossy { RETRANSMISSION_US } else { 0 }
    }

    pub fn cause(&self) -> Cause {
        let Delays { sync_us, apply_us, scheduling_us, .. } = self.delays;
        // A member that waits for a CPU measures everything else as slow too.
        if self.cpu_wait_percent >= CPU_WAIT_PERCENT_MAX
            || scheduling_us >= (self.sustained_us / 8).max(5 * MILLISECOND_US)
        {
            Cause::Cpu
        } else if self.is_mostly_network || self.retransmission_us() > sync_us + apply_us {
            Cause::Network
        } else {
            Cause::Disk
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    delays: Delays,
    reached: u32,
    cpu_wait_percent: u64,
}

#[derive(Debug, Default)]
pub(super) struct Meter {
    syncs: Durations,
    applies: Durations,
    scheduling: Durations,
    cpu_wait_us: u64,
    syncing_since_us: Option<u64>,
    sampled_us: Option<u64>,
    samples: VecDeque<Sample>,
    summary: Summary,
}

impl Meter {
    pub fn observe(&mut self, local: &Local) {
        self.scheduling.record(local.scheduling_us);
        self.cpu_wait_us += local.cpu_wait_us;
        local.apply_us.into_iter().for_each(|apply_us| self.applies.record(apply_us));
    }

    pub fn note_log(&mut self, now_us: u64, has_synced: bool, is_pending: bool) {
        if let Some(since_us) = self.syncing_since_us.take_if(|_| has_synced) {
            self.syncs.record(now_us - since_us);
        }
        self.syncing_since_us = is_pending.then(|| self.syncing_since_us.unwrap_or(now_us));
    }

    pub fn pending_sync_us(&self, now_us: u64) -> u64 {
        self.syncing_since_us.map_or(0, |since_us| now_us - since_us)
    }

    /// Takes a sample, and returns true, if one is due.
    pub fn sample(&mut self, now_us: u64, stalled_apply_us: u64, links: Links) -> bool {
        let elapsed_us = now_us - *self.sampled_us.get_or_insert(now_us);
        let weight = (elapsed_us / INTERVAL_US).min(WEIGHT_MAX);
        if weight == 0 {
            return false;
        }
        self.sampled_us = Some(now_us);
        let delays = Delays {
            sync_us: self.syncs.take(now_us).max(self.pending_sync_us(now_us)),
            apply_us: self.applies.take(now_us).max(stalled_apply_us),
            scheduling_us: self.scheduling.take(now_us),
            network_us: links.delay_us,
        };
        let cpu_wait_percent = std::mem::take(&mut self.cpu_wait_us) * 100 / elapsed_us;
        self.samples.extend((0..weight).map(|_| Sample { delays, reached: links.reached, cpu_wait_percent }));
        if let Some(surplus) = self.samples.len().checked_sub(SAMPLES) {
            self.samples.drain(..surplus);
            self.summary = self.summarize(links);
        }
        true
    }

    pub fn summary(&self) -> Summary {
        self.summary
    }

    fn summarize(&self, Links { distance_us, is_lossy, losses, .. }: Links) -> Summary {
        let sorted = |of: fn(&Sample) -> u64| {
            let mut values: Vec<u64> = self.samples.iter().map(of).collect();
            values.sort_unstable();
            values
        };
        let (totals, reached) =
            (sorted(|sample| sample.delays.total_us()), || self.samples.iter().map(|sample| sample.reached));
        let sum = |of: fn(Delays) -> u64| self.samples.iter().map(|sample| of(sample.delays)).sum::<u64>();
        Summary {
            delays: Delays {
                sync_us: sorted(|sample| sample.delays.sync_us)[EXCEPTIONS],
                apply_us: sorted(|sample| sample.delays.apply_us)[EXCEPTIONS],
                scheduling_us: sorted(|sample| sample.delays.scheduling_us)[EXCEPTIONS],
                network_us: sorted(|sample| sample.delays.network_us)[EXCEPTIONS],
            },
            sustained_us: totals[EXCEPTIONS],
            peak_us: totals[SAMPLES - 2],
            distance_us,
            is_lossy,
            losses,
            reached_min: reached().min().unwrap_or(0),
            reached_max: reached().max().unwrap_or(0),
            cpu_wait_percent: sorted(|sample| sample.cpu_wait_percent)[SAMPLES / 2],
            is_mostly_network: sum(|delays| delays.network_us) > sum(|delays| delays.sync_us + delays.apply_us),
        }
    }
}
