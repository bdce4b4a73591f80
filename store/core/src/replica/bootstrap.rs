//! The first entries of a new log: the cluster's bootstrap members, as committed entries that need no vote.

use super::convert;
use crate::command::CommandId;
use crate::log::{Entry, EntryKind, HardState, Term};
use crate::membership::{Change, Member, Membership, Proposed};

/// Term of the bootstrap entries, as in etcd.
const BOOTSTRAP_TERM: Term = 1;

/// The first group of a log: its hard state, and the initial members as committed entries of term 1. Empty for a
/// joining member.
pub fn first_group(initial_members: impl IntoIterator<Item = Member>) -> (HardState, Vec<Entry>) {
    let entry = |(index, member)| {
        let change = Change::AddVoter(member);
        let proposed = Proposed { id: CommandId::default(), change, expected_index: None, learners_max: 0 };
        let data = bootstrap_entry_data(&proposed.change, proposed.encode());
        Entry { index, term: BOOTSTRAP_TERM, kind: EntryKind::Membership, data }
    };
    let entries: Vec<Entry> = (1..).zip(initial_members).map(entry).collect();
    let term = if entries.is_empty() { 0 } else { BOOTSTRAP_TERM };
    (HardState { term, vote: 0, commit: entries.len() as u64 }, entries)
}

/// The data of an entry with this change, for a log in which `before` is the configuration at that entry.
pub fn change_entry_data(proposed: &Proposed, before: &Membership) -> bytes::Bytes {
    let is_learner = |id| before.get(id).is_some_and(|member| member.learner);
    convert::encode_change(&proposed.change, is_learner, proposed.encode())
}

/// The data of a membership entry that is written to the log directly, and not proposed.
pub fn bootstrap_entry_data(change: &Change, payload: bytes::Bytes) -> bytes::Bytes {
    convert::encode_change(change, |_| false, payload)
}
