//! The election clock, whose timeout can change while raft runs.
//!
//! Raft 0.7 has a fixed, private election timeout; only the elapsed time and the randomized timeout can be set. Raft's
//! timeout is therefore a constant number of units, and each tick adds the units that one heartbeat interval is
//! currently worth. Changing the timers touches no other raft state, so leadership, replication and reads are
//! unaffected.

use raft::StateRole;

use super::{Raft, Replica};

/// Raft's election timeout in units. It is large, so that rounding up the value of a tick never shortens a timeout by a whole tick.
pub(super) const TIMEOUT_UNITS: usize = 1 << 34;
/// Maximum number of ticks in an election timeout. With twice as many, rounding could shorten a timeout by one tick.
pub const ELECTION_TICKS_MAX: usize = 1 << 16;

/// The units of one tick: `ticks` of them reach the timeout, `ticks - 1` do not.
pub(super) fn units_per_tick(ticks: usize) -> usize {
    assert!((2..=ELECTION_TICKS_MAX).contains(&ticks), "an election timeout of {ticks} ticks");
    TIMEOUT_UNITS.div_ceil(ticks)
}

/// A timeout of `ticks` to `2 * ticks - 1` ticks.
pub(super) fn draw(ticks: usize, random: u64) -> usize {
    let surplus = (random % ticks as u64) as usize;
    TIMEOUT_UNITS + surplus * units_per_tick(ticks)
}

/// Call it after raft's tick. With an unapplied membership change, raft restarts an expired timeout instead of campaigning. The follower would
/// then ignore all candidates for another timeout, as if its leader had just sent a heartbeat.
pub(super) fn forget_silent_leader(raft: &mut Raft) {
    if raft.state == StateRole::Follower && raft.election_elapsed == 0 {
        raft.leader_id = raft::INVALID_ID;
    }
}

pub(super) struct ElectionClock {
    /// Ticks in an election timeout.
    pub ticks: usize,
    /// State of the random generator (xorshift) for election timeouts. Raft uses the thread's generator, which cannot
    /// be replayed.
    pub rng: u64,
}

impl Replica {
    /// Sets the number of ticks in an election timeout. The elapsed fraction of the current timeout is preserved.
    ///
    /// # Panics
    /// With fewer than 2 ticks or more than `ELECTION_TICKS_MAX`.
    pub fn set_election_ticks(&mut self, ticks: usize) {
        self.clock.ticks = ticks;
        self.clock.draw_timeout(&mut self.node.raft);
    }
}

impl ElectionClock {
    /// Adds the units of a tick that raft does not count itself.
    pub(super) fn advance(&self, raft: &mut Raft) {
        raft.election_elapsed += units_per_tick(self.ticks) - 1;
    }

    /// Replaces raft's randomized election timeout. Raft picks one whenever it resets its election clock, from a
    /// generator that cannot be replayed; this one is deterministic for a given seed.
    pub(super) fn overwrite_timeout(&mut self, raft: &mut Raft) {
        if raft.election_elapsed == 0 {
            self.draw_timeout(raft);
        }
    }

    pub(super) fn draw_timeout(&mut self, raft: &mut Raft) {
        self.rng ^= self.rng << 13;
        self.rng ^= self.rng >> 7;
        self.rng ^= self.rng << 17;
        raft.set_randomized_election_timeout(draw(self.ticks, self.rng));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_takes_exactly_its_number_of_ticks() {
        for ticks in [2, 3, 5, 7, 10, 11, 49, 500, 999, 10_000, ELECTION_TICKS_MAX] {
            let units = units_per_tick(ticks);
            assert!(ticks * units >= TIMEOUT_UNITS && (ticks - 1) * units < TIMEOUT_UNITS, "{ticks} ticks");
            for surplus in [0, 1, ticks - 1] {
                let drawn = draw(ticks, surplus as u64);
                assert!((TIMEOUT_UNITS..2 * TIMEOUT_UNITS).contains(&drawn), "{ticks} ticks and {surplus}");
                assert_eq!(drawn.div_ceil(units), ticks + surplus, "{ticks} ticks and {surplus}");
            }
        }
    }
}
