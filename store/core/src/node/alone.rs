//! Lets the only member of a cluster confirm linearizable reads locally, without a ReadIndex round and without waiting
//! for the driver thread.
//!
//! Invariant: every acknowledged write is applied here. While the member is alone, it acknowledges each write itself,
//! after applying it. Older entries, from other members or from before a restart, are committed once the member has
//! committed an entry of its term while alone; it confirms reads locally only after applying all of them. Another
//! member can lead or apply entries only after a message from this one, and the server disables local reads before it
//! performs the effects of the turn that sends such a message.

use super::Node;
use crate::log::{Index, Term};

/// The point since which this member has been alone.
#[derive(Debug, Clone, Copy)]
pub(super) struct Alone {
    term: Term,
    /// The commit index at that time.
    committed: Index,
}

impl Node {
    /// Records whether the member is alone. Called at the end of a turn.
    pub(super) fn update_alone(&mut self) {
        let is_alone = !self.fenced && self.replica.is_alone() && self.replica.leads_with_commit();
        let term = self.replica.term();
        let before = self.alone.filter(|alone| alone.term == term);
        self.alone = is_alone.then(|| before.unwrap_or(Alone { term, committed: self.replica.commit() }));
    }

    /// The value of `Status::alone`.
    pub(super) fn alone(&self) -> Term {
        let alone = self.alone.filter(|alone| !self.fenced && self.apply.applied() >= alone.committed);
        alone.map_or(0, |alone| alone.term)
    }
}
