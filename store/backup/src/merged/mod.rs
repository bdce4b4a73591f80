//! Merged segments of the legacy log. A small segment is written every few seconds to keep the RPO low, but each one
//! costs a restore a request. So the segments of ten minutes are merged into one, and are deleted later
//! ([`crate::merger`]).
//!
//! A merged segment has the format and name of an ordinary segment. Its first block names its inputs, whose contents
//! follow unchanged. Earlier versions skip that block and read one large segment. This version finds each input in it,
//! so it restores any time as exactly as from the inputs, even if it listed the log before they were deleted. Earlier
//! versions need a retry in that case.
//!
//! Invariant: only the last input changes users or roles. Earlier versions restore them as they were before the segment
//! that contains the target time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use jiff::Timestamp;
use prost::Message;
use quorate_api::admin::{StateRow, StateRows};

use crate::log::{self, Blocks, SEGMENT_REVISIONS_MAX};
use crate::restore_plan::RevisionRange;

/// The block with the names of the inputs, each with the length of its content.
const INPUTS: &str = "inputs";
/// Time from the first input to the last one. With a backup every six hours, a restore reads at most 36 merged
/// segments, and the small segments of the last ten minutes.
const SPAN_SECONDS: i64 = 600;
/// Fewer inputs are not worth another object.
const INPUTS_MIN: usize = 4;
/// Bounds the first block of a merged segment when only leases change for a long time.
const INPUTS_MAX: usize = 1_000;
/// Larger segments are not merged.
pub(crate) const INPUT_BYTES_MAX: usize = 2 << 20;
/// About the size of a part of a backup, because a restore reads the same number of both concurrently.
const MERGED_BYTES_MAX: usize = 8 << 20;
/// Limit on the total size of the objects that are read back after a restart.
const READ_BACK_BYTES_MAX: u64 = 8 << 20;
/// How long inputs are kept after a merge, for restores that have already listed them. This is far longer than most
/// restores take.
const INPUTS_KEPT_SECONDS: i64 = 3_600;

/// A segment of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    pub stretch: RevisionRange,
    pub content: Bytes,
}

/// A segment in a listing.
#[derive(Debug, Clone, Copy)]
pub struct Listed {
    pub stretch: RevisionRange,
    /// By the destination's clock.
    pub modified: Timestamp,
    /// Size of the object.
    pub bytes: u64,
}

/// The contents of a segment: its inputs if it is merged, otherwise the segment itself.
pub type Contents = Vec<(RevisionRange, Blocks)>;

/// Contiguous segments that will be merged.
#[derive(Debug, Default)]
pub struct Span {
    inputs: Vec<Written>,
    bytes: usize,
}

impl Span {
    /// Adds a segment. Returns a merged segment if the span ends with this segment or just before it.
    pub fn add(&mut self, input: Written) -> Option<Written> {
        let blocks = log::read(input.content.clone()).filter(|blocks| {
            let is_merged = blocks.first().is_some_and(|(_, rows)| rows.bucket == INPUTS);
            !is_merged && input.content.len() <= INPUT_BYTES_MAX
        });
        let Some(blocks) = blocks else { return self.end() };
        let before = if self.is_continued_by(&input) { None } else { self.end() };
        if self.inputs.is_empty() && !changes_keys(&input.stretch) {
            return before;
        }
        self.bytes += input.content.len();
        self.inputs.push(input);
        if blocks.iter().any(|(_, rows)| log::is_of_users(&rows.bucket)) {
            // If another span has just ended, this one has a single segment, which is not merged.
            return before.or(self.end());
        }
        before
    }

    fn is_continued_by(&self, next: &Written) -> bool {
        let (Some(first), Some(last)) = (self.inputs.first(), self.inputs.last()) else { return true };
        let (first, last, next, bytes) = (first.stretch, last.stretch, next.stretch, next.content.len());
        let seconds = last.until.as_second() - first.until.as_second();
        let is_long = seconds >= SPAN_SECONDS && self.inputs.len() >= INPUTS_MIN;
        // After a clock has jumped backwards, timestamps are not in the order of the changes.
        !(is_long && changes_keys(&next))
            && last.last == next.after
            && last.until <= next.until
            && next.last - first.after <= SEGMENT_REVISIONS_MAX
            && self.inputs.len() < INPUTS_MAX
            && self.bytes + bytes <= MERGED_BYTES_MAX
    }

    fn end(&mut self) -> Option<Written> {
        self.bytes = 0;
        let inputs = std::mem::take(&mut self.inputs);
        if inputs.len() < INPUTS_MIN {
            return None;
        }
        let (first, last) = (inputs.first()?.stretch, inputs.last()?.stretch);
        let has_small = inputs.iter().any(|input| input.stretch.has_small);
        let stretch = RevisionRange { after: first.after, last: last.last, until: last.until, has_small };
        Some(Written { stretch, content: merge(&inputs) })
    }
}

/// Whether a segment changes keys, and not only leases and users. Each span starts with such a segment, so that the
/// merged segment's name identifies its inputs: the revision advances only when a key changes.
fn changes_keys(stretch: &RevisionRange) -> bool {
    stretch.last > stretch.after
}

fn merge(inputs: &[Written]) -> Bytes {
    let rows = inputs.iter().map(|Written { stretch, content }| {
        let bytes = (content.len() as u64).to_be_bytes();
        StateRow { key: stretch.name().into(), value: bytes.to_vec().into() }
    });
    let mut merged = StateRows { bucket: INPUTS.to_owned(), rows: rows.collect() }.encode_length_delimited_to_vec();
    inputs.iter().for_each(|input| merged.extend_from_slice(&input.content));
    merged.into()
}

