//! Dispatches committed entries to the state machine: in order, one batch at a time, and each membership change
//! separately.

use std::collections::VecDeque;

use super::{Effect, Node};
use crate::log::{ConfState, Entry, EntryKind, Index};
use crate::replica::{self, Departure, Role};

/// Maximum entries per batch. The rest wait for `Applied`, so that a long replay does not delay reads and responses.
const ENTRIES_PER_TURN_MAX: usize = 1_024;
/// Maximum bytes per batch; a larger entry is dispatched alone. Small batches allow pauses when the database is slow.
const BYTES_PER_TURN_MAX: usize = 1 << 20;
/// How long a leader delays applying the removal of other voters, so that the remaining voters learn of the commit
/// first. This matters only if the leader fails permanently at that moment; no data is lost without it.
const HOLD_ELECTION_TIMEOUTS: u64 = 2;

/// Invariant: applied ≤ handed ≤ `before`; `committed` follows `before` without gaps. `handed` equals `before`, except
/// during the installation of a snapshot that contains the entries between them.
#[derive(Debug)]
pub(super) struct Pipeline {
    committed: VecDeque<Entry>,
    committed_bytes: usize,
    /// The entry before the first of `committed`.
    before: Index,
    handed: Index,
    /// Bytes of the entries that are dispatched but not yet applied.
    handed_bytes: usize,
    /// The tick at which they were dispatched, or at which a part of them was last written.
    handed_at: u64,
    applied: Index,
    /// The membership change that is being applied.
    barrier: Option<Entry>,
    /// The membership change that is delayed (`Node::notify_of_departure`), and since which tick.
    held: Option<(Index, u64)>,
    /// The database is corrupt: no entries are dispatched until a snapshot replaces it.
    pub(super) halted: bool,
    /// The index of the last snapshot that replaced only the database. Raft may still return entries up to it.
    replaced: Index,
}

impl Pipeline {
    pub fn new(applied: Index) -> Pipeline {
        let committed = VecDeque::new();
        Pipeline {
            committed,
            committed_bytes: 0,
            before: applied,
            handed: applied,
            handed_bytes: 0,
            handed_at: 0,
            applied,
            barrier: None,
            held: None,
            halted: false,
            replaced: 0,
        }
    }

    pub fn applied(&self) -> Index {
        self.applied
    }

    pub fn dispatched(&self) -> Index {
        self.handed
    }

    pub fn is_halted(&self) -> bool {
        self.halted
    }

    /// Requeues the last dispatched batch, which could not be applied and changed nothing.
    fn halt(&mut self, entries: Vec<Entry>) {
        let first = entries.first().map(|entry| entry.index);
        let last = entries.last().map(|entry| entry.index);
        assert_eq!(
            (first, last),
            (Some(self.applied + 1), Some(self.handed)),
            "the whole dispatched batch must be returned"
        );
        for entry in entries.into_iter().rev() {
            self.committed_bytes += entry.data.len();
            self.committed.push_front(entry);
        }
        (self.before, self.handed) = (self.applied, self.applied);
        self.barrier = None;
        self.halted = true;
    }

    /// Discards the last dispatched batch: it was not applied, and the snapshot being installed contains it.
    fn forget_handed(&mut self) {
        self.handed = self.applied;
        self.barrier = None;
    }

    /// A snapshot at `index` replaces all entries that are not yet dispatched.
    pub fn go_on_behind(&mut self, index: Index) {
        self.committed.clear();
        (self.committed_bytes, self.before) = (0, index);
    }

    /// A snapshot at `index` replaces the entries up to it, but not the later ones.
    pub fn skip_to(&mut self, index: Index) {
        self.committed.retain(|entry| entry.index > index);
        self.committed_bytes = self.committed.iter().map(|entry| entry.data.len()).sum();
        (self.before, self.replaced) = (index, index);
    }

    /// Records that part of a large request was written. All members have the same work, so the delay does not indicate
    /// a slow disk.
    pub fn goes_on(&mut self, tick: u64) {
        self.handed_at = tick;
    }

    /// The tick since which the database has made no progress on the dispatched entries; `None` if there are none.
    pub fn waits_since(&self) -> Option<u64> {
        (self.handed > self.applied).then_some(self.handed_at)
    }

    /// Committed entries that are not applied: their number, and their bytes.
    pub fn backlog(&self) -> (usize, usize) {
        let handed = usize::try_from(self.handed - self.applied).unwrap_or(usize::MAX);
        let handed_bytes = if handed > 0 { self.handed_bytes } else { 0 };
        (self.committed.len() + handed, self.committed_bytes + handed_bytes)
    }

    pub fn push(&mut self, entries: Vec<Entry>) {
        for entry in entries.into_iter().filter(|entry| entry.index > self.replaced) {
            let last = self.committed.back().map_or(self.before, |last| last.index);
            assert_eq!(entry.index, last + 1, "committed entries come in order, each once");
            self.committed_bytes += entry.data.len();
            self.committed.push_back(entry);
        }
    }

    /// Whether all dispatched entries are applied, so that more can be dispatched.
    fn is_idle(&self) -> bool {
        self.handed == self.applied && self.barrier.is_none() && !self.halted
    }

    /// The next entry, if it is a membership change and the pipeline is idle.
    fn next_change(&self) -> Option<&Entry> {
        self.committed.front().filter(|entry| self.is_idle() && entry.kind == EntryKind::Membership)
    }

    /// The number of normal entries that can be dispatched together; 0 if a membership change is next.
    fn next_batch(&self) -> usize {
        let mut bytes = 0;
        let fits_batch = |entry: &&Entry| {
            let is_first = bytes == 0;
            bytes += entry.data.len();
            entry.kind == EntryKind::Normal && (is_first || bytes <= BYTES_PER_TURN_MAX)
        };
        self.committed.iter().take(ENTRIES_PER_TURN_MAX).take_while(fits_batch).count()
    }

