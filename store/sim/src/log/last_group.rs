//! The last synced group of a log: the evidence that it was synced, its contents, and how to corrupt it.

use quorate_core::log::{EntryKind, Index, Term};
use quorate_core::wal_format::{self as format, Location, RECORD_HEAD_BYTES, Scanned, Tail};

use super::faults::Flip;
use super::{Log, Segment};
use crate::chance::Chance;

/// Minimum number of bytes of a group record that its checksum covers.
const GROUP_BYTES: u32 = RECORD_HEAD_BYTES as u32 + 32;
/// Maximum padding in an entry's record, which no checksum covers.
const PADDING_BYTES_MAX: u32 = 7;

/// Describes the last synced group.
pub struct LastGroup {
    pub entries: Vec<(Index, Term)>,
    /// There is proof that its sync completed: the hint after it, the second record of a vote, or a database that is ahead of the log without it.
    pub is_proven: bool,
    /// It only appends entries: it changes no term, vote or snapshot, and overwrites no entry. Also, the database has
    /// applied every membership change in the log, so neither a change nor the knowledge of its commit can be lost.
    pub only_appends: bool,
    records: Vec<Location>,
}

impl Log {
    /// `None` if no group was synced, or if the end of the log is already corrupt or torn.
    pub fn last_group_on_disk(&self, durable_applied: Index) -> Option<LastGroup> {
        let whole = self.scan(None, durable_applied).ok()??;
        let (tail, start) = (whole.tail, whole.last_group);
        if whole.torn.is_some() || tail != self.tail || start == tail.offset {
            return None;
        }
        let newest = self.segments.back()?;
        let mut without = newest.file.bytes().to_vec();
        without[start as usize..].fill(0);
        let before = match self.scan(Some(&without), durable_applied) {
            Ok(before) => before,
            Err(format::Error::Short { .. }) => None,
            Err(_) => return None,
        };
        let indexes = whole.index.first()..=whole.index.last();
        let located = indexes.filter_map(|index| Some((index, whole.index.location(index)?)));
        let own = located.filter(|(_, location)| location.seq == tail.seq && location.offset >= start);
        let (entries, mut records): (Vec<_>, Vec<_>) =
            own.map(|(index, location)| ((index, location.term), location)).unzip();
        records.push(Location { seq: tail.seq, offset: start, bytes: GROUP_BYTES, term: 0 });
        let only_appends = before.as_ref().is_some_and(|before| {
            follows(before, &whole, entries.len() as u64) && self.are_normal(durable_applied + 1, whole.index.last())
        });
        let is_proven = before.is_none() || self.recorded_group == tail.group || self.has_hint(newest, &tail);
        Some(LastGroup { entries, is_proven, only_appends, records })
    }

    /// Whether this inclusive range has no membership change.
    fn are_normal(&self, first: Index, last: Index) -> bool {
        (first..=last).all(|index| self.entry(index).is_some_and(|entry| entry.kind == EntryKind::Normal))
    }

    /// Whether a hint that was written at the end of the log is still there.
    fn has_hint(&self, newest: &Segment, tail: &Tail) -> bool {
        let (seq, offset, hints) = &self.hinted;
        let stands = |hint: &Vec<u8>| newest.file.bytes()[*offset as usize..].starts_with(hint);
        (*seq, *offset) == (tail.seq, tail.offset) && hints.iter().any(stands)
    }

    /// Flips a bit of the group, or misdirects the read of one of its records.
    pub fn corrupt_last_group(&mut self, group: &LastGroup, chance: &mut Chance) {
        let record = chance.pick(&group.records);
        if chance.percent(40) {
            let all = self.index.first()..=self.index.last();
            let locations: Vec<Location> = all.filter_map(|index| self.index.location(index)).collect();
            if !locations.is_empty() && self.overlay(&record, &chance.pick(&locations)) {
                return;
            }
        }
        let covered = u64::from(record.bytes - PADDING_BYTES_MAX);
        let offset = (record.offset + chance.between(0, covered)) as usize;
        self.corrupt(Flip { seq: record.seq, offset, mask: 1 << chance.between(0, 8) });
    }
}

/// Whether `whole` is `before` plus this many entries.
fn follows(before: &Scanned, whole: &Scanned, entries: u64) -> bool {
    let (old, new) = (before.hard_state, whole.hard_state);
    (old.term, old.vote) == (new.term, new.vote)
        && before.marker == whole.marker
        && before.index.last() + entries == whole.index.last()
}
