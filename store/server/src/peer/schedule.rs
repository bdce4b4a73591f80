//! Rate limiting for snapshot transfers: slow enough that clients do not notice, but fast enough that the log still
//! holds the entries after the snapshot when it arrives. The log retained for a follower is bounded
//! (`wal::Options::keep_wanted_bytes`). If a transfer outlasted that, the follower would need another snapshot,
//! indefinitely.

use std::time::{Duration, Instant};

use quorate_core::log::Index;

use super::Stall;
use crate::storage::wal::WalReader;
use crate::sys::write_pressure::WritePressure;

/// The log may grow by the retained size divided by this during a transfer. The remainder covers the follower's
/// installation of the snapshot.
const KEPT_PART: u64 = 2;
/// Maximum pause between chunks, so that the receiver does not time out even at the lowest rate
/// (`snapshots::SILENCE_MAX`).
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The time needed to transfer `bytes` at `per_second`.
pub fn due(bytes: u64, per_second: u64) -> Duration {
    let micros = u128::from(bytes) * 1_000_000 / u128::from(per_second);
    Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
}

/// The rate limit for the snapshots that a member sends, and the log whose growth they must outpace.
pub struct Schedule {
    /// `None` means unlimited.
    pub bytes_per_second: Option<u64>,
    pub log: WalReader,
    pub keep_wanted_bytes: u64,
    /// The limit is lifted while commits are stalled.
    pub stall: Stall,
    /// If set, the limit applies only as far as writes are being delayed.
    pub pressure: Option<WritePressure>,
}

impl Schedule {
    /// How long to pause after a chunk.
    pub fn pause(&self, index: Index, transfer: Transfer, chunk: Chunk) -> Duration {
        let Some(rate) = self.bytes_per_second.filter(|_| !self.stall.lasts()) else { return Duration::ZERO };
        let longest = pause(rate, transfer, chunk, self.log.bytes_above(index), self.keep_wanted_bytes / KEPT_PART);
        self.pressure.as_ref().map_or(longest, |pressure| pressure.scale(longest, Instant::now()))
    }
}

/// The progress of a transfer, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Transfer {
    pub sent: u64,
    pub total: u64,
}

/// A chunk that was sent, and how long that took.
#[derive(Debug, Clone, Copy)]
pub struct Chunk {
    pub bytes: u64,
    pub took: Duration,
}

/// `grown`: bytes of log after the snapshot. `may_grow`: the most that is allowed by the end of the transfer.
fn pause(rate: u64, transfer: Transfer, chunk: Chunk, grown: u64, may_grow: u64) -> Duration {
    let is_behind = u128::from(grown) * u128::from(transfer.total) > u128::from(transfer.sent) * u128::from(may_grow);
    if is_behind { Duration::ZERO } else { due(chunk.bytes, rate).saturating_sub(chunk.took).min(PAUSE_MAX) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn after(sent: u64, grown: u64) -> Duration {
        let chunk = Chunk { bytes: MIB, took: Duration::from_millis(5) };
        pause(10 * MIB, Transfer { sent, total: 1_000 * MIB }, chunk, grown, 100 * MIB)
    }

    #[test]
    fn a_snapshot_that_will_arrive_in_time_is_rate_limited() {
        assert_eq!(after(500 * MIB, 0), Duration::from_millis(95));
        assert_eq!(after(500 * MIB, 50 * MIB), Duration::from_millis(95));
    }

    #[test]
    fn a_snapshot_that_the_log_would_overtake_is_not_rate_limited() {
        assert_eq!(after(500 * MIB, 50 * MIB + 1), Duration::ZERO);
        assert_eq!(after(0, 1), Duration::ZERO);
    }

    #[test]
    fn there_is_no_pause_after_a_slow_chunk() {
        let slow = Chunk { bytes: MIB, took: Duration::from_secs(1) };
        assert_eq!(pause(10 * MIB, Transfer { sent: MIB, total: MIB }, slow, 0, MIB), Duration::ZERO);
    }

    /// For example when a user gives the rate in MiB instead of bytes.
    #[test]
    fn the_pause_is_bounded_at_the_lowest_rate() {
        let chunk = Chunk { bytes: MIB, took: Duration::ZERO };
        assert_eq!(pause(32, Transfer { sent: MIB, total: 2 * MIB }, chunk, 0, MIB), PAUSE_MAX);
    }
}
