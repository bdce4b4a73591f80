//! The state and the counters of the connection to one peer.

use std::time::{Duration, Instant};

/// The state of the connection to one peer.
#[derive(Debug, Clone, Copy, Default)]
pub struct Link {
    /// Since when frames can be sent to the peer.
    pub connected_since: Option<Instant>,
    /// Round trip of the network, without queueing; zero before the first response.
    pub round_trip: Duration,
    pub sent_bytes: u64,
    pub received_bytes: u64,
    /// The highest feature level that the peer supported at its last handshake; 0 before the first.
    pub feature_level: u32,
    /// The highest protocol version that the peer supported at its last handshake; 0 before the first.
    pub protocol: u16,
    pub(crate) sent_messages: u64,
    pub(crate) sent_appends: Appends,
    pub(crate) received_appends: Appends,
    /// Appends that did not fit into the peer's queue.
    pub(crate) dropped_appends: u64,
    /// In milliseconds, including the time in queues.
    pub(crate) round_trips: Summary,
}

/// Counts Raft's AppendEntries messages.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Appends {
    pub count: u64,
    /// The size of their entries.
    pub bytes: u64,
}

impl std::ops::AddAssign for Appends {
    fn add_assign(&mut self, other: Appends) {
        self.count += other.count;
        self.bytes += other.bytes;
    }
}

/// Statistics of a series of samples; all zero before the first.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Summary {
    count: f64,
    pub mean: f64,
    pub minimum: f64,
    pub maximum: f64,
    /// The sum of the squared deviations from the mean (Welford's algorithm).
    squares: f64,
}

impl Summary {
    pub fn record(&mut self, sample: f64) {
        self.minimum = if self.count > 0.0 { self.minimum.min(sample) } else { sample };
        self.maximum = self.maximum.max(sample);
        self.count += 1.0;
        let deviation = sample - self.mean;
        self.mean += deviation / self.count;
        self.squares += deviation * (sample - self.mean);
    }

    pub fn standard_deviation(&self) -> f64 {
        (self.squares / self.count.max(1.0)).sqrt()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_has_the_statistics_of_its_samples() {
        let mut summary = Summary::default();
        let statistics = |of: &Summary| format!("{:.3?}", [of.minimum, of.mean, of.maximum, of.standard_deviation()]);
        assert_eq!(statistics(&summary), "[0.000, 0.000, 0.000, 0.000]");
        [4.0, 2.0, 4.0, 4.0, 5.0, 9.0, 5.0, 7.0].into_iter().for_each(|sample| summary.record(sample));
        assert_eq!(statistics(&summary), "[2.000, 5.000, 9.000, 2.000]");
    }
}
