//! Decides whether a member may serve its data.

use super::CLUSTER_WIDE_ALARM_ID;
use crate::alarms::Alarms;
use crate::log::MemberId;

/// What is known about a member's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quarantine {
    /// The member has detected corruption, or its CORRUPT alarm is raised.
    pub is_corrupt: bool,
    /// It serves no data: it is corrupt, or members differ and no hash has a majority.
    pub is_active: bool,
}

impl Quarantine {
    #[inline]
    pub fn of(member: MemberId, corruption_detected: bool, alarms: &Alarms) -> Quarantine {
        let is_corrupt = corruption_detected || alarms.is_corrupt(member);
        Quarantine { is_corrupt, is_active: is_corrupt || alarms.is_corrupt(CLUSTER_WIDE_ALARM_ID) }
    }
}
