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
}
