//! Checks timed-out requests. Their client may have moved on, so none may be appended to the log long after the timeout
//! and then take effect. A request that was already in flight at the timeout may.

use std::collections::BTreeMap;

use quorate_core::command::CommandId;
use quorate_core::log::MemberId;

/// How long after its timeout a request may still be appended. Covers a frame in flight, and the clock skew of two members.
const LATE_MICROS_MAX: u64 = 2_000_000;

/// Checker for requests that timed out.
#[derive(Default)]
pub struct TimeoutJudge {
    /// When the client timed out, for requests that have not taken effect.
    given_up: BTreeMap<CommandId, u64>,
    /// How long after the timeout a leader appended them.
    late: BTreeMap<CommandId, u64>,
    /// When each member's last pause ends. A paused leader keeps its term if the others cannot elect, and cannot know how long a
    /// forwarded request has waited in its socket.
    resumes: BTreeMap<MemberId, u64>,
}

impl TimeoutJudge {
    pub fn given_up(&mut self, now: u64, id: CommandId) {
        self.given_up.insert(id, now);
    }

    pub fn paused(&mut self, member: MemberId, until: u64) {
        self.resumes.insert(member, until);
    }

    /// Whether no timed-out request is being tracked.
    pub fn is_idle(&self) -> bool {
        self.given_up.is_empty()
    }

    /// A leader appends a request to its log.
    pub fn proposed(&mut self, now: u64, leader: MemberId, id: CommandId) {
        let resumed = self.resumes.get(&leader).copied().unwrap_or_default();
        let late = self.given_up.get(&id).map(|at| now.saturating_sub(resumed.max(*at)));
        if let Some(late) = late.filter(|late| *late > LATE_MICROS_MAX) {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Seed 72380692046 of commit cf858363.
    #[test]
    fn only_a_pause_of_the_leader_itself_excuses_a_late_request() {
        let is_accepted = |paused: MemberId, appended_at: u64| {
            let (mut judge, id) = (TimeoutJudge::default(), CommandId::default());
            judge.paused(paused, 7_000_000);
            judge.given_up(4_000_000, id);
            judge.proposed(appended_at, 3, id);
            judge.executed(id).is_ok()
        };
        assert_eq!(
            [is_accepted(3, 7_000_000), is_accepted(2, 7_000_000), is_accepted(3, 9_500_000)],
            [true, false, false]
        );
    }
}
