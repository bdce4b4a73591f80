//! A member's reaction to a full or stalled disk, or a corrupt database. A leader transfers leadership. A follower
//! whose log or database cannot grow drops the leader's appends so that they do not accumulate in memory; they are
//! never acknowledged, so the leader resends them. If the other members continue without this one, it stops requesting
//! entries, to spare its leader useless work.

use super::{Effect, Node};
use crate::log::MemberId;
use crate::replica::{Message, Role};

/// With a full disk, appends are dropped while this many syncs are outstanding.
const PERSISTS_FULL_MAX: usize = 64;
/// The same limit for a slow disk: the number of appends that a leader may have in flight.
const PERSISTS_MAX: usize = 512;
/// Appends are dropped while this many bytes wait for the log, or this many committed bytes wait for the database.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// Backpressure: a leader proposes nothing while this many committed bytes or entries are unapplied locally. This is
/// far below the followers' limit, so that clients wait instead. It is also below the limit for campaigning, so that a
/// follower that applies equally fast can be elected.
const PROPOSED_BACKLOG_BYTES_MAX: usize = 16 << 20;
const PROPOSED_BACKLOG_ENTRIES_MAX: usize = 2_048;
/// A sync that takes this long counts as a stall. The others can still commit, but nothing that only this member can
/// persist, such as a new term, becomes durable.
const STALL_ELECTION_TIMEOUTS: u64 = 1;
/// The same limit for a database that accepts no writes. It is longer, because a write burst stalls all members'
/// databases on flushes and RocksDB compactions, and must not move leadership.
const STALL_APPLY_ELECTION_TIMEOUTS: u64 = 30;
/// If its disk stays full or stalled, a leader retries the transfer after this many election timeouts. The other
/// members may be out of space too, and leadership must not keep rotating.
const RETRY_ELECTION_TIMEOUTS: u64 = 10;
/// The same for a leader whose database is corrupt. It is shorter, because such a leader expires no leases. Raft aborts
/// a transfer after one election timeout.
const RETRY_HALTED_ELECTION_TIMEOUTS: u64 = 2;

#[derive(Debug, Default)]
pub(super) struct Space {
    full: bool,
    /// The other members are continuing without this one, which has no space for their entries.
    pub left_behind: bool,
    /// See `Event::MayLead`.
    pub may_lead: bool,
    /// The last attempt to transfer leadership: its tick and its target.
    last_transfer: Option<(u64, MemberId)>,
}

impl Space {
    pub fn is_full(&self) -> bool {
        self.full
    }
}

impl Node {
    pub(super) fn disk_full(&mut self) {
        self.space.full = true;
        self.transfer_leadership_if_disk_unusable();
    }

    pub(super) fn disk_back(&mut self) {
        self.space = Space::default();
    }

    /// Whether this member can store and apply entries, as a leader must.
    pub(super) fn has_usable_disk(&self) -> bool {
        (!self.space.full || self.space.may_lead) && !self.is_disk_stalled() && !self.is_corrupt()
    }

    fn is_corrupt(&self) -> bool {
        self.apply.is_halted() || !self.replica.is_intact()
    }

    /// Transfers leadership if this member cannot store entries. Called at every tick, because such a member can still
    /// be elected later. Returns the target.
    pub(super) fn transfer_leadership_if_disk_unusable(&mut self) -> Option<MemberId> {
        if self.has_usable_disk() || self.replica.role() != Role::Leader || self.replica.transferring_to().is_some() {
            return None;
        }
        // An election that cannot finish would end reads and lease renewals too.
        if self.is_log_stalled() && !self.space.full && !self.health.others_can_elect(&self.replica.conf_state().voters)
        {
            return None;
        }
        let timeouts = if self.is_corrupt() { RETRY_HALTED_ELECTION_TIMEOUTS } else { RETRY_ELECTION_TIMEOUTS };
        let pause = timeouts * self.replica.election_ticks() as u64;
        if self.space.last_transfer.is_some_and(|(tick, _)| self.ticks < tick + pause) {
            return None;
        }
        let tried = self.space.last_transfer.map(|(_, tried)| tried);
        let to = self.replica.successor_preferring(&self.health.successors(), tried)?;
        self.space.last_transfer = Some((self.ticks, to));
        self.replica.transfer_leader(to);
        Some(to)
    }

    /// Changes heartbeat responses so that they request no entries. Normally a leader reacts to each response by
    /// sending what the follower lacks: entries that would be dropped here, or a snapshot that does not fit here and
    /// costs the leader as much space as a second database. The leader must still see that this follower is alive,
    /// because it needs it for a majority if another member fails.
    pub(super) fn suppress_catch_up_if_left_behind(&self, effects: &mut [Effect]) {
        if !self.space.left_behind {
            return;
        }
        for effect in effects {
            if let Effect::Send(message) = effect {
                message.ask_for_nothing();
            }
        }
    }

    /// Whether a log sync or an apply batch is taking too long.
    fn is_disk_stalled(&self) -> bool {
        self.is_log_stalled()
            || self.has_lasted(self.apply.waits_since(), STALL_APPLY_ELECTION_TIMEOUTS)
            || self.health.is_stalled()
    }

    pub(super) fn is_log_stalled(&self) -> bool {
        self.has_lasted(self.persists.waits_since(), STALL_ELECTION_TIMEOUTS)
    }

    fn has_lasted(&self, since: Option<u64>, election_timeouts: u64) -> bool {
        since.is_some_and(|since| self.ticks >= since + election_timeouts * self.replica.election_ticks() as u64)
    }

    /// Whether to accept a message. If its entries exceed the backlog limits, it is dropped as if it were lost on the
    /// network.
    pub(super) fn has_capacity_for(&self, message: &Message) -> bool {
        !message.has_entries() || (self.log_has_capacity() && self.apply.backlog().1 < BACKLOG_BYTES_MAX)
    }

    pub(super) fn log_has_capacity(&self) -> bool {
        let is_stuck = self.space.full || self.apply.is_halted();
        let persists_max = if is_stuck { PERSISTS_FULL_MAX } else { PERSISTS_MAX };
        self.persists.outstanding() < persists_max && self.persists.outstanding_bytes() < BACKLOG_BYTES_MAX
    }

    /// Whether this leader may propose more, because its database keeps up. A leader that cannot apply anything still
    /// proposes for the other members, whose databases keep up.
    pub(super) fn keeps_up(&self) -> bool {
        let (entries, bytes) = self.apply.backlog();
        let is_stuck = self.space.full || self.apply.is_halted();
        is_stuck || (entries < PROPOSED_BACKLOG_ENTRIES_MAX && bytes < PROPOSED_BACKLOG_BYTES_MAX)
    }
}
