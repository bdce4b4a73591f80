//! The order in which lagging watchers are served: in rounds over the history. A round begins at the lowest revision that any of them needs,
//! and only moves up. A watcher that comes later takes part if the round has yet to reach its revision. Otherwise it waits for the next round,
//! which all who wait share. So a newcomer never sets back those that are under way.

use super::Stream;
use crate::watch::range::KeyRange;

/// The present round. The default is one that is over.
#[derive(Debug, Default)]
pub(super) struct Round {
    /// The first revision that it has not delivered. Watchers that need an earlier one wait for the next round.
    next: i64,
    /// No chunk of it begins above this revision.
    last: i64,
}

impl Round {
    /// Whether a lagging watcher that needs the events from `next` on takes part.
    pub fn serves(&self, next: i64) -> bool {
        next >= self.next
    }

    /// Everything up to this revision was delivered to those who take part.
    pub fn advance(&mut self, through: i64) {
        self.next = self.next.max(through + 1);
    }
}

impl Stream {
    /// The first revision that `deliver_lagging` needs next. Begins a new round if the present one is over.
    pub fn lagging(&mut self) -> Option<i64> {
        let under_way = self.lowest_from(self.round.next).filter(|first| *first <= self.round.last);
        if under_way.is_some() {
            return under_way;
        }
        let first = self.lowest_from(0)?;
        // A round ends when its watchers are live. If writes are faster than that, it ends at twice the present distance, because others may wait
        // for the next one.
        let distance = (self.target - first).max(0);
        self.round = Round { next: first, last: first + 2 * distance };
        Some(first)
    }

    /// Serves the lagging watchers that need nothing before this revision, apart from the present round, which has yet to reach it. `deliver` gets the first
    /// revision that they need. `None` if there are no such watchers.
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
