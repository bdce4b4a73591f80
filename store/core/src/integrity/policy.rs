//! Decides whether a member repairs itself. One that does not raises its CORRUPT alarm, or fails to start.

use super::{Leader, Step};
use crate::alarms::Alarms;
use crate::feature;
use crate::log::MemberId;
use crate::membership::Membership;
use crate::replica::DatabaseState;

/// The repairs that a member's cluster allows. By default, none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RepairPolicy {
    /// Its small files can be restored from their local copies, which earlier versions do not update.
    pub metadata: bool,
    /// Another voter has a copy of the database.
    pub database: bool,
    /// The other voters can commit a barrier without this member.
    pub log: bool,
}

impl RepairPolicy {
    pub fn of(member: MemberId, feature_level: u32, membership: &Membership) -> RepairPolicy {
        if feature_level < feature::SELF_REPAIR {
            return RepairPolicy::default();
        }
        let database = membership.voter_ids().any(|id| id != member);
        RepairPolicy { metadata: true, database, log: RepairPolicy::has_quorum_without(member, membership) }
    }

    pub fn has_quorum_without(member: MemberId, membership: &Membership) -> bool {
        2 * membership.voter_ids().filter(|id| *id != member).count() > membership.voters()
    }
}

/// What decides whether a member's database is replaced now.
#[derive(Debug, Clone, Copy)]
pub struct RepairInputs<'a> {
    pub corruption_detected: bool,
    /// The flag, the policy and the rate limit allow a repair.
    pub is_allowed: bool,
    /// The current step of a requested rebuild.
    pub rebuild: Option<Step>,
    pub feature_level: u32,
    pub leader: Leader,
    pub alarms: &'a Alarms,
}

impl RepairInputs<'_> {
    pub fn database_state(&self) -> DatabaseState {
        let has_source = self.leader.is_trusted(self.alarms);
        match self.corruption_detected {
            _ if self.rebuild == Some(Step::AskForSnapshot) && self.feature_level >= feature::SELF_REPAIR => {
                DatabaseState::AwaitingSnapshot
            }
            true if self.is_allowed && has_source => DatabaseState::AwaitingSnapshot,
            true => DatabaseState::Corrupt,
            false => DatabaseState::Intact,
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::etcdserverpb::AlarmType;

    use super::*;
    use crate::integrity::CLUSTER_WIDE_ALARM_ID;
    use crate::membership::Member;

    #[test]
    fn a_database_needs_another_voter_and_a_log_needs_a_quorum_of_others() {
        let allowed = |member, level, voters| {
            let membership = Membership::seeded((1..=voters).map(|id| Member { id, ..Member::default() }));
            let policy = RepairPolicy::of(member, level, &membership);
            (policy.database, policy.log)
        };
        assert_eq!(
            [1, 2, 3].map(|voters| allowed(1, feature::SELF_REPAIR, voters)),
            [(false, false), (true, false), (true, true)]
        );
        assert_eq!(allowed(9, feature::SELF_REPAIR, 1), (true, true), "a learner");
        assert_eq!(allowed(1, feature::SELF_REPAIR - 1, 3), (false, false));
    }

    #[test]
    fn only_a_rebuild_replaces_a_database_while_no_hash_has_a_majority() {
        let (alarms, feature_level) = (&Alarms::default(), feature::SELF_REPAIR);
        let inputs = RepairInputs {
            corruption_detected: true,
            is_allowed: true,
            rebuild: None,
            feature_level,
            leader: Leader::Other,
            alarms,
        };
        assert_eq!(inputs.database_state(), DatabaseState::AwaitingSnapshot);
        assert_eq!(RepairInputs { leader: Leader::Wrong, ..inputs }.database_state(), DatabaseState::Corrupt);
        let alarms = &Alarms { raised: [(AlarmType::Corrupt.into(), CLUSTER_WIDE_ALARM_ID)].into() };
        assert_eq!(RepairInputs { alarms, ..inputs }.database_state(), DatabaseState::Corrupt);
        let rebuild = Some(Step::AskForSnapshot);
        assert_eq!(RepairInputs { alarms, rebuild, ..inputs }.database_state(), DatabaseState::AwaitingSnapshot);
    }
}
