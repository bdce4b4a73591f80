//! Finds the writes that were forwarded to a leader whose process has died, so that their clients need not wait for the request timeout.
//!
//! Once an entry of a later term is applied, all surviving entries of that leader are applied too, and their clients have their responses.
//! The others get the error that they would get at the timeout, which leaves the outcome unknown.

use quorate_core::log::{Entry, Index, MemberId, Term};

#[derive(Debug, Default)]
pub(super) struct Stranded {
    /// The last two leaders that writes were forwarded to, with their terms. An election may finish before this member notices the death.
    leaders: [Option<(MemberId, Term)>; 2],
    /// The term of the dead leader.
    lost: Option<Term>,
    /// The newest term that was dispatched to apply, and an index of that term.
    dispatched: (Term, Index),
}

impl Stranded {
    pub(super) fn forwarded(&mut self, leader: MemberId, term: Term) {
        if self.leaders[0] != Some((leader, term)) {
            self.leaders = [Some((leader, term)), self.leaders[0]];
        }
    }

    pub(super) fn peer_down(&mut self, id: MemberId) {
        self.lost =
            self.leaders.iter().flatten().find(|(leader, _)| *leader == id).map(|(_, term)| *term).max(self.lost);
    }

    pub(super) fn dispatched(&mut self, entries: &[Entry]) {
        if let Some(last) = entries.last().filter(|last| last.term > self.dispatched.0) {
            self.dispatched = (last.term, last.index);
        }
    }

    /// Whether the writes are stranded as soon as the dispatched entries are applied.
    pub(super) fn awaits_applied(&self) -> bool {
        self.lost.is_some_and(|term| term < self.dispatched.0)
    }

    /// The term whose forwarded writes are now stranded; returned once.
    pub(super) fn take(&mut self, applied: Index) -> Option<Term> {
        let is_due = self.awaits_applied() && applied >= self.dispatched.1;
        self.lost.take_if(|_| is_due)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::log::EntryKind;

    use super::*;

    #[test]
    fn writes_are_stranded_only_after_an_entry_of_a_later_term_is_applied() {
        let entry = |term, index| [Entry { term, index, kind: EntryKind::Normal, data: bytes::Bytes::new() }];
        let mut stranded = Stranded::default();
        stranded.forwarded(7, 2);
        stranded.peer_down(8);
        stranded.peer_down(7);
        stranded.dispatched(&entry(2, 10));
        assert_eq!(stranded.take(10), None, "a later leader may still commit them");
        stranded.dispatched(&entry(3, 12));
        assert_eq!([11, 12, 13].map(|applied| stranded.take(applied)), [None, Some(2), None]);
    }
}