/// Reads a segment. `None` if it cannot be read.
pub fn read(stretch: RevisionRange, content: Bytes) -> Option<Contents> {
    inputs(stretch, content)?.into_iter().map(|input| Some((input.stretch, log::read(input.content)?))).collect()
}

/// The inputs of a merged segment, or the segment itself.
fn inputs(stretch: RevisionRange, content: Bytes) -> Option<Vec<Written>> {
    if content.is_empty() {
        return Some(vec![Written { stretch, content }]);
    }
    let mut rest = content.clone();
    let first = StateRows::decode_length_delimited(&mut rest).ok()?;
    if first.bucket != INPUTS {
        return Some(vec![Written { stretch, content }]);
    }
    let mut inputs = Vec::with_capacity(first.rows.len());
    for StateRow { key, value } in first.rows {
        let stretch = RevisionRange::parse(std::str::from_utf8(&key).ok()?)?;
        let bytes = usize::try_from(u64::from_be_bytes(*value.first_chunk()?)).ok()?;
        if bytes > rest.len() {
            return None;
        }
        inputs.push(Written { stretch, content: rest.split_to(bytes) });
    }
    rest.is_empty().then_some(inputs)
}

/// Whether a segment may be an input of another one, judging by their names. A segment that ends where `merged` starts
/// was written before it.
pub fn covers(merged: &RevisionRange, input: &RevisionRange) -> bool {
    merged != input
        && merged.after <= input.after
        && merged.after < input.last
        && input.last <= merged.last
        && input.until <= merged.until
}

/// Merged segments, each with its remaining inputs.
pub type Covered = BTreeMap<RevisionRange, Vec<RevisionRange>>;

/// Identifies merged segments by their names: each one ends exactly where its last input ends, and that input is
/// deleted last. If two processes ship the log concurrently, some of the apparent inputs may be segments of the other
/// process.
fn covered(mut log: Vec<RevisionRange>) -> Covered {
    log.sort_by_key(|stretch| (stretch.after, Reverse((stretch.last, stretch.until))));
    // The segments that may cover later ones. Only overlapping ones accumulate, so there are few.
    let mut open: Vec<RevisionRange> = Vec::new();
    let mut covered = Covered::new();
    for stretch in log {
        open.retain(|merged| merged.last >= stretch.after);
        for merged in open.iter().filter(|merged| covers(merged, &stretch)) {
            covered.entry(*merged).or_default().push(stretch);
        }
        if changes_keys(&stretch) {
            open.push(stretch);
        }
    }
    covered.retain(|merged, inputs| inputs.iter().any(|input| is_last_input(merged, input)));
    covered
}

/// Whether an input is the last one of a merged segment.
pub fn is_last_input(merged: &RevisionRange, input: &RevisionRange) -> bool {
    (input.last, input.until) == (merged.last, merged.until)
}

/// The segments that a restore needs, omitting inputs that a merged segment contains. Segments that another process
/// shipped concurrently are kept, because that process may have received the changes earlier.
pub fn needed(mut log: Vec<RevisionRange>) -> Vec<RevisionRange> {
    let (covered, mut inputs) = (covered(log.clone()), BTreeSet::new());
    for (merged, candidates) in &covered {
        let mut candidates: Vec<RevisionRange> =
            candidates.iter().copied().filter(|candidate| !covered.contains_key(candidate)).collect();
        candidates.sort_by_key(|candidate| Reverse((candidate.until, candidate.last, candidate.after)));
        // Walk back from the last input: each input ends where the next one starts.
        let mut begin = merged.last;
        for input in candidates {
            if input.last == begin {
                begin = input.after;
                inputs.insert(input);
            }
        }
    }
    log.retain(|stretch| !inputs.contains(stretch));
    log
}

/// Returns the merged segments whose inputs may be deleted by `now`, each with its remaining inputs; and the revision
/// after which the first of the other merged segments starts.
pub fn due(log: &[Listed], now: Timestamp) -> (Covered, Option<i64>) {
    let is_young =
        |listed: &&Listed| now.as_second().saturating_sub(listed.modified.as_second()) <= INPUTS_KEPT_SECONDS;
    let young: BTreeSet<RevisionRange> = log.iter().filter(is_young).map(|listed| listed.stretch).collect();
    let covered = covered(log.iter().map(|listed| listed.stretch).collect());
    let (later, due): (Covered, Covered) = covered.into_iter().partition(|(merged, _)| young.contains(merged));
    (due, later.first_key_value().map(|(merged, _)| merged.after))
}

/// The segments up to a revision that still need merging, in order: those after the last merged segment that belong to
/// one span.
pub fn unmerged(log: &[Listed], last: i64) -> Vec<RevisionRange> {
    let covered = covered(log.iter().map(|listed| listed.stretch).collect());
    let inputs: BTreeSet<RevisionRange> = covered.values().flatten().copied().collect();
    let mut rest: Vec<&Listed> =
        log.iter().filter(|listed| listed.stretch.last <= last && !inputs.contains(&listed.stretch)).collect();
    rest.sort_by_key(|listed| listed.stretch);
    let (mut found, mut bytes): (Vec<RevisionRange>, u64) = (Vec::new(), 0);
    while let Some(Listed { stretch, bytes: more, .. }) = rest.pop() {
        if stretch.last != found.last().map_or(last, |next| next.after) {
            continue;
        }
        bytes += more;
        let newest = found.first().unwrap_or(stretch);
        if newest.until.as_second() - stretch.until.as_second() > SPAN_SECONDS
            || covered.contains_key(stretch)
            || bytes > READ_BACK_BYTES_MAX
            || found.len() == INPUTS_MAX
        {
            break;
        }
        found.push(*stretch);
    }
    found.reverse();
    found
}

#[cfg(test)]
mod tests;
