//! The lease clock. As in etcd, it is monotonic, because wall time may jump. It stops while the machine is suspended,
//! because no lease can be renewed then. Otherwise all leases would expire on resume, including those of clients that
//! were suspended with the machine and still rely on them.

use nix::time::{ClockId, clock_gettime};

/// Milliseconds since boot, excluding time spent suspended.
pub(crate) fn now_ms() -> u64 {
    let time = clock_gettime(ClockId::CLOCK_MONOTONIC).expect("Linux always has CLOCK_MONOTONIC");
    let (seconds, nanoseconds) = (time.tv_sec(), time.tv_nsec());
    u64::try_from(seconds).unwrap_or(0) * 1000 + u64::try_from(nanoseconds).unwrap_or(0) / 1_000_000
}
