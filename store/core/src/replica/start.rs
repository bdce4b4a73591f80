//! The settings and the stored state with which a replica starts.

use crate::log::{ConfState, HardState, Index, MemberId, Term};

/// Largest append message; raft's default of 0 would mean one entry per message.
pub(super) const MESSAGE_BYTES_MAX: u64 = 1 << 20;
/// Append messages in flight to one follower that is not far behind.
const MESSAGES_IN_FLIGHT_MAX: usize = 512;

/// Raft's clock is the tick: one heartbeat interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Ticks without a leader before a campaign; the real timeout is drawn from [n, 2n). At least 2, at most `ELECTION_TICKS_MAX`.
    pub election_ticks: usize,
    pub pre_vote: bool,
}

/// How much a leader sends to a follower before it waits for a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    /// Largest append message; one entry may be larger.
    pub message_bytes_max: u64,
    /// Append messages in flight; at least 1.
    pub messages_max: usize,
}

impl Default for Window {
    fn default() -> Self {
        Window { message_bytes_max: MESSAGE_BYTES_MAX, messages_max: MESSAGES_IN_FLIGHT_MAX }
    }
}

/// The state in which a replica starts, as log and state machine report it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Start {
    pub id: MemberId,
    pub hard_state: HardState,
    /// The configuration at `applied`.
    pub conf_state: ConfState,
    pub applied: Index,
    /// Index and term of the entry before the first readable one; (0, 0) for a whole log.
    pub truncated: (Index, Term),
    pub last_index: Index,
    /// Bytes of applied entries to keep in memory; older ones are read from the log.
    pub memory_bytes_max: usize,
    /// Seeds the election timeouts.
    pub seed: u64,
    pub timing: Timing,
    pub window: Window,
}

impl Start {
    /// The start of a member whose database is unusable. It needs a snapshot with all committed entries of its log. Until then it votes
    /// and acknowledges entries, but it has no configuration, so it never campaigns.
    #[must_use]
    pub fn without_database(self) -> Start {
        Start { conf_state: ConfState::default(), applied: self.hard_state.commit.max(self.truncated.0), ..self }
    }
}
