//! The heartbeat interval and the election timeout.

use std::time::Duration;

use quorate_core::replica::ELECTION_TICKS_MAX;

use crate::sys::clock::millis;

/// The timers of raft; they may change while the server runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timers {
    /// The leader's heartbeat interval, which is also raft's tick.
    pub heartbeat: Duration,
    /// At least five heartbeats.
    pub election: Duration,
}

impl Timers {
    /// Milliseconds between two ticks.
    pub fn tick_ms(&self) -> u64 {
        millis(self.heartbeat)
    }

    /// The election timeout in whole ticks, never less than raft requires.
    pub fn election_ticks(&self) -> usize {
        let ticks = self.election.as_millis() / self.heartbeat.as_millis().max(1);
        usize::try_from(ticks).unwrap_or(usize::MAX).clamp(2, ELECTION_TICKS_MAX)
    }
}
