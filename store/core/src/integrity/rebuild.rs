//! Replaces a corrupt member's data with the leader's. The member requests a snapshot although its log has no gap, and
//! installs it normally. It keeps its id, term, vote and log position, so it forgets no vote. Restarting a voter with
//! an empty data directory instead could allow a second leader to be elected.

use super::CLUSTER_WIDE_ALARM_ID;
use crate::alarms::Alarms;
use crate::node::Status;
use crate::replica::Role;

/// Interval between attempts to transfer leadership or to disarm the alarm, in milliseconds.
const RETRY_MS: u64 = 2_000;

/// The member's next action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Request a snapshot from the leader. This step is repeated until one is installed.
    AskForSnapshot,
    /// Transfer leadership to another voter, if one has caught up.
    HandOver,
    /// Propose to disarm this member's CORRUPT alarm.
    TakeAlarmBack,
}

/// The member that would send the new data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leader {
    /// This member is the leader.
    This,
    /// Another member that is not known to be corrupt.
    Other,
    /// Another member whose CORRUPT alarm is also raised.
    Wrong,
}

impl Leader {
    /// The leader as this member sees it, from its status and the alarms.
    pub fn of(status: &Status, alarms: &Alarms) -> Leader {
        match status.role {
            Role::Leader => Leader::This,
            _ if alarms.is_corrupt(status.leader) => Leader::Wrong,
            _ => Leader::Other,
        }
    }

    /// Whether its data may replace another copy automatically. While it is unknown whose data is correct, an administrator must decide.
    pub fn is_trusted(self, alarms: &Alarms) -> bool {
        self != Leader::Wrong && !alarms.is_corrupt(CLUSTER_WIDE_ALARM_ID)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    Asked,
    /// The data has been replaced, but this member's CORRUPT alarm is not yet disarmed.
    Healed,
}

/// The progress of this member's rebuild.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Rebuild {
    phase: Phase,
    tried_ms: Option<u64>,
}

impl Rebuild {
    /// Starts a rebuild that was requested, for example by `quoratectl member rebuild`.
    pub fn ask(&mut self) {
        *self = Rebuild { phase: Phase::Asked, tried_ms: None };
    }

    /// Whether no rebuild is in progress.
    pub fn is_idle(&self) -> bool {
        self.phase == Phase::Idle
    }

    /// Records that a snapshot was installed. Returns whether it completes a requested rebuild.
    pub fn installed(&mut self) -> bool {
        let asked = self.phase == Phase::Asked;
        if asked {
            *self = Rebuild { phase: Phase::Healed, tried_ms: None };
        }
        asked
    }

    /// Returns the next step for a member that has detected corruption (`corruption_detected`) or whose CORRUPT alarm is raised
    /// (`corrupt`). A corrupt leader transfers leadership automatically, because it would otherwise send its corrupt
    /// data to others in snapshots. It cannot be rebuilt while it is the leader.
    pub fn step(&mut self, now_ms: u64, leader: Leader, corruption_detected: bool, corrupt: bool) -> Option<Step> {
        if self.phase == Phase::Healed && (corruption_detected || !corrupt) {
            *self = Rebuild::default();
        }
        let step = match (self.phase, leader) {
            (Phase::Asked, Leader::Other) => return Some(Step::AskForSnapshot),
            (Phase::Asked, Leader::This) => Step::HandOver,
            (Phase::Idle, Leader::This) if corruption_detected || corrupt => Step::HandOver,
            (Phase::Healed, _) => Step::TakeAlarmBack,
            (Phase::Idle, _) | (Phase::Asked, Leader::Wrong) => return None,
        };
        let due = self.tried_ms.is_none_or(|at| now_ms >= at + RETRY_MS);
        if due {
            self.tried_ms = Some(now_ms);
        }
        due.then_some(step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_requests_a_snapshot_until_one_is_installed_and_then_disarms_its_alarm() {
        let mut rebuild = Rebuild::default();
        assert_eq!(rebuild.step(0, Leader::Other, true, true), None, "no rebuild was requested");
        assert!(!rebuild.installed(), "an ordinary snapshot for a lagging member");
        rebuild.ask();
        assert_eq!(rebuild.step(0, Leader::Wrong, true, true), None, "the leader's data is corrupt too");
        assert_eq!([1, 2].map(|at| rebuild.step(at, Leader::Other, true, true)), [Some(Step::AskForSnapshot); 2]);
        assert!(rebuild.installed() && !rebuild.is_idle());
        let steps = [10, 2_009, 2_010].map(|at| rebuild.step(at, Leader::Other, false, true));
        assert_eq!(steps, [Some(Step::TakeAlarmBack), None, Some(Step::TakeAlarmBack)]);
        assert_eq!((rebuild.step(2_020, Leader::Other, false, false), rebuild), (None, Rebuild::default()));
    }

    #[test]
    fn corruption_after_a_rebuild_keeps_the_alarm() {
        let mut rebuild = Rebuild::default();
        rebuild.ask();
        assert!(rebuild.installed());
        assert_eq!((rebuild.step(0, Leader::Other, true, true), rebuild), (None, Rebuild::default()));
    }

    #[test]
    fn a_leader_transfers_leadership_when_a_rebuild_is_requested_or_it_is_corrupt() {
        let mut rebuild = Rebuild::default();
        assert_eq!(rebuild.step(0, Leader::This, false, false), None);
        let steps = [0, 1_999, 2_000].map(|at| rebuild.step(at, Leader::This, false, true));
        assert_eq!(steps, [Some(Step::HandOver), None, Some(Step::HandOver)]);
        rebuild.ask();
        assert_eq!(rebuild.step(2_001, Leader::This, false, false), Some(Step::HandOver));
        assert_eq!(rebuild.step(2_002, Leader::Other, false, false), Some(Step::AskForSnapshot));
    }
}
