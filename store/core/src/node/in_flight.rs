//! This member's commands that have left its queue and are not committed yet. After a leader change, it decides which of them can never
//! commit, so that no client waits for its timeout.
//!
//! A command is appended only in the term that it was sent to, and terms never decrease in the log. It is therefore lost if this member
//! sees every committed entry up to one of a later term, and none contains it. Below feature level 14 that proves nothing, because an
//! earlier version passes queued commands on to the next leader.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::command::{self, CommandId};
use crate::log::{Entry, EntryKind, Index, MemberId, Term};

/// Limit of the commands that are kept to be proposed again. Those above it fail instead. At 10,000 writes a second of 1 KiB, it covers
/// most of an election timeout.
const KEPT_BYTES_MAX: usize = 8 << 20;

/// One command's way to a leader.
#[derive(Debug)]
pub(super) struct Attempt {
    pub leader: MemberId,
    pub term: Term,
    /// The client's deadline on the queue's clock.
    pub until_ms: u64,
    /// An earlier attempt was lost. Its rejection may still arrive, and cannot be distinguished from a rejection of this one.
    pub is_repeated: bool,
}

#[derive(Debug)]
struct Tracked {
    attempt: Attempt,
    /// `None` if the command cannot be proposed again.
    data: Option<Bytes>,
    /// Its leader is down, or passes no command on.
    ends_with_term: bool,
}

/// What has become of a command whose term has ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It can never commit, and must be proposed again.
    Lost { data: Bytes, until_ms: u64 },
    /// This member will not learn its outcome.
    Unknown,
}

#[derive(Debug, Default)]
pub(super) struct InFlight {
    commands: BTreeMap<CommandId, Tracked>,
    kept_bytes: usize,
    /// The newest committed term, and the first entry of it that this process has seen.
    committed: (Term, Index),
    /// Some commands may be of an earlier term than that.
    has_ended_terms: bool,
    /// The applied feature level binds each command to its term.
    pub binds_terms: bool,
}

impl InFlight {
    pub fn insert(&mut self, id: CommandId, data: &Bytes, attempt: Attempt) {
        self.remove(id);
        let data = (self.binds_terms && self.kept_bytes + data.len() <= KEPT_BYTES_MAX).then(|| data.clone());
        self.kept_bytes += data.as_ref().map_or(0, Bytes::len);
        self.commands.insert(id, Tracked { attempt, data, ends_with_term: self.binds_terms });
    }

    pub fn remove(&mut self, id: CommandId) -> Option<Attempt> {
        let tracked = self.commands.remove(&id)?;
        self.kept_bytes -= tracked.data.map_or(0, |data| data.len());
        Some(tracked.attempt)
    }

    /// Removes a command that a leader has rejected. `None` if the rejection may not be about the current attempt.
    pub fn reject(&mut self, id: CommandId) -> Option<Attempt> {
        self.commands.get(&id).filter(|tracked| !tracked.attempt.is_repeated)?;
        self.remove(id)
    }

    /// Forgets the commands whose clients have timed out.
    pub fn expire(&mut self, now_ms: u64) {
        for (_, tracked) in self.commands.extract_if(.., |_, tracked| tracked.attempt.until_ms <= now_ms) {
            self.kept_bytes -= tracked.data.map_or(0, |data| data.len());
        }
    }

    /// Invariant: every committed entry is passed here, unless a snapshot was reported that contains it.
    pub fn commit(&mut self, entries: &[Entry]) {
        for entry in entries {
            if entry.kind == EntryKind::Normal && !self.commands.is_empty() {
                for id in command::ids(&entry.data) {
                    self.remove(id);
                }
            }
            self.reach(entry.term, entry.index);
        }
    }

    fn reach(&mut self, term: Term, index: Index) {
        if term > self.committed.0 {
            (self.committed, self.has_ended_terms) = ((term, index), !self.commands.is_empty());
        }
    }

    /// A snapshot that ends at this entry was accepted. It may contain the commands of this and earlier terms.
    pub fn hide_until(&mut self, term: Term, index: Index) {
        self.reach(term, index);
        for tracked in self.commands.values_mut().filter(|tracked| tracked.attempt.term <= term) {
            self.kept_bytes -= tracked.data.take().map_or(0, |data| data.len());
        }
    }

    pub fn leader_down(&mut self, id: MemberId) {
        for tracked in self.commands.values_mut().filter(|tracked| tracked.attempt.leader == id) {
            (tracked.ends_with_term, self.has_ended_terms) = (true, true);
        }
    }

    pub fn awaits_applied(&self) -> bool {
        self.has_ended_terms
    }

    /// Removes the commands of ended terms. It waits until the later term is applied, because a downgrade may precede that.
    pub fn take_ended(&mut self, applied: Index) -> Vec<(CommandId, Fate)> {
        let ((term, index), binds_terms) = (self.committed, self.binds_terms);
        if applied < index || !std::mem::take(&mut self.has_ended_terms) {
            return Vec::new();
        }
        let mut fates = Vec::new();
        for (id, tracked) in self.commands.extract_if(.., |_, one| one.attempt.term < term && one.ends_with_term) {
            self.kept_bytes -= tracked.data.as_ref().map_or(0, Bytes::len);
            let lost = |data| Fate::Lost { data, until_ms: tracked.attempt.until_ms };
            fates.push((id, tracked.data.filter(|_| binds_terms).map_or(Fate::Unknown, lost)));
        }
        fates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: CommandId = CommandId { member: 2, boot: 1, counter: 1 };

    fn sent_in_term_2(data: &Bytes) -> InFlight {
        let mut in_flight = InFlight { binds_terms: true, ..InFlight::default() };
        in_flight.insert(ID, data, Attempt { leader: 1, term: 2, until_ms: 9, is_repeated: false });
        in_flight
    }

    fn commit(in_flight: &mut InFlight, term: Term, index: Index) {
        in_flight.commit(&[Entry { term, index, kind: EntryKind::Normal, data: Bytes::new() }]);
    }

    #[test]
    fn a_command_is_lost_only_after_an_entry_of_a_later_term_is_applied() {
        let data = Bytes::from_static(b"put");
        let mut in_flight = sent_in_term_2(&data);
        commit(&mut in_flight, 2, 10);
        assert_eq!(in_flight.take_ended(10), [], "a later leader may still commit it");
        in_flight.hide_until(1, 5);
        commit(&mut in_flight, 3, 12);
        assert_eq!(in_flight.take_ended(11), []);
        assert_eq!(in_flight.take_ended(12), [(ID, Fate::Lost { data, until_ms: 9 })]);
        assert_eq!((in_flight.kept_bytes, in_flight.awaits_applied()), (0, false));
    }

    #[test]
    fn the_outcome_is_unknown_after_a_snapshot_or_a_downgrade_and_above_the_size_limit() {
        let mut hidden = sent_in_term_2(&Bytes::new());
        hidden.hide_until(3, 12);
        assert_eq!(hidden.take_ended(12), [(ID, Fate::Unknown)]);
        let mut hidden = sent_in_term_2(&Bytes::new());
        hidden.hide_until(2, 10);
        assert_eq!(hidden.take_ended(10), [], "its leader may still append it");
        let downgraded = InFlight { binds_terms: false, ..sent_in_term_2(&Bytes::new()) };
        for mut in_flight in [hidden, downgraded, sent_in_term_2(&vec![0; KEPT_BYTES_MAX + 1].into())] {
            commit(&mut in_flight, 3, 12);
            assert_eq!(in_flight.take_ended(12), [(ID, Fate::Unknown)]);
        }
    }
}
