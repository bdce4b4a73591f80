//! Checks timed-out requests. Their client may have moved on, so none may be appended to the log long after the timeout
//! and then take effect. A request that was already in flight at the timeout may.

use std::collections::BTreeMap;

use quorate_core::command::CommandId;

/// How long after its timeout a request may still be appended. Covers a frame in flight, the clock skew of two members,
/// and a leader pause too short to cause an election.
const LATE_MICROS_MAX: u64 = 2_000_000;

/// Checker for requests that timed out.
#[derive(Default)]
pub struct TimeoutJudge {
    /// When the client timed out, for requests that have not taken effect.
    given_up: BTreeMap<CommandId, u64>,
    /// How long after the timeout a leader appended them.
    late: BTreeMap<CommandId, u64>,
}

impl TimeoutJudge {
    pub fn given_up(&mut self, now: u64, id: CommandId) {
        self.given_up.insert(id, now);
    }

    /// Whether no timed-out request is being tracked.
    pub fn is_idle(&self) -> bool {
        self.given_up.is_empty()
    }

    /// A leader appends a request to its log.
    pub fn proposed(&mut self, now: u64, id: CommandId) {
        if let Some(late) = self.given_up.get(&id).map(|at| now - at).filter(|late| *late > LATE_MICROS_MAX) {
            self.late.insert(id, late);
        }
    }

    /// A request takes effect.
    ///
    /// # Errors
    /// It should have been dropped long before.
    pub fn executed(&mut self, id: CommandId) -> Result<(), String> {
        self.given_up.remove(&id);
        match self.late.remove(&id) {
            Some(late) => {
                Err(format!("{id:?} takes effect, and was proposed {} ms after its client gave up", late / 1_000))
            }
            None => Ok(()),
        }
    }

    /// Requests that never had an effect.
    pub fn without_effect(&self) -> usize {
        self.given_up.len()
    }
}
