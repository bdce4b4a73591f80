//! What a member does when its disk is full or does not answer, or when its database is damaged. A leader hands leadership over. A follower
//! whose log or database cannot grow drops the leader's appends, so that they do not pile up in memory; they are never acknowledged, so the
//! leader sends them again. If the other members go on without this one, it stops asking for entries, so that its leader does no useless
//! work.

use super::{Effect, Node};
use crate::log::MemberId;
use crate::replica::{Message, Role};

/// With a full disk, appends are dropped while so many syncs are outstanding.
const PERSISTS_FULL_MAX: usize = 64;
/// The same limit for a slow disk: as many appends as a leader sends without waiting for answers.
const PERSISTS_MAX: usize = 512;
/// Appends are dropped while so many bytes wait for the log, or so many committed bytes for the database.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// A leader proposes nothing while so many committed bytes or entries are not applied to its own database. This is far below the limit of
/// its followers, so that clients wait. It is also below the limit for a campaign, so that a follower that applies as fast can be elected.
const PROPOSED_BACKLOG_BYTES_MAX: usize = 16 << 20;
const PROPOSED_BACKLOG_ENTRIES_MAX: usize = 2_048;
/// A sync that takes so long counts as a stall. The others can still commit, but nothing that this member alone must store becomes durable,
/// such as a new term.
const STALL_ELECTION_TIMEOUTS: u64 = 1;
/// The same limit for a database that accepts no writes. It is longer, because a burst of writes makes the databases of all members wait
/// for flushes and compactions, and must not move leadership.
const STALL_APPLY_ELECTION_TIMEOUTS: u64 = 30;
/// If its disk stays full or stalled, a leader tries to hand over again after so many election timeouts. The other members may have had no
/// room either, and leadership must not go round in circles.
const AGAIN_ELECTION_TIMEOUTS: u64 = 10;
/// The same for a leader whose database is damaged. It is shorter, because such a leader expires no leases. Raft gives up an attempt after
/// one timeout.
const AGAIN_HALTED_ELECTION_TIMEOUTS: u64 = 2;

#[derive(Debug, Default)]
pub(super) struct Space {
    full: bool,
    /// The other members go on without this one, which has no room for their entries.
    pub left_behind: bool,
    /// See `Event::MayLead`.
    pub may_lead: bool,
    /// The last attempt to hand leadership over: its tick, and the chosen successor.
    handed_over: Option<(u64, MemberId)>,
}

impl Node {
    pub(super) fn disk_full(&mut self) {
        self.space.full = true;
        self.leave_lead_without_disk();
    }

    pub(super) fn disk_back(&mut self) {
        self.space = Space::default();
    }

    /// Hands leadership over if this member cannot store entries. Called at every tick, because such a member can also become leader later.
    pub(super) fn leave_lead_without_disk(&mut self) {
        let has_disk = (!self.space.full || self.space.may_lead) && !self.is_stalled() && !self.apply.is_halted();
        if has_disk || self.replica.role() != Role::Leader || self.replica.transferring_to().is_some() {
            return;
        }
        let timeouts = if self.apply.is_halted() { AGAIN_HALTED_ELECTION_TIMEOUTS } else { AGAIN_ELECTION_TIMEOUTS };
        let pause = timeouts * self.replica.election_ticks() as u64;
        if self.space.handed_over.is_some_and(|(tick, _)| self.ticks < tick + pause) {
            return;
        }
        if let Some(to) = self.replica.successor(self.space.handed_over.map(|(_, tried)| tried)) {
            self.space.handed_over = Some((self.ticks, to));
            self.replica.transfer_leader(to);
        }
    }

    /// Changes the answers to heartbeats so that they ask for no entries. Normally a leader reacts to each answer by sending what the
    /// follower lacks: entries that would be dropped here, or a snapshot that finds no room here and costs the leader as much space as a
    /// second database. The leader must still see that this follower is alive, because it needs it for a majority if another one fails.
    pub(super) fn ask_for_nothing_left_behind(&self, effects: &mut [Effect]) {
        if !self.space.left_behind {
            return;
        }
        for effect in effects {
            if let Effect::Send(message) = effect {
                message.ask_for_nothing();
            }
        }
    }

    /// Whether a sync, or a batch of the database, takes too long.
    fn is_stalled(&self) -> bool {
        let timeout = self.replica.election_ticks() as u64;
        let lasts = |since: Option<u64>, timeouts| since.is_some_and(|since| self.ticks >= since + timeouts * timeout);
        lasts(self.persists.waits_since(), STALL_ELECTION_TIMEOUTS)
            || lasts(self.apply.waits_since(), STALL_APPLY_ELECTION_TIMEOUTS)
    }

    /// Whether to accept a message. If there is no room for its entries it is dropped, as if it were lost on the network.
    pub(super) fn has_room_for(&self, message: &Message) -> bool {
        let is_stuck = self.space.full || self.apply.is_halted();
        let persists_max = if is_stuck { PERSISTS_FULL_MAX } else { PERSISTS_MAX };
        !message.has_entries()
            || (self.persists.outstanding() < persists_max
                && self.persists.outstanding_bytes() < BACKLOG_BYTES_MAX
                && self.apply.backlog().1 < BACKLOG_BYTES_MAX)
    }

    /// Whether this leader may propose more, because its database keeps up. A leader that cannot apply anything still leads for the others,
    /// whose databases keep up.
    pub(super) fn keeps_up(&self) -> bool {
        let (entries, bytes) = self.apply.backlog();
        let is_stuck = self.space.full || self.apply.is_halted();
        is_stuck || (entries < PROPOSED_BACKLOG_ENTRIES_MAX && bytes < PROPOSED_BACKLOG_BYTES_MAX)
    }
}
