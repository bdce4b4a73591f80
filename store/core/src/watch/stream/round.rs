//! Schedules lagging watchers in rounds over the history. A round starts at the lowest revision that any of them needs,
//! and only moves forward. A later watcher joins if the round has not yet reached its revision; otherwise it waits for
//! the next round, which all waiting watchers share. A new watcher therefore never delays those that are already
//! catching up by restarting them.

use super::Stream;
use crate::watch::range::KeyRange;

/// The current round. The default is a finished one.
#[derive(Debug, Default)]
pub(super) struct Round {
    /// The first revision that it has not delivered. Watchers that need an earlier one wait for the next round.
    next: i64,
    /// No chunk of this round starts above this revision.
    last: i64,
}

impl Round {
    /// Whether a lagging watcher that needs the events from `next` on takes part.
    pub fn serves(&self, next: i64) -> bool {
        next >= self.next
    }

    /// Records that everything up to this revision was delivered to the round's watchers.
    pub fn advance(&mut self, through: i64) {
        self.next = self.next.max(through + 1);
    }
}

impl Stream {
    /// The first revision that `deliver_lagging` needs next. Starts a new round if the current one has finished.
    pub fn lagging(&mut self) -> Option<i64> {
        let under_way = self.lowest_from(self.round.next).filter(|first| *first <= self.round.last);
        if under_way.is_some() {
            return under_way;
        }
        let first = self.lowest_from(0)?;
        // A round ends when its watchers are live. If writes outpace it, it ends at twice the current distance, because
        // other watchers may be waiting for the next round.
        let distance = (self.target - first).max(0);
        self.round = Round { next: first, last: first + 2 * distance };
        Some(first)
    }

    /// Serves the lagging watchers that need nothing before this revision, ahead of the current round, which has not
    /// reached it yet. `deliver` gets the first revision that they need. `None` if there are no such watchers.
    pub(in crate::watch) fn ahead_of_round<T>(
        &mut self,
        revision: i64,
        deliver: impl FnOnce(&mut Stream, i64) -> Option<T>,
    ) -> Option<T> {
        let first = self.lowest_from(revision)?;
        let round = std::mem::replace(&mut self.round, Round { next: first, last: first });
        let delivered = deliver(self, first);
        self.round = round;
        delivered
    }

    /// The lowest revision from this one on that a lagging watcher needs next.
    fn lowest_from(&self, revision: i64) -> Option<i64> {
        let needed = self.lagging_slots.iter().map(|slot| self.watchers.get(*slot).next);
        needed.filter(|next| *next >= revision).min()
    }

    /// From now on the watcher of this slot lags.
    pub(super) fn lag(&mut self, slot: u32, range: &KeyRange) {
        if self.lagging_slots.is_empty() {
            self.round = Round::default();
        }
        self.lagging.insert(range, slot);
        self.lagging_slots.insert(slot);
    }
}
