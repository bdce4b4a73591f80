//! The rules for appending to a log: what forms a group, which groups are valid, and how writes are padded.

use super::{Group, HINT_BYTES, SnapshotMarker, Tail, encode_hint};
use crate::log::{Entry, HardState, Index, Term};

/// Writes end at a multiple of this size. The kernel need not read a page before a write that replaces all of it.
const PAGE_BYTES: usize = 4096;

/// One or more `Effect::Persist` that wait to be written as one group.
#[derive(Debug)]
pub struct Persist {
    /// The number of the last effect.
    pub number: u64,
    pub hard_state: Option<HardState>,
    pub entries: Vec<Entry>,
}

impl Persist {
    /// Adds the next effect.
    ///
    /// # Errors
    /// Returns it if its entries replace a suffix of the log, which needs a separate group.
    pub fn merge(&mut self, next: Persist) -> Result<(), Persist> {
        if self.entries.last().zip(next.entries.first()).is_some_and(|(last, first)| first.index != last.index + 1) {
            return Err(next);
        }
        self.number = next.number;
        self.hard_state = next.hard_state.or(self.hard_state);
        self.entries.extend(next.entries);
        Ok(())
    }
}

impl<'a> Group<'a> {
    /// The next group of a log with this last group and commit index.
    pub fn after(
        (last_group, commit): (u64, Index),
        hard_state: Option<HardState>,
        entries: &'a [Entry],
        marker: Option<&'a SnapshotMarker>,
    ) -> Group<'a> {
        let commit = hard_state.map_or(0, |state| state.commit).max(commit);
        Group { number: last_group + 1, commit, hard_state, entries, marker }
    }

    /// # Panics
    /// If appending the group to a log with this tail, term, commit index and last index breaks a rule of raft.
    pub fn assert_follows(&self, tail: &Tail, term: Term, commit: Index, last: Index) {
        assert_eq!(self.number, tail.group + 1, "groups are numbered without gaps");
        assert!(self.commit >= commit, "the commit index decreases from {commit} to {}", self.commit);
        assert!(self.hard_state.is_none_or(|state| state.term >= term), "the term decreases");
        let last = self.marker.map_or(last, |marker| marker.meta.index);
        if let Some(first) = self.entries.first() {
            assert!(first.index <= last + 1, "entry {} does not follow {last}", first.index);
            assert!(first.index > commit, "entry {} replaces a committed one", first.index);
        }
        let last = self.entries.last().map_or(last, |entry| entry.index);
        assert!(self.commit <= last, "commit {} is beyond the last entry {last}", self.commit);
    }
}

/// The size that a segment needs for a group of `bytes` at `offset`, and the hint after it.
pub fn segment_bytes_needed(offset: u64, bytes: u64) -> u64 {
    offset + bytes + HINT_BYTES as u64
}

/// Replaces `buffer` with the write of a hint. It is padded only if it starts a page, which no group has written yet.
pub fn hint_write(tail: &Tail, commit: Index, file_bytes: u64, buffer: &mut Vec<u8>) {
    buffer.clear();
    encode_hint(tail, commit, buffer);
    if tail.offset.is_multiple_of(PAGE_BYTES as u64) {
        pad_to_page(buffer, tail.offset, file_bytes);
    }
}

/// Adds zeros to a write at `offset`, up to the end of its last page, but not beyond the end of the file.
pub fn pad_to_page(buffer: &mut Vec<u8>, offset: u64, file_bytes: u64) {
    let end = (offset + buffer.len() as u64).next_multiple_of(PAGE_BYTES as u64).min(file_bytes);
    let length = usize::try_from(end - offset).expect("it is about the size of a buffer in memory");
    buffer.resize(length, 0);
}