    /// Removes the next `count` entries for dispatch at this tick.
    fn hand_over(&mut self, count: usize, tick: u64) -> Vec<Entry> {
        let entries: Vec<Entry> = self.committed.drain(..count).collect();
        self.before += count as u64;
        (self.handed, self.handed_at) = (self.before, tick);
        self.handed_bytes = entries.iter().map(|entry| entry.data.len()).sum();
        self.committed_bytes -= self.handed_bytes;
        entries
    }

    /// The database was replaced by the snapshot at `index`.
    pub fn restart_at(&mut self, index: Index) {
        assert!(
            index >= self.applied,
            "a snapshot at {index} must not be older than the applied index {}",
            self.applied
        );
        assert!(self.barrier.is_none() && self.handed == self.applied, "no snapshot is installed during apply");
        self.handed = index;
        self.applied = index;
        self.halted = false;
    }
}

impl Node {
    /// Whether anything may be waiting for `Event::Applied`. If not, the caller may defer that event until it has
    /// another one.
    pub fn awaits_applied(&self) -> bool {
        self.replica.commit() > self.apply.handed
            || !self.proposals.is_empty()
            || !self.forwarded.is_empty()
            || self.in_flight.awaits_applied()
            || self.replica.is_joint()
    }

    /// Dispatches the next batch. Does nothing while a snapshot is awaited or installed, because the entries would be
    /// applied to the database that it replaces.
    pub(super) fn hand_to_apply(&mut self, effects: &mut Vec<Effect>) {
        if self.replica.is_installing()
            || self.replica.awaits_database()
            || !self.apply.is_idle()
            || self.apply.committed.is_empty()
        {
            return;
        }
        let count = self.apply.next_batch();
        if count > 0 {
            effects.push(Effect::Apply(self.apply.hand_over(count, self.ticks)));
        } else if self.may_apply_change()
            && let Some(entry) = self.apply.hand_over(1, self.ticks).pop()
        {
            self.apply.held = None;
            self.apply.barrier = Some(entry.clone());
            let payload = replica::change_payload(&entry.data).expect("raft read this change when it was proposed");
            effects.push(Effect::ApplyChange { entry, payload });
        }
    }

    /// Announces the commit of the next change to the voters that it removes, as soon as that is safe. Returns whether
    /// raft has messages to send.
    pub(super) fn notify_of_departure(&mut self) -> bool {
        let Some(departure) = self.next_departure() else { return false };
        if self.replica.role() != Role::Leader
            || self.replica.announces(departure.index)
            || self.persists.change_commits()
        {
            return false;
        }
        let since = match self.apply.held {
            Some((index, since)) if index == departure.index => since,
            _ => self.ticks,
        };
        self.apply.held = Some((departure.index, since));
        let hold_ticks = HOLD_ELECTION_TIMEOUTS * self.replica.election_ticks() as u64;
        let overdue = self.ticks >= since + hold_ticks && !departure.leaving.contains(&self.replica.id());
        if !overdue && !self.replica.is_known(&departure) {
            return false;
        }
        self.replica.announce(departure.index);
        true
    }

    fn next_departure(&self) -> Option<Departure> {
        self.apply.next_change().and_then(|entry| self.replica.departure(entry))
    }

    /// Whether the next membership change may be applied. Its commit must be durable. If it removes voters
    /// (`replica/departure.rs`), a leader must have notified them, and a removed voter must have been notified by a
    /// leader.
    ///
    /// A removed voter may never be notified: a majority of the remaining voters may be down, or may have applied the
    /// change and reject its messages. It then keeps voting, but never leads again. Its process exits when a peer
    /// rejects it as removed, or must be stopped manually.
    fn may_apply_change(&self) -> bool {
        if self.persists.change_commits() {
            return false;
        }
        let Some(departure) = self.next_departure() else { return true };
        if self.replica.role() == Role::Leader {
            return self.replica.announces(departure.index);
        }
        !departure.leaving.contains(&self.replica.id()) || self.replica.heard_commit() >= departure.index
    }

    /// Halts apply. The member still stores the log and votes, and leads only if no other member can.
    pub(super) fn cannot_apply(&mut self, entries: Vec<Entry>) {
        if self.replica.is_installing() {
            return self.apply.forget_handed();
        }
        self.apply.halt(entries);
        self.replica.set_halted(true);
        self.transfer_leadership_if_disk_unusable();
    }

    pub(super) fn applied(&mut self, index: Index) {
        assert_eq!(index, self.apply.handed, "apply must report the last dispatched index");
        assert!(self.apply.barrier.is_none(), "a membership change must be reported with ChangeApplied");
        self.reach(index);
    }

    fn reach(&mut self, index: Index) {
        self.apply.applied = index;
        self.flush.applied(self.apply.handed_bytes);
        self.replica.applied(index);
    }

    /// Handles the state machine's decision on a membership change, and updates raft's configuration to match.
    pub(super) fn change_applied(&mut self, index: Index, accepted: Option<ConfState>) {
        let entry = self.apply.barrier.take().expect("a membership change was dispatched");
        assert_eq!(entry.index, index, "the applied change must be the dispatched one");
        // Raft may have accepted a snapshot with a later configuration while the change was being applied.
        if let Some(expected) = accepted.filter(|_| !self.replica.is_installing()) {
            let raft = self.replica.apply_change(&entry);
            assert_eq!(raft, expected, "raft and the membership table agree on the configuration");
        }
        self.reach(index);
    }
}
