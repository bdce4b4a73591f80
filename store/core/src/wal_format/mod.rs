//! The format of the write-ahead log: encoding, decoding, and the scan at a start. It does no I/O, so that server and simulator run the
//! same code. Design: `docs/design/wal.md`, "WAL".
//!
//! The log is a chain of *segments* (files). A segment starts with a preamble (magic, format version) and a segment record; then
//! come *groups*, each what went to disk in one write and one sync. A group is a group record followed by its entry records, and
//! it is all or nothing: the pages of one unsynced write can reach the disk in any order. After the last group there may be a
//! *commit hint*, which the next group overwrites.
//!
//! Invariant: group n+1, and a hint behind group n, are written only after the sync of group n has returned. So a valid record of group
//! n+2, or a valid hint behind group n+1, proves that group n+1 was durable. If group n+1 is damaged all the same, the log is corrupt;
//! without such a proof it is a write that a crash interrupted (a torn tail), and is dropped. There is no proof between the sync of a group
//! and the next write behind it. If the group is damaged then, this member cannot know it, and drops entries that it may have acknowledged;
//! a leader tells it later (`replica/loss.rs`).

mod group;
mod index;
mod marker;
mod record;
mod scan;
mod segment;
#[cfg(test)]
mod tests;

pub use group::{EntryRecord, Group, HINT_BYTES, decode_entry, encode_group, encode_hint, group_bytes};
pub use index::{Gap, Location, LogIndex};
pub use marker::SnapshotMarker;
pub use record::{Fault, RECORD_HEAD_BYTES};
pub use scan::{Error, Scan, Scanned, ScannedSegment, TornTail};
pub use segment::{SEGMENT_START_BYTES, SegmentName, SegmentStart, encode_segment, segment_identity};

/// What to do about a log that must not be used.
pub(crate) const REBUILD: &str =
    "rebuild this member from the others: remove it from the cluster, move its data directory away and add it again";

/// Version of everything in this module; stands in the preamble of each segment.
pub const FORMAT: u32 = 1;

/// Where the log ends: what the next record continues. The writer adopts a new tail only after the sync returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tail {
    /// Random id of the segment's present life; tells its records from the stale ones of a recycled file.
    pub segment: u64,
    /// Rising number of the segment in the log.
    pub seq: u64,
    /// Bytes from the start of the segment to the end of the last group.
    pub offset: u64,
    /// Number of the last group; 0 = none yet.
    pub group: u64,
    /// Number of the last record; rises by one over all records of the log.
    pub sequence: u64,
    /// crc of the last record, which the next one carries.
    pub crc: u32,
}
