//! Estimates how much longer than usual a frame was in transit, from two members' clocks that share only their
//! approximate rate.

use std::time::Duration;

/// The baseline is the fastest ping in the current and the previous window of this many pings. That spans any partition
/// that a connection survives (`lifeline`), but soon forgets clock drift, or a clock that stopped with its machine.
const PINGS: u32 = 8;

/// The transit times on one connection: the receiver's clock minus the sender's, in nanoseconds.
#[derive(Debug)]
pub(super) struct Transit {
    /// The minimum of the current window, and of the previous one.
    quickest: [i64; 2],
    pings: u32,
}

impl Default for Transit {
    fn default() -> Transit {
        Transit { quickest: [i64::MAX; 2], pings: 0 }
    }
}

impl Transit {
    /// The extra delay of a frame that was sent at `sent` and arrived at `now`.
    pub fn late(&mut self, sent: u64, now: u64) -> Duration {
        let took = now.wrapping_sub(sent).cast_signed();
        self.quickest[0] = self.quickest[0].min(took);
        let usual = self.quickest[0].min(self.quickest[1]);
        Duration::from_nanos(took.saturating_sub(usual).unsigned_abs())
    }

    /// Records a ping. Pings arrive regularly, regardless of other traffic.
    pub fn ping(&mut self, sent: u64, now: u64) {
        self.late(sent, now);
        self.pings += 1;
        if self.pings == PINGS {
            *self = Transit { quickest: [i64::MAX, self.quickest[0]], pings: 0 };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    /// The sender's clock started this much later.
    const CLOCK_OFFSET: u64 = 90 * SECOND;
    const USUAL: u64 = SECOND / 1_000;

    #[test]
    fn a_frame_held_up_by_a_partition_is_late_by_that_time() {
        let mut transit = Transit::default();
        for second in 0..20 {
            transit.ping(second * SECOND, CLOCK_OFFSET + second * SECOND + USUAL);
        }
        let healed = CLOCK_OFFSET + 25 * SECOND;
        for second in 20..25 {
            transit.ping(second * SECOND, healed);
            assert_eq!(transit.late(second * SECOND, healed), Duration::from_nanos((25 - second) * SECOND - USUAL));
        }
        assert_eq!(transit.late(25 * SECOND, healed + USUAL), Duration::ZERO);
    }

    #[test]
    fn clock_drift_does_not_count_as_delay() {
        let mut transit = Transit::default();
        for second in 0..100_000 {
            // A drift of 0.01%.
            let now = second * SECOND + second * SECOND / 10_000;
            assert!(transit.late(second * SECOND, now) < Duration::from_millis(2), "after {second} s");
            transit.ping(second * SECOND, now);
        }
    }
}
