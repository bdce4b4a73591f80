//! Decides when a member sends its clients elsewhere: it cannot keep up, while a majority of the others serves. If all members stall, as
//! with shared storage, none does.

use std::collections::VecDeque;

use super::{MILLISECOND_US, SECOND_US, Situation};
use crate::log::Index;

/// With a short election timeout, an ordinary slow sync must not count as a stall.
pub(super) const STALL_US_MIN: u64 = 800 * MILLISECOND_US;
/// A member stalls if it is this many election timeouts or seconds behind, or waits that long for a sync, which is about half of a request's timeout.
const LAG_TIMEOUTS_MAX: u64 = 3;
/// A member that is less far behind is current.
const CURRENT_US: u64 = 500 * MILLISECOND_US;
/// A stall ends when its reason has been gone for this long.
const RECOVERY_US: u64 = SECOND_US;
/// The oldest are dropped, so a long lag is underestimated. They cover more than `LAG_TIMEOUTS_MAX`.
const MARKS_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct Lag {
    /// When this member learned that a majority had applied an index that it has not. Both increase.
    marks: VecDeque<(u64, Index)>,
    /// The end of the stall, unless its reason recurs.
    stalled_until_us: Option<u64>,
}

impl Lag {
    pub fn update(&mut self, now_us: u64, situation: &Situation, pending_sync_us: u64, majority: Option<Index>) {
        if let Some(index) = majority.filter(|index| self.marks.back().is_none_or(|(_, last)| index > last)) {
            self.marks.push_back((now_us, index));
        }
        while self.marks.len() > MARKS_MAX || self.marks.front().is_some_and(|(_, index)| *index <= situation.applied) {
            self.marks.pop_front();
        }
        let is_log_stalled = situation.is_log_stalled && pending_sync_us >= STALL_US_MIN;
        let limit_us = LAG_TIMEOUTS_MAX * situation.election_us.max(SECOND_US);
        let has_reason = match (is_log_stalled, self.is_stalled()) {
            // Even if it could still serve, it must not look ready, because the cluster cannot spare another member.
            (true, false) => situation.needs_log || self.lag_us(now_us) >= CURRENT_US || pending_sync_us >= limit_us,
            (true, true) => true,
            (false, false) => self.lag_us(now_us) >= limit_us,
            (false, true) => self.lag_us(now_us) >= CURRENT_US,
        };
        if has_reason && majority.is_some() {
            self.stalled_until_us = Some(now_us + RECOVERY_US);
        }
        self.stalled_until_us.take_if(|until_us| now_us >= *until_us);
    }

    /// Ends a stall, and lets the next one start only after the whole limit.
    pub fn excuse(&mut self, now_us: u64) {
        self.stalled_until_us = None;
        self.marks.iter_mut().for_each(|(since_us, _)| *since_us = now_us.saturating_sub(CURRENT_US).max(*since_us));
    }

    fn lag_us(&self, now_us: u64) -> u64 {
        self.marks.front().map_or(0, |(since_us, _)| now_us - since_us)
    }

    pub fn is_current(&self, now_us: u64) -> bool {
        !self.is_stalled() && self.lag_us(now_us) < CURRENT_US
    }

    pub fn is_stalled(&self) -> bool {
        self.stalled_until_us.is_some()
    }
}
