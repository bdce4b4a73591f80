//! Reads every intact record of a segment for `dump-logs`, also after corrupt ones. Unlike the startup scan, it does not check that the
//! records form a log.

use std::ops::Range;

use bytes::Bytes;

use super::Tail;
use super::group::{decode_entry, decode_group};
use super::record::{self, ALIGNMENT, Kind, RECORD_HEAD_BYTES, Record, u64_at};
use super::segment::PREAMBLE_BYTES;
use crate::log::{Entry, HardState, SnapshotMeta};

/// A part of a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Salvaged {
    Entry(Entry),
    HardState(HardState),
    /// A snapshot has replaced the log.
    Snapshot(SnapshotMeta),
    /// These bytes are not a record, although one follows. Nothing is reported after the last record, because a reused file has old data
    /// there.
    Corrupt(Range<usize>),
}

/// Calls `visit` for the parts of a segment file, in their order.
///
/// # Errors
/// The first error of `visit`.
pub fn salvage<E>(file: &Bytes, mut visit: impl FnMut(Salvaged) -> Result<(), E>) -> Result<(), E> {
    // The first intact record shows the id of the segment.
    let (mut at, mut segment) = (PREAMBLE_BYTES, None);
    let find = |from: usize, segment: Option<u64>| {
        (from..=file.len().saturating_sub(RECORD_HEAD_BYTES)).step_by(ALIGNMENT).find_map(|at| {
            let id = segment.unwrap_or_else(|| u64_at(file, at));
            Some((at, record::decode(&file[at..], id).ok()?))
        })
    };
    while let Some((start, record)) = find(at, segment) {
        if start > at {
            visit(Salvaged::Corrupt(at..start))?;
        }
        (at, segment) = (start + record.bytes(), Some(record.segment));
        parts(file, start, &record)
            .unwrap_or_else(|| vec![Salvaged::Corrupt(start..at)])
            .into_iter()
            .try_for_each(&mut visit)?;
    }
    Ok(())
}

/// `None` if the payload is malformed.
fn parts(file: &Bytes, start: usize, record: &Record<'_>) -> Option<Vec<Salvaged>> {
    Some(match record.kind {
        Kind::Segment | Kind::Hint => Vec::new(),
        Kind::Entry => vec![Salvaged::Entry(decode_entry(&file.slice(start..), record.segment).ok()?.entry)],
        Kind::Group => {
            let offset = u64_at(record.payload.get(..16)?, 8);
            let head =
                decode_group(record, &Tail { segment: 0, seq: 0, offset, group: 0, sequence: 0, crc: 0 }).ok()?;
            let snapshot = head.marker.map(|marker| Salvaged::Snapshot(marker.meta));
            snapshot.into_iter().chain(head.hard_state.map(Salvaged::HardState)).collect()
        }
    })
}
