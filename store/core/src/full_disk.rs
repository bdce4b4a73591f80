//! Decides what a member with a full disk does: whether it leads, follows, and raises or disarms its NOSPACE alarm.
//! `membership::PeerSpacePoll` finds out whether the others can continue without it.

use std::time::Duration;

use crate::node::Status;

/// Time between two polls of the other voters.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a member waits before it proposes again to disarm its alarm.
pub const DISARM_RETRY: Duration = Duration::from_secs(5);

/// Whether the member polls the others. If not, it discards their responses, and raises no alarm: without a leader the
/// proposal would wait in a queue, and stop the writes of all members when this one reaches them again.
pub fn may_poll(status: &Status) -> bool {
    status.leader != 0
}

/// Whether entries are waiting for free space.
pub fn is_stuck(log_waits: bool, database_is_stalled: bool, status: &Status) -> bool {
    log_waits || (database_is_stalled && status.commit > status.applied)
}

/// Whether the member rejects requests that need more space.
pub fn rejects_growth(is_stuck: bool, database_lacks_space: bool, others_continue: Option<bool>) -> bool {
    is_stuck || others_continue.map_or(database_lacks_space, |others_continue| !others_continue)
}

/// Whether the member may lead despite its disk. `needs_alarm` says that no majority has free space; `None` = unknown.
/// Every new leader resets all leases to their full TTL, so none would expire if leadership rotated among full members.
pub fn may_lead(before: bool, is_stuck: bool, needs_alarm: Option<bool>) -> bool {
    needs_alarm.unwrap_or(before) && !is_stuck
}

/// Whether the others continue without the member. It stays behind when their disks fill up too, because it still lacks
/// their entries.
pub fn is_left_behind(before: bool, is_stuck: bool, others_continue: Option<bool>) -> bool {
    is_stuck && (before || others_continue == Some(true))
}

/// What a member knows about its own NOSPACE alarm.
#[derive(Debug, Clone, Copy)]
pub struct OwnAlarm {
    pub is_stuck: bool,
    /// It is raised in the member's applied state.
    pub is_applied: bool,
    /// Another voter reports it as raised.
    pub is_reported: bool,
    /// A proposal of this process may still take effect.
    pub is_in_flight: bool,
}

impl OwnAlarm {
    /// A member that cannot apply entries does not see its alarm, so it relies on the others.
    fn is_raised(self) -> bool {
        if self.is_stuck { self.is_reported } else { self.is_applied }
    }

    /// Whether to propose an alarm that is needed. After a restart the log may hold one that cannot be applied until
    /// space is freed, so it is proposed again. One that this process proposed is not repeated.
    pub fn should_raise(self) -> bool {
        (self.is_stuck && !self.is_in_flight) || !self.is_raised()
    }

    /// Whether to disarm an alarm that the disk no longer needs. One in flight is disarmed too: once that has succeeded,
    /// it can no longer take effect. It stays while the database is over its quota, because the next write would raise it
    /// again.
    pub fn should_disarm(self, size_in_use_bytes: u64, quota_bytes: Option<u64>) -> bool {
        (self.is_raised() || self.is_in_flight) && quota_bytes.is_none_or(|quota| size_in_use_bytes < quota)
    }
}
