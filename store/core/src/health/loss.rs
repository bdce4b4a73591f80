//! Recognizes packet loss on a link. It delays only some round trips, each by a retransmission, so no sustained delay shows it.

use super::MILLISECOND_US;

/// A round trip is late if it exceeds the link's distance by this. A later packet, such as a heartbeat, often reveals a loss before TCP's timeout.
const LATE_US: u64 = 40 * MILLISECOND_US;
/// What a loss typically adds to a write. Linux's timeout is 200 ms.
pub(super) const RETRANSMISSION_US: u64 = 150 * MILLISECOND_US;
/// A link is lossy if it was late on this many separate occasions in 64 round trips, which takes about 12 % loss. An outage is one occasion.
const OCCASIONS_MIN: u32 = 7;

/// One bit for each of the last 128 round trips, set if it was late. The lowest is the newest.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Losses(u128);

impl Losses {
    pub fn record(&mut self, delay_us: u64) {
        self.0 = self.0 << 1 | u128::from(delay_us >= LATE_US);
    }

    /// Ends after 16 punctual round trips.
    pub fn is_lossy(self) -> bool {
        (self.starts() & u128::from(u64::MAX)).count_ones() >= OCCASIONS_MIN && self.0.trailing_zeros() < 16
    }

    pub fn count(self) -> u32 {
        self.0.count_ones()
    }

    fn starts(self) -> u128 {
        self.0 & !(self.0 >> 1)
    }
}

/// Whether chance could explain that one link was late more often than another. The margin is wide, because this is tested all the time.
pub(super) fn are_comparable(count: u32, other: u32) -> bool {
    count.min(other) > 0 && count < other.saturating_mul(5).saturating_add(OCCASIONS_MIN)
}
