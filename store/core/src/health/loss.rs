//! Recognizes packet loss on a link. It delays only some round trips, each by a retransmission, so no sustained delay shows it.

use super::MILLISECOND_US;

/// A round trip is late if it exceeds the link's distance by this. Linux retransmits after 200 ms at the earliest.
pub(super) const LATE_US: u64 = 150 * MILLISECOND_US;
/// A link is lossy if it was late on this many separate occasions in 64 round trips, which takes about 10 % loss. An outage is one occasion.
const OCCASIONS_MIN: u32 = 5;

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

    /// The number of separate occasions on which the link was late.
    pub fn occasions(self) -> u32 {
        self.starts().count_ones()
    }

    fn starts(self) -> u128 {
        self.0 & !(self.0 >> 1)
    }
}
